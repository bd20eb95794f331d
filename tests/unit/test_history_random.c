/* The checkers against random histories, and against checkers too simple to be
 * wrong; and how fast they are.
 *
 * A valid history comes from a store that is serial: operations run one after
 * the other, at times 10, 20, 30 …, and each is told to have begun some time
 * before and ended some time after its own. So operations overlap at random,
 * and the true order is one that the checker must find. Some outcomes are
 * unknown: half of those took effect, and some of these long after their
 * client gave up. Then one thing is broken by hand.
 *
 * The reference for short histories tries all orders of all operations, with
 * every subset of the unknown ones. It shares no code with the checkers.
 *
 * The seed is printed; TEST_SEED=N replays it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <cmocka.h>

#include "cli/checker/check.h"
#include "lib/base/mem.h"
#include "lib/base/error.h"
#include "tests/unit/effort.h"
#include "tests/unit/seed.h"

/* ---- Fixture ------------------------------------------------------------ */

#define OPS_MAX 20100u
#define MOPS 3u
#define LIST_MAX 64
#define KEYS_MAX 400u
#define SHORT 7u /* operations that the reference can try */

/* A list-append operation, or (n_mops = 1) one on a register. */
struct mop
{
    unsigned key;
    bool append; /* or write */
    bool cas;
    int value, expected;
    int list[LIST_MAX]; /* read: value is how many, or what was read */
};

struct rop
{
    int start, end;
    enum outcome outcome;
    bool happened;
    struct mop mops[MOPS];
    unsigned n_mops;
};

static struct rop *ops;
static unsigned n_ops;
static uint64_t seed, random_state;

/* ---- Helpers: chance ---------------------------------------------------- */

static unsigned below(unsigned n)
{
    random_state += 0x9e3779b97f4a7c15u;
    uint64_t z = random_state;

    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9u;
    z = (z ^ (z >> 27)) * 0x94d049bb133111ebu;
    return (unsigned)((z ^ (z >> 31)) % n);
}

/* A process of its own for each operation leaves real time as the only order.
 * spread: how far from its moment an operation may begin and end. */
static void set_times(struct rop *o, unsigned i, unsigned spread,
                      unsigned percent_unknown)
{
    int at = 10 * (int)i + 1000;

    o->start = at - (int)below(spread + 1);
    o->end = at + (int)below(spread + 1);
    o->outcome = OUTCOME_OK;
    o->happened = true;
    if (below(100) < percent_unknown) {
        o->outcome = OUTCOME_UNKNOWN;
        o->happened = below(2) == 0;
        o->start -= (int)below(10 * spread + 1); /* it took effect late */
        o->start = o->start < 0 ? 0 : o->start;
    } else if (below(100) < 5) {
        o->outcome = OUTCOME_FAILED;
        o->happened = false;
    }
}

/* ---- Helpers: the serial stores ----------------------------------------- */

/* Keys follow each other as time goes by, so that lists stay short. */
static void make_lists(unsigned n, unsigned keys, unsigned spread,
                       unsigned percent_unknown)
{
    static int lists[KEYS_MAX][LIST_MAX];
    static int lengths[KEYS_MAX];
    unsigned first_key = 0;
    int next = 1;

    memset(lengths, 0, sizeof lengths);
    n_ops = n;
    for (unsigned i = 0; i < n; i++) {
        struct rop *o = &ops[i];

        *o = (struct rop){.n_mops = 1 + below(MOPS)};
        set_times(o, i, spread, percent_unknown);
        for (unsigned k = 0; k < o->n_mops; k++) {
            struct mop *m = &o->mops[k];
            unsigned key = first_key + below(keys);
            int *list = lists[key % KEYS_MAX];
            int *length = &lengths[key % KEYS_MAX];

            m->key = key;
            m->append = below(2) == 0 && *length < LIST_MAX - 1;
            m->value = m->append ? next++ : *length;
            if (!m->append) {
                memcpy(m->list, list, sizeof m->list);
            } else if (o->happened) {
                list[(*length)++] = m->value;
            }
        }
        if (i % 50 == 49) {
            lengths[first_key % KEYS_MAX] = 0; /* it comes again as another */
            first_key++;
            lengths[(first_key + keys - 1) % KEYS_MAX] = 0;
        }
    }
}

static void make_registers(unsigned n, unsigned keys, unsigned spread,
                           unsigned percent_unknown)
{
    static int values[KEYS_MAX];

    memset(values, 0, sizeof values);
    n_ops = n;
    for (unsigned i = 0; i < n; i++) {
        struct rop *o = &ops[i];
        struct mop *m = &o->mops[0];
        unsigned f = below(3);

        *o = (struct rop){.n_mops = 1};
        set_times(o, i, spread, percent_unknown);
        m->key = below(keys);
        m->append = f > 0;
        m->cas = f == 2;
        m->expected = m->cas ? values[m->key] : 0;
        m->value = f == 0 ? values[m->key] : 1 + (int)below(4);
        if (m->append && o->happened) {
            values[m->key] = m->value;
        }
    }
}

/* ---- Helpers: to a history ---------------------------------------------- */

static void write_mop(FILE *f, const struct mop *m, bool told)
{
    if (m->append) {
        fprintf(f, "[\"append\",%u,%d]", m->key, m->value);
        return;
    }
    fprintf(f, "[\"r\",%u,%s", m->key, told ? "[" : "null");
    for (int i = 0; told && i < m->value; i++) {
        fprintf(f, "%s%d", i > 0 ? "," : "", m->list[i]);
    }
    fputs(told ? "]]" : "]", f);
}

static void write_register(FILE *f, const struct mop *m)
{
    fprintf(f, "\"key\":%u,\"f\":\"%s\",", m->key,
            m->cas      ? "cas"
            : m->append ? "write"
                        : "read");
    if (m->cas && m->expected == 0) {
        fputs("\"expected\":null,", f);
    } else if (m->cas) {
        fprintf(f, "\"expected\":%d,", m->expected);
    }
    if (m->value == 0) {
        fputs("\"value\":null", f);
    } else {
        fprintf(f, "\"value\":%d", m->value);
    }
}

static void write_history(FILE *f, bool lists)
{
    static const char *const outcomes[] = {"ok", "failed", "unknown"};

    for (unsigned i = 0; i < n_ops; i++) {
        const struct rop *o = &ops[i];

        fprintf(f,
                "{\"process\":%u,\"op\":1,\"kind\":\"%s\",\"start_ns\":%d,"
                "\"end_ns\":%d,\"outcome\":\"%s\",",
                i, lists ? "list-append" : "register", o->start, o->end,
                outcomes[o->outcome]);
        fputs(lists ? "\"txn\":[" : "", f);
        for (unsigned k = 0; k < o->n_mops; k++) {
            if (lists) {
                fputs(k > 0 ? "," : "", f);
                write_mop(f, &o->mops[k], o->outcome == OUTCOME_OK);
            } else {
                write_register(f, &o->mops[k]);
            }
        }
        fputs(lists ? "]}\n" : "}\n", f);
    }
}

static void to_history(struct history *h, bool lists)
{
    FILE *f = tmpfile();

    assert_non_null(f);
    write_history(f, lists);
    rewind(f);
    history_open(h, OPS_MAX);
    if (history_read(h, f, "random") != FLO_OK ||
        history_finish(h) != FLO_OK) {
        fail_msg("%s", h->error);
    }
    fclose(f);
}

static enum judgement judge(bool lists, char **why)
{
    struct history h;
    struct verdict v;
    enum judgement j;

    to_history(&h, lists);
    assert_int_equal((lists ? check_list_append : check_register)(&h, &v),
                     FLO_OK);
    j = v.judgement;
    if (why != NULL) {
        *why = v.n_found > 0 ? format("%s: %s", v.findings[0].anomaly,
                                        v.findings[0].text)
                             : format("%s", v.note != NULL ? v.note : "");
    }
    verdict_close(&v);
    history_close(&h);
    return j;
}

/* ---- Helpers: the reference --------------------------------------------- */

struct state
{
    int lists[8][LIST_MAX];
    int n[8]; /* or the register's value */
};

static bool mop_fits(struct state *s, const struct mop *m, bool lists,
                     bool told)
{
    int *n = &s->n[m->key];

    if (lists && m->append) {
        s->lists[m->key][(*n)++] = m->value;
        return true;
    }
    if (lists) {
        return !told || (*n == m->value &&
                         memcmp(s->lists[m->key], m->list,
                                (size_t)*n * sizeof(int)) == 0);
    }
    if (!m->append) {
        return !told || *n == m->value;
    }
    if (m->cas && *n != m->expected) {
        return false;
    }
    *n = m->value;
    return true;
}

/* Is there an order of those not in done (bits) that fits from this state? An
 * unknown one may stay out. */
static bool some_order(const struct state *s, unsigned done, bool lists)
{
    bool all = true;

    for (unsigned i = 0; i < n_ops; i++) {
        const struct rop *o = &ops[i];
        struct state after = *s;
        bool first = true, fits = true;

        if ((done & 1u << i) != 0 || o->outcome == OUTCOME_FAILED) {
            continue;
        }
        all &= o->outcome == OUTCOME_UNKNOWN;
        for (unsigned k = 0; k < n_ops; k++) {
            first &= (done & 1u << k) != 0 ||
                     ops[k].outcome != OUTCOME_OK || ops[k].end >= o->start;
        }
        for (unsigned k = 0; first && fits && k < o->n_mops; k++) {
            fits = mop_fits(&after, &o->mops[k], lists,
                            o->outcome == OUTCOME_OK);
        }
        if (first && fits && some_order(&after, done | 1u << i, lists)) {
            return true;
        }
    }
    return all;
}

static bool reference_valid(bool lists)
{
    struct state s = {.n = {0}};

    return some_order(&s, 0, lists);
}

/* ---- Helpers: mutations ------------------------------------------------- */

enum mutation {
    LOSE,    /* an acknowledged write is gone from all that was read later */
    REORDER, /* two elements of a list change places; a read is another one's */
    TWICE,   /* an element is in the list twice */
    SHORTEN, /* a read misses the end of the list: an old state */
    EARLIER, /* an operation is told to have run at another time */
    FAIL,    /* what took effect is told to have failed */
    N_MUTATIONS
};

static struct mop *some_mop(bool append)
{
    for (unsigned tries = 0; tries < 50; tries++) {
        struct rop *o = &ops[below(n_ops)];
        struct mop *m = &o->mops[below(o->n_mops)];

        if (o->outcome == OUTCOME_OK && m->append == append) {
            return m;
        }
    }
    return NULL;
}

static void lose_element(unsigned key, int value)
{
    for (unsigned i = 0; i < n_ops; i++) {
        for (unsigned k = 0; k < ops[i].n_mops; k++) {
            struct mop *m = &ops[i].mops[k];

            for (int e = 0; !m->append && m->key == key && e < m->value; e++) {
                if (m->list[e] == value) {
                    memmove(m->list + e, m->list + e + 1,
                            (size_t)(m->value - e - 1) * sizeof(int));
                    m->value--;
                }
            }
        }
    }
}

static void mutate_list(enum mutation how, struct mop *read)
{
    int a = (int)below((unsigned)read->value);
    int b = (int)below((unsigned)read->value);
    int e = read->list[a];

    switch (how) {
    case REORDER:
        read->list[a] = read->list[b];
        read->list[b] = e;
        break;
    case TWICE:
        read->list[read->value++] = e;
        break;
    default:
        read->value -= 1 + b;
        break;
    }
}

static void mutate_time(struct rop *o)
{
    int length = o->end - o->start;

    o->start = (int)below(10 * n_ops) + 900;
    o->end = o->start + length;
}

/* False if there was nothing to break. */
static bool mutate(enum mutation how, bool lists)
{
    struct mop *m = some_mop(how == LOSE);
    unsigned i = below(n_ops);

    if (how == EARLIER) {
        mutate_time(&ops[i]);
        return ops[i].outcome == OUTCOME_OK;
    }
    if (how == FAIL) {
        bool was = ops[i].outcome == OUTCOME_OK;

        ops[i].outcome = OUTCOME_FAILED;
        return was;
    }
    if (m == NULL || (lists && how != LOSE && m->value == 0) ||
        (lists && how == TWICE && m->value == LIST_MAX)) {
        return false;
    }
    if (!lists) {
        m->value = how == TWICE ? 9 : (int)below(5); /* 9: never written */
        return true;
    }
    if (how == LOSE) {
        lose_element(m->key, m->value);
    } else {
        mutate_list(how, m);
    }
    return true;
}

/* ---- Helpers: replay ---------------------------------------------------- */

/* One serial SQL history of n transactions, as text: a table of counters. Some
 * outcomes are unknown, and half of those took effect. broken: the transaction
 * to break, n: none. how: what is done to it. In a broken history all unknown
 * ones took effect: one that did not could stand in for what is broken, and
 * then the history is right after all. False if nothing was broken. */
enum sql_break {
    SQL_RESULT,
    SQL_DROPPED,
    SQL_APPLIED_TWICE,
    SQL_TXIDS,
    N_BREAKS
};

static void write_sql(FILE *f, unsigned i, const char *outcome, unsigned txid,
                      const char *more)
{
    fprintf(f,
            "{\"process\":%u,\"op\":1,\"kind\":\"sql\",\"start_ns\":%u,"
            "\"end_ns\":%u,\"outcome\":\"%s\",",
            i, 1000 + 10 * i - below(40), 1001 + 10 * i + below(40), outcome);
    if (txid > 0) {
        fprintf(f, "\"txid\":\"%u\",", txid);
    }
    fprintf(f, "%s}\n", more);
}

/* UPDATE … RETURNING tells the new value, so each result depends on what ran
 * before it. */
static bool write_replay(FILE *f, unsigned n, unsigned broken,
                         enum sql_break how)
{
    int values[3] = {0, 0, 0};
    unsigned txid = 1;
    bool done = false;

    write_sql(f, 0, "ok", 1,
              "\"statements\":[{\"sql\":\"CREATE TABLE t(k INTEGER PRIMARY "
              "KEY, v)\"},{\"sql\":\"INSERT INTO t VALUES(0,0),(1,0),(2,0)"
              "\",\"changes\":3}]");
    for (unsigned i = 1; i < n; i++) {
        unsigned k = below(3), by = 1 + below(5);
        bool unknown = below(100) < 10;
        bool happened = !unknown || broken < n || below(2) == 0;
        bool now = i == broken && !unknown;
        char text[300], rows[100] = "";
        int told;

        if (now && how == SQL_APPLIED_TWICE) {
            values[k] += (int)by;
        }
        if (now && how == SQL_DROPPED) {
            values[k] -= (int)by; /* it is told, and leaves nothing behind */
        }
        told = values[k] + (int)by + (now && how == SQL_DROPPED ? (int)by : 0);
        values[k] += happened ? (int)by : 0;
        txid += happened;
        if (!unknown) {
            snprintf(rows, sizeof rows, ",\"rows\":[[%d]]",
                     told + (now && how == SQL_RESULT ? 1000 : 0));
        }
        snprintf(text, sizeof text,
                 "\"statements\":[{\"sql\":\"UPDATE t SET v = v + ? WHERE "
                 "k = ? RETURNING v\",\"params\":[%u,%u]%s}]",
                 by, k, rows);
        write_sql(f, i, unknown ? "unknown" : "ok",
                  unknown                   ? 0
                  : now && how == SQL_TXIDS ? 1
                                            : txid,
                  text);
        done |= now;
    }
    for (unsigned k = 0; k < 3; k++) {
        char text[200];

        snprintf(text, sizeof text,
                 "\"read_only\":true,\"statements\":[{\"sql\":\"SELECT v "
                 "FROM t WHERE k = %u\",\"rows\":[[%d]]}]",
                 k, values[k]);
        write_sql(f, n + 10 + k, "ok", txid, text);
    }
    return done;
}

static enum judgement judge_replay(unsigned n, unsigned broken,
                                   enum sql_break how, bool *done, char **why)
{
    FILE *f = tmpfile();
    struct history h;
    struct verdict v;
    enum judgement j;

    assert_non_null(f);
    *done = write_replay(f, n, broken, how);
    rewind(f);
    history_open(&h, OPS_MAX);
    assert_int_equal(history_read(&h, f, "random"), FLO_OK);
    assert_int_equal(history_finish(&h), FLO_OK);
    fclose(f);
    assert_int_equal(check_replay(&h, &v), FLO_OK);
    j = v.judgement;
    *why = v.n_found > 0 ? format("%s: %s", v.findings[0].anomaly,
                                    v.findings[0].text)
                         : format("%s", v.note != NULL ? v.note : "");
    verdict_close(&v);
    history_close(&h);
    return j;
}

/* ---- Helpers: one round ------------------------------------------------- */

static void make(bool lists, unsigned n, unsigned spread)
{
    unsigned unknown = below(3) * 15, keys = 1 + below(n > SHORT ? 6 : 3);

    (lists ? make_lists : make_registers)(n, keys, spread, unknown);
}

static void never_flagged(bool lists, unsigned rounds)
{
    for (unsigned i = 0; i < rounds; i++) {
        char *why;

        make(lists, 1 + below(80), 1 + below(80));
        if (judge(lists, &why) == JUDGED_INVALID) {
            write_history(stdout, lists);
            fail_msg("round %u: a valid history was flagged: %s", i, why);
        }
        free(why);
    }
}

/* Counts, for each mutation, how often the reference found it invalid. */
static void agrees_with_reference(bool lists, unsigned rounds)
{
    unsigned invalid[N_MUTATIONS] = {0}, valid = 0;

    for (unsigned i = 0; i < rounds; i++) {
        enum mutation how = (enum mutation)(i % N_MUTATIONS);
        enum judgement j;
        bool expected;
        char *why;

        make(lists, 2 + below(SHORT - 1), 1 + below(40));
        assert_true(reference_valid(lists));
        if (!mutate(how, lists)) {
            continue;
        }
        expected = reference_valid(lists);
        j = judge(lists, &why);
        if ((j == JUDGED_INVALID) == expected) {
            write_history(stdout, lists);
            fail_msg("round %u, mutation %u: the reference says %s, the "
                     "checker %s",
                     i, how, expected ? "valid" : "invalid", why);
        }
        free(why);
        invalid[how] += !expected;
        valid += expected;
    }
    for (unsigned i = 0; i < N_MUTATIONS; i++) {
        print_message("mutation %u: %u histories became invalid\n", i,
                      invalid[i]);
        assert_true(invalid[i] > 0);
    }
    print_message("%u stayed valid\n", valid);
    assert_true(valid > 0);
}

static double seconds(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

/* Judged and read within the limit; the history is valid. */
static void is_fast(bool lists)
{
    struct history h;
    struct verdict v;
    double start, loaded;

    to_history(&h, lists);
    start = seconds();
    assert_int_equal((lists ? check_list_append : check_register)(&h, &v),
                     FLO_OK);
    loaded = seconds() - start;
    print_message("%zu operations judged in %.2f s\n", v.n_judged, loaded);
    if (v.judgement != JUDGED_VALID) {
        fail_msg("%s %s", verdict_word(&v), v.note != NULL ? v.note : "");
    }
    assert_true(loaded < 5);
    verdict_close(&v);
    history_close(&h);
}

/* ---- Tests -------------------------------------------------------------- */

/* What a serial store did is never flagged. */
static void test_lists_valid(void **state)
{
    (void)state;
    never_flagged(true, ROUNDS(3000));
}

static void test_registers_valid(void **state)
{
    (void)state;
    never_flagged(false, ROUNDS(3000));
}

/* On short histories the checker says what all orders together say. */
static void test_lists_reference(void **state)
{
    (void)state;
    agrees_with_reference(true, ROUNDS(20000));
}

static void test_registers_reference(void **state)
{
    (void)state;
    agrees_with_reference(false, ROUNDS(20000));
}

/* SQL that a serial store ran is never flagged; one result that is not what it
 * was, one transaction that vanished after it was acknowledged, one that ran
 * twice, or one txid told twice, always is. */
static void test_replay(void **state)
{
    unsigned broken[N_BREAKS] = {0};

    (void)state;
    for (unsigned i = 0; i < ROUNDS(2000); i++) {
        unsigned n = 5 + below(40);
        enum sql_break how = (enum sql_break)(i / 2 % N_BREAKS);
        bool bad = i % 2 == 1, done;
        char *why;
        enum judgement j;

        j = judge_replay(n, bad ? 1 + below(n - 1) : n, how, &done, &why);
        if (j != (done ? JUDGED_INVALID : JUDGED_VALID)) {
            fail_msg("round %u, break %u: %s: %s", i, how,
                     done ? "not flagged" : "flagged", why);
        }
        broken[how] += done;
        free(why);
    }
    for (unsigned i = 0; i < N_BREAKS; i++) {
        assert_true(broken[i] > ROUNDS(100));
    }
}

/* 20,000 transactions, and 10,000 operations on 50 registers, in 5 seconds. */
static void test_speed(void **state)
{
    (void)state;
    make_lists(20000, 10, 100, 2);
    is_fast(true);
    make_registers(10000, 50, 100, 2);
    is_fast(false);
}

/* Each test starts from the seed, so one can be run by itself. */
static int start_test(void **state)
{
    (void)state;
    random_state = seed;
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_lists_valid, start_test),
        cmocka_unit_test_setup(test_registers_valid, start_test),
        cmocka_unit_test_setup(test_lists_reference, start_test),
        cmocka_unit_test_setup(test_registers_reference, start_test),
        cmocka_unit_test_setup(test_replay, start_test),
        cmocka_unit_test_setup(test_speed, start_test),
    };
    int rc;

    seed = test_seed();
    ops = mem_zero(OPS_MAX, sizeof *ops);
    rc = cmocka_run_group_tests(tests, NULL, NULL);
    free(ops);
    return rc;
}
