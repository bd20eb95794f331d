/* A transaction that is several of raft's entries: what happens between two of them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <raft.h>

#include "lib/base/error.h"
#include "daemon/db/upkeep.h"
#include "daemon/fsm.h"
#include "daemon/leader/leader.h"
#include "daemon/raft/raft_guard.h"
#include "tests/unit/commits.h"

/* Raft has committed the first record of a long transaction, and no more. */
static void begin_long(struct fixture *f, struct txn_builder *b)
{
    f->n->settings.max_transaction_bytes = 8 << 20;
    commit_first(f->db);
    run_all(f->db);
    make_long(f->db, f->db->fsm, b);
    commit_part(f->db, b, 0);
    run_all(f->db);
}

/* The beginning of a transaction whose rest never came stays in raft's log, and the next
 * one has its txid. A node that starts reads both again, when its replica is already
 * there: before its files are open, or after. */
static void test_replay_of_a_part(void **state)
{
    struct fixture *f = *state;
    struct position before;
    struct txn_builder b;

    f->n->settings.max_transaction_bytes = 8 << 20;
    commit_first(f->db);
    run_all(f->db);
    before = f->db->fsm;
    make_long(f->db, before, &b);
    commit_part(f->db, &b, 0);
    commit_next(f->db);
    run_all(f->db);
    assert_int_equal(f->db->applied.txid, 2);
    for (int open = 0; open <= 1; open++) {
        close_files(f->db);
        f->db->applied = (struct position){0};
        f->db->pending.txid = 0;
        f->db->fsm = before;
        if (open) {
            open_files(f->db);
        }
        commit_part(f->db, &b, 0);
        commit_next(f->db);
        open_files(f->db);
        assert_int_equal(f->db->state, DB_IS_GOOD);
        assert_int_equal(f->db->applied.txid, 2);
    }
    txn_builder_close(&b);
}

/* Between two records of one transaction the replica is not closed, which would
 * forget the first one; it is when the last one is applied, and not later,
 * although more waits. */
static void test_rest_waits_for_the_end(void **state)
{
    struct fixture *f = *state;
    struct txn_builder b;

    begin_long(f, &b);
    db_rest(f->db);
    run_all(f->db);
    assert_int_equal(f->db->state, DB_IS_GOOD);
    for (size_t i = 1; i < b.n_records; i++) {
        commit_part(f->db, &b, i);
    }
    db_rest(f->db);
    run_all(f->db);
    assert_int_equal(f->db->applied.txid, 2);
    close_files(f->db);
    open_files(f->db);
    assert_int_equal(f->db->state, DB_IS_GOOD);
    txn_builder_close(&b);
}

/* But not for ever: the rest may never come. */
static void test_rest_does_not_wait_for_ever(void **state)
{
    struct fixture *f = *state;
    struct txn_builder b;

    begin_long(f, &b);
    db_rest(f->db);
    assert_int_equal(f->db->state, DB_IS_GOOD);
    f->db->rest.since -= 10000;
    close_files(f->db);
    txn_builder_close(&b);
}

/* raft's snapshot callback. */
static int snapshot(struct node *n)
{
    struct raft_buffer *bufs;
    unsigned n_bufs;
    int rv = n->fsm.snapshot(&n->fsm, &bufs, &n_bufs);

    if (rv == 0) {
        raft_free(bufs[0].base);
        raft_free(bufs);
    }
    return rv;
}

/* raft's log is not compacted between two records of a transaction: a node that
 * started from there would not know the first one. But if the rest cannot come
 * any more, since a later leader's entries follow, it is. */
static void test_no_snapshot_within_a_transaction(void **state)
{
    struct fixture *f = *state;
    struct node *n = f->n;
    struct txn_builder b;

    n->settings.max_transaction_bytes = 8 << 20;
    n->settings.snapshot_bytes = 1 << 20;
    n->upkeep->node = n;
    n->replayed = true;
    n->raft.current_term = 1;
    n->raft.last_applied = n->raft.commit_index = 5;
    n->raft.last_stored = 10;
    fsm_init(n);
    commit_first(f->db);
    run_all(f->db);
    assert_int_equal(snapshot(n), 0);
    make_long(f->db, f->db->fsm, &b);
    commit_part(f->db, &b, 0);
    assert_int_equal(snapshot(n), RAFT_BUSY);
    n->raft.current_term = n->leader->ready_term = 2;
    n->leader->ready_index = 6;
    assert_int_equal(snapshot(n), RAFT_BUSY); /* its barrier is not applied */
    n->raft.last_applied = n->raft.commit_index = 6;
    assert_int_equal(snapshot(n), 0);
    commit_part(f->db, &b, 0); /* again, from the later leader */
    assert_int_equal(snapshot(n), RAFT_BUSY);
    for (size_t i = 1; i < b.n_records; i++) {
        commit_part(f->db, &b, i);
    }
    assert_int_equal(snapshot(n), 0);
    run_all(f->db);
    assert_int_equal(f->db->applied.txid, 2);
    txn_builder_close(&b);
}

/* libraft ignores a finished write whose entries were compacted meanwhile, so a leader with a slow
 * disk could stay behind for good (G14 in doc/internals/libraft.md). */
static void test_no_snapshot_of_what_is_not_stored(void **state)
{
    struct fixture *f = *state;
    struct node *n = f->n;

    n->settings.snapshot_bytes = 1 << 20;
    n->upkeep->node = n;
    n->replayed = true;
    n->raft.last_applied = n->raft.commit_index = 20;
    n->raft.last_stored = 15;
    n->upkeep->trailing = 4;
    fsm_init(n);
    assert_int_equal(snapshot(n), RAFT_BUSY);
    n->raft.last_stored = 16;
    assert_int_equal(snapshot(n), 0);
}

static struct life life_in(const struct buf *manifest)
{
    struct manifest_db db;
    struct cursor body;
    uint32_t count;
    uint64_t index;

    assert_int_equal(manifest_open(manifest->data, manifest->len, &count, &index, &body), FLO_OK);
    assert_true(manifest_next(&body, &db));
    assert_int_equal(db.shadows, 77);
    return db.life;
}

/* The lineage forgets old terms, and does not know this one. */
static void test_manifest_keeps_the_life(void **state)
{
    struct fixture *f = *state;
    struct db_row *row = f->db->row;
    struct lineage terms;
    struct buf out;

    row->created = 5;
    row->created_term = 3;
    row->created_exact = true;
    row->shadows = 77;
    assert_true(lineage_add(&f->n->guard->lineage, 10, 0) && lineage_add(&f->n->guard->lineage, 20, 9));
    buf_init(&out, 1 << 20);
    assert_int_equal(manifest_encode(f->n, 20, &out), FLO_OK);
    assert_int_equal(life_in(&out).index, 5);
    assert_int_equal(life_in(&out).term, 3);
    fsm_lineage(&(struct raft_install_snapshot){.data = {out.data, out.len}}, &terms);
    assert_int_equal(terms.n, 2);
    assert_int_equal(lineage_listed_term(&terms, 20), 9);
    buf_close(&out);
}

static void test_manifest_replaces_a_rival(void **state)
{
    struct fixture *f = *state;
    struct db *old = f->db;
    struct buf out;

    old->row->created = 5;
    old->row->created_term = 3;
    old->row->created_exact = true;
    buf_init(&out, 1 << 20);
    assert_int_equal(manifest_encode(f->n, 20, &out), FLO_OK);
    old->row->created_term = 2;
    f->n->members->node = f->n->upkeep->node = f->n;
    fsm_init(f->n);
    assert_int_equal(f->n->fsm.restore(&f->n->fsm, &(struct raft_buffer){out.data, out.len}), 0);
    assert_true(db_is_dropped(old));
    end_db(old);
    f->db = db_find(f->n, "app");
    assert_int_equal(db_life(f->db).term, 3);
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        T(test_replay_of_a_part),
        T(test_rest_waits_for_the_end),
        T(test_rest_does_not_wait_for_ever),
        T(test_no_snapshot_within_a_transaction),
        T(test_no_snapshot_of_what_is_not_stored),
        T(test_manifest_keeps_the_life),
        T(test_manifest_replaces_a_rival),
    };
#undef T

    return cmocka_run_group_tests(tests, NULL, NULL);
}
