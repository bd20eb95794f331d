/* Recorders fill the gaps in their tracks from each other (daemon/history/recorder_mend.c, lib/history/excerpt.c). The
 * test stands in for the mender and the network. */
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "lib/format/parcel.h"
#include "tests/unit/past_model.h"

#define SEEDS 6
#define NODES 3
#define STEPS 90
#define PIECE_MAX 3000
#define ROUNDS_MAX 2000

static struct past *past;
static struct past_node nodes[NODES];
static bool is_down[NODES];
static unsigned fault_percent; /* of the pieces: one is damaged, or the process ends behind it */
static char why[MOMENT_WHY_BYTES];

/* ---- Helpers ------------------------------------------------------------------------------- */

static void begin(uint64_t seed)
{
    past = past_new(seed);
    past_live(past, STEPS, 2 * SECOND_US);
    fault_percent = 0;
    for (unsigned i = 0; i < NODES; i++) {
        node_make(&nodes[i], past);
        is_down[i] = false;
    }
}

static void end(void)
{
    for (unsigned i = 0; i < NODES; i++) {
        node_remove(&nodes[i]);
    }
    past_free(past);
}

/* The first step from this one on that begins a transaction. */
static unsigned boundary(unsigned i)
{
    while (i < past->n && !past->steps[i - 1].is_moment) {
        i++;
    }
    return i;
}

static void restart(struct past_node *n)
{
    node_restart(n);
    node_show(n, n->step);
}

/* It returns with a manifest, or with the next entry. */
static void play_without(struct past_node *n, unsigned from, unsigned to)
{
    node_play(n, 0, from, false);
    node_restart(n);
    if (past_random() % 2 == 0) {
        node_show(n, to - 1);
        node_round(n, to - 1);
    }
    node_play(n, to, past->n, false);
}

static enum mend_step fetch(struct past_node *n, const struct past_node *source, enum absence *absence)
{
    struct recorder *r = &n->recorder;
    struct excerpt x;
    int rc = excerpt_find(source->dir, &r->mend.query, &x);
    enum mend_step step = rc == FLO_OK ? MEND_MORE : MEND_REFUSED;

    *absence = rc == FLO_OK ? ABSENT_LOST : absence_of(rc);
    for (bool is_first = true; step == MEND_MORE; is_first = false) {
        uint8_t piece[PIECE_MAX];
        uint64_t most = PIECE_MAX / 2 + past_random() % (PIECE_MAX / 2);
        uint32_t len = (uint32_t)(x.end - x.at < most ? x.end - x.at : most);

        assert_int_equal(excerpt_read(source->dir, PAST_DB, &x, piece, len), FLO_OK);
        if (len > 0 && past_random() % 100 < fault_percent) {
            piece[past_random() % len] ^= 1;
        }
        step = recorder_mend_with(r, &x, is_first, (struct wire_blob){piece, len});
        x.at += len;
        if (past_random() % 100 < fault_percent) {
            restart(n);
            return MEND_OVER;
        }
    }
    return step;
}

static enum mend_step ask_all(struct past_node *n)
{
    enum absence worst = ABSENT_UNASKED;

    for (unsigned i = 0; i < NODES; i++) {
        enum absence absence = is_down[i] ? ABSENT_FOR_NOW : ABSENT_UNASKED;
        enum mend_step step = &nodes[i] == n || is_down[i] ? MEND_REFUSED : fetch(n, &nodes[i], &absence);

        if (step != MEND_REFUSED) {
            return step;
        }
        worst = absence > worst ? absence : worst;
    }
    return recorder_mend_without(&n->recorder, worst);
}

/* The list comes twice, the first time cut short. */
static void take_drops(struct past_node *n, const struct past_node *source)
{
    char last[DB_NAME_MAX + 1];
    struct buf list;

    buf_init(&list, SIZE_MAX);
    assert_int_equal(recorder_list_drops(&source->recorder, "", &list, PIECE_MAX), FLO_OK);
    assert_false(recorder_take_drops(&n->recorder, cursor_of(list.data, 20), UINT64_MAX, last));
    assert_true(recorder_take_drops(&n->recorder, cursor_of(list.data, list.len), UINT64_MAX, last));
    buf_close(&list);
}

static void mend(struct past_node *n)
{
    struct recorder_plan plan;

    recorder_ask_again(&n->recorder);
    for (unsigned rounds = 0;; rounds++) {
        assert_true(rounds < ROUNDS_MAX);
        recorder_flush(&n->recorder, NULL);
        recorder_tidy(&n->recorder, &plan, &n->status);
        if (plan.mend[0] == '\0') {
            break;
        }
        for (enum mend_step step = recorder_begin_mend(&n->recorder, plan.mend); step == MEND_ASK;) {
            step = ask_all(n);
        }
    }
    assert_int_equal(n->status.n_filling, 0);
}

static bool gives(const struct past_node *n, struct moment_wanted w, unsigned i)
{
    struct moment m;
    int rc = node_rewind(n, w, past->steps[past->n - 1].at.position.txid, &m, why);

    assert_true(rc != FLO_OK || position_equal(m.position, past->steps[i].at.position));
    return rc == FLO_OK;
}

/* By its number, at its time, and just before the next entry. A wrong answer fails the test. */
static bool has_step(const struct past_node *n, unsigned i)
{
    const struct past_step *s = &past->steps[i];
    bool by_number = gives(n, by_txid(s->at.position.txid), i), at_time = gives(n, by_time(s->at.time_us), i);

    return gives(n, by_time(i + 1 < past->n ? s[1].at.time_us - 2 : INT64_MAX), i) && by_number && at_time;
}

static void assert_has(const struct past_node *n, unsigned from, unsigned to)
{
    for (unsigned i = from; i < to; i++) {
        if (past->steps[i].is_moment && !has_step(n, i)) {
            fail_msg("step %u, transaction %" PRIu64 ": %s", i, past->steps[i].at.position.txid, why);
        }
    }
}

static void assert_whole(const struct past_node *n)
{
    assert_has(n, 0, past->n);
    assert_int_equal(n->status.n_missing + n->status.n_with_gap, 0);
}

/* The first file of that kind. */
static struct track_file file_of(const struct past_node *n, enum track_kind kind, char path[TRACK_PATH_BYTES])
{
    struct track t = {.dir = n->dir, .db = PAST_DB};
    struct track_file found = {0};

    assert_int_equal(track_list(&t), FLO_OK);
    for (size_t i = t.n; i-- > 0;) {
        found = t.files[i].kind == kind ? t.files[i] : found;
    }
    track_close(&t);
    assert_int_not_equal(found.serial, 0);
    track_path(n->dir, PAST_DB, &found, path);
    return found;
}

/* ---- Tests --------------------------------------------------------------------------------- */

static void after_a_rolling_restart_any_two_nodes_make_each_other_whole(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        begin(seed);
        for (unsigned i = 0; i < NODES; i++) {
            play_without(&nodes[i], i == 0 && seed % 2 == 0 ? 0 : boundary(5 + 25 * i), boundary(25 + 25 * i));
        }
        is_down[seed % NODES] = true;
        fault_percent = 4;
        mend(&nodes[(seed + 1) % NODES]);
        mend(&nodes[(seed + 2) % NODES]);
        fault_percent = 0;
        for (unsigned i = 1; i < NODES; i++) {
            mend(&nodes[(seed + i) % NODES]);
            assert_whole(&nodes[(seed + i) % NODES]);
        }
        end();
    }
}

static void a_node_records_what_it_counts_for_before_it_has_a_copy(void **state)
{
    unsigned back;

    (void)state;
    begin(1);
    back = boundary(50);
    node_play(&nodes[0], 0, back, false);
    node_play(&nodes[1], 0, boundary(20), false);
    node_play(&nodes[1], back, past->n, true); /* without a round, and so without a copy */
    recorder_write(&nodes[1].recorder);
    is_down[2] = true;
    mend(&nodes[1]);
    assert_int_equal(nodes[1].n_copies, 0);
    assert_whole(&nodes[1]);
    end();
}

static void a_new_node_gets_all_that_the_others_still_keep(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        unsigned first;

        begin(seed);
        first = boundary(20);
        node_play(&nodes[0], boundary(50), past->n, false);
        node_show(&nodes[1], first - 1);
        node_round(&nodes[1], first - 1);
        node_play(&nodes[1], first, past->n, false);
        node_show(&nodes[2], past->n - 1);
        node_round(&nodes[2], past->n - 1);
        mend(&nodes[2]);
        assert_has(&nodes[2], first, past->n);
        assert_int_equal(nodes[2].status.n_missing, 0);
        end();
    }
}

static void what_no_running_node_has_is_reported_until_one_brings_it(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        unsigned left, lost, back;

        begin(seed);
        left = boundary(10);
        lost = boundary(30);
        back = boundary(45);
        play_without(&nodes[0], left, boundary(70));
        play_without(&nodes[1], lost, back);
        mend(&nodes[0]); /* the third has no history */
        assert_int_equal(nodes[0].status.n_missing, 1);
        for (unsigned i = 0; i < past->n; i++) {
            assert_true(!past->steps[i].is_moment || has_step(&nodes[0], i) || !has_step(&nodes[1], i));
        }
        node_play(&nodes[2], 0, past->n, false);
        mend(&nodes[0]);
        assert_whole(&nodes[0]);
        end();
    }
}

static void a_damaged_segment_and_a_lost_parcel_are_fetched_again(void **state)
{
    char path[TRACK_PATH_BYTES];

    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct past_node *n = &nodes[0];
        struct track_file f;

        begin(seed);
        node_play(n, 0, past->n, false);
        node_play(&nodes[1], 0, past->n, false);
        f = file_of(n, seed % 2 == 0 ? TRACK_PARCEL : TRACK_START, path);
        assert_int_equal(truncate(path, (off_t)f.bytes / 2), 0);
        recorder_distrust(&n->recorder, PAST_DB, f.serial);
        node_round(n, past->n - 1);
        assert_int_equal(n->status.n_filling, 1);
        mend(n);
        assert_whole(n);
        end();
    }
}

/* One node has the beginning of the first life, and one has nothing. */
static void dropped_databases_are_fetched_too(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        begin(seed);
        past_drop(past);
        past_live(past, STEPS + 20, SECOND_US);
        past_drop(past);
        if (seed % 2 == 0) {
            past_live(past, STEPS + 40, SECOND_US);
        }
        node_play(&nodes[0], 0, past->n, false);
        node_play(&nodes[1], 0, boundary(30), false);
        for (struct past_node *n = &nodes[1]; n < nodes + NODES; n++) {
            if (seed % 2 == 0) {
                node_show(n, past->n - 1);
            } else {
                recorder_begin_roll_call(&n->recorder);
                recorder_end_roll_call(&n->recorder);
            }
            node_round(n, past->n - 1);
            take_drops(n, n - 1);
            take_drops(n, n - 1);
            mend(n);
            for (unsigned i = 0; i < past->n; i++) {
                if (past->steps[i].is_moment && !gives(n, by_time(past->steps[i].at.time_us), i)) {
                    fail_msg("step %u: %s", i, why);
                }
            }
        }
        end();
    }
}

static void a_drop_that_the_cluster_has_lost_ends_no_life(void **state)
{
    unsigned n_shared;

    (void)state;
    begin(1);
    n_shared = past->n;
    past_drop(past);
    node_play(&nodes[0], 0, past->n, false);
    node_play(&nodes[1], 0, n_shared, false);
    take_drops(&nodes[1], &nodes[0]);
    node_round(&nodes[1], n_shared - 1);
    assert_int_equal(nodes[1].status.n_without + nodes[1].status.n_filling, 0);
    assert_int_equal(nodes[1].n_copies, nodes[0].n_copies);
    end();
}

static void what_the_others_have_let_go_is_no_loss(void **state)
{
    (void)state;
    begin(1);
    play_without(&nodes[0], boundary(10), boundary(70));
    node_play(&nodes[1], boundary(50), past->n, false);
    mend(&nodes[0]);
    assert_int_equal(nodes[0].status.n_missing, 0);
    assert_has(&nodes[0], boundary(60), past->n);
    end();
}

static void a_gap_that_is_missing_hides_no_later_one(void **state)
{
    struct past_node *n = &nodes[0];

    (void)state;
    begin(1);
    node_play(n, 0, boundary(10), false);
    node_play(n, boundary(20), boundary(40), false);
    is_down[1] = true;
    mend(n);
    node_play(n, boundary(60), past->n, false);
    assert_true(n->status.n_missing == 1 && n->status.n_filling == 1);
    end();
}

static void a_gap_without_room_is_reported_and_filled_later(void **state)
{
    struct past_node *n = &nodes[0];

    (void)state;
    begin(1);
    node_play(&nodes[1], 0, past->n, false);
    play_without(n, boundary(5), boundary(80));
    n->recorder.policy.share_bytes = n->status.bytes + 1;
    mend(n);
    assert_int_equal(n->status.n_missing, 1);
    n->recorder.policy.share_bytes = n->recorder.policy.most_bytes;
    mend(n);
    assert_whole(n);
    end();
}

static void a_track_that_cannot_be_listed_is_not_tried_again_at_once(void **state)
{
    char folder[TRACK_PATH_BYTES];

    (void)state;
    begin(1);
    play_without(&nodes[0], boundary(10), boundary(40));
    remove_tree(track_path(nodes[0].dir, PAST_DB, NULL, folder));
    assert_int_equal(write_unsynced(folder, "", 0), FLO_OK);
    mend(&nodes[0]);
    assert_int_equal(nodes[0].status.n_missing, 1);
    end();
}

static void a_full_history_does_not_fetch_what_it_has_let_go(void **state)
{
    struct past_node *n = &nodes[0];
    uint64_t bytes;

    (void)state;
    begin(1);
    node_play(&nodes[1], 0, past->n, false);
    node_show(n, past->n - 1);
    node_round(n, past->n - 1);
    bytes = n->status.bytes;
    n->recorder.policy.share_bytes = bytes + bytes / 2;
    mend(n);
    assert_true(n->status.bytes <= n->recorder.policy.share_bytes);
    assert_int_equal(n->status.n_missing, 0);
    end();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(after_a_rolling_restart_any_two_nodes_make_each_other_whole),
        cmocka_unit_test(a_node_records_what_it_counts_for_before_it_has_a_copy),
        cmocka_unit_test(a_new_node_gets_all_that_the_others_still_keep),
        cmocka_unit_test(what_no_running_node_has_is_reported_until_one_brings_it),
        cmocka_unit_test(a_damaged_segment_and_a_lost_parcel_are_fetched_again),
        cmocka_unit_test(dropped_databases_are_fetched_too),
        cmocka_unit_test(a_drop_that_the_cluster_has_lost_ends_no_life),
        cmocka_unit_test(what_the_others_have_let_go_is_no_loss),
        cmocka_unit_test(a_gap_that_is_missing_hides_no_later_one),
        cmocka_unit_test(a_gap_without_room_is_reported_and_filled_later),
        cmocka_unit_test(a_track_that_cannot_be_listed_is_not_tried_again_at_once),
        cmocka_unit_test(a_full_history_does_not_fetch_what_it_has_let_go),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
