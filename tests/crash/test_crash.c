/* A crash at every write and sync of the replica: what it is when it comes
 * back, and that it arrives where it should from there.
 *
 * Each scenario is a program, a string of operations (struct scenario), that a
 * forked child runs on a copy of a prepared replica. The child ends itself at
 * step 1, then at step 2 and so on until the program ends (faultfs.h), in
 * three ways: killed; killed while another process keeps the wal-index alive;
 * by a power loss, in several variants of what is left on disk.
 *
 * Then the replica is opened, and must be
 *   GOOD at a position that is known, with its content: the rows of plain
 *   SQLite that ran the same SQL, and pages that hash to its checksum; after a
 *   kill it is the last position reached or the next one, after a power loss
 *   none before the last replica_sync that had completed;
 *   or, where the design says so, PRISTINE, SUSPECT or BROKEN (may_be).
 * And a disk fails once, at each sync in turn (lossy), and then works. What failed is done
 * again, as the daemon does, and the power is lost after the program.
 * From there it goes on as the daemon does: the records behind its position
 * are applied, an unknown content is identified by its checksum or replaced by
 * resync; and ends at the position where the program ends.
 *
 * The oracle of the pages: SQLite recovers a copy of database and WAL. */
#define _GNU_SOURCE
#include <dirent.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include <xxhash.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"
#include "tests/crash/faultfs.h"

/* ---- Scenarios -------------------------------------------------------------------- */

/* An operation is one character of a program:
 *   a  apply the next transaction of the chain     c  checkpoint
 *   w  a client commits, and is settled            r  restart the WAL
 *   m  the same, with frame headers to be mended   s  replica_sync
 *   u  the same, but raft refuses: nothing         v  open, read, close a view
 *   x  resync to the end of the chain              h  rehash
 *   0  resync to nothing                           d  drop
 *   i  identify as the chain's newest              f  a foreign program writes,
 *   D  (prepare) a foreign write while closed         and is found
 *   P  (prepare) the position file is lost         k  copy the WAL, as for a close
 *   B  (prepare) the database is overwritten       t  a client truncates the WAL
 *   R  restart the WAL in the blocks of the old    g  cut off what is left of that
 *   2 to 9  apply that many transactions as one commit, as a follower does */
struct scenario
{
    const char *name;
    uint32_t page_size;
    uint32_t old_page_size; /* of what is prepared; 0: the same */
    const char *prepare;
    const char *run;
    const char *may_be; /* after a kill, besides GOOD: P, S, B */
    bool alone;         /* the files are made anew: nobody else has them */
};

static const struct scenario scenarios[] = {
    {"first_512", 512, 0, "", "aa", "P", false},
    {"first_4096", 4096, 0, "", "aa", "P", false},
    {"first_65536", 65536, 0, "", "aa", "P", false},
    {"apply_small_512", 512, 0, "aaa", "a", "", false},
    {"apply_small_4096", 4096, 0, "aaa", "a", "", false},
    {"apply_small_65536", 65536, 0, "aaa", "a", "", false},
    {"apply_grow_512", 512, 0, "aaaa", "a", "", false},
    {"apply_grow_4096", 4096, 0, "aaaa", "a", "", false},
    {"apply_fragments_65536", 65536, 0, "aaaa", "a", "", false},
    /* A power loss may leave another modification time: that is no reason to drop the WAL. */
    {"apply_shrink_512", 512, 0, "aaaaa", "aaa", "", false},
    {"apply_shrink_4096", 4096, 0, "aaaaaa", "aa", "", false},
    {"apply_shrink_65536", 65536, 0, "aaaaaa", "a", "", false},
    {"merged_512", 512, 0, "a", "5", "", false},
    {"merged_65536", 65536, 0, "aa", "2", "", false},
    {"merged_twice", 4096, 0, "a", "2s2a", "", false},
    {"merged_restarted", 1024, 0, "aa", "cr2k2", "", false},
    {"checkpoint", 4096, 0, "aaaa", "vca", "", false},
    {"checkpoint_65536", 65536, 0, "aaa", "ca", "", false},
    {"restart", 4096, 0, "aaa", "cra", "", false},
    {"restart_512", 512, 0, "aaaaaa", "crvaa", "", false},
    {"restart_synced", 4096, 0, "aaa", "ascra", "", false},
    {"restart_twice", 1024, 0, "aaa", "acracrasa", "", false},
    {"reuse", 4096, 0, "a", "aascRaa", "", false},
    {"reuse_twice", 512, 0, "aaaa", "scRacRasa", "", false},
    {"reuse_client", 1024, 0, "aaaa", "scRuww", "", false},
    {"reuse_copy", 1024, 0, "aaaa", "scRakak", "", false},
    {"reuse_cut", 1024, 0, "aaaa", "scRagacRra", "", false},
    {"reuse_truncate", 1024, 0, "aaaa", "scRta", "", false},
    {"copy", 1024, 0, "aa", "skakakakakak", "", false},
    {"copy_restarted", 1024, 0, "aa", "skakcrakak", "", false},
    {"copy_new_pages", 1024, 0, "aaaa", "crsakak", "", false},
    {"truncate", 1024, 0, "aa", "skakakcta", "", false},
    {"sync", 1024, 0, "aa", "asaasa", "", false},
    {"client", 4096, 0, "aaaa", "wsw", "", false},
    {"client_512", 512, 0, "aaaa", "ww", "", false},
    {"client_65536", 65536, 0, "aaa", "w", "", false},
    {"client_restarted", 4096, 0, "aaaa", "crw", "", false},
    {"client_refused", 4096, 0, "aaaa", "uw", "", false},
    {"mend", 1024, 0, "aaaa", "mw", "", false},
    {"mend_restarted", 1024, 0, "aaaa", "crm", "", false},
    {"resync", 4096, 0, "aaaa", "x", "", false},
    {"resync_pristine", 4096, 0, "", "x", "P", false},
    {"resync_suspect", 1024, 0, "aaaaD", "x", "S", false},
    {"resync_broken", 4096, 0, "aaaB", "x", "BPS", true},
    {"resync_page_size", 4096, 1024, "aaa", "x", "PS", true},
    {"resync_page_size_65536", 65536, 512, "aaaa", "x", "PS", true},
    {"resync_nothing", 4096, 0, "aaaa", "0", "PS", true},
    {"rehash", 1024, 0, "aaaa", "h", "", false},
    {"identify", 4096, 0, "aaaaP", "i", "S", false},
    {"foreign", 4096, 0, "aaaa", "f", "S", false},
    {"drop", 4096, 0, "aaaa", "d", "PS", true},
};

#define N_SCENARIOS (sizeof scenarios / sizeof scenarios[0])

/* Each ends with a sync that succeeds. */
static const struct scenario lossy[] = {
    {"first", 4096, 0, "", "asas", "P", false},
    {"sync", 1024, 0, "aa", "asaas", "", false},
    {"merged", 1024, 0, "aa", "2s2s", "", false},
    {"checkpoint", 4096, 0, "aaa", "cascs", "", false},
    {"restart", 4096, 0, "aaa", "ascras", "", false},
    {"copy", 1024, 0, "aa", "kakakcrs", "", false},
    {"restarted", 1024, 0, "aaa", "acrs", "", false},
    {"restart_twice", 1024, 0, "aaa", "acracras", "", false},
    {"reuse", 1024, 0, "aaa", "ascRas", "", false},
    {"reused", 1024, 0, "aaa", "acRs", "", false},
    {"resync", 4096, 0, "aaaa", "xs", "", false},
    {"resync_page_size", 4096, 1024, "aaa", "xs", "PS", true},
};

#define N_LOSSY (sizeof lossy / sizeof lossy[0])

/* Grows, changes, grows much, shrinks, goes on. $1 is 3/4 of a page. */
static const char *const chain_sql[] = {
    "CREATE TABLE t(id INTEGER PRIMARY KEY, v)",
    "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x+1 FROM c WHERE x<8) "
    "INSERT INTO t(v) SELECT noise(x, $1) FROM c",
    "UPDATE t SET v = noise(id + 50, $1 / 4) WHERE id % 3 = 0",
    "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x+1 FROM c WHERE x<26) "
    "INSERT INTO t(v) SELECT noise(x + 100, $1) FROM c",
    "DELETE FROM t WHERE id > 4",
    "VACUUM",
    "INSERT INTO t(v) SELECT noise(id + 200, $1) FROM t"};

#define CHAIN (sizeof chain_sql / sizeof chain_sql[0] + 1)

/* A client's transactions, the n-th of a scenario; cache_size is 5. */
static const char *const client_sql[] = {
    "INSERT INTO t(v) VALUES(noise(300, $1 / 2))",
    "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x+1 FROM c WHERE x<9) "
    "INSERT INTO t(v) SELECT noise(x + 400, $1) FROM c"};

/* Spills, rewrites what was spilled, rolls back, goes on: SQLite leaves frame
 * headers of such a transaction unfinished (lib/replica/replica_mend.c). */
static const char *const mend_sql =
    "BEGIN; SAVEPOINT s; UPDATE t SET v = noise(id + 500, $1); "
    "UPDATE t SET v = noise(id + 600, $1) WHERE id % 2 = 0; "
    "ROLLBACK TO s; DELETE FROM t WHERE id = 7; COMMIT";

/* ---- Fixture ------------------------------------------------------------------------- */

#define LOG_BYTES (8u << 20)
#define LOG_MAX 4

/* Shared with the child, which ends at any moment. */
struct shared
{
    struct position reached; /* by the last operation that has ended */
    enum replica_state state;
    struct position synced; /* by the last replica_sync that has ended */
    unsigned n_merging;     /* transactions of the operation under way, if it merges */
    bool mended;
    unsigned n_log; /* what "raft" committed of a client's transactions */
    struct position log_pos[LOG_MAX];
    size_t log_end[LOG_MAX];
    uint8_t log[LOG_BYTES];
};

/* The same transactions on each page size, as a client's node made them. */
struct world
{
    uint32_t page_size;
    struct txn_builder txn[CHAIN];
    struct position pos[CHAIN + 1];
    uint64_t rows[CHAIN + 1];
    uint8_t *image; /* of the last one; owned */
    uint32_t n_pages;
};

static struct shared *shared;
static struct world worlds[4];
static unsigned n_worlds;
static char root[256];
static char context[512];
static bool in_child;
static uint64_t seed = 1;
static unsigned n_random = 1;
static unsigned every = 1; /* of how many points one is taken */
static unsigned n_runs;
static unsigned hits[N_STEPS];
static unsigned total[2];
static jmp_buf again; /* in a child whose disk fails once */
static bool may_fail;

/* What a child finds wrong ends it with this code. */
#define WRONG 3

static void __attribute__((format(printf, 1, 2), noreturn))
wrong(const char *format, ...)
{
    char text[1024];
    va_list ap;

    va_start(ap, format);
    vsnprintf(text, sizeof text, format, ap);
    va_end(ap);
    if (in_child) {
        fprintf(stderr, "%s: %s\n", context, text);
        _exit(WRONG);
    }
    fail_msg("%s: %s", context, text);
    abort();
}

#define MUST(what)                                                             \
    do {                                                                       \
        if (!(what)) {                                                         \
            wrong("line %d: not so: %s", __LINE__, #what);                     \
        }                                                                      \
    } while (0)

static void must_ok(int rc, const struct replica *r, const char *what)
{
    if (rc == FLO_IO && may_fail && crash_sync_has_failed()) {
        may_fail = false;
        longjmp(again, 1);
    }
    if (rc != FLO_OK) {
        wrong("%s: %s: %s", what, flo_strerror(rc), r->errmsg);
    }
}

static void path_of(char out[2048], const char *dir, const char *name)
{
    snprintf(out, 2048, "%s/%s", dir, name);
}

static void remove_dir(const char *dir)
{
    DIR *d = opendir(dir);
    struct dirent *e;

    if (d == NULL) {
        return;
    }
    while ((e = readdir(d)) != NULL) {
        char path[2048];
        path_of(path, dir, e->d_name);
        if (e->d_name[0] != '.' && remove(path) != 0) {
            remove_dir(path);
        }
    }
    closedir(d);
    (void)rmdir(dir);
}

static void new_dir(const char *dir)
{
    remove_dir(dir);
    MUST(mkdir(dir, 0700) == 0);
}

static void copy_file(const char *from, const char *to)
{
    static uint8_t chunk[1 << 16];
    int in = open(from, O_RDONLY | O_CLOEXEC);
    int out;
    ssize_t n;

    if (in < 0) {
        return; /* a WAL that is not there */
    }
    out = open(to, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    MUST(out >= 0);
    while ((n = read(in, chunk, sizeof chunk)) > 0) {
        MUST(write(out, chunk, (size_t)n) == n);
    }
    close(in);
    close(out);
}

static void copy_replica(const char *from, const char *to)
{
    static const char *const names[] = {"app.db", "app.db-wal", "app.db-pos",
                                        "app.db-fence"};
    size_t i;

    new_dir(to);
    for (i = 0; i < sizeof names / sizeof names[0]; i++) {
        char a[2048];
        char b[2048];
        path_of(a, from, names[i]);
        path_of(b, to, names[i]);
        copy_file(a, b);
    }
}

/* ---- Helpers: SQL ---------------------------------------------------------------------- */

/* noise(k, n): n bytes that do not compress, the same ones each time. */
static void noise(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    uint64_t x = (uint64_t)sqlite3_value_int64(v[0]) * 2654435761u + 1;
    int bytes = sqlite3_value_int(v[1]);
    uint8_t *out = sqlite3_malloc(bytes + 8);
    int i;

    (void)n;
    for (i = 0; i < bytes; i += 8) {
        x = x * 6364136223846793005u + 1442695040888963407u;
        uint64_t y = x ^ x >> 29;
        memcpy(out + i, &y, 8);
    }
    sqlite3_result_blob(ctx, out, bytes, sqlite3_free);
}

static sqlite3 *open_with(const char *dir, const char *vfs)
{
    char path[2048];
    sqlite3 *db = NULL;

    path_of(path, dir, "app.db");
    MUST(sqlite3_open_v2(path, &db,
                         SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE,
                         vfs) == SQLITE_OK);
    sqlite3_busy_timeout(db, 1000);
    sqlite3_create_function(db, "noise", 2, SQLITE_UTF8, NULL, noise, NULL,
                            NULL);
    return db;
}

/* sql, with $1 replaced. */
static int run_sql(sqlite3 *db, const char *sql, uint32_t page_size)
{
    char text[2048];
    size_t n = 0;

    while (*sql != '\0') {
        if (strncmp(sql, "$1", 2) == 0) {
            n += (size_t)snprintf(text + n, sizeof text - n, "%u",
                                  page_size / 4 * 3);
            sql += 2;
        } else {
            text[n++] = *sql++;
        }
        MUST(n < sizeof text - 16);
    }
    text[n] = '\0';
    return sqlite3_exec(db, text, NULL, NULL, NULL);
}

static void sql_ok(sqlite3 *db, const char *sql, uint32_t page_size)
{
    int rc = run_sql(db, sql, page_size);

    if (rc != SQLITE_OK) {
        wrong("%s: %s (%d)", sql, sqlite3_errmsg(db), rc);
    }
}

static uint64_t digest_query(sqlite3 *db, const char *sql, uint64_t sum)
{
    sqlite3_stmt *stmt;
    int rc;

    MUST(sqlite3_prepare_v2(db, sql, -1, &stmt, NULL) == SQLITE_OK);
    while ((rc = sqlite3_step(stmt)) == SQLITE_ROW) {
        for (int i = 0; i < sqlite3_column_count(stmt); i++) {
            int type = sqlite3_column_type(stmt, i);
            const void *p = sqlite3_column_blob(stmt, i);
            size_t n = (size_t)sqlite3_column_bytes(stmt, i);
            sum = XXH3_64bits_withSeed(p != NULL ? p : "", n,
                                       sum * 31 + (uint64_t)type);
        }
    }
    MUST(rc == SQLITE_DONE);
    sqlite3_finalize(stmt);
    return sum;
}

/* All rows of the schema and of the only table there is. */
static uint64_t digest_rows(sqlite3 *db)
{
    uint64_t sum = digest_query(
        db, "SELECT type, name, sql FROM sqlite_master ORDER BY name", 1);

    if (sqlite3_table_column_metadata(db, NULL, "t", NULL, NULL, NULL, NULL,
                                      NULL, NULL) == SQLITE_OK) {
        sum = digest_query(db, "SELECT id, v FROM t ORDER BY id", sum);
    }
    return sum;
}

/* ---- Helpers: the client --------------------------------------------------------------- */

/* "double" stands for the extension: it grants WRITE without taking the real
 * lock, refuses checkpoints and restarts, and holds the commit frame's header
 * back until "raft" has committed. As a foreign program it only grants. */
static struct
{
    struct replica *r;
    struct txn_builder txn;
    bool has_txn;
    bool committed; /* in this transaction */
    bool held;
    bool refuse;
    bool foreign;
    sqlite3_int64 held_at;
    uint8_t header[24];
} client;

struct double_file
{
    sqlite3_file base;
    sqlite3_file *real;
    bool is_wal;
};

static sqlite3_vfs *below;
static sqlite3_vfs double_vfs;
static sqlite3_io_methods double_methods;

#define REAL(f) (((struct double_file *)(f))->real)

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
static void d_barrier(sqlite3_file *f)
{
    REAL(f)->pMethods->xShmBarrier(REAL(f));
}
static int d_unmap(sqlite3_file *f, int delete_it)
{
    return REAL(f)->pMethods->xShmUnmap(REAL(f), delete_it);
}

static void client_unlocked(void)
{
    if (client.foreign) {
        return;
    }
    must_ok(replica_take_fence(client.r), client.r, "take_fence");
    if (client.has_txn) {
        must_ok(replica_settle(client.r, &client.txn), client.r, "settle");
        txn_builder_close(&client.txn);
        client.has_txn = false;
    }
}

static int d_shm_lock(sqlite3_file *f, int first, int n, int flags)
{
    bool lock = (flags & SQLITE_SHM_LOCK) != 0;

    if (first == WAL_LOCK_WRITE && n == 1) {
        if (lock) {
            client.committed = client.held = false;
            if (!client.foreign) {
                must_ok(replica_give_fence(client.r, 7), client.r, "give");
            }
        } else {
            client_unlocked();
        }
        return SQLITE_OK;
    }
    if (lock && (first == WAL_LOCK_CHECKPOINT || n == 4)) {
        return SQLITE_BUSY;
    }
    return REAL(f)->pMethods->xShmLock(REAL(f), first, n, flags);
}

/* Raft has it from here on, whoever dies. */
static void commit_to_log(const struct txn_builder *b)
{
    size_t end = shared->n_log > 0 ? shared->log_end[shared->n_log - 1] : 0;

    MUST(shared->n_log < LOG_MAX);
    for (size_t i = 0; i < b->n_records; i++) {
        MUST(end + b->records[i].len <= LOG_BYTES);
        memcpy(shared->log + end, b->records[i].data, b->records[i].len);
        end += b->records[i].len;
    }
    shared->log_end[shared->n_log] = end;
    shared->log_pos[shared->n_log] =
        (struct position){b->head.txid, b->head.after};
    shared->n_log++;
}

static int client_commit(sqlite3_file *f, int page_size)
{
    uint32_t last =
        (uint32_t)((client.held_at - WAL_HEADER_BYTES) / (page_size + 24) + 1);

    client.held = false;
    must_ok(replica_collect(client.r, last, load_u32_be(client.header + 4),
                            client.header, 42, 1, 64 << 20, &client.txn),
            client.r, "collect");
    if (client.refuse) {
        txn_builder_close(&client.txn);
        return SQLITE_BUSY;
    }
    commit_to_log(&client.txn);
    client.committed = client.has_txn = true;
    return REAL(f)->pMethods->xWrite(REAL(f), client.header, 24,
                                     client.held_at);
}

static int d_write(sqlite3_file *f, const void *p, int n, sqlite3_int64 at)
{
    bool is_wal = ((struct double_file *)f)->is_wal && !client.foreign;
    int rc;

    if (is_wal && n == 24 && !client.committed &&
        load_u32_be((const uint8_t *)p + 4) != 0) {
        memcpy(client.header, p, 24);
        client.held = true;
        client.held_at = at;
        return SQLITE_OK;
    }
    rc = REAL(f)->pMethods->xWrite(REAL(f), p, n, at);
    return rc == SQLITE_OK && is_wal && client.held &&
                   at == client.held_at + 24
               ? client_commit(f, n)
               : rc;
}

static int d_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *file,
                  int flags, int *out)
{
    struct double_file *f = (struct double_file *)file;
    int rc;

    (void)vfs;
    f->real = (sqlite3_file *)(f + 1);
    f->is_wal = (flags & SQLITE_OPEN_WAL) != 0;
    rc = below->xOpen(below, name, f->real, flags, out);
    f->base.pMethods = rc == SQLITE_OK ? &double_methods : NULL;
    return rc;
}

static void register_double(void)
{
    below = sqlite3_vfs_find("unix");
    double_methods = (sqlite3_io_methods){.iVersion = 2,
                                          .xClose = d_close,
                                          .xRead = d_read,
                                          .xWrite = d_write,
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
                                          .xShmLock = d_shm_lock,
                                          .xShmBarrier = d_barrier,
                                          .xShmUnmap = d_unmap};
    double_vfs = *below;
    double_vfs.szOsFile = (int)sizeof(struct double_file) + below->szOsFile;
    double_vfs.zName = "double";
    double_vfs.xOpen = d_open;
    sqlite3_vfs_register(&double_vfs, 0);
}

/* Did this change anything? Then SQLite had left headers unfinished. */
int __real_replica_mend(struct replica *r, uint32_t first,
                        struct wal_index_hdr *h);
int __wrap_replica_mend(struct replica *r, uint32_t first,
                        struct wal_index_hdr *h);
int __wrap_replica_mend(struct replica *r, uint32_t first,
                        struct wal_index_hdr *h)
{
    struct wal_index_hdr before = *h;
    int rc = __real_replica_mend(r, first, h);

    shared->mended |= memcmp(&before, h, sizeof before) != 0;
    return rc;
}

static void client_writes(struct replica *r, const char *dir, const char *sql,
                          uint32_t page_size, bool refuse)
{
    sqlite3 *db;
    int rc;

    memset(&client, 0, sizeof client);
    client.r = r;
    client.refuse = refuse;
    db = open_with(dir, "double");
    sql_ok(db, "PRAGMA cache_size=5; PRAGMA cache_spill=2", page_size);
    rc = run_sql(db, sql, page_size);
    MUST((rc & 0xff) == (refuse ? SQLITE_BUSY : SQLITE_OK));
    sqlite3_close(db);
}

/* ---- Helpers: worlds ---------------------------------------------------------------------- */

static void apply_bytes(struct replica *r, const uint8_t *p, size_t n)
{
    while (n > 0) {
        size_t len = load_u32(p);
        struct record rec;
        int rc;
        MUST(record_decode(p, len, &rec) == FLO_OK);
        rc = replica_apply(r, &rec);
        if (rc != FLO_DUPLICATE) {
            must_ok(rc, r, "apply");
        }
        p += len;
        n -= len;
    }
}

static void apply_txn(struct replica *r, const struct txn_builder *b)
{
    for (size_t i = 0; i < b->n_records; i++) {
        apply_bytes(r, b->records[i].data, b->records[i].len);
    }
}

/* What SQLite makes of a copy of the database and its WAL; *rows is what is in
 * it. The image is malloc'd. */
static uint8_t *recover_copy(const char *dir, size_t *n, uint64_t *rows)
{
    char copy[1024];
    char a[2048];
    char b[2048];
    sqlite3_int64 bytes = 0;
    unsigned char *s;
    uint8_t *image;
    sqlite3 *db;

    snprintf(copy, sizeof copy, "%s/copy", root);
    new_dir(copy);
    path_of(a, dir, "app.db");
    path_of(b, copy, "app.db");
    copy_file(a, b);
    path_of(a, dir, "app.db-wal");
    path_of(b, copy, "app.db-wal");
    copy_file(a, b);
    db = open_with(copy, "unix");
    MUST(digest_query(db,
                      "SELECT * FROM pragma_integrity_check "
                      "WHERE integrity_check <> 'ok'",
                      1) == 1);
    *rows = digest_rows(db);
    s = sqlite3_serialize(db, "main", &bytes, 0);
    image = malloc((size_t)bytes + 1);
    MUST(image != NULL && (s != NULL || bytes == 0));
    memcpy(image, s, (size_t)bytes);
    *n = (size_t)bytes;
    sqlite3_free(s);
    sqlite3_close(db);
    return image;
}

static uint64_t image_checksum(const uint8_t *image, size_t n, uint32_t size)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < n / size; i++) {
        sum ^= page_hash((uint32_t)i + 1, image + i * size, size);
    }
    return sum;
}

static void add_to_world(struct world *w, unsigned i, struct replica *r,
                         const char *sql, sqlite3 *plain, const char *dir)
{
    uint64_t rows;
    size_t n;

    shared->n_log = 0;
    client_writes(r, dir, sql, w->page_size, false);
    MUST(shared->n_log == 1);
    sql_ok(plain, sql, w->page_size);
    w->pos[i + 1] = r->position;
    w->rows[i + 1] = digest_rows(plain);
    free(w->image);
    w->image = recover_copy(dir, &n, &rows);
    w->n_pages = (uint32_t)(n / w->page_size);
    MUST(rows == w->rows[i + 1]);
    MUST(image_checksum(w->image, n, w->page_size) == r->position.checksum);
}

/* The records of the transaction that was just committed. */
static void keep_records(struct world *w, unsigned i)
{
    struct txn_builder *b = &w->txn[i];
    size_t at = 0;

    b->head.txid = i + 1;
    while (at < shared->log_end[0]) {
        size_t len = load_u32(shared->log + at);
        b->records = realloc(b->records, ++b->n_records * sizeof *b->records);
        MUST(b->records != NULL);
        buf_init(&b->records[b->n_records - 1], len);
        MUST(buf_append(&b->records[b->n_records - 1], shared->log + at,
                        len) == FLO_OK);
        at += len;
    }
}

static void make_world(struct world *w, uint32_t page_size)
{
    char a[512];
    char p[512];
    struct replica r;
    sqlite3 *plain;
    unsigned i;

    snprintf(context, sizeof context, "world of page size %u", page_size);
    snprintf(a, sizeof a, "%s/world", root);
    snprintf(p, sizeof p, "%s/plain", root);
    new_dir(a);
    new_dir(p);
    w->page_size = page_size;
    must_ok(replica_open(&r, a, "app", 1000), &r, "open");
    must_ok(replica_make_first(&r, page_size, 0, 9, 1, &w->txn[0]), &r,
            "make_first");
    apply_txn(&r, &w->txn[0]);
    w->pos[1] = r.position;
    plain = open_with(p, "unix");
    w->rows[0] = w->rows[1] = digest_rows(plain);
    sql_ok(plain, "PRAGMA journal_mode=WAL", page_size);
    for (i = 1; i < CHAIN; i++) {
        add_to_world(w, i, &r, chain_sql[i - 1], plain, a);
        keep_records(w, i);
    }
    MUST(page_size != 65536 || w->txn[4].n_records > 1);
    sqlite3_close(plain);
    replica_close(&r);
}

static struct world *world_of(uint32_t page_size)
{
    for (unsigned i = 0; i < n_worlds; i++) {
        if (worlds[i].page_size == page_size) {
            return &worlds[i];
        }
    }
    MUST(n_worlds < sizeof worlds / sizeof worlds[0]);
    make_world(&worlds[n_worlds], page_size);
    return &worlds[n_worlds++];
}

static void forget_worlds(void)
{
    for (unsigned i = 0; i < n_worlds; i++) {
        for (unsigned k = 0; k < CHAIN; k++) {
            txn_builder_close(&worlds[i].txn[k]);
        }
        free(worlds[i].image);
    }
}

/* ---- Helpers: running a program ----------------------------------------------------------- */

static void resync(struct replica *r, const struct world *w)
{
    uint32_t pgno;

    must_ok(replica_replace_begin(r, w->page_size), r, "replace_begin");
    for (pgno = 1; pgno <= w->n_pages; pgno++) {
        must_ok(replica_replace_page(
                    r, pgno, w->image + (size_t)(pgno - 1) * w->page_size),
                r, "replace_page");
    }
    must_ok(replica_replace_commit(r, w->n_pages, w->pos[CHAIN]), r,
            "replace_commit");
}

static void apply_merged(struct replica *r, const struct world *w, unsigned n)
{
    struct wire_blob records[CHAIN];
    size_t n_applied;

    MUST(r->position.txid + n <= CHAIN);
    for (unsigned i = 0; i < n; i++) {
        const struct buf *record = w->txn[r->position.txid + i].records;
        records[i] = (struct wire_blob){record->data, (uint32_t)record->len};
    }
    shared->n_merging = n;
    must_ok(replica_apply_merged(r, records, n, &n_applied), r, "apply_merged");
    MUST(n_applied == n);
    shared->n_merging = 0;
}

static void look(struct replica *r)
{
    struct replica_view v;
    uint8_t *image = malloc(r->page_size);
    uint32_t pgno;

    must_ok(replica_view_open_part(r, 1, UINT32_MAX, &v), r, "view_open");
    for (pgno = 1; pgno <= v.n_pages; pgno++) {
        must_ok(replica_view_read(&v, pgno, image), r, "view_read");
        MUST(XXH3_64bits(image, 0) != 0 || v.hashes[pgno - 1] != 0);
    }
    replica_view_close(&v);
    free(image);
}

static void foreign_write(struct replica *r, const char *dir,
                          uint32_t page_size)
{
    sqlite3 *db;

    memset(&client, 0, sizeof client);
    client.r = r;
    client.foreign = true;
    db = open_with(dir, "double");
    sql_ok(db, "INSERT INTO t(v) VALUES('foreign')", page_size);
    sqlite3_close(db);
    MUST(replica_check_foreign(r) == FLO_MISMATCH);
    must_ok(replica_rehash(r), r, "rehash");
    MUST(r->state == REPLICA_SUSPECT);
}

/* What wal_checkpoint(TRUNCATE) does to the index. */
static void client_truncates(struct replica *r)
{
    struct wal_index_hdr h = r->impl->hdr;
    wal_region *index;

    must_ok(replica_give_fence(r, 7), r, "give");
    must_ok(shm_region(r->impl->dbf, 0, false, &index), r, "index");
    h.mx_frame = 0;
    store_u32_be(h.salt, load_u32_be(h.salt) + 1);
    wal_index_seal(&h);
    wal_index_store(index, 1, &h);
    wal_index_store(index, 0, &h);
    wal_index_set_backfill(index, 0, 0);
    must_ok(replica_take_fence(r), r, "take_fence");
    must_ok(replica_check_foreign(r), r, "check_foreign");
    MUST(r->wal_frames == 0);
}

static int replica_drop(struct replica *r)
{
    char kept[sizeof r->kept];
    int rc = replica_discard(r, kept, sizeof kept);

    replica_close(r);
    return rc;
}

static void operate(struct replica *r, const char *dir, char op,
                    const struct world *w, unsigned *n_client)
{
    struct position before = r->position;
    bool done;

    switch (op) {
        case 'a':
            apply_txn(r, &w->txn[r->position.txid]);
            break;
        case 'w':
            client_writes(r, dir, client_sql[(*n_client)++], w->page_size,
                          false);
            break;
        case 'u':
            client_writes(r, dir, client_sql[1], w->page_size, true);
            break;
        case 'm':
            shared->mended = false;
            client_writes(r, dir, mend_sql, w->page_size, false);
            MUST(shared->mended);
            break;
        case 'x':
            resync(r, w);
            break;
        case '0':
            must_ok(replica_replace_begin(r, w->page_size), r, "begin");
            must_ok(replica_replace_commit(r, 0, (struct position){0}), r,
                    "replace by nothing");
            break;
        case 'i':
            must_ok(replica_identify(r, w->pos[4]), r, "identify");
            break;
        case 'c':
            must_ok(replica_checkpoint(r, &done), r, "checkpoint");
            MUST(done);
            break;
        case 'k':
            must_ok(replica_copy_wal(r, r->wal_frames, &done), r, "copy");
            MUST(done);
            break;
        case 't':
            client_truncates(r);
            break;
        case 'r':
        case 'R':
            r->reuses_wal = op == 'R';
            must_ok(replica_restart_wal(r), r, "restart");
            break;
        case 'g':
            r->reuses_wal = false;
            MUST(r->has_old_frames && replica_restart_wal(r) == FLO_BUSY && !r->has_old_frames);
            break;
        case 's':
            must_ok(replica_sync(r), r, "sync");
            shared->synced = before;
            break;
        case 'v':
            look(r);
            break;
        case 'h':
            must_ok(replica_rehash(r), r, "rehash");
            break;
        case 'f':
            foreign_write(r, dir, w->page_size);
            break;
        case 'd':
            must_ok(replica_drop(r), r, "drop");
            break;
        default:
            MUST(op >= '2' && op <= '9');
            apply_merged(r, w, (unsigned)(op - '0'));
    }
    shared->reached = r->position;
    shared->state = r->state;
}

/* While the replica is closed. */
static void damage(const char *dir, char op, uint32_t page_size)
{
    char path[2048];
    sqlite3 *db;
    int on = 1;
    int fd;

    switch (op) {
        case 'D':
            db = open_with(dir, "unix");
            sqlite3_file_control(db, "main", SQLITE_FCNTL_PERSIST_WAL, &on);
            sql_ok(db, "UPDATE t SET v = 'foreign'", page_size);
            sqlite3_close(db);
            break;
        case 'P':
            path_of(path, dir, "app.db-pos");
            MUST(remove(path) == 0);
            break;
        default:
            path_of(path, dir, "app.db-wal");
            MUST(remove(path) == 0);
            path_of(path, dir, "app.db");
            fd = open(path, O_WRONLY | O_CLOEXEC);
            MUST(fd >= 0 && write(fd, path, 100) == 100);
            close(fd);
    }
}

static void prepare(const struct scenario *s, const char *dir)
{
    const struct world *w =
        world_of(s->old_page_size != 0 ? s->old_page_size : s->page_size);
    unsigned n_client = 0;
    struct replica r;
    const char *op;

    new_dir(dir);
    memset(shared, 0, offsetof(struct shared, log));
    must_ok(replica_open(&r, dir, "app", 1000), &r, "open");
    for (op = s->prepare; *op != '\0' && strchr("DPB", *op) == NULL; op++) {
        operate(&r, dir, *op, w, &n_client);
    }
    replica_close(&r);
    for (; *op != '\0'; op++) {
        damage(dir, *op, w->page_size);
    }
}

/* ---- Helpers: what is true ------------------------------------------------------------------ */

/* Every position that can be reached, and the rows there. */
struct known
{
    struct position pos;
    uint64_t rows;
};

static struct
{
    struct known known[2 * CHAIN + LOG_MAX + 2];
    unsigned n;
    struct position start; /* after prepare */
    struct position end;   /* after run; where recovery must arrive */
    enum replica_state start_state;
    enum replica_state end_state;
} truth;

static void learn(struct position p, uint64_t rows)
{
    MUST(truth.n < sizeof truth.known / sizeof truth.known[0]);
    truth.known[truth.n++] = (struct known){p, rows};
}

/* The rows after each of the client's transactions: plain SQLite runs them on
 * a copy of what was prepared. */
static void learn_client(const struct scenario *s, const char *template)
{
    char dir[512];
    sqlite3 *db;
    unsigned n = 0;
    unsigned i = 0;
    const char *op;

    snprintf(dir, sizeof dir, "%s/plain", root);
    copy_replica(template, dir);
    db = open_with(dir, "unix");
    for (op = s->run; *op != '\0'; op++) {
        if (*op == 'w' || *op == 'm') {
            sql_ok(db, *op == 'w' ? client_sql[n++] : mend_sql, s->page_size);
            learn(shared->log_pos[i++], digest_rows(db));
        }
    }
    MUST(i == shared->n_log);
    sqlite3_close(db);
}

/* Runs the program once, undisturbed. */
static void learn_truth(const struct scenario *s, const char *template)
{
    const struct world *w = world_of(s->page_size);
    char dir[512];
    unsigned n_client = 0;
    struct replica r;
    const char *op;

    memset(&truth, 0, sizeof truth);
    memset(shared, 0, offsetof(struct shared, log));
    snprintf(dir, sizeof dir, "%s/work", root);
    copy_replica(template, dir);
    must_ok(replica_open(&r, dir, "app", 1000), &r, "open");
    truth.start = r.position;
    truth.start_state = r.state;
    for (op = s->run; *op != '\0'; op++) {
        operate(&r, dir, *op, w, &n_client);
    }
    truth.end = shared->reached;
    truth.end_state = shared->state;
    replica_close(&r);
    for (unsigned i = 0; i <= CHAIN; i++) {
        learn(w->pos[i], w->rows[i]);
    }
    if (s->old_page_size != 0) {
        const struct world *old = world_of(s->old_page_size);
        for (unsigned i = 1; i <= CHAIN; i++) {
            learn(old->pos[i], old->rows[i]);
        }
    }
    learn_client(s, template);
}

static const struct known *find_known(struct position p)
{
    for (unsigned i = 0; i < truth.n; i++) {
        if (position_equal(truth.known[i].pos, p)) {
            return &truth.known[i];
        }
    }
    return NULL;
}

/* ---- Helpers: after the crash ---------------------------------------------------------------- */

/* It says GOOD: then it has the content, and so has what SQLite recovers. */
static void check_content(struct replica *r, const char *dir)
{
    const struct known *k = find_known(r->position);
    const uint64_t *hashes = replica_hashes(r);
    uint64_t rows;
    uint8_t *image;
    size_t n;

    if (k == NULL) {
        wrong("GOOD at txid %llu with a checksum that is none",
              (unsigned long long)r->position.txid);
    }
    image = recover_copy(dir, &n, &rows);
    MUST(n == (size_t)r->n_pages * r->page_size);
    MUST(image_checksum(image, n, r->page_size) == r->position.checksum);
    for (uint32_t i = 0; i < r->n_pages; i++) {
        MUST(hashes[i] == page_hash(i + 1, image + (size_t)i * r->page_size,
                                    r->page_size));
    }
    MUST(rows == k->rows);
    free(image);
}

static bool is_one_of(enum replica_state state, const char *may_be)
{
    return (state == REPLICA_PRISTINE && strchr(may_be, 'P') != NULL) ||
           (state == REPLICA_SUSPECT && strchr(may_be, 'S') != NULL) ||
           (state == REPLICA_BROKEN && strchr(may_be, 'B') != NULL);
}

/* Killed: the last position reached, or the next one. Merged transactions come all or none. */
static void check_killed(const struct scenario *s, const struct replica *r)
{
    bool advances = strpbrk(s->run, "x0df") == NULL;
    unsigned n_next = shared->n_merging > 0 ? shared->n_merging : 1;

    if (r->state != REPLICA_GOOD && !is_one_of(r->state, s->may_be)) {
        wrong("state %d: %s", (int)r->state, r->errmsg);
    }
    if (r->state == REPLICA_PRISTINE && advances) {
        MUST(shared->reached.txid == 0);
    }
    if (r->state == REPLICA_GOOD && advances) {
        MUST(r->position.txid == shared->reached.txid ||
             r->position.txid == shared->reached.txid + n_next ||
             truth.start_state == REPLICA_SUSPECT);
    } else if (r->state == REPLICA_GOOD) {
        MUST(position_equal(r->position, truth.start) ||
             position_equal(r->position, truth.end));
    }
}

/* After a power loss. What the disk had is GOOD, or its checksum tells. */
static void check_lost(const struct scenario *s, struct replica *r)
{
    bool advances = strpbrk(s->run, "x0d") == NULL;

    if (r->state == REPLICA_SUSPECT) {
        for (unsigned i = 0; i < truth.n; i++) {
            if (truth.known[i].pos.txid != 0 &&
                replica_identify(r, truth.known[i].pos) == FLO_OK) {
                break;
            }
        }
    }
    if (r->state == REPLICA_GOOD && advances &&
        r->position.txid < shared->synced.txid) {
        wrong("txid %llu, but %llu was synced",
              (unsigned long long)r->position.txid,
              (unsigned long long)shared->synced.txid);
    }
    if (r->state != REPLICA_GOOD && advances && strchr(s->run, 'f') == NULL) {
        MUST(shared->synced.txid == 0); /* raft's log may not have it any more */
    }
}

/* As the daemon does: raft's log, or a resync. */
static void go_on(const struct scenario *s, struct replica *r)
{
    const struct world *w = world_of(s->page_size);
    size_t n = shared->n_log > 0 ? shared->log_end[shared->n_log - 1] : 0;
    bool in_chain = truth.end_state == REPLICA_GOOD &&
                    strpbrk(s->run, "xf") == NULL;
    uint64_t end = truth.end.txid;

    if (strpbrk(s->run, "wmu") != NULL) {
        end = shared->n_log > 0 ? shared->log_pos[shared->n_log - 1].txid
                                : truth.start.txid;
    }
    if (!in_chain || r->state == REPLICA_SUSPECT || r->state == REPLICA_BROKEN) {
        if (!position_equal(r->position, w->pos[CHAIN])) {
            resync(r, w);
        }
        MUST(position_equal(r->position, w->pos[CHAIN]));
        return;
    }
    while (r->position.txid < truth.start.txid ||
           (strpbrk(s->run, "wmu") == NULL && r->position.txid < end)) {
        apply_txn(r, &w->txn[r->position.txid]);
    }
    apply_bytes(r, shared->log, n);
    MUST(r->position.txid == end);
}

static void check_after(const struct scenario *s, const char *dir,
                        enum crash_kind kind)
{
    struct position found;
    struct replica r;

    must_ok(replica_open(&r, dir, "app", 1000), &r, "open after the crash");
    if (kind == CRASH_POWER) {
        check_lost(s, &r);
    } else {
        check_killed(s, &r);
    }
    found = r.position;
    if (r.state == REPLICA_GOOD) {
        check_content(&r, dir);
    }
    go_on(s, &r);
    MUST(r.state == REPLICA_GOOD);
    if (!position_equal(found, r.position)) {
        check_content(&r, dir);
    }
    replica_close(&r);
}

/* ---- Helpers: the crash ------------------------------------------------------------------------ */

struct run
{
    const struct scenario *s;
    enum crash_kind kind;
    bool held;
    unsigned at;
    const char *dir;
    const char *out;
};

static void __attribute__((noreturn)) child(const struct run *c, int go)
{
    const struct world *w = world_of(c->s->page_size);
    unsigned n_client = 0;
    static struct replica r;
    const char *op;
    char byte;

    in_child = true;
    if (read(go, &byte, 1) != 1) {
        _exit(WRONG);
    }
    crash_arm(c->kind, c->at, &r, c->dir, c->out, DISK_VARIANTS + n_random,
              seed);
    must_ok(replica_open(&r, c->dir, "app", 1000), &r, "open");
    for (op = c->s->run; *op != '\0'; op++) {
        operate(&r, c->dir, *op, w, &n_client);
    }
    crash_step(STEP_END);
    _exit(0);
}

/* What has failed is done again, once what the disk may have lost is written. */
static void persist(struct replica *r, const char *dir, char op, const struct world *w)
{
    unsigned n_client = 0;

    if (setjmp(again) != 0) {
        must_ok(replica_write_again(r), r, "write_again");
        if (op == 'r' || op == 'R') {
            operate(r, dir, 'c', w, &n_client);
        }
    }
    operate(r, dir, op, w, &n_client);
}

/* Ends with a power loss, or with 0 if it makes less than `at` syncs. */
static void __attribute__((noreturn)) lossy_child(const struct run *c)
{
    const struct world *w = world_of(c->s->page_size);
    static struct replica r;

    in_child = may_fail = true;
    crash_arm(c->kind, 0, &r, c->dir, c->out, DISK_VARIANTS + n_random, seed);
    crash_fail_sync(c->at);
    (void)setjmp(again);
    must_ok(replica_open(&r, c->dir, "app", 1000), &r, "open");
    for (const char *op = c->s->run; *op != '\0'; op++) {
        persist(&r, c->dir, *op, w);
    }
    if (crash_sync_has_failed()) {
        crash_now();
    }
    _exit(0);
}

/* The step that the child ended at, STEP_NONE: none. */
static enum step crash_once(const struct run *c, sqlite3 **holder)
{
    int status;
    int go[2];
    pid_t pid;

    MUST(pipe(go) == 0);
    pid = fork();
    if (pid == 0) {
        close(go[1]);
        child(c, go[0]);
    }
    close(go[0]);
    if (c->held) {
        /* After the fork: SQLite's locks are not to be inherited. */
        *holder = open_with(c->dir, "unix");
        sql_ok(*holder, "PRAGMA wal_autocheckpoint=0", 0);
        (void)digest_rows(*holder);
    }
    MUST(write(go[1], "g", 1) == 1);
    close(go[1]);
    MUST(waitpid(pid, &status, 0) == pid);
    MUST(WIFEXITED(status));
    if (WEXITSTATUS(status) == 0) {
        return STEP_NONE;
    }
    if (WEXITSTATUS(status) <= CRASH_EXIT) {
        wrong("the child ended with %d", WEXITSTATUS(status));
    }
    return (enum step)(WEXITSTATUS(status) - CRASH_EXIT);
}

static void check_variants(const struct run *c)
{
    char text[400];
    unsigned i;

    if (c->kind == CRASH_KILL) {
        check_after(c->s, c->dir, c->kind);
        return;
    }
    snprintf(text, sizeof text, "%.399s", context);
    for (i = 0; i < DISK_VARIANTS + n_random; i++) {
        char dir[600];
        snprintf(dir, sizeof dir, "%s/disk.%u", c->out, i);
        snprintf(context, sizeof context, "%s, disk %u", text, i);
        check_after(c->s, dir, c->kind);
        remove_dir(dir);
    }
}

static void crash_everywhere(const struct scenario *s, enum crash_kind kind,
                             bool held)
{
    static const char *const names[] = {"kill", "power"};
    unsigned found[N_STEPS] = {0};
    char template[300];
    char dir[300];
    enum step step = STEP_END;
    unsigned points = 0;
    struct run c = {.s = s, .kind = kind, .held = held, .dir = dir,
                    .out = root};

    snprintf(template, sizeof template, "%s/template", root);
    snprintf(dir, sizeof dir, "%s/work", root);
    prepare(s, template);
    snprintf(context, sizeof context, "%s", s->name);
    learn_truth(s, template);
    /* Beginning somewhere else each time: many programs begin alike. */
    for (c.at = 1 + (unsigned)((seed + n_runs++) % every); step != STEP_NONE;
         c.at += every) {
        sqlite3 *holder = NULL;
        memset(shared, 0, offsetof(struct shared, log));
        shared->reached = shared->synced = truth.start;
        shared->state = truth.start_state;
        copy_replica(template, dir);
        snprintf(context, sizeof context, "%s_%s, step %u",
                 held ? "held" : names[kind], s->name, c.at);
        step = crash_once(&c, &holder);
        snprintf(context + strlen(context), sizeof context - strlen(context),
                 " (%s)", step_names[step]);
        if (step != STEP_NONE) {
            found[step]++;
            points++;
            check_variants(&c);
        }
        sqlite3_close(holder);
    }
    MUST(found[STEP_END] == 1 || every > 1);
    print_message("%u points:", points);
    for (int i = 1; i < N_STEPS; i++) {
        if (found[i] > 0) {
            print_message(" %s %u,", step_names[i], found[i]);
        }
        hits[i] += found[i];
    }
    print_message("\n");
    total[kind] += points;
}

static void fail_every_sync(const struct scenario *s)
{
    struct run c = {.s = s, .kind = CRASH_POWER, .out = root};
    char template[300], dir[300];
    int status;

    snprintf(template, sizeof template, "%s/template", root);
    snprintf(dir, sizeof dir, "%s/work", root);
    c.dir = dir;
    prepare(s, template);
    snprintf(context, sizeof context, "%s", s->name);
    learn_truth(s, template);
    do {
        pid_t pid;

        c.at++;
        memset(shared, 0, offsetof(struct shared, log));
        shared->reached = truth.start;
        shared->state = truth.start_state;
        copy_replica(template, dir);
        snprintf(context, sizeof context, "lossy_%s, sync %u", s->name, c.at);
        pid = fork();
        if (pid == 0) {
            lossy_child(&c);
        }
        MUST(waitpid(pid, &status, 0) == pid && WIFEXITED(status));
        if (WEXITSTATUS(status) != 0) {
            MUST(WEXITSTATUS(status) == CRASH_EXIT + STEP_END);
            MUST(shared->synced.txid != 0);
            check_variants(&c);
        }
    } while (WEXITSTATUS(status) != 0);
    print_message("%u syncs\n", c.at - 1);
    MUST(c.at > 2);
}

/* ---- Tests ------------------------------------------------------------------------------------- */

/* A disk that fails once and then works: what a later replica_sync calls durable is. */
static void test_lossy(void **state)
{
    fail_every_sync(*state);
}

/* Killed at any step, the replica comes back with the old or the new state. */
static void test_kill(void **state)
{
    crash_everywhere(*state, CRASH_KILL, false);
}

/* The same, and another process keeps what was in the wal-index. */
static void test_held(void **state)
{
    crash_everywhere(*state, CRASH_KILL, true);
}

/* After a power loss at any step, whatever of what was not synced is left, the
 * replica knows what it has, and has what was synced. */
static void test_power(void **state)
{
    crash_everywhere(*state, CRASH_POWER, false);
}

/* A few points of each program may not have one of a rare kind: then all are taken,
 * until there is one. */
static void look_for(enum step kind)
{
    unsigned usual = every;

    every = 1;
    for (size_t i = 0; i < N_SCENARIOS && hits[kind] == 0; i++) {
        crash_everywhere(&scenarios[i], CRASH_KILL, false);
    }
    every = usual;
}

/* Each kind of step was crashed at, in this run. */
static void test_all_kinds(void **state)
{
    (void)state;
    for (int i = 1; i < N_STEPS; i++) {
        look_for((enum step)i);
        if (hits[i] == 0) {
            fail_msg("no crash at: %s", step_names[i]);
        }
    }
    print_message("%u points killed at, %u times %u power losses\n",
                  total[CRASH_KILL], total[CRASH_POWER],
                  DISK_VARIANTS + n_random);
}

/* ---- Main ---------------------------------------------------------------------------------------- */

#define TESTS_MAX (3 * N_SCENARIOS + N_LOSSY + 1)

static struct CMUnitTest tests[TESTS_MAX];
static char names[TESTS_MAX][64];
static size_t n_tests;

static void add_test(const char *kind, const struct scenario *s,
                     CMUnitTestFunction f, const char *only)
{
    char *name = names[n_tests];

    snprintf(name, sizeof names[0], "%s%s%s", kind, s != NULL ? "_" : "",
             s != NULL ? s->name : "");
    if (only == NULL || strcmp(only, name) == 0) {
        tests[n_tests++] = (struct CMUnitTest){
            .name = name,
            .test_func = f,
            .initial_state = (void *)(uintptr_t)s};
    }
}

static uint64_t number_from(const char *name, uint64_t otherwise)
{
    const char *text = getenv(name);

    return text != NULL ? strtoull(text, NULL, 10) : otherwise;
}

static void say_seed(const char *program, const char *only)
{
    printf("seed: CRASH_SEED=%llu CRASH_VARIANTS=%u CRASH_EVERY=%u %s%s%s\n",
           (unsigned long long)seed, n_random, every, program,
           only ? " " : "", only ? only : "");
    fflush(stdout);
}

int main(int argc, char **argv)
{
    const char *only = argc > 1 ? argv[1] : NULL;
    const char *tmp = getenv("TMPDIR");
    int failed;

    seed = number_from("CRASH_SEED", 1);
    n_random = (unsigned)number_from("CRASH_VARIANTS", 1);
    every = (unsigned)number_from("CRASH_EVERY", 1);
    if (every == 0) {
        fprintf(stderr, "CRASH_EVERY is at least 1\n");
        return 2;
    }
    say_seed(argv[0], only);
    snprintf(root, sizeof root, "%s/flotilla-crash-XXXXXX",
             tmp != NULL ? tmp : "/tmp");
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE,
                  MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED || mkdtemp(root) == NULL) {
        perror(root);
        return 1;
    }
    crash_register();
    register_double();
    for (size_t i = 0; i < N_SCENARIOS; i++) {
        const struct scenario *s = &scenarios[i];
        add_test("kill", s, test_kill, only);
        if (!s->alone && s->prepare[0] != '\0') {
            add_test("held", s, test_held, only);
        }
        add_test("power", s, test_power, only);
    }
    for (size_t i = 0; i < N_LOSSY; i++) {
        add_test("lossy", &lossy[i], test_lossy, only);
    }
    add_test("all_kinds", NULL, test_all_kinds, only);
    failed = _cmocka_run_group_tests("crash", tests, n_tests, NULL, NULL);
    forget_worlds();
    remove_dir(root);
    say_seed(argv[0], only);
    return failed;
}
