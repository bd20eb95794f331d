/* A database that only one replica has becomes the others', part by part. */
#define _GNU_SOURCE
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"

#define MAX_BYTES (64u << 20)

/* ---- Fixture --------------------------------------------------------------------- */

struct fixture
{
    char root[256];
    char a[300], b[300]; /* two nodes' directories */
};

static void delete_all(const char *path)
{
    char command[1000];

    snprintf(command, sizeof command, "rm -rf %s", path);
    assert_int_equal(system(command), 0);
}

static int set_up(void **state)
{
    const char *tmp = getenv("TMPDIR");
    struct fixture *f = calloc(1, sizeof *f);

    assert_non_null(f);
    snprintf(f->root, sizeof f->root, "%s/flotilla-bring-XXXXXX",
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

    delete_all(f->root);
    free(f);
    return 0;
}

/* ---- Helpers --------------------------------------------------------------------- */

static sqlite3 *open_plain(const char *dir)
{
    char path[600];
    sqlite3 *db;

    snprintf(path, sizeof path, "%s/app.db", dir);
    assert_int_equal(sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE |
                                                    SQLITE_OPEN_CREATE,
                                     "unix"),
                     SQLITE_OK);
    return db;
}

/* What somebody makes without the extension: bytes of rows in pages of that size. */
static void make(const char *dir, unsigned page_size, unsigned bytes, const char *more)
{
    sqlite3 *db = open_plain(dir);
    char *sql = sqlite3_mprintf(
        "PRAGMA page_size=%u; PRAGMA auto_vacuum=%d; CREATE TABLE t(b);"
        "WITH RECURSIVE i(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM i WHERE n<%u)"
        "INSERT INTO t SELECT randomblob(1000) FROM i; %s",
        page_size, page_size == 512, bytes / 1000, more);

    if (sqlite3_exec(db, sql, NULL, NULL, NULL) != SQLITE_OK) {
        fail_msg("%s: %s", sql, sqlite3_errmsg(db));
    }
    sqlite3_free(sql);
    sqlite3_close(db);
}

static int number(sqlite3 *db, const char *sql)
{
    sqlite3_stmt *q;
    int n;

    assert_int_equal(sqlite3_prepare_v2(db, sql, -1, &q, NULL), SQLITE_OK);
    assert_int_equal(sqlite3_step(q), SQLITE_ROW);
    n = sqlite3_column_int(q, 0);
    sqlite3_finalize(q);
    return n;
}

static void apply(struct replica *r, const struct txn_builder *b)
{
    for (size_t i = 0; i < b->n_records; i++) {
        struct record rec;
        int rc = record_decode(b->records[i].data, b->records[i].len, &rec);

        rc = rc == FLO_OK ? replica_apply(r, &rec) : rc;
        if (rc != FLO_OK) {
            fail_msg("%s: %s", flo_strerror(rc), r->errmsg);
        }
    }
}

/* The next part, from where the other one is. False: it has all. */
static bool bring(struct replica *from, struct replica *to)
{
    struct txn_builder b;

    if (to->position.checksum == from->position.checksum) {
        return false;
    }
    assert_int_equal(replica_make_part(from, to->position, to->n_pages, 7, 1, MAX_BYTES,
                                       &b),
                     FLO_OK);
    assert_int_equal(commit_id_is_part(b.head.commit_id),
                     b.head.after != from->position.checksum);
    apply(to, &b);
    txn_builder_close(&b);
    return true;
}

/* ---- Tests ----------------------------------------------------------------------- */

/* A reader who was there all the time sees no table, and then all rows; the others have
 * the very content in the end, so the maker's replica is what it was. */
static void check_all(struct fixture *f, unsigned page_size, unsigned bytes,
                      unsigned n_parts)
{
    struct replica a, b;
    sqlite3 *reader;
    unsigned parts = 0;
    int seen = 0;

    make(f->a, page_size, bytes, "");
    assert_int_equal(replica_open(&a, f->a, "app", 1000), FLO_OK);
    assert_int_equal(a.state, REPLICA_SUSPECT);
    assert_int_equal(replica_open(&b, f->b, "app", 1000), FLO_OK);
    reader = open_plain(f->b);
    while (bring(&a, &b)) {
        assert_int_equal(seen, 0);
        seen = number(reader, "SELECT count(*) FROM sqlite_schema");
        parts++;
    }
    assert_int_equal(parts, n_parts);
    assert_int_equal(number(reader, "SELECT count(*) FROM t"), bytes / 1000);
    assert_int_equal(replica_identify(&a, b.position), FLO_OK);
    assert_int_equal(replica_rehash(&b), FLO_OK);
    assert_int_equal(b.state, REPLICA_GOOD);
    sqlite3_close(reader);
    replica_close(&a);
    replica_close(&b);
}

static void test_small_is_one_transaction(void **state)
{
    check_all(*state, 4096, 100000, 1);
}

static void test_pages_of_512(void **state)
{
    check_all(*state, 512, 1500000, 2);
}

static void test_pages_of_65536(void **state)
{
    check_all(*state, 65536, 3000000, 4);
}

/* The chain tells where it is, also to one who was started again; and whose content is
 * another one is told that. */
static void test_goes_on_from_where_the_others_are(void **state)
{
    struct fixture *f = *state;
    struct txn_builder part;
    struct replica a, b;

    make(f->a, 4096, 3500000, "");
    assert_int_equal(replica_open(&b, f->b, "app", 1000), FLO_OK);
    for (unsigned i = 0; i < 4; i++) {
        assert_int_equal(replica_open(&a, f->a, "app", 1000), FLO_OK);
        assert_true(bring(&a, &b));
        replica_close(&a);
    }
    assert_int_equal(replica_open(&a, f->a, "app", 1000), FLO_OK);
    assert_false(bring(&a, &b));
    replica_close(&a);
    delete_all(f->a);
    assert_int_equal(mkdir(f->a, 0700), 0);
    make(f->a, 4096, 5000000, "");
    assert_int_equal(replica_open(&a, f->a, "app", 1000), FLO_OK);
    assert_int_equal(replica_make_part(&a, b.position, b.n_pages, 7, 1, MAX_BYTES, &part),
                     FLO_MISMATCH);
    txn_builder_close(&part);
    replica_close(&a);
    replica_close(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_small_is_one_transaction, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_pages_of_512, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_pages_of_65536, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_goes_on_from_where_the_others_are, set_up,
                                        tear_down)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
