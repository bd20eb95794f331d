/* Raft's state machine; see fsm.h.
 *
 * apply() only hands records on, so it is cheap and never waits. snapshot() is
 * asked for on every node by itself; restore() comes at start, and when the
 * leader sends its manifest because its log no longer reaches back to us. */
#include "daemon/fsm.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/format/entry.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/config/config.h"
#include "daemon/db/db.h"
#include "daemon/db/files/db_perms.h"
#include "daemon/db/read_lease.h"
#include "daemon/db/upkeep.h"
#include "daemon/history/history.h"
#include "daemon/leader/leader.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/members/registry.h"
#include "daemon/programs/programs.h"
#include "daemon/raft/raft_guard.h"

#define MANIFEST_MAGIC 0x314d4c46u /* "FLM1" */
#define MANIFEST_HEADER 24
#define MANIFEST_MAX (150u << 20) /* CATALOG_MAX databases; less than MESSAGE_BODY_MAX */
#define MANIFEST_OUTCOMES 64

/* ---- Applying --------------------------------------------------------------------- */

static void die(const char *what, int rc)
{
    log_error("fsm_stopped", "what=%s reason=%s hint=%s", what,
              log_quote(flo_strerror(rc)),
              log_quote("this node cannot continue. If a newer version wrote this data, install "
                        "that version. Otherwise the raft directory is damaged: keep it, and read "
                        "troubleshooting.md"));
    abort();
}

/* Of the entry that is being applied, which raft does not count as such yet. */
static uint64_t this_index(struct node *n)
{
    return raft_last_applied(&n->raft) + 1;
}

static void create(struct node *n, const char *name)
{
    struct life life = {this_index(n), lineage_term(&n->guard->lineage, &n->raft, this_index(n))};
    struct db *db;

    if (db_create_at(n, name, life, &db) != FLO_OK) {
        die("create", FLO_NOMEM);
    }
}

/* The database that it was a transaction of, if any. */
static struct db *apply_record(struct node *n, const void *bytes, size_t len,
                               struct entry_facts *facts)
{
    struct record rec;
    struct db_row *row;
    struct db *db;
    int rc = record_decode(bytes, len, &rec);

    if (rc != FLO_OK) {
        die("record", rc);
    }
    row = catalog_find(n->catalog, rec.db);
    if (row != NULL || rec.kind == RECORD_CREATE) {
        facts->life = row != NULL ? history_life(row) : this_index(n);
        read_lease_applies(n->read_lease, &rec);
    }
    switch (rec.kind) {
        case RECORD_CREATE:
            if (row == NULL) {
                create(n, rec.db);
            }
            break;
        case RECORD_DROP:
            if (row != NULL) {
                catalog_cast_shadow(n->catalog, row->name);
                db_perms_dropped(n, row, this_index(n));
                db_drop_row(n, row);
            }
            break;
        case RECORD_TRANSACTION:
            facts->has_parcel |= rec.parcel_bytes != 0;
            db = row != NULL && (row->db != NULL || !n->closing) ? db_wake_row(n, row) : NULL;
            if (db != NULL) {
                db_touch(db);
                db_committed(db, &rec, bytes, len);
            }
            return db;
        case RECORD_MEMBER:
            members_applied(n->members, &rec.member, this_index(n));
            break;
        case RECORD_PROGRAM:
            if (!programs_apply(n, &rec.lease)) {
                die("program", FLO_CORRUPT);
            }
            break;
        case RECORD_SETTING:
            if (!config_apply(n, rec.setting)) {
                die("setting", FLO_CORRUPT);
            }
            break;
        case RECORD_REGISTRY:
            if (!registry_apply(n, rec.setting, this_index(n))) {
                die("registry", FLO_CORRUPT);
            }
            break;
    }
    return NULL;
}

/* Each database's history gets its part as an entry of its own. */
static void apply_part(struct node *n, const struct raft_buffer *joint, const void *bytes, size_t len)
{
    struct entry_facts facts = {.index = this_index(n)};
    struct db *db = apply_record(n, bytes, len, &facts);
    void *entry;
    size_t entry_n;

    if (entry_of_part(joint->base, bytes, len, &entry, &entry_n) != FLO_OK) {
        die("entry", FLO_NOMEM);
    }
    if (db != NULL) {
        db_pump(db);
    }
    history_entry(n->history, &facts, entry, entry_n);
    free(entry);
}

static int apply(struct raft_fsm *fsm, const struct raft_buffer *buf,
                 void **result)
{
    struct node *n = fsm->data;
    struct db *db = NULL;
    struct entry_facts facts = {.index = this_index(n)};
    struct cursor c;
    const void *bytes;
    size_t len;
    bool is_joint;
    int rc = entry_open(buf->base, buf->len, &c);

    *result = NULL;
    if (rc != FLO_OK) {
        die("entry", rc);
    }
    is_joint = entry_is_joint(c);
    while ((rc = entry_next(&c, &bytes, &len)) == FLO_OK) {
        if (is_joint) {
            apply_part(n, buf, bytes, len);
        } else {
            db = apply_record(n, bytes, len, &facts);
        }
    }
    if (rc != FLO_NOTFOUND) {
        die("entry", rc);
    }
    if (db != NULL) {
        db_pump(db); /* once: all these records are of one database */
    }
    if (entry_format(buf->base, buf->len) > n->log_format) {
        n->log_format = entry_format(buf->base, buf->len);
    }
    if (!is_joint) {
        history_entry(n->history, &facts, buf->base, buf->len);
    }
    upkeep_entry(n->upkeep, buf->len);
    return 0;
}

/* ---- Manifest ----------------------------------------------------------------------- */

/* As if it were the outcome of transaction 0. A release that does not know of it notes an
 * outcome that nobody asks for. */
static int put_aside(struct buf *out, uint64_t value)
{
    int rc = buf_put_u64(out, 0);

    return rc != FLO_OK ? rc : buf_put_u64(out, value);
}

/* Before them: its life; the lineage, unless that is NULL; and its shadows, if any. */
static int put_outcomes(const struct db_row *row, uint32_t most, const struct lineage *l,
                        struct buf *out)
{
    const struct outcomes *all = row->db != NULL ? &row->db->outcomes : &row->outcomes;
    uint32_t n = 0, n_terms = l != NULL ? l->n : 0;
    bool has_term = row->created_exact && row->created_term != 0;
    bool first = row->created_exact || n_terms > 0 || row->shadows != 0;
    int rc;

    most = row->db != NULL || most > MANIFEST_OUTCOMES ? MANIFEST_OUTCOMES : most;
    while (n < most && outcomes_find(all, row->fsm.txid - n) != NULL) {
        n++;
    }
    rc = buf_put_u32(out, n + (first ? 1 : 0) + 2 * (has_term + n_terms) + (row->shadows != 0));
    if (first) {
        rc = rc != FLO_OK ? rc : put_aside(out, row->created_exact ? row->created : 0);
    }
    if (has_term) {
        rc = rc != FLO_OK ? rc : put_aside(out, 0);
        rc = rc != FLO_OK ? rc : put_aside(out, row->created_term);
    }
    for (uint32_t i = 0; i < n_terms; i++) {
        rc = rc != FLO_OK ? rc : put_aside(out, l->of[i].last);
        rc = rc != FLO_OK ? rc : put_aside(out, l->of[i].term);
    }
    if (row->shadows != 0) {
        rc = rc != FLO_OK ? rc : put_aside(out, row->shadows);
    }
    for (uint32_t i = 0; i < n && rc == FLO_OK; i++) {
        const struct outcome *o = outcomes_find(all, row->fsm.txid - i);

        rc = buf_put_u64(out, o->txid);
        rc = rc != FLO_OK ? rc : buf_put_u64(out, o->commit_id);
    }
    return rc;
}

static int put_database(const struct db_row *row, uint32_t n_outcomes, const struct lineage *l,
                        struct buf *out)
{
    int rc = wire_put_str(out, row->name);

    rc = rc != FLO_OK ? rc : buf_put_u64(out, row->fsm.txid);
    rc = rc != FLO_OK ? rc : buf_put_u64(out, row->fsm.checksum);
    rc = rc != FLO_OK ? rc : buf_put_u32(out, row->n_pages);
    rc = rc != FLO_OK ? rc : buf_put_u32(out, row->page_size);
    return rc != FLO_OK ? rc : put_outcomes(row, n_outcomes, l, out);
}

int manifest_encode(const struct node *n, uint64_t index, struct buf *out)
{
    static const uint8_t blank[MANIFEST_HEADER];
    uint32_t count = 0, n_outcomes = catalog_outcomes(n->catalog);
    int rc = buf_append(out, blank, sizeof blank);

    rc = rc != FLO_OK ? rc : buf_put_u64(out, index);
    for (; count < n->catalog->rows.n && rc == FLO_OK; count++) {
        struct db_row *row = catalog_at(n->catalog, count);

        db_update_row(row);
        rc = put_database(row, n_outcomes, count == 0 ? &n->guard->lineage : NULL, out);
    }
    rc = rc != FLO_OK ? rc : members_encode(n->members, out);
    rc = rc != FLO_OK ? rc : programs_encode(n, out);
    rc = rc != FLO_OK ? rc : config_encode(n, out);
    rc = rc != FLO_OK ? rc : registry_encode(n, out);
    rc = rc != FLO_OK ? rc : buf_pad(out, 8);
    if (rc != FLO_OK) {
        return rc;
    }
    store_u32(out->data, MANIFEST_MAGIC);
    store_u32(out->data + 4, (uint32_t)out->len);
    store_u32(out->data + 8, count);
    store_u32(out->data + 12, n->log_format >= ENTRY_FORMAT_JOINT ? ENTRY_FORMAT_JOINT : 0);
    store_u64(out->data + 16, XXH3_64bits(out->data + MANIFEST_HEADER,
                                          out->len - MANIFEST_HEADER));
    return FLO_OK;
}

int manifest_open(const void *data, size_t len, uint32_t *n_databases,
                  uint64_t *index, struct cursor *body)
{
    const uint8_t *p = data;

    if (len < MANIFEST_HEADER + 8 || len % 8 != 0 || load_u32(p + 4) != len) {
        return FLO_CORRUPT;
    }
    if (load_u32(p) != MANIFEST_MAGIC) {
        return FLO_VERSION;
    }
    if ((load_u32(p + 12) != 0 && load_u32(p + 12) != ENTRY_FORMAT_JOINT) ||
        load_u64(p + 16) !=
        XXH3_64bits(p + MANIFEST_HEADER, len - MANIFEST_HEADER)) {
        return FLO_CORRUPT;
    }
    *n_databases = load_u32(p + 8);
    *index = load_u64(p + MANIFEST_HEADER);
    *body = cursor_of(p + MANIFEST_HEADER + 8, len - MANIFEST_HEADER - 8);
    return FLO_OK;
}

/* ---- Snapshot and restore --------------------------------------------------------------- */

/* Where the leader of this term began; what follows is its own. 0: not known. */
static uint64_t term_begins_at(struct node *n)
{
    uint64_t term = raft_current_term(&n->raft);
    const struct peer *p = peers_find(n->peers, n->view.id);

    if (n->leader->ready_term == term) {
        return n->leader->ready_index;
    }
    return p != NULL && p->ready_term == term ? p->ready_index : 0;
}

/* May the rest of a transaction be in the log, or still come to it? Its records
 * follow each other in the log of one leader; a later leader starts it again
 * from its first. Under the same leader, whose sender may be gone, it is waited
 * for until the log has grown too long. */
static bool rest_may_come(struct node *n, const struct db *db)
{
    const struct settings *s = &n->settings;
    uint64_t begin = term_begins_at(n);

    if (!db->fsm_open ||
        n->upkeep->bytes_since_snapshot >
            4 * s->snapshot_bytes + settings_logged_max(s)) {
        return false;
    }
    return db->fsm_open_term == raft_current_term(&n->raft) || begin == 0 ||
           raft_last_applied(&n->raft) < begin;
}

/* Guard G14: would raft's log lose entries that are not on this node's disk yet? A
 * leader commits by the others' disks, too. libraft ignores a finished write whose first entry was
 * compacted meanwhile (legacyPersistEntriesCb), and last_stored then stalls, possibly for good. So no
 * snapshot is taken then. Tests: test_no_snapshot_of_what_is_not_stored in test_db_parts.c; the simulation. */
static bool compacts_unstored(const struct node *n)
{
    return n->raft.last_applied > n->raft.last_stored + n->upkeep->trailing;
}

static int snapshot(struct raft_fsm *fsm, struct raft_buffer *bufs[],
                    unsigned *n_bufs)
{
    struct node *n = fsm->data;
    struct buf out;

    /* Guard G3: a follower's commit index can move back. A snapshot taken then would be mislabelled, and
     * entries would repeat after a restart. So it waits until last_applied is the commit index, and
     * db_apply.c skips duplicates. Tests: the cluster tests of compaction, in test_resync.py.
     *
     * Nor is anything compacted away that a replica still lacks. */
    if (raft_last_applied(&n->raft) != raft_commit_index(&n->raft) ||
        compacts_unstored(n) || !n->replayed || n->upkeep->snapshot_waiting) {
        return RAFT_BUSY;
    }
    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        if (!db_is_dropped(db) && upkeep_keeps_log_for(n->upkeep, db)) {
            return RAFT_BUSY;
        }
        /* A manifest between two records of a transaction would have a node
         * that starts from it see the second one only. */
        if (!db_is_dropped(db) && rest_may_come(n, db)) {
            return RAFT_BUSY;
        }
    }
    buf_init(&out, MANIFEST_MAX);
    *bufs = raft_malloc(sizeof **bufs);
    lineage_follow(&n->guard->lineage, &n->raft, raft_last_applied(&n->raft));
    if (*bufs == NULL ||
        manifest_encode(n, raft_last_applied(&n->raft), &out) != FLO_OK) {
        raft_free(*bufs);
        buf_close(&out);
        return RAFT_NOMEM;
    }
    (*bufs)[0].len = out.len;
    (*bufs)[0].base = buf_detach(&out); /* raft_free is free() */
    *n_bufs = 1;
    upkeep_snapshot_taken(n->upkeep);
    n->counters.snapshots++;
    return 0;
}

static bool get_outcomes(struct cursor *c, struct outcomes *out)
{
    uint32_t n = cursor_u32(c);

    if (n > DB_OUTCOMES) {
        return false;
    }
    for (uint32_t i = 0; i < n; i++) {
        uint64_t txid = cursor_u64(c);
        uint64_t commit_id = cursor_u64(c);
        outcomes_note(out, txid, commit_id);
    }
    return !c->bad;
}

/* What put_outcomes wrote before the outcomes; 0: a release that did not know of it.
 * The cursor stays where it is. */
static struct life peek_life(struct cursor c)
{
    uint64_t word[3] = {0};
    uint32_t n = cursor_u32(&c);

    for (uint32_t i = 0; i < n && i < 3 && cursor_u64(&c) == 0 && !c.bad; i++) {
        word[i] = cursor_u64(&c);
    }
    return (struct life){word[0], word[1] == 0 && word[2] != LIFE_AT_LATEST ? word[2] : 0};
}

/* The rest of what put_outcomes wrote before them, if any. */
static void peek_lineage(struct cursor c, struct lineage *out)
{
    uint64_t word[2] = {0};
    uint32_t n = cursor_u32(&c);

    for (uint32_t i = 0; i < n && cursor_u64(&c) == 0 && !c.bad; i++) {
        word[i % 2] = cursor_u64(&c);
        if (i > 0 && i % 2 == 0) {
            (void)lineage_add(out, word[1], word[0]);
        }
    }
}

/* They are the word that is left over after the lineage's pairs. */
static uint64_t peek_shadows(struct cursor c)
{
    uint32_t n = cursor_u32(&c), i = 0;
    uint64_t last = 0;

    for (; i < n && cursor_u64(&c) == 0 && !c.bad; i++) {
        last = cursor_u64(&c);
    }
    return i % 2 == 0 ? last : 0;
}

bool manifest_next(struct cursor *body, struct manifest_db *out)
{
    wire_get_str(body, out->name);
    out->position.txid = cursor_u64(body);
    out->position.checksum = cursor_u64(body);
    out->n_pages = cursor_u32(body);
    out->page_size = cursor_u32(body);
    out->life = peek_life(*body);
    out->shadows = peek_shadows(*body);
    out->outcomes = *body;
    cursor_bytes(body, 16 * (size_t)cursor_u32(body));
    return !body->bad && db_name_valid(out->name);
}

/* Was the database that this node has dropped, and is this the next one of its name? */
static bool is_another(struct db_row *row, struct life life, struct position p)
{
    db_update_row(row);
    if (life.index != 0 && row->created != 0) {
        return !life_matches(life, row_life(row));
    }
    return p.txid < row->fsm.txid;
}

/* A few databases are opened at once. Many are left to the sweep (db_sleep.h). */
static struct db_row *row_for(struct node *n, const char *name, struct life life, uint64_t index,
                              struct position p, bool opens)
{
    struct db_row *row = catalog_find(n->catalog, name);
    struct life since = life.index != 0 ? life : (struct life){index, LIFE_AT_LATEST};
    struct db *db;

    if (row != NULL && is_another(row, life, p)) {
        db_drop_row(n, row);
        row = NULL;
    }
    if (row == NULL && opens) {
        return db_create_at(n, name, since, &db) == FLO_OK ? db->row : NULL;
    }
    if (row == NULL) {
        row = db_add_row(n, name, since);
        if (row != NULL) {
            catalog_set_files(n->catalog, row, ROW_UNCHECKED);
        }
    }
    return row;
}

/* At the start, lack_file.h knows which files have not caught up with the manifest. */
static void restore_row(struct node *n, struct db_row *row, const struct manifest_db *is, uint64_t index)
{
    struct catalog *c = n->catalog;
    bool has_moved = !position_equal(row->fsm, is->position);

    if (has_moved && n->raft_started) {
        catalog_lack(c, row, is->position.txid);
        if (row->db != NULL && db_is_waking(row->db)) {
            catalog_set_files(c, row, ROW_BEHIND);
        }
    }
    if (row->db != NULL) {
        row->db->fsm_since = has_moved ? index : row->db->fsm_since;
        db_restored(row->db, is->position, is->n_pages, is->page_size);
    } else if (has_moved) {
        catalog_uncount(c, row);
        row->fsm = is->position;
        row->fsm_since = index;
        row->n_pages = is->n_pages;
        row->page_size = is->page_size;
        catalog_count(c, row);
    }
}

static bool restore_database(struct node *n, struct cursor *c, uint64_t index, bool opens)
{
    struct manifest_db is;
    struct db_row *row;

    if (!manifest_next(c, &is)) {
        return false;
    }
    peek_lineage(is.outcomes, &n->guard->lineage);
    if (is.life.term == 0) { /* the previous release wrote it */
        is.life.term = lineage_listed_term(&n->guard->lineage, is.life.index);
    }
    row = row_for(n, is.name, is.life, index, is.position, opens);
    if (row == NULL || !get_outcomes(&is.outcomes, row->db != NULL ? &row->db->outcomes : &row->outcomes)) {
        return false;
    }
    restore_row(n, row, &is, index);
    if (row->created_term == 0 && row->created_exact) {
        row->created_term = is.life.index == row->created ? is.life.term : 0;
    }
    row->shadows |= is.shadows;
    row->in_manifest = true;
    return true;
}

/* What is left when all databases are read: less than 8 zeros. */
static bool is_padding(const struct cursor *c)
{
    static const uint8_t zeros[8];

    return c->n < sizeof zeros && memcmp(c->p, zeros, c->n) == 0;
}

/* Drop what the manifest does not know. */
static void drop_others(struct node *n)
{
    for (size_t i = n->catalog->rows.n; i-- > 0;) {
        struct db_row *row = catalog_at(n->catalog, i);

        if (row->in_manifest) {
            row->in_manifest = false;
        } else {
            db_drop_row(n, row);
        }
    }
}

static int restore(struct raft_fsm *fsm, struct raft_buffer *buf)
{
    struct node *n = fsm->data;
    struct cursor c;
    uint32_t count;
    uint64_t index;
    int rc = manifest_open(buf->base, buf->len, &count, &index, &c);

    if (rc != FLO_OK) {
        die("manifest", rc);
    }
    if (load_u32((const uint8_t *)buf->base + 12) > n->log_format) {
        n->log_format = ENTRY_FORMAT_JOINT;
    }
    n->guard->lineage.n = 0;
    read_lease_shut(n->read_lease, NULL);
    for (uint32_t i = 0; i < count; i++) {
        if (!restore_database(n, &c, index, count <= CATALOG_FEW)) {
            die("manifest", FLO_CORRUPT);
        }
    }
    if (!members_decode(n->members, &c) || !programs_decode(n, &c) || !config_decode(n, &c) || !registry_decode(n, &c) ||
        !is_padding(&c)) {
        die("manifest", FLO_CORRUPT);
    }
    drop_others(n);
    read_lease_shut(n->read_lease, NULL); /* a reader that was answered meanwhile has opened its slot */
    history_roll_call(n->history);
    log_info("manifest_restored", "index=%llu databases=%u",
             (unsigned long long)index, count);
    upkeep_snapshot_taken(n->upkeep);
    raft_free(buf->base);
    return 0;
}

/* The manifest's hash is checked when it is restored: this runs at each turn of the loop while it waits. */
void fsm_lineage(const struct raft_install_snapshot *s, struct lineage *out)
{
    struct cursor c = cursor_of(s->data.base, s->data.len);
    struct manifest_db first;

    out->n = 0;
    cursor_bytes(&c, MANIFEST_HEADER + 8);
    if (!c.bad && load_u32((const uint8_t *)s->data.base + 8) > 0 && manifest_next(&c, &first)) {
        peek_lineage(first.outcomes, out);
    }
}

uint64_t fsm_shared_index(struct node *n, const struct raft_install_snapshot *s)
{
    struct lineage terms;
    uint64_t index = raft_last_index(&n->raft);

    fsm_lineage(s, &terms);
    (void)lineage_add(&terms, s->last_index, s->last_term); /* unless it is there */
    while (index > raft_last_applied(&n->raft) &&
           !raft_guard_has(n->guard, (struct log_place){index, lineage_listed_term(&terms, index)})) {
        index--;
    }
    return index;
}

/* 0: the manifest does not know the database. */
static uint64_t txid_in(const struct raft_buffer *manifest, const char *name)
{
    struct manifest_db db;
    struct cursor c;
    uint64_t index;
    uint32_t count;

    if (manifest_open(manifest->base, manifest->len, &count, &index, &c) != FLO_OK) {
        return 0;
    }
    while (count-- > 0 && manifest_next(&c, &db)) {
        if (strcmp(db.name, name) == 0) {
            return db.position.txid;
        }
    }
    return 0;
}

bool fsm_covers(const struct raft_buffer *manifest, const struct raft_buffer *entry)
{
    struct record rec;
    struct cursor c;
    const void *bytes;
    size_t len;

    if (entry_open(entry->base, entry->len, &c) != FLO_OK) {
        return false;
    }
    while (entry_next(&c, &bytes, &len) == FLO_OK) {
        if (record_decode(bytes, len, &rec) == FLO_OK && rec.kind == RECORD_TRANSACTION) {
            return rec.txid <= txid_in(manifest, rec.db);
        }
    }
    return false;
}

void fsm_init(struct node *n)
{
    n->fsm = (struct raft_fsm){.version = 1,
                               .data = n,
                               .apply = apply,
                               .snapshot = snapshot,
                               .restore = restore};
}
