/* The scanner sees the statement that SQLite sees. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <sqlite3.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/sql_token.h"
#include "daemon/sql/service.h"

/* Whatever SQLite accepts before a statement is skipped: all sequences of five of these pieces. */
static void test_first_word_is_sqlites(void **state)
{
    static const char *const pieces[] = {"", " \v", "\f", "\n", ";", "--", "/*", "*/", "\xef\xbb\xbf", "'"};
    unsigned n_accepted = 0;
    sqlite3 *db;

    (void)state;
    assert_int_equal(sqlite3_open(":memory:", &db), SQLITE_OK);
    for (unsigned i = 0; i < 100000; i++) {
        sqlite3_stmt *s;
        char sql[64];

        snprintf(sql, sizeof sql, "%s%s%s%s%sbegin", pieces[i % 10], pieces[i / 10 % 10], pieces[i / 100 % 10],
                 pieces[i / 1000 % 10], pieces[i / 10000]);
        if (sqlite3_prepare_v2(db, sql, -1, &s, NULL) == SQLITE_OK) {
            assert_int_equal(sql_is(sql_first_word(sql), "BEGIN"), s != NULL);
            n_accepted += s != NULL;
        }
        sqlite3_finalize(s);
    }
    assert_true(n_accepted > 10000);
    sqlite3_close(db);
}

static void test_tokens_and_words(void **state)
{
    (void)state;
    assert_string_equal(sql_token_end("'a''b'c"), "c");
    assert_string_equal(sql_token_end("[a]]"), "]");
    assert_string_equal(sql_token_end("/*/ */x"), "x");
    assert_string_equal(sql_token_end("\"open"), "");
    assert_true(sql_is("begin/**/ Immediate;", "BEGIN IMMEDIATE"));
    assert_false(sql_is("beginimmediate", "BEGIN IMMEDIATE"));
    assert_false(sql_is("begin", "BEGIN IMMEDIATE"));
    assert_false(sql_is("begin_", "BEGIN"));
}

static bool looks_like_write(const char *body)
{
    struct sql_job job = {.may_write = true, .request.op = SQL_QUERY};

    buf_init(&job.body, 1024);
    assert_int_equal(buf_append(&job.body, body, strlen(body)), 0);
    sql_job_glance(&job);
    buf_close(&job.body);
    return job.class == SQL_WRITE;
}

static void test_comments_in_json(void **state)
{
    (void)state;
    assert_true(looks_like_write("{\"sql\": \"-- \\\"a\\\"\\nINSERT INTO t VALUES (1)\"}"));
    assert_true(looks_like_write("{\"sql\": \"\\ufeff\\/* a *\\/\\tDELETE FROM t\"}"));
    assert_false(looks_like_write("{\"sql\": \"-- a\\\\nINSERT\\nSELECT 1\"}"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_first_word_is_sqlites),
        cmocka_unit_test(test_tokens_and_words),
        cmocka_unit_test(test_comments_in_json),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
