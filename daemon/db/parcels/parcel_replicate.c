/* Bringing a parcel to the other members; see parcel_replicate.h. */
#include "daemon/db/parcels/parcel_replicate_impl.h"

#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/members/voters.h"

#define SLOW_MS 30000 /* without an answer, once a majority has it */

static uint64_t now(const struct replication *s)
{
    return uv_now(s->node->loop);
}

/* ---- The end --------------------------------------------------------------------- */

static bool is_busy(const struct replication *s)
{
    bool busy = s->syncing;

    for (unsigned i = 0; i < s->n; i++) {
        busy |= replication_is_sending(&s->to[i]);
    }
    return busy;
}

static void destroy(struct replication *s)
{
    struct replication **link = &s->node->parcels->spreads;

    while (*link != s) {
        link = &(*link)->next;
    }
    *link = s->next;
    for (unsigned i = 0; i < s->n; i++) {
        replication_free_pieces(&s->to[i]);
    }
    close(s->fd);
    free(s->to);
    free(s);
}

/* Else the next tick does it. */
static void destroy_if_idle(struct replication *s)
{
    if (s->over && s->source == NULL && !is_busy(s)) {
        destroy(s);
    }
}

static void tell(struct replication *s, int rc)
{
    void (*done)(void *data, int rc) = s->done;

    s->done = NULL;
    if (done != NULL) {
        log_info("parcel_spread", "db=%s txid=%llu bytes=%llu ms=%llu result=%s", log_db(s->db),
                 (unsigned long long)s->txid, (unsigned long long)s->bytes,
                 (unsigned long long)(now(s) - s->begun_at),
                 log_quote(rc == FLO_OK ? "ok" : flo_strerror(rc)));
        done(s->data, rc);
    }
}

/* ---- Who has it ------------------------------------------------------------------ */

static bool has_all(const struct replication *s, uint32_t id)
{
    for (unsigned i = 0; i < s->n; i++) {
        if (s->to[i].id == id) {
            return s->to[i].has == s->bytes;
        }
    }
    return id == s->node->settings.id && s->is_here;
}

/* Has a member said that it cannot? *why: the reason. */
static bool is_hopeless(const struct replication *s, uint32_t id, int *why)
{
    /* During the sync, s->rc belongs to the worker's thread. */
    int rc = id == s->node->settings.id && !s->syncing ? s->rc : FLO_OK;

    for (unsigned i = 0; i < s->n; i++) {
        rc = s->to[i].id == id ? s->to[i].rc : rc;
    }
    *why = rc != FLO_OK ? rc : *why;
    return rc != FLO_OK;
}

/* A leader whose disk refuses another node's parcel hands over, so the sender waits for that. */
static bool leader_is_hopeless(const struct replication *s, int *why)
{
    const struct node *n = s->node;

    return is_hopeless(s, n->view.id, why) && (*why == FLO_BUSY || n->view.id == n->settings.id ||
                                               now(s) - s->moved_at > n->settings.commit_timeout_ms);
}

void replication_judge(struct replication *s)
{
    const struct raft_configuration *c = &s->node->raft.configuration;
    unsigned voters = 0, have = 0, hopeless = 0;
    uint32_t leader = s->node->view.id;
    int why = FLO_OK;

    if (s->source != NULL) {
        return;
    }
    for (unsigned i = 0; i < c->n; i++) {
        if (c->servers[i].role == RAFT_VOTER) {
            uint32_t id = (uint32_t)c->servers[i].id;

            voters++;
            have += has_all(s, id) && !voters_lacks_pages(s->node, id);
            hopeless += is_hopeless(s, id, &why);
        }
    }
    if (have > voters / 2 && (leader == 0 || has_all(s, leader))) {
        tell(s, FLO_OK);
    } else if (voters - hopeless <= voters / 2 || leader_is_hopeless(s, &why)) {
        /* Busy: raft's log has decided. The leader knows how, and says so to whoever proposes. */
        tell(s, why == FLO_BUSY ? FLO_OK : why);
    }
}

/* ---- This node's own ------------------------------------------------------------- */

static void sync_run(struct job *job)
{
    struct replication *s =
        (struct replication *)((char *)job - offsetof(struct replication, sync_job));
    struct parcel p = {.fd = s->fd};

    s->rc = parcel_sync(&p, s->node->settings.dir);
}

static void sync_done(struct job *job)
{
    struct replication *s =
        (struct replication *)((char *)job - offsetof(struct replication, sync_job));

    s->syncing = false;
    s->is_here = s->rc == FLO_OK;
    if (s->is_here) {
        parcels_note_synced(s->node->parcels, s->db, s->commit_id, s->bytes);
    } else {
        log_warn("parcel_refused", "db=%s txid=%llu reason=%s hint=%s", log_db(s->db),
                 (unsigned long long)s->txid, log_quote(flo_strerror(s->rc)),
                 log_quote("this node does not count towards the majority: check its disk"));
    }
    if (!s->over) {
        s->moved_at = now(s);
        replication_judge(s);
    }
}

/* ---- From outside ---------------------------------------------------------------- */

static void find_recipients(struct replication *s)
{
    const struct raft_configuration *c = &s->node->raft.configuration;

    s->to = calloc(c->n, sizeof *s->to);
    for (unsigned i = 0; i < c->n && s->to != NULL; i++) {
        uint32_t id = (uint32_t)c->servers[i].id;

        if (id != s->node->settings.id) {
            s->to[s->n++] = (struct recipient){
                .spread = s, .id = id, .window = voters_takes_part(s->node, id) ? WINDOW_MAX : 1};
        }
    }
}

static struct replication *make(struct node *n, const char *db, uint64_t txid, uint64_t commit_id,
                           struct parcel *source)
{
    struct replication *s = calloc(1, sizeof *s);
    char path[PARCEL_PATH_BYTES];

    if (s == NULL) {
        return NULL;
    }
    *s = (struct replication){.node = n, .txid = txid, .commit_id = commit_id, .source = source,
                         .begun_at = uv_now(n->loop)};
    snprintf(s->db, sizeof s->db, "%s", db);
    parcel_path(n->settings.dir, s->db, s->commit_id, path);
    s->fd = open(path, O_RDWR | O_CLOEXEC);
    if (s->fd >= 0) {
        find_recipients(s);
    }
    if (s->to == NULL) {
        if (s->fd >= 0) {
            close(s->fd);
        }
        free(s);
        return NULL;
    }
    s->next = n->parcels->spreads;
    n->parcels->spreads = s;
    return s;
}

struct replication *replication_begin_early(struct node *n, const char *db, struct parcel *source)
{
    return make(n, db, source->txid, source->commit_id, source);
}

void replication_filled(struct replication *s, uint64_t bytes, void *data,
                        void (*done)(void *data, int rc))
{
    s->source = NULL;
    s->bytes = bytes;
    s->data = data;
    s->done = done;
    s->moved_at = now(s);
    if (s->over) { /* the node stops, or the database was dropped */
        tell(s, FLO_SHUTDOWN);
        destroy_if_idle(s);
        return;
    }
    s->syncing = true;
    s->sync_job.run = sync_run;
    s->sync_job.done = sync_done;
    worker_post(&s->node->parcels->worker, &s->sync_job);
    for (unsigned i = 0; i < s->n; i++) {
        replication_send(&s->to[i]);
    }
}

struct replication *replication_begin(struct node *n, const struct record *name, void *data,
                                      void (*done)(void *data, int rc))
{
    struct replication *s = make(n, name->db, name->txid, name->commit_id, NULL);

    if (s != NULL) {
        replication_filled(s, name->parcel_bytes, data, done);
    }
    return s;
}

void replication_leave(struct replication *s)
{
    s->source = NULL;
    s->done = NULL;
    s->over = true;
    destroy_if_idle(s);
}

void replication_cancel(struct replication *s)
{
    replication_forget(s->node, s->db, s->commit_id);
    replication_leave(s);
}

static struct replication *find(const struct node *n, const char *db, uint64_t commit_id)
{
    struct replication *s = n->parcels->spreads;

    while (s != NULL && (s->over || strcmp(s->db, db) != 0 ||
                         (commit_id != 0 && s->commit_id != commit_id))) {
        s = s->next;
    }
    return s;
}

bool replication_repeat(struct node *n, const struct record *name, uint32_t to)
{
    struct replication *s = find(n, name->db, name->commit_id);

    if (s == NULL) {
        return replication_begin(n, name, NULL, NULL) != NULL || errno != ENOENT;
    }
    for (struct recipient *r = s->to; r < s->to + s->n; r++) {
        if (r->id == to && (r->rc != FLO_OK || r->has == s->bytes)) {
            r->rc = FLO_OK;
            r->has = r->next = 0;
            r->run++;
        }
    }
    return true;
}

void replication_forget(struct node *n, const char *db, uint64_t commit_id)
{
    struct replication *s = find(n, db, commit_id);
    struct wire_msg m = {.type = MSG_PARCEL_OFF};

    if (s == NULL) {
        return;
    }
    s->over = true;
    strcpy(m.parcel_off.db, s->db);
    m.parcel_off.commit_id = s->commit_id;
    for (unsigned i = 0; i < s->n; i++) {
        peers_send(n->peers, s->to[i].id, &m);
    }
}

bool replication_is_reading(const struct node *n, const char *db, uint64_t commit_id)
{
    return find(n, db, commit_id) != NULL;
}

/* ---- How far it is --------------------------------------------------------------- */

static int compare_bytes(const void *a, const void *b)
{
    const uint64_t *x = a, *y = b;

    return *x < *y ? 1 : *x > *y ? -1 : 0;
}

/* What a majority has, this node counted as one that has all. */
static uint64_t majority_has(const struct replication *s)
{
    uint64_t has[PEERS_MAX + 1] = {s->bytes};
    unsigned voters = 1;

    for (unsigned i = 0; i < s->n && voters <= PEERS_MAX; i++) {
        if (voters_role(s->node, s->to[i].id) == RAFT_VOTER) {
            has[voters++] = s->to[i].has;
        }
    }
    qsort(has, voters, sizeof *has, compare_bytes);
    return has[voters / 2];
}

bool replication_progress(const struct node *n, const char *db, struct large_status *out)
{
    const struct replication *s = find(n, db, 0);
    uint64_t sent;

    if (s == NULL || s->bytes == 0 || s->done == NULL) {
        return false;
    }
    sent = majority_has(s);
    *out = (struct large_status){.bytes = s->bytes, .sent = sent, .ms_left = -1};
    if (sent > 0) {
        out->ms_left = (int64_t)((double)(now(s) - s->begun_at) * (double)(s->bytes - sent) /
                                 (double)sent);
    }
    return true;
}

/* ---- Time ------------------------------------------------------------------------ */

static bool is_done(const struct replication *s)
{
    bool wanted = false;

    for (unsigned i = 0; i < s->n; i++) {
        wanted |= s->to[i].rc == FLO_OK && s->to[i].has < s->bytes;
    }
    return s->done == NULL && (!wanted || now(s) - s->moved_at > SLOW_MS);
}

static void tick(struct replication *s)
{
    for (unsigned i = 0; i < s->n && !s->over; i++) {
        replication_send(&s->to[i]);
    }
    if (s->source != NULL) {
        return; /* whoever fills it ends it, too */
    }
    if (!s->over) {
        replication_judge(s); /* another node may lead by now, or count again */
    }
    if (!s->over && now(s) - s->moved_at > s->node->settings.commit_timeout_ms) {
        tell(s, FLO_NOLEADER);
    }
    s->over |= is_done(s) || (s->done == NULL && s->node->replayed && db_find(s->node, s->db) == NULL);
    destroy_if_idle(s);
}

void spreads_tick(struct node *n)
{
    struct replication *next;

    for (struct replication *s = n->parcels->spreads; s != NULL; s = next) {
        next = s->next;
        tick(s);
    }
}

void spreads_close(struct node *n)
{
    for (struct replication *s = n->parcels->spreads; s != NULL; s = s->next) {
        s->over = true;
        tell(s, FLO_SHUTDOWN);
    }
}
