/* A client that stands in for its daemon (ext/guest/failover.h), with the real extension and replica;
 * its leader (ext/guest/leader_link.h) says what the test wants. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <sqlite3.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "ext/guest/leader_link.h"

#define PAGE 4096

int sqlite3_flotilla_init(sqlite3 *db, char **error, const struct sqlite3_api_routines *api);

static char dir[32], path[64];

/* ======== a leader ============================================================ */

static struct
{
    uint64_t committed;    /* the txid */
    struct position files; /* where its own replica is, a single page: */
    uint8_t image[PAGE];
    int asked_for_pages;
} leader;

int __wrap_leader_link_members(struct leader_link *g);
int __wrap_leader_link_connect(struct leader_link *g, int64_t deadline);
int __wrap_leader_link_lock(struct leader_link *g, const char *db, uint32_t timeout_ms,
                            uint64_t txid, int64_t deadline, link_entry_cb *on_entry, void *arg,
                            struct leader_grant *grant);
int __wrap_leader_link_read(struct leader_link *g, const char *db, uint64_t txid, int64_t deadline,
                            link_entry_cb *on_entry, void *arg, uint64_t *reached);
int __wrap_leader_link_resync(struct leader_link *g, const char *db, uint32_t page_size,
                              uint32_t n_pages, const uint64_t *hashes, int64_t deadline,
                              link_page_cb *on_page, void *arg, struct link_resync_end *end);

int __wrap_leader_link_members(struct leader_link *g)
{
    (void)g;
    return FLO_OK;
}

int __wrap_leader_link_connect(struct leader_link *g, int64_t deadline)
{
    (void)g;
    (void)deadline;
    return FLO_OK;
}

/* Somebody else has it. */
int __wrap_leader_link_lock(struct leader_link *g, const char *db, uint32_t timeout_ms,
                            uint64_t txid, int64_t deadline, link_entry_cb *on_entry, void *arg,
                            struct leader_grant *grant)
{
    (void)g;
    (void)db;
    (void)timeout_ms;
    (void)txid;
    (void)deadline;
    (void)on_entry;
    (void)arg;
    (void)grant;
    return FLO_BUSY;
}

/* The records are gone. */
int __wrap_leader_link_read(struct leader_link *g, const char *db, uint64_t txid, int64_t deadline,
                            link_entry_cb *on_entry, void *arg, uint64_t *reached)
{
    (void)g;
    (void)db;
    (void)txid;
    (void)deadline;
    (void)on_entry;
    (void)arg;
    *reached = leader.committed;
    return FLO_STALE;
}

int __wrap_leader_link_resync(struct leader_link *g, const char *db, uint32_t page_size,
                              uint32_t n_pages, const uint64_t *hashes, int64_t deadline,
                              link_page_cb *on_page, void *arg, struct link_resync_end *end)
{
    (void)g;
    (void)db;
    (void)n_pages;
    (void)hashes;
    (void)deadline;
    leader.asked_for_pages++;
    *end = (struct link_resync_end){leader.files.txid, leader.files.checksum, 1, page_size};
    return on_page(arg, page_size, 1, leader.image);
}

/* ======== its replica, and another here ======================================= */

static int init(sqlite3 *db, char **error, const struct sqlite3_api_routines *api)
{
    int rc = sqlite3_flotilla_init(db, error, api);

    return rc == SQLITE_OK_LOAD_PERMANENTLY ? SQLITE_OK : rc;
}

/* As "load extension" would, though it is linked in. */
static void load_extension(void)
{
    sqlite3 *db;

    sqlite3_auto_extension((void (*)(void))init);
    assert_int_equal(sqlite3_open(":memory:", &db), SQLITE_OK);
    sqlite3_cancel_auto_extension((void (*)(void))init);
    sqlite3_close(db);
}

static void run(sqlite3 *db, int expected, const char *sql)
{
    assert_int_equal(sqlite3_exec(db, sql, NULL, NULL, NULL), expected);
}

static int user_version(sqlite3 *db)
{
    sqlite3_stmt *s;
    int n;

    assert_int_equal(sqlite3_prepare_v2(db, "PRAGMA user_version", -1, &s, NULL), SQLITE_OK);
    assert_int_equal(sqlite3_step(s), SQLITE_ROW);
    n = sqlite3_column_int(s, 0);
    sqlite3_finalize(s);
    return n;
}

/* The first transaction: an empty database, which the leader has, too. */
static void make_replicas(void)
{
    struct txn_builder b;
    struct replica r;
    struct record rec;
    unsigned char *image;
    sqlite3_int64 n;
    sqlite3 *db;

    assert_int_equal(replica_open(&r, dir, "app", 0), FLO_OK);
    assert_int_equal(replica_make_first(&r, PAGE, 0, 7, 2, &b), FLO_OK);
    assert_int_equal(record_decode(b.records[0].data, b.records[0].len, &rec), FLO_OK);
    assert_int_equal(replica_apply(&r, &rec), FLO_OK);
    leader.files = r.position;
    txn_builder_close(&b);
    replica_close(&r);
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    image = sqlite3_serialize(db, "main", &n, 0);
    assert_non_null(image);
    assert_int_equal(n, PAGE);
    memcpy(leader.image, image, PAGE);
    sqlite3_free(image);
    sqlite3_close(db);
}

static int setup(void **state)
{
    char file[64];
    FILE *f;

    (void)state;
    strcpy(dir, "/tmp/flo-standin-XXXXXX");
    assert_non_null(mkdtemp(dir));
    snprintf(path, sizeof path, "%s/app.db", dir);
    snprintf(file, sizeof file, "%s/flotilla.id", dir);
    f = fopen(file, "w"); /* so it is a node's directory */
    assert_non_null(f);
    fclose(f);
    return 0;
}

static int teardown(void **state)
{
    char command[64];

    (void)state;
    snprintf(command, sizeof command, "rm -rf %s", dir);
    return system(command);
}

/* ======== tests =============================================================== */

/* Content of no known position is replaced by the leader's; but not by what is older than the
 * last commit, as that may have been read here. */
static void test_readers_do_not_see_it_go_back(void **state)
{
    sqlite3 *db;

    (void)state;
    make_replicas();
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    run(db, SQLITE_OK, "PRAGMA user_version = 5");
    sqlite3_close(db);

    load_extension();
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    sqlite3_busy_timeout(db, 200);
    run(db, SQLITE_OK, "PRAGMA flotilla_read = local");
    leader.committed = leader.files.txid + 1;
    run(db, SQLITE_BUSY, "BEGIN IMMEDIATE");
    assert_true(leader.asked_for_pages > 0);
    assert_int_equal(user_version(db), 5);
    leader.committed = leader.files.txid;
    run(db, SQLITE_BUSY, "BEGIN IMMEDIATE");
    assert_int_equal(user_version(db), 0);
    sqlite3_close(db);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_readers_do_not_see_it_go_back, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
