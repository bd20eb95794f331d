/* See joint.h. */
#include "ext/commit/joint.h"

#include <assert.h>
#include <string.h>

#include "lib/format/wal.h"
#include "ext/lock/lock_impl.h"

/* The databases that a connection has written, newest first. */
struct parts
{
    struct replicated *of[WIRE_PARTS_MAX];
    unsigned n;
    enum pager_changes others; /* of the databases that have no commit frame yet */
};

/* Its wal-index has one new copy of the header. SQLite is still in the same COMMIT, on this thread. */
static thread_local struct replicated *half_hidden;

/* SQLite has made one for the COMMIT under way, and will ignore errors in its second phase. */
static thread_local bool has_super_journal;

static bool is_staged(const struct replicated *r)
{
    return r->txn.state == TXN_STAGED;
}

void joint_note_writer(struct replicated *r)
{
    if (is_staged(r)) {
        (void)joint_drop(r); /* left over from a rollback */
    }
    r->writer = r->pdb != NULL ? *r->pdb : NULL; /* not r->joined, which may be in use by another thread */
    has_super_journal = false;
}

void joint_note_super_journal(void)
{
    has_super_journal = true;
}

static enum pager_changes changes_to_commit(const struct replicated *r)
{
    bool is_open = r->create != NULL || (r->write == WRITE_CLUSTER && r->txn.state <= TXN_WRITING);

    return is_open ? pager_changes(r->exclusive) : PAGER_UNCHANGED;
}

/* The staged parts of r's transaction, and r itself if its commit frame is held. SQLite before 3.39 does not tell
 * what is attached, and a shared cache may not be entered from here, so the registry is searched. */
static struct parts find_parts(struct replicated *r)
{
    struct parts p = {0};
    sqlite3 *writer = r->writer;

    registry_enter();
    for (struct replicated *i = registry_first(); i != NULL && writer != NULL; i = i->next) {
        if (i->writer != writer || strcmp(i->dir, r->dir) != 0) {
            continue;
        }
        if (is_staged(i) || (i == r && r->txn.state == TXN_HELD)) {
            assert(p.n < WIRE_PARTS_MAX);
            p.of[p.n++] = i;
        } else if (i != r && changes_to_commit(i) > p.others) {
            p.others = changes_to_commit(i);
        }
    }
    registry_leave();
    return p;
}

/* ---- The wal-index ----------------------------------------------------------------------- */

/* SQLite has written the second copy, and writes the first next. The copies never agree on the new header. */
void joint_barrier(struct replicated *r)
{
    struct transaction *t = &r->txn;
    volatile uint32_t *seen = r->index.seen;
    uint32_t *after = (uint32_t *)&t->index_after;

    if (!is_staged(r) || t->has_index) {
        return;
    }
    index_copy(&r->index, (uint8_t *)&t->index_before);
    for (size_t i = 0; i < INDEX_HEADER / 4; i++) {
        after[i] = seen[INDEX_HEADER / 4 + i];
    }
    wal_index_store(seen, 1, &t->index_before);
    t->has_index = true;
    half_hidden = r;
}

void joint_hide_header(void)
{
    if (half_hidden != NULL) {
        wal_index_store(half_hidden->index.seen, 0, &half_hidden->txn.index_before);
        half_hidden = NULL;
    }
}

/* ---- The end of a staged part ------------------------------------------------------------ */

static int publish(struct replicated *r)
{
    int rc = wal_write_held_header(r->wal);

    if (rc == SQLITE_OK) {
        wal_index_store(r->index.seen, 1, &r->txn.index_after);
        r->under->xShmBarrier(r->file);
        wal_index_store(r->index.seen, 0, &r->txn.index_after);
    }
    return rc;
}

/* It is COMMITTED or FAILED. The daemon publishes a first transaction. */
static int finish(struct replicated *r)
{
    int rc = SQLITE_OK;

    if (r->create != NULL) {
        create_finish(r, false);
    } else if (r->txn.state == TXN_COMMITTED) {
        rc = publish(r);
    }
    if (r->txn.is_unlocked) {
        checkpoint_note_write(r);
        (void)lock_write_release(r);
    }
    return rc;
}

bool joint_drop(struct replicated *r)
{
    struct parts p = find_parts(r);
    bool had_any = false;

    joint_hide_header();
    for (unsigned i = 0; i < p.n; i++) {
        if (is_staged(p.of[i])) {
            had_any = true;
            transaction_enter(&p.of[i]->txn, TXN_FAILED);
            (void)finish(p.of[i]);
        }
    }
    return had_any;
}

/* `held` is the part whose commit frame SQLite is writing, and publishes itself; or NULL. After a plain SQLITE_BUSY,
 * SQLite would keep the transaction open, though it has finished with the staged parts. */
static int commit_all(const struct parts *p, const struct replicated *held)
{
    int rc = commit_held(p->of, p->n);

    for (unsigned i = 0; i < p->n; i++) {
        int finish_rc = p->of[i] != held ? finish(p->of[i]) : SQLITE_OK;

        rc = rc == SQLITE_OK ? finish_rc : rc;
    }
    return rc == SQLITE_BUSY && (p->n > 1 || held == NULL) ? SQLITE_BUSY_SNAPSHOT : rc;
}

/* ---- SQLite's steps ---------------------------------------------------------------------- */

static bool all_members_join(const struct replicated *r)
{
    return r->client.joins || failover_joins(r);
}

/* SQLite has rolled these back. */
static bool has_leftovers(const struct parts *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        if (p->of[i]->txn.is_unlocked) {
            return true;
        }
    }
    return false;
}

static int refuse(struct replicated *r, int rc, const char *why)
{
    transaction_drop_header(&r->txn);
    replicated_error(r, rc, "nothing was committed: %s", why);
    return rc;
}

/* Inside a transaction, the commit frame is that of a backup into this one database. */
int joint_commit_frame(struct replicated *r)
{
    struct parts p;

    assert(r->txn.state == TXN_HELD);
    if (r->writer == NULL || r->client.program != 0 || group_has_one_database(r->writer) ||
        !sqlite3_get_autocommit(r->writer)) {
        return commit_held(&r, 1);
    }
    p = find_parts(r);
    if (has_leftovers(&p)) {
        (void)joint_drop(r);
        p = find_parts(r);
    }
    if (p.others == PAGER_UNCHANGED || (p.n == 1 && !all_members_join(r))) {
        return commit_all(&p, r);
    }
    if (p.n == WIRE_PARTS_MAX) {
        return refuse(r, SQLITE_TOOBIG, "one transaction can write to at most 64 replicated databases");
    }
    if (p.others == PAGER_NOT_KNOWN && has_super_journal) {
        return refuse(r, SQLITE_IOERR, "this build of SQLite would hide a failure of this COMMIT: write to the "
                                       "local files in a transaction of their own");
    }
    for (unsigned i = 0; i < p.n; i++) {
        p.of[i]->txn.may_be_last = p.others == PAGER_NOT_KNOWN;
    }
    transaction_enter(&r->txn, TXN_STAGED);
    return SQLITE_OK;
}

/* SQLite has not undone this part in its cache, so statements that still read it are made to fail. */
static void lose_snapshot(struct replicated *r)
{
    r->snapshot_is_lost = true;
    if (group_running(r->writer) == NULL) {
        sqlite3_interrupt(r->writer);
    }
}

/* Unless the parts may be complete, this unlock is a rollback. SQLite undoes a part by the header that it finds. */
bool joint_keeps_lock(struct replicated *r)
{
    struct transaction *t = &r->txn;

    if (is_staged(r) && !(t->has_index && t->may_be_last)) {
        if (half_hidden == r) {
            lose_snapshot(r);
        }
        (void)joint_drop(r);
        t->outcome = SQLITE_BUSY_SNAPSHOT; /* in case SQLite does go on to its second phase */
    }
    joint_hide_header();
    t->is_unlocked = is_staged(r);
    return t->is_unlocked;
}

int joint_phase_two(struct replicated *r)
{
    struct parts p = find_parts(r);
    int rc;

    assert(is_staged(r));
    joint_hide_header();
    rc = commit_all(&p, NULL);
    if (r->txn.state != TXN_COMMITTED && r->create == NULL) {
        lose_snapshot(r);
    }
    return commit_code_after_others(r, rc);
}
