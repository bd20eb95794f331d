/* A follower's link carries each entry and snapshot once, and again if it was lost
 * (daemon/raft/inflight.h). In the leader's log, each entry's term equals its index. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/raft/inflight.h"

#define LAST 100
#define HOUR_MS 3600000

static struct inflight flight;
static struct raft_entry entries[LAST + 2];
static raft_term term;
static uint64_t now;

static int setup(void **state)
{
    (void)state;
    flight = (struct inflight){0};
    term = LAST;
    for (unsigned i = 0; i <= LAST; i++) {
        entries[i] = (struct raft_entry){.term = i, .buf.len = 8};
    }
    return 0;
}

/* Raft sends the entries after prev, up to last. A valid message with the second range goes out. */
static void sends(raft_index prev, raft_index last, raft_index sent_prev, raft_index sent_last)
{
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES};
    struct raft_append_entries *p = &m.append_entries;

    *p = (struct raft_append_entries){.term = term, .prev_log_index = prev, .prev_log_term = prev,
                                      .leader_commit = LAST, .entries = &entries[prev + 1],
                                      .n_entries = (unsigned)(last - prev)};
    assert_true(inflight_send(&flight, &m, now));
    assert_int_equal(p->prev_log_index, sent_prev);
    assert_int_equal(p->prev_log_term, sent_prev);
    assert_int_equal(p->n_entries, sent_last - sent_prev);
    assert_int_equal(p->leader_commit, p->n_entries > 0 ? LAST : sent_prev);
    assert_true(p->n_entries == 0 || p->entries == &entries[sent_prev + 1]);
}

static bool sends_snapshot(raft_index index)
{
    struct raft_message m = {.type = RAFT_INSTALL_SNAPSHOT,
                             .install_snapshot = {.term = term, .last_index = index}};

    return inflight_send(&flight, &m, now);
}

static void rejects(raft_index index, raft_index has)
{
    struct raft_append_entries_result result = {.term = term, .rejected = index, .last_log_index = has};

    inflight_answered(&flight, &result, now);
}

static void accepts(raft_index has)
{
    rejects(0, has);
}

static void only_new_entries_are_sent_however_long_it_takes(void **state)
{
    (void)state;
    sends(10, 20, 10, 20);
    now += HOUR_MS;
    sends(10, 20, 10, 10);
    accepts(10);
    sends(10, 20, 20, 20);
    sends(10, 25, 20, 25);
    sends(25, 26, 25, 26);
    sends(20, 22, 22, 22);
}

static void a_loss_with_many_rejections_causes_one_copy(void **state)
{
    (void)state;
    sends(5, 20, 5, 20);
    accepts(10);
    rejects(11, 10);
    sends(10, 20, 10, 20);
    for (raft_index i = 12; i <= 20; i++) {
        now += HOUR_MS;
        rejects(i, 10);
        sends(10, 20, 10, 10);
    }
}

static void entries_that_are_discarded_are_repeated_after_a_pause(void **state)
{
    (void)state;
    sends(10, 20, 10, 20);
    accepts(10);
    rejects(20, 10);
    sends(10, 20, 20, 20);
    now += INFLIGHT_PAUSE_MS;
    rejects(20, 10);
    sends(10, 20, 10, 20);
}

static void a_mismatch_a_new_term_and_a_broken_stream_start_over(void **state)
{
    (void)state;
    sends(10, 20, 10, 20);
    rejects(10, 9);
    sends(10, 20, 10, 20);
    sends(9, 20, 9, 20);
    term++;
    sends(9, 20, 9, 20);
    inflight_lost(&flight);
    sends(9, 20, 9, 20);
}

static void a_snapshot_is_sent_again_only_if_it_was_lost(void **state)
{
    (void)state;
    assert_true(sends_snapshot(50));
    rejects(50, 10); /* an earlier heartbeat */
    now += HOUR_MS;
    accepts(0); /* it is arriving */
    assert_false(sends_snapshot(50));
    rejects(50, 10);
    assert_true(sends_snapshot(50));
    assert_false(sends_snapshot(60));
    accepts(50);
    assert_true(sends_snapshot(60));
    term++;
    assert_true(sends_snapshot(60));
    sends(60, 70, 60, 70);
}

static void a_message_is_bounded_in_bytes(void **state)
{
    (void)state;
    for (unsigned i = 0; i <= LAST; i++) {
        entries[i].buf.len = INFLIGHT_MESSAGE_BYTES / 10 + 1;
    }
    sends(20, 90, 20, 30);
}

/* Raft's window was wide because the entries before these were small. */
static void a_wide_window_brings_no_huge_message(void **state)
{
    (void)state;
    for (unsigned i = 0; i <= LAST; i++) {
        entries[i].buf.len = INFLIGHT_CATCH_UP_BYTES / 20 + 1;
    }
    sends(20, 90, 20, 60);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(only_new_entries_are_sent_however_long_it_takes, setup),
        cmocka_unit_test_setup(a_loss_with_many_rejections_causes_one_copy, setup),
        cmocka_unit_test_setup(entries_that_are_discarded_are_repeated_after_a_pause, setup),
        cmocka_unit_test_setup(a_mismatch_a_new_term_and_a_broken_stream_start_over, setup),
        cmocka_unit_test_setup(a_message_is_bounded_in_bytes, setup),
        cmocka_unit_test_setup(a_wide_window_brings_no_huge_message, setup),
        cmocka_unit_test_setup(a_snapshot_is_sent_again_only_if_it_was_lost, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
