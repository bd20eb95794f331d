#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "tests/unit/commits.h"

void commit_record(struct db *db, const struct record *rec, const void *bytes, size_t n)
{
    db_committed(db, rec, bytes, n);
    db_pump(db);
}

void commit_part(struct db *db, const struct txn_builder *b, size_t i)
{
    struct record rec;

    assert_int_equal(record_decode(b->records[i].data, b->records[i].len, &rec), FLO_OK);
    commit_record(db, &rec, b->records[i].data, b->records[i].len);
}

void commit_first(struct db *db)
{
    struct txn_builder b;

    assert_int_equal(replica_make_first(&db->replica, 4096, 0, 7, 2, &b), FLO_OK);
    commit_part(db, &b, 0);
    txn_builder_close(&b);
}

void make_long(const struct db *db, struct position at, struct txn_builder *b)
{
    struct record head = {.kind = RECORD_TRANSACTION,
                          .txid = at.txid + 1,
                          .before = at.checksum,
                          .page_size = 4096,
                          .n_pages = 600,
                          .origin = 2,
                          .commit_id = 70 + at.txid};
    uint64_t after = at.checksum, x = 1;
    uint8_t page[4096];

    snprintf(head.db, sizeof head.db, "%s", db->name);
    assert_int_equal(txn_builder_init(b, &head, 8 << 20), FLO_OK);
    for (uint32_t p = 2; p <= 600; p++) {
        for (size_t i = 0; i < sizeof page; i++) {
            x = x * 6364136223846793005u + 1442695040888963407u;
            page[i] = (uint8_t)(x >> 56);
        }
        after ^= page_hash(p, page, sizeof page);
        assert_int_equal(txn_builder_page(b, p, page, NULL), FLO_OK);
    }
    assert_int_equal(txn_builder_finish(b, after), FLO_OK);
    assert_true(b->n_records >= 3);
}

void make_next(const struct db *db, struct position at, struct txn_builder *b)
{
    uint8_t page[4096];
    uint64_t after = at.checksum;
    struct record head = {.kind = RECORD_TRANSACTION,
                          .txid = at.txid + 1,
                          .before = at.checksum,
                          .page_size = 4096,
                          .n_pages = 2,
                          .origin = 2,
                          .commit_id = 70 + at.txid};

    memset(page, (int)at.txid, sizeof page);
    snprintf(head.db, sizeof head.db, "%s", db->name);
    after ^= page_hash(2, page, sizeof page);
    if (at.txid > 1) { /* it replaces the one before */
        uint8_t old[4096];
        memset(old, (int)at.txid - 1, sizeof old);
        after ^= page_hash(2, old, sizeof old);
    }
    assert_int_equal(txn_builder_init(b, &head, 1 << 20), FLO_OK);
    assert_int_equal(txn_builder_page(b, 2, page, NULL), FLO_OK);
    assert_int_equal(txn_builder_finish(b, after), FLO_OK);
}

void commit_after(struct db *db, struct position at)
{
    struct txn_builder b;

    make_next(db, at, &b);
    commit_part(db, &b, 0);
    txn_builder_close(&b);
}

void commit_next(struct db *db)
{
    commit_after(db, db->fsm);
}

bool is_current(const struct db *db)
{
    return db_is_idle(db) && db->pending.head == NULL &&
           db->applied.txid == db->fsm.txid;
}

void close_files(struct db *db)
{
    db_rest(db);
    run_all(db);
    db_rest(db);
    run_all(db);
    assert_int_equal(db->state, DB_IS_CLOSED);
    assert_null(db->replica.impl);
}

void open_files(struct db *db)
{
    db_wake(db);
    run_all(db);
}
