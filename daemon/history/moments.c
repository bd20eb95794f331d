/* Requests for the past; see moments.h. */
#include "daemon/history/moments.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/base/perms.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/catch_up.h"
#include "daemon/db/db.h"
#include "daemon/db/upkeep.h"
#include "daemon/history/history.h"
#include "daemon/members/read_index.h"
#include "lib/history/reach.h"

#define SWEEP_MS 30000
#define SHORT_SWEEP_MS 1000 /* while the disk is short of space */
#define HURRY_MS 20
#define INDEXED_LOG_MAX ((uint64_t)4 << 30) /* takes a few seconds of a request's time */

static struct node *node_of(const struct moments *m)
{
    return m->history->node;
}

/* ---- The files, on the worker's thread ----------------------------------------------------- */

static const char *path_of(const struct moments *m, const char *file, char out[DB_PATH_BYTES])
{
    snprintf(out, DB_PATH_BYTES, "%s/" MOMENTS_DIRECTORY "/%s", node_of(m)->settings.dir, file);
    return out;
}

static void take_out(struct moments *m, unsigned i)
{
    memmove(m->kept + i, m->kept + i + 1, (--m->n_kept - i) * sizeof *m->kept);
}

static void remove_oldest(struct moments *m)
{
    char path[DB_PATH_BYTES];

    (void)unlink(path_of(m, m->kept[0].file, path)); /* else the next start does it */
    take_out(m, 0);
}

void moments_forget(struct moments *m, const char *db)
{
    char path[DB_PATH_BYTES];

    for (unsigned i = m->n_kept; i-- > 0;) {
        if (strcmp(m->kept[i].db, db) == 0) {
            (void)unlink(path_of(m, m->kept[i].file, path));
            take_out(m, i);
        }
    }
}

static void make_room(struct moments *m, uint64_t most_bytes)
{
    uint64_t bytes = 0;

    for (unsigned i = 0; i < m->n_kept; i++) {
        bytes += m->kept[i].bytes;
    }
    while (m->n_kept == MOMENT_FILES_MAX || bytes > most_bytes) {
        bytes -= m->kept[0].bytes;
        remove_oldest(m);
    }
}

/* The database's own readers; only the owner if it is gone. */
static bool let_readers_in(const struct moment_request *r)
{
    char path[DB_PATH_BYTES];
    struct stat st;
    struct perms p = perms_of_mode(0, getegid());

    db_path(path, node_of(r->of)->settings.dir, r->db, "");
    (void)perms_read(path, &p, &st);
    perms_to_readers(&p, MAY_READ);
    p.of[0].bits = MAY_READ;
    path_of(r->of, r->file, path);
    (void)perms_write(path, &p); /* where it fails, fewer may read */
    return access(path, R_OK) == 0;
}

static bool find_kept(struct moment_request *r)
{
    struct moments *m = r->of;

    for (unsigned i = 0; i < m->n_kept; i++) {
        struct kept_moment k = m->kept[i];

        if (position_equal(k.position, r->moment.position) && strcmp(k.db, r->db) == 0) {
            take_out(m, i);
            memcpy(r->file, k.file, sizeof r->file);
            if (!let_readers_in(r)) { /* somebody has removed it */
                return false;
            }
            k.used_ms = now_ms();
            m->kept[m->n_kept++] = k;
            return true;
        }
    }
    return false;
}

static int keep(struct moment_request *r, struct draft *d)
{
    struct moments *m = r->of;
    struct kept_moment *k = &m->kept[m->n_kept];
    char path[DB_PATH_BYTES];
    uint64_t secret[2];

    if (getrandom(secret, sizeof secret, 0) != sizeof secret) {
        return fail_at(r->why, "getrandom");
    }
    snprintf(r->file, sizeof r->file, "%" PRIu64 "-%016" PRIx64 "%016" PRIx64, d->at.position.txid,
             secret[0], secret[1]);
    path_of(m, r->file, path);
    if (draft_seal(d) != FLO_OK || name_temporary(d->fd, path) != FLO_OK) {
        return fail_at(r->why, path);
    }
    *k = (struct kept_moment){.position = d->at.position,
                              .used_ms = now_ms(),
                              .bytes = (uint64_t)d->n_pages * d->page_size};
    memcpy(k->db, r->db, sizeof k->db);
    memcpy(k->file, r->file, sizeof k->file);
    m->n_kept++;
    return let_readers_in(r) ? FLO_OK : fail_at(r->why, path);
}

/* found: what rewind_find has said of s. */
static int build(struct moment_request *r, const struct track *t, const struct spot *s, int found)
{
    char path[DB_PATH_BYTES];
    struct draft d;
    int rc;

    make_room(r->of, r->room_bytes / 4);
    if (draft_open(&d, path_of(r->of, "", path)) != FLO_OK) {
        rc = found != FLO_OK ? found : fail_at(r->why, path);
        draft_close(&d);
        return rc;
    }
    d.max_bytes = r->room_bytes / 4 * 3 + 1;
    d.cancelled = &r->cancelled;
    rc = found == FLO_OK ? rewind_build(t, s, &d, r->why) : found;
    if (rc == FLO_OK) {
        rc = keep(r, &d);
    } else if (rc == FLO_NOTFOUND || rc == FLO_CORRUPT) {
        rewind_offer(t, s, rc == FLO_CORRUPT ? &d : NULL, r->why);
    }
    draft_close(&d);
    return rc;
}

/* A txid means the live database. Only administrators reach earlier ones, and only by a time. */
static struct track visible_part(const struct moment_request *r, struct track *t)
{
    if (r->life == LIFE_UNKNOWN) {
        return r->is_admin ? *t : (struct track){.dir = t->dir, .db = t->db};
    }
    track_assume_life(t, r->life);
    return r->is_admin && !r->wanted.by_txid ? *t : track_of_life(t, r->life);
}

/* Each request builds its own index, whereas a file is kept. So a file is better if the index would
 * have to read a whole copy, or a very long log. */
static bool is_quick_to_index(const struct track *t, const struct spot *s)
{
    const struct track_file *base = track_base_for(t, s->serial, s->moment.position.txid);
    uint64_t log_bytes = 0;

    if (base == NULL || (base->kind == TRACK_COPY && track_note_of(t, base, TRACK_HASHES) == NULL)) {
        return false;
    }
    for (const struct track_file *f = base; f < t->files + t->n && f->serial <= s->serial; f++) {
        log_bytes += track_is_segment(f) && track_note_of(t, f, TRACK_DIGEST) == NULL ? f->bytes : 0;
    }
    return log_bytes <= INDEXED_LOG_MAX;
}

/* The node may have missed transactions, or a drop and a new database whose txids count from 1 again. */
static int refuse_unconfirmed(struct moment_request *r, const struct spot *last_known)
{
    char text[MOMENT_TIME_BYTES];

    fail_with(r->why, FLO_OK, "this node is behind or cut off from a majority, so it cannot tell what %s was at that "
              "moment: ask another node", db_label(r->db));
    return last_known == NULL ? FLO_NOLEADER
                              : add_reason(r->why, FLO_NOLEADER, ", or name the time %s for its transaction %" PRIu64,
                                           moment_exact_time(last_known->moment.time_us, text),
                                           last_known->moment.position.txid);
}

static int answer(struct moment_request *r, const struct track *t, struct spot *s)
{
    uint64_t newest_txid = track_last_life(t) == r->life ? r->newest_txid : UINT64_MAX;
    bool is_unsure = r->has_moment && !r->is_current;
    int rc;

    if (t->n == 0 && is_unsure) {
        return refuse_unconfirmed(r, NULL);
    }
    if (t->n == 0 && (r->overview == NULL || r->has_moment || r->newest_txid == UINT64_MAX)) {
        return fail_with(r->why, FLO_NOTFOUND,
                         r->newest_txid == UINT64_MAX
                             ? "there is no database %s, and no history of one"
                         : r->newest_txid == 0
                             ? "nothing has been written to %s yet"
                             : "this node has no history of %s; its status says why",
                         db_label(r->db));
    }
    rc = r->has_moment ? rewind_find(t, r->wanted, newest_txid, s, r->why) : FLO_OK;
    if (is_unsure && rc != FLO_CORRUPT && (r->wanted.by_txid || s->is_past_end)) {
        return refuse_unconfirmed(r, rc == FLO_OK ? s : NULL);
    }
    if (rc == FLO_MISMATCH) { /* another node may know more of the clock */
        return FLO_NOTFOUND;
    }
    r->moment = s->moment;
    if (rc == FLO_OK && r->history_from != 0) {
        r->earliest.position.txid = r->newest_txid;
        rc = reach_check(t, r->history_from, r->overview != NULL ? 0 : s->moment.position.txid, &r->earliest, r->why);
        if (rc != FLO_OK && r->overview == NULL) {
            return rc;
        }
        rc = FLO_OK; /* an overview has no rows */
    }
    if (r->overview != NULL && rc == FLO_OK) {
        return rewind_overview(t, r->has_moment ? s : NULL, r->n_changes, r->overview, r->why);
    }
    if (rc == FLO_INVALID || (rc == FLO_OK && find_kept(r))) {
        return rc;
    }
    if (rc == FLO_OK && r->can_index && is_quick_to_index(t, s)) {
        r->file[0] = '\0';
        r->serial = s->serial;
        return FLO_OK;
    }
    return build(r, t, s, rc);
}

static struct moment_request *request_of(struct job *job)
{
    return (struct moment_request *)((char *)job - offsetof(struct moment_request, job));
}

/* The catalog does not know dropped databases, so the tracks decide which one a name means. */
static void find_dropped(struct moment_request *r)
{
    char names[DB_MEANINGS][DB_NAME_MAX + 1];
    unsigned n = db_name_meanings(r->typed, names);

    for (unsigned i = 0; i < n; i++) {
        if (track_exists(node_of(r->of)->settings.dir, names[i])) {
            memcpy(r->db, names[i], sizeof r->db);
            return;
        }
    }
}

static void request_run(struct job *job)
{
    struct moment_request *r = request_of(job);
    struct track t = {.dir = node_of(r->of)->settings.dir, .db = r->db};
    char path[TRACK_PATH_BYTES];

    if (r->db[0] == '\0') {
        return;
    }
    if (r->is_admin && r->newest_txid == UINT64_MAX) {
        find_dropped(r);
    }
    if (atomic_load(&r->cancelled)) {
        r->rc = FLO_SHUTDOWN;
    } else if (track_list(&t) != FLO_OK) {
        r->rc = fail_at(r->why, track_path(t.dir, t.db, NULL, path));
    } else {
        struct track part = visible_part(r, &t);
        struct spot s = {0};

        r->rc = answer(r, &part, &s);
        r->damaged = r->rc == FLO_CORRUPT ? s.serial : 0;
    }
    track_close(&t);
}

static struct moments *moments_of(struct job *job)
{
    return (struct moments *)((char *)job - offsetof(struct moments, sweep));
}

static void sweep_run(struct job *job)
{
    struct moments *m = moments_of(job);

    while (m->n_kept > 0 && (m->is_short || now_ms() - m->kept[0].used_ms >= MOMENT_KEEP_MS)) {
        remove_oldest(m);
    }
    m->sweep_left_files = m->n_kept > 0;
}

/* ---- Requests ------------------------------------------------------------------------------ */

static void finish(struct moment_request *r)
{
    struct moment_request **link = &r->of->requests;

    while (*link != r) {
        link = &(*link)->next;
    }
    *link = r->next;
    r->state = MOMENT_DONE;
    if (r->rc == FLO_SHUTDOWN) {
        fail_with(r->why, r->rc, "this node is stopping: ask another one");
    }
    if (r->done != NULL) {
        r->done(r->data);
    } else {
        moment_end(r);
    }
}

void moments_log_damage(const char *db, const char *why)
{
    log_warn("history_damaged", "db=%s reason=%s hint=%s", log_db(db), log_quote(why),
             log_quote("each node keeps its own history: ask another one"));
}

static void request_done(struct job *job)
{
    struct moment_request *r = request_of(job);
    struct moments *m = r->of;

    m->has_files = true;
    if (r->rc == FLO_NOTFOUND && r->has_moment && (r->is_admin || r->life != LIFE_UNKNOWN)) {
        purge_explain(node_of(m), r->db, r->why);
    }
    if (r->rc == FLO_CORRUPT) {
        moments_log_damage(r->db, r->why);
    }
    if (r->damaged != 0) {
        history_distrust(r->of->history, r->db, r->damaged);
    }
    finish(r);
    moments_tick(m);
}

/* Sets is_current. True: the request waits no longer. */
static bool ends_catching_up(struct moment_request *r)
{
    struct node *n = node_of(r->of);
    const struct db_row *row = catalog_find(n->catalog, r->db);
    uint64_t txid = row == NULL ? 0 : history_txid(row);
    uint64_t waited = uv_now(n->loop) - r->since;

    r->newest_txid = row != NULL ? txid : UINT64_MAX;
    r->life = row != NULL ? history_life(row) : LIFE_UNKNOWN;
    if (waited < HURRY_MS) {
        node_tick_soon(n);
    }
    r->is_current = read_index_is_applied(n->read_index, r->since, &r->index);
    return r->is_current || waited >= (r->index != 0 && r->has_moment ? CATCH_UP_MS : CATCH_UP_CONFIRM_MS);
}

/* Callers take turns at the thread: each has only its oldest request there. */
static bool is_callers_oldest(const struct moment_request *r)
{
    for (const struct moment_request *older = r->next; older != NULL; older = older->next) {
        if (source_equal(older->claim.caller, r->claim.caller)) {
            return false;
        }
    }
    return true;
}

static void go_on(struct moment_request *r)
{
    struct moments *m = r->of;
    struct history *h = m->history;

    if (r->state == MOMENT_CATCHING_UP && ends_catching_up(r)) {
        r->state = MOMENT_FLUSHING;
        r->round = h->n_begun + 1;
        history_hurry(h);
    }
    if (r->state == MOMENT_FLUSHING && h->n_done >= r->round && is_callers_oldest(r)) {
        r->state = MOMENT_WORKING;
        r->room_bytes = upkeep_spare_bytes(node_of(m)->upkeep);
        r->job = (struct job){.run = request_run, .done = request_done};
        worker_post(&m->worker, &r->job);
    }
}

static int start_worker(struct moments *m)
{
    if (!m->is_running && worker_start(&m->worker, node_of(m)->loop, "moments") == FLO_OK) {
        m->worker.data = m;
        m->is_running = true;
        node_of(m)->n_workers++;
    }
    return m->is_running ? FLO_OK : FLO_NOMEM;
}

static int check_query(struct history *h, const struct moment_query *q, struct moment_wanted *w,
                       const char **why)
{
    struct share alike = {.claim = q->claim};

    for (const struct moment_request *r = h->moments.requests; r != NULL; r = r->next) {
        share_count(&alike, &r->claim, r->is_admin == q->is_admin);
    }
    *why = q->at != NULL ? moment_parse(q->at, wall_us(), w) : NULL;
    if (*why != NULL) {
        return FLO_INVALID;
    }
    if (!h->is_on || (q->at != NULL && h->node->settings.history_s == 0)) { /* then the tracks are only the archive's */
        *why = "this node keeps no history: its 'history' setting is 0";
        return FLO_NOTFOUND;
    }
    if (q->history_from > raft_last_applied(&h->node->raft)) {
        *why = REACH_UNKNOWN;
        return FLO_NOLEADER;
    }
    *why = h->is_closing
               ? "this node is stopping: ask another one"
               : "too many history requests are waiting: try again, or ask another node";
    return h->is_closing ? FLO_SHUTDOWN : share_allows(&alike, 1, MOMENT_REQUESTS_MAX) ? FLO_OK : FLO_BUSY;
}

int moment_begin(struct node *n, const struct moment_query *q, void (*done)(void *data), void *data,
                 struct moment_request **out, const char **why)
{
    struct moments *m = &n->history->moments;
    struct moment_wanted wanted = {0};
    struct moment_request *r;
    struct overview *overview;
    int rc = check_query(n->history, q, &wanted, why);

    if (rc != FLO_OK) {
        return rc;
    }
    r = calloc(1, sizeof *r);
    overview = q->n_changes > 0 ? malloc(sizeof *overview) : NULL;
    if (r == NULL || (q->n_changes > 0 && overview == NULL) || start_worker(m) != FLO_OK) {
        free(r);
        free(overview);
        *why = "this node is out of memory, or at its limit of processes: ask another node, and see 'flotilla status'";
        return FLO_BUSY;
    }
    *r = (struct moment_request){.next = m->requests,
                                 .of = m,
                                 .wanted = wanted,
                                 .has_moment = q->at != NULL,
                                 .is_admin = q->is_admin,
                                 .can_index = q->can_index,
                                 .claim = q->claim,
                                 .history_from = q->history_from,
                                 .n_changes = q->n_changes,
                                 .done = done,
                                 .data = data,
                                 .since = uv_now(n->loop),
                                 .overview = overview};
    snprintf(r->db, sizeof r->db, "%s", q->db);
    snprintf(r->typed, sizeof r->typed, "%s", q->typed);
    m->requests = r;
    go_on(r);
    *out = r;
    return FLO_OK;
}

void moment_end(struct moment_request *r)
{
    r->done = NULL;
    atomic_store(&r->cancelled, true);
    if (r->state == MOMENT_DONE) {
        free(r->overview);
        free(r);
    }
}

bool moments_post(struct node *n, struct job *job)
{
    if (n->history->is_closing || start_worker(&n->history->moments) != FLO_OK) {
        return false;
    }
    worker_post(&n->history->moments.worker, job);
    return true;
}

/* ---- Its life ------------------------------------------------------------------------------ */

static void sweep_done(struct job *job)
{
    struct moments *m = moments_of(job);

    m->is_sweeping = false;
    m->has_files = m->sweep_left_files;
}

void moments_init(struct moments *m, struct history *h)
{
    *m = (struct moments){.history = h};
}

void moments_tick(struct moments *m)
{
    struct node *n = node_of(m);
    bool is_short = upkeep_spare_bytes(n->upkeep) < n->settings.min_free_bytes;

    if (m->history->is_closing) {
        return;
    }
    for (struct moment_request *r = m->requests; r != NULL; r = r->next) {
        go_on(r);
    }
    if (m->has_files && !m->is_sweeping && m->requests == NULL &&
        uv_now(n->loop) - m->swept_at >= (is_short ? SHORT_SWEEP_MS : SWEEP_MS)) {
        m->is_sweeping = true;
        m->is_short = is_short;
        m->swept_at = uv_now(n->loop);
        m->sweep = (struct job){.run = sweep_run, .done = sweep_done};
        worker_post(&m->worker, &m->sweep);
    }
}

static void closed(struct worker *w)
{
    node_of(w->data)->n_workers--;
}

void moments_close(struct moments *m)
{
    struct moment_request *next;

    for (struct moment_request *r = m->requests; r != NULL; r = next) {
        next = r->next;
        atomic_store(&r->cancelled, true);
        if (r->state != MOMENT_WORKING) {
            r->rc = FLO_SHUTDOWN;
            finish(r);
        }
    }
    if (m->is_running) {
        m->is_running = false;
        worker_close(&m->worker, closed);
    }
}
