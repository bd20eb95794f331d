/* The newest records of a database, kept for nodes that lack a few (daemon/db/db.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdio.h>
#include <stdlib.h>

#include "lib/base/error.h"
#include "tests/unit/commits.h"

/* Raft has committed one record of n bytes; only the ring sees it. */
static void commit_bytes(struct db *db, size_t n, uint32_t fragment,
                         uint32_t n_fragments)
{
    struct record rec = {.txid = db->fsm.txid + 1,
                         .before = db->fsm.checksum,
                         .after = db->fsm.checksum + 1,
                         .commit_id = 5,
                         .fragment = fragment,
                         .n_fragments = n_fragments};
    uint8_t *bytes = calloc(1, n);

    commit_record(db, &rec, bytes, n);
    free(bytes);
}

/* The ring's own account of itself. */
static size_t ring_bytes(const struct db *db)
{
    size_t sum = 0;
    unsigned n = 0;

    for (struct db_record *r = db->ring.head; r != NULL; r = r->next) {
        sum += sizeof *r + r->n;
        n++;
    }
    assert_int_equal(db->ring.bytes, sum);
    assert_int_equal(db->ring.n, n);
    return sum;
}

static unsigned reaches(struct db *db, uint64_t txid)
{
    unsigned n = 0;
    bool ok;

    for (struct db_record *r = db_ring_after(db, txid, &ok); r != NULL;
         r = r->next) {
        n++;
    }
    return ok ? n : 999;
}

/* The ring gives all that follows a position, whole transactions, or says that
 * it does not reach. */
static void test_ring_reaches(void **state)
{
    struct fixture *f = *state;
    struct db *db = f->db;

    db_desync(db, "the test wants the ring alone");
    assert_int_equal(reaches(db, 0), 0);
    assert_int_equal(reaches(db, 1), 999); /* ahead of the chain */
    for (int i = 0; i < 3; i++) {
        commit_bytes(db, 100, 0, 1);
    }
    commit_bytes(db, 100, 0, 3); /* given up by its sender … */
    commit_bytes(db, 100, 1, 3);
    commit_bytes(db, 100, 0, 2); /* … and the next one under that txid */
    assert_int_equal(reaches(db, 3), 3);
    commit_bytes(db, 100, 1, 2);
    assert_int_equal(db->fsm.txid, 4);
    assert_int_equal(reaches(db, 0), 7);
    assert_int_equal(reaches(db, 3), 4);
    assert_int_equal(reaches(db, 4), 0);
    for (int i = 0; i < DB_RING_MAX - 2; i++) {
        commit_bytes(db, 10, 0, 1);
    }
    assert_int_equal(reaches(db, 3), DB_RING_MAX);
    commit_bytes(db, 10, 0, 1);
    /* Of transaction 4 only the second half is left. */
    assert_int_equal(db->ring.head->txid, 4);
    assert_int_equal(db->ring.n, DB_RING_MAX);
    assert_int_equal(reaches(db, 3), 999);
    assert_int_equal(reaches(db, db->ring.head->txid), DB_RING_MAX - 1);
}

/* The rings of all databases have one bound; who has most gives, so what a
 * small one has stays. */
static void test_rings_share(void **state)
{
    struct fixture *f = *state;
    enum { MORE = 6 };
    struct db *more[MORE];
    size_t sum = 0;

    db_desync(f->db, "the test wants the ring alone");
    for (int i = 0; i < 5; i++) {
        commit_bytes(f->db, 100, 0, 1);
    }
    for (int k = 0; k < MORE; k++) {
        char name[8];
        snprintf(name, sizeof name, "m%d", k);
        assert_int_equal(db_create_at(f->n, name, (struct life){0, LIFE_AT_LATEST}, &more[k]), FLO_OK);
        run_all(more[k]);
        db_desync(more[k], "as above");
    }
    for (int i = 0; i < 20; i++) {
        for (int k = 0; k < MORE; k++) {
            commit_bytes(more[k], 1 << 20, 0, 1);
            assert_true(ring_bytes(more[k]) <= DB_RING_BYTES);
            assert_true(f->n->ring_bytes <= DB_RING_BYTES_ALL);
        }
    }
    for (int k = 0; k < MORE; k++) {
        sum += ring_bytes(more[k]);
        assert_true(ring_bytes(more[k]) > DB_RING_BYTES_ALL / (MORE + 2));
    }
    assert_int_equal(sum + ring_bytes(f->db), f->n->ring_bytes);
    assert_int_equal(reaches(f->db, 0), 5);
    for (int k = 0; k < MORE; k++) {
        end_db(more[k]);
    }
    assert_int_equal(ring_bytes(f->db), f->n->ring_bytes);
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        T(test_ring_reaches),
        T(test_rings_share),
    };
#undef T

    return cmocka_run_group_tests(tests, NULL, NULL);
}
