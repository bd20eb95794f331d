/* The replica against SQLite itself.
 *
 * Test doubles:
 *
 * "double" is a VFS over the plain one that stands for the extension. It grants
 * WRITE without taking the real lock, refuses checkpoints and WAL restarts,
 * and holds the commit frame's header back until the transaction was collected.
 * It reports the moments `stage` names, at which a test may end the process, as
 * kill -9 does: nothing of it is cleaned up but what the kernel does.
 *
 * A daemon that is killed is ../crash/'s.
 *
 * The oracle: SQLite recovers a copy of the database and its WAL, without the
 * wal-index; what it serializes must hash to the position's checksum, and what
 * it recovered must equal what we published. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/format/entry_impl.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"
#include "tests/unit/effort.h"

/* ---- Fixture ------------------------------------------------------------------ */

struct fixture
{
    char root[256];
    char a[300];
    char b[300];
};

static void __attribute__((format(printf, 1, 2))) run(const char *format, ...)
{
    char command[2048];
    va_list ap;

    va_start(ap, format);
    vsnprintf(command, sizeof command, format, ap);
    va_end(ap);
    assert_int_equal(system(command), 0);
}

static int set_up(void **state)
{
    struct fixture *f = calloc(1, sizeof *f);
    const char *tmp = getenv("TMPDIR");

    snprintf(f->root, sizeof f->root, "%s/flotilla-replica-XXXXXX",
             tmp != NULL ? tmp : "/tmp");
    assert_non_null(mkdtemp(f->root));
    snprintf(f->a, sizeof f->a, "%s/a", f->root);
    snprintf(f->b, sizeof f->b, "%s/b", f->root);
    assert_int_equal(mkdir(f->a, 0700), 0);
    assert_int_equal(mkdir(f->b, 0700), 0);
    *state = f;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *f = *state;

    run("rm -rf '%s'", f->root);
    free(f);
    return 0;
}

/* ---- Helpers: random numbers, SQL ----------------------------------------------- */

static uint64_t seed = 1;

static uint32_t rnd(uint32_t n)
{
    seed = seed * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(seed >> 33) % n;
}

static int try_exec(sqlite3 *db, const char *sql)
{
    return sqlite3_exec(db, sql, NULL, NULL, NULL);
}

static void exec_ok(sqlite3 *db, const char *sql)
{
    int rc = try_exec(db, sql);

    if (rc != SQLITE_OK) {
        fail_msg("%s: %s (%d)", sql, sqlite3_errmsg(db), rc);
    }
}

static sqlite3_int64 query_int(sqlite3 *db, const char *sql)
{
    sqlite3_stmt *stmt;
    sqlite3_int64 v;

    assert_int_equal(sqlite3_prepare_v2(db, sql, -1, &stmt, NULL), SQLITE_OK);
    assert_int_equal(sqlite3_step(stmt), SQLITE_ROW);
    v = sqlite3_column_int64(stmt, 0);
    sqlite3_finalize(stmt);
    return v;
}

static sqlite3 *open_plain(const char *dir)
{
    char path[2048];
    sqlite3 *db;

    snprintf(path, sizeof path, "%s/app.db", dir);
    assert_int_equal(sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, "unix"),
                     SQLITE_OK);
    return db;
}

static void open_ok(struct replica *r, const char *dir)
{
    int rc = replica_open(r, dir, "app", 2000);

    if (rc != FLO_OK) {
        fail_msg("open: %s: %s", flo_strerror(rc), r->errmsg);
    }
}

/* ---- Helpers: the oracle ---------------------------------------------------------- */

static uint64_t image_checksum(const uint8_t *image, uint32_t n,
                               uint32_t page_size)
{
    uint64_t sum = 0;
    uint32_t i;

    for (i = 0; i < n; i++) {
        if (i + 1 != wal_lock_page(page_size)) {
            sum ^= page_hash(i + 1, image + (size_t)i * page_size, page_size);
        }
    }
    return sum;
}

/* What SQLite makes of a copy of the files: malloc'd, n bytes. */
static uint8_t *recovered_image(const char *dir, size_t *n,
                                struct wal_index_hdr *hdr)
{
    char command[9000];
    char copy[2000];
    sqlite3 *db;
    sqlite3_int64 bytes = 0;
    unsigned char *s;
    uint8_t *out;
    FILE *shm;

    snprintf(copy, sizeof copy, "%s/copy", dir);
    snprintf(command, sizeof command,
             "rm -rf '%s' && mkdir '%s' && cp '%s'/app.db '%s' && "
             "if [ -e '%s'/app.db-wal ]; then cp '%s'/app.db-wal '%s'; fi",
             copy, copy, dir, copy, dir, dir, copy);
    assert_int_equal(system(command), 0);
    db = open_plain(copy);
    assert_int_equal(query_int(db, "SELECT count(*) FROM "
                                   "pragma_integrity_check "
                                   "WHERE integrity_check <> 'ok'"),
                     0);
    snprintf(command, sizeof command, "%s/app.db-shm", copy);
    shm = fopen(command, "r");
    assert_non_null(shm);
    assert_int_equal(fread(hdr, sizeof *hdr, 1, shm), 1);
    fclose(shm);
    s = sqlite3_serialize(db, "main", &bytes, 0);
    assert_non_null(s);
    out = malloc((size_t)bytes);
    memcpy(out, s, (size_t)bytes);
    *n = (size_t)bytes;
    sqlite3_free(s);
    sqlite3_close(db);
    return out;
}

static void check_hashes(const struct replica *r, const uint8_t *image)
{
    const uint64_t *hashes = replica_hashes(r);
    uint32_t i;

    for (i = 0; i < r->n_pages; i++) {
        assert_true(hashes[i] == page_hash(i + 1,
                                           image + (size_t)i * r->page_size,
                                           r->page_size));
    }
}

/* The caller frees what it returns. */
static uint8_t *check_oracle(struct replica *r, const char *dir)
{
    struct wal_index_hdr hdr;
    size_t n;
    uint8_t *image = recovered_image(dir, &n, &hdr);

    assert_int_equal(r->state, REPLICA_GOOD);
    assert_int_equal(n, (size_t)r->n_pages * r->page_size);
    assert_true(image_checksum(image, r->n_pages, r->page_size) ==
                r->position.checksum);
    check_hashes(r, image);
    assert_int_equal(hdr.mx_frame, r->wal_frames);
    if (r->wal_frames > 0) {
        assert_int_equal(hdr.n_page, r->n_pages);
        assert_memory_equal(hdr.salt, r->impl->hdr.salt, 8);
        assert_memory_equal(hdr.frame_cksum, r->impl->hdr.frame_cksum, 8);
    }
    return image;
}

static void check_good(struct replica *r, const char *dir)
{
    free(check_oracle(r, dir));
}

static void check_same(struct replica *a, const char *dir_a, struct replica *b,
                       const char *dir_b)
{
    uint8_t *x = check_oracle(a, dir_a);
    uint8_t *y = check_oracle(b, dir_b);

    assert_true(position_equal(a->position, b->position));
    assert_int_equal(a->n_pages, b->n_pages);
    assert_memory_equal(x, y, (size_t)a->n_pages * a->page_size);
    free(x);
    free(y);
}

/* ---- Helpers: the client's VFS ------------------------------------------------------- */

enum stage {
    STAGE_NONE,      /* it lives */
    STAGE_DATA,      /* the last frame's page is written, not its header */
    STAGE_COMMITTED, /* raft has committed */
    STAGE_HEADER,    /* the last frame's header is written */
    STAGE_TORN,      /* one copy of the wal-index header is stored */
    STAGE_PUBLISHED  /* both are */
};

/* What the double asks: may this transaction be committed? */
struct commit_request
{
    uint32_t last_frame;
    uint32_t n_pages;
    uint8_t header[24];
};

static struct
{
    int (*commit)(const struct commit_request *q); /* 0: committed */
    void (*locked)(void);
    void (*unlocked)(void);
    enum stage die_at;
    bool leaves;    /* it does not ask, but leaves its transactions to be published */
    struct left
    {
        uint64_t commit_id;
        uint32_t last_frame;
        uint64_t checksum; /* of the database as SQLite read it afterwards */
    } left[COMMIT_BATCH_MAX];
    unsigned n_left;
    bool committed; /* in this transaction */
    bool held;
    sqlite3_int64 held_at;
    uint8_t header[24];
} client;

struct double_file
{
    sqlite3_file base;
    sqlite3_file *real;
    bool is_wal;
};

static sqlite3_vfs *real_vfs;
static sqlite3_io_methods double_methods;
static sqlite3_vfs double_vfs;

#define REAL(f) (((struct double_file *)(f))->real)

static void pass_stage(enum stage stage)
{
    if (client.die_at == stage) {
        _exit(0);
    }
}

static int d_close(sqlite3_file *f)
{
    return REAL(f)->pMethods->xClose(REAL(f));
}
static int d_read(sqlite3_file *f, void *p, int n, sqlite3_int64 at)
{
    return REAL(f)->pMethods->xRead(REAL(f), p, n, at);
}
static int d_truncate(sqlite3_file *f, sqlite3_int64 n)
{
    return REAL(f)->pMethods->xTruncate(REAL(f), n);
}
static int d_sync(sqlite3_file *f, int flags)
{
    return REAL(f)->pMethods->xSync(REAL(f), flags);
}
static int d_size(sqlite3_file *f, sqlite3_int64 *n)
{
    return REAL(f)->pMethods->xFileSize(REAL(f), n);
}
static int d_lock(sqlite3_file *f, int level)
{
    return REAL(f)->pMethods->xLock(REAL(f), level);
}
static int d_unlock(sqlite3_file *f, int level)
{
    return REAL(f)->pMethods->xUnlock(REAL(f), level);
}
static int d_reserved(sqlite3_file *f, int *out)
{
    return REAL(f)->pMethods->xCheckReservedLock(REAL(f), out);
}
static int d_control(sqlite3_file *f, int op, void *arg)
{
    return REAL(f)->pMethods->xFileControl(REAL(f), op, arg);
}
static int d_sector(sqlite3_file *f)
{
    return REAL(f)->pMethods->xSectorSize(REAL(f));
}
static int d_traits(sqlite3_file *f)
{
    return REAL(f)->pMethods->xDeviceCharacteristics(REAL(f));
}
static int d_map(sqlite3_file *f, int i, int n, int extend, void volatile **p)
{
    return REAL(f)->pMethods->xShmMap(REAL(f), i, n, extend, p);
}
static int d_unmap(sqlite3_file *f, int delete_it)
{
    return REAL(f)->pMethods->xShmUnmap(REAL(f), delete_it);
}

static int double_shm_lock(sqlite3_file *f, int first, int n, int flags)
{
    bool lock = (flags & SQLITE_SHM_LOCK) != 0;

    if (first == WAL_LOCK_WRITE && n == 1) {
        if (lock) {
            client.committed = client.held = false;
            client.locked();
        } else {
            if (client.committed) {
                pass_stage(STAGE_PUBLISHED);
            }
            client.unlocked();
        }
        return SQLITE_OK;
    }
    if (lock && (first == WAL_LOCK_CHECKPOINT || n == 4)) {
        return SQLITE_BUSY;
    }
    return REAL(f)->pMethods->xShmLock(REAL(f), first, n, flags);
}

static void double_barrier(sqlite3_file *f)
{
    REAL(f)->pMethods->xShmBarrier(REAL(f));
    if (client.committed) {
        pass_stage(STAGE_TORN);
    }
}

static int double_leave(sqlite3_file *f, uint32_t last_frame)
{
    struct left *left = &client.left[client.n_left++];

    left->last_frame = last_frame;
    left->commit_id = 0x1122334455667700u + client.n_left;
    memcpy(client.header + 8, &left->commit_id, sizeof left->commit_id);
    return REAL(f)->pMethods->xWrite(REAL(f), client.header, 24, client.held_at);
}

static int double_commit(sqlite3_file *f, int page_size)
{
    struct commit_request q = {.n_pages = load_u32_be(client.header + 4)};

    client.held = false;
    q.last_frame =
        (uint32_t)((client.held_at - WAL_HEADER_BYTES) / (page_size + 24) + 1);
    memcpy(q.header, client.header, sizeof q.header);
    if (client.leaves) {
        return double_leave(f, q.last_frame);
    }
    pass_stage(STAGE_DATA);
    if (client.commit(&q) != 0) {
        return SQLITE_BUSY;
    }
    client.committed = true;
    pass_stage(STAGE_COMMITTED);
    if (REAL(f)->pMethods->xWrite(REAL(f), client.header, 24,
                                  client.held_at) != SQLITE_OK) {
        return SQLITE_IOERR_WRITE;
    }
    pass_stage(STAGE_HEADER);
    return SQLITE_OK;
}

static int double_write(sqlite3_file *f, const void *p, int n, sqlite3_int64 at)
{
    bool is_wal = ((struct double_file *)f)->is_wal;
    int rc;

    if (is_wal && n == 24 && !client.committed &&
        load_u32_be((const uint8_t *)p + 4) != 0) {
        memcpy(client.header, p, 24);
        client.held = true;
        client.held_at = at;
        return SQLITE_OK;
    }
    rc = REAL(f)->pMethods->xWrite(REAL(f), p, n, at);
    if (rc == SQLITE_OK && is_wal && client.held &&
        at == client.held_at + 24) {
        rc = double_commit(f, n);
    }
    return rc;
}

static int double_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *file,
                       int flags, int *out)
{
    struct double_file *f = (struct double_file *)file;
    int rc;

    (void)vfs;
    f->real = (sqlite3_file *)(f + 1);
    f->is_wal = (flags & SQLITE_OPEN_WAL) != 0;
    rc = real_vfs->xOpen(real_vfs, name, f->real, flags, out);
    f->base.pMethods = rc == SQLITE_OK ? &double_methods : NULL;
    return rc;
}

static void register_double(void)
{
    real_vfs = sqlite3_vfs_find("unix");
    double_methods = (sqlite3_io_methods){.iVersion = 2,
                                          .xClose = d_close,
                                          .xRead = d_read,
                                          .xWrite = double_write,
                                          .xTruncate = d_truncate,
                                          .xSync = d_sync,
                                          .xFileSize = d_size,
                                          .xLock = d_lock,
                                          .xUnlock = d_unlock,
                                          .xCheckReservedLock = d_reserved,
                                          .xFileControl = d_control,
                                          .xSectorSize = d_sector,
                                          .xDeviceCharacteristics = d_traits,
                                          .xShmMap = d_map,
                                          .xShmLock = double_shm_lock,
                                          .xShmBarrier = double_barrier,
                                          .xShmUnmap = d_unmap};
    double_vfs = *real_vfs;
    double_vfs.szOsFile = (int)sizeof(struct double_file) + real_vfs->szOsFile;
    double_vfs.zName = "double";
    double_vfs.xOpen = double_open;
    sqlite3_vfs_register(&double_vfs, 0);
}

static sqlite3 *open_client(const char *dir)
{
    char path[2048];
    sqlite3 *db;

    snprintf(path, sizeof path, "%s/app.db", dir);
    assert_int_equal(
        sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, "double"), SQLITE_OK);
    sqlite3_busy_timeout(db, 1000);
    return db;
}

/* ---- Helpers: a cluster of two in one process ------------------------------------------ */

/* A is the client's node, B follows. "Raft" commits at once, unless refused. */
static struct
{
    struct replica a;
    struct replica b;
    struct txn_builder txn;
    bool has_txn;
    bool refuse;
    int collect; /* what replica_collect has to answer */
    unsigned commits;
    const char *dir; /* a's */
    enum { BY_ITSELF, BESIDE, AWAY } collector; /* who reads the frames */
    bool hangs; /* a's owner does nothing */
    bool told_before; /* but reads the frames, and falls asleep then */
    struct commit_request asked; /* last: what it finds when it wakes */
} pair;

static void apply_records(struct replica *r, const struct txn_builder *txn)
{
    size_t i;

    for (i = 0; i < txn->n_records; i++) {
        struct record rec;
        int rc;
        assert_int_equal(record_decode(txn->records[i].data,
                                       txn->records[i].len, &rec),
                         FLO_OK);
        rc = replica_apply(r, &rec);
        if (rc != FLO_OK) {
            fail_msg("apply: %s: %s", flo_strerror(rc), r->errmsg);
        }
    }
}

static void pair_locked(void)
{
    assert_int_equal(replica_give_fence(&pair.a, 7), FLO_OK);
}

static int collect_from(struct replica *r, const struct commit_request *q,
                        struct txn_builder *txn)
{
    return replica_collect(r, q->last_frame, q->n_pages, q->header, 42, 1,
                           64 << 20, txn);
}

static void assert_same_records(const struct txn_builder *x,
                                const struct txn_builder *y)
{
    assert_int_equal(x->n_records, y->n_records);
    for (size_t i = 0; i < x->n_records; i++) {
        assert_int_equal(x->records[i].len, y->records[i].len);
        assert_memory_equal(x->records[i].data, y->records[i].data,
                            x->records[i].len);
    }
}

/* Somebody else reads them while the owner does nothing; the owner then finds just
 * the same. */
static int collect_beside(const struct commit_request *q)
{
    struct txn_builder txn;
    struct replica beside;
    int rc;

    assert_int_equal(replica_open_beside(&beside, pair.dir, "app",
                                         pair.a.position.txid + 1),
                     FLO_MISMATCH);
    rc = replica_open_beside(&beside, pair.dir, "app", pair.a.position.txid);
    if (rc != FLO_OK) {
        fail_msg("beside: %s: %s", flo_strerror(rc), beside.errmsg);
    }
    assert_true(position_equal(beside.position, pair.a.position));
    assert_int_equal(collect_from(&beside, q, &txn), FLO_OK);
    replica_close(&beside);
    rc = collect_from(&pair.a, q, &pair.txn);
    assert_same_records(&txn, &pair.txn);
    txn_builder_close(&txn);
    return rc;
}

/* The owner hears of the COMMIT when the client has published it. */
static int collect_for_sleeper(const struct commit_request *q)
{
    struct replica beside;
    int rc;

    if (pair.told_before) {
        assert_int_equal(collect_from(&pair.a, q, &pair.txn), FLO_OK);
        txn_builder_close(&pair.txn);
    }
    assert_int_equal(replica_open_beside(&beside, pair.dir, "app",
                                         pair.a.position.txid),
                     FLO_OK);
    rc = collect_from(&beside, q, &pair.txn);
    replica_close(&beside);
    return rc;
}

/* The owner died; somebody opens the files under the client's fence. */
static int collect_away(const struct commit_request *q)
{
    struct position before = pair.a.position;

    replica_close(&pair.a);
    assert_int_equal(replica_open_away(&pair.a, pair.dir, "app", 0), FLO_OK);
    assert_int_equal(pair.a.state, REPLICA_GOOD);
    assert_true(position_equal(pair.a.position, before));
    return collect_from(&pair.a, q, &pair.txn);
}

static int pair_commit(const struct commit_request *q)
{
    int rc = pair.hangs ? collect_for_sleeper(q)
             : pair.collector == BESIDE ? collect_beside(q)
             : pair.collector == AWAY ? collect_away(q)
                                      : collect_from(&pair.a, q, &pair.txn);

    pair.asked = *q;
    if (rc != pair.collect) {
        fail_msg("collect: %s: %s", flo_strerror(rc), pair.a.errmsg);
    }
    if (pair.refuse || rc != FLO_OK) {
        txn_builder_close(&pair.txn);
        return 1;
    }
    apply_records(&pair.b, &pair.txn);
    pair.has_txn = true;
    pair.commits++;
    return 0;
}

static void pair_unlocked(void)
{
    if (pair.a.has_fence || pair.hangs) {
        return;
    }
    assert_int_equal(replica_take_fence(&pair.a), FLO_OK);
    if (pair.has_txn) {
        int rc = replica_settle(&pair.a, &pair.txn);
        if (rc != FLO_OK) {
            fail_msg("settle: %s: %s", flo_strerror(rc), pair.a.errmsg);
        }
        txn_builder_close(&pair.txn);
        pair.has_txn = false;
    }
}

static void first_transaction(struct replica *r, struct replica *other,
                              uint32_t page_size, int auto_vacuum)
{
    struct txn_builder b;

    assert_int_equal(
        replica_make_first(r, page_size, auto_vacuum, 9, 1, &b), FLO_OK);
    apply_records(r, &b);
    if (other != NULL) {
        apply_records(other, &b);
    }
    txn_builder_close(&b);
}

static void pair_open(struct fixture *f, uint32_t page_size, int auto_vacuum)
{
    memset(&pair, 0, sizeof pair);
    memset(&client, 0, sizeof client);
    client.commit = pair_commit;
    client.locked = pair_locked;
    client.unlocked = pair_unlocked;
    pair.dir = f->a;
    open_ok(&pair.a, f->a);
    open_ok(&pair.b, f->b);
    first_transaction(&pair.a, &pair.b, page_size, auto_vacuum);
}

static void pair_close(void)
{
    replica_close(&pair.a);
    replica_close(&pair.b);
}

/* ---- Helpers: a workload ------------------------------------------------------------------ */

static void random_statement(sqlite3 *db)
{
    char sql[256];

    switch (rnd(12)) {
        case 0:
            snprintf(sql, sizeof sql, "CREATE TABLE IF NOT EXISTS t%u(a, b)",
                     rnd(4));
            break;
        case 1:
            snprintf(sql, sizeof sql, "DROP TABLE IF EXISTS t%u", rnd(4));
            break;
        case 2:
            snprintf(sql, sizeof sql, "DELETE FROM main_t WHERE id %% %u = 0",
                     2 + rnd(5));
            break;
        case 3:
            snprintf(sql, sizeof sql,
                     "UPDATE main_t SET v = randomblob(%u) WHERE id %% %u = 1",
                     rnd(3000), 1 + rnd(4));
            break;
        case 4:
            snprintf(sql, sizeof sql, "PRAGMA incremental_vacuum(%u)", rnd(9));
            break;
        case 5:
            snprintf(sql, sizeof sql,
                     "CREATE INDEX IF NOT EXISTS i%u ON main_t(v)", rnd(2));
            break;
        case 6:
            snprintf(sql, sizeof sql, "DROP INDEX IF EXISTS i%u", rnd(2));
            break;
        default:
            snprintf(sql, sizeof sql,
                     "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x+1 "
                     "FROM c WHERE x<%u) INSERT INTO main_t(v) SELECT "
                     "randomblob(abs(random()) %% %u) FROM c",
                     1 + rnd(60), 1 + rnd(4000));
    }
    exec_ok(db, sql);
}

static void random_transaction(sqlite3 *db)
{
    uint32_t n = 1 + rnd(4);
    bool rollback_to = rnd(5) == 0;
    uint32_t i;

    if (rnd(12) == 0) {
        exec_ok(db, "VACUUM");
        return;
    }
    exec_ok(db, "BEGIN IMMEDIATE");
    for (i = 0; i < n; i++) {
        random_statement(db);
        if (rollback_to && i == 0) {
            exec_ok(db, "SAVEPOINT s");
        }
    }
    if (rollback_to) {
        exec_ok(db, "ROLLBACK TO s");
        random_statement(db);
    }
    exec_ok(db, rnd(8) == 0 ? "ROLLBACK" : "COMMIT");
}

static void housekeeping(struct replica *r)
{
    bool done;

    switch (rnd(6)) {
        case 0:
            assert_int_equal(replica_checkpoint(r, &done), FLO_OK);
            break;
        case 1: {
            int rc;
            assert_int_equal(replica_checkpoint(r, &done), FLO_OK);
            r->reuses_wal = rnd(4) != 0;
            rc = replica_restart_wal(r);
            assert_true(rc == FLO_OK || rc == FLO_BUSY);
            break;
        }
        case 2:
            assert_int_equal(replica_sync(r), FLO_OK);
            break;
        default:
            break;
    }
}

/* ---- Tests: two replicas --------------------------------------------------------------------- */

static void churn(struct fixture *f, uint32_t page_size, int auto_vacuum,
                  int rounds)
{
    sqlite3 *db;
    int i;

    seed = page_size * 31 + (uint32_t)auto_vacuum;
    pair_open(f, page_size, auto_vacuum);
    db = open_client(f->a);
    exec_ok(db, "PRAGMA cache_size=10; PRAGMA cache_spill=5");
    exec_ok(db, "CREATE TABLE main_t(id INTEGER PRIMARY KEY, v)");
    for (i = 0; i < rounds; i++) {
        random_transaction(db);
        housekeeping(&pair.a);
        housekeeping(&pair.b);
        if (i % 5 == 0) {
            check_same(&pair.a, f->a, &pair.b, f->b);
        }
        if (i % 13 == 12) {
            struct position p = pair.b.position;
            replica_close(&pair.b);
            open_ok(&pair.b, f->b);
            assert_true(position_equal(p, pair.b.position));
        }
    }
    assert_int_equal(pair.a.position.txid, pair.commits + 1);
    check_same(&pair.a, f->a, &pair.b, f->b);
    sqlite3_close(db);
    pair_close();
}

/* Whatever a client writes, both replicas hold the same bytes, and SQLite
 * recovers them from the files. */
static void test_churn(void **state)
{
    static const uint32_t sizes[] = {512, 1024, 4096, 16384, 65536};
    struct fixture *f = *state;
    size_t i;
    int av;

    for (i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
        for (av = 0; av <= 2; av++) {
            run("rm -f '%s'/app*", f->a);
            run("rm -f '%s'/app*", f->b);
            churn(f, sizes[i], av, sizes[i] > 4096 ? ROUNDS(28) : ROUNDS(60));
        }
    }
}

/* A transaction that raft refuses leaves nothing behind, and the next one is
 * committed as if it had never been. */
static void test_refused(void **state)
{
    struct fixture *f = *state;
    struct position before;
    sqlite3 *db;

    pair_open(f, 4096, 0);
    db = open_client(f->a);
    exec_ok(db, "CREATE TABLE t(x); INSERT INTO t VALUES(1)");
    before = pair.a.position;
    pair.refuse = true;
    assert_int_equal(try_exec(db, "INSERT INTO t VALUES(randomblob(20000))") &
                         0xff,
                     SQLITE_BUSY);
    pair.refuse = false;
    assert_true(position_equal(before, pair.a.position));
    check_same(&pair.a, f->a, &pair.b, f->b);
    check_good(&pair.b, f->b);
    exec_ok(db, "INSERT INTO t VALUES(2)");
    assert_int_equal(query_int(db, "SELECT sum(x) FROM t"), 3);
    check_same(&pair.a, f->a, &pair.b, f->b);
    sqlite3_close(db);
    pair_close();
}

/* VACUUM writes all pages. The other replica writes only those that differ, and the last. */
static void test_unchanged_pages_get_no_frames(void **state)
{
    struct fixture *f = *state;
    uint32_t before;
    sqlite3 *db;

    pair_open(f, 1024, 0);
    db = open_client(f->a);
    exec_ok(db, "CREATE TABLE t AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 200) "
                "SELECT randomblob(900) AS x FROM n; VACUUM");
    before = pair.b.wal_frames;
    exec_ok(db, "VACUUM");
    assert_in_range(pair.b.wal_frames - before, 1, 10);
    check_same(&pair.a, f->a, &pair.b, f->b);
    check_good(&pair.b, f->b);
    sqlite3_close(db);
    pair_close();
}

/* ---- Tests: transactions that clients leave ------------------------------------------------- */

static void left_locked(void)
{
    if (pair.a.has_fence) {
        assert_int_equal(replica_give_fence(&pair.a, 7), FLO_OK);
    }
}

static void left_unlocked(void)
{
}

static struct wal_index_hdr published(struct replica *r)
{
    struct wal_index_hdr h;
    wal_region *index;

    assert_int_equal(shm_region(r->impl->dbf, 0, false, &index), FLO_OK);
    assert_true(wal_index_read(index, &h));
    return h;
}

/* SQLite recovers what was committed, and nothing that is only left. */
static void assert_left_is_not_recovered(const struct fixture *f)
{
    struct wal_index_hdr h;
    size_t n;
    uint8_t *image = recovered_image(f->a, &n, &h);

    assert_int_equal(n, (size_t)pair.a.n_pages * pair.a.page_size);
    assert_true(image_checksum(image, pair.a.n_pages, pair.a.page_size) ==
                pair.a.position.checksum);
    free(image);
}

/* As if a publisher had been killed after it wrote the last transaction's salt. */
static void assert_half_published_is_not_found(unsigned last)
{
    sqlite3_file *wal = pair.a.impl->walf;
    int64_t at = wal_frame_offset(client.left[last].last_frame, pair.a.page_size) + 8;
    struct replica_pending found;
    uint8_t salt[8];

    assert_int_equal(wal->pMethods->xRead(wal, salt, sizeof salt, 16), SQLITE_OK);
    assert_int_equal(wal->pMethods->xWrite(wal, salt, sizeof salt, at), SQLITE_OK);
    assert_int_equal(replica_find_pending(&pair.a, &found), FLO_NOTFOUND);
    assert_int_equal(wal->pMethods->xWrite(wal, &client.left[last].commit_id, 8, at), SQLITE_OK);
}

/* As if the last one were lost, and those before it had been rerun with the same pages. */
static void assert_baton_ends_the_search(unsigned n)
{
    struct baton *b = replica_baton(&pair.a);
    struct replica_pending found;

    b->shared = 1;
    b->txid = pair.a.position.txid + n;
    assert_int_equal(replica_find_pending(&pair.a, &found), FLO_OK);
    assert_int_equal(found.batch.n, n);
    b->shared = 0;
}

/* As a follower does it. */
static void apply_merged(struct replica *r, const struct txn_builder *b)
{
    struct wire_blob records[COMMIT_BATCH_MAX];

    for (size_t i = 0; i < b->n_records; i++) {
        records[i] = (struct wire_blob){b->records[i].data, (uint32_t)b->records[i].len};
    }
    for (size_t i = 0, n; i < b->n_records; i += n) {
        assert_int_equal(replica_apply_merged(r, records + i, b->n_records - i, &n), FLO_OK);
        if (n == 0) {
            apply_records(r, &(struct txn_builder){.records = b->records + i, .n_records = 1});
            n = 1;
        }
    }
}

/* Commits one group of the transactions from left[first] on, and returns how many it has. */
static unsigned commit_group(unsigned first)
{
    const struct left *left = &client.left[first];
    uint32_t last_frame = client.left[client.n_left - 1].last_frame;
    struct commit_batch batch;
    struct txn_builder b;

    assert_int_equal(replica_collect_pending(&pair.a, &last_frame, 1, 64 << 20, &b, &batch), FLO_OK);
    assert_int_equal(batch.txid, pair.a.position.txid + 1);
    assert_int_equal(last_frame, left[batch.n - 1].last_frame);
    assert_true(batch.n == 1 || (b.n_records == batch.n && b.bytes < WIRE_BODY_MAX * 3 / 4));
    for (unsigned i = 0; i < batch.n; i++) {
        struct record rec;

        assert_int_equal(record_decode(b.records[i].data, b.records[i].len, &rec), FLO_OK);
        assert_true(rec.commit_id == left[i].commit_id && batch.ids[i] == left[i].commit_id);
        assert_true(rec.after == left[i].checksum && rec.n_images > 0);
    }
    (rnd(2) == 0 ? apply_records : apply_merged)(&pair.b, &b);
    if (rnd(4) == 0) { /* as a guest that has found them in the log */
        assert_int_equal(replica_collect_committed(&pair.a, last_frame), FLO_OK);
    }
    assert_int_equal(replica_publish_pending(&pair.a), FLO_OK);
    txn_builder_close(&b);
    return batch.n;
}

/* As the daemon does it; or, with the files opened anew, whoever finds it dead. */
static void commit_left(struct fixture *f, bool away)
{
    uint64_t txid = pair.a.position.txid;
    struct wal_index_hdr as_sqlite_made_it = published(&pair.a);
    struct wal_index_hdr h;
    unsigned n = client.n_left;

    assert_left_is_not_recovered(f);
    if (away) {
        struct replica_pending found;
        h = pair.a.impl->hdr; /* nobody has seen more than this yet */
        assert_int_equal(replica_publish(&pair.a, &h), FLO_OK);
        replica_close(&pair.a);
        assert_int_equal(replica_open_away(&pair.a, f->a, "app", 0), FLO_OK);
        assert_int_equal(replica_find_pending(&pair.a, &found), FLO_OK);
        assert_int_equal(found.batch.n, n);
        for (unsigned i = 0; i < n; i++) {
            assert_int_equal(found.last_frames[i], client.left[i].last_frame);
            assert_true(found.batch.ids[i] == client.left[i].commit_id);
        }
        if (n > 1) {
            assert_half_published_is_not_found(n - 1);
            assert_baton_ends_the_search(n - 1);
        }
    }
    for (unsigned i = 0; i < n;) {
        i += commit_group(i);
    }
    assert_int_equal(pair.a.position.txid, txid + n);
    h = published(&pair.a);
    assert_true(wal_index_equal(&h, &as_sqlite_made_it));
    assert_int_equal(replica_take_fence(&pair.a), FLO_OK);
    assert_int_equal(replica_check_foreign(&pair.a), FLO_OK);
    client.n_left = 0;
}

static sqlite3 *open_leaving(struct fixture *f, uint32_t page_size, int auto_vacuum)
{
    sqlite3 *db;

    pair_open(f, page_size, auto_vacuum);
    db = open_client(f->a);
    exec_ok(db, "CREATE TABLE main_t(id INTEGER PRIMARY KEY, v)");
    client.locked = left_locked;
    client.unlocked = left_unlocked;
    client.leaves = true;
    return db;
}

static void leave(sqlite3 *db, const char *sql)
{
    sqlite3_int64 bytes;
    uint8_t *image;

    exec_ok(db, sql);
    image = sqlite3_serialize(db, "main", &bytes, 0);
    assert_non_null(image);
    if (client.n_left > 0) {
        client.left[client.n_left - 1].checksum =
            image_checksum(image, (uint32_t)(bytes / pair.a.page_size), pair.a.page_size);
    }
    sqlite3_free(image);
}

/* With auto_vacuum, the database shrinks and grows within a group. */
static void check_left(struct fixture *f, bool away)
{
    static const char *const sql[] = {"UPDATE main_t SET v = randomblob(900) WHERE id % 3 = 1",
                                      "DELETE FROM main_t WHERE id % 4 = 2 OR length(v) > 5000",
                                      "INSERT INTO main_t(v) VALUES(randomblob(20000))",
                                      "INSERT INTO main_t(v) VALUES(randomblob(2000))",
                                      "INSERT INTO main_t(v) VALUES(1)"};
    sqlite3 *db = open_leaving(f, 4096, 1);

    for (int i = 0; i < ROUNDS(40); i++) {
        for (unsigned n = 1 + rnd(8); n > 0; n--) {
            leave(db, sql[rnd(sizeof sql / sizeof *sql)]);
        }
        if (client.n_left > 0) {
            commit_left(f, away);
            check_same(&pair.a, f->a, &pair.b, f->b);
        }
        housekeeping(&pair.a);
        housekeeping(&pair.b);
    }
    sqlite3_close(db);
    pair_close();
}

/* They are committed together, each with its own pages and checksum; what readers see then is
 * what SQLite made of the last one. */
static void test_left(void **state)
{
    check_left(*state, false);
}

static void test_left_without_daemon(void **state)
{
    check_left(*state, true);
}

/* The commits of an earlier WAL have no salt of this one, like pending transactions. */
static void test_old_frames_are_not_pending(void **state)
{
    struct fixture *f = *state;
    sqlite3 *db = open_leaving(f, 4096, 0);
    sqlite3_file *wal = pair.a.impl->walf;
    uint8_t second[WAL_FRAME_HEADER];
    struct replica_pending found;
    struct commit_batch batch;
    struct txn_builder b;
    bool done;

    pair.a.reuses_wal = true;
    for (int n = 8; n > 0; n /= 2) {
        assert_int_equal(replica_checkpoint(&pair.a, &done), FLO_OK);
        assert_int_equal(replica_restart_wal(&pair.a), FLO_OK);
        assert_int_equal(replica_find_pending(&pair.a, &found), FLO_NOTFOUND);
        for (int i = 0; i < n; i++) {
            leave(db, "INSERT INTO main_t(v) VALUES(1)");
        }
        commit_left(f, false);
        if (n == 2) { /* taking the fence back erases it */
            assert_int_equal(replica_read_wal(&pair.a, second, sizeof second, wal_frame_offset(2, 4096)), FLO_OK);
        }
    }
    assert_false(replica_wal_is_foreign(pair.a.impl));
    assert_int_equal(replica_give_fence(&pair.a, 8), FLO_OK);
    assert_int_equal(wal->pMethods->xWrite(wal, second, sizeof second, wal_frame_offset(2, 4096)), SQLITE_OK);
    assert_int_equal(replica_find_pending(&pair.a, &found), FLO_NOTFOUND);
    assert_int_equal(replica_collect_pending(&pair.a, &(uint32_t){2}, 1, 64 << 20, &b, &batch),
                     FLO_CORRUPT);
    txn_builder_close(&b);
    assert_int_equal(replica_take_fence(&pair.a), FLO_OK);
    check_same(&pair.a, f->a, &pair.b, f->b);
    sqlite3_close(db);
    pair_close();
}

/* Transactions that do not fit into one message become several groups. One that needs two records
 * goes alone, whether or not its pages exceed 1 MiB. */
static void test_left_too_large_for_one_group(void **state)
{
    static const int sizes[] = {9, 1025000, 1025000, 9, 1500000, 800000, 800000, 800000};
    struct fixture *f = *state;
    sqlite3 *db = open_leaving(f, 512, 0);

    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++) {
        char sql[80];

        snprintf(sql, sizeof sql, "INSERT INTO main_t(v) VALUES(randomblob(%d))", sizes[i]);
        leave(db, sql);
    }
    commit_left(f, false);
    check_same(&pair.a, f->a, &pair.b, f->b);
    sqlite3_close(db);
    pair_close();
}

/* A follower writes a group's page once, but not if a checksum inside the group is wrong. */
static void test_left_are_merged_and_verified(void **state)
{
    sqlite3 *db = open_leaving(*state, 4096, 0);
    uint32_t frames = pair.b.wal_frames;
    struct wire_blob records[2];
    struct commit_batch batch;
    struct txn_builder b;
    size_t body = RECORD_HEADER + pad8(strlen(pair.a.name)), n;

    leave(db, "INSERT INTO main_t(v) VALUES(1)");
    leave(db, "INSERT INTO main_t(v) VALUES(2)");
    assert_int_equal(replica_collect_pending(&pair.a, &client.left[1].last_frame, 1, 1 << 20, &b, &batch),
                     FLO_OK);
    assert_int_equal(batch.n, 2);
    for (int i = 0; i < 2; i++) {
        records[i] = (struct wire_blob){b.records[i].data, (uint32_t)b.records[i].len};
    }
    for (unsigned is_right = 0; is_right < 2; is_right++) {
        b.records[0].data[body + AT_AFTER] ^= 1;
        assert_int_equal(replica_apply_merged(&pair.b, records, 2, &n), FLO_OK);
        assert_int_equal(n, 2 * is_right);
        assert_int_equal(pair.b.wal_frames, frames + is_right);
    }
    txn_builder_close(&b);
    sqlite3_close(db);
    pair_close();
}

/* ---- Helpers: a recorded chain of transactions ------------------------------------------------ */

#define CHAIN_MAX 24

static struct
{
    struct txn_builder txn[CHAIN_MAX];
    struct position pos[CHAIN_MAX + 1]; /* pos[i]: after i transactions */
    unsigned n;
} chain;

static int chain_commit(const struct commit_request *q)
{
    struct txn_builder b;

    assert_true(chain.n < CHAIN_MAX);
    assert_int_equal(pair_commit(q), 0);
    assert_int_equal(replica_collect(&pair.a, q->last_frame, q->n_pages,
                                     q->header, 42, 1, 64 << 20, &b),
                     FLO_OK);
    chain.txn[chain.n++] = b;
    chain.pos[chain.n] = (struct position){b.head.txid, b.head.after};
    return 0;
}

/* Grows, rewrites, shrinks, grows again. */
static void record_chain(struct fixture *f, uint32_t page_size)
{
    static const char *const sql[] = {
        "CREATE TABLE t(id INTEGER PRIMARY KEY, v)",
        "INSERT INTO t(v) WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT "
        "x+1 FROM c WHERE x<20) SELECT randomblob(700) FROM c",
        "UPDATE t SET v = randomblob(600) WHERE id % 3 = 0",
        "DELETE FROM t WHERE id > 4",
        "VACUUM",
        "INSERT INTO t(v) WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT "
        "x+1 FROM c WHERE x<12) SELECT randomblob(900) FROM c",
        "UPDATE t SET v = 'x' WHERE id = 2"};
    sqlite3 *db;
    size_t i;

    memset(&chain, 0, sizeof chain);
    memset(&pair, 0, sizeof pair);
    memset(&client, 0, sizeof client);
    client.commit = chain_commit;
    client.locked = pair_locked;
    client.unlocked = pair_unlocked;
    open_ok(&pair.a, f->a);
    open_ok(&pair.b, f->b);
    assert_int_equal(
        replica_make_first(&pair.a, page_size, 0, 9, 1, &chain.txn[0]),
        FLO_OK);
    chain.n = 1;
    chain.pos[1] = (struct position){1, chain.txn[0].head.after};
    apply_records(&pair.a, &chain.txn[0]);
    apply_records(&pair.b, &chain.txn[0]);
    db = open_client(f->a);
    for (i = 0; i < sizeof sql / sizeof sql[0]; i++) {
        exec_ok(db, sql[i]);
    }
    sqlite3_close(db);
    pair_close();
}

static void forget_chain(void)
{
    unsigned i;

    for (i = 0; i < chain.n; i++) {
        txn_builder_close(&chain.txn[i]);
    }
    chain.n = 0;
}

static void apply_chain(struct replica *r, unsigned from, unsigned to)
{
    for (; from < to; from++) {
        apply_records(r, &chain.txn[from]);
    }
}

/* ---- Helpers: a client in a process of its own ---------------------------------------------------------- */

static int wait_status(pid_t pid)
{
    int status;

    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFEXITED(status));
    return WEXITSTATUS(status);
}

static int to_daemon;
static int from_daemon;
static const char *fence_path;
static struct fence client_fence;

static int remote_commit(const struct commit_request *q)
{
    char answer;

    if (write(to_daemon, q, sizeof *q) != (ssize_t)sizeof *q ||
        read(from_daemon, &answer, 1) != 1) {
        _exit(9);
    }
    return answer;
}

static void remote_locked(void)
{
    uint64_t grant;

    if (fence_open(&client_fence, fence_path, 0) != FLO_OK ||
        fence_try_lock(&client_fence) != FLO_OK ||
        fence_get(&client_fence, &grant) != FLO_OK || grant != 7) {
        _exit(8);
    }
}

static void remote_unlocked(void)
{
    fence_close(&client_fence);
}

static void remote_client(const char *dir, const char *sql, enum stage die_at)
{
    static char path[2048];
    sqlite3 *db;
    char go;

    if (read(from_daemon, &go, 1) != 1) {
        _exit(7);
    }
    snprintf(path, sizeof path, "%s/app.db-fence", dir);
    fence_path = path;
    memset(&client, 0, sizeof client);
    client.commit = remote_commit;
    client.locked = remote_locked;
    client.unlocked = remote_unlocked;
    client.die_at = die_at;
    snprintf(path + 1024, sizeof path - 1024, "%s/app.db", dir);
    if (sqlite3_open_v2(path + 1024, &db, SQLITE_OPEN_READWRITE, "double") !=
            SQLITE_OK ||
        try_exec(db, "PRAGMA cache_size=5; PRAGMA cache_spill=2") !=
            SQLITE_OK) {
        _exit(6);
    }
    if (try_exec(db, sql) != SQLITE_OK) {
        _exit(5);
    }
    _exit(die_at == STAGE_NONE ? 0 : 4);
}

static pid_t start_client(const char *dir, const char *sql, enum stage die_at)
{
    int up[2];
    int down[2];
    pid_t pid;

    assert_int_equal(pipe(up), 0);
    assert_int_equal(pipe(down), 0);
    pid = fork();
    if (pid == 0) {
        close(up[0]);
        close(down[1]);
        to_daemon = up[1];
        from_daemon = down[0];
        remote_client(dir, sql, die_at);
    }
    close(up[1]);
    close(down[0]);
    from_daemon = up[0]; /* here: from the client, and to it */
    to_daemon = down[1];
    return pid;
}

static void client_dies(struct fixture *f, const char *sql, enum stage stage,
                        bool daemon_too, bool empty_wal)
{
    struct commit_request q;
    struct position old;
    sqlite3 *db;
    pid_t pid;
    bool done;

    run("rm -f '%s'/app*", f->a);
    run("rm -f '%s'/app*", f->b);
    pid = start_client(f->a, sql, stage);
    pair_open(f, 1024, 0);
    db = open_client(f->a);
    exec_ok(db, "CREATE TABLE t(id INTEGER PRIMARY KEY, v)");
    exec_ok(db, "INSERT INTO t(v) VALUES(randomblob(3000))");
    sqlite3_close(db);
    if (empty_wal) {
        assert_int_equal(replica_checkpoint(&pair.a, &done), FLO_OK);
        assert_int_equal(replica_restart_wal(&pair.a), FLO_OK);
    }
    old = pair.a.position;
    assert_int_equal(replica_give_fence(&pair.a, 7), FLO_OK);
    assert_int_equal(write(to_daemon, "g", 1), 1);
    if (stage != STAGE_DATA) {
        if (read(from_daemon, &q, sizeof q) != (ssize_t)sizeof q) {
            fail_msg("the client ended with %d", wait_status(pid));
        }
        assert_int_equal(replica_take_fence(&pair.a), FLO_BUSY);
        assert_int_equal(pair_commit(&q), 0);
        assert_int_equal(write(to_daemon, "\0", 1), 1);
    }
    assert_int_equal(wait_status(pid), 0);
    close(to_daemon);
    close(from_daemon);
    if (daemon_too) {
        replica_close(&pair.a);
        open_ok(&pair.a, f->a);
        assert_int_equal(pair.a.state, REPLICA_GOOD);
        assert_true(
            position_equal(pair.a.position, old) ||
            ((stage == STAGE_NONE || stage >= STAGE_HEADER) &&
             position_equal(pair.a.position, pair.b.position)));
    } else {
        assert_int_equal(replica_take_fence(&pair.a), FLO_OK);
    }
    if (pair.has_txn) {
        int rc = replica_settle(&pair.a, &pair.txn);
        assert_true(rc == FLO_OK || (daemon_too && rc == FLO_DUPLICATE));
        txn_builder_close(&pair.txn);
        pair.has_txn = false;
    }
    check_same(&pair.a, f->a, &pair.b, f->b);
    db = open_client(f->a);
    exec_ok(db, "INSERT INTO t(v) VALUES('after')");
    check_same(&pair.a, f->a, &pair.b, f->b);
    sqlite3_close(db);
    pair_close();
}

/* Wherever a client dies, its transaction is there if raft committed it and
 * not there if it did not; also if the daemon dies with it. */
static void test_client_dies(void **state)
{
    static const char *const sql[] = {
        "INSERT INTO t(v) VALUES('one')",
        "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x+1 FROM c WHERE "
        "x<90) INSERT INTO t(v) SELECT randomblob(700) FROM c",
        "BEGIN; UPDATE t SET v=1; WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL "
        "SELECT x+1 FROM c WHERE x<40) INSERT INTO t(v) SELECT "
        "randomblob(700) FROM c; UPDATE t SET v=2 WHERE id < 9; DELETE FROM "
        "t WHERE id > 30; COMMIT"};
    struct fixture *f = *state;
    int i;

    for (i = 0; i < 3 * 4 * (STAGE_PUBLISHED + 1); i++) {
        client_dies(f, sql[i % 3], (enum stage)(i / 12), (i / 3) % 2,
                    (i / 6) % 2);
    }
}

/* A transaction is the same whoever reads it from the frames, also the first one of a
 * WAL; and its owner takes it over, or its next owner does. */
static void test_collected_by_others(void **state)
{
    static const char *const sql[] = {
        "INSERT INTO t(v) VALUES(randomblob(3000))",
        "UPDATE t SET v = id",
        "BEGIN; DELETE FROM t; SAVEPOINT s; INSERT INTO t(v) VALUES(1); "
        "ROLLBACK TO s; INSERT INTO t(v) VALUES(2); COMMIT",
        "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x+1 FROM c WHERE "
        "x<300) INSERT INTO t(v) SELECT randomblob(700) FROM c",
        "DELETE FROM t WHERE id > 3",
        "VACUUM"};
    struct fixture *f = *state;
    sqlite3 *db;
    bool done;

    for (int who = BY_ITSELF; who <= AWAY; who++) {
        run("rm -f '%s'/app*", f->a);
        run("rm -f '%s'/app*", f->b);
        pair_open(f, 1024, 0);
        db = open_client(f->a);
        exec_ok(db, "CREATE TABLE t(id INTEGER PRIMARY KEY, v)");
        pair.collector = who;
        for (size_t i = 0; i < 2 * sizeof sql / sizeof sql[0]; i++) {
            if (i % 2 == 1) {
                sqlite3_close(db); /* reads from the WAL */
                assert_int_equal(replica_checkpoint(&pair.a, &done), FLO_OK);
                assert_int_equal(replica_restart_wal(&pair.a), FLO_OK);
                db = open_client(f->a);
            }
            exec_ok(db, sql[i / 2]);
            check_same(&pair.a, f->a, &pair.b, f->b);
        }
        sqlite3_close(db);
        pair_close();
    }
}

/* The owner sleeps while its client has a transaction committed elsewhere and publishes it. It
 * was told to commit it before that, or is when it wakes; a checkpoint may come first, and a
 * reader of the time before may stand in that one's way. No page is corrupt, nobody else wrote,
 * and readers keep what they have. */
static void test_collected_late(void **state)
{
    static const char *const sql[] = {
        "INSERT INTO t(v) VALUES(randomblob(3000))",
        "UPDATE t SET v = randomblob(9)",
        "INSERT INTO t(v) VALUES(randomblob(90000)), (randomblob(90000))",
        "DELETE FROM t WHERE id IN (SELECT id FROM t LIMIT 2)",
        "VACUUM"};
    enum { TOLD_BEFORE = 1, CHECKPOINT = 2, READER = 4, VARIANTS = 8 };
    struct fixture *f = *state;
    sqlite3 *db;
    bool done;

    pair_open(f, 1024, 0);
    db = open_client(f->a);
    exec_ok(db, "CREATE TABLE t(id INTEGER PRIMARY KEY, v)");
    pair.hangs = true;
    for (size_t i = 0; i < VARIANTS * sizeof sql / sizeof sql[0]; i++) {
        sqlite3 *reader = open_plain(f->a);
        struct txn_builder late;

        exec_ok(reader, i & READER ? "BEGIN; SELECT count(*) FROM t" : "SELECT 1");
        pair.told_before = i & TOLD_BEFORE;
        exec_ok(db, sql[i / VARIANTS]);
        if (i & CHECKPOINT) {
            assert_int_equal(replica_checkpoint(&pair.a, &done), FLO_OK);
        }
        if (!pair.told_before) {
            assert_int_equal(collect_from(&pair.a, &pair.asked, &late), FLO_DUPLICATE);
            txn_builder_close(&late);
        }
        sqlite3_close(reader);
        assert_int_equal(replica_take_fence(&pair.a), FLO_OK);
        assert_true(replica_is_published(&pair.a));
        assert_int_equal(replica_settle(&pair.a, NULL), FLO_OK);
        assert_true(position_equal(pair.a.position, pair.b.position));
        assert_int_equal(replica_check_foreign(&pair.a), FLO_OK);
        txn_builder_close(&pair.txn);
        check_same(&pair.a, f->a, &pair.b, f->b);
    }
    sqlite3_close(db);
    pair_close();
}

/* Its owner could not even read what was published beside it: nothing is put back, or
 * written over, under the eyes of readers. The content tells what it is. */
static void test_published_unread(void **state)
{
    struct fixture *f = *state;
    sqlite3 *db, *reader;

    pair_open(f, 1024, 0);
    db = open_client(f->a);
    exec_ok(db, "CREATE TABLE t(id INTEGER PRIMARY KEY, v)");
    pair.hangs = true;
    exec_ok(db, "INSERT INTO t(v) VALUES(randomblob(9000))");
    reader = open_plain(f->a);
    assert_int_equal(query_int(reader, "SELECT count(*) FROM t"), 1);
    assert_int_equal(replica_take_fence(&pair.a), FLO_OK);
    assert_int_equal(query_int(reader, "SELECT count(*) FROM t"), 1);
    assert_int_equal(replica_check_foreign(&pair.a), FLO_MISMATCH);
    assert_int_equal(replica_rehash(&pair.a), FLO_OK);
    assert_int_equal(replica_identify(&pair.a, pair.b.position), FLO_OK);
    check_same(&pair.a, f->a, &pair.b, f->b);
    txn_builder_close(&pair.txn);
    sqlite3_close(reader);
    sqlite3_close(db);
    pair_close();
}

/* A reader that looks whenever the replica writes to its WAL. */
static struct
{
    sqlite3_io_methods methods;
    const sqlite3_io_methods *real;
    sqlite3 *reader;
    sqlite3_int64 rows; /* that it has to see */
    unsigned writes;
    unsigned full_at; /* the disk is full at this one */
} watch;

static int watched_write(sqlite3_file *f, const void *p, int n,
                         sqlite3_int64 at)
{
    int rc = ++watch.writes == watch.full_at
                 ? SQLITE_FULL
                 : watch.real->xWrite(f, p, n, at);

    assert_int_equal(query_int(watch.reader, "SELECT count(*) FROM t"),
                     watch.rows);
    return rc;
}

static void watch_begin(struct replica *r, const char *dir)
{
    sqlite3_file *f = r->impl->walf;

    watch.real = f->pMethods;
    watch.methods = *watch.real;
    watch.methods.xWrite = watched_write;
    watch.writes = 0;
    watch.reader = open_plain(dir);
    watch.rows = query_int(watch.reader, "SELECT count(*) FROM t");
    f->pMethods = &watch.methods;
}

static void watch_end(struct replica *r)
{
    r->impl->walf->pMethods = watch.real;
    sqlite3_close(watch.reader);
}

static void client_rests(void)
{
}

/* Settle what a client has published, under the eyes of the reader; if the disk is
 * full at first, again. */
static void settle_watched(struct fixture *f, unsigned full_at)
{
    const struct txn_builder *b = pair.hangs ? NULL : &pair.txn;
    int rc;

    assert_int_equal(replica_take_fence(&pair.a), FLO_OK);
    assert_true(replica_is_published(&pair.a));
    watch.full_at = full_at;
    watch_begin(&pair.a, f->a);
    rc = replica_settle(&pair.a, b);
    if (full_at != 0) {
        assert_int_equal(rc, FLO_FULL);
        assert_true(replica_is_published(&pair.a));
        rc = replica_settle(&pair.a, b);
    }
    assert_int_equal(rc, FLO_OK);
    assert_true(watch.writes > 0);
    watch_end(&pair.a);
    assert_int_equal(pair.a.wal_frames, pair.asked.last_frame);
    txn_builder_close(&pair.txn);
    pair.has_txn = false;
}

/* After a ROLLBACK TO, SQLite publishes frames that have neither salt nor checksum,
 * the last one too. They are finished where they are: readers never see the commit
 * go away. Likewise if it was made beside an owner that slept. */
static void test_settle_unfinished(void **state)
{
    static const char sql[] =
        "BEGIN; SAVEPOINT s; WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT "
        "x+1 FROM c WHERE x<3000) INSERT INTO t(v) SELECT random() FROM c; "
        "ROLLBACK TO s; INSERT INTO t(v) VALUES(random()), (random()); COMMIT";
    static const uint8_t none[16];
    struct fixture *f = *state;
    struct txn_builder late;
    sqlite3 *db;

    pair_open(f, 4096, 0);
    db = open_client(f->a);
    exec_ok(db, "PRAGMA cache_size=10; PRAGMA cache_spill=5");
    exec_ok(db, "CREATE TABLE t(id INTEGER PRIMARY KEY, v); "
                "CREATE INDEX i ON t(v)");
    client.unlocked = client_rests;
    for (unsigned i = 0; i < 4; i++) {
        pair.hangs = i % 2 == 1;
        exec_ok(db, sql);
        assert_memory_equal(client.header + 8, none, sizeof none);
        if (pair.hangs) {
            assert_int_equal(collect_from(&pair.a, &pair.asked, &late), FLO_DUPLICATE);
            txn_builder_close(&late);
        }
        settle_watched(f, i / 2 * 2);
        check_same(&pair.a, f->a, &pair.b, f->b);
    }
    sqlite3_close(db);
    pair_close();
}

/* A database grows by the frames that a client has written, and by the page of SQLite's
 * lock bytes, which has none; not by what it says. */
static void test_collect_bounds(void **state)
{
    struct fixture *f = *state;
    struct commit_request q;
    struct txn_builder b;
    uint8_t *image = calloc(1, 65536);
    struct replica *r = &pair.a;
    sqlite3_file *wal;

    pair_open(f, 65536, 0);
    wal = r->impl->walf;
    r->n_pages = wal_lock_page(65536) - 1; /* as if it had a gigabyte */
    q = (struct commit_request){.last_frame = r->wal_frames + 1,
                                .n_pages = r->n_pages + 2};
    store_u32_be(q.header, q.n_pages);
    store_u32_be(q.header + 4, q.n_pages);
    memcpy(q.header + 8, r->impl->hdr.salt, 8);
    assert_int_equal(wal->pMethods->xWrite(
                         wal, image, 65536,
                         wal_frame_offset(q.last_frame, 65536) + 24),
                     SQLITE_OK);
    assert_int_equal(collect_from(r, &q, &b), FLO_OK);
    txn_builder_close(&b);
    q.n_pages++;
    store_u32_be(q.header + 4, q.n_pages);
    assert_int_equal(collect_from(r, &q, &b), FLO_CORRUPT);
    q.n_pages = UINT32_MAX;
    store_u32_be(q.header + 4, q.n_pages);
    assert_int_equal(collect_from(r, &q, &b), FLO_CORRUPT);
    r->n_pages = REPLICA_PAGES_MAX;
    q.n_pages = REPLICA_PAGES_MAX + 1;
    assert_int_equal(collect_from(r, &q, &b), FLO_TOOBIG);
    free(image);
    pair_close();
}

/* ---- Tests: foreign programs and damage ------------------------------------------------------------------- */

static void open_chain(struct fixture *f, struct replica *r)
{
    run("rm -f '%s'/app*", f->b);
    open_ok(r, f->b);
    apply_chain(r, 0, chain.n);
}

/* While the replica is open, a plain program can read but not write. */
static void test_foreign_locked_out(void **state)
{
    struct fixture *f = *state;
    struct replica r;
    sqlite3 *db;

    record_chain(f, 4096);
    open_chain(f, &r);
    db = open_plain(f->b);
    assert_true(query_int(db, "SELECT count(*) FROM t") > 0);
    assert_int_equal(try_exec(db, "INSERT INTO t VALUES(99,99)"), SQLITE_BUSY);
    sqlite3_close(db);
    assert_int_equal(replica_check_foreign(&r), FLO_OK);
    check_good(&r, f->b);
    replica_close(&r);
    forget_chain();
}

/* What a plain program changed while the replica was closed is found; what it
 * left as it was, is not taken for a change. */
static void test_foreign_while_closed(void **state)
{
    static const struct
    {
        const char *sql;
        bool changes;
    } cases[] = {
        {"SELECT * FROM t", false},
        {"PRAGMA wal_checkpoint(TRUNCATE)", false},
        {"PRAGMA wal_autocheckpoint=0; UPDATE t SET v='f' WHERE id=1", true},
        {"UPDATE t SET v='f' WHERE id=1; PRAGMA wal_checkpoint(TRUNCATE)",
         true},
        {"DELETE FROM t; VACUUM", true},
        {"PRAGMA journal_mode=DELETE", true},
        {"PRAGMA journal_mode=DELETE; INSERT INTO t(v) VALUES(5)", true}};
    struct fixture *f = *state;
    size_t i;
    int restart;

    record_chain(f, 4096);
    for (i = 0; i < 2 * (sizeof cases / sizeof cases[0]); i++) {
        const char *sql = cases[i / 2].sql;
        struct replica r;
        sqlite3 *db;
        bool done;
        int on = 1;
        restart = i % 2;
        open_chain(f, &r);
        if (restart) {
            assert_int_equal(replica_checkpoint(&r, &done), FLO_OK);
            assert_int_equal(replica_restart_wal(&r), FLO_OK);
        }
        replica_close(&r);
        db = open_plain(f->b);
        sqlite3_file_control(db, "main", SQLITE_FCNTL_PERSIST_WAL, &on);
        exec_ok(db, sql);
        sqlite3_close(db);
        open_ok(&r, f->b);
        assert_int_equal(r.state,
                         cases[i / 2].changes ? REPLICA_SUSPECT : REPLICA_GOOD);
        if (!cases[i / 2].changes) {
            check_good(&r, f->b);
        }
        replica_close(&r);
    }
    forget_chain();
}

/* An application's SQLite may be newer than ours, and its schema say what ours does not
 * understand. The replica is as good as any. */
static void test_newer_schema(void **state)
{
    static const char sql[] =
        "CREATE TABLE t(v); PRAGMA writable_schema=ON; INSERT INTO sqlite_schema "
        "VALUES('trigger', 'x', 't', 0, 'CREATE TRIGGER x INSERT ON t BEGIN "
        "DO WHAT NO VERSION CAN; END')";
    struct fixture *f = *state;
    struct replica_view v;
    struct position p;
    sqlite3 *db;

    pair_open(f, 4096, 0);
    db = open_client(f->a);
    exec_ok(db, sql);
    sqlite3_close(db);
    p = pair.a.position;
    pair_close();
    db = open_plain(f->a);
    assert_int_equal(try_exec(db, "SELECT * FROM t"), SQLITE_CORRUPT);
    sqlite3_close(db);
    open_ok(&pair.a, f->a);
    open_ok(&pair.b, f->b);
    assert_int_equal(pair.a.state, REPLICA_GOOD);
    assert_true(position_equal(pair.a.position, p));
    assert_int_equal(pair.b.state, REPLICA_GOOD);
    assert_true(position_equal(pair.b.position, p));
    assert_int_equal(replica_view_open_part(&pair.b, 1, UINT32_MAX, &v), FLO_OK);
    replica_view_close(&v);
    pair_close();
}

static void replace_by(struct replica *r, struct replica *source)
{
    uint8_t *image = malloc(65536);
    struct replica_view v;

    assert_int_equal(replica_view_open_part(source, 1, UINT32_MAX, &v), FLO_OK);
    assert_int_equal(replica_replace_begin(r, v.page_size), FLO_OK);
    for (uint32_t pgno = 1; pgno <= v.n_pages; pgno++) {
        assert_int_equal(replica_view_read(&v, pgno, image), FLO_OK);
        assert_int_equal(replica_replace_page(r, pgno, image), FLO_OK);
    }
    assert_int_equal(replica_replace_commit(r, v.n_pages, v.position), FLO_OK);
    replica_view_close(&v);
    free(image);
}

/* Somebody made a file of his own where the replica had nothing yet: the first
 * transaction finds out, and resync makes the files anew. */
static void test_pristine_taken(void **state)
{
    static const char *const sql[] = {"CREATE TABLE z(a)",
                                      "PRAGMA page_size=512; VACUUM", NULL};
    struct fixture *f = *state;
    struct replica a, b;
    struct record rec;

    record_chain(f, 4096);
    open_ok(&a, f->a);
    assert_int_equal(record_decode(chain.txn[0].records[0].data,
                                   chain.txn[0].records[0].len, &rec),
                     FLO_OK);
    for (size_t i = 0; i < sizeof sql / sizeof sql[0]; i++) {
        run("rm -f '%s'/app*", f->b);
        open_ok(&b, f->b);
        assert_int_equal(b.state, REPLICA_PRISTINE);
        if (sql[i] != NULL) {
            sqlite3 *db = open_plain(f->b);
            exec_ok(db, sql[i]);
            sqlite3_close(db);
        } else {
            run("head -c 9999 /dev/urandom > '%s'/app.db", f->b);
        }
        assert_int_equal(replica_apply(&b, &rec), FLO_MISMATCH);
        replace_by(&b, &a);
        check_same(&a, f->a, &b, f->b);
        replica_close(&b);
    }
    replica_close(&a);
    forget_chain();
}

/* A replica found changed is repaired by resync, and is then like any other. */
static void test_replace(void **state)
{
    struct fixture *f = *state;
    struct replica a;
    struct replica b;
    struct replica_view v;
    uint8_t *image;
    sqlite3 *db;
    uint32_t pgno;
    int round;

    record_chain(f, 1024);
    open_ok(&a, f->a);
    image = malloc(65536);
    for (round = 0; round < 4; round++) {
        run("rm -f '%s'/app*", f->b);
        if (round == 1 || round == 2) {
            char path[2048];
            snprintf(path, sizeof path, "%s/app.db", f->b);
            assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
            exec_ok(db, round == 1 ? "PRAGMA page_size=1024"
                                   : "PRAGMA page_size=8192");
            exec_ok(db, "CREATE TABLE z(a); INSERT INTO z VALUES(zeroblob("
                        "100000))");
            sqlite3_close(db);
        } else if (round == 3) {
            run("head -c 9999 /dev/urandom > '%s'/app.db", f->b);
        }
        open_ok(&b, f->b);
        assert_int_equal(b.state, round == 0   ? REPLICA_PRISTINE
                                  : round == 3 ? REPLICA_BROKEN
                                               : REPLICA_SUSPECT);
        assert_int_equal(replica_view_open_part(&a, 1, UINT32_MAX, &v), FLO_OK);
        assert_int_equal(replica_replace_begin(&b, v.page_size), FLO_OK);
        for (pgno = v.n_pages; pgno >= 1; pgno--) {
            assert_int_equal(replica_view_read(&v, pgno, image), FLO_OK);
            assert_int_equal(replica_replace_page(&b, pgno, image), FLO_OK);
        }
        assert_int_equal(replica_replace_commit(&b, v.n_pages,
                                                (struct position){9, 9}),
                         FLO_MISMATCH);
        replica_view_close(&v);
        replace_by(&b, &a);
        check_same(&a, f->a, &b, f->b);
        replica_close(&b);
        open_ok(&b, f->b);
        check_same(&a, f->a, &b, f->b);
        replica_close(&b);
    }
    free(image);
    replica_close(&a);
    forget_chain();
}

static void flip(const char *dir, const char *file, long at)
{
    char path[2048];
    FILE *fp;
    int c;

    snprintf(path, sizeof path, "%s/%s", dir, file);
    fp = fopen(path, "r+");
    assert_non_null(fp);
    fseek(fp, at, SEEK_SET);
    c = fgetc(fp);
    fseek(fp, at, SEEK_SET);
    fputc(c ^ 0x10, fp);
    fclose(fp);
}

/* No flipped byte in the position file makes the replica take itself for
 * something that it is not. */
static void test_flipped_position(void **state)
{
    struct fixture *f = *state;
    struct replica r;
    struct position p;
    long at;

    record_chain(f, 4096);
    open_chain(f, &r);
    p = r.position;
    replica_close(&r);
    for (at = 0; at < 4096 + 40; at += at < ROUNDS(264) ? 1 : 37) {
        flip(f->b, "app.db-pos", at);
        open_ok(&r, f->b);
        assert_true(r.position.checksum == p.checksum);
        assert_true(r.state == REPLICA_GOOD || r.state == REPLICA_SUSPECT);
        if (r.state == REPLICA_SUSPECT) {
            assert_non_null(strstr(r.errmsg, "app.db-pos"));
            assert_int_equal(
                replica_identify(&r, (struct position){p.txid, 1}),
                FLO_MISMATCH);
        }
        assert_int_equal(replica_identify(&r, p), FLO_OK);
        check_good(&r, f->b);
        replica_close(&r);
    }
    forget_chain();
}

/* As a disk would, without a change of the file's time. In another process, for closing a
 * descriptor of the database drops the locks of this one. */
static void flip_behind(const char *dir, const char *file, long at)
{
    char path[PATH_BYTES];
    struct stat before;
    pid_t pid = fork();
    int status;

    if (pid == 0) {
        snprintf(path, sizeof path, "%s/%s", dir, file);
        if (stat(path, &before) != 0) {
            _exit(1);
        }
        flip(dir, file, at);
        _exit(utimensat(AT_FDCWD, path,
                        (struct timespec[2]){before.st_atim, before.st_mtim}, 0) != 0);
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
}

/* The statement changes a page that has rotted, or whose hash has: it is
 * refused, and says which; well again, it goes through. */
static void refused_rot(struct fixture *f, const char *file, long at,
                        uint32_t pgno, const char *sql)
{
    struct position before = pair.a.position;
    sqlite3 *db = open_client(f->a);

    flip_behind(f->a, file, at);
    pair.collect = FLO_MISMATCH;
    assert_int_equal(try_exec(db, sql) & 0xff, SQLITE_BUSY);
    assert_int_equal(pair.a.corrupt_page, pgno);
    assert_true(position_equal(before, pair.a.position));
    sqlite3_close(db); /* it has read what was wrong */
    flip_behind(f->a, file, at);
    pair.collect = FLO_OK;
    db = open_client(f->a);
    exec_ok(db, sql);
    sqlite3_close(db);
    assert_true(pair.a.position.txid > before.txid);
    check_same(&pair.a, f->a, &pair.b, f->b);
}

/* What has rotted on the client's node never gets into a transaction: neither
 * what a writer leaves of a page, nor a hash, nor a page that is cut off. */
static void test_rotten_before(void **state)
{
    struct fixture *f = *state;
    uint32_t root, leaf;
    bool done;
    sqlite3 *db;

    pair_open(f, 4096, 0);
    db = open_client(f->a);
    exec_ok(db, "CREATE TABLE t(x); INSERT INTO t VALUES('one');"
                "CREATE TABLE u(x); INSERT INTO u VALUES(zeroblob(90000));"
                "DROP TABLE u");
    root = (uint32_t)query_int(db, "SELECT rootpage FROM sqlite_schema");
    leaf = (uint32_t)query_int(db, "PRAGMA page_count");
    assert_true(leaf > 10);
    sqlite3_close(db);
    assert_int_equal(replica_checkpoint(&pair.a, &done), FLO_OK);
    assert_true(done);
    refused_rot(f, "app.db", (root - 1) * 4096L + 2000, root,
                "INSERT INTO t VALUES('two')");
    assert_int_equal(replica_checkpoint(&pair.a, &done), FLO_OK);
    refused_rot(f, "app.db-pos", 4096 + 8 * (root - 1), root,
                "INSERT INTO t VALUES('three')");
    refused_rot(f, "app.db", (leaf - 1) * 4096L + 2000, leaf, "VACUUM");
    check_good(&pair.a, f->a);
    check_good(&pair.b, f->b);
    pair_close();
}

/* When the disk is full nothing is published, and what failed succeeds once
 * there is room. */
static void test_disk_full(void **state)
{
    struct fixture *f = *state;
    struct rlimit limit;
    struct rlimit old;
    struct replica r;
    unsigned full = 0;
    unsigned i;

    record_chain(f, 1024);
    signal(SIGXFSZ, SIG_IGN);
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &old), 0);
    run("rm -f '%s'/app*", f->b);
    open_ok(&r, f->b);
    apply_chain(&r, 0, 1);
    for (i = 1; i < chain.n; i++) {
        rlim_t bytes = 0;
        int rc = FLO_FULL;
        for (bytes = 64; rc != FLO_OK; bytes += 777) {
            struct position before = r.position;
            size_t k;
            limit = old;
            limit.rlim_cur = bytes;
            assert_int_equal(setrlimit(RLIMIT_FSIZE, &limit), 0);
            for (k = 0, rc = FLO_OK; k < chain.txn[i].n_records && !rc; k++) {
                struct record rec;
                assert_int_equal(record_decode(chain.txn[i].records[k].data,
                                               chain.txn[i].records[k].len,
                                               &rec),
                                 FLO_OK);
                rc = replica_apply(&r, &rec);
            }
            assert_int_equal(setrlimit(RLIMIT_FSIZE, &old), 0);
            if (rc != FLO_OK) {
                assert_int_equal(rc, FLO_FULL);
                assert_true(position_equal(before, r.position));
                full++;
            }
        }
    }
    assert_true(full > 10);
    check_good(&r, f->b);
    replica_close(&r);
    forget_chain();
}

/* ---- Tests: readers ---------------------------------------------------------------------------------------- */

/* A view of a piece judges its own pages only, and SQLite's lock page, which is
 * written by nobody, is right whatever it is read as. */
static void test_view_check(void **state)
{
    uint8_t *image = calloc(1, 65536);
    uint64_t hashes[2] = {0, page_hash(16386, image, 65536)};
    struct replica_view v = {.page_size = 65536,
                             .n_pages = 20000,
                             .first = 16385,
                             .n_hashes = 2,
                             .hashes = hashes};

    (void)state;
    assert_int_equal(wal_lock_page(65536), 16385);
    assert_int_equal(replica_view_check(&v, 16385, image), FLO_OK);
    assert_int_equal(replica_view_check(&v, 16386, image), FLO_OK);
    assert_int_equal(replica_view_check(&v, 16384, image), FLO_INVALID);
    assert_int_equal(replica_view_check(&v, 16387, image), FLO_INVALID);
    image[65535] = 1;
    assert_int_equal(replica_view_check(&v, 16385, image), FLO_OK);
    assert_int_equal(replica_view_check(&v, 16386, image), FLO_CORRUPT);
    free(image);
}

/* A view sees its position's pages, all of them and nothing else, whatever is
 * applied, checkpointed or restarted meanwhile. */
static void test_views(void **state)
{
    struct fixture *f = *state;
    struct replica_view v[CHAIN_MAX];
    uint8_t image[1024];
    struct replica r;
    unsigned round;
    unsigned i;
    unsigned k;

    record_chain(f, 1024);
    for (round = 0; round < 3; round++) {
        run("rm -f '%s'/app*", f->b);
        open_ok(&r, f->b);
        for (i = 0; i < chain.n; i++) {
            bool done;
            apply_chain(&r, i, i + 1);
            if (round == 1 && i == 2) {
                assert_int_equal(replica_checkpoint(&r, &done), FLO_OK);
                assert_true(!done);
                assert_int_equal(replica_restart_wal(&r), FLO_BUSY);
            }
            if (round == 2 && i == 1) {
                for (k = 0; k < i; k++) {
                    replica_view_close(&v[k]);
                }
                assert_int_equal(replica_checkpoint(&r, &done), FLO_OK);
                assert_true(done);
                assert_int_equal(replica_view_open_part(&r, 1, UINT32_MAX, &v[0]), FLO_OK);
                assert_int_equal(replica_restart_wal(&r), FLO_BUSY);
                assert_int_equal(replica_restart_wal_now(&r), FLO_OK);
            }
            assert_int_equal(replica_view_open_part(&r, 1, UINT32_MAX, &v[i]), FLO_OK);
            assert_int_equal(replica_checkpoint(&r, &done), FLO_OK);
            for (k = 0; k <= i; k++) {
                uint32_t pgno;
                for (pgno = 1; pgno <= v[k].n_pages; pgno++) {
                    assert_int_equal(replica_view_read(&v[k], pgno, image),
                                     FLO_OK);
                    assert_true(page_hash(pgno, image, 1024) ==
                                v[k].hashes[pgno - 1]);
                }
            }
        }
        for (i = 0; i < chain.n; i++) {
            replica_view_close(&v[i]);
        }
        check_good(&r, f->b);
        replica_close(&r);
    }
    forget_chain();
}

#define READS 50 /* and one more: then the reader says so */

/* Reads until the other end of done is closed. */
static void reader(const char *dir, int done)
{
    sqlite3_int64 last = 0;
    char path[2048];
    sqlite3_stmt *stmt;
    sqlite3 *db;
    int reads = 0;
    char c;

    snprintf(path, sizeof path, "%s/app.db", dir);
    if (sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, "unix") ||
        sqlite3_prepare_v2(db,
                           "SELECT (SELECT max(n) FROM t), count(DISTINCT n), "
                           "count(*) FROM t",
                           -1, &stmt, NULL)) {
        _exit(1);
    }
    sqlite3_busy_timeout(db, 10000);
    fcntl(done, F_SETFL, O_NONBLOCK);
    while (read(done, &c, 1) != 0) {
        if (sqlite3_step(stmt) != SQLITE_ROW) {
            _exit(2);
        }
        if (sqlite3_column_int64(stmt, 0) < last) {
            _exit(3);
        }
        if (sqlite3_column_int(stmt, 1) != 1 ||
            sqlite3_column_int(stmt, 2) != 50) {
            _exit(4);
        }
        last = sqlite3_column_int64(stmt, 0);
        sqlite3_reset(stmt);
        if (reads++ == READS && write(done, "", 1) != 1) {
            _exit(5);
        }
    }
    _exit(reads > READS ? 0 : 6);
}

/* Readers in another process see committed states only, and never go back. The
 * writer goes on until there was something to see, or the reader has ended. */
static void test_reader_process(void **state)
{
    struct fixture *f = *state;
    sqlite3 *db;
    pid_t pid;
    int done[2];
    char c;
    int i;

    pair_open(f, 1024, 0);
    db = open_client(f->a);
    exec_ok(db, "CREATE TABLE t(id INTEGER PRIMARY KEY, n, pad)");
    exec_ok(db, "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x+1 FROM c "
                "WHERE x<50) INSERT INTO t SELECT x, 0, randomblob(200) FROM "
                "c");
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, done), 0);
    pid = fork();
    if (pid == 0) {
        char program[64];
        char fd[16];
        close(done[1]);
        /* A fresh process: this one's SQLite has files open. */
        snprintf(program, sizeof program, "/proc/%d/exe", getpid());
        snprintf(fd, sizeof fd, "%d", done[0]);
        execl(program, "test_replica", "reader", f->b, fd, (char *)NULL);
        _exit(99);
    }
    close(done[0]);
    for (i = 0; i < 400 || recv(done[1], &c, 1, MSG_DONTWAIT) < 0; i++) {
        exec_ok(db, "UPDATE t SET n = n + 1, pad = randomblob(200)");
        housekeeping(&pair.b);
    }
    close(done[1]);
    assert_int_equal(wait_status(pid), 0);
    check_same(&pair.a, f->a, &pair.b, f->b);
    sqlite3_close(db);
    pair_close();
}

/* ---- Tests: the fence, duplicates, corruption ------------------------------------------------------------------ */

/* Nothing is written while the fence is away. */
static void test_fence_away(void **state)
{
    struct fixture *f = *state;
    struct fence other;
    struct record rec;
    struct replica r;
    char path[2048];

    record_chain(f, 4096);
    run("rm -f '%s'/app*", f->b);
    open_ok(&r, f->b);
    apply_chain(&r, 0, 2);
    assert_int_equal(record_decode(chain.txn[2].records[0].data,
                                   chain.txn[2].records[0].len, &rec),
                     FLO_OK);
    assert_int_equal(replica_give_fence(&r, 5), FLO_OK);
    assert_int_equal(replica_give_fence(&r, 6), FLO_BUSY);
    assert_int_equal(replica_apply(&r, &rec), FLO_BUSY);
    assert_int_equal(replica_replace_begin(&r, 4096), FLO_BUSY);
    assert_int_equal(replica_restart_wal(&r), FLO_BUSY);
    snprintf(path, sizeof path, "%s/app.db-fence", f->b);
    assert_int_equal(fence_open(&other, path, 0), FLO_OK);
    assert_int_equal(fence_try_lock(&other), FLO_OK);
    assert_int_equal(replica_take_fence(&r), FLO_BUSY);
    fence_close(&other);
    assert_int_equal(replica_take_fence(&r), FLO_OK);
    assert_int_equal(replica_apply(&r, &rec), FLO_OK);
    replica_close(&r);
    forget_chain();
}

/* Out of order, twice, or with a wrong result: refused, and nothing changes. */
static void test_chain_rules(void **state)
{
    struct fixture *f = *state;
    struct record rec;
    struct replica r;

    record_chain(f, 4096);
    run("rm -f '%s'/app*", f->b);
    open_ok(&r, f->b);
    apply_chain(&r, 0, 2);
    record_decode(chain.txn[1].records[0].data, chain.txn[1].records[0].len,
                  &rec);
    assert_int_equal(replica_apply(&r, &rec), FLO_DUPLICATE);
    record_decode(chain.txn[3].records[0].data, chain.txn[3].records[0].len,
                  &rec);
    assert_int_equal(replica_apply(&r, &rec), FLO_MISMATCH);
    record_decode(chain.txn[2].records[0].data, chain.txn[2].records[0].len,
                  &rec);
    rec.after ^= 1;
    assert_int_equal(replica_apply(&r, &rec), FLO_MISMATCH);
    check_good(&r, f->b);
    apply_chain(&r, 2, chain.n);
    check_good(&r, f->b);
    replica_close(&r);
    forget_chain();
}

/* An empty database that SQLite made for a first transaction that never came
 * is still nothing; somebody's data in it is not. */
static void test_pristine_base(void **state)
{
    struct fixture *f = *state;
    struct record rec;
    struct replica r;
    sqlite3 *db;

    record_chain(f, 4096);
    run("rm -f '%s'/app*", f->b);
    open_ok(&r, f->b);
    record_decode(chain.txn[0].records[0].data, chain.txn[0].records[0].len,
                  &rec);
    rec.after ^= 1;
    assert_int_equal(replica_apply(&r, &rec), FLO_MISMATCH);
    assert_int_equal(r.state, REPLICA_PRISTINE);
    replica_close(&r);
    open_ok(&r, f->b);
    assert_int_equal(r.state, REPLICA_PRISTINE);
    assert_int_equal(r.page_size, 0);
    replica_close(&r);
    db = open_plain(f->b);
    exec_ok(db, "PRAGMA user_version=3");
    sqlite3_close(db);
    open_ok(&r, f->b);
    assert_int_equal(r.state, REPLICA_SUSPECT);
    replica_close(&r);
    forget_chain();
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_refused, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_unchanged_pages_get_no_frames, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_chain_rules, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_fence_away, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_pristine_base, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_foreign_locked_out, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_foreign_while_closed, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_collect_bounds, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_newer_schema, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_pristine_taken, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_replace, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_flipped_position, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_rotten_before, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_disk_full, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_views, set_up, tear_down),
        cmocka_unit_test(test_view_check),
        cmocka_unit_test_setup_teardown(test_reader_process, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_client_dies, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_collected_late, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_published_unread, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_settle_unfinished, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_collected_by_others, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_left, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_left_without_daemon, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_old_frames_are_not_pending, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_left_too_large_for_one_group, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_left_are_merged_and_verified, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_churn, set_up, tear_down),
    };

    if (argc == 4 && strcmp(argv[1], "reader") == 0) {
        reader(argv[2], atoi(argv[3]));
    }
    register_double();
    if (argc == 2) {
        cmocka_set_test_filter(argv[1]);
    }
    return cmocka_run_group_tests(tests, NULL, NULL);
}
