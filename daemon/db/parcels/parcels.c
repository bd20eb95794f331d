/* The parcels of this node; see parcels.h.
 *
 *  - at the start the folder is read: what raft's log names is applied from there
 *  - a piece is written by the worker, and answered; after the last one the file is synced
 *  - when the replica is beyond a parcel's transaction, it is synced, and the file deleted
 *  - nobody sends any more, and the log has not decided: an empty transaction decides it */
#include "daemon/db/parcels/parcels_impl.h"

#include <dirent.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/log/lack_file.h"
#include "daemon/db/parcels/parcel_replicate.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/peers.h"
#include "daemon/members/proposal.h"
#include "daemon/members/read_index.h"
#include "daemon/members/voters.h"

struct kept_parcel *parcels_find(const struct parcels *p, const char *db, uint64_t commit_id)
{
    struct kept_parcel *k = p->list;

    while (k != NULL && (k->commit_id != commit_id || strcmp(k->db, db) != 0)) {
        k = k->next;
    }
    return k;
}

static struct kept_parcel *add(struct parcels *p, const char *db, uint64_t txid,
                               uint64_t commit_id)
{
    struct kept_parcel *k = calloc(1, sizeof *k);

    if (k != NULL) {
        k->of = p;
        k->txid = txid;
        k->commit_id = commit_id;
        k->heard_at = now(p);
        snprintf(k->db, sizeof k->db, "%s", db);
        k->next = p->list;
        p->list = k;
    }
    return k;
}

struct kept_parcel *parcels_find_or_add(struct parcels *p, const char *db, uint64_t txid, uint64_t commit_id)
{
    struct kept_parcel *k = parcels_find(p, db, commit_id);

    return k != NULL ? k : add(p, db, txid, commit_id);
}

void parcels_note(struct parcels *p, const char *db, uint64_t txid, uint64_t commit_id)
{
    struct kept_parcel *k = parcels_find_or_add(p, db, txid, commit_id);

    if (k != NULL) { /* else the next start finds it */
        k->is_own = true;
    }
}

void kept_set_synced(struct kept_parcel *k, uint64_t bytes)
{
    k->has = k->bytes = bytes;
    k->is_synced = true;
    k->coming = k->is_awaited = false;
}

void parcels_note_synced(struct parcels *p, const char *db, uint64_t commit_id, uint64_t bytes)
{
    struct kept_parcel *k = parcels_find(p, db, commit_id);

    if (k != NULL && k->is_own && !k->unwanted) {
        kept_set_synced(k, bytes);
    }
}

/* While writes wait for this node, it does not wait for a sender to come back. */
bool kept_is_coming(const struct kept_parcel *k)
{
    const struct node *n = k->of->node;

    return !k->unwanted && k->coming && now(k->of) - k->heard_at < SILENT_MS &&
           (k->n_jobs > 0 || voters_connected(n, k->sender) || !voters_await_pages(n));
}

bool parcels_is_coming(const struct parcels *p, const char *db, uint64_t commit_id)
{
    const struct kept_parcel *k = parcels_find(p, db, commit_id);

    return k != NULL && kept_is_coming(k);
}

bool parcels_has_any(const struct parcels *p, const char *db, uint64_t txid, uint64_t index)
{
    const struct kept_parcel *k = p->list;

    while (k != NULL &&
           !(strcmp(k->db, db) == 0 && (k->txid <= txid || (kept_is_named(k) && k->named.index <= index)))) {
        k = k->next;
    }
    return k != NULL;
}

bool parcels_progress(const struct parcels *p, const char *db, struct large_status *out)
{
    const struct kept_parcel *k = p->list;

    while (k != NULL && !(strcmp(k->db, db) == 0 && k->has < k->bytes && !k->unwanted)) {
        k = k->next;
    }
    if (k != NULL) {
        *out = (struct large_status){.bytes = k->bytes, .sent = k->has, .ms_left = -1};
    }
    return k != NULL;
}

uint64_t parcels_missing_bytes(const struct parcels *p, const char *db)
{
    uint64_t bytes = 0;

    for (const struct kept_parcel *k = p->list; k != NULL; k = k->next) {
        if (k->has < k->bytes && !k->unwanted && strcmp(k->db, db) == 0) {
            bytes += k->bytes - k->has;
        }
    }
    return bytes;
}

/* ---- What others send ------------------------------------------------------------ */

struct arrival
{
    struct job job;
    struct arrival *next_spare;
    uint32_t room; /* for a piece */
    struct kept_parcel *parcel;
    uint32_t from;
    uint64_t request, at, bytes;
    int rc;
    uint64_t has; /* of the parcel, then; all of it: on the disk */
    bool is_whole;
    uint32_t n;
    uint8_t piece[];
};

/* The system would clear new memory for each piece, which takes as long as all the rest. */
static struct arrival *new_arrival(struct parcels *p, uint32_t n)
{
    struct arrival *a = p->spares;

    if (a != NULL && a->room >= n) {
        p->spares = a->next_spare;
        return a;
    }
    a = malloc(sizeof *a + n);
    if (a != NULL) {
        a->room = n;
    }
    return a;
}

static void keep_spare(struct parcels *p, struct arrival *a)
{
    a->next_spare = p->spares;
    p->spares = a;
}

static void free_spares(struct parcels *p)
{
    while (p->spares != NULL) {
        struct arrival *next = p->spares->next_spare;

        free(p->spares);
        p->spares = next;
    }
}

static void answer(struct parcels *p, uint32_t to, uint64_t request, int rc, uint64_t has)
{
    struct wire_msg m = {.type = MSG_RESULT, .request = request};

    m.result.code = (uint32_t)rc;
    m.result.txid = has;
    peers_send(p->node->peers, to, &m);
}

static void note_refused(struct parcels *p, uint32_t from, const char *db, uint64_t txid, int rc)
{
    if (!is_guest(from) && rc != FLO_BUSY) { /* busy: it was called off */
        p->refused_from = from;
    }
    log_warn("parcel_refused", "db=%s txid=%llu reason=%s hint=%s", log_db(db), (unsigned long long)txid,
             log_quote(flo_strerror(rc)),
             log_quote("this node will fetch the changed pages once the transaction is committed"));
}

static int write_piece(struct kept_parcel *k, const struct arrival *a)
{
    const char *dir = k->of->node->settings.dir;
    int rc = FLO_OK;

    if (k->is_whole || (a->at != 0 && a->at != k->file.written)) {
        return FLO_STALE; /* all of it is here, or another piece is next */
    }
    if (a->at == 0) {
        rc = parcel_create(&k->file, dir, k->db, k->commit_id);
    }
    rc = rc == FLO_OK ? parcel_write(&k->file, a->piece, a->n) : rc;
    if (rc == FLO_OK && k->file.written == a->bytes) {
        rc = parcel_sync(&k->file, dir);
        parcel_close(&k->file);
        k->is_whole = rc == FLO_OK;
        k->file.written = rc == FLO_OK ? a->bytes : 0;
    }
    return rc;
}

static void write_run(struct job *job)
{
    struct arrival *a = (struct arrival *)job;

    a->rc = write_piece(a->parcel, a);
    a->is_whole = a->parcel->is_whole;
    a->has = a->parcel->file.written; /* more may be written before this is answered */
}

static void write_done(struct job *job)
{
    struct arrival *a = (struct arrival *)job;
    struct kept_parcel *k = a->parcel;
    struct parcels *p = k->of;
    struct db *db = db_find(p->node, k->db);

    k->n_jobs--;
    k->heard_at = now(p);
    if (k->is_synced || a->is_whole) {
        kept_set_synced(k, k->bytes);
    } else {
        k->has = a->has;
    }
    if (a->rc != FLO_OK && a->rc != FLO_STALE) {
        note_refused(p, a->from, k->db, k->txid, a->rc);
        k->unwanted |= !k->is_synced;
    }
    answer(p, a->from, a->request, a->rc, k->has);
    keep_spare(p, a);
    k->coming = k->has < k->bytes || k->bytes == 0;
    if (!k->coming && db != NULL) {
        db->retry_at = now(p); /* never 0: its files may still have to be opened */
        db_pump(db);
    }
}

/* Is there room for all of it, or if nobody knows how much that is, for this piece? Else a part
 * of it would only be in others' way. */
static bool has_room(const struct parcels *p, const struct wire_msg *m)
{
    const struct upkeep *u = p->node->upkeep;
    uint64_t more = m->parcel.bytes != 0 ? m->parcel.bytes - m->parcel.at : m->parcel.piece.len;

    return !u->disk_known ||
           u->free_bytes >= p->node->settings.min_free_bytes + u->bytes_since_disk + more;
}

/* Is it a piece of what was announced? */
static bool is_valid(const struct kept_parcel *k, const struct wire_msg *m)
{
    uint64_t at = m->parcel.at, bytes = m->parcel.bytes;
    uint32_t n = m->parcel.piece.len;

    return db_name_valid(m->parcel.db) && n > 0 && at < INT64_MAX &&
           (bytes == 0 || (at <= bytes && n <= bytes - at)) &&
           (k == NULL || k->bytes == 0 || bytes == 0 || k->bytes == bytes);
}

/* Was another transaction committed in its place? */
static bool is_overtaken(const struct db *db, uint64_t txid, uint64_t commit_id)
{
    return db->fsm.txid >= txid && db_outcome(db, txid, commit_id) == FLO_NOTFOUND;
}

/* The log has decided, and the replica does not wait for it. */
static bool is_of_no_use(const struct parcels *p, const struct wire_msg *m)
{
    const struct db *db = db_find(p->node, m->parcel.db);

    return db != NULL && (is_overtaken(db, m->parcel.txid, m->parcel.commit_id) ||
                          (db->state == DB_IS_GOOD && db->applied.txid >= m->parcel.txid));
}

static void take_piece(struct parcels *p, uint32_t from, const struct wire_msg *m)
{
    struct kept_parcel *k = parcels_find(p, m->parcel.db, m->parcel.commit_id);
    uint32_t n = m->parcel.piece.len;
    struct arrival *a;

    if (m->parcel.commit_id != p->wanted && is_of_no_use(p, m)) {
        answer(p, from, m->request, FLO_BUSY, 0);
        return;
    }
    if (!is_valid(k, m)) {
        answer(p, from, m->request, FLO_INVALID, 0);
        return;
    }
    if (k != NULL && k->is_synced && !k->unwanted && !k->deleting) {
        answer(p, from, m->request, FLO_STALE, k->bytes);
        return;
    }
    if (!has_room(p, m)) {
        note_refused(p, from, m->parcel.db, m->parcel.txid, FLO_FULL);
        answer(p, from, m->request, FLO_FULL, 0);
        if (k != NULL && k->coming) {
            k->unwanted = true;
        }
        return;
    }
    if (k == NULL && m->parcel.at == 0) {
        k = add(p, m->parcel.db, m->parcel.txid, m->parcel.commit_id);
    }
    a = k != NULL && !k->unwanted && !k->deleting ? new_arrival(p, n) : NULL;
    if (a == NULL) {
        answer(p, from, m->request, FLO_STALE, 0);
        return;
    }
    k->bytes = m->parcel.bytes != 0 ? m->parcel.bytes : k->bytes;
    k->coming = true;
    k->sender = from;
    k->n_jobs++;
    *a = (struct arrival){.job = {.run = write_run, .done = write_done}, .room = a->room,
                          .parcel = k, .from = from, .request = m->request,
                          .at = m->parcel.at, .bytes = m->parcel.bytes, .n = n};
    memcpy(a->piece, m->parcel.piece.data, n);
    worker_post(&p->worker, &a->job);
    upkeep_wrote(p->node->upkeep, n);
}

void parcels_drop(struct parcels *p, const char *db, uint64_t commit_id)
{
    struct kept_parcel *k = parcels_find(p, db, commit_id);

    if (k != NULL && kept_is_named(k)) {
        return; /* another process has proposed it too; the log decides */
    }
    if (k != NULL) {
        atomic_store(&k->file.unwanted, true);
        k->unwanted = true;
    }
    replication_forget(p->node, db, commit_id);
}

void parcels_handle(struct parcels *p, uint32_t from, const struct wire_msg *m)
{
    if (m->type == MSG_PARCEL) {
        take_piece(p, from, m);
    } else if (!replication_is_reading(p->node, m->parcel_off.db, m->parcel_off.commit_id)) {
        parcels_drop(p, m->parcel_off.db, m->parcel_off.commit_id);
    }
}

/* ---- An empty transaction in its place ------------------------------------------- */

static void decided(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct kept_parcel *k = r->data;

    (void)m;
    (void)rc; /* the next tick sees whether it worked, or asks again */
    k->asking = false;
    k->again_at = now(k->of) + AGAIN_MS;
}

/* Refused while somebody has the write lock: then it is his to decide. */
static void decide(struct kept_parcel *k, struct db *db)
{
    uint64_t commit_id = 0;

    (void)getrandom(&commit_id, sizeof commit_id, 0);
    k->asking = true;
    k->ask.data = k;
    k->ask.cb = decided;
    if (db_propose_empty(db, commit_id, db->fsm_pages, db->fsm.checksum, &k->ask) != FLO_OK) {
        decided(&k->ask, NULL, FLO_NOMEM);
    }
}

/* ---- Deleting -------------------------------------------------------------------- */

static void delete_run(struct job *job)
{
    struct kept_parcel *k = (struct kept_parcel *)((char *)job -
                                                   offsetof(struct kept_parcel, job));
    char path[PARCEL_PATH_BYTES];

    k->rc = k->synced_db != NULL ? replica_sync(&k->synced_db->replica) : FLO_OK;
    if (k->rc == FLO_OK) {
        parcel_close(&k->file);
        parcel_path(k->of->node->settings.dir, k->db, k->commit_id, path);
        (void)unlink(path);
    }
}

static void delete_done(struct job *job)
{
    struct kept_parcel *k = (struct kept_parcel *)((char *)job -
                                                   offsetof(struct kept_parcel, job));
    struct kept_parcel **link = &k->of->list;

    k->n_jobs--;
    k->deleting = false;
    if (k->synced_db != NULL) {
        db_read_end(k->synced_db, DB_READER_SYNC);
        k->synced_db = NULL;
    }
    if (k->rc != FLO_OK && k->of->running) {
        k->again_at = now(k->of) + AGAIN_MS; /* raft's next snapshot tells why */
        return;
    }
    while (*link != k) {
        link = &(*link)->next;
    }
    *link = k->next;
    peers_forget(k->of->node->peers, &k->ask);
    free(k);
}

/* After the replica that has its pages is on the disk; NULL: none needs it. */
static void delete(struct kept_parcel *k, struct db *db)
{
    k->synced_db = db;
    if (db != NULL) {
        db_read_begin(db, DB_READER_SYNC);
    }
    k->n_jobs++;
    k->deleting = true;
    k->job.run = delete_run;
    k->job.done = delete_done;
    worker_post(db != NULL ? &k->of->node->background : &k->of->worker, &k->job);
}

/* ---- Time ------------------------------------------------------------------------ */

/* A database that this node does not know may be one whose CREATE is still on its way. */
static bool is_useless(const struct kept_parcel *k, const struct db *db)
{
    struct node *n = k->of->node;
    uint64_t committed;

    if (db != NULL && !(kept_is_named(k) && db->created_exact && db->created > k->named.index)) {
        return is_overtaken(db, k->txid, k->commit_id);
    }
    return kept_is_named(k) ||
           (read_index_after(n->read_index, k->heard_at, &committed) && n->raft.last_applied >= committed);
}

static bool may_delete(const struct kept_parcel *k)
{
    return !kept_is_named(k) || lack_file_knows_committed(k->of->node->lack_file, k->named.index);
}

static void look(struct kept_parcel *k)
{
    struct node *n = k->of->node;
    struct db *db = db_find(n, k->db);

    if (k->n_jobs > 0 || k->asking || now(k->of) < k->again_at ||
        (k->named.index > n->raft.last_applied && kept_is_named(k))) {
        return;
    }
    if (db != NULL && kept_is_awaited_by(k, db) && !kept_is_coming(k)) {
        catalog_lack(n->catalog, db->row, k->txid); /* only the replica can make up for it */
        k->is_awaited = false;
    }
    if (k->unwanted) {
        delete(k, NULL);
    } else if (!n->replayed || k->commit_id == k->of->wanted || replication_is_reading(n, k->db, k->commit_id)) {
        k->needed_at = now(k->of);
    } else if (is_useless(k, db)) {
        if (may_delete(k)) {
            delete(k, NULL);
        }
    } else if (db != NULL && db->fsm.txid >= k->txid) {
        if (db->applied.txid >= k->txid && may_delete(k) && !n->holds_parcels && db_may_read(db, DB_READER_SYNC)) {
            delete(k, db);
        }
    } else if (db != NULL && now(k->of) - k->heard_at > SILENT_MS && now(k->of) - k->needed_at > SILENT_MS &&
               n->view.ready && db->use.owner != DB_FOR_WRITER) {
        decide(k, db);
    }
}

void parcels_tick(struct node *n)
{
    struct parcels *p = n->parcels;
    struct kept_parcel *next;

    if (p->list == NULL) {
        free_spares(p);
    }
    for (struct kept_parcel *k = p->list; k != NULL; k = next) {
        next = k->next;
        look(k);
    }
    spreads_tick(n);
}

/* ---- Its life -------------------------------------------------------------------- */

static int find_old(struct parcels *p)
{
    const char *dir = p->node->settings.dir;
    char path[PARCEL_PATH_BYTES], db[DB_NAME_MAX + 1];
    struct dirent *e;
    uint64_t commit_id;
    int rc = FLO_OK;
    DIR *d;

    snprintf(path, sizeof path, "%s/" PARCEL_DIRECTORY, dir);
    d = opendir(path);
    while (d != NULL && rc == FLO_OK && (e = readdir(d)) != NULL) {
        if (parcel_parse_name(e->d_name, db, &commit_id)) {
            struct kept_parcel *k = add(p, db, parcel_txid(dir, db, commit_id), commit_id);

            rc = k != NULL ? FLO_OK : FLO_NOMEM;
            if (k != NULL && k->txid == 0) {
                k->unwanted = true; /* it was never whole */
            }
        }
    }
    if (d != NULL) {
        closedir(d);
    }
    return rc;
}

int parcels_start(struct node *n)
{
    struct parcels *p = n->parcels;
    int rc;

    *p = (struct parcels){.node = n};
    rc = find_old(p);
    rc = rc == FLO_OK ? worker_start(&p->worker, n->loop, "parcels") : rc;
    if (rc == FLO_OK) {
        p->worker.data = p;
        p->running = true;
        n->n_workers++;
    }
    return rc == FLO_OK ? FLO_OK : node_fail(n, rc, "parcels/, or its thread", flo_strerror(rc));
}

static void closed(struct worker *w)
{
    struct parcels *p = w->data;

    struct kept_parcel **link = &p->list;

    p->node->n_workers--;
    free_spares(p);
    while (*link != NULL) {
        struct kept_parcel *k = *link;

        if (k->n_jobs > 0) { /* the background's: delete_done frees it */
            link = &k->next;
            continue;
        }
        *link = k->next;
        parcel_close(&k->file);
        free(k);
    }
    spreads_tick(p->node);
}

void parcels_close(struct node *n)
{
    struct parcels *p = n->parcels;

    if (p->running) {
        p->running = false;
        spreads_close(n);
        worker_close(&p->worker, closed);
    }
}

static bool is_busy(const struct node *n)
{
    return n->parcels->list != NULL;
}

static void hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    parcels_handle(n->parcels, from, m);
}

const struct module parcels_module = {
    MODULE_STATE(parcels), .start[START_THREADS] = parcels_start, .stop[STOP_LINKS] = parcels_close,
    .tick = parcels_tick, .is_busy = is_busy, .hear[MSG_PARCEL] = hear, .hear[MSG_PARCEL_OFF] = hear};
