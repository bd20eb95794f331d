/* Which copy of a database is worth what (daemon/db/repair/db_copies.h), from what the members
 * report: nothing but memory. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>
#include <string.h>

#include "daemon/base/link.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/db_copies.h"
#include "tests/unit/host.h"
#include "daemon/members/peers.h"

#define TERM 4

/* ======== fixture ============================================================= */

/* Node 1 of three voters; the database's last transaction is (5, 0x50). */
struct fixture
{
    struct host host;
    struct db db;
    struct raft_server servers[3];
    struct link link;
    struct peer_db reports[3];
};

static struct fixture *fixture;
static struct db_row row;

static void reports(uint32_t id, enum db_health health, uint64_t txid, uint64_t checksum)
{
    struct peer *p = &fixture->host.node.peers->list[id - 2];
    struct peer_db *d = &fixture->reports[id - 1];

    *d = (struct peer_db){.name = "app", .position = {txid, checksum}, .health = health};
    *p = (struct peer){.id = id,
                       .link = &fixture->link,
                       .leader_term = TERM,
                       .dbs = d,
                       .n_dbs = 1};
}

static void is_here(enum db_state state, uint64_t txid, uint64_t checksum)
{
    fixture->db.state = state;
    fixture->db.applied = (struct position){txid, checksum};
}

static int setup(void **state)
{
    struct fixture *f = calloc(1, sizeof *f);

    fixture = *state = f;
    host_connect(&f->host);
    f->host.node.settings.id = 1;
    f->host.node.raft_started = f->host.node.replayed = true;
    f->host.node.view = (struct leader_view){.id = 1, .term = TERM, .ready = true};
    f->host.node.peers->n = 2;
    for (unsigned i = 0; i < 3; i++) {
        f->servers[i] = (struct raft_server){.id = i + 1, .role = RAFT_VOTER};
    }
    f->host.node.raft.configuration.servers = f->servers;
    f->host.node.raft.configuration.n = 3;
    f->db.node = &f->host.node;
    f->db.row = &row;
    strcpy(f->db.name, "app");
    f->db.fsm = (struct position){5, 0x50};
    outcomes_note(&f->db.outcomes, 5, 77);
    is_here(DB_IS_SUSPECT, 0, 0xaa);
    reports(2, DB_DESYNCED, 0, 0xaa);
    reports(3, DB_DESYNCED, 0, 0xaa);
    return 0;
}

static int teardown(void **state)
{
    struct fixture *f = *state;

    outcomes_close(&f->db.outcomes);
    free(f);
    return 0;
}

static bool alike(void)
{
    struct db_copies c;

    db_copies_look(&fixture->db, &c);
    return db_copies_all_alike(&c);
}

static bool any_good(void)
{
    struct db_copies c;

    db_copies_look(&fixture->db, &c);
    return db_copies_any_good(&c);
}

/* ======== tests =============================================================== */

/* Alike are copies that were all heard of, all changed, and all to the same. */
static void test_alike(void **state)
{
    (void)state;
    assert_true(alike());
    reports(3, DB_DESYNCED, 0, 0xbb);
    assert_false(alike());
    reports(3, DB_DESYNCED, 0, 0); /* it cannot be read */
    assert_false(alike());
    reports(3, DB_UNKNOWN, 0, 0xaa); /* it may yet be found in that node's log */
    assert_false(alike());
    reports(3, DB_HEALTHY, 5, 0x50);
    assert_false(alike());
}

/* What a member said in another term, or before its link was lost, is not heard. */
static void test_not_heard(void **state)
{
    struct peer *third = &fixture->host.node.peers->list[1];

    (void)state;
    third->leader_term = TERM - 1;
    assert_false(alike());
    third->leader_term = TERM;
    third->link = NULL;
    assert_false(alike());
    third->link = &fixture->link;
    fixture->host.node.view.ready = false;
    assert_false(alike());
}

/* One that has nothing of what was committed is no source, though it is well. */
static void test_good(void **state)
{
    (void)state;
    assert_false(any_good());
    reports(2, DB_LAGGING, 0, 0);
    assert_false(any_good());
    reports(2, DB_LAGGING, 4, 0x40);
    assert_true(any_good());
}

/* After the log followed a copy, writes wait until a majority is known to have it. */
static void test_spread_after_adoption(void **state)
{
    (void)state;
    outcomes_note(&fixture->db.outcomes, 5, 0);
    is_here(DB_IS_GOOD, 5, 0x50);
    reports(2, DB_DESYNCED, 0, 0xaa);
    fixture->host.node.peers->list[1].link = NULL;
    assert_false(db_is_spread(&fixture->db));
    reports(2, DB_LAGGING, 4, 0x40); /* of before */
    assert_false(db_is_spread(&fixture->db));
    reports(2, DB_HEALTHY, 5, 0x50);
    assert_true(db_is_spread(&fixture->db));
}

/* Else only a majority that is known to lack the database holds writes up. */
static void test_spread(void **state)
{
    (void)state;
    is_here(DB_IS_GOOD, 5, 0x50);
    assert_false(db_is_spread(&fixture->db));
    reports(2, DB_DESYNCED, 3, 0x30); /* it fell behind: the log has the rest */
    assert_true(db_is_spread(&fixture->db));
    reports(2, DB_DESYNCED, 0, 0xaa);
    fixture->host.node.peers->list[1].link = NULL;
    assert_true(db_is_spread(&fixture->db));
}

static void test_text(void **state)
{
    struct db_copies c;
    char text[60], small[10];

    (void)state;
    is_here(DB_IS_SUSPECT, 0, 0x7c4eeb08e667c0ba);
    reports(3, DB_DESYNCED, 0, 0x7c4eeb08e667c0ba);
    fixture->host.node.peers->list[0].link = NULL;
    db_copies_look(&fixture->db, &c);
    db_copies_text(&c, text, sizeof text);
    assert_string_equal(text, "node 1, 3: 7c4eeb08; node 2: not heard of");
    db_copies_text(&c, small, sizeof small);
    assert_memory_equal(small, text, sizeof small - 1);
    assert_int_equal(small[sizeof small - 1], '\0');
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        T(test_alike),           T(test_not_heard),
        T(test_good),            T(test_spread_after_adoption),
        T(test_spread),          T(test_text),
    };
#undef T

    return cmocka_run_group_tests(tests, NULL, NULL);
}
