/* See inflight.h. */
#include "daemon/raft/inflight.h"

#include <assert.h>

#include "daemon/raft/messages.h"

#define DISK_BYTES_PER_MS 10000

static uint64_t pause_ms(const struct raft_message *m)
{
    return INFLIGHT_PAUSE_MS + message_body_bytes(m) / DISK_BYTES_PER_MS;
}

static void skip_entries(struct raft_append_entries *p, unsigned n)
{
    assert(n > 0 && n <= p->n_entries);
    p->prev_log_index += n;
    p->prev_log_term = p->entries[n - 1].term;
    p->entries += n;
    p->n_entries -= n;
}

/* Raft bounds only their number. The follower rejects the next message, and then gets the rest. */
static void bound_bytes(struct raft_append_entries *p)
{
    size_t bytes = 0;
    unsigned n = 0;

    while (n < p->n_entries && bytes < (n < INFLIGHT_ENTRIES ? INFLIGHT_MESSAGE_BYTES : 2 * INFLIGHT_CATCH_UP_BYTES)) {
        bytes += p->entries[n++].buf.len;
    }
    p->n_entries = n;
}

static void send_entries(struct inflight *f, struct raft_message *m, uint64_t now_ms)
{
    struct raft_append_entries *p = &m->append_entries;
    raft_index prev = p->prev_log_index, last = prev + p->n_entries;

    if (f->state == INFLIGHT_NONE || f->state == INFLIGHT_SNAPSHOT || p->term != f->term ||
        prev < f->base || prev > f->last) {
        *f = (struct inflight){.state = INFLIGHT_SENT, .term = p->term, .base = prev, .last = last,
                               .pause_until_ms = now_ms + pause_ms(m)};
    } else if (prev == f->last) {
        f->last = last;
    } else if (f->state == INFLIGHT_SENT) {
        *m = message_heartbeat(m); /* one that the follower can accept even without the entries */
    } else if (last <= f->last) {
        skip_entries(p, p->n_entries);
        *m = message_heartbeat(m);
    } else {
        skip_entries(p, (unsigned)(f->last - prev));
        f->last = last;
    }
}

bool inflight_send(struct inflight *f, struct raft_message *m, uint64_t now_ms)
{
    if (m->type == RAFT_APPEND_ENTRIES && m->append_entries.n_entries > 0) {
        bound_bytes(&m->append_entries);
        send_entries(f, m, now_ms);
    } else if (m->type == RAFT_INSTALL_SNAPSHOT) {
        const struct raft_install_snapshot *p = &m->install_snapshot;

        if (f->state == INFLIGHT_SNAPSHOT && f->term == p->term) {
            return false;
        }
        *f = (struct inflight){.state = INFLIGHT_SNAPSHOT, .term = p->term, .last = p->last_index,
                               .pause_until_ms = now_ms + pause_ms(m)};
    }
    return true;
}

void inflight_answered(struct inflight *f, const struct raft_append_entries_result *result,
                       uint64_t now_ms)
{
    bool rejects = result->rejected != 0;
    bool rejects_base = rejects && result->rejected <= f->base;
    bool may_repeat = now_ms >= f->pause_until_ms;

    switch (f->state) {
        case INFLIGHT_NONE:
            break;
        case INFLIGHT_SENT:
            if (rejects_base) {
                f->state = INFLIGHT_NONE;
            } else if (!rejects) {
                f->state = INFLIGHT_ACCEPTED;
            }
            break;
        case INFLIGHT_ACCEPTED:
            if (rejects_base || (rejects && (may_repeat || result->last_log_index > f->base))) {
                f->state = INFLIGHT_NONE;
            }
            break;
        case INFLIGHT_SNAPSHOT:
            if (result->last_log_index >= f->last || (rejects && may_repeat)) {
                f->state = INFLIGHT_NONE;
            }
            break;
    }
}

void inflight_lost(struct inflight *f)
{
    f->state = INFLIGHT_NONE;
}
