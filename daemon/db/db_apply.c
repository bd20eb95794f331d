/* From raft's chain to the replica; see db.h.
 *
 *  - db_committed: the chain moves on, the record waits in pending (or is the
 *    writer's own, and only the writer is told)
 *  - db_pump: all that waits goes to the worker in one job, which merges small
 *    records; in two jobs, if somebody wants a view in between (backup.h)
 *  - the job is done: the loop's copy of the position moves, waiters are told
 *
 * Failure modes of an apply: the record does not extend the replica, its result has
 * another checksum, or its pages cannot be unpacked: DESYNCED. (The entry's hash was
 * right, so the last was wrong before the leader sealed it: it is for all nodes, and
 * the one whose client wrote them has the pages.) Disk full, or the files locked by
 * another program: tried again each second. Out of bounds: pending is dropped,
 * DESYNCED. A record of a newer version: the node stops. */
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/backup.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/files/db_perms.h"
#include "daemon/db/log/db_lack.h"
#include "daemon/db/log/gate.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/proposal.h"

#define RETRY_MS 1000

/* ---- Records ------------------------------------------------------------------ */

static struct db_record *record_copy(const struct record *rec,
                                     const void *bytes, size_t n)
{
    struct db_record *r = malloc(sizeof *r + n);

    if (r == NULL) {
        return NULL;
    }
    *r = (struct db_record){.n = n,
                            .refs = 1,
                            .txid = rec->txid,
                            .before = rec->before,
                            .after = rec->after,
                            .first = rec->fragment == 0,
                            .last = record_is_last(rec),
                            .parcel = rec->parcel_bytes != 0 ? rec->commit_id : 0};
    memcpy(r->bytes, bytes, n);
    return r;
}

void db_records_free(struct db_record *list)
{
    while (list != NULL) {
        struct db_record *next = list->next;
        free(list);
        list = next;
    }
}

void db_pending_drop(struct db *db)
{
    db_records_free(db->pending.head);
    db->pending.head = db->pending.tail = NULL;
    db->pending.bytes = 0;
    db->pending.txid = db->applied.txid;
}

/* ---- The ring ----------------------------------------------------------------- */

static size_t ring_cost(const struct db_record *r)
{
    return sizeof *r + r->n;
}

/* The oldest record goes. */
static void ring_shift(struct db *db)
{
    struct db_record *old = db->ring.head;

    db->ring.head = old->next;
    if (db->ring.head != NULL) {
        db->ring.head->prev = NULL;
    } else {
        db->ring.tail = NULL;
    }
    db->ring.bytes -= ring_cost(old);
    db->node->ring_bytes -= ring_cost(old);
    db->ring.n--;
    free(old);
}

void db_ring_drop(struct db *db)
{
    while (db->ring.head != NULL) {
        ring_shift(db);
    }
}

/* All databases share DB_RING_BYTES_ALL: the one that has most gives, so that a
 * busy one cannot take it all from the others. */
static void ring_share(struct node *n)
{
    while (n->ring_bytes > DB_RING_BYTES_ALL) {
        struct db *most = n->dbs;
        for (struct db *db = most->next; db != NULL; db = db->next) {
            most = db->ring.bytes > most->ring.bytes ? db : most;
        }
        ring_shift(most);
    }
}

/* The ring keeps copies of its own: what is recent is small. */
static void ring_add(struct db *db, const struct record *rec,
                     const void *bytes, size_t n)
{
    struct db_record *r;

    if (rec->parcel_bytes != 0) {
        db_ring_drop(db); /* of no use to those who have not got the parcel */
        return;
    }
    if (n > DB_RING_BYTES / 4 || raft_last_applied(&db->node->raft) < db->node->recent_from) {
        return; /* leaves a gap: db_ring_after notices */
    }
    r = record_copy(rec, bytes, n);
    if (r == NULL) {
        return;
    }
    r->prev = db->ring.tail;
    if (db->ring.tail != NULL) {
        db->ring.tail->next = r;
    } else {
        db->ring.head = r;
    }
    db->ring.tail = r;
    db->ring.bytes += ring_cost(r);
    db->node->ring_bytes += ring_cost(r);
    db->ring.n++;
    while (db->ring.bytes > DB_RING_BYTES || db->ring.n > DB_RING_MAX) {
        ring_shift(db);
    }
    ring_share(db->node);
}

/* From the end: whoever asks lacks the last few of thousands. */
static struct db_record *first_after(const struct db *db, uint64_t txid)
{
    struct db_record *r = NULL;

    for (struct db_record *i = db->ring.tail; i != NULL && i->txid > txid; i = i->prev) {
        r = i;
    }
    return r;
}

/* A file that has lost its WAL is an earlier state of the database. Returns its txid, or 0. */
static uint64_t earlier_txid(const struct db *db)
{
    for (const struct db_record *r = db->ring.tail; r != NULL && !db->files.copied; r = r->prev) {
        if (r->first && r->before == db->applied.checksum) {
            return db->applied.checksum != db->fsm.checksum ? r->txid - 1 : 0;
        }
    }
    return 0;
}

struct db_record *db_ring_after(struct db *db, uint64_t txid, bool *ok)
{
    struct db_record *r = first_after(db, txid);
    uint64_t expect = txid + 1;
    bool begun = false; /* the first fragment of expect was seen */

    for (struct db_record *i = r; i != NULL; i = i->next) {
        begun |= i->first;
        if (i->txid != expect || !begun) {
            break; /* a gap */
        }
        expect += i->last ? 1 : 0;
        begun &= !i->last;
    }
    *ok = expect == db->fsm.txid + 1;
    return r;
}

/* ---- Applying ------------------------------------------------------------------------- */

/* Is the replica at this transaction's txid with another content? A part of one tells
 * nothing: if the rest never came, the next transaction has its txid. */
static bool contradicts(struct position at, const struct record *rec)
{
    return record_is_last(rec) && rec->txid == at.txid &&
           rec->after != at.checksum;
}

/* Applies the first *n_applied records of the list: at least one, unless it fails. */
static int apply_some(struct replica *r, const struct db_record *list, size_t *n_applied)
{
    struct wire_blob records[COMMIT_BATCH_MAX];
    struct record rec;
    size_t n = 0;
    int rc;

    for (const struct db_record *i = list; i != NULL && n < COMMIT_BATCH_MAX; i = i->next) {
        records[n++] = (struct wire_blob){i->bytes, (uint32_t)i->n};
    }
    if (n > 1) {
        rc = replica_apply_merged(r, records, n, n_applied);
        if (rc != FLO_OK || *n_applied > 0) {
            return rc;
        }
    }
    *n_applied = 1;
    rc = record_decode(list->bytes, list->n, &rec);
    if (rc != FLO_OK) {
        return rc;
    }
    return contradicts(r->position, &rec) ? FLO_MISMATCH : replica_apply(r, &rec);
}

static void apply_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;

    /* Files that were moved away are somebody's copy now. */
    if (!j->db->pending.applied_open && !replica_wal_in_place(&j->db->replica)) {
        j->files = replica_look(&j->db->replica);
        j->rc = FLO_BUSY;
        j->stopped_at = j->records;
        return;
    }
    if (j->begins_wal) {
        (void)replica_restart_wal_now(&j->db->replica);
    }
    for (struct db_record *r = j->records; r != NULL;) {
        size_t n;
        int rc = apply_some(&j->db->replica, r, &n);

        if (rc == FLO_NOTFOUND) { /* a manifest may now replace the log that brought it this far */
            (void)replica_sync(&j->db->replica);
        }
        if (rc != FLO_OK && rc != FLO_DUPLICATE) {
            j->rc = rc;
            j->stopped_at = r;
            return;
        }
        while (n-- > 0) {
            r = r->next;
        }
    }
}

/* Put what was not applied back in front. */
static void give_back(struct db *db, struct db_job *j)
{
    struct db_record *r = j->stopped_at, *last = r;

    /* A transaction starts again at its first fragment. */
    for (struct db_record *i = j->records; i != NULL && i != r; i = i->next) {
        if (i->txid == r->txid) {
            r = i;
            break;
        }
    }
    while (j->records != r) {
        struct db_record *next = j->records->next;
        free(j->records);
        j->records = next;
    }
    for (last = r;; last = last->next) {
        db->pending.bytes += last->n;
        if (last->next == NULL) {
            break;
        }
    }
    last->next = db->pending.head;
    if (db->pending.head == NULL) {
        db->pending.tail = last;
    }
    db->pending.head = r;
    j->records = NULL;
}

/* Does the chain go on from another content, at the replica's own position? */
static bool is_of_another_history(const struct db *db, const struct db_record *r)
{
    struct position at = db->applied;

    return at.txid != 0 && ((r->txid == at.txid && r->last && r->after != at.checksum) ||
                            (r->txid == at.txid + 1 && r->first && r->before != at.checksum));
}

static void apply_failed(struct db *db, struct db_job *j)
{
    db->entry.strayed |= is_of_another_history(db, j->stopped_at);
    switch (j->rc) {
        case FLO_FULL:
            if (!db->pending.disk_full) {
                log_error("replica_disk_full", "db=%s hint=%s", log_db(db->name),
                          log_quote("free some disk space; replication then resumes"));
            }
            db->pending.disk_full = true;
            db->retry_at = db_now(db) + RETRY_MS;
            give_back(db, j);
            break;
        case FLO_BUSY: /* another program has locked an empty database, or moved the files */
            db->retry_at = db_now(db) + RETRY_MS;
            give_back(db, j);
            db_files_found(db, j->files);
            break;
        case FLO_VERSION:
            log_error("record_unreadable", "db=%s reason=%s hint=%s", log_db(db->name),
                      log_quote(flo_strerror(j->rc)),
                      log_quote("a newer version wrote it: upgrade this node"));
            abort();
        default:
            log_warn("replica_diverged", "db=%s txid=%llu reason=%s text=%s",
                     log_db(db->name), (unsigned long long)j->stopped_at->txid,
                     log_quote(flo_strerror(j->rc)),
                     log_quote(db->replica.errmsg));
            db_desync(db, j->rc == FLO_MISMATCH || j->rc == FLO_CORRUPT ? "diverged"
                          : j->rc == FLO_NOTFOUND ? DB_NO_PARCEL
                                                  : "I/O error");
    }
}

/* Is the last of these not the last of its transaction? */
static bool ends_open(const struct db_record *r)
{
    while (r->next != NULL) {
        r = r->next;
    }
    return !r->last;
}

static void apply_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct db *db = j->db;

    db_done(db, DB_FOR_APPLY);
    db_refresh(db);
    if (!db_is_dropped(db) && db->state != DB_IS_DROPPED) {
        db->pending.applied_open = j->rc == FLO_OK && ends_open(j->records);
        if (j->rc != FLO_OK) {
            apply_failed(db, j);
        } else {
            db->pending.disk_full = false;
            db->pending.n_applies++;
            backup_moved(db);
            upkeep_wal(db);
            db_check_gap(db);
            db_note_entry(db);
            db_pump(db);
        }
        db_tell(db);
    }
    db_records_free(j->records);
    free(j);
}

/* Are the pages of what is next still on their way to this node? */
static bool awaits_parcel(const struct db *db)
{
    const struct db_record *r = db->pending.head;

    return r->parcel != 0 && r->txid > db->applied.txid &&
           parcels_is_coming(db->node->parcels, db->name, r->parcel);
}

/* What waits, but nothing beyond where somebody wants to look first, or beyond
 * the transaction that is to be ended before the replica is closed. */
static struct db_record *take_pending(struct db *db)
{
    uint64_t stop = db->rest.is_due ? db->pending.head->txid
                                : backup_next_stop(db);
    struct db_record *list = db->pending.head, *last;

    do {
        last = db->pending.head;
        db->pending.bytes -= last->n;
        db->pending.head = last->next;
    } while (db->pending.head != NULL && db->pending.head->txid <= stop &&
             !awaits_parcel(db));
    last->next = NULL;
    if (db->pending.head == NULL) {
        db->pending.tail = NULL;
    }
    return list;
}

static void pump_good(struct db *db)
{
    if (awaits_parcel(db)) {
        db->retry_at = db_now(db) + RETRY_MS; /* or as soon as it is here: parcels.c */
    } else if (db_reopen_if_filled(db)) {
        db->retry_at = db_now(db); /* the file may have this very content */
    } else if (db_claim(db, DB_FOR_APPLY)) {
        struct db_job *j = db_job_new(db, apply_run, apply_done);

        j->records = take_pending(db);
        j->begins_wal = upkeep_begins_wal(db);
        worker_post(&db->worker, &j->job);
    }
}

/* It need not wait for the pages of what does not follow. */
static bool is_contradicted(const struct db *db)
{
    const struct db_record *r = db->pending.head;

    while (r != NULL && r->txid <= db->applied.txid && !is_of_another_history(db, r)) {
        r = r->next;
    }
    return r != NULL && is_of_another_history(db, r);
}

/* A snapshot of raft that came while a job was under way, or before the files
 * were open, may be ahead of the replica, or contradict it: then nothing that comes
 * follows. */
void db_check_gap(struct db *db)
{
    uint64_t have = db->applied.txid;
    const struct db_record *next = db->pending.head;
    struct position base = next != NULL ? (struct position){next->txid - 1, next->before} : db->fsm;

    if (!db_is_idle(db)) {
        return;
    }
    if (base.txid > have && have > 0 && base.checksum == db->applied.checksum) {
        /* A reboot may take a replica back over transactions that changed nothing, on every node. */
        db_set_state(db, DB_IS_SUSPECT);
        db_identify(db, base.txid);
    } else if (base.txid > have) {
        db_desync(db, DB_COMPACTED);
    } else if (is_contradicted(db) ||
               (have == db->fsm.txid && db->applied.checksum != db->fsm.checksum)) {
        db->entry.strayed = true;
        db_desync(db, "diverged");
    }
}

/* ---- Identifying a suspect replica ------------------------------------------------------ */

static void identify_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;

    j->rc = replica_identify(&j->db->replica, j->identity);
}

static void identify_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct db *db = j->db;

    db_done(db, DB_FOR_IDENTIFY);
    db_refresh(db);
    if (!db_is_dropped(db) && db->state == DB_IS_SUSPECT) {
        if (j->rc == FLO_OK) {
            db_set_state(db, DB_IS_GOOD);
        } else {
            db_desync(db, "diverged");
        }
        db_check_gap(db);
        db_pump(db);
        db_tell(db);
    }
    free(j);
}

void db_identify(struct db *db, uint64_t txid)
{
    if (db_claim(db, DB_FOR_IDENTIFY)) {
        struct db_job *j = db_job_new(db, identify_run, identify_done);

        j->identity = (struct position){txid, db->applied.checksum};
        worker_post(&db->worker, &j->job);
    }
}

/* Look for the content's checksum in the chain; what does not know it was
 * applied before the content, or after what the content will be found at. */
static void pump_suspect(struct db *db)
{
    while (db->pending.head != NULL) {
        struct db_record *r = db->pending.head;
        if (r->before == db->applied.checksum) {
            db_identify(db, r->txid - 1);
            return;
        }
        if (r->after == db->applied.checksum && r->last) {
            db_identify(db, r->txid);
            return;
        }
        db->pending.head = r->next;
        db->pending.bytes -= r->n;
        free(r);
    }
    db->pending.tail = NULL;
}

void db_pump(struct db *db)
{
    db_follow_perms(db);
    if (db->pending.head == NULL || db_now(db) < db->retry_at || !db_may_claim(db, DB_FOR_APPLY)) {
        return;
    }
    if (db->rest.is_due && !db->pending.applied_open) { /* it only ends the transaction that it has begun */
        return;
    }
    if (db->state == DB_IS_GOOD) {
        pump_good(db);
    } else {
        pump_suspect(db);
    }
}


/* ---- What raft says ------------------------------------------------------------------------ */

static void append_pending(struct db *db, const struct record *rec, const void *bytes, size_t n)
{
    struct db_record *r = record_copy(rec, bytes, n);

    if (r == NULL) {
        db_desync(db, "out of memory");
        return;
    }
    if (db->pending.tail != NULL) {
        db->pending.tail->next = r;
    } else {
        db->pending.head = r;
    }
    db->pending.tail = r;
    db->pending.bytes += n;
    if (r->last) {
        db->pending.txid = rec->txid;
    }
}

/* The next majority may depend on what this node was counted for. That is no more than its log holds. And a node
 * that was away gets another's whole log faster than it can apply it, so only a client's delay has the lower bound. */
static bool has_room_for(const struct db *db, size_t bytes)
{
    struct node *n = db->node;
    const struct settings *s = &n->settings;
    uint64_t log_bytes = db->use.owner != DB_FOR_WRITER ? 2 * s->snapshot_bytes + log_reach_extra(s->snapshot_bytes) : 0;

    return db->pending.bytes + bytes <= s->replica_queue_bytes + settings_logged_max(s) + log_bytes ||
           raft_last_applied(&n->raft) < n->gate->counted_index;
}

static void enqueue(struct db *db, const struct record *rec, const void *bytes, size_t n)
{
    if (db->state == DB_IS_DROPPED || (db->state == DB_IS_DESYNCED && !db->lack.is_intact)) {
        db_lack(db); /* a resync brings the record */
    } else if (has_room_for(db, n)) {
        append_pending(db, rec, bytes, n);
    } else {
        db->lack.keeps_log |= db->row->pages == PAGES_HERE;
        db_lack(db);
        db_pending_drop(db); /* if the files are not in use, the gap is noticed when they are */
        db_desync(db, "fell behind");
    }
}

void db_pending_refill(struct db *db)
{
    const struct db_record *next = db->pending.head;
    enum db_state state = db->state;
    uint64_t txid = state == DB_IS_SUSPECT ? earlier_txid(db) : db->applied.txid;
    bool reaches, is_placed = state == DB_IS_GOOD || (state == DB_IS_SUSPECT && txid != 0);
    const struct db_record *r = db_ring_after(db, txid, &reaches);

    while (next != NULL && next->txid <= txid) {
        next = next->next;
    }
    if (!is_placed || r == NULL || !reaches || (next != NULL && next->first && next->txid == r->txid)) {
        return;
    }
    db_pending_drop(db);
    for (; r != NULL && db->state == state; r = r->next) {
        struct record rec;

        if (record_decode(r->bytes, r->n, &rec) == FLO_OK) {
            append_pending(db, &rec, r->bytes, r->n);
        }
    }
}

/* Does the local replica contradict the chain? */
static bool diverged(const struct db *db, const struct record *rec)
{
    return db_is_idle(db) && contradicts(db->applied, rec);
}

static void advance(struct db *db, const struct record *rec)
{
    db->fsm = (struct position){rec->txid, rec->after};
    db->fsm_index = raft_last_applied(&db->node->raft) + 1; /* raft counts it later */
    db->fsm_since = db->fsm_index;
    db->sleep.unsynced = true;
    db->sleep.heat++;
    db->traffic.own_commits += rec->origin == db->node->settings.id;
    db->traffic.foreign_commits += rec->origin != db->node->settings.id;
    db->fsm_pages = rec->n_pages;
    db->adoption.part_at = commit_id_is_part(rec->commit_id) &&
                          rec->origin != db->node->settings.id
                      ? db_now(db)
                      : 0;
    db_note_outcome(db, rec->txid, rec->commit_id);
}

/* Raft's log is one chain by construction. Should it not be, what this node has had
 * already is left out, as on all nodes; what does not follow shows that this one has
 * missed something: then it goes on from there, and the replica is repaired. */
static bool extends_chain(struct db *db, const struct record *rec)
{
    if (rec->txid == db->fsm.txid + 1 && rec->before == db->fsm.checksum) {
        return true;
    }
    log_error("chain_broken", "db=%s txid=%llu expected=%llu hint=%s", log_db(db->name),
              (unsigned long long)rec->txid,
              (unsigned long long)db->fsm.txid + 1,
              log_quote("an entry does not follow the one before; report this"));
    if (rec->txid > db->fsm.txid) {
        db_desync(db, "chain broken");
    }
    return rec->txid > db->fsm.txid;
}

/* No client of this node is writing it. */
static void follow(struct db *db, const struct record *rec, const void *bytes, size_t n)
{
    if (diverged(db, rec)) {
        db->entry.strayed = true;
        db_desync(db, "diverged");
    } else if (rec->txid > db->pending.txid && rec->txid > db->applied.txid) {
        enqueue(db, rec, bytes, n);
    }
}

void db_committed(struct db *db, const struct record *rec, const void *bytes,
                  size_t n)
{
    bool last = record_is_last(rec);

    if (!extends_chain(db, rec)) {
        return;
    }
    db->fsm_open = !last;
    db->fsm_open_term = raft_current_term(&db->node->raft);
    if (last) {
        advance(db, rec);
        db->node->counters.txn_seen++;
    }
    if (rec->parcel_bytes != 0 && parcels_are_awaited(db, 0)) {
        catalog_lack(db->node->catalog, db->row, 0);
    }
    ring_add(db, rec, bytes, n);
    db->node->counters.record_bytes += n;
    if (db->use.owner != DB_FOR_WRITER || !db->node->hooks->db_applied(db, rec)) {
        follow(db, rec, bytes, n);
    }
    if (last) {
        proposals_applied(db->node, rec->txid, rec->commit_id);
    }
}

/* Never the last record, which would commit it. The log may have more of them than b, if a client
 * has proposed it, too, and has cut it differently. */
void db_given_up(struct db *db, const struct txn_builder *b, size_t n_in_log)
{
    for (size_t i = 0; i < n_in_log && i + 1 < b->n_records; i++) {
        struct record rec;
        if (record_decode(b->records[i].data, b->records[i].len, &rec) ==
                FLO_OK &&
            rec.txid == db->fsm.txid + 1) {
            enqueue(db, &rec, b->records[i].data, b->records[i].len);
        }
    }
    db_pump(db);
}

void db_learn(struct db *db, const struct record *rec, const void *bytes,
              size_t n)
{
    uint64_t have = db->pending.txid > db->applied.txid ? db->pending.txid
                                                        : db->applied.txid;

    if (record_is_last(rec)) {
        db_note_outcome(db, rec->txid, rec->commit_id);
    }
    /* Only whole transactions that come next: fragments take raft's way. */
    if (db->use.owner != DB_FOR_WRITER && rec->txid == have + 1 && rec->n_fragments == 1) {
        enqueue(db, rec, bytes, n);
    }
}
