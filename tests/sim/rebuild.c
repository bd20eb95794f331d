/* The rule of durability: a majority of the voters can each rebuild the database up to the newest
 * acknowledged write, from what is synced on its own disk.
 *
 * No daemon is asked what it has. A disk reaches a transaction in these steps:
 *  - the synced bytes of database and WAL are recovered as SQLite would, and their checksum tells
 *    the replica's position
 *  - each later transaction needs all its entries in the journal, behind the manifest
 *  - one that names a parcel also needs that file, synced, whole and intact
 *
 * The rule is checked at each acknowledgement, and whenever it could cease to hold. A destroyed node
 * counts with what it had, so the survivors must keep the rest of the majority. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/base/error.h"
#include "lib/format/parcel.h"
#include "lib/format/wal.h"
#include "tests/sim/sim.h"

#define PAGE_BYTES 4096

static struct link_in_chain
{
    uint64_t checksum, commit_id, parcel_bytes;
    uint64_t first_index, last_index, last_hash; /* of its entries */
} chain[SIM_TXIDS];
static uint64_t newest_txid, acknowledged_txid;

static struct disk
{
    uint64_t manifest, next; /* a restart replays the entries between these */
    uint64_t hashes[SIM_INDEXES];
    uint64_t checksum, db_version, wal_version; /* of the synced replica */
    uint64_t intact_version[SIM_TXIDS];         /* of a parcel, when it was last verified */
} disks[SIM_NODES_MAX];

/* Raft uses a configuration before it is committed. So the newest transaction may have been decided
 * by other voters than the committed ones, and a majority of either will do. */
static node_set committed_voters, deciding_voters;

/* ---- What is committed ------------------------------------------------------------------ */

static void extend_chain(const struct record *r, uint64_t index, const struct raft_buffer *entry)
{
    static uint32_t next_fragment;
    struct link_in_chain *t = &chain[newest_txid + 1];

    if (r->fragment == 0) {
        *t = (struct link_in_chain){.commit_id = r->commit_id, .first_index = index};
    } else if (r->fragment != next_fragment || r->commit_id != t->commit_id) {
        return;
    }
    next_fragment = r->fragment + 1;
    if (record_is_last(r)) {
        t->checksum = r->after;
        t->parcel_bytes = r->parcel_bytes;
        t->last_index = index;
        t->last_hash = XXH3_64bits(entry->base, entry->len);
        newest_txid++;
        deciding_voters = raft_voters(&nodes[sim.cur->node].node->raft.configuration);
        note("entry %llu commits txid %llu", (unsigned long long)index, (unsigned long long)r->txid);
        shelves_committed(r->txid, r->commit_id);
        shortcuts_committed(r->txid, r->commit_id);
        sim.counters[COUNT_parcel_committed] += r->parcel_bytes != 0;
        sim.counters[COUNT_fragments_committed] += r->n_fragments > 1;
    }
}

void rebuild_entry_applied(uint64_t index, const struct raft_buffer *entry)
{
    static uint64_t newest_index;
    struct record r;
    struct cursor c;
    const void *bytes;
    size_t n;

    if (index <= newest_index || entry_open(entry->base, entry->len, &c) != FLO_OK) {
        return;
    }
    newest_index = index;
    while (entry_next(&c, &bytes, &n) == FLO_OK && record_decode(bytes, n, &r) == FLO_OK) {
        if (strcmp(r.db, "side") == 0) {
            side_record_applied(&r);
            lives_record_applied(index, &r);
        } else if (r.kind == RECORD_TRANSACTION && r.txid == newest_txid + 1 && r.txid < SIM_TXIDS &&
                   r.before == chain[newest_txid].checksum) {
            extend_chain(&r, index, entry);
        }
    }
}

bool rebuild_has_parcel_after(uint64_t txid)
{
    while (++txid <= acknowledged_txid) {
        if (chain[txid].parcel_bytes != 0) {
            return true;
        }
    }
    return false;
}

void rebuild_voters_committed(node_set voters)
{
    committed_voters = deciding_voters = voters;
    rebuild_check("the voters have changed");
}

/* ---- The journal ------------------------------------------------------------------------- */

static void add_entries(struct disk *d, const struct raft_entry *entries, size_t n)
{
    if (d->next + n > SIM_INDEXES) {
        broken("the model is full");
    }
    for (size_t k = 0; k < n; k++) {
        d->hashes[d->next++] = XXH3_64bits(entries[k].buf.base, entries[k].buf.len);
    }
}

void rebuild_journal_loaded(const struct journal_content *c)
{
    struct disk *d = &disks[sim.cur->node];

    d->manifest = c->snapshot != NULL ? c->snapshot->index : 0;
    d->next = c->first;
    add_entries(d, c->entries, c->n);
    rebuild_check("a journal is loaded");
}

WRAP(int, journal_append, struct journal *j, uint64_t first, const struct journal_run *runs, unsigned n_runs)
{
    struct disk *d = &disks[sim.cur->node];
    bool truncates = first < d->next;
    int rc = __real_journal_append(j, first, runs, n_runs);

    d->next = first;
    for (unsigned k = 0; k < n_runs; k++) {
        add_entries(d, runs[k].entries, runs[k].n);
    }
    if (truncates) {
        rebuild_check("a log is truncated");
    }
    return rc;
}

WRAP(int, journal_snapshot, struct journal *j, const struct raft_snapshot *s, uint64_t first)
{
    struct disk *d = &disks[sim.cur->node];
    int rc = __real_journal_snapshot(j, s, first);

    note("node %d stores manifest %llu", sim.cur->node + 1, (unsigned long long)s->index);
    d->manifest = s->index;
    if (first > s->index) {
        d->next = first;
    }
    rebuild_check("a manifest is stored");
    return rc;
}

/* ---- The replica and the parcels ------------------------------------------------------------ */

/* How many frames a recovery keeps. If any, *n_pages is the database's size after them. */
static uint32_t recover_wal(struct synced wal, uint32_t *n_pages)
{
    struct wal_header h;
    uint32_t kept = 0;

    if (wal.n < WAL_HEADER_BYTES || wal_decode_header(wal.bytes, &h) != FLO_OK) {
        return 0;
    }
    for (uint32_t k = 1; (size_t)wal_frame_offset(k + 1, PAGE_BYTES) <= wal.n; k++) {
        const uint8_t *frame = wal.bytes + wal_frame_offset(k, PAGE_BYTES);
        uint8_t valid[WAL_FRAME_HEADER];
        struct wal_frame f;

        wal_decode_frame(frame, &f);
        wal_encode_frame(h.big_endian, h.salt, f.pgno, f.commit, frame + WAL_FRAME_HEADER, PAGE_BYTES,
                         h.cksum, valid);
        if (memcmp(frame, valid, sizeof valid) != 0) {
            break;
        }
        if (f.commit != 0) {
            kept = k;
            *n_pages = f.commit;
        }
    }
    return kept;
}

static uint64_t recovered_checksum(struct synced db, struct synced wal)
{
    uint32_t in_file = (uint32_t)(db.n / PAGE_BYTES), n_pages = in_file;
    uint32_t n_frames = recover_wal(wal, &n_pages);
    bool *in_wal = calloc((size_t)n_pages + 1, sizeof *in_wal);
    uint64_t checksum = 0;

    for (uint32_t k = n_frames; k > 0; k--) {
        const uint8_t *frame = wal.bytes + wal_frame_offset(k, PAGE_BYTES);
        uint32_t pgno = load_u32_be(frame);

        if (pgno <= n_pages && !in_wal[pgno]) {
            in_wal[pgno] = true;
            checksum ^= page_hash(pgno, frame + WAL_FRAME_HEADER, PAGE_BYTES);
        }
    }
    for (uint32_t pgno = 1; pgno <= n_pages && pgno <= in_file; pgno++) {
        if (!in_wal[pgno]) {
            checksum ^= page_hash(pgno, db.bytes + (size_t)(pgno - 1) * PAGE_BYTES, PAGE_BYTES);
        }
    }
    free(in_wal);
    return checksum;
}

static struct synced synced_file(int i, const char *name)
{
    char path[160];

    snprintf(path, sizeof path, "%.96s/%s", nodes[i].dir, name);
    return disk_content(path);
}

/* 0 if the replica is empty, or at no committed position. */
static uint64_t replica_txid(int i)
{
    struct synced db = synced_file(i, "app.db"), wal = synced_file(i, "app.db-wal");
    struct disk *d = &disks[i];
    uint64_t txid = newest_txid;

    if (db.version != d->db_version || wal.version != d->wal_version) {
        d->db_version = db.version;
        d->wal_version = wal.version;
        d->checksum = recovered_checksum(db, wal);
    }
    while (txid > 0 && chain[txid].checksum != d->checksum) {
        txid--;
    }
    return txid;
}

static bool has_parcel(int i, uint64_t txid)
{
    char path[PARCEL_PATH_BYTES];
    struct synced file;
    struct cursor c;

    parcel_path(nodes[i].dir, "app", chain[txid].commit_id, path);
    file = disk_content(path);
    if (file.n != chain[txid].parcel_bytes) {
        return false;
    }
    while (file.n > 0 && file.version != disks[i].intact_version[txid]) {
        size_t n = file.n >= ENTRY_HEADER ? load_u32(file.bytes + 4) : 0;

        if (n > file.n || entry_open(file.bytes, n, &c) != FLO_OK) {
            return false;
        }
        file.bytes += n;
        file.n -= n;
    }
    disks[i].intact_version[txid] = file.version;
    return true;
}

/* ---- The rule ---------------------------------------------------------------------------------- */

/* Why node i cannot rebuild transaction *txid, or NULL if it reaches all that is acknowledged. */
static const char *obstacle(int i, uint64_t *txid)
{
    const struct disk *d = &disks[i];

    for (*txid = replica_txid(i) + 1; *txid <= acknowledged_txid; ++*txid) {
        const struct link_in_chain *t = &chain[*txid];

        if (copy_has_forgotten(i, t->last_index)) {
            continue;
        }
        if (t->first_index <= d->manifest) {
            return "has only a manifest for";
        }
        if (t->last_index >= d->next || d->hashes[t->last_index] != t->last_hash) {
            return "lacks the entry of";
        }
        if (t->parcel_bytes != 0 && !has_parcel(i, *txid)) {
            return "lacks the parcel of";
        }
    }
    return NULL;
}

bool rebuild_is_possible(int i)
{
    uint64_t txid;

    return obstacle(i, &txid) == NULL;
}

void rebuild_check(const char *occasion)
{
    char story[SIM_NODES_MAX * 64] = "";
    node_set able = 0;

    if (acknowledged_txid == 0) {
        return;
    }
    count(rebuild_checked);
    for (int i = 0; i < (int)sim.n; i++) {
        size_t used = strlen(story);
        uint64_t txid;
        const char *why = obstacle(i, &txid);

        if (why != NULL) {
            snprintf(story + used, sizeof story - used, "; node %d %s %llu", i + 1, why,
                     (unsigned long long)txid);
            continue;
        }
        able |= 1u << i;
        if (is_majority(able, committed_voters) || is_majority(able, deciding_voters)) {
            return;
        }
    }
    broken("%s, and no majority of the %d voters can rebuild txid %llu%s", occasion,
           __builtin_popcount(committed_voters), (unsigned long long)acknowledged_txid, story);
}

void rebuild_acknowledged(uint64_t txid)
{
    if (txid > newest_txid) {
        broken("txid %llu was acknowledged, and the log does not lead to it", (unsigned long long)txid);
    }
    if (txid > acknowledged_txid) {
        acknowledged_txid = txid;
    }
    rebuild_check("a write is acknowledged");
}
