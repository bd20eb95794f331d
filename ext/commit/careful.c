/* Careful transactions: explicit ones that begin behind pending transactions, and learn nothing of them.
 *
 * SQLite's pager shows us each page that the transaction uses, cached or not (pager.c). If a pending transaction
 * has written that page, the statement waits until it is committed. Any other page is the same with or without the
 * pending transactions. So every answer is true of what is committed, and transactions on different pages share a
 * round trip.
 *
 * Nearly all transactions add a row to some table, and would meet on its last page. So an INSERT goes on without
 * waiting in a b-tree where it looks nothing up (appends.c). Only its new rowid depends on pending rows, as the
 * value of a sequence does. Likewise, many add to a counter. A blind UPDATE (updates.c) goes on if the pending
 * transactions have left the page's rowids as they were. Either may move pending rows to other pages, so the b-tree's
 * root then counts as pending too.
 *
 * If the pending transactions are lost, COMMIT fails. So does a statement that has waited for them, and all that
 * follow it: SQLite may have left it half done. Nothing would stop a COMMIT of such a half in another file, so with
 * other files the transaction is rolled back at once. */
#include "ext/internal.h"

#include <assert.h>

#include "lib/format/cells.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"
#include "lib/base/sql_token.h"
#include "ext/lock/lock_impl.h"
#include "ext/host/vdbe.h"

#define ROLLS_BACK SQLITE_IOERR_READ /* makes SQLite roll back; careful_end then replaces the code */

static bool has_other_files(sqlite3 *db)
{
    return !group_has_one_database(db) || sqlite3_txn_state(db, "temp") == SQLITE_TXN_WRITE;
}

static uint32_t published_frames(const struct replicated *r)
{
    struct wal_index_hdr h;

    return wal_index_read(r->index.shared, &h) ? h.mx_frame : 0;
}

/* ---- Waiting --------------------------------------------------------------------------- */

int careful_wait(struct replicated *r)
{
    struct transaction *t = &r->txn;

    if (t->writer == WRITER_CAREFUL && r->write >= WRITE_CLUSTER && t->behind != 0 && !t->careful.is_doomed) {
        r->fence.baton->is_blocked = 1;
        t->careful.is_doomed = commit_await_earlier(r) != FLO_OK;
        r->fence.baton->is_blocked = 0;
        if (!t->careful.is_doomed) {
            t->behind = 0;
            careful_end(r);
        }
    }
    if (t->careful.is_doomed) {
        replicated_error(r, SQLITE_BUSY_SNAPSHOT, "the transactions before this one were not confirmed, so it "
                                                  "cannot commit: roll it back and begin again");
    }
    return t->careful.is_doomed ? commit_code_interrupted(r, SQLITE_BUSY_SNAPSHOT) : SQLITE_OK;
}

/* ---- Writing among pending rows -------------------------------------------------------- */

static bool read_page(const struct replicated *r, uint32_t pgno, uint32_t last_frame, uint8_t *page)
{
    return wal_read_page(r->file, r->wal->file, r->txn.page_size, pgno, 1, last_frame, page) == FLO_OK;
}

/* The root of the page's b-tree, if the running statement is blind to that tree; else 0. SQLite has come down from
 * the root, so the page's ancestors are among those that it has just used. */
static uint32_t find_root(struct replicated *r, uint32_t pgno, bool (*is_blind)(sqlite3_stmt *, uint32_t),
                          uint8_t *page)
{
    const struct careful *c = &r->txn.careful;
    sqlite3_stmt *s = group_running(*r->pdb);
    bool is_root = is_blind(s, pgno);

    for (unsigned i = 1; !is_root && i <= CAREFUL_TRAIL && i <= c->n_used; i++) {
        uint32_t parent = c->trail[(c->n_used - i) % CAREFUL_TRAIL];

        if (parent > 1 && parent <= c->n_pages && read_page(r, parent, r->txn.first, page) &&
            cells_have_child(page, r->txn.page_size, pgno)) {
            pgno = parent;
            is_root = is_blind(s, pgno);
        }
    }
    return is_root ? pgno : 0;
}

/* Any of the pending transactions may be the last one that is committed, so each version of the page counts. */
static bool keeps_rowids(struct replicated *r, uint32_t pgno, uint32_t published, uint8_t *two_pages)
{
    uint32_t size = r->txn.page_size, last = r->txn.first, frame;
    bool is_same = read_page(r, pgno, last, two_pages);

    while (is_same && last > published) {
        is_same = wal_find(r->file, pgno, published + 1, last, &frame) == FLO_OK;
        if (!is_same || frame == 0) {
            break;
        }
        last = frame - 1;
        is_same = read_page(r, pgno, last, two_pages + size) && cells_same_rowids(two_pages, two_pages + size, size);
    }
    return is_same;
}

/* n_roots if it is not among them. */
static unsigned place_of(const struct careful *c, uint32_t root)
{
    unsigned i = 0;

    while (i < c->n_roots && c->roots[i] != root) {
        i++;
    }
    return i;
}

/* After an INSERT, pending rowids may lie on any page of that b-tree. An UPDATE changes no page if the pending row has
 * its values already. It still depends on that row, so its transaction is made to write a frame. */
static bool may_write(struct replicated *r, uint32_t pgno, uint32_t published)
{
    struct careful *c = &r->txn.careful;
    sqlite3_stmt *s = group_running(*r->pdb);
    bool appends = appends_possible(s), updates = updates_possible(s) && !connection_has_hooks(*r->pdb);
    uint64_t bytes = 2 * (uint64_t)r->txn.page_size + CELLS_SLACK;
    uint8_t *pages = (appends || updates) && !c->has_used_schema && r->wal != NULL ? sqlite3_malloc64(bytes) : NULL;
    uint32_t root = pages != NULL ? find_root(r, pgno, appends ? appends_only : updates_blindly, pages) : 0;
    unsigned i = place_of(c, root);
    bool may = root != 0 && i < CAREFUL_ROOTS &&
               (appends || (!c->has_appended[i] && keeps_rowids(r, pgno, published, pages) &&
                            pager_mark_changed(r->exclusive)));

    sqlite3_free(pages);
    if (may) {
        c->roots[i] = root;
        c->has_appended[i] = appends;
        c->n_roots += i == c->n_roots;
    }
    return may;
}

/* ---- Each page ------------------------------------------------------------------------- */

/* SQLite needs page 1 to open a transaction. A new schema is never pending, and other pending fields of its header
 * show only through PRAGMAs, which options.c sees. */
static bool is_pending(struct replicated *r, uint32_t pgno, uint32_t published)
{
    uint32_t frame;

    if (pgno == 1 && lock_retried_by_sqlite(r)) {
        return false;
    }
    return place_of(&r->txn.careful, pgno) < r->txn.careful.n_roots ||
           wal_find(r->file, pgno, published + 1, r->txn.first, &frame) != FLO_OK || frame != 0;
}

/* The code for a page that cannot be had. PRAGMA integrity_check would report any code as damage. SQLite's own message
 * for ROLLS_BACK would be too short for careful_end to replace. */
static int refuse_page(sqlite3 *db, int rc)
{
    sqlite3_stmt *s = NULL;

    while ((s = sqlite3_next_stmt(db, s)) != NULL) {
        if (sqlite3_stmt_busy(s) && sqlite3_sql(s) != NULL && sql_is(sql_first_word(sqlite3_sql(s)), "PRAGMA")) {
            sqlite3_interrupt(db);
        }
    }
    if (has_other_files(db) && (s = group_running(db)) != NULL) {
        vdbe_set_message(s, SQLITE_BUSY, "rolled back");
    }
    return has_other_files(db) ? ROLLS_BACK : rc;
}

static int get_page(void *pager, uint32_t pgno, void **page, int flags)
{
    sqlite3_file *f = pager_file(pager);
    struct replicated *r = (struct replicated *)f->pMethods;
    struct careful *c = &r->txn.careful;
    pager_getter *get = c->get;
    uint32_t published = published_frames(r);
    int rc = SQLITE_OK;

    assert(replicated_is_ours(f) && get != NULL);
    if (c->is_doomed ||
        (published < r->txn.first && is_pending(r, pgno, published) && !may_write(r, pgno, published))) {
        rc = careful_wait(r);
    }
    c->has_used_schema = c->has_used_schema || (pgno == 1 && !lock_retried_by_sqlite(r));
    c->trail[c->n_used++ % CAREFUL_TRAIL] = pgno;
    *page = NULL;
    return rc == SQLITE_OK ? get(pager, pgno, page, flags) : refuse_page(*r->pdb, rc);
}

/* ---- Events ---------------------------------------------------------------------------- */

void careful_watch(struct replicated *r)
{
    struct transaction *t = &r->txn;
    pager_getter **getter = pager_getter_of(r->exclusive);

    if (t->writer == WRITER_CAREFUL && r->write >= WRITE_CLUSTER && t->behind != 0 && *getter != get_page) {
        t->careful.n_pages = index_pages(&r->index);
        t->careful.get = *getter;
        *getter = get_page;
    }
}

/* After an I/O error, SQLite has put a function there that fails. */
void careful_end(struct replicated *r)
{
    pager_getter **getter = pager_getter_of(r->exclusive);

    if (getter != NULL && *getter == get_page) {
        *getter = r->txn.careful.get;
    }
    for (sqlite3_stmt *s = NULL; r->txn.careful.is_doomed && (s = sqlite3_next_stmt(*r->pdb, s)) != NULL;) {
        if (sqlite3_stmt_busy(s) && vdbe_result(s) == ROLLS_BACK) {
            vdbe_set_result(s, commit_code_interrupted(r, SQLITE_BUSY_SNAPSHOT));
        }
    }
}

/* The daemon is asked even if all is published, because it must have finished that commit before it takes ours. */
int careful_commit(struct replicated *r)
{
    struct transaction *t = &r->txn;
    struct baton *b = r->fence.baton;
    int rc;

    if (t->writer != WRITER_CAREFUL || !has_other_files(*r->pdb)) {
        return SQLITE_OK;
    }
    t->behind = b->commit_id;
    rc = careful_wait(r);
    if (rc == SQLITE_OK) {
        b->open = 0;
        t->writer = WRITER_ALONE;
        group_came(r);
    }
    return rc;
}
