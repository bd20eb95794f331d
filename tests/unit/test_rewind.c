/* A node's history: what the recorder writes and removes, and the moments that are built from it.
 * node_rewind compares each moment that it gets with the model, byte for byte. */
#include <fcntl.h>
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "lib/format/parcel.h"
#include "tests/unit/past_model.h"

#define SEEDS 4
#define MINUTE_US (60 * SECOND_US)

static struct past *past;
static struct past_node node;
static char why[MOMENT_WHY_BYTES];

/* ---- Helpers ------------------------------------------------------------------------------- */

static void begin(uint64_t seed, unsigned n_steps)
{
    past = past_new(seed);
    past_live(past, n_steps, 2 * SECOND_US);
    node_make(&node, past);
}

static void end(void)
{
    node_remove(&node);
    past_free(past);
}

static int ask(struct moment_wanted w, struct moment *m)
{
    return node_rewind(&node, w, past->steps[past->n - 1].at.position.txid, m, why);
}

/* By its number, at its time, and just before the next entry. */
static bool has_step(unsigned i)
{
    const struct past_step *s = &past->steps[i];
    int64_t until_us = i + 1 < past->n ? s[1].at.time_us - 2 : INT64_MAX;
    struct moment m[3];

    return ask(by_txid(s->at.position.txid), &m[0]) == FLO_OK &&
           ask(by_time(s->at.time_us), &m[1]) == FLO_OK &&
           ask(by_time(until_us), &m[2]) == FLO_OK &&
           position_equal(m[0].position, s->at.position) &&
           position_equal(m[1].position, s->at.position) &&
           position_equal(m[2].position, s->at.position);
}

static void assert_has(unsigned from, unsigned to)
{
    for (unsigned i = from; i < to; i++) {
        if (past->steps[i].is_moment && !has_step(i)) {
            fail_msg("step %u, transaction %" PRIu64 ": %s", i, past->steps[i].at.position.txid,
                     why);
        }
    }
}

/* An answer for a time is the database at that time, or none. */
static void assert_never_wrong(void)
{
    for (unsigned i = 0; i < past->n; i++) {
        struct moment m;

        if (ask(by_time(past->steps[i].at.time_us + 1), &m) == FLO_OK) {
            assert_true(position_equal(m.position, past->steps[i].at.position));
        }
    }
}

/* Each transaction that the last refusal has offered can be had. Returns how many there were. */
static unsigned take_offers(void)
{
    char text[MOMENT_WHY_BYTES];
    unsigned n = 0;

    memcpy(text, why, sizeof text);
    for (const char *at = text; (at = strstr(at, "it is transaction ")) != NULL; at++, n++) {
        struct moment m;

        if (ask(by_txid(strtoull(at + strlen("it is transaction "), NULL, 10)), &m) != FLO_OK) {
            fail_msg("%s: %s", text, why);
        }
    }
    return n;
}

static struct track listed(void)
{
    struct track t = {.dir = node.dir, .db = PAST_DB};

    assert_int_equal(track_list(&t), FLO_OK);
    return t;
}

static uint64_t bytes_on_disk(void)
{
    struct track t = listed();
    uint64_t bytes = 0;

    for (size_t i = 0; i < t.n; i++) {
        bytes += t.files[i].bytes;
    }
    track_close(&t);
    return bytes;
}

static unsigned first_step_from(int64_t time_us)
{
    unsigned i = 0;

    while (i < past->n && past->steps[i].at.time_us < time_us) {
        i++;
    }
    return i;
}

/* ---- Tests --------------------------------------------------------------------------------- */

static void every_moment_is_the_database_as_it_was(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        begin(seed, 150);
        node.recorder.policy.copy_every_us = seed % 2 == 0 ? 20 * SECOND_US : 60 * MINUTE_US;
        node_play(&node, 0, past->n, false);
        assert_true(seed % 2 == 0 ? node.n_copies > 3 : node.n_copies == 0);
        assert_has(0, past->n);
        assert_int_equal(node.status.bytes, bytes_on_disk());
        end();
    }
}

static void a_group_of_an_older_release_is_one_moment(void **state)
{
    unsigned n_groups = 0;

    (void)state;
    begin(7, 80);
    node_play(&node, 0, past->n, false);
    for (unsigned i = 1; i < past->n; i++) {
        uint64_t before = past->steps[i - 1].at.position.txid,
                 after = past->steps[i].at.position.txid;
        char both[64];
        struct moment m;

        snprintf(both, sizeof both, "use %" PRIu64 " or %" PRIu64, before, after);
        for (uint64_t txid = before + 1; txid < after; txid++, n_groups++) {
            assert_int_equal(ask(by_txid(txid), &m), FLO_INVALID);
            assert_non_null(strstr(why, both));
        }
    }
    assert_true(n_groups > 0);
    end();
}

/* What was not flushed comes again from raft's log, with what was. */
static void a_restart_loses_and_doubles_nothing(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        begin(seed, 120);
        for (unsigned at = 0; at < past->n; at += 10) {
            node_play(&node, at, at + 7, false);
            node_play(&node, at + 7, at + 10, true);
            node_restart(&node);
            node_play(&node, at > 20 ? at - 20 : 0, at + 10, true);
            node_show(&node, at + 9);
            node_round(&node, at + 9);
        }
        assert_int_equal(node.n_copies, 0);
        assert_has(0, past->n);
        end();
    }
}

static void a_gap_is_refused_and_the_history_goes_on_behind_it(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct moment m;

        begin(seed, 120);
        node_play(&node, 0, 40, false);
        if (seed % 2 == 0) { /* a manifest; else the next entry shows it */
            node_show(&node, 69);
            node_round(&node, 69);
        }
        node_play(&node, 70, past->n, false);
        assert_int_equal(node.n_copies, 1);
        assert_int_equal(ask(by_time(past->steps[55].at.time_us), &m), FLO_NOTFOUND);
        assert_int_equal(take_offers(), 2);
        assert_int_equal(ask(by_txid(past->steps[55].at.position.txid), &m), FLO_NOTFOUND);
        assert_int_equal(take_offers(), 2);
        assert_has(0, 36);
        assert_has(90, past->n);
        assert_never_wrong();
        end();
    }
}

/* The log has ended early, and there is no copy yet. */
static void the_last_moment_before_a_gap_is_not_given_for_a_later_time(void **state)
{
    struct moment m;

    (void)state;
    begin(3, 60);
    node_play(&node, 0, 40, false);
    assert_int_equal(ask(by_time(INT64_MAX), &m), FLO_NOTFOUND);
    end();
}

static void a_parcel_that_never_came_makes_for_a_new_copy(void **state)
{
    unsigned i = 10;
    struct moment m;

    (void)state;
    begin(5, 150);
    while (past->steps[i].parcel.len == 0) {
        i++;
    }
    buf_close(&past->steps[i].parcel);
    node_play(&node, 0, past->n, false);
    assert_int_equal(node.n_copies, 1);
    assert_int_equal(ask(by_txid(past->steps[i].at.position.txid), &m), FLO_CORRUPT);
    assert_non_null(strstr(why, ".parcel is missing"));
    assert_int_equal(take_offers(), 2);
    assert_int_equal(node.status.n_with_gap, 1);
    assert_true(node.status.since_us > past->steps[i].at.time_us);
    assert_has(first_step_from(node.status.since_us), past->n);
    end();
}

/* Returns the step whose parcel never comes. */
static unsigned end_segment_without_parcel(void)
{
    unsigned i = 10;
    uint64_t txid;

    begin(5, 150);
    while (past->steps[i].parcel.len == 0) {
        i++;
    }
    buf_close(&past->steps[i].parcel);
    node_play(&node, 0, i + 1, false);
    assert_int_equal(recorder_begin_copy(&node.recorder, PAST_DB, &txid), FLO_OK); /* begins a segment */
    return i;
}

static void a_missing_parcel_is_not_forgotten_over_a_new_segment_and_a_restart(void **state)
{
    unsigned i = end_segment_without_parcel();

    (void)state;
    node_restart(&node);
    node_play(&node, i + 1, past->n, false);
    assert_int_equal(node.status.n_with_gap, 1);
    assert_has(first_step_from(node.status.since_us), past->n);
    end();
}

static void a_new_copy_follows_if_the_segment_of_a_missing_parcel_is_unreadable(void **state)
{
    unsigned i = end_segment_without_parcel();
    char path[TRACK_PATH_BYTES];
    struct track t = listed();

    (void)state;
    assert_int_equal(t.files[0].kind, TRACK_START);
    assert_int_equal(truncate(track_path(node.dir, PAST_DB, &t.files[0], path), 1), 0);
    track_close(&t);
    node_restart(&node);
    node_play(&node, i + 1, past->n, false);
    assert_has(first_step_from(node.status.since_us), past->n);
    assert_true(has_step(past->n - 1));
    end();
}

static void a_dropped_database_stays_for_the_window_and_no_longer(void **state)
{
    struct moment m;
    struct track t;

    (void)state;
    begin(2, 40);
    past_drop(past);
    node.recorder.policy.window_us = 10 * MINUTE_US;
    node_play(&node, 0, past->n, false);
    node_restart(&node);
    node_play(&node, 0, past->n, true);
    recorder_begin_roll_call(&node.recorder);
    recorder_end_roll_call(&node.recorder);
    node.recorder.now_us = past->steps[40].at.time_us + 9 * MINUTE_US;
    node_round(&node, 40);
    assert_has(0, 40);
    assert_int_equal(ask(by_time(INT64_MAX), &m), FLO_NOTFOUND);
    assert_non_null(strstr(why, "was dropped at"));
    assert_int_equal(take_offers(), 1);

    node.recorder.now_us += 2 * MINUTE_US;
    node_round(&node, 40);
    t = listed();
    assert_int_equal(t.n, 0);
    assert_int_equal(node.recorder.books.n, 0);
    end();
}

static void a_txid_never_means_an_earlier_database_of_the_name(void **state)
{
    struct moment m;

    (void)state;
    begin(4, 60);
    past_drop(past);
    past_live(past, 80, SECOND_US);
    node_play(&node, 0, past->n, false);
    assert_has(61, past->n);
    assert_int_equal(ask(by_time(past->steps[10].at.time_us), &m), FLO_OK);
    assert_true(position_equal(m.position, past->steps[10].at.position));
    assert_int_equal(ask(by_txid(past->steps[59].at.position.txid), &m), FLO_NOTFOUND);

    /* Nor on a node that has missed the drop, and finds the new one further on than the old. */
    node_remove(&node);
    node_make(&node, past);
    node_play(&node, 0, 5, false);
    node_play(&node, 72, past->n, false);
    assert_int_equal(ask(by_txid(past_moment(past, 4)->at.position.txid), &m), FLO_NOTFOUND);
    end();
}

static void the_window_is_kept_and_twice_as_much_at_most(void **state)
{
    int64_t now_us;
    struct moment m;

    (void)state;
    begin(1, 400);
    node.recorder.policy.window_us = node.recorder.policy.copy_every_us = MINUTE_US;
    node_play(&node, 0, past->n, false);
    now_us = node.recorder.now_us;
    assert_has(first_step_from(now_us - MINUTE_US), past->n);
    assert_int_equal(ask(by_time(now_us - 2 * MINUTE_US - 20 * SECOND_US), &m), FLO_NOTFOUND);
    assert_int_equal(take_offers(), 1);
    assert_int_equal(ask(by_time(node.status.since_us), &m), FLO_OK);

    /* However long it is left alone, its state stays, so that the next DELETE can be undone. */
    for (unsigned i = 0; i < 3; i++) {
        node.recorder.now_us += 100 * MINUTE_US;
        node_round(&node, past->n - 1);
    }
    assert_int_equal(ask(by_time(node.recorder.now_us - MINUTE_US), &m), FLO_OK);
    assert_int_equal(ask(by_txid(past->steps[past->n - 9].at.position.txid), &m), FLO_NOTFOUND);
    end();
}

static void when_space_is_short_the_oldest_goes_first(void **state)
{
    struct moment m;

    (void)state;
    begin(3, 1000);
    node.recorder.policy.share_bytes = node.recorder.policy.most_bytes = 600u << 10;
    for (unsigned at = 0; at < past->n; at += 50) {
        node_play(&node, at, at + 50, false);
        assert_true(bytes_on_disk() <= node.recorder.policy.share_bytes);
        assert_int_equal(node.status.n_without, 0);
    }
    assert_true(bytes_on_disk() > node.recorder.policy.share_bytes / 2);
    assert_int_equal(ask(by_time(node.status.since_us - 10 * SECOND_US), &m), FLO_NOTFOUND);
    assert_has(first_step_from(node.status.since_us) + 2, past->n);
    end();
}

static void a_database_that_does_not_fit_is_named_and_not_tried_for_ever(void **state)
{
    (void)state;
    begin(6, 100);
    node.recorder.policy.share_bytes = node.recorder.policy.most_bytes = 900;
    node_play(&node, 0, 60, false);
    assert_int_equal(node.status.n_too_large, 1);
    assert_string_equal(node.status.too_large, PAST_DB);
    assert_int_equal(bytes_on_disk(), 0);
    assert_int_equal(node.n_copies, 0);

    node.recorder.policy.share_bytes = node.recorder.policy.most_bytes = 1u << 20;
    node_play(&node, 60, past->n, false);
    assert_int_equal(node.status.n_without, 0);
    assert_has(80, past->n);
    end();
}

static void flip(const char *path, uint64_t at)
{
    int fd = open(path, O_RDWR);
    uint8_t byte;

    assert_int_equal(read_at(fd, &byte, 1, at), FLO_OK);
    byte ^= 0x10;
    assert_int_equal(write_at(fd, &byte, 1, at), FLO_OK);
    close(fd);
}

/* Returns how many moments are refused for it. */
static unsigned ask_with_fault(const char *file)
{
    unsigned n_refused = 0;

    for (unsigned i = 0; i < past->n; i += 3) {
        const struct past_step *s = past_moment(past, i);
        struct moment m;
        int rc = ask(i % 2 == 0 ? by_txid(s->at.position.txid) : by_time(s->at.time_us), &m);

        if (rc == FLO_OK) {
            assert_true(position_equal(m.position, s->at.position));
            continue;
        }
        if (file != NULL && (rc != FLO_CORRUPT || strstr(why, file) == NULL)) {
            fail_msg("%s: %s", file, why);
        }
        assert_true(take_offers() > 0);
        n_refused++;
    }
    return n_refused;
}

static void a_damaged_or_missing_file_is_named_and_never_believed(void **state)
{
    char path[TRACK_PATH_BYTES], away[128];
    unsigned n_refused[TRACK_PARCEL + 1] = {0};
    struct track t;

    (void)state;
    begin(8, 90);
    node.recorder.policy.copy_every_us = 25 * SECOND_US;
    node_play(&node, 0, past->n, false);
    snprintf(away, sizeof away, "%s/away", node.dir);
    t = listed();
    for (size_t i = 0; i < t.n; i++) {
        const struct track_file *f = &t.files[i];

        track_path(node.dir, PAST_DB, f, path);
        for (unsigned k = 0; k < 4 && f->bytes > 0; k++) {
            uint64_t at = past_random() % (k == 0 ? 48 : f->bytes);

            flip(path, at);
            n_refused[f->kind] += ask_with_fault(strrchr(path, '/'));
            flip(path, at);
        }
        assert_int_equal(rename(path, away), 0);
        ask_with_fault(NULL);
        assert_int_equal(rename(away, path), 0);
    }
    assert_true(n_refused[TRACK_START] > 0 && n_refused[TRACK_LOG] > 0 &&
                n_refused[TRACK_PARCEL] > 0);
    assert_int_equal(n_refused[TRACK_COPY], 0); /* the base before it will do */
    track_close(&t);
    end();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_moment_is_the_database_as_it_was),
        cmocka_unit_test(a_group_of_an_older_release_is_one_moment),
        cmocka_unit_test(a_restart_loses_and_doubles_nothing),
        cmocka_unit_test(a_gap_is_refused_and_the_history_goes_on_behind_it),
        cmocka_unit_test(the_last_moment_before_a_gap_is_not_given_for_a_later_time),
        cmocka_unit_test(a_parcel_that_never_came_makes_for_a_new_copy),
        cmocka_unit_test(a_missing_parcel_is_not_forgotten_over_a_new_segment_and_a_restart),
        cmocka_unit_test(a_new_copy_follows_if_the_segment_of_a_missing_parcel_is_unreadable),
        cmocka_unit_test(a_dropped_database_stays_for_the_window_and_no_longer),
        cmocka_unit_test(a_txid_never_means_an_earlier_database_of_the_name),
        cmocka_unit_test(the_window_is_kept_and_twice_as_much_at_most),
        cmocka_unit_test(when_space_is_short_the_oldest_goes_first),
        cmocka_unit_test(a_database_that_does_not_fit_is_named_and_not_tried_for_ever),
        cmocka_unit_test(a_damaged_or_missing_file_is_named_and_never_believed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
