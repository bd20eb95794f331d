/* What is remembered of the last resyncs, for the status: those that this node was
 * the target of, and those that it was the source of. */
#include "daemon/db/repair/resync_internal.h"

#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"

static bool same_pair(const struct resync_record *a,
                      const struct resync_record *b)
{
    return a->source == b->source && a->target == b->target &&
           strcmp(a->db, b->db) == 0;
}

/* One that is tried again each second must not push all others out: its last
 * failure makes room for the new attempt. */
static void make_room(struct resync_stats *st, const struct resync_record *rec)
{
    unsigned i = 0;

    while (i < st->n_last &&
           (st->last[i].finished_ms == 0 || st->last[i].rc == FLO_OK ||
            st->last[i].target != rec->target ||
            strcmp(st->last[i].db, rec->db) != 0)) {
        i++;
    }
    if (i == st->n_last && st->n_last < STATUS_RESYNCS_MAX) {
        st->n_last++;
    } else if (i == st->n_last) {
        i--; /* the oldest */
    }
    memmove(&st->last[1], &st->last[0], i * sizeof st->last[0]);
}

void resync_record_start(struct node *n, struct resync_record *rec)
{
    rec->started_ms = wall_ms();
    rec->finished_ms = 0;
    rec->rc = FLO_OK;
    make_room(&n->resync_stats, rec);
    n->resync_stats.last[0] = *rec;
    n->resync_stats.started++;
}

void resync_record_update(struct node *n, const struct resync_record *rec)
{
    struct resync_stats *st = &n->resync_stats;

    for (unsigned i = 0; i < st->n_last; i++) {
        if (st->last[i].finished_ms == 0 && same_pair(&st->last[i], rec)) {
            st->last[i] = *rec;
            return;
        }
    }
}

void resync_record_finish(struct node *n, struct resync_record *rec, int rc)
{
    rec->finished_ms = wall_ms();
    rec->rc = rc;
    resync_record_update(n, rec);
    if (rc == FLO_OK) {
        n->resync_stats.finished++;
        events_add(&n->events, rec->finished_ms, EVENT_RESYNC, rec->db,
                   "resync of node %u from node %u (%s)", rec->target, rec->source, rec->reason);
    } else {
        n->resync_stats.failed++;
        events_add(&n->events, rec->finished_ms, EVENT_RESYNC_FAILED, rec->db,
                   "resync of node %u from node %u failed: %s", rec->target, rec->source,
                   flo_strerror(rc));
    }
}

const struct resync_record *resync_record_last(const struct node *n,
                                               const struct db *db)
{
    const struct resync_stats *st = &n->resync_stats;

    for (unsigned i = 0; i < st->n_last; i++) {
        if (st->last[i].target == n->settings.id &&
            strcmp(st->last[i].db, db->name) == 0) {
            return &st->last[i];
        }
    }
    return NULL;
}
