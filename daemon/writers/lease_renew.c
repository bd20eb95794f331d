/* A transaction that takes long: for as long as its client works, the lease keeps the lock.
 *
 *  - the client is watched (activity.h), for a part of max-transaction-ms at a time; one
 *    that says something to its daemon works, too
 *  - it worked: the leader is asked for the lock once more, and counts anew; after the
 *    next part, too, as nobody knows when in this one it stopped, unless it is stuck on its disk
 *  - it did not: nothing is said, and the leader takes the lock back when other nodes want it.
 *    For clients of this node that want it, the lease gives it back itself */
#include <stdio.h>

#include "lib/worker/log.h"
#include "daemon/writers/lease_impl.h"

#define PARTS 8
#define PART_MS 750  /* at most; a client that stops keeps the lock up to two parts longer */
#define LOOKS 10     /* in each */

/* A part of its time is over. */
static void judge(struct lease *l, bool works)
{
    struct lease_watch *w = &l->watch;
    uint64_t now = lease_now(l), most_ms = l->node->settings.max_transaction_ms;
    bool awaits_disk = l->working || w->client.waiter != 0;
    bool renews = works || (w->worked_at == w->client.since && !awaits_disk);

    w->worked_at = works ? now : w->worked_at;
    if (renews && !w->told && now - w->since >= most_ms) {
        w->told = true;
        log_info("long_transaction", "db=%s pid=%u ms=%llu hint=%s", log_db(l->db->name), l->loan.pid,
                 (unsigned long long)(now - w->since),
                 log_quote("the client is still active, so it keeps the write "
                           "lock; other writers must wait"));
    }
    if (renews) {
        lease_claim(l);
    } else if (l->queue != NULL && l->lock.number != 0 && now - w->worked_at >= most_ms) {
        log_warn("grant_revoked", "db=%s node=%u hint=%s", log_db(l->db->name), l->node->settings.id,
                 log_quote("the lock holder was idle for max-transaction-ms while others waited"));
        loan_say_stuck(l);
        lease_give_back(l);
    }
}

/* While the daemon reads or sends a transaction, its client only waits, or is gone. Sending has a
 * deadline of its own. Under a disk that hangs, only pages read or written prove progress. */
static bool has_worked(struct lease *l, const struct turn *t, bool is_active)
{
    const struct activity *a = &l->watch.client;

    if (l->working) {
        return l->progress.worked_at >= a->since;
    }
    if (a->wrote || (t != NULL && t->spoke)) {
        return true;
    }
    return !l->node->is_sick && (is_active || lease_rules(l)->state == COMMIT_WRITTEN);
}

static void watch(struct lease *l)
{
    const struct settings *s = &l->node->settings;
    struct lease_watch *w = &l->watch;
    struct turn *t = lease_writer(l);
    uint64_t now = lease_now(l);
    uint64_t part_ms = s->max_transaction_ms / PARTS < PART_MS ? s->max_transaction_ms / PARTS
                                                               : PART_MS;
    char wal[DB_PATH_BYTES];

    db_path(wal, s->dir, l->db->name, "-wal");
    if (w->grant != l->loan.grant || (t != NULL && t->pid != l->loan.pid)) {
        *w = (struct lease_watch){.grant = l->loan.grant, .since = now, .worked_at = now - 1};
        l->loan.pid = t != NULL ? t->pid : l->loan.pid;
        activity_begin(&w->client, t != NULL ? t->seen_pid : 0, wal, now);
    } else if (now - w->client.looked_at >= part_ms / LOOKS) {
        bool works = has_worked(l, t, activity_look(&w->client, wal, now));

        if (now - w->client.since >= part_ms) {
            if (t != NULL) {
                t->spoke = false;
            }
            judge(l, works);
            activity_next(&w->client);
        }
    }
}

/* Reading /proc is costly, and needless while all clients wait for the leader. */
static bool needs_watching(struct lease *l)
{
    enum commit_state state = lease_rules(l)->state;

    return l->loan.shared ? state != COMMIT_PROPOSED || lease_baton(l)->writing : state <= COMMIT_WRITTEN;
}

void leases_renew(struct node *n)
{
    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        struct lease *l = db->lease;

        if (l != NULL && l->state == LEASE_LENT && db->state != DB_IS_DROPPED) {
            lease_parcel_send_early(l);
            lease_hold_look(l);
            if (needs_watching(l)) {
                watch(l);
            }
            if (l->queue != NULL) {
                lease_note_holder(l, lease_own_holder(l));
            }
        }
    }
}
