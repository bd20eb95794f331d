/* A database that nobody uses has its files closed (db_rest() in daemon/db/db.h), and misses
 * nothing by it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "daemon/db/held_view.h"
#include "tests/unit/commits.h"

/* A closed replica lets the files go: somebody else can open them. */
static void test_closed_files_are_free(void **state)
{
    struct fixture *f = *state;
    struct replica other;

    commit_first(f->db);
    assert_int_equal(replica_open(&other, f->dir, "app", 0), FLO_BUSY);
    replica_close(&other);
    close_files(f->db);
    assert_int_equal(replica_open(&other, f->dir, "app", 0), FLO_OK);
    assert_int_equal(other.position.txid, 1);
    replica_close(&other);
}

/* What raft commits meanwhile is there when it is open again. */
static void test_committed_while_closed(void **state)
{
    struct fixture *f = *state;

    commit_first(f->db);
    close_files(f->db);
    for (int i = 0; i < 3; i++) {
        commit_next(f->db);
    }
    assert_int_equal(f->db->state, DB_IS_CLOSED);
    assert_int_equal(f->db->applied.txid, 1);
    open_files(f->db);
    assert_int_equal(f->db->state, DB_IS_GOOD);
    assert_true(is_current(f->db));
    assert_int_equal(f->db->applied.txid, 4);
    assert_int_equal(f->db->pending.bytes, 0);
}

/* What a client brought to the files itself meanwhile is not applied twice. */
static void test_stood_in_while_closed(void **state)
{
    struct fixture *f = *state;
    struct txn_builder b;
    struct replica other;
    struct record rec;

    commit_first(f->db);
    close_files(f->db);
    make_next(f->db, f->db->fsm, &b);
    commit_next(f->db);
    assert_int_equal(replica_open(&other, f->dir, "app", 0), FLO_OK);
    assert_int_equal(
        record_decode(b.records[0].data, b.records[0].len, &rec), FLO_OK);
    assert_int_equal(replica_apply(&other, &rec), FLO_OK);
    replica_close(&other);
    txn_builder_close(&b);
    commit_next(f->db);
    open_files(f->db);
    assert_int_equal(f->db->state, DB_IS_GOOD);
    assert_int_equal(f->db->applied.txid, 3);
    assert_true(is_current(f->db));
}

/* Memory is bounded: what does not fit is dropped, which the replica shows as
 * soon as it is open, and nothing is lost by: resync brings it. */
static void test_bounded_while_closed(void **state)
{
    struct fixture *f = *state;
    size_t most = f->n->settings.replica_queue_bytes +
                  f->n->settings.max_transaction_bytes;
    bool dropped = false;

    commit_first(f->db);
    close_files(f->db);
    for (int i = 0; i < 40000 && !dropped; i++) {
        size_t before = f->db->pending.bytes;
        commit_next(f->db);
        assert_in_range(f->db->pending.bytes, 0, most);
        dropped = f->db->pending.bytes < before;
    }
    assert_true(dropped);
    commit_next(f->db);
    open_files(f->db);
    assert_int_equal(f->db->state, DB_IS_DESYNCED);
    assert_string_equal(f->db->why, "log compacted");
}

/* A snapshot of raft that came while it was closed: resync. */
static void test_snapshot_while_closed(void **state)
{
    struct fixture *f = *state;

    commit_first(f->db);
    close_files(f->db);
    db_restored(f->db, (struct position){9, 0x1234}, 2, 4096);
    open_files(f->db);
    assert_int_equal(f->db->state, DB_IS_DESYNCED);
    assert_string_equal(f->db->why, "log compacted");
}

/* Nothing is closed while a view is open or a transaction has the fence; and
 * nothing is applied meanwhile, so that load does not keep it from closing. */
static void test_rest_waits_for_users(void **state)
{
    struct fixture *f = *state;

    commit_first(f->db);
    run_all(f->db);
    db_read_begin(f->db, DB_READER_VIEW);
    db_rest(f->db);
    commit_next(f->db);
    run_all(f->db);
    assert_int_equal(f->db->state, DB_IS_GOOD);
    assert_int_equal(f->db->applied.txid, 1);
    db_read_end(f->db, DB_READER_VIEW);
    close_files(f->db);
    open_files(f->db);
    assert_int_equal(f->db->applied.txid, 2);
}

static void view_opened(struct held_view *h)
{
    (void)h;
}

/* The last hashes of a resync may reach its source just after that has closed the files. */
static void test_no_view_while_closed(void **state)
{
    struct fixture *f = *state;
    struct held_view h = {0};

    commit_first(f->db);
    run_all(f->db);
    close_files(f->db);
    held_view_open(&h, f->db, UINT32_MAX, view_opened);
    run_all(f->db);
    assert_int_equal(h.rc, FLO_DESYNCED);
    assert_int_equal(f->db->use.n_readers, 0);
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        T(test_closed_files_are_free),
        T(test_committed_while_closed),
        T(test_stood_in_while_closed),
        T(test_bounded_while_closed),
        T(test_snapshot_while_closed),
        T(test_rest_waits_for_users),
        T(test_no_view_while_closed),
    };
#undef T

    return cmocka_run_group_tests(tests, NULL, NULL);
}
