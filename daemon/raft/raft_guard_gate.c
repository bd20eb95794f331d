/* G24: entries that may not be stored yet (hooks.may_store). Raft would acknowledge entries and snapshots
 * whose pages this node lacks (daemon/db/log/gate.h).
 *
 * They wait here, in order, and raft gets a heartbeat in place of each message. So the leader sees a
 * follower that answers and has not finished its write: it sends nothing twice, and no more than its
 * window. To raft, an entry that is let in later is one that the network has delayed.
 *
 * Failure modes: another term begins, or too much waits: the entries are dropped, like lost messages.
 *
 * Tests: test_durable.py; the simulation. */
#include <stdlib.h>
#include <string.h>

#include "daemon/raft/fatal.h"
#include "daemon/raft/messages.h"
#include "daemon/raft/raft_guard_impl.h"

#define QUEUE_BYTES_MAX (2 * (size_t)GUARD_WINDOW_BYTES)

struct queued_entry
{
    struct queued_entry *next;
    struct raft_entry entry; /* owns its bytes */
};

static bool is_in_log(const struct raft_guard *g, raft_index index, raft_term term)
{
    return index == 0 || raft_guard_has(g, (struct log_place){index, term});
}

/* The entry is the i-th behind the message's previous one. */
static bool may_store(const struct raft_guard *g, const struct raft_message *m, unsigned i,
                      const struct raft_entry *entry)
{
    const struct raft_append_entries *a = &m->append_entries;
    struct raft_arrival arrival = {.term = a->term,
                                   .index = a->prev_log_index + 1 + i,
                                   .is_committed = a->prev_log_index + i < a->leader_commit,
                                   .entry = entry};

    return !g->raft->snapshot.installing &&
           (is_in_log(g, arrival.index, entry->term) ||
            (!guard_is_early_demotion(g, &arrival) && g->hooks.may_store(g->hooks.data, &arrival)));
}

static struct raft_entry take_first(struct entry_queue *q)
{
    struct queued_entry *first = q->head;
    struct raft_entry entry = first->entry;

    q->head = first->next;
    q->bytes -= entry.buf.len;
    q->heartbeat.append_entries.prev_log_index++;
    q->heartbeat.append_entries.prev_log_term = entry.term;
    free(first);
    return entry;
}

void guard_clear_queue(struct entry_queue *q)
{
    while (q->head != NULL) {
        raft_free(take_first(q).batch);
    }
    free(q->address);
    q->address = NULL;
}

static void begin_queue(struct entry_queue *q, const struct raft_message *m)
{
    guard_clear_queue(q);
    q->heartbeat = message_heartbeat(m);
    q->heartbeat.server_address = q->address = raft_need(strdup(m->server_address));
    q->last = m->append_entries.prev_log_index;
    q->tail = &q->head;
}

static void extend_queue(struct entry_queue *q, const struct raft_append_entries *a)
{
    if (a->leader_commit > q->heartbeat.append_entries.leader_commit) {
        q->heartbeat.append_entries.leader_commit = a->leader_commit;
    }
    while (a->prev_log_index <= q->last && q->last < a->prev_log_index + a->n_entries &&
           q->bytes < QUEUE_BYTES_MAX) {
        const struct raft_entry *from = &a->entries[q->last++ - a->prev_log_index];
        struct queued_entry *to = raft_need(calloc(1, sizeof *to));

        to->entry = *from;
        to->entry.batch = to->entry.buf.base = raft_need(raft_malloc(from->buf.len + 1));
        memcpy(to->entry.buf.base, from->buf.base, from->buf.len);
        q->bytes += from->buf.len;
        *q->tail = to;
        q->tail = &to->next;
    }
}

/* One entry at a time, so that each is judged after the one before it was applied. */
void guard_run_queue(struct raft_guard *g)
{
    struct entry_queue *q = &g->impl->queue;

    if (q->head != NULL && q->heartbeat.append_entries.term < raft_current_term(g->raft)) {
        guard_clear_queue(q);
    }
    while (q->head != NULL && may_store(g, &q->heartbeat, 0, &q->head->entry)) {
        struct raft_message m = q->heartbeat;
        struct raft_append_entries *a = &m.append_entries;

        a->entries = raft_need(raft_malloc(sizeof *a->entries));
        a->entries[0] = take_first(q);
        a->n_entries = 1;
        if (a->leader_commit > a->prev_log_index + 1) { /* G3 */
            a->leader_commit = a->prev_log_index + 1;
        }
        guard_deliver(g, &m);
    }
}

/* Raft rejects a message that does not follow its log. */
static bool passes(const struct raft_guard *g, const struct raft_message *m)
{
    const struct raft_append_entries *a = &m->append_entries;
    unsigned n = 0;

    if (g->hooks.may_store == NULL || !is_in_log(g, a->prev_log_index, a->prev_log_term)) {
        return true;
    }
    while (n < a->n_entries && may_store(g, m, n, &a->entries[n])) {
        n++;
    }
    return n == a->n_entries;
}

void guard_take_entries(struct raft_guard *g, struct raft_message *m)
{
    struct entry_queue *q = &g->impl->queue;
    const struct raft_append_entries *a = &m->append_entries;
    struct raft_message heartbeat;

    if (q->head != NULL && a->term > q->heartbeat.append_entries.term) {
        guard_clear_queue(q);
    }
    if (guard_closing(g) || a->term < raft_current_term(g->raft) || (q->head == NULL && passes(g, m))) {
        guard_deliver(g, m);
        return;
    }
    if (q->head == NULL) {
        begin_queue(q, m);
    }
    extend_queue(q, a);

    /* After a gap, raft's rejection makes the leader repeat what was lost. */
    heartbeat = message_heartbeat(a->prev_log_index > q->last ? m : &q->heartbeat);
    guard_drop(m);
    guard_deliver(g, &heartbeat);
    guard_run_queue(g);
}

bool raft_guard_entries_wait(const struct raft_guard *g)
{
    return g->impl->queue.head != NULL;
}
