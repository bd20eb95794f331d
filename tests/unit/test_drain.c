/* Lame duck mode's decisions (daemon/clients/drain.h), without a node. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/clients/drain.h"

/* ======== the phases ==================================================== */

/* Nothing is over by itself: clients and a successor are there, a transaction
 * runs, replicas are open, nobody has left. */
static const struct drain_facts busy = {.now = 1000,
                                        .users = true,
                                        .successor = true,
                                        .writing = true,
                                        .open = true,
                                        .leaving = 3,
                                        .behind = true};

static struct drain in_phase(enum drain_phase phase, bool exits)
{
    return (struct drain){.phase = phase,
                          .exits = exits,
                          .grace_ms = 200,
                          .duration_ms = 1000,
                          .transaction_ms = 500,
                          .phase_at = 1000};
}

static enum drain_phase next_after(enum drain_phase phase, bool exits,
                                   struct drain_facts f, uint64_t ms)
{
    struct drain d = in_phase(phase, exits);

    f.now = d.phase_at + ms;
    return drain_next(&d, &f);
}

/* Each phase lasts until what it is for is done, no longer than its time. */
static void each_phase_has_its_end(void **state)
{
    struct drain_facts f = busy;

    (void)state;
    assert_int_equal(next_after(DRAIN_OFF, false, f, 99999), DRAIN_OFF);
    assert_int_equal(next_after(DRAIN_GRACE, false, f, 199), DRAIN_GRACE);
    assert_int_equal(next_after(DRAIN_GRACE, false, f, 200), DRAIN_FINISHING);
    assert_int_equal(next_after(DRAIN_FINISHING, false, f, 499),
                     DRAIN_FINISHING);
    assert_int_equal(next_after(DRAIN_FINISHING, false, f, 500),
                     DRAIN_LETTING_GO);
    f.writing = false;
    assert_int_equal(next_after(DRAIN_FINISHING, false, f, 0), DRAIN_FINISHING);
    f.open = false;
    assert_int_equal(next_after(DRAIN_FINISHING, false, f, 0),
                     DRAIN_LETTING_GO);
    assert_int_equal(next_after(DRAIN_LETTING_GO, false, f, 999),
                     DRAIN_LETTING_GO);
    f.leaving = 0;
    assert_int_equal(next_after(DRAIN_LETTING_GO, false, f, 0), DRAIN_DONE);
    assert_int_equal(next_after(DRAIN_DONE, false, f, 99999), DRAIN_DONE);
    assert_int_equal(next_after(DRAIN_RETURNING, false, f, 99999),
                     DRAIN_RETURNING);
    f.behind = false;
    assert_int_equal(next_after(DRAIN_RETURNING, false, f, 0), DRAIN_OFF);
}

/* A node that stops waits for nobody when no client wrote, or nobody can take
 * over: but for transactions in progress. One that stays takes its time. */
static void a_node_that_stops_hurries_when_waiting_helps_nobody(void **state)
{
    struct drain_facts alone = busy, unused = busy;

    (void)state;
    alone.successor = false;
    unused.users = false;
    for (int i = 0; i < 2; i++) {
        struct drain_facts f = i == 0 ? alone : unused;
        assert_int_equal(next_after(DRAIN_GRACE, true, f, 0), DRAIN_FINISHING);
        assert_int_equal(next_after(DRAIN_FINISHING, true, f, 0),
                         DRAIN_FINISHING);
        f.writing = false;
        assert_int_equal(next_after(DRAIN_FINISHING, true, f, 0),
                         DRAIN_LETTING_GO);
        assert_int_equal(next_after(DRAIN_LETTING_GO, true, f, 0), DRAIN_DONE);
        assert_int_equal(next_after(DRAIN_GRACE, false, f, 0), DRAIN_GRACE);
        assert_int_equal(next_after(DRAIN_FINISHING, false, f, 0),
                         DRAIN_FINISHING);
        assert_int_equal(next_after(DRAIN_LETTING_GO, false, f, 0),
                         DRAIN_LETTING_GO);
    }
    assert_int_equal(next_after(DRAIN_GRACE, true, busy, 0), DRAIN_GRACE);
    assert_int_equal(next_after(DRAIN_LETTING_GO, true, busy, 0),
                     DRAIN_LETTING_GO);
}

/* Locks are given until the grace is over, and again when the node returns. */
static void locks_are_refused_in_between(void **state)
{
    static const bool refused[] = {
        [DRAIN_OFF] = false,       [DRAIN_GRACE] = false,
        [DRAIN_FINISHING] = true,  [DRAIN_LETTING_GO] = true,
        [DRAIN_DONE] = true,       [DRAIN_RETURNING] = false};

    (void)state;
    for (int p = DRAIN_OFF; p <= DRAIN_RETURNING; p++) {
        struct drain d = in_phase((enum drain_phase)p, false);
        assert_int_equal(drain_refuses(&d), refused[p]);
    }
}

/* Clients go evenly: at any moment as many as the share of the time, and all of
 * them at its end; at once if the duration is 0. */
static void clients_go_evenly(void **state)
{
    struct drain d = in_phase(DRAIN_LETTING_GO, false);
    uint32_t last = 0;

    (void)state;
    d.n_leaving = 7;
    assert_int_equal(drain_due(&d, 1000), 0);
    for (uint64_t ms = 0; ms < 1000; ms++) {
        uint32_t due = drain_due(&d, 1000 + ms);
        assert_in_range(due, last, last + 1);
        assert_int_equal(due, 7 * ms / 1000);
        last = due;
    }
    assert_int_equal(last, 6);
    assert_int_equal(drain_due(&d, 2000), 7);
    assert_int_equal(drain_due(&d, 99999), 7);
    d.duration_ms = 0;
    assert_int_equal(drain_due(&d, 1000), 7);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_phase_has_its_end),
        cmocka_unit_test(a_node_that_stops_hurries_when_waiting_helps_nobody),
        cmocka_unit_test(locks_are_refused_in_between),
        cmocka_unit_test(clients_go_evenly),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
