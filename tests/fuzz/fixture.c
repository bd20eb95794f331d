/* The replica that targets damage; see fixture.h. */
#include "tests/fuzz/fixture.h"

#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "tests/fuzz/fuzz.h"

static struct fixture the;
static struct bytes images[2];

/* ---- Files ------------------------------------------------------------------------- */

void fixture_write(const char *dir, const char *name, const void *p, size_t n)
{
    char path[400];
    FILE *fp;

    snprintf(path, sizeof path, "%s/%s", dir, name);
    (void)unlink(path);
    if (p == NULL) {
        return;
    }
    fp = fopen(path, "wb");
    REQUIRE(fp != NULL && fwrite(p, 1, n, fp) == n && fclose(fp) == 0);
}

static struct bytes slurp(const char *name)
{
    struct bytes out;
    struct stat st;
    char path[400];
    FILE *fp;

    snprintf(path, sizeof path, "%s/%s", the.dir, name);
    REQUIRE(stat(path, &st) == 0);
    out.n = (size_t)st.st_size;
    out.p = malloc(out.n + 1);
    fp = fopen(path, "rb");
    REQUIRE(out.p != NULL && fp != NULL);
    REQUIRE(fread(out.p, 1, out.n, fp) == out.n);
    fclose(fp);
    return out;
}

void fixture_reset(const struct fixture *f, const char *dir)
{
    fixture_write(dir, "app.db", f->db.p, f->db.n);
    fixture_write(dir, "app.db-wal", f->wal.p, f->wal.n);
    fixture_write(dir, "app.db-pos", f->pos.p, f->pos.n);
    fixture_write(dir, "app.db-shm", NULL, 0);
    fixture_write(dir, "app.db-fence", NULL, 0);
    fixture_write(dir, "app.db-journal", NULL, 0);
}

static void remove_directory(void)
{
    char command[300];

    snprintf(command, sizeof command, "rm -rf '%s'", the.dir);
    if (system(command) != 0) {
        fprintf(stderr, "%s was left behind\n", the.dir);
    }
}

static void make_directory(void)
{
    const char *tmp = getenv("TMPDIR");

    if (tmp == NULL) {
        tmp = access("/dev/shm", W_OK) == 0 ? "/dev/shm" : "/tmp";
    }
    snprintf(the.dir, sizeof the.dir, "%s/flotilla-fuzz-XXXXXX", tmp);
    REQUIRE(mkdtemp(the.dir) != NULL);
    atexit(remove_directory);
}

/* ---- Content -------------------------------------------------------------------------- */

uint64_t fixture_checksum(const uint8_t *image, uint32_t n, uint32_t page_size)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < n; i++) {
        if (i + 1 != wal_lock_page(page_size)) {
            sum ^= page_hash(i + 1, image + (size_t)i * page_size, page_size);
        }
    }
    return sum;
}

/* What an application would have written, as whole files. */
static void make_images(void)
{
    static const char *const sql[2] = {
        "PRAGMA page_size=512; PRAGMA journal_mode=WAL;"
        "CREATE TABLE t(k INTEGER PRIMARY KEY, v);"
        "INSERT INTO t VALUES (1, hex(zeroblob(300))), (2, 'two');",
        "INSERT INTO t VALUES (3, hex(zeroblob(200))), (4, 'four');"};
    char path[400];
    sqlite3 *db;

    snprintf(path, sizeof path, "%s/source.db", the.dir);
    REQUIRE(sqlite3_open_v2(path, &db,
                            SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE,
                            "unix") == SQLITE_OK);
    for (int i = 0; i < 2; i++) {
        sqlite3_int64 n = 0;
        REQUIRE(sqlite3_exec(db, sql[i], NULL, NULL, NULL) == SQLITE_OK);
        images[i].p = sqlite3_serialize(db, "main", &n, 0);
        images[i].n = (size_t)n;
        REQUIRE(images[i].p != NULL);
    }
    (void)sqlite3_close(db);
}

/* Transaction i + 1 makes the file images[i]. */
static void apply(struct replica *r, int i)
{
    uint32_t n = (uint32_t)(images[i].n / FIXTURE_PAGE);
    struct record head = {.db = "app",
                          .txid = (uint64_t)i + 1,
                          .before = r->position.checksum,
                          .commit_id = 77,
                          .origin = 1,
                          .page_size = FIXTURE_PAGE,
                          .n_pages = n};
    uint64_t after = fixture_checksum(images[i].p, n, FIXTURE_PAGE);
    struct txn_builder b;
    struct record rec;

    REQUIRE(txn_builder_init(&b, &head, 1u << 20) == FLO_OK);
    for (uint32_t k = 0; k < n; k++) {
        REQUIRE(txn_builder_page(&b, k + 1, images[i].p + k * FIXTURE_PAGE, NULL) ==
                FLO_OK);
    }
    REQUIRE(txn_builder_finish(&b, after) == FLO_OK && b.n_records == 1);
    REQUIRE(record_decode(b.records[0].data, b.records[0].len, &rec) == FLO_OK);
    REQUIRE(replica_apply(r, &rec) == FLO_OK);
    txn_builder_close(&b);
    the.at[i] = r->position;
}

struct fixture *fixture_get(void)
{
    struct replica r;
    bool done = false;

    if (the.dir[0] != '\0') {
        return &the;
    }
    make_directory();
    make_images();
    REQUIRE(replica_open(&r, the.dir, "app", 1000) == FLO_OK);
    apply(&r, 0);
    REQUIRE(replica_checkpoint(&r, &done) == FLO_OK && done);
    REQUIRE(replica_restart_wal(&r) == FLO_OK);
    apply(&r, 1);
    the.n_pages = r.n_pages;
    the.wal_frames = r.wal_frames;
    replica_close(&r);
    the.db = slurp("app.db");
    the.wal = slurp("app.db-wal");
    the.pos = slurp("app.db-pos");
    REQUIRE(the.wal.n > 2 * FIXTURE_PAGE);
    for (int i = 0; i < 2; i++) {
        sqlite3_free(images[i].p);
        images[i].p = NULL;
    }
    return &the;
}
