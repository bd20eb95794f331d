/* See top.h. */
#include "daemon/writers/top.h"

#include <string.h>

#include "lib/base/clock.h"
#include "daemon/base/module.h"
#include "daemon/base/tally.h"
#include "daemon/leader/client_links.h"
#include "daemon/leader/leader.h"
#include "daemon/writers/lease_impl.h"

#define LEAST_US 1000 /* a shorter hold is not remembered */
#define MINUTE_US 60'000'000
#define PER_MINUTE 10 /* of each database, so that its longest ten are right for any part of the hour */
#define PAST_MAX 2048 /* beyond that the shortest go */

/* ---- The last hour --------------------------------------------------------------------- */

/* How much it is worth keeping. */
static int64_t rank(const struct past_hold *p, int64_t now)
{
    return now - (p->hold.since_us + p->hold.us) < TOP_HOUR_US ? p->hold.us : 0;
}

static bool is_rival(const struct past_hold *p, const struct past_hold *added)
{
    return p->hold.since_us / MINUTE_US == added->hold.since_us / MINUTE_US && p->created == added->created &&
           strcmp(p->db, added->db) == 0;
}

/* A guest is remembered anew at each tick. Returns a length below which the database's other holds of that minute
 * need not be offered. */
static int64_t remember(const struct db *db, const struct hold *h)
{
    struct buf *past = &db->node->top->past;
    struct past_hold *all = (void *)past->data, *least = nullptr, *rival = nullptr, *place;
    int64_t now = uptime_us(), beaten_us;
    struct past_hold added = {"", db->created, raft_last_applied(&db->node->raft), wall_us() - (now - h->since_us), *h};
    size_t n = past->len / sizeof *all, n_rivals = 0;

    memcpy(added.db, db->name, sizeof added.db);
    for (struct past_hold *p = all; n > 0 && p < all + n; p++) {
        least = least == nullptr || rank(p, now) < rank(least, now) ? p : least;
        if (is_rival(p, &added) && p->hold.since_us == h->since_us) {
            *p = added;
            return 0;
        }
        if (is_rival(p, &added)) {
            rival = n_rivals++ == 0 || p->hold.us < rival->hold.us ? p : rival;
        }
    }
    place = n_rivals >= PER_MINUTE ? rival : least != nullptr && (n == PAST_MAX || rank(least, now) == 0) ? least : nullptr;
    if (place == nullptr) {
        (void)buf_append(past, &added, sizeof added); /* without memory it is forgotten */
        return 0;
    }
    beaten_us = rank(place, now);
    *place = h->us > beaten_us ? added : *place;
    return beaten_us;
}

static void finish(struct lease *l)
{
    struct top_watch *w = &l->top;

    if (w->is_open && w->hold.us >= LEAST_US && (w->hold.us > w->least_us || w->hold.since_us >= w->least_until_us)) {
        w->least_us = remember(l->db, &w->hold);
        w->least_until_us = (w->hold.since_us / MINUTE_US + 1) * MINUTE_US;
    }
    w->is_open = false;
}

/* ---- Looking --------------------------------------------------------------------------- */

static void take_sums(struct db *db, struct notes *notes, int64_t now)
{
    if ((notes->waited_us != 0 || notes->worked_us != 0) && db->row != nullptr) {
        tally_add(&db->row->tally, now, &(struct times){.us[STEP_LOCK] = atomic_exchange(&notes->waited_us, 0),
                                                        .us[STEP_STATEMENTS] = atomic_exchange(&notes->worked_us, 0)});
    }
}

/* The text is copied only if it may be needed, because the client is about to write over it. */
static void follow_note(struct lease *l, const struct notes *notes, int64_t since, int64_t now)
{
    struct top_watch *w = &l->top;
    int64_t until = notes->until_us;
    bool is_over = until >= since && until <= now;
    int64_t us = (is_over ? until : now) - since;

    if (since != w->hold.since_us) {
        finish(l);
        w->is_open = true;
        w->hold.since_us = since;
        w->hold.us = 0;
    }
    if (w->is_open && (us >= LEAST_US || l->reserved != nullptr) && notes_read(notes, since, &w->hold.note)) {
        w->hold.node = l->node->settings.id;
        w->hold.us = us > 0 ? us : 1;
    }
    if (is_over) {
        finish(l);
    }
}

/* The notes can be read only while the lease owns the replica. A reserved lock outlasts that. */
void top_look(struct lease *l)
{
    struct notes *notes = l->state >= LEASE_LENT ? replica_notes(&l->db->replica) : nullptr;
    int64_t since = notes != nullptr ? notes->since_us : 0, now = since != 0 || l->top.is_open ? uptime_us() : 0;

    if (since >= l->top.lent_us && since <= now && notes != nullptr) {
        take_sums(l->db, notes, now);
        follow_note(l, notes, since, now);
    } else if (l->top.is_open && l->top.hold.us > 0 && l->reserved != nullptr) {
        l->top.hold.us = now - l->top.hold.since_us;
    } else {
        finish(l);
    }
}

void top_count_commit(const struct turn *t)
{
    const struct lease *l = t->lease;
    struct times times = {.n_commits = 1};
    uint64_t now = uv_hrtime(), us = (now - t->asked_at) / 1000;

    if (l != nullptr && l->db->row != nullptr) {
        uint64_t since_proposed = (now - l->commit.proposed_ns) / 1000;

        times.us[STEP_REPLICATION] = since_proposed < us ? since_proposed : us;
        times.us[STEP_QUEUE] = us - times.us[STEP_REPLICATION];
        tally_add(&l->db->row->tally, (int64_t)(now / 1000), &times);
    }
}

/* ---- Now ------------------------------------------------------------------------------- */

/* A time of node_clock() names a guest's hold at each tick, so it must give the same since_us each time. */
static struct hold hold_of(const struct node *n, enum doing doing, const struct holder *process, uint64_t since_ms)
{
    struct hold h = {doing, process->node, process->pid, (int64_t)(since_ms - n->suspended_ms) * 1000,
                     (int64_t)(node_clock(n) - since_ms) * 1000, {}};

    if (process->pid != 0) {
        author_name_process(&h.note.author, process->program, process->pid);
    }
    return h;
}

static struct hold hold_of_turn(const struct turn *t, enum doing doing, uint64_t since_ms)
{
    struct holder process = {.node = t->node->settings.id, .pid = t->pid};

    memcpy(process.program, t->program, sizeof process.program);
    return hold_of(t->node, doing, &process, since_ms);
}

static struct hold hold_of_guest(const struct node *n, enum doing doing, uint32_t guest, uint64_t since_ms)
{
    struct holder process = client_links_holder(n->client_links, guest);

    return hold_of(n, doing, &process, since_ms);
}

static bool guest_holds(const struct db *db, struct hold *out)
{
    const struct lockq *q = &db->lockq;

    if (q->holder == 0 || !is_guest(q->holder_node)) {
        return false;
    }
    *out = hold_of_guest(db->node, DOING_HOLDS, q->holder_node, q->holder_since);
    return out->pid != 0;
}

/* Under a shared grant, most holders are idle. False: this one is, or its note stands for it. */
static bool holder_is_active(const struct lease *l, const struct turn *t, struct hold *out)
{
    bool writes = t == lease_writer(l) && (!l->loan.shared || lease_baton(l)->writing);

    if (writes && l->top.is_open && l->top.hold.us > 0) {
        return false;
    }
    if (t->txid != 0) {
        *out = hold_of_turn(t, DOING_COMMITS, lease_now(l) - (uv_hrtime() - t->asked_at) / 1'000'000);
    } else {
        *out = hold_of_turn(t, writes ? DOING_HOLDS : DOING_WAITS, writes ? lease_now(l) - lease_own_holder(l).ms : t->since);
    }
    return t->txid != 0 || writes || t->is_awaited;
}

void top_visit(struct db *db, void (*visit)(void *data, const struct db *db, const struct hold *h), void *data)
{
    struct lease *l = db->lease;
    struct hold h;

    if (guest_holds(db, &h)) {
        visit(data, db, &h);
    }
    for (const struct lock_waiter *w = db->lockq.head; w != nullptr; w = w->next) {
        if (is_guest(w->node)) {
            h = hold_of_guest(db->node, DOING_WAITS, w->node, w->since);
            visit(data, db, &h);
        }
    }
    if (l == nullptr) {
        return;
    }
    top_look(l);
    if (l->top.is_open && l->top.hold.us > 0) {
        visit(data, db, &l->top.hold);
    }
    for (const struct turn *t = l->holders; t != nullptr; t = t->next) {
        if (holder_is_active(l, t, &h)) {
            visit(data, db, &h);
        }
    }
    for (const struct turn *t = l->queue; t != nullptr; t = t->next) {
        h = hold_of_turn(t, DOING_WAITS, t->since);
        visit(data, db, &h);
    }
}

/* ---- The module ------------------------------------------------------------------------ */

static int start(struct node *n)
{
    buf_init(&n->top->past, PAST_MAX * sizeof(struct past_hold));
    return FLO_OK;
}

static void stop(struct node *n)
{
    buf_close(&n->top->past);
}

static void tick(struct node *n)
{
    struct hold h;

    for (const struct db *db = n->dbs; db != nullptr && n->view.id == n->settings.id; db = db->next) {
        if (guest_holds(db, &h) && h.us >= LEAST_US) {
            (void)remember(db, &h);
        }
    }
}

const struct module top_module = {MODULE_STATE(top), .start[START_STATE] = start, .stop[STOP_LAST] = stop, .tick = tick};
