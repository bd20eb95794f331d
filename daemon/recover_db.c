/* See recover_db.h. */
#include "daemon/recover_db.h"

#include <inttypes.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/format/parcel.h"
#include "lib/base/plain_text.h"
#include "lib/replica/replica.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"

#define OPEN_WAIT_MS 2000

static void complain(const char *name, const struct replica *r, int rc)
{
    (void)settings_fail("database %s: %s", db_label(name),
                        r->errmsg[0] != '\0' ? r->errmsg : flo_strerror(rc));
}

/* ---- Planning ---------------------------------------------------------------------------- */

/* Leaves r closed, with the state and position of the files. */
static int look(struct replica *r, const char *dir, const char *name)
{
    bool was_replica = db_has_position_file(dir, name);
    int rc = replica_open(r, dir, name, OPEN_WAIT_MS);

    replica_close(r);
    /* With a position file, a user's file would be removed by the replay of an old DROP. */
    return rc == FLO_OK && !was_replica ? replica_disown(r, dir, name) : rc;
}

static void match(struct position *at, struct position p)
{
    if (p.checksum == at->checksum && p.txid > at->txid) {
        *at = p;
    }
}

/* The newest position with this content. After a power loss, only its checksum may be known. */
static struct position locate(const struct chain *c, struct position at)
{
    struct record rec;

    for (size_t i = 0; chain_record(c, i, &rec); i++) {
        match(&at, (struct position){rec.txid - 1, rec.before});
    }
    match(&at, c->end);
    return at;
}

static bool has_pages(const char *dir, const struct record *rec)
{
    struct parcel_reader p;
    struct record part;
    int rc;

    if (rec->parcel_bytes == 0) { /* log_reset.c's records change the checksum without pages */
        return rec->n_images > 0 || rec->n_fragments > 1 || rec->after == rec->before;
    }
    rc = parcel_open(&p, dir, rec);
    for (uint32_t i = 0; i < rec->parcel_records && rc == FLO_OK; i++) {
        rc = parcel_next(&p, &part);
    }
    parcel_reader_close(&p);
    return rc == FLO_OK;
}

/* Moves `at` along the chain for as long as the pages are here. */
static enum salvage_kind advance(const struct chain *c, const char *dir, struct position *at)
{
    struct record rec;
    uint32_t next_fragment = 0;

    for (size_t i = 0; at->txid < c->end.txid && chain_record(c, i, &rec); i++) {
        if (rec.txid != at->txid + 1) {
            continue;
        }
        if (rec.before != at->checksum) {
            return SALVAGE_UNRELATED;
        }
        /* A new leader starts an unfinished transaction over. */
        if ((rec.fragment != 0 && rec.fragment != next_fragment) || !has_pages(dir, &rec)) {
            break;
        }
        next_fragment = rec.fragment + 1;
        if (record_is_last(&rec)) {
            *at = (struct position){rec.txid, rec.after};
            next_fragment = 0;
        }
    }
    if (at->txid < c->end.txid) {
        return at->txid == 0 ? SALVAGE_NOTHING : SALVAGE_SOME;
    }
    return at->txid > c->end.txid || position_equal(*at, c->end) ? SALVAGE_ALL : SALVAGE_UNRELATED;
}

void salvage_plan(struct salvage *s, const struct node *n, const struct chain *chain)
{
    const char *dir = n->settings.dir;
    struct life there = replica_life(dir, chain->name, n->identity);
    bool is_dropped = there.index != 0 && (there.index < chain->life.index || life_is_rival(there, chain->life));
    struct replica r = {.state = REPLICA_PRISTINE};
    char path[DB_PATH_BYTES];

    *s = (struct salvage){.chain = chain, .kind = SALVAGE_FAILED};
    db_path(path, dir, chain->name, "");
    if (!is_dropped && db_inode(path, "") != 0) {
        int rc = look(&r, dir, chain->name);

        if (rc != FLO_OK) {
            complain(chain->name, &r, rc);
            return;
        }
    }
    s->replaces_files = is_dropped || r.state == REPLICA_BROKEN;
    s->from = s->to = locate(chain, r.position);
    if (r.state == REPLICA_SUSPECT && s->from.txid == 0) {
        s->kind = SALVAGE_UNRELATED;
    } else {
        s->kind = advance(chain, dir, &s->to);
    }
    /* The daemon itself adopts a file of no position, and reports one that is lost. */
    s->is_ready = s->to.txid == 0 || (s->kind == SALVAGE_ALL && position_equal(r.position, s->to));
}

void salvage_print(const struct salvage *s, FILE *out)
{
    uint64_t to = s->to.txid, end = s->chain->end.txid;
    char label[DB_NAME_MAX + 1];

    (void)snprintf(label, sizeof label, "%s", db_label(s->chain->name));
    plain_text(label, '?');
    (void)fprintf(out, "  %s: ", label);
    switch (s->kind) {
        case SALVAGE_ALL:
            (void)fprintf(out, "up to txid %" PRIu64 "%s\n", to,
                          to > end ? ", which is ahead of the log" : "");
            break;
        case SALVAGE_SOME:
            (void)fprintf(out, "up to txid %" PRIu64 "; MISSING: txid %" PRIu64 " to %" PRIu64 "\n",
                          to, to + 1, end);
            break;
        case SALVAGE_NOTHING:
            (void)fprintf(out, "nothing; MISSING: txid 1 to %" PRIu64 ". After the start, use "
                               "'flotilla restore' or 'flotilla drop'\n", end);
            break;
        case SALVAGE_UNRELATED:
            (void)fprintf(out, "its file as it is, which matches no txid in the log; any up to %"
                               PRIu64 " may be MISSING. Check its content\n", end);
            break;
        case SALVAGE_FAILED:
            (void)fprintf(out, "unknown, because its files cannot be opened\n");
            break;
    }
}

/* ---- Building ---------------------------------------------------------------------------- */

/* Gives the content another txid. Twice, to fill both slots of the position file: after a reboot,
 * the older slot with the content's checksum counts. */
static int renumber(struct replica *r, uint64_t txid)
{
    struct position p = {txid, r->position.checksum};
    int rc = FLO_OK;

    for (int i = 0; i < 2 && rc == FLO_OK; i++) {
        rc = replica_replace_begin(r, r->page_size);
        if (rc == FLO_OK) {
            rc = replica_replace_commit(r, r->n_pages, p);
        }
    }
    return rc;
}

/* Opens the replica that is to be built on. Unless it only catches up, what it was is kept. */
static int open_base(const struct salvage *s, const char *dir, struct replica *r)
{
    const char *name = s->chain->name;
    char kept[sizeof r->kept];
    int rc = replica_open(r, dir, name, OPEN_WAIT_MS);

    if (rc != FLO_OK) {
        return rc;
    }
    r->errmsg[0] = '\0'; /* a remark, which must not pass for the reason of a later error */
    if ((s->kind == SALVAGE_ALL || s->is_disowned) && !s->replaces_files) {
        return FLO_OK;
    }
    rc = s->replaces_files ? replica_keep_files(dir, name, kept, sizeof kept)
                           : replica_keep(dir, name, kept, sizeof kept);
    if (rc == FLO_OK) {
        plain_text(kept, '?');
        printf("a database's old file is kept as %s\n", kept);
    } else if (rc != FLO_NOTFOUND) {
        return rc;
    }
    if (!s->replaces_files) {
        return FLO_OK;
    }
    rc = replica_unlink(r);
    replica_close(r);
    return rc != FLO_OK ? rc : replica_open(r, dir, name, OPEN_WAIT_MS);
}

static int build(const struct salvage *s, const struct node *n, struct replica *r)
{
    struct record rec;
    int rc = open_base(s, n->settings.dir, r);

    if (rc != FLO_OK) {
        return rc;
    }
    if (r->position.checksum != s->from.checksum) {
        return FLO_MISMATCH; /* a program has written since the plan was made */
    }
    rc = replica_write_again(r);
    if (rc == FLO_OK) {
        rc = replica_set_life(r, s->chain->life, n->identity);
    }
    if (rc == FLO_OK && s->is_disowned) { /* first, or a kill would leave commits that look like the cluster's */
        replica_note_entry(r, s->chain->last_entry);
        rc = replica_sync(r);
    }
    if (rc == FLO_OK && r->position.txid != s->from.txid) {
        rc = renumber(r, s->from.txid);
    }
    for (size_t i = 0; rc == FLO_OK && chain_record(s->chain, i, &rec); i++) {
        if (rec.txid > r->position.txid && rec.txid <= s->to.txid) {
            rc = replica_apply(r, &rec);
        }
    }
    if (rc == FLO_OK && s->kind != SALVAGE_ALL && !s->is_disowned) {
        rc = renumber(r, s->chain->end.txid + 1);
    }
    return rc != FLO_OK ? rc : replica_sync(r);
}

bool salvage_build(const struct salvage *s, const struct node *n)
{
    struct replica r;
    int rc;

    if (s->is_ready || s->kind == SALVAGE_FAILED) {
        return s->is_ready;
    }
    rc = build(s, n, &r);
    if (rc != FLO_OK) {
        complain(s->chain->name, &r, rc);
    }
    replica_close(&r);
    return rc == FLO_OK;
}

/* ---- A log that is set aside --------------------------------------------------------------- */

static bool catch_up(const struct node *n, const struct chain *chain)
{
    struct salvage s;

    if (chain->last_entry.index == 0) {
        return true;
    }
    salvage_plan(&s, n, chain);
    s.is_disowned = true;
    s.is_ready |= s.kind == SALVAGE_UNRELATED;
    return salvage_build(&s, n);
}

void salvage_disowned(const struct node *n, const char *dir)
{
    struct journal journal = {0};
    struct journal_content log = {0};
    struct name_list chains = {0};
    bool is_read = journal_open(&journal, dir, &log) == FLO_OK && chains_read(&chains, &log) == FLO_OK;
    bool is_applied = is_read;

    for (size_t i = 0; is_read && i < chains.n; i++) {
        is_applied &= catch_up(n, chains.items[i]);
    }
    if (!is_applied) {
        log_warn("disowned_not_applied", "hint=%s",
                 log_quote("the copies that this node keeps may lack commits that are in raft.disowned-TIME"));
    }
    chains_free(&chains);
    journal_content_free(&log);
    journal_close(&journal);
}
