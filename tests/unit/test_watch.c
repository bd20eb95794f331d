/* What flotilla watch shows and notices, from two moments of a cluster to text:
 * cli/status/snapshot.c and cli/status/watch_text.c. No node is asked. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "cli/base/cli.h"
#include "cli/base/fetch.h"
#include "cli/status/watch_text.h"

/* ---- Fixture ------------------------------------------------------------- */

#define BEGAN 1763744400000 /* 2025-11-21T17:00:00Z */

/* Three nodes that are well, node 1 leads. */
static struct snapshot moment(unsigned second)
{
    struct snapshot s = {.n = 3,
                         .wall_ms = BEGAN + (int64_t)second * 1000,
                         .at_ms = 1000 + (uint64_t)second * 1000};

    for (unsigned i = 0; i < 3; i++) {
        struct snapshot_node *n = &s.node[i];

        n->reachable = true;
        snprintf(n->http, sizeof n->http, "10.0.0.%u:7401", i + 1);
        n->status = json_pack(
            "{s:i, s:s, s:b, s:{s:i}, s:i, s:i, s:i, s:b, s:s, s:s, s:b, s:i, "
            "s:I, s:{s:i, s:i, s:i, s:[[f,i],[f,i],[o,i]]}, "
            "s:{s:i, s:[]}, s:[{s:s, s:s, s:s, s:s, s:i, s:i, s:i}], "
            "s:[{s:i, s:s, s:s, s:s},{s:i, s:s, s:s, s:s},{s:i, s:s, s:s, "
            "s:s}]}",
            "node_id", i + 1, "raft_state", i == 0 ? "leader" : "follower",
            "is_leader", i == 0, "leader", "id", 1, "term", 7, "commit_index",
            100, "last_applied", 100, "ready", 1, "ready_reason", "",
            "started_at", "2025-11-21T16:00:00.000Z", "disk_low", 0, "clients",
            2, "free_bytes", (json_int_t)1 << 30, "counters", "txn_committed",
            1000, "record_bytes", 50000, "checkpoints", 3, "commit_ms_buckets",
            1.0, 100, 10.0, 200, json_null(), 200, "resync", "running", 0,
            "last", "databases", "name", "app", "txid", "500", "health",
            "healthy", "state", "good", "size_bytes", 4096000, "wal_frames", 9,
            "corrupt_pages", 0, "members", "id", 1, "address", "10.0.0.1:7400",
            "role", "voter", "health", "healthy", "id", 2, "address",
            "10.0.0.2:7400", "role", "voter", "health", "healthy", "id", 3,
            "address", "10.0.0.3:7400", "role", "voter", "health", "healthy");
        assert_non_null(n->status);
    }
    snapshot_inherit(&s, NULL);
    return s;
}

/* Change what node i (from 1) says at path "a.b" or "a.0.b". Takes value. */
static void set(struct snapshot *s, unsigned i, const char *path,
                json_t *value)
{
    json_t *at = s->node[i - 1].status;
    char *copy = strdup(path), *rest = copy, *key = strsep(&rest, ".");

    while (rest != NULL) {
        at = json_is_array(at) ? json_array_get(at, (size_t)atoi(key))
                               : json_object_get(at, key);
        key = strsep(&rest, ".");
    }
    assert_non_null(value);
    if (json_is_array(at)) {
        json_array_set_new(at, (size_t)atoi(key), value);
    } else {
        assert_int_equal(json_object_set_new(at, key, value), 0);
    }
    free(copy);
}

static void lose(struct snapshot *s, unsigned i, const char *why,
                 const struct snapshot *before)
{
    struct snapshot_node *n = &s->node[i - 1];

    n->reachable = false;
    json_decref(n->status);
    n->status = NULL;
    snprintf(n->error, sizeof n->error, "%s", why);
    snapshot_inherit(s, before);
}

/* The events between two moments, joined by "; "; both are closed. */
static char *events(struct snapshot *a, struct snapshot *b)
{
    static char text[1000];
    json_t *list = snapshot_events(a, b);

    text[0] = '\0';
    for (size_t i = 0; i < json_array_size(list); i++) {
        strcat(text, i > 0 ? "; " : "");
        strcat(text, json_string_value(json_array_get(list, i)));
    }
    json_decref(list);
    snapshot_close(a);
    snapshot_close(b);
    return text;
}

/* ---- Events -------------------------------------------------------------- */

/* A cluster in which only numbers grow has no events. */
static void test_nothing_happened(void **state)
{
    struct snapshot a = moment(0), b = moment(2);

    (void)state;
    for (unsigned i = 1; i <= 3; i++) {
        set(&b, i, "databases.0.txid", json_string("900"));
        set(&b, i, "last_applied", json_integer(150));
        set(&b, i, "commit_index", json_integer(150));
        set(&b, i, "counters.checkpoints", json_integer(4));
    }
    assert_string_equal(events(&a, &b), "");
}

/* Another leader, none, the first one and the same one in another term; a
 * deposed one that still believes in itself does not count. */
static void test_leader_changes(void **state)
{
    struct snapshot a = moment(0), b = moment(1);

    (void)state;
    for (unsigned i = 2; i <= 3; i++) {
        set(&b, i, "leader.id", json_integer(2));
        set(&b, i, "term", json_integer(8));
    }
    assert_string_equal(events(&a, &b),
                        "node 2 leads, term 8; it was node 1");
    a = moment(0);
    b = moment(1);
    for (unsigned i = 1; i <= 3; i++) {
        set(&b, i, "leader", json_null());
        set(&b, i, "term", json_integer(8));
    }
    assert_string_equal(events(&a, &b), "no leader, term 8");
    a = moment(0);
    b = moment(1);
    for (unsigned i = 1; i <= 3; i++) {
        set(&a, i, "leader", json_null());
        set(&b, i, "term", json_integer(8));
    }
    assert_string_equal(events(&a, &b), "node 1 leads, term 8");
    a = moment(0);
    b = moment(1);
    for (unsigned i = 1; i <= 3; i++) {
        set(&b, i, "term", json_integer(9));
    }
    assert_string_equal(events(&a, &b), "node 1 leads again, term 9");
}

/* A node is lost once, and back once, started again or not; what it said last
 * is remembered, so nothing of it is taken for new. */
static void test_nodes_come_and_go(void **state)
{
    struct snapshot a = moment(0), b = moment(1), c = moment(2);

    (void)state;
    lose(&b, 3, "Connection refused", &a);
    lose(&c, 3, "Connection refused", &b);
    assert_string_equal(events(&a, &b), "node 3 lost: Connection refused");
    b = moment(1);
    lose(&b, 3, "Connection refused", NULL);
    b.node[2].id = 3;
    assert_string_equal(events(&b, &c), "");
    a = moment(0);
    b = moment(1);
    c = moment(2);
    lose(&b, 3, "timed out", &a);
    set(&c, 3, "started_at", json_string("2025-11-21T17:00:01.000Z"));
    assert_string_equal(events(&b, &c), "node 3 is back; node 3 was started "
                                        "again");
    snapshot_close(&a);
}

/* What a node says of itself. */
static void test_readiness(void **state)
{
    struct snapshot a = moment(0), b = moment(1);

    (void)state;
    set(&b, 2, "ready", json_false());
    set(&b, 2, "ready_reason", json_string("lame duck (grace)"));
    set(&b, 2, "lame_duck", json_pack("{s:s, s:b}", "phase", "grace", "exits",
                                      0));
    assert_string_equal(events(&a, &b), "node 2 is a lame duck: grace");
    a = moment(0);
    b = moment(1);
    set(&a, 2, "ready", json_false());
    set(&a, 2, "lame_duck", json_pack("{s:s, s:b}", "phase", "grace", "exits",
                                      0));
    set(&b, 2, "ready", json_false());
    set(&b, 2, "lame_duck", json_pack("{s:s, s:b}", "phase", "drained", "exits",
                                      1));
    assert_string_equal(events(&a, &b),
                        "node 2 is stopping; node 2 is a lame duck: drained");
    a = moment(0);
    b = moment(1);
    set(&a, 2, "ready", json_false());
    set(&a, 2, "lame_duck", json_pack("{s:s, s:b}", "phase", "returning",
                                      "exits", 0));
    assert_string_equal(events(&a, &b), "node 2 is no lame duck any more; "
                                        "node 2 is ready");
    a = moment(0);
    b = moment(1);
    set(&b, 2, "ready", json_false());
    set(&b, 2, "ready_reason", json_string("replaying"));
    set(&b, 3, "disk_low", json_true());
    assert_string_equal(events(&a, &b),
                        "node 2 is not ready: replaying; node 3: disk low");
    a = moment(0);
    b = moment(1);
    set(&a, 2, "ready", json_false());
    assert_string_equal(events(&a, &b), "node 2 is ready");
}

static json_t *resync(const char *result, unsigned target)
{
    return json_pack("{s:s, s:i, s:s, s:s, s:s, s:i, s:i, s:i}", "database",
                     "app", "target", target, "started_at",
                     "2025-11-21T17:00:00.500Z", "reason", "forced", "result",
                     result, "pages_sent", 12, "bytes_sent", 4096,
                     "duration_ms", 300);
}

/* A resync begins and ends, in one interval or in two; its source, which keeps
 * a record too, does not make it happen twice. */
static void test_resyncs(void **state)
{
    static const char ended[] =
        "resync of app on node 3 finished: 12 pages, 4.0 KiB, 300 ms";
    struct snapshot a = moment(0), b = moment(1);
    char both[200];

    (void)state;
    snprintf(both, sizeof both, "resync of app on node 3 began: forced; %s",
             ended);
    set(&b, 1, "resync.last", json_pack("[o]", resync("running", 3)));
    set(&b, 3, "resync.last", json_pack("[o]", resync("running", 3)));
    assert_string_equal(events(&a, &b),
                        "resync of app on node 3 began: forced");
    a = moment(0);
    b = moment(1);
    set(&a, 3, "resync.last", json_pack("[o]", resync("running", 3)));
    set(&b, 3, "resync.last", json_pack("[o]", resync("finished", 3)));
    assert_string_equal(events(&a, &b), ended);
    a = moment(0);
    b = moment(1);
    set(&b, 3, "resync.last", json_pack("[o]", resync("finished", 3)));
    assert_string_equal(events(&a, &b), both);
    a = moment(0);
    b = moment(1);
    set(&a, 3, "resync.last", json_pack("[o]", resync("finished", 3)));
    set(&b, 3, "resync.last", json_pack("[o]", resync("finished", 3)));
    assert_string_equal(events(&a, &b), "");
}

/* Databases and members. */
static void test_databases_and_members(void **state)
{
    struct snapshot a = moment(0), b = moment(1);

    (void)state;
    set(&a, 1, "databases", json_array());
    set(&a, 2, "databases", json_array());
    set(&a, 3, "databases", json_array());
    assert_string_equal(events(&a, &b), "database app was created");
    a = moment(0);
    b = moment(1);
    set(&b, 2, "databases.0.corrupt_pages", json_integer(1));
    set(&b, 2, "databases.0.health", json_string("desynced"));
    assert_string_equal(events(&a, &b),
                        "app on node 2: a corrupt page was found; app on node "
                        "2 is desynced");
    a = moment(0);
    b = moment(1);
    set(&a, 1, "members.2.role", json_string("stand-by"));
    set(&b, 1, "members.1.id", json_integer(4));
    assert_string_equal(events(&a, &b),
                        "node 4 is a new member: voter; node 3 is voter, and "
                        "was stand-by; node 2 is no member any more");
}

/* ---- Rates --------------------------------------------------------------- */

/* Per second of the interval, not per interval; a node that was started again
 * or not reached in between has none, and does not spoil the others'. */
static void test_rates(void **state)
{
    struct snapshot a = moment(0), b = moment(2);
    struct rates r;

    (void)state;
    set(&b, 1, "counters.txn_committed", json_integer(1100));
    set(&b, 2, "counters.txn_committed", json_integer(1020));
    set(&b, 2, "counters.record_bytes", json_integer(70000));
    set(&b, 3, "counters.txn_committed", json_integer(5));
    set(&b, 3, "started_at", json_string("2025-11-21T17:00:01.000Z"));
    set(&b, 2, "databases.0.txid", json_string("620"));
    r = rates_of_node(&a, &b, 1);
    assert_true(r.commits == 10 && r.bytes == 10000);
    r = rates_of_node(&a, &b, 2);
    assert_true(r.commits == -1 && r.bytes == -1 && r.p50_ms == -1);
    r = rates_of_all(&a, &b);
    assert_true(r.commits == 60 && r.bytes == 10000);
    assert_true(rate_of_database(&a, &b, "app") == 60);
    r = rates_of_node(NULL, &b, 0);
    assert_true(r.commits == -1);
    snapshot_close(&a);
    snapshot_close(&b);
}

/* Of the commits between the moments alone: 50 up to 1 ms, 40 up to 10 ms, 10
 * beyond. Interpolated; beyond the last bound it is that bound. */
static void test_quantiles(void **state)
{
    struct snapshot a = moment(0), b = moment(1);
    struct rates r;

    (void)state;
    set(&b, 1, "counters.commit_ms_buckets.0.1", json_integer(150));
    set(&b, 1, "counters.commit_ms_buckets.1.1", json_integer(290));
    set(&b, 1, "counters.commit_ms_buckets.2.1", json_integer(300));
    r = rates_of_node(&a, &b, 0);
    assert_true(r.p50_ms == 1.0);
    assert_true(r.p99_ms == 10.0);
    set(&b, 1, "counters.commit_ms_buckets.0.1", json_integer(125));
    r = rates_of_all(&a, &b);
    assert_true(r.p50_ms > 1 && r.p50_ms < 10);
    r = rates_of_node(&a, &b, 1);
    assert_true(r.p50_ms == -1 && r.p99_ms == -1);
    snapshot_close(&a);
    snapshot_close(&b);
}

/* ---- Text ---------------------------------------------------------------- */

/* The whole screen, to the letter. */
static void test_screen(void **state)
{
    static const char expected[] =
        "2025-11-21T17:00:02Z   leader: node 1, term 7   reached: 2 of 3   q "
        "quits\n"
        "25 commits/s   4.9 KiB/s   p50 -   p99 -\n"
        "\n"
        "NODE  ROLE      LAG  COMMITS/S  BYTES/S  P50  P99  STATE              "
        "       TERM  APPLIED  CLIENTS  CHECKPOINTS  RESYNCS  FREE     HTTP\n"
        "1     leader    0    25         4.9 KiB  -    -    ok                 "
        "       7     100      2        3            0        1.0 GiB  "
        "10.0.0.1:7401\n"
        "2     follower  4    0          0 bytes  -    -    ok                 "
        "       7     96       2        3            0        1.0 GiB  "
        "10.0.0.2:7401\n"
        "3     -         -    -          -        -    -    lost: Connection "
        "refused  -     -        -        -            -        -        "
        "10.0.0.3:7401\n"
        "\n"
        "DATABASE  SIZE     WAL FRAMES  TXID  TX/S  NODE 1  NODE 2  NODE 3\n"
        "app       3.9 MiB  9           550   25    0       -7      -\n"
        "\n"
        "app: node 2 is committing a large transaction: 1.0 MiB of 4.0 MiB sent, 3 s left\n"
        "\n"
        "EVENTS (UTC)\n"
        "17:00:02 node 3 lost: Connection refused\n";
    struct snapshot a = moment(0), b = moment(2);
    struct watch_log log = {.n = 0};
    json_t *list;
    char *text;

    (void)state;
    set(&b, 1, "counters.txn_committed", json_integer(1050));
    set(&b, 1, "counters.record_bytes", json_integer(60000));
    set(&b, 1, "databases.0.txid", json_string("550"));
    set(&b, 2, "databases.0.txid", json_string("543"));
    set(&b, 2, "databases.0.large_transaction",
        json_pack("{s:i, s:i, s:f}", "bytes", 4 << 20, "sent_bytes", 1 << 20, "seconds_left",
                  3.2));
    set(&b, 2, "last_applied", json_integer(96));
    lose(&b, 3, "Connection refused", &a);
    list = snapshot_events(&a, &b);
    watch_log_add(&log, b.wall_ms, list);
    text = watch_screen(&a, &b, &log, 200, 40, false);
    assert_string_equal(text, expected);
    free(text);
    json_decref(list);
    watch_log_close(&log);
    snapshot_close(&a);
    snapshot_close(&b);
}

/* Never wider or higher than the terminal, whatever it holds; colours do not
 * count, and are closed where a line is cut. */
static void test_screen_fits(void **state)
{
    struct snapshot a = moment(0);
    struct watch_log log = {.n = 0};
    json_t *list = json_pack("[s, s]", "one\033[2J", "two");

    (void)state;
    set(&a, 2, "ready", json_false());
    set(&a, 2, "ready_reason",
        json_string("a very long reason \xc3\xa4\xc3\xb6 \033[2J\n of all"));
    for (unsigned i = 0; i < 3 * WATCH_EVENTS_MAX; i++) {
        watch_log_add(&log, BEGAN, list);
    }
    assert_int_equal(log.n, WATCH_EVENTS_MAX);
    for (unsigned width = 1; width < 180; width += 7) {
        for (unsigned height = 1; height < 60; height += 3) {
            char *text = watch_screen(NULL, &a, &log, width, height, true);
            char *rest = text, *line;
            unsigned n = 0;

            while ((line = strsep(&rest, "\n")) != NULL && rest != NULL) {
                unsigned columns = 0;
                bool open = false;

                for (const char *p = line; *p != '\0'; p++) {
                    if (*p == '\033') {
                        assert_int_equal(p[1], '[');
                        open = strncmp(p, "\033[0m", 4) != 0;
                        p += strcspn(p, "m");
                        assert_int_equal(*p, 'm'); /* colours only */
                        continue;
                    }
                    columns += ((unsigned char)*p & 0xc0) != 0x80;
                }
                assert_false(open);
                assert_in_range(columns, 0, width);
                n++;
            }
            assert_in_range(n, 1, height);
            free(text);
        }
    }
    json_decref(list);
    watch_log_close(&log);
    snapshot_close(&a);
}

/* One line, whatever an event holds. */
static void test_line(void **state)
{
    struct snapshot a = moment(0), b = moment(2);
    json_t *list = json_pack("[s, s]", "a \"quoted\" one", "with\nlines");
    char *line;

    (void)state;
    set(&b, 1, "counters.txn_committed", json_integer(1050));
    set(&b, 2, "last_applied", json_integer(96));
    line = watch_line(&a, &b, list);
    assert_string_equal(
        line, "ts=2025-11-21T17:00:02Z leader=1 term=7 reached=3/3 lag=4 "
              "commits_per_s=25.0 bytes_per_s=0.0 txid.app=500 "
              "events=\"a \\\"quoted\\\" one; with?lines\"");
    free(line);
    json_decref(list);
    snapshot_close(&a);
    snapshot_close(&b);
}

/* The document has what the line has, and null for what is not known. */
static void test_json(void **state)
{
    struct snapshot a = moment(0), b = moment(2);
    json_t *list = json_pack("[s]", "one"), *v;

    (void)state;
    set(&b, 1, "counters.txn_committed", json_integer(1050));
    lose(&b, 3, "timed out", &a);
    v = watch_json(&a, &b, list);
    assert_int_equal(json_number(v, "leader", 0), 1);
    assert_true(json_number_value(json_at(v, "commits_per_s")) == 25);
    assert_true(json_is_null(json_at(v, "p99_ms")));
    assert_int_equal(json_array_size(json_at(v, "nodes")), 3);
    assert_string_equal(
        json_text(json_array_get(json_at(v, "nodes"), 2), "error", ""),
        "timed out");
    json_decref(v);
    v = watch_json(NULL, &b, list);
    assert_true(json_is_null(json_at(v, "commits_per_s")));
    assert_int_equal(
        json_array_size(json_at(
            json_array_get(json_at(v, "databases"), 0), "nodes")),
        2);
    json_decref(v);
    json_decref(list);
    snapshot_close(&a);
    snapshot_close(&b);
}

static void set_program(struct snapshot *s, unsigned i, int lease, const char *summary)
{
    set(s, i, "programs",
        json_pack("[{s:s, s:s, s:i, s:s}]", "name", "wiki", "state", "running", "lease", lease, "summary", summary));
}

/* A move is an event, in the words of the newest leader. Node 1 has not noticed that it is deposed. */
static void test_programs(void **state)
{
    struct snapshot a = moment(0), b = moment(1);
    char *screen;

    (void)state;
    set_program(&a, 1, 1, "runs on node 1");
    set_program(&b, 1, 1, "runs on node 1");
    set_program(&b, 2, 2, "runs on node 3");
    set(&b, 2, "term", json_integer(8));
    screen = watch_screen(&a, &b, &(struct watch_log){0}, 200, 50, false);
    assert_non_null(strstr(screen, "\nProgram wiki runs on node 3\n"));
    assert_non_null(strstr(events(&a, &b), "program wiki runs on node 3"));
    free(screen);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_nothing_happened),
        cmocka_unit_test(test_leader_changes),
        cmocka_unit_test(test_nodes_come_and_go),
        cmocka_unit_test(test_readiness),
        cmocka_unit_test(test_resyncs),
        cmocka_unit_test(test_databases_and_members),
        cmocka_unit_test(test_rates),
        cmocka_unit_test(test_quantiles),
        cmocka_unit_test(test_screen),
        cmocka_unit_test(test_screen_fits),
        cmocka_unit_test(test_line),
        cmocka_unit_test(test_json),
        cmocka_unit_test(test_programs),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
