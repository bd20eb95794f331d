/* What writers say of themselves: statements without values, authors in records, and sums of time. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/base/sql_shape.h"
#include "lib/format/txn_builder.h"
#include "lib/replica/fence.h"
#include "lib/replica/notes.h"
#include "daemon/base/tally.h"

static void test_a_shape_has_names_and_no_values(void **)
{
    static const char *const cases[][2] = {
        {"; -- 7\n INSERT  INTO t1 VALUES ('a''7', 7.5e7, X'07', .7, 0x7, true, ?7, :x)",
         "INSERT INTO t1 VALUES (?, ?, ?, .?, ?, ?, ?, ?)"},
        {"INSERT INTO \"a\" (\"b\", \"c\") VALUES (\"7\", \"7\")", "INSERT INTO \"a\" (\"b\", \"c\") VALUES (?, ?)"},
        {"INSERT INTO a VALUES(\"7\")", "INSERT INTO a VALUES(?)"},
        {"INSERT INTO a SELECT \"7\" FROM \"b\"", "INSERT INTO a SELECT ? FROM \"b\""},
        {"UPDATE \"a\" SET \"b\" = \"7\", \"c\" = 7 WHERE \"a\".\"d\" IS DISTINCT FROM \"7\"",
         "UPDATE \"a\" SET \"b\" = ?, \"c\" = ? WHERE \"a\".\"d\" IS DISTINCT FROM ?"},
        {"UPDATE a SET b = iif(c, \"7\" = d, :into || \"7\"), e = $f(') || '7'", "UPDATE a SET b = iif(c, ? = d, ? || ?), e = ? || ?"},
        {"ALTER TABLE \"a\" ADD COLUMN \"b\" DEFAULT seven", "ALTER TABLE \"a\" ADD COLUMN \"b\" DEFAULT ?"},
        {"DELETE FROM [a] WHERE `b` LIKE/*7*/'7", "DELETE FROM [a] WHERE `b` LIKE ?"},
    };
    char out[NOTE_STATEMENT_BYTES];

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        sql_shape(cases[i][0], out, sizeof out);
        assert_string_equal(out, cases[i][1]);
    }
    sql_shape("DELETE FROM longer_than_that", out, 20);
    assert_string_equal(out, "DELETE FROM...");
}

/* The label that a transaction would be proposed with. */
static struct author signed_by(const struct fence *f, uint64_t txid, uint64_t commit_id)
{
    struct record r = {.db = "app", .txid = txid, .commit_id = commit_id, .page_size = 512, .n_pages = 1};
    struct txn_builder b;
    struct author a;
    size_t unsigned_bytes;

    assert_int_equal(txn_builder_init(&b, &r, UINT64_MAX), FLO_OK);
    assert_int_equal(txn_builder_finish(&b, 1), FLO_OK);
    unsigned_bytes = b.records[0].len;
    notes_sign(f, &b);
    notes_sign(f, &b); /* as for a second leader */
    assert_int_equal(record_decode(b.records[0].data, b.records[0].len, &r), FLO_OK);
    a = author_decode(r.author);
    assert_int_equal(author_remove(b.records[0].data), unsigned_bytes);
    assert_int_equal(record_decode(b.records[0].data, unsigned_bytes, &r), FLO_OK);
    txn_builder_close(&b);
    return a;
}

static void test_each_pending_transaction_keeps_its_author(void **)
{
    enum { PENDING = 600 };
    char path[] = "fence-XXXXXX";
    struct fence f;

    assert_int_equal(close(mkstemp(path)), 0);
    assert_int_equal(fence_open(&f, path, 1), FLO_OK);
    assert_int_equal(unlink(path), 0);
    for (unsigned txid = 1; txid <= 5 * PENDING; txid++) {
        unsigned oldest = txid > PENDING ? txid - PENDING + 1 : 1;

        f.notes->published = oldest - 1;
        snprintf(f.notes->note.author.label, AUTHOR_LABEL_MAX, "%u", txid);
        notes_keep_author(&f, txid, txid);
        assert_int_equal(strtoul(signed_by(&f, oldest, oldest).label, nullptr, 10), oldest);
        assert_string_equal(signed_by(&f, txid, txid + 1).label, "");
    }
    assert_int_equal(f.notes->n_signatures, PENDING);
    f.notes->published = 0;
    for (unsigned txid = 10'000; txid < 12'000; txid++) { /* more than fit */
        notes_keep_author(&f, txid, txid);
    }
    assert_string_equal(signed_by(&f, 11'999, 11'999).label, "");
    assert_int_equal(ftruncate(f.fd, 2 * (off_t)NOTES_BYTES), 0); /* the count now names pages that are gone */
    notes_keep_author(&f, 20'000, 1);
    assert_string_not_equal(signed_by(&f, 20'000, 1).label, "");
    f.notes->n_signatures = PENDING;
    notes_clear(&f);
    fence_close(&f);
}

static void test_sums_end_with_their_period(void **)
{
    const int64_t second = 1'000'000, start = 7200 * second;
    struct tally *t = nullptr;

    for (int64_t s = 0; s < 7200; s++) {
        tally_add(&t, start + s * second, &(struct times){.n_commits = 1, .us[STEP_QUEUE] = 2});
    }
    assert_int_equal(tally_sum(t, PERIOD_MINUTE, start + 7199 * second).n_commits, 60);
    assert_int_equal(tally_sum(t, PERIOD_HOUR, start + 7199 * second).us[STEP_QUEUE], 7200);
    assert_int_equal(tally_sum(t, PERIOD_MINUTE, start + 7260 * second).n_commits, 0);
    assert_int_equal(tally_sum(t, PERIOD_HOUR, start + 10'800 * second).n_commits, 0);
    free(t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_shape_has_names_and_no_values),
        cmocka_unit_test(test_each_pending_transaction_keeps_its_author),
        cmocka_unit_test(test_sums_end_with_their_period),
    };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
