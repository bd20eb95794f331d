/* The rules of programs' leases (daemon/programs/ledger.h), and the age that a new leader gives them
 * (daemon/members/confirmation.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <string.h>

#include "lib/base/error.h"
#include "daemon/members/confirmation.h"
#include "daemon/programs/ledger.h"
#include "tests/unit/seed.h"

#define GRACE_MS 1000
#define LEASE_MS program_lease_ms("wiki", GRACE_MS)

/* ---- Fixture: node 1 leads, and its runner has lease 1 ------------------------------------- */

static struct ledger ledger;
static struct runner_report on[4]; /* by node */
static uint64_t now;

static struct runner_report runner(const char *name, uint32_t node)
{
    static uint64_t last_id;
    struct runner_report r = {.runner = ++last_id, .node = node, .grace_ms = GRACE_MS};

    snprintf(r.name, sizeof r.name, "%s", name);
    return r;
}

static enum runner_order report(struct runner_report *r, enum runner_state state)
{
    struct runner_answer answer;

    r->serial++;
    r->state = state;
    assert_int_equal(ledger_hear(&ledger, r, now, &answer), FLO_OK);
    r->lease = answer.lease != 0 ? answer.lease : r->lease;
    return answer.order;
}

static void commit(void)
{
    assert_true(ledger.is_changing);
    assert_true(ledger_apply(&ledger, &ledger.change, now));
    ledger.is_changing = false;
}

static void acquire(struct runner_report *r)
{
    assert_int_equal(report(r, r->state), ORDER_SOON);
    commit();
    assert_int_equal(report(r, r->state), ORDER_RUN);
    assert_int_equal(report(r, RUNNER_RUNS), ORDER_RUN);
}

static void give_back(struct runner_report *r)
{
    assert_int_equal(report(r, RUNNER_STANDS_BY), ORDER_WAIT);
    commit();
}

static void others_wait(void)
{
    assert_int_equal(report(&on[2], on[2].state), ORDER_WAIT);
    assert_int_equal(report(&on[3], on[3].state), ORDER_WAIT);
}

static int setup(void **state)
{
    (void)state;
    memset(&ledger, 0, sizeof ledger);
    now = 1000000;
    ledger_lead(&ledger, 1, now - HOME_WAIT_MS);
    for (uint32_t node = 1; node <= 3; node++) {
        on[node] = runner("wiki", node);
    }
    acquire(&on[1]);
    others_wait();
    return 0;
}

static uint64_t ms_until_ending(void)
{
    uint64_t began = now;

    for (ledger_tick(&ledger, now); !ledger.is_changing; ledger_tick(&ledger, ++now)) {
        assert_true(now - began < 2 * PROGRAM_GRACE_MAX_MS);
    }
    return now - began;
}

/* UINT64_MAX: never. */
static uint64_t ms_until_moved(enum runner_state state)
{
    for (uint64_t began = now; now - began < 2 * HOLDER_UNSERVED_MS; now += PROGRAM_REPORT_MS) {
        others_wait();
        if (report(&on[1], state) == ORDER_STOP) {
            return now - began;
        }
    }
    return UINT64_MAX;
}

/* ---- The end of a lease -------------------------------------------------------------------- */

static void a_lease_outlasts_the_grace_of_its_own_holder(void **state)
{
    (void)state;
    now += LEASE_MS - 1;
    assert_int_equal(report(&on[1], RUNNER_RUNS), ORDER_RUN);
    assert_int_equal(ms_until_ending(), program_patience_ms("wiki") + GRACE_MS + PROGRAM_MARGIN_MS);
    commit();
    on[2].grace_ms = PROGRAM_GRACE_MAX_MS;
    acquire(&on[2]);
    assert_int_equal(ms_until_ending(), LEASE_MS - GRACE_MS + PROGRAM_GRACE_MAX_MS);
}

static void an_ending_lease_admits_nothing_and_is_not_renewed(void **state)
{
    (void)state;
    assert_int_equal(ledger_admits(&ledger, 1), FLO_OK);
    ms_until_ending();
    assert_int_equal(ledger_admits(&ledger, 1), FLO_BUSY);
    assert_int_equal(report(&on[1], RUNNER_RUNS), ORDER_WAIT);
    commit();
    assert_int_equal(ledger_admits(&ledger, 1), FLO_LOST);
    acquire(&on[2]);
    for (uint32_t lease = 0; lease <= 3; lease++) {
        assert_int_equal(ledger_admits(&ledger, lease), lease == 1 ? FLO_LOST : FLO_OK);
    }
}

static void a_delayed_report_gives_no_later_lease_back(void **state)
{
    struct runner_report delayed;
    struct runner_answer answer;

    (void)state;
    give_back(&on[1]);
    delayed = on[1];
    acquire(&on[1]);
    assert_int_equal(ledger_hear(&ledger, &delayed, now, &answer), FLO_STALE);
    ledger_lead(&ledger, 2, now);
    assert_int_equal(ledger_hear(&ledger, &delayed, now, &answer), FLO_OK);
    assert_int_equal(ms_until_ending(), LEASE_MS);
}

static void a_runner_that_leaves_before_its_lease_is_committed_gives_it_back(void **state)
{
    (void)state;
    give_back(&on[1]);
    for (uint64_t commit_ms = 0; commit_ms <= 2UL * RUNNER_GONE_MS; commit_ms += RUNNER_GONE_MS) {
        struct runner_report leaving = runner("wiki", 1);

        assert_int_equal(report(&leaving, RUNNER_STANDS_BY), ORDER_SOON);
        assert_int_equal(report(&leaving, RUNNER_LEAVES), ORDER_WAIT);
        now += commit_ms;
        ledger_tick(&ledger, now);
        commit();
        assert_int_equal(ms_until_ending(), 0);
        commit();
    }
}

static void only_an_inherited_lease_counts_from_the_old_leader(void **state)
{
    (void)state;
    ledger_lead(&ledger, 2, now);
    ledger_inherit(&ledger, now - 700);
    assert_int_equal(ms_until_ending(), LEASE_MS - 700);
    ledger.is_changing = false;
    ledger_lead(&ledger, 3, now);
    assert_int_equal(report(&on[1], RUNNER_RUNS), ORDER_RUN);
    ledger_inherit(&ledger, now - 700);
    assert_int_equal(ms_until_ending(), LEASE_MS);
}

/* ---- The next holder ----------------------------------------------------------------------- */

static void health_counts_before_failures_and_these_before_the_last_node(void **state)
{
    (void)state;
    give_back(&on[1]);
    others_wait();
    acquire(&on[1]);
    on[1].failures = 3;
    on[2].failures = 2;
    on[3].host = HOST_DRAINS;
    others_wait();
    give_back(&on[1]);
    assert_int_equal(report(&on[1], RUNNER_STANDS_BY), ORDER_WAIT);
    assert_int_equal(report(&on[3], RUNNER_STANDS_BY), ORDER_WAIT);
    acquire(&on[2]);
}

static void nobody_waits_long_for_a_silent_favourite(void **state)
{
    (void)state;
    give_back(&on[1]);
    now += RUNNER_FRESH_MS - 1;
    others_wait();
    now++;
    acquire(&on[3]);
}

static void a_runner_that_hears_no_answers_loses_its_turn(void **state)
{
    (void)state;
    give_back(&on[1]);
    now += 10 * HOLDER_STARTING_MS;
    assert_int_equal(report(&on[1], RUNNER_STANDS_BY), ORDER_SOON);
    commit();
    for (uint64_t began = now; !ledger.is_changing; now += PROGRAM_REPORT_MS) {
        assert_true(now - began <= HOLDER_UNAWARE_MS + LEASE_MS);
        assert_int_equal(report(&on[1], RUNNER_STANDS_BY), now - began < HOLDER_UNAWARE_MS ? ORDER_RUN : ORDER_WAIT);
        on[1].lease = 1;
    }
    commit();
    acquire(&on[2]);
}

static void a_hindered_holder_makes_room_for_a_healthy_node(void **state)
{
    assert_int_equal(ms_until_moved(RUNNER_RUNS), UINT64_MAX);
    for (enum runner_host host = HOST_DRAINS; host <= HOST_WITHOUT_DAEMON; host++) {
        setup(state);
        on[1].host = host;
        assert_int_equal(ms_until_moved(RUNNER_RUNS), host == HOST_SICK ? HOLDER_SICK_MS : HOLDER_UNSERVED_MS);
    }
    setup(state);
    on[1].host = on[2].host = on[3].host = HOST_SICK;
    assert_int_equal(ms_until_moved(RUNNER_RUNS), UINT64_MAX);
}

static void only_a_program_that_cannot_start_moves_to_where_it_has_failed(void **state)
{
    (void)state;
    on[2].failures = on[3].failures = 2;
    on[1].host = HOST_SICK;
    assert_int_equal(ms_until_moved(RUNNER_RUNS), UINT64_MAX);
    on[1].host = HOST_WELL;
    assert_int_equal(ms_until_moved(RUNNER_STARTS), HOLDER_STARTING_MS);
}

static void where_leads_waits_for_a_predecessor_with_a_longer_grace(void **state)
{
    struct runner_report old = runner("cron@leader", 1), next = runner("cron@leader", 2);

    (void)state;
    old.grace_ms = 60000;
    assert_int_equal(report(&old, RUNNER_STANDS_BY), ORDER_WAIT);
    assert_int_equal(report(&next, RUNNER_STANDS_BY), ORDER_WAIT);
    now += program_lease_ms(old.name, old.grace_ms);
    assert_int_equal(report(&next, RUNNER_STANDS_BY), ORDER_WAIT);
    acquire(&old);
    ledger_lead(&ledger, 2, now);
    for (int i = 0; i < 3; i++, now += 20000) {
        assert_int_equal(report(&old, RUNNER_STOPS), ORDER_STOP);
        assert_int_equal(report(&next, RUNNER_STANDS_BY), ORDER_WAIT);
    }
    give_back(&old);
    acquire(&next);
    assert_int_equal(ledger.n_leases, 2);
}

static void a_new_leader_waits_a_while_for_the_last_holders_node(void **state)
{
    for (int returns = 0; returns <= 1; returns++) {
        setup(state);
        ledger_lead(&ledger, 2, now);
        ledger_inherit(&ledger, now - LEASE_MS);
        ledger_tick(&ledger, now);
        commit();
        now += HOME_WAIT_MS - 1;
        ledger_tick(&ledger, now);
        others_wait();
        now += !returns;
        on[1].state = RUNNER_STANDS_BY;
        acquire(&on[returns ? 1 : 2]);
    }
}

static void nobody_waits_for_a_runner_that_has_left(void **state)
{
    (void)state;
    ledger_lead(&ledger, 2, now);
    assert_int_equal(report(&on[1], RUNNER_LEAVES), ORDER_WAIT);
    commit();
    acquire(&on[2]);
}

static void endings_outlast_their_runners_until_the_program_serves_steadily(void **state)
{
    (void)state;
    for (int i = 0; i < 2; i++) {
        if (i > 0) {
            acquire(&on[1]);
        }
        on[1].failures = 1;
        report(&on[1], RUNNER_STARTS);
        ledger_tick(&ledger, now += RUNNER_GONE_MS);
        others_wait();
        report(&on[1], RUNNER_LEAVES);
        report(&on[1], RUNNER_LEAVES);
        commit();
        on[1] = runner("wiki", 1);
    }
    assert_int_equal(report(&on[1], RUNNER_STANDS_BY), ORDER_WAIT);
    acquire(&on[2]);
    assert_int_equal(endings_get(&ledger.endings, "wiki", 1), 2);
    for (int ms = 0; ms <= 2 * PROGRAM_STEADY_MS; ms += 1000, now += 1000) {
        enum runner_state flapping = ms % 2000 == 0 ? RUNNER_RUNS : RUNNER_FAILS_CHECK;

        assert_int_equal(ledger.endings.n, 1);
        assert_int_equal(report(&on[2], ms < PROGRAM_STEADY_MS ? RUNNER_AWAITS_CHECK : flapping), ORDER_RUN);
    }
    assert_int_equal(ledger.endings.n, 0);
}

/* ---- Orders, and limits -------------------------------------------------------------------- */

static void a_move_goes_to_its_target_even_if_that_rests(void **state)
{
    uint32_t to = 4;

    (void)state;
    assert_int_equal(ledger_move(&ledger, "shop", &to, now), FLO_NOTFOUND);
    assert_int_equal(ledger_move(&ledger, "wiki", &to, now), FLO_INVALID);
    assert_int_equal(report(&on[1], RUNNER_RUNS), ORDER_RUN);
    assert_int_equal(report(&on[3], RUNNER_RESTS), ORDER_WAIT);
    to = 0;
    assert_int_equal(ledger_move(&ledger, "wiki", &to, now), FLO_OK);
    assert_int_equal(to, 2);
    to = 3;
    assert_int_equal(ledger_move(&ledger, "wiki", &to, now), FLO_OK);
    assert_int_equal(report(&on[1], RUNNER_RUNS), ORDER_STOP);
    assert_int_equal(ledger_admits(&ledger, 1), FLO_OK);
    give_back(&on[1]);
    assert_int_equal(report(&on[1], RUNNER_STANDS_BY), ORDER_WAIT);
    acquire(&on[3]);
}

static void the_lease_of_a_forgotten_program_stays_ended(void **state)
{
    uint32_t node;

    (void)state;
    assert_int_equal(ledger_forget(&ledger, "wiki", &node), FLO_EXISTS);
    ledger_tick(&ledger, now + RUNNER_GONE_MS);
    assert_int_equal(ledger_forget(&ledger, "wiki", &node), FLO_BUSY);
    ms_until_ending();
    commit();
    assert_int_equal(ledger_forget(&ledger, "wiki", &node), FLO_OK);
    commit();
    assert_int_equal(ledger_forget(&ledger, "wiki", &node), FLO_NOTFOUND);
    acquire(&on[2]);
    assert_int_equal(ledger_admits(&ledger, 1), FLO_LOST);
}

static void a_stop_cancels_a_move_and_leaves_the_holder_its_grace(void **state)
{
    uint32_t to = 2;

    (void)state;
    assert_int_equal(ledger_move(&ledger, "wiki", &to, now), FLO_OK);
    assert_int_equal(ledger_set_stopped(&ledger, "wiki", true), FLO_OK);
    assert_int_equal(ledger_set_stopped(&ledger, "wiki", false), FLO_BUSY);
    commit();
    assert_int_equal(report(&on[1], RUNNER_RUNS), ORDER_STOP);
    assert_int_equal(ledger_admits(&ledger, 1), FLO_OK);
    give_back(&on[1]);
    assert_int_equal(report(&on[1], RUNNER_STANDS_BY), ORDER_WAIT);
    assert_int_equal(ledger_set_stopped(&ledger, "wiki", false), FLO_OK);
    commit();
    others_wait();
    acquire(&on[1]);
}

static uint64_t served_ms_after(enum runner_state state)
{
    now += PROGRAM_REPORT_MS;
    report(&on[1], state);
    return ledger_runner(&ledger, on[1].runner)->served_ms;
}

static void only_unbroken_reports_to_this_leader_count_as_served(void **state)
{
    (void)state;
    assert_int_equal(served_ms_after(RUNNER_RUNS), PROGRAM_REPORT_MS);
    assert_int_equal(served_ms_after(RUNNER_RUNS), 2 * PROGRAM_REPORT_MS);
    assert_int_equal(served_ms_after(RUNNER_FAILS_CHECK), 0);
    assert_int_equal(served_ms_after(RUNNER_RUNS), 0);
    assert_int_equal(served_ms_after(RUNNER_RUNS), PROGRAM_REPORT_MS);
    ledger_lead(&ledger, 1, now);
    assert_int_equal(ledger_runner(&ledger, on[1].runner)->served_ms, 0);
    assert_int_equal(served_ms_after(RUNNER_RUNS), 0);
}

static void a_full_table_of_endings_drops_the_oldest(void **state)
{
    (void)state;
    for (uint32_t node = 1; node <= ENDINGS_MAX + 1; node++) {
        endings_set(&ledger.endings, "wiki", node, node);
    }
    for (uint32_t node = 1; node <= ENDINGS_MAX + 1; node++) {
        assert_int_equal(endings_get(&ledger.endings, "wiki", node), node > 1 ? node : 0);
    }
}

static void full_tables_refuse_only_newcomers(void **state)
{
    struct runner_answer answer;
    struct runner_report r;

    (void)state;
    while (ledger.n_leases < LEDGER_LEASES) {
        r = runner("", 1);
        snprintf(r.name, sizeof r.name, "p%u", ledger.n_leases);
        acquire(&r);
    }
    r = runner("more", 1);
    assert_int_equal(ledger_hear(&ledger, &r, now, &answer), FLO_TOOBIG);
    assert_false(ledger_apply(&ledger, &(struct program_lease){"more", 999, 1, 1, 0, false}, now));
    for (unsigned n = ledger.n_runners; n <= LEDGER_RUNNERS; n++) {
        r = runner("wiki", 2);
        assert_int_equal(ledger_hear(&ledger, &r, now, &answer), n < LEDGER_RUNNERS ? FLO_OK : FLO_TOOBIG);
    }
    give_back(&on[1]);
    acquire(&on[1]);
}

static void numbers_fit_a_commit_id_and_never_wrap(void **state)
{
    struct runner_answer answer;

    (void)state;
    give_back(&on[1]);
    ledger.last_number = UINT32_MAX - 1;
    acquire(&on[1]);
    assert_int_equal(commit_id_lease(commit_id_under_lease(on[1].lease, 0)), UINT32_MAX);
    assert_int_equal(commit_id_lease(commit_id_under_lease(16, UINT32_MAX)), 16);
    give_back(&on[1]);
    assert_int_equal(ledger_hear(&ledger, &on[1], now, &answer), FLO_TOOBIG);
}

/* ---- Confirmations ------------------------------------------------------------------------- */

/* Leaders ask in any order, and the voter restarts. The reference remembers every confirmation. */
static void a_voter_never_overstates_its_silence(void **state)
{
    enum { TERMS = 500 };
    struct confirmation c = {.at = now};
    uint64_t confirmed_at[TERMS + 3] = {0};
    unsigned seed = test_seed(), n_exact = 0;

    (void)state;
    for (uint64_t own = 1; own < TERMS; own += rand_r(&seed) % 10 == 0) {
        uint64_t term = own + (rand_r(&seed) % 20 == 0 ? 1 + (unsigned)rand_r(&seed) % 2 : 0), latest = 0, quiet_ms;

        now += 1 + (unsigned)rand_r(&seed) % 100;
        if (rand_r(&seed) % 50 == 0) {
            c = (struct confirmation){.at = now};
        }
        quiet_ms = confirmation_give(&c, term, own, now);
        confirmed_at[term] = now;
        for (uint64_t t = 0; t < term; t++) {
            latest = confirmed_at[t] > latest ? confirmed_at[t] : latest;
        }
        assert_true(quiet_ms <= (term == own ? now - latest : 0));
        n_exact += quiet_ms == now - latest;
    }
    assert_true(n_exact > TERMS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(a_lease_outlasts_the_grace_of_its_own_holder, setup),
        cmocka_unit_test_setup(an_ending_lease_admits_nothing_and_is_not_renewed, setup),
        cmocka_unit_test_setup(a_delayed_report_gives_no_later_lease_back, setup),
        cmocka_unit_test_setup(a_runner_that_leaves_before_its_lease_is_committed_gives_it_back, setup),
        cmocka_unit_test_setup(only_an_inherited_lease_counts_from_the_old_leader, setup),
        cmocka_unit_test_setup(health_counts_before_failures_and_these_before_the_last_node, setup),
        cmocka_unit_test_setup(nobody_waits_long_for_a_silent_favourite, setup),
        cmocka_unit_test_setup(a_runner_that_hears_no_answers_loses_its_turn, setup),
        cmocka_unit_test_setup(a_hindered_holder_makes_room_for_a_healthy_node, setup),
        cmocka_unit_test_setup(only_a_program_that_cannot_start_moves_to_where_it_has_failed, setup),
        cmocka_unit_test_setup(where_leads_waits_for_a_predecessor_with_a_longer_grace, setup),
        cmocka_unit_test_setup(a_move_goes_to_its_target_even_if_that_rests, setup),
        cmocka_unit_test_setup(the_lease_of_a_forgotten_program_stays_ended, setup),
        cmocka_unit_test_setup(a_new_leader_waits_a_while_for_the_last_holders_node, setup),
        cmocka_unit_test_setup(nobody_waits_for_a_runner_that_has_left, setup),
        cmocka_unit_test_setup(endings_outlast_their_runners_until_the_program_serves_steadily, setup),
        cmocka_unit_test_setup(only_unbroken_reports_to_this_leader_count_as_served, setup),
        cmocka_unit_test_setup(a_full_table_of_endings_drops_the_oldest, setup),
        cmocka_unit_test_setup(a_stop_cancels_a_move_and_leaves_the_holder_its_grace, setup),
        cmocka_unit_test_setup(full_tables_refuse_only_newcomers, setup),
        cmocka_unit_test_setup(numbers_fit_a_commit_id_and_never_wrap, setup),
        cmocka_unit_test_setup(a_voter_never_overstates_its_silence, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
