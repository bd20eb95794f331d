/* Every combination of what is known about a replica, against the list of those that are healthy. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "daemon/status/replica_verdict.h"

#define STATES (DB_IS_DROPPED + 1)

static unsigned digit(unsigned *number, unsigned base)
{
    unsigned d = *number % base;

    *number /= base;
    return d;
}

/* False after the last one. */
static bool combination(unsigned i, struct replica_facts *f)
{
    f->state = digit(&i, STATES);
    f->access = digit(&i, ACCESSES);
    f->place = digit(&i, PLACES);
    f->pages = digit(&i, ROW_PAGES);
    f->elsewhere = digit(&i, ELSEWHERES);
    f->is_seeding = digit(&i, 2);
    f->is_seed_synced = digit(&i, 2);
    f->may_be_identified = digit(&i, 2);
    f->is_unopenable = digit(&i, 2);
    f->has_corrupt_page = digit(&i, 2);
    f->is_held = digit(&i, 2);
    f->is_overdue = digit(&i, 2);
    return i == 0;
}

static void for_all(void (*check)(struct replica_facts f, struct replica_verdict v))
{
    struct replica_facts f;

    for (unsigned i = 0; combination(i, &f); i++) {
        check(f, judge_replica(f));
    }
}

static bool is_listed(struct replica_facts f)
{
    bool is_sound = f.state == DB_IS_GOOD && !f.has_corrupt_page && f.place != PLACE_UNPROVEN && f.place != PLACE_STRAYED;
    bool opens = f.state == DB_IS_OPENING && !f.is_unopenable;

    if (f.is_held || f.elsewhere >= ELSEWHERE_MISSING) {
        return false;
    }
    if (f.is_overdue) {
        return is_sound && f.access == ACCESS_NORMAL && f.place == PLACE_LEVEL && f.pages == PAGES_HERE;
    }
    return (is_sound && (f.access == ACCESS_NORMAL || f.access == ACCESS_DISPLACED)) ||
           (opens && (f.access == ACCESS_ASLEEP || f.access == ACCESS_UNCHECKED || f.access == ACCESS_UNFINISHED)) ||
           (f.state == DB_IS_SUSPECT && f.is_seeding);
}

static void check_listed(struct replica_facts f, struct replica_verdict v)
{
    assert_int_equal(condition_is_ready(v.condition) && !condition_is_sick(v.condition), is_listed(f));
}

static void test_only_listed_states_are_healthy(void **state)
{
    (void)state;
    for_all(check_listed);
}

static void check_limit(struct replica_facts f, struct replica_verdict v)
{
    if (v.condition == CONDITION_PASSING) {
        f.is_overdue = true;
        v = judge_replica(f);
        assert_true(v.is_stuck && condition_is_sick(v.condition));
    }
}

static void test_every_passing_state_has_a_time_limit(void **state)
{
    (void)state;
    for_all(check_limit);
}

static void check_agreement(struct replica_facts f, struct replica_verdict v)
{
    assert_non_null(v.state);
    if (v.health == DB_DESYNCED || v.is_stuck) {
        assert_true(condition_is_sick(v.condition) && v.blocks_writes);
        assert_string_not_equal(v.state, "good");
        assert_true(v.remedy != NULL || f.elsewhere == ELSEWHERE_UNDECIDED);
    }
    if (v.condition == CONDITION_SERVING) {
        assert_true(v.health == DB_HEALTHY && !v.blocks_writes && v.remedy == NULL && v.log == LOG_UNTIL_SYNCED);
        assert_string_equal(v.state, "good");
    }
}

static void test_all_parts_of_a_verdict_agree(void **state)
{
    (void)state;
    for_all(check_agreement);
}

static void check_readiness(struct replica_facts f, struct replica_verdict v)
{
    if (f.elsewhere >= ELSEWHERE_MISSING) {
        assert_true(condition_is_ready(v.condition));
    } else if (f.elsewhere == ELSEWHERE_GOOD && (v.is_stuck || v.health == DB_DESYNCED)) {
        assert_false(condition_is_ready(v.condition));
    }
}

static void test_clients_are_sent_away_if_another_node_is_better(void **state)
{
    (void)state;
    for_all(check_readiness);
}

static bool reaches(enum db_state from, enum db_state to)
{
    bool seen[STATES] = {0};

    seen[from] = true;
    for (unsigned i = 0; i < STATES * STATES * STATES; i++) {
        unsigned a = i % STATES, b = i / STATES % STATES;

        seen[b] = seen[b] || (seen[a] && db_state_may_move(a, b));
    }
    return seen[to];
}

static void test_only_a_drop_is_final(void **state)
{
    (void)state;
    for (enum db_state s = DB_IS_OPENING; s < DB_IS_DROPPED; s++) {
        assert_true(reaches(DB_IS_OPENING, s) && reaches(s, DB_IS_GOOD) && db_state_may_move(s, DB_IS_DROPPED));
        assert_false(reaches(DB_IS_DROPPED, s));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_listed_states_are_healthy),
        cmocka_unit_test(test_every_passing_state_has_a_time_limit),
        cmocka_unit_test(test_all_parts_of_a_verdict_agree),
        cmocka_unit_test(test_clients_are_sent_away_if_another_node_is_better),
        cmocka_unit_test(test_only_a_drop_is_final),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
