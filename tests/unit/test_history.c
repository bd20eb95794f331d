/* The checkers of recorded histories: valid ones pass, and each anomaly is
 * found and named. Random histories are test_history_random.c's. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "cli/checker/check.h"
#include "lib/base/mem.h"
#include "lib/base/error.h"

/* ---- Fixture ------------------------------------------------------------ */

/* One operation in a test: it has a process of its own, so that only what the
 * test says is ordered. */
struct line
{
    int start, end;
    const char *outcome;
    const char *fields; /* single quotes stand for double ones */
};

#define OK "ok"
#define FAILED "failed"
#define UNKNOWN "unknown"

/* ---- Helpers ------------------------------------------------------------ */

static int read_text(struct history *h, const char *text)
{
    FILE *f = fmemopen((void *)(uintptr_t)text, strlen(text), "r");
    int rc;

    assert_non_null(f);
    history_open(h, 1000);
    rc = history_read(h, f, "h.jsonl");
    fclose(f);
    return rc == FLO_OK ? history_finish(h) : rc;
}

static void load(struct history *h, const char *kind, const struct line *lines,
                 size_t n)
{
    char *text = NULL;
    size_t size;
    FILE *f = must(open_memstream(&text, &size));

    for (size_t i = 0; i < n; i++) {
        const struct line *l = &lines[i];

        fprintf(f,
                "{\"process\": %zu, \"op\": 1, \"kind\": \"%s\", "
                "\"start_ns\": %d, \"end_ns\": %d, \"outcome\": \"%s\", ",
                i + 1, kind, l->start, l->end, l->outcome);
        for (const char *s = l->fields; *s != '\0'; s++) {
            fputc(*s == '\'' ? '"' : *s, f);
        }
        fputs("}\n", f);
    }
    fclose(f);
    if (read_text(h, text) != FLO_OK) {
        fail_msg("%s", h->error);
    }
    free(text);
}

/* expected: an anomaly, or "valid", "undecided", "malformed". */
static void expect_(check_fn *check, const char *kind, const struct line *lines,
                    size_t n, const char *expected, int source_line)
{
    struct history h;
    struct verdict v;
    const char *got;
    bool found = false;

    load(&h, kind, lines, n);
    got = check(&h, &v) != FLO_OK ? "malformed" : verdict_word(&v);
    for (size_t i = 0; i < v.n_found; i++) {
        found |= strcmp(v.findings[i].anomaly, expected) == 0;
        if (getenv("TEST_VERBOSE") != NULL) {
            print_message("%s: %s\n", v.findings[i].anomaly,
                          v.findings[i].text);
        }
    }
    if (!found && strcmp(got, expected) != 0) {
        fail_msg("line %d: expected %s, got %s: %s; %s", source_line, expected,
                 got, v.n_found > 0 ? v.findings[0].anomaly : "nothing",
                 v.n_found > 0 ? v.findings[0].text
                 : v.note != NULL ? v.note
                                  : "");
    }
    /* Only what was expected: one name in the findings of a test. But whoever
     * reads twice, or the middle of a transaction, is in a cycle, too. */
    found &= strcmp(expected, "G1b") != 0 && strcmp(expected, "internal") != 0;
    for (size_t i = 0; found && i < v.n_found; i++) {
        if (strcmp(v.findings[i].anomaly, expected) != 0) {
            fail_msg("line %d: expected only %s, also got %s: %s", source_line,
                     expected, v.findings[i].anomaly, v.findings[i].text);
        }
    }
    verdict_close(&v);
    history_close(&h);
}

#define EXPECT(check, kind, expected, ...)                                    \
    do {                                                                      \
        const struct line lines_[] = {__VA_ARGS__};                           \
        expect_(check, kind, lines_, sizeof lines_ / sizeof lines_[0],        \
                expected, __LINE__);                                          \
    } while (0)

#define LA(expected, ...)                                                     \
    EXPECT(check_list_append, "list-append", expected, __VA_ARGS__)
#define REG(expected, ...)                                                    \
    EXPECT(check_register, "register", expected, __VA_ARGS__)
#define SQL(expected, ...) EXPECT(check_replay, "sql", expected, __VA_ARGS__)
#define BANK(expected, ...) EXPECT(check_bank, "bank", expected, __VA_ARGS__)
#define SET(expected, ...) EXPECT(check_set, "set", expected, __VA_ARGS__)
#define COUNTER(expected, ...)                                                \
    EXPECT(check_counter, "counter", expected, __VA_ARGS__)

/* ---- Tests: the format -------------------------------------------------- */

#define ENVELOPE(process, op, start, end)                                     \
    "{\"process\":" #process ",\"op\":" #op ",\"kind\":\"set\","              \
    "\"start_ns\":" #start ",\"end_ns\":" #end ",\"outcome\":\"ok\"}\n"

/* A line that is not an operation is refused by file and line. */
static void test_format_errors(void **state)
{
    static const struct
    {
        const char *text, *error;
    } cases[] = {
        {"{}\n", "h.jsonl:1: "},
        {ENVELOPE(1, 1, 0, 1) "nonsense\n", "h.jsonl:2: "},
        {ENVELOPE(1, 1, 0, 1) "{\"process\":2", "cut off"},
        {ENVELOPE(1, 1, 5, 4), "start_ns <= end_ns"},
        {ENVELOPE(-1, 1, 5, 6), "out of range"},
        {ENVELOPE(1, 1, 0, 1) ENVELOPE(1, 1, 2, 3), "is also in h.jsonl:1"},
        {ENVELOPE(1, 1, 0, 5) ENVELOPE(1, 2, 2, 8), "one thing at a time"},
        {"{\"process\":1,\"op\":1,\"kind\":\"set\",\"start_ns\":1,"
         "\"outcome\":\"ok\"}\n",
         "missing"},
        {"{\"process\":1,\"op\":1,\"kind\":\"set\",\"start_ns\":1,"
         "\"end_ns\":2,\"outcome\":\"fine\"}\n",
         "must be ok"},
        {"{\"process\":1,\"op\":1,\"kind\":\"set\",\"start_ns\":1,"
         "\"end_ns\":2,\"outcome\":\"ok\",\"txid\":\"-3\"}\n",
         "txid"},
    };
    struct history h;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        assert_int_equal(read_text(&h, cases[i].text), FLO_INVALID);
        if (strstr(h.error, cases[i].error) == NULL) {
            fail_msg("case %zu: %s", i, h.error);
        }
        history_close(&h);
    }
}

/* Limits are kept: the length of a line, the number of operations. */
static void test_format_limits(void **state)
{
    size_t n = HISTORY_LINE_MAX + 100;
    char *text = mem_zero(n + 2, 1);
    struct history h;
    FILE *f;

    (void)state;
    memset(text, ' ', n);
    memcpy(text, "{", 1);
    text[n] = '\n';
    assert_int_equal(read_text(&h, text), FLO_INVALID);
    assert_non_null(strstr(h.error, "h.jsonl:1: the line is cut off"));
    history_close(&h);
    free(text);

    f = fmemopen((void *)(uintptr_t)ENVELOPE(1, 1, 0, 1) ENVELOPE(2, 1, 0, 1),
                 sizeof ENVELOPE(1, 1, 0, 1) ENVELOPE(2, 1, 0, 1) - 1, "r");
    history_open(&h, 1);
    assert_int_equal(history_read(&h, f, "two"), FLO_TOOBIG);
    assert_non_null(strstr(h.error, "two:2: more than 1 operations"));
    fclose(f);
    history_close(&h);
}

/* Several files are one history, in order of time. */
static void test_format_merge(void **state)
{
    struct history h;
    FILE *f;

    (void)state;
    history_open(&h, 10);
    for (int i = 0; i < 2; i++) {
        const char *text = i == 0 ? ENVELOPE(1, 1, 10, 11)
                                  : ENVELOPE(2, 1, 5, 20);

        f = fmemopen((void *)(uintptr_t)text, strlen(text), "r");
        assert_int_equal(history_read(&h, f, i == 0 ? "a" : "b"), FLO_OK);
        fclose(f);
    }
    assert_int_equal(history_finish(&h), FLO_OK);
    assert_int_equal(h.n, 2);
    assert_int_equal(h.ops[0].process, 2);
    assert_string_equal(h.files[h.ops[0].file], "b");
    history_close(&h);
}

/* ---- Tests: list-append ------------------------------------------------- */

#define T(txn) "'txn': [" txn "]"

/* What a serial store may do is valid, whatever the unknown ones did. */
static void test_list_append_valid(void **state)
{
    (void)state;
    LA("valid", {0, 1, OK, T("['append','x',1]")},
       {2, 3, OK, T("['r','x',[1]]")});
    LA("valid", {0, 9, OK, T("['append','x',1]")}, /* overlapping: either */
       {2, 3, OK, T("['r','x',[]]")});
    LA("valid",
       {0, 1, OK, T("['append','x',1],['r','x',[1]],['append','x',2]")},
       {2, 3, OK, T("['r','x',[1,2]]")});
    LA("valid", {0, 1, UNKNOWN, T("['append','x',1]")},
       {2, 3, OK, T("['r','x',[]]")});
    LA("valid", {0, 1, UNKNOWN, T("['append','x',1]")},
       {2, 3, OK, T("['r','x',[]]")}, {4, 5, OK, T("['r','x',[1]]")});
    LA("valid", {0, 1, FAILED, T("['append','x',1]")},
       {2, 3, OK, T("['r','x',[]]")});
    LA("valid", {0, 1, OK, T("['r','x',[]],['append','x',1]")},
       {2, 3, OK, T("['append','x',2]")}, {4, 5, UNKNOWN, T("['r','x',null]")});
    /* Local reads may be old. */
    LA("valid", {0, 1, OK, T("['append','x',1]")},
       {2, 3, OK, "'local': true," T("['r','x',[]]")});
}

/* Without a read nothing could be found, so nothing is promised. */
static void test_list_append_undecided(void **state)
{
    (void)state;
    LA("undecided", {0, 1, OK, T("['append','x',1]")});
    LA("malformed", {0, 1, OK, T("['append','x',1]")},
       {0, 1, OK, T("['append','x',1]")});
    LA("malformed", {0, 1, OK, T("['apend','x',1]")});
    LA("malformed", {0, 1, OK, T("['r','x',['1']]")});
    LA("malformed", {0, 1, OK, "'f': 1"});
}

/* What a list shows by itself. */
static void test_list_append_lists(void **state)
{
    (void)state;
    LA("garbage read", {0, 1, OK, T("['r','x',[7]]")});
    LA("G1a", {0, 1, FAILED, T("['append','x',1]")},
       {2, 3, OK, T("['r','x',[1]]")});
    LA("G1b", {0, 9, OK, T("['append','x',1],['append','x',2]")},
       {2, 3, OK, T("['r','x',[1]]")}, {10, 11, OK, T("['r','y',[]]")});
    LA("duplicate", {0, 1, OK, T("['append','x',1]")},
       {2, 3, OK, T("['r','x',[1,1]]")});
    LA("incompatible order", {0, 9, OK, T("['append','x',1]")},
       {0, 9, OK, T("['append','x',2]")}, {0, 9, OK, T("['r','x',[1]]")},
       {0, 9, OK, T("['r','x',[2]]")});
    LA("internal", {0, 1, OK, T("['append','x',1],['r','x',[]]")});
    LA("internal", {0, 1, OK, T("['append','x',1],['append','x',2]")},
       {2, 3, OK, T("['r','x',[2,1]]")});
    LA("internal", {0, 1, OK, T("['append','x',1],['append','x',2]")},
       {2, 3, OK, T("['r','x',[2]]")});
    LA("internal", {0, 9, OK, T("['append','x',1]")},
       {0, 9, OK, T("['r','x',[1]],['r','x',[]]")});
}

/* Each kind of cycle has its name. */
static void test_list_append_cycles(void **state)
{
    (void)state;
    LA("G0", {0, 9, OK, T("['append','x',1],['append','y',1]")},
       {0, 9, OK, T("['append','x',2],['append','y',2]")},
       {10, 11, OK, T("['r','x',[1,2]],['r','y',[2,1]]")});
    LA("G1c", {0, 9, OK, T("['append','x',1],['r','y',[1]]")},
       {0, 9, OK, T("['append','y',1],['r','x',[1]]")});
    LA("G-single", {0, 9, OK, T("['append','x',1],['append','y',1]")},
       {0, 9, OK, T("['r','x',[1]],['r','y',[]]")});
    LA("G2", {0, 9, OK, T("['r','x',[]],['append','y',1]")},
       {0, 9, OK, T("['r','y',[]],['append','x',1]")});
    LA("lost update", {0, 9, OK, T("['r','x',[]],['append','x',1]")},
       {0, 9, OK, T("['r','x',[]],['append','x',2]")});
    LA("lost update", {0, 9, OK, T("['r','x',[]],['append','x',1]")},
       {0, 9, OK, T("['r','x',[]],['append','x',2]")},
       {10, 11, OK, T("['r','x',[1,2]]")});
}

/* Serializable, but not in the order of real time. */
static void test_list_append_realtime(void **state)
{
    (void)state;
    /* An acknowledged append that a later read does not show. */
    LA("G-single-realtime", {0, 1, OK, T("['append','x',1]")},
       {2, 3, OK, T("['r','x',[]]")});
    /* The same through others: the edges are reduced, not the order. */
    LA("G-single-realtime", {0, 1, OK, T("['append','x',1]")},
       {2, 3, OK, T("['r','y',[]]")}, {4, 5, OK, T("['r','y',[]]")},
       {6, 7, OK, T("['r','x',[]]")}, {8, 9, OK, T("['r','x',[1]]")});
    LA("G0-realtime", {0, 1, OK, T("['append','x',1]")},
       {2, 3, OK, T("['append','x',2]")}, {4, 5, OK, T("['r','x',[2,1]]")});
    LA("G1c-realtime", {0, 1, OK, T("['r','x',[1]]")},
       {2, 3, OK, T("['append','x',1]")});
    /* Seen, so it took effect, though its outcome is unknown. */
    LA("G-single-realtime", {0, 1, UNKNOWN, T("['append','x',1]")},
       {2, 3, OK, T("['r','x',[1]]")}, {4, 5, OK, T("['r','x',[]]")});
    /* A local read cannot see the future either. */
    LA("G1c-realtime", {0, 1, OK, "'local': true," T("['r','x',[1]]")},
       {2, 3, OK, T("['append','x',1]")});
}

/* One process on one node does not go back, not even by local reads. */
static void test_list_append_process(void **state)
{
    static const char text[] =
        "{\"process\":1,\"op\":1,\"kind\":\"list-append\",\"node\":2,"
        "\"start_ns\":0,\"end_ns\":1,\"outcome\":\"ok\","
        "\"txn\":[[\"append\",\"x\",1]]}\n"
        "{\"process\":1,\"op\":2,\"kind\":\"list-append\",\"node\":%d,"
        "\"start_ns\":2,\"end_ns\":3,\"outcome\":\"ok\",\"local\":true,"
        "\"txn\":[[\"r\",\"x\",[]]]}\n";
    struct history h;
    struct verdict v;

    (void)state;
    for (int node = 2; node <= 3; node++) {
        char *s = format(text, node);

        assert_int_equal(read_text(&h, s), FLO_OK);
        assert_int_equal(check_list_append(&h, &v), FLO_OK);
        if (node == 2) {
            assert_int_equal(v.n_found, 1);
            assert_string_equal(v.findings[0].anomaly, "G-single-process");
        } else {
            assert_int_equal(v.judgement, JUDGED_VALID);
        }
        verdict_close(&v);
        history_close(&h);
        free(s);
    }
}

/* ---- Tests: register ---------------------------------------------------- */

#define W(v) "'key': 'x', 'f': 'write', 'value': " #v
#define R(v) "'key': 'x', 'f': 'read', 'value': " #v
#define CAS(e, v)                                                             \
    "'key': 'x', 'f': 'cas', 'expected': " #e ", 'value': " #v
#define NOCAS(e, v) CAS(e, v) ", 'swapped': false"

static void test_register_valid(void **state)
{
    (void)state;
    REG("valid", {0, 1, OK, R(null)}, {2, 3, OK, W(1)}, {4, 5, OK, R(1)});
    REG("valid", {0, 9, OK, W(1)}, {2, 3, OK, R(null)}, {4, 5, OK, R(1)});
    REG("valid", {0, 1, OK, W(1)}, {2, 3, OK, CAS(1, 2)}, {4, 5, OK, R(2)},
        {6, 7, OK, NOCAS(1, 5)}, {8, 9, OK, R(2)});
    REG("valid", {0, 1, FAILED, W(1)}, {2, 3, OK, R(null)});
    /* Unknown: never, at once, or much later. */
    REG("valid", {0, 1, UNKNOWN, W(1)}, {2, 3, OK, R(null)});
    REG("valid", {0, 1, UNKNOWN, W(1)}, {2, 3, OK, R(1)});
    REG("valid", {0, 1, UNKNOWN, W(1)}, {2, 3, OK, W(2)}, {4, 5, OK, R(2)},
        {6, 7, OK, R(1)});
    REG("valid", {0, 1, UNKNOWN, CAS(2, 1)}, {2, 3, OK, W(2)},
        {4, 5, OK, R(1)});
    /* An unknown write that only a cas can have noticed. */
    REG("valid", {0, 1, UNKNOWN, W(7)}, {2, 3, OK, NOCAS(null, 1)});
    /* A local read may be old. */
    REG("valid", {0, 1, OK, W(1)}, {2, 3, OK, R(1)},
        {4, 5, OK, "'local': true, " R(null)});
    /* Touching intervals overlap. */
    REG("valid", {0, 2, OK, W(1)}, {2, 3, OK, R(null)});
    /* A read without an answer has no value. */
    REG("valid", {0, 1, FAILED, "'key': 1, 'f': 'read'"},
        {2, 3, UNKNOWN, "'key': 1, 'f': 'read'"}, {4, 5, OK, R(null)});
}

static void test_register_invalid(void **state)
{
    (void)state;
    REG("not linearizable", {0, 1, OK, W(1)}, {2, 3, OK, R(null)});
    REG("not linearizable", {0, 1, OK, W(1)}, {2, 3, OK, W(2)},
        {4, 5, OK, R(1)});
    REG("not linearizable", {0, 1, OK, R(3)});
    /* Two readers that disagree on the order. */
    REG("not linearizable", {0, 9, OK, W(1)}, {0, 9, OK, W(2)},
        {10, 11, OK, R(1)}, {12, 13, OK, R(2)});
    REG("not linearizable", {0, 1, OK, W(1)}, {2, 9, OK, CAS(1, 2)},
        {2, 9, OK, CAS(1, 3)});
    REG("not linearizable", {0, 1, OK, W(1)}, {2, 3, OK, NOCAS(1, 2)});
    REG("not linearizable", {0, 1, FAILED, W(1)}, {2, 3, OK, R(1)});
    /* An unknown one takes effect at most once. */
    REG("not linearizable", {0, 1, UNKNOWN, W(1)}, {2, 3, OK, R(1)},
        {4, 5, OK, W(2)}, {6, 7, OK, R(2)}, {8, 9, OK, R(1)});
    REG("garbage read", {0, 1, OK, W(1)}, {1, 2, OK, R(1)},
        {4, 5, OK, "'local': true, " R(9)});
}

#define FRESH "'fresh': true, "

/* A fresh read sees every write that has ended. Of one that has not, it may see less than an earlier read. */
static void test_fresh_reads(void **state)
{
    (void)state;
    REG("stale read", {0, 1, OK, W(1)}, {2, 3, OK, FRESH R(null)});
    REG("stale read", {0, 1, OK, W(1)}, {2, 3, OK, W(2)}, {4, 5, OK, FRESH R(1)});
    REG("stale read", {0, 1, OK, W(1)}, {2, 3, OK, CAS(1, 2)}, {4, 5, OK, FRESH R(1)});
    REG("stale read", {0, 1, OK, W(1)}, {2, 3, OK, W(null)}, {4, 5, OK, W(2)}, {6, 7, OK, FRESH R(null)});
    REG("garbage read", {0, 1, OK, FRESH R(1)}, {2, 3, OK, W(1)});
    REG("valid", {0, 1, OK, W(1)}, {2, 3, OK, W(null)}, {4, 5, OK, FRESH R(null)});
    REG("valid", {0, 9, OK, W(1)}, {1, 2, OK, R(1)}, {3, 4, OK, FRESH R(null)});
    REG("valid", {0, 1, UNKNOWN, W(1)}, {2, 3, OK, FRESH R(1)}, {4, 5, OK, FRESH R(null)});
    REG("valid", {0, 1, UNKNOWN, W(1)}, {2, 3, OK, W(2)}, {4, 5, OK, FRESH R(1)});
    REG("valid", {0, 2, OK, W(1)}, {2, 3, OK, FRESH R(null)}, {4, 5, FAILED, FRESH R(null)});

    LA("G-single-realtime", {0, 1, OK, T("['append','x',1]")}, {2, 3, OK, T("['r','x',[1]]")},
       {4, 5, OK, FRESH T("['r','x',[]]")});
    LA("valid", {0, 9, OK, T("['append','x',1]")}, {2, 3, OK, T("['r','x',[1]]")},
       {4, 5, OK, FRESH T("['r','x',[]]")});
}

static void test_register_undecided(void **state)
{
    (void)state;
    REG("undecided", {0, 1, OK, W(1)});
    REG("malformed", {0, 1, OK, "'f': 'read', 'value': 1"});
    REG("malformed", {0, 1, OK, "'key': 1, 'f': 'read'"});
    REG("malformed", {0, 1, OK, "'key': 1, 'f': 'cas', 'value': 1"});
}

/* Of a long history that is wrong, the explanation shows little: here the two
 * writes and the read, not the 50 others. */
static void test_register_small_explanation(void **state)
{
    struct line lines[53];
    char fields[50][64];
    struct history h;
    struct verdict v;

    (void)state;
    for (int i = 0; i < 50; i++) {
        snprintf(fields[i], sizeof fields[i],
                 "'key': 'x', 'f': '%s', 'value': %d",
                 i % 2 == 0 ? "write" : "read", i / 2);
        lines[i] = (struct line){2 * i, 2 * i + 1, OK, fields[i]};
    }
    lines[50] = (struct line){200, 201, OK, W(101)};
    lines[51] = (struct line){202, 203, OK, W(102)};
    lines[52] = (struct line){204, 205, OK, R(101)};
    load(&h, "register", lines, 53);
    assert_int_equal(check_register(&h, &v), FLO_OK);
    assert_int_equal(v.n_found, 1);
    assert_non_null(strstr(v.findings[0].text, "these 3 operations"));
    verdict_close(&v);
    history_close(&h);
}

/* ---- Tests: replay ------------------------------------------------------ */

#define S1(s) "'statements': [{'sql': " s "}]"
#define CREATE "'txid': '1', " S1("'CREATE TABLE t(x INTEGER PRIMARY KEY)'")
#define INSERT(txid, x)                                                       \
    "'txid': '" #txid "', " S1("'INSERT INTO t VALUES(?)', 'params': [" #x     \
                               "], 'changes': 1")
#define MAYBE(x) S1("'INSERT INTO t VALUES(" #x ")'")
#define SELECT(txid, rows)                                                    \
    "'txid': '" #txid "', 'read_only': true, " S1(                            \
        "'SELECT x FROM t ORDER BY x', 'rows': [" rows "]")

static void test_replay_valid(void **state)
{
    (void)state;
    SQL("valid", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(2, 7)},
        {4, 5, OK, SELECT(2, "[7]")}, {4, 5, OK, INSERT(3, 8)},
        {6, 7, OK, SELECT(3, "[7],[8]")},
        {8, 9, OK, "'local': true, " SELECT(1, "")});
    SQL("valid", {0, 1, OK, CREATE}, {2, 9, OK, INSERT(2, 7)}, {3, 4, OK, SELECT(2, "[7]")},
        {5, 6, OK, FRESH SELECT(1, "")});
    SQL("real time", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(2, 7)}, {5, 6, OK, FRESH SELECT(1, "")});
    /* Values of all types; an error that the client was told, too. */
    SQL("valid", {0, 1, OK, CREATE},
        {2, 3, OK,
         "'txid': '1', 'read_only': true, 'statements': ["
         "{'sql': 'SELECT ?, ?, ?, ?, ?, 1e999, -?', 'params': [null, 1, 2.5, "
         "'é', {'blob': '00ff'}, {'real': 'Inf'}], 'rows': [[null, 1, 2.5, "
         "'é', {'blob': '00ff'}, {'real': 'Inf'}, {'real': '-Inf'}]]},"
         "{'sql': 'SELECT CAST(? AS TEXT)', 'params': [{'blob': 'ff'}],"
         " 'rows': [[{'text': 'ff'}]]}]"},
        {4, 5, OK,
         "'txid': '2', 'statements': ["
         "{'sql': 'INSERT INTO t VALUES(1)'},"
         "{'sql': 'INSERT INTO t VALUES(1)', 'error': 19},"
         "{'sql': 'INSERT INTO t VALUES(2)'}]"},
        {6, 7, OK, "'txid': '3', " S1("'VACUUM'")},
        {8, 9, OK, SELECT(3, "[1],[2]")});
}

/* A missing txid may be any unknown transaction that fits, and none need be. */
static void test_replay_unknown(void **state)
{
    (void)state;
    SQL("valid", {0, 1, OK, CREATE}, {2, 3, UNKNOWN, MAYBE(5)},
        {4, 5, OK, SELECT(1, "")});
    SQL("valid", {0, 1, OK, CREATE}, {2, 3, UNKNOWN, MAYBE(5)},
        {4, 5, OK, INSERT(3, 6)}, {6, 7, OK, SELECT(3, "[5],[6]")});
    /* Two missing, three candidates; only the end tells which. */
    SQL("valid", {0, 1, OK, CREATE}, {2, 3, UNKNOWN, MAYBE(5)},
        {2, 3, UNKNOWN, MAYBE(6)}, {2, 3, UNKNOWN, MAYBE(7)},
        {4, 5, OK, INSERT(4, 8)}, {3, 7, OK, SELECT(2, "[7]")},
        {8, 9, OK, SELECT(4, "[6],[7],[8]")});
    /* The read shows that it was committed, as the last one. */
    SQL("valid", {0, 1, OK, CREATE}, {2, 3, UNKNOWN, MAYBE(5)},
        {4, 5, OK, SELECT(2, "[5]")});
    SQL("wrong result", {0, 1, OK, CREATE}, {2, 3, UNKNOWN, MAYBE(5)},
        {4, 5, OK, INSERT(3, 6)}, {6, 7, OK, SELECT(3, "[6]")});
    /* Nobody was told that a constraint refused the first of the two. */
    SQL("valid", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(2, 5)},
        {4, 5, UNKNOWN,
         "'statements': [{'sql': 'INSERT INTO t VALUES(5)'},"
         "{'sql': 'INSERT INTO t VALUES(6)'}]"},
        {6, 7, OK, SELECT(3, "[5],[6]")});
    /* It began after the txid was there. */
    SQL("missing transaction", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(3, 6)},
        {4, 5, UNKNOWN, MAYBE(5)}, {6, 7, OK, SELECT(3, "[5],[6]")});
}

static void test_replay_invalid(void **state)
{
    (void)state;
    SQL("wrong result", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(2, 7)},
        {4, 5, OK, SELECT(2, "")});
    SQL("wrong result", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(2, 7)},
        {4, 5, OK, SELECT(2, "[7.0]")});
    SQL("wrong result", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(2, 7)},
        {4, 5, OK, INSERT(3, 7)});
    SQL("wrong result", {0, 1, OK, CREATE},
        {2, 3, OK, "'txid': '2', " S1("'DELETE FROM t', 'changes': 1")});
    SQL("missing transaction", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(3, 7)},
        {2, 3, FAILED, MAYBE(5)});
    SQL("missing transaction", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(3, 7)},
        {2, 3, UNKNOWN, S1("'INSERT INTO nowhere VALUES(1)'")});
    SQL("duplicate txid", {0, 9, OK, CREATE}, {0, 9, OK, INSERT(2, 7)},
        {0, 9, OK, INSERT(2, 8)});
    SQL("wrong result", {0, 1, OK, CREATE},
        {2, 3, OK, "'txid': '2', " S1("'ATTACH ? AS y', 'params': ['x']")});
    SQL("wrong result", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(2, 7)},
        {4, 5, OK,
         "'txid': '3', " S1("'INSERT OR ROLLBACK INTO t VALUES(7)',"
                            " 'error': 19")});
}

static void test_replay_time(void **state)
{
    (void)state;
    SQL("real time", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(3, 7)},
        {4, 5, OK, INSERT(2, 8)});
    SQL("real time", {0, 1, OK, CREATE}, {2, 3, OK, INSERT(2, 7)},
        {4, 5, OK, SELECT(1, "")});
    SQL("real time", {0, 1, OK, CREATE},
        {2, 3, OK, "'local': true, " SELECT(2, "[7]")},
        {4, 5, OK, INSERT(2, 7)});
    SQL("undecided", {0, 1, UNKNOWN, MAYBE(1)});
    SQL("malformed", {0, 1, OK, MAYBE(1)});
    SQL("malformed", {0, 1, OK, "'txid': '1', 'statements': [{'sq': 1}]"});
}

/* A local read of one process on one node does not go back. */
static void test_replay_went_back(void **state)
{
    static const char text[] =
        "{\"process\":9,\"op\":1,\"kind\":\"sql\",\"start_ns\":0,\"end_ns\":1,"
        "\"outcome\":\"ok\",\"txid\":\"1\",\"statements\":"
        "[{\"sql\":\"CREATE TABLE t(x)\"}]}\n"
        "{\"process\":1,\"op\":1,\"kind\":\"sql\",\"start_ns\":2,\"end_ns\":3,"
        "\"outcome\":\"ok\",\"txid\":\"1\",\"statements\":[],\"node\":1,"
        "\"read_only\":true,\"local\":true}\n"
        "{\"process\":1,\"op\":2,\"kind\":\"sql\",\"start_ns\":4,\"end_ns\":5,"
        "\"outcome\":\"ok\",\"txid\":\"0\",\"statements\":[],\"node\":1,"
        "\"read_only\":true,\"local\":true}\n";
    struct history h;
    struct verdict v;

    (void)state;
    assert_int_equal(read_text(&h, text), FLO_OK);
    assert_int_equal(check_replay(&h, &v), FLO_OK);
    assert_int_equal(v.n_found, 1);
    assert_string_equal(v.findings[0].anomaly, "went back");
    verdict_close(&v);
    history_close(&h);
}

/* ---- Tests: bank, set, counter ------------------------------------------ */

#define OPEN "'f': 'open', 'total': 10"
#define BALANCES(b) "'f': 'read', 'balances': {" b "}"

static void test_bank(void **state)
{
    (void)state;
    BANK("valid", {0, 1, OK, OPEN}, {2, 3, UNKNOWN, "'f': 'transfer'"},
         {2, 3, OK, BALANCES("'a': 4, 'b': 6")});
    BANK("valid", {0, 1, OK, OPEN ", 'negative': true"},
         {2, 3, OK, BALANCES("'a': -4, 'b': 14")});
    BANK("wrong total", {0, 1, OK, OPEN},
         {2, 3, OK, BALANCES("'a': 4, 'b': 5")});
    BANK("negative balance", {0, 1, OK, OPEN},
         {2, 3, OK, BALANCES("'a': -1, 'b': 11")});
    BANK("undecided", {0, 1, OK, OPEN});
    BANK("undecided", {2, 3, OK, BALANCES("'a': 4, 'b': 5")});
    BANK("malformed", {0, 1, OK, OPEN}, {0, 1, OK, OPEN});
    BANK("malformed", {0, 1, OK, OPEN}, {2, 3, OK, BALANCES("'a': '4'")});
}

#define ADD(v) "'f': 'add', 'value': " #v
#define VALUES(v) "'f': 'read', 'values': [" v "]"
#define FINAL ", 'final': true"

static void test_set(void **state)
{
    (void)state;
    SET("valid", {0, 1, OK, ADD(1)}, {2, 3, UNKNOWN, ADD(2)},
        {2, 3, UNKNOWN, ADD(3)}, {2, 3, FAILED, ADD(4)}, {2, 9, OK, ADD(5)},
        {3, 4, OK, VALUES("1")}, {10, 11, OK, VALUES("5,1,3") FINAL});
    SET("valid", {0, 1, OK, ADD(1)}, {2, 3, OK, "'local': true, " VALUES("")},
        {4, 5, OK, VALUES("1") FINAL});
    SET("lost", {0, 1, OK, ADD(1)}, {0, 1, OK, ADD(2)},
        {2, 3, OK, VALUES("2") FINAL});
    SET("stale", {0, 1, OK, ADD(1)}, {2, 3, OK, VALUES("")},
        {4, 5, OK, VALUES("1") FINAL});
    SET("unexpected", {0, 1, FAILED, ADD(1)}, {2, 3, OK, VALUES("1") FINAL});
    SET("unexpected", {0, 1, OK, VALUES("1")}, {2, 3, OK, ADD(1)},
        {4, 5, OK, VALUES("1") FINAL});
    SET("unexpected", {2, 3, OK, VALUES("9") FINAL});
    SET("duplicate", {0, 1, OK, ADD(1)}, {2, 3, OK, VALUES("1,1") FINAL});
    SET("undecided", {0, 1, OK, ADD(1)}, {2, 3, OK, VALUES("1")});
    SET("malformed", {0, 1, OK, ADD(1)}, {2, 3, OK, ADD(1)});
    SET("malformed", {2, 3, OK, "'f': 'read'"});
}

#define GET(v) "'f': 'read', 'value': " #v

static void test_counter(void **state)
{
    (void)state;
    COUNTER("valid", {0, 1, OK, ADD(1)}, {2, 3, UNKNOWN, ADD(5)},
            {2, 3, FAILED, ADD(100)}, {2, 9, OK, ADD(-2)}, {4, 5, OK, GET(-1)},
            {10, 11, OK, GET(4) FINAL});
    COUNTER("valid", {0, 1, OK, ADD(1)}, {2, 3, UNKNOWN, ADD(5)},
            {10, 11, OK, GET(1) FINAL});
    COUNTER("valid", {0, 1, OK, ADD(1)},
            {2, 3, OK, "'local': true, " GET(0)}, {4, 5, OK, GET(1) FINAL});
    COUNTER("too low", {0, 1, OK, ADD(1)}, {0, 1, OK, ADD(1)},
            {2, 3, OK, GET(1) FINAL});
    COUNTER("too high", {0, 1, OK, ADD(1)}, {2, 3, OK, GET(2) FINAL});
    COUNTER("too high", {0, 1, OK, GET(1)}, {2, 3, OK, ADD(1)},
            {4, 5, OK, GET(1) FINAL});
    COUNTER("too high", {0, 1, FAILED, ADD(1)}, {2, 3, OK, GET(1) FINAL});
    COUNTER("undecided", {0, 1, OK, ADD(1)}, {2, 3, OK, GET(1)});
    COUNTER("malformed", {0, 1, OK, "'f': 'add', 'value': '1'"});
}

/* ---- Tests: convergence ------------------------------------------------- */

static void run_sql(const char *path, const char *sql)
{
    sqlite3 *db;

    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    if (sqlite3_exec(db, sql, NULL, NULL, NULL) != SQLITE_OK) {
        fail_msg("%s: %s", sql, sqlite3_errmsg(db));
    }
    sqlite3_close(db);
}

static void expect_databases(const char *const *paths, const char *expected,
                             const char *words)
{
    struct verdict v;
    const char *text;

    assert_int_equal(check_databases(paths, 2, &v), FLO_OK);
    assert_string_equal(v.n_found > 0 ? v.findings[0].anomaly
                                      : verdict_word(&v),
                        expected);
    text = v.n_found > 0 ? v.findings[0].text : v.note;
    if (words != NULL && (text == NULL || strstr(text, words) == NULL)) {
        fail_msg("no \"%s\" in: %s", words, text != NULL ? text : "");
    }
    verdict_close(&v);
}

#define SCHEMA                                                                \
    "PRAGMA page_size = 1024; PRAGMA journal_mode = WAL; CREATE TABLE t(x);"  \
    "INSERT INTO t VALUES(zeroblob(9000));"

/* Equal is equal, in the file or in the WAL; a page that differs is named, and
 * so is a damaged file; what cannot be opened is undecided. */
static void test_databases(void **state)
{
    char dir[] = "/tmp/flotilla-history-XXXXXX";
    char *paths[2], *wal, *shm;
    const char *list[2];
    sqlite3 *writer;
    FILE *f;

    (void)state;
    assert_non_null(mkdtemp(dir));
    for (int i = 0; i < 2; i++) {
        list[i] = paths[i] = format("%s/%d.db", dir, i);
        run_sql(paths[i], SCHEMA);
    }
    expect_databases(list, "valid", NULL);

    /* A difference that is only in the WAL of a database in use. */
    assert_int_equal(sqlite3_open(paths[1], &writer), SQLITE_OK);
    assert_int_equal(sqlite3_exec(writer,
                                  "PRAGMA wal_autocheckpoint = 0;"
                                  "UPDATE t SET x = zeroblob(8990) || x'07'",
                                  NULL, NULL, NULL),
                     SQLITE_OK);
    expect_databases(list, "different pages", "; pages ");
    /* The same transaction, all of it in the file: equal again. */
    run_sql(paths[0], "UPDATE t SET x = zeroblob(8990) || x'07'");
    expect_databases(list, "valid", NULL);
    sqlite3_close(writer);

    run_sql(paths[1], "INSERT INTO t VALUES(zeroblob(5000))");
    expect_databases(list, "different pages", "bytes in pages of 1024");

    f = fopen(paths[1], "r+");
    assert_non_null(f);
    assert_int_equal(fseek(f, 1024, SEEK_SET), 0);
    for (int i = 0; i < 1024; i++) {
        fputc(0xee, f);
    }
    fclose(f);
    expect_databases(list, "corrupt", paths[1]);
    unlink(paths[1]);
    expect_databases(list, "undecided", "cannot be read");
    for (int i = 0; i < 2; i++) {
        wal = format("%s-wal", paths[i]);
        shm = format("%s-shm", paths[i]);
        unlink(wal);
        unlink(shm);
        unlink(paths[i]);
        free(wal);
        free(shm);
        free(paths[i]);
    }
    rmdir(dir);
}

static void test_positions(void **state)
{
    static const char *const names[] = {"node 1", "node 2", "node 3"};
    static const char *const same[] = {"7:0a", "7:0a", "7:0a"};
    static const char *const other[] = {"7:0a", "7:0a", "7:0b"};
    struct verdict v;

    (void)state;
    check_positions(names, same, 3, &v);
    assert_int_equal(v.judgement, JUDGED_VALID);
    verdict_close(&v);
    check_positions(names, other, 3, &v);
    assert_int_equal(v.n_found, 1);
    assert_non_null(strstr(v.findings[0].text, "node 3 at 7:0b"));
    verdict_close(&v);
    check_positions(names, same, 1, &v);
    assert_int_equal(v.judgement, JUDGED_UNDECIDED);
    verdict_close(&v);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_format_errors),
        cmocka_unit_test(test_format_limits),
        cmocka_unit_test(test_format_merge),
        cmocka_unit_test(test_list_append_valid),
        cmocka_unit_test(test_list_append_undecided),
        cmocka_unit_test(test_list_append_lists),
        cmocka_unit_test(test_list_append_cycles),
        cmocka_unit_test(test_list_append_realtime),
        cmocka_unit_test(test_list_append_process),
        cmocka_unit_test(test_register_valid),
        cmocka_unit_test(test_register_invalid),
        cmocka_unit_test(test_fresh_reads),
        cmocka_unit_test(test_register_undecided),
        cmocka_unit_test(test_register_small_explanation),
        cmocka_unit_test(test_replay_valid),
        cmocka_unit_test(test_replay_unknown),
        cmocka_unit_test(test_replay_invalid),
        cmocka_unit_test(test_replay_time),
        cmocka_unit_test(test_replay_went_back),
        cmocka_unit_test(test_bank),
        cmocka_unit_test(test_set),
        cmocka_unit_test(test_counter),
        cmocka_unit_test(test_databases),
        cmocka_unit_test(test_positions),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
