/* An archive in a directory: what feeds send to it from the tracks of two nodes, what is pruned,
 * and the moments that are built from it. archive_rewind compares each with the model, byte for
 * byte. */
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

#include "lib/archive/s3_signature.h"
#include "lib/base/error.h"
#include "tests/unit/past_model.h"

#define SEEDS 4
#define DAY_US (86400 * SECOND_US)

static struct past *past;
static struct past_node nodes[2];
static struct store store;
static struct feed feed;

/* ---- Helpers ------------------------------------------------------------------------------- */

static void begin(uint64_t seed, unsigned n_steps)
{
    past = past_new(seed);
    past_live(past, n_steps, 2 * SECOND_US);
    node_make(&nodes[0], past);
    node_make(&nodes[1], past);
    archive_in(&store, nodes[0].dir);
    feed = (struct feed){.db = PAST_DB};
}

static void end(void)
{
    feed_rest(&feed);
    node_remove(&nodes[0]);
    node_remove(&nodes[1]);
    past_free(past);
}

/* Another process sends from now on. */
static void take_over(void)
{
    feed_rest(&feed);
    feed = node_feed(&nodes[1], &store);
}

static void send_at(const struct past_node *n, int64_t mark_us, int64_t keep_us)
{
    int rc = node_send(n, &feed, &store, mark_us, keep_us);

    if (rc != FLO_OK && rc != FLO_BUSY) { /* its copy may be ahead of its log */
        fail_msg("%s", store.why);
    }
}

/* Steps [from, to) on that node, sent as they come, and the rest a little later. */
static void run(struct past_node *n, unsigned from, unsigned to, int64_t keep_us)
{
    for (unsigned i = from; i < to; i++) {
        node_play(n, i, i + 1, false);
        send_at(n, n->past->steps[i].at.time_us + 1, keep_us);
    }
    send_at(n, n->past->steps[to - 1].at.time_us + 2 * SLICE_US, keep_us);
}

static struct inventory inventory_of(unsigned number)
{
    struct inventory inv = {0};

    line_init(&inv.line, &store, PAST_DB, (struct line_id){number, false});
    assert_int_equal(inventory_take(&inv), FLO_OK);
    return inv;
}

static void assert_ends_with(const struct past *p, unsigned number, unsigned step)
{
    struct moment m;

    if (archive_rewind(&store, p, number, by_time(INT64_MAX), &m) != FLO_OK) {
        fail_msg("%s", store.why);
    }
    assert_true(position_equal(m.position, p->steps[step].at.position));
}

/* Each time from this step on gives the database as it was then, or up to a slice earlier. */
static void assert_has_times(unsigned from)
{
    for (unsigned i = from; i < past->n; i += 5) {
        int64_t time_us = past->steps[i].at.time_us;
        struct moment m;
        int found;

        if (archive_rewind(&store, past, 1, by_time(time_us), &m) != FLO_OK) {
            fail_msg("step %u: %s", i, store.why);
        }
        found = past_find(past, m.position);
        assert_true((unsigned)found <= i);
        for (unsigned k = (unsigned)found + 1; k <= i; k++) {
            assert_true(!past->steps[k].is_moment ||
                        past->steps[k].at.time_us > time_us - SLICE_US - 1000);
        }
    }
}

/* ---- Tests --------------------------------------------------------------------------------- */

static void nodes_take_over_from_each_other_without_gap_or_double(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct inventory inv;
        unsigned sender = 0;

        begin(seed, 330);
        nodes[0].recorder.policy.copy_every_us = 50 * SECOND_US;
        nodes[1].recorder.policy.copy_every_us = 70 * SECOND_US;
        for (unsigned i = 0; i < past->n; i++) {
            node_play(&nodes[0], i, i + 1, false);
            node_play(&nodes[1], i, i + 1, false);
            if (past_random() % 12 == 0) {
                sender = 1 - sender;
                take_over();
            }
            send_at(&nodes[sender],
                    past->steps[i].at.time_us + (i + 1 < past->n ? 1 : 2 * SLICE_US), DAY_US);
        }
        inv = inventory_of(1);
        assert_int_equal(feed.label.id.number, 1);
        assert_int_equal(inv.copies.n, 1);
        assert_true(inv.merged.n >= 2);
        for (const struct line_files *files = &inv.slices; files != NULL;
             files = files == &inv.slices ? &inv.merged : NULL) {
            for (size_t i = 0; i < files->n; i++) {
                assert_int_equal(files->of[i].first,
                                 (i == 0 ? inv.copies.of[0].last : files->of[i - 1].last) + 1);
            }
        }
        inventory_close(&inv);
        assert_int_equal(archive_faults(&store, 1), 0);
        assert_ends_with(past, 1, past->n - 1);
        assert_has_times(10);
        end();
    }
}

/* One that has lost the lead may not know it yet, however late it is. */
static void two_nodes_make_the_same_files(void **state)
{
    struct feed late;
    struct inventory before, after;

    (void)state;
    begin(5, 60);
    node_play(&nodes[1], 0, 20, false);
    node_play(&nodes[0], 0, 20, false);
    send_at(&nodes[0], past->steps[19].at.time_us, DAY_US);
    late = node_feed(&nodes[1], &store);
    assert_int_equal(node_send(&nodes[1], &late, &store, past->steps[19].at.time_us, DAY_US),
                     FLO_OK);
    run(&nodes[0], 20, 60, DAY_US);
    before = inventory_of(1);
    node_play(&nodes[1], 20, 60, false);
    assert_int_equal(node_send(&nodes[1], &late, &store, past->steps[59].at.time_us + 2 * SLICE_US,
                               DAY_US),
                     FLO_OK);
    assert_true(position_equal(late.sent.position, past->steps[59].at.position));
    after = inventory_of(1);
    assert_int_equal(after.slices.n, before.slices.n);
    assert_int_equal(after.bytes, before.bytes);
    inventory_close(&before);
    inventory_close(&after);
    feed_rest(&late);
    end();
}

static void a_node_that_knows_less_than_the_archive_sends_nothing(void **state)
{
    struct store_key newer = roster_key((struct roster_name){PAST_CLUSTER, 2});
    int fd;

    (void)state;
    begin(2, 60);
    run(&nodes[0], 0, 60, DAY_US);
    fd = open_temporary(store.temporary);
    assert_int_equal(store.methods->put(&store, &newer, fd, 0), FLO_OK);
    close(fd);
    take_over();
    node_play(&nodes[1], 0, 30, false);
    assert_int_equal(node_send(&nodes[1], &feed, &store, PAST_BEGIN_US + DAY_US, DAY_US),
                     FLO_NOTLEADER);
    assert_int_equal(node_feed(&nodes[1], &store).n_lines, 1);
    assert_int_equal(node_feed(&nodes[1], &store).label.state, LINE_OPEN);

    /* Unless it is the newest leader: then the cluster has come back from older copies. */
    nodes[1].writer.generation = 3;
    send_at(&nodes[1], PAST_BEGIN_US + DAY_US, DAY_US);
    assert_ends_with(past, 1, 59);
    assert_ends_with(past, 2, 29);
    end();
}

static void lost_files_are_noticed_and_sent_again(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 12; seed++) {
        char path[STORE_PATH_BYTES];
        struct feed_turn turn;
        struct inventory inv;

        begin(seed, 220);
        run(&nodes[0], 0, past->n, DAY_US);
        inv = inventory_of(1);
        for (size_t i = 0; i < inv.slices.n; i++) {
            if (i == seed * 7 % inv.slices.n || past_random() % (2 * seed) == 0) {
                assert_int_equal(unlink(line_describe(&inv.line, &inv.slices.of[i], path)), 0);
            }
        }
        if (seed % 3 == 0) {
            assert_int_equal(unlink(line_describe(&inv.line, inv.copies.of, path)), 0);
        }
        turn = node_turn(&nodes[0], &store, PAST_BEGIN_US + DAY_US);
        turn.check = seed % 3 == 0 ? CHECK_COPY : CHECK_ALL;
        assert_int_equal(feed_send(&feed, &turn), FLO_OK);
        assert_true(turn.has_lost && feed_is_repairing(&feed));
        send_at(&nodes[0], turn.mark_us, 2 * DAY_US); /* in longer files, as it is late */
        assert_false(feed_is_repairing(&feed));
        assert_ends_with(past, 1, past->n - 1);
        assert_int_equal(archive_faults(&store, 1), 0);
        inventory_close(&inv);
        end();
    }
}

static void a_history_that_does_not_reach_back_goes_on_with_a_copy(void **state)
{
    struct moment m;

    (void)state;
    begin(3, 120);
    run(&nodes[0], 0, 40, DAY_US);
    take_over();
    run(&nodes[1], 70, 120, DAY_US);
    assert_int_equal(feed.label.id.number, 1);
    assert_ends_with(past, 1, 119);
    assert_int_equal(archive_rewind(&store, past, 1, by_time(past->steps[55].at.time_us), &m),
                     FLO_CORRUPT);
    assert_non_null(strstr(store.why, "has a gap"));
    assert_int_equal(archive_faults(&store, 1), 0);
    end();
}

static void another_cluster_never_writes_into_the_line(void **state)
{
    (void)state;
    for (unsigned n_steps = 20; n_steps <= 80; n_steps += 60) {
        struct past *other;

        begin(4, 50);
        run(&nodes[0], 0, 50, DAY_US);
        other = past_new(99);
        past_live(other, n_steps, SECOND_US);
        for (unsigned i = 0; i < other->n; i++) {
            other->steps[i].at.time_us += DAY_US;
        }
        nodes[1].past = other;
        nodes[1].writer.cluster++;
        take_over();
        feed.n_lines = n_steps == 20 ? 0 : feed.n_lines; /* it had listed an empty archive */
        node_play(&nodes[1], 0, n_steps - 1, false);
        run(&nodes[1], n_steps - 1, n_steps, DAY_US);
        assert_int_equal(feed.label.id.number, 2);
        assert_int_equal(node_feed(&nodes[0], &store).label.id.number, 1);
        assert_int_equal(node_feed(&nodes[0], &store).label.state, LINE_OPEN);
        assert_ends_with(past, 1, 49);
        assert_ends_with(other, 2, n_steps - 1);
        assert_int_equal(archive_faults(&store, 1) + archive_faults(&store, 2), 0);
        past_free(other);
        end();
    }
}

static void a_drop_ends_a_line_and_the_next_database_has_its_own(void **state)
{
    (void)state;
    for (unsigned at = 30; at <= 34; at++) { /* where another process takes over */
        struct inventory inv;

        begin(6, 32);
        past_drop(past);
        past_live(past, 80, SECOND_US);
        run(&nodes[0], 0, at, DAY_US);
        take_over();
        run(&nodes[0], at, 80, DAY_US);
        assert_int_equal(feed.label.id.number, 2);
        assert_ends_with(past, 1, 31);
        assert_ends_with(past, 2, 79);

        inv = inventory_of(1);
        assert_int_equal(inv.label.dropped_us, past->steps[32].at.time_us);
        assert_int_equal(line_remove(&inv.line, false), FLO_OK);
        inventory_close(&inv);
        inv = inventory_of(1);
        assert_int_equal(inv.bytes + (uint64_t)inv.label.dropped_us, 0);
        inventory_close(&inv);
        end();
    }
}

/* The database is entry 2 of term 5, and the leader of term 7 has had it. The next leader lacks it. */
static void a_missing_database_is_dropped_only_if_the_log_has_created_it(void **state)
{
    static const struct
    {
        uint64_t first_term; /* as the first leader knows it */
        struct feed_term terms[3];
        enum line_state state;
    } cases[] = {
        {5, {{30, 5}, {UINT64_MAX, 9}}, LINE_CUT_OFF},
        {5, {{30, 0}, {50, 7}, {UINT64_MAX, 9}}, LINE_CUT_OFF},
        {0, {{30, 5}, {50, 7}, {UINT64_MAX, 9}}, LINE_CUT_OFF},
        {5, {{1, 4}, {UINT64_MAX, 9}}, LINE_DIVERGED},
        {5, {{2, 5}, {UINT64_MAX, 9}}, LINE_DIVERGED}, /* entry 2 is that of --recover */
        {5, {{30, 0}, {UINT64_MAX, 9}}, LINE_DIVERGED},
        {0, {{30, 0}, {UINT64_MAX, 9}}, LINE_DIVERGED},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct feed_turn turn;
        struct inventory inv;

        begin(12, 10);
        nodes[0].terms[0] = (struct feed_term){30, cases[i].first_term};
        nodes[0].terms[1] = (struct feed_term){UINT64_MAX, 7};
        run(&nodes[0], 0, past->n, DAY_US);
        take_over();
        turn = node_turn(&nodes[1], &store, PAST_BEGIN_US + DAY_US);
        turn.goal = (struct feed_goal){0};
        turn.terms = cases[i].terms;
        assert_int_equal(feed_send(&feed, &turn), FLO_OK);
        inv = inventory_of(1);
        assert_int_equal(inv.label.state, cases[i].state);
        inventory_close(&inv);
        assert_ends_with(past, 1, past->n - 1);
        end();
    }
}

/* Its history begins with a copy, so no checksum shows that it is another database. */
static void a_namesake_with_the_same_index_gets_its_own_line(void **state)
{
    struct past *other;

    (void)state;
    begin(13, 10);
    run(&nodes[0], 0, past->n, DAY_US);
    other = past_new(99);
    past_live(other, 60, SECOND_US);
    nodes[1].past = other;
    nodes[1].terms[0].term++;
    take_over();
    run(&nodes[1], 40, other->n, DAY_US);
    assert_int_equal(feed.label.id.number, 2);
    assert_ends_with(past, 1, past->n - 1);
    assert_ends_with(other, 2, other->n - 1);
    past_free(other);
    end();
}

static void a_label_without_a_term_matches_by_its_index(void **state)
{
    (void)state;
    begin(14, 40);
    nodes[0].terms[0].term = 0;
    run(&nodes[0], 0, 20, DAY_US);
    nodes[0].terms[0].term = 5;
    take_over();
    assert_int_equal(feed.label.term, 0);
    run(&nodes[0], 20, 40, DAY_US);
    assert_int_equal(feed.label.term, 5);
    assert_ends_with(past, 1, 39);
    end();
}

static void pruning_keeps_every_moment_since_and_always_the_last(void **state)
{
    int64_t keep_us = 40 * SECOND_US, before_us, next_us;
    struct inventory inv;
    struct moment m;

    (void)state;
    begin(7, 250);
    nodes[0].recorder.policy.copy_every_us = keep_us;
    run(&nodes[0], 0, past->n, keep_us);
    inv = inventory_of(1);
    assert_true(inv.copies.n >= 4);
    before_us = past->steps[200].at.time_us;
    assert_int_equal(line_prune(&inv.line, before_us, &next_us), FLO_OK);
    assert_true(next_us > before_us);
    assert_has_times(200);
    assert_int_equal(archive_rewind(&store, past, 1, by_time(before_us - 3 * keep_us), &m),
                     FLO_NOTFOUND);
    assert_int_equal(archive_faults(&store, 1), 0);

    assert_int_equal(line_prune(&inv.line, INT64_MAX - 1, &next_us), FLO_OK);
    assert_int_equal(next_us, INT64_MAX);
    assert_ends_with(past, 1, past->n - 1);
    inventory_close(&inv);
    inv = inventory_of(1);
    assert_int_equal(inv.copies.n, 1);
    inventory_close(&inv);
    end();
}

static void flip(const char *path, uint64_t at)
{
    int fd = open(path, O_RDWR);
    uint8_t byte;

    assert_int_equal(read_at(fd, &byte, 1, at), FLO_OK);
    byte ^= 0x04;
    assert_int_equal(write_at(fd, &byte, 1, at), FLO_OK);
    close(fd);
}

/* True: the last transaction of this file cannot be had, and what is offered instead can. */
static bool is_refused(const struct line_file *f, const char *named)
{
    struct moment m;
    const char *offer;

    if (archive_rewind(&store, past, 1, by_txid(f->last), &m) == FLO_OK) {
        assert_int_equal(m.position.txid, f->last);
        return false;
    }
    offer = strstr(store.why, "it is transaction ");
    if (offer == NULL || strstr(store.why, named) == NULL) {
        fail_msg("%s: %s", named, store.why);
        return true;
    }
    assert_int_equal(archive_rewind(&store, past, 1, by_txid(strtoull(offer + 18, NULL, 10)), &m),
                     FLO_OK);
    return true;
}

static void a_damaged_or_missing_file_is_named_and_never_believed(void **state)
{
    char path[STORE_PATH_BYTES], away[128];
    struct inventory inv;
    const struct line_files *levels[] = {&inv.copies, &inv.merged, &inv.slices};
    unsigned n_refused[3] = {0};

    (void)state;
    begin(8, 170);
    nodes[0].recorder.policy.copy_every_us = 60 * SECOND_US;
    run(&nodes[0], 0, past->n, 60 * SECOND_US);
    snprintf(away, sizeof away, "%s/away", nodes[0].dir);
    inv = inventory_of(1);
    assert_true(inv.copies.n >= 2 && inv.merged.n >= 1);
    for (unsigned k = 0; k < 3; k++) {
        for (size_t i = 0; i < levels[k]->n; i += k == 2 ? 4 : 1) {
            const struct line_file *f = &levels[k]->of[i];
            uint64_t at = past_random() % (i % 3 == 0 ? LTX_HEADER : f->bytes);

            flip(line_describe(&inv.line, f, path), at);
            assert_int_equal(archive_faults(&store, 1), 1);
            assert_non_null(strstr(store.why, path));
            n_refused[k] += is_refused(f, path);
            flip(path, at);
            if (k == 2 && i + 1 < levels[k]->n) {
                assert_int_equal(rename(path, away), 0);
                assert_int_equal(archive_faults(&store, 1), 1);
                assert_non_null(strstr(store.why, path));
                is_refused(f, "missing");
                assert_int_equal(rename(away, path), 0);
            }
        }
    }
    assert_true(n_refused[0] > 0 && n_refused[2] > 0);
    assert_int_equal(n_refused[1], 0); /* the slices have the same */
    inventory_close(&inv);
    end();
}

/* The first moment from this step on at which the model's copy is not ahead of the recorder. */
static unsigned quiet_step(unsigned i)
{
    while (!past->steps[i].is_moment || past->steps[i].at.time_us % 2 == 0) {
        i++;
    }
    return i;
}

static struct track_file last_file(enum track_kind kind, char path[TRACK_PATH_BYTES])
{
    struct track t = {.dir = nodes[0].dir, .db = PAST_DB};
    struct track_file last = {0};

    assert_int_equal(track_list(&t), FLO_OK);
    for (size_t i = 0; i < t.n; i++) {
        last = t.files[i].kind == kind ? t.files[i] : last;
    }
    track_close(&t);
    track_path(nodes[0].dir, PAST_DB, &last, path);
    return last;
}

static void assert_asks_for_a_copy(const char *path, unsigned step)
{
    struct feed_turn turn = node_turn(&nodes[0], &store, 0);

    assert_int_equal(feed_send(&feed, &turn), FLO_CORRUPT);
    assert_true(turn.is_damaged);
    assert_non_null(strstr(store.why, strrchr(path, '/')));
    recorder_distrust(&nodes[0].recorder, PAST_DB, 0);
    nodes[0].recorder.now_us += 2 * SECOND_US;
    node_round(&nodes[0], step);
}

static void a_damaged_track_is_told_of_and_the_line_goes_on_from_a_copy(void **state)
{
    char path[TRACK_PATH_BYTES];
    unsigned sent, written;
    uint64_t end_of_sent;

    (void)state;
    begin(10, 70);
    sent = quiet_step(20);
    written = quiet_step(40);
    run(&nodes[0], 0, sent + 1, DAY_US);
    end_of_sent = last_file(TRACK_START, path).bytes;
    node_play(&nodes[0], sent + 1, written + 1, false);
    flip(path, end_of_sent + 3);
    assert_asks_for_a_copy(path, written);
    flip(path, last_file(TRACK_COPY, path).bytes / 2);
    assert_asks_for_a_copy(path, written);
    run(&nodes[0], written + 1, past->n, DAY_US);
    assert_int_equal(feed.label.id.number, 1);
    assert_ends_with(past, 1, past->n - 1);
    end();
}

static void a_gap_in_which_nothing_was_written_begins_no_new_line(void **state)
{
    unsigned last;

    (void)state;
    begin(11, 50);
    last = quiet_step(20);
    run(&nodes[0], 0, last + 1, DAY_US);
    recorder_begin_roll_call(&nodes[0].recorder);
    recorder_end_roll_call(&nodes[0].recorder);
    node_show(&nodes[0], last);
    node_round(&nodes[0], last);
    assert_int_equal(nodes[0].n_copies, 1);
    run(&nodes[0], last + 1, past->n, DAY_US);
    assert_int_equal(feed.label.id.number, 1);
    assert_int_equal(archive_faults(&store, 1), 0);
    assert_has_times(10);
    end();
}

/* Its own CRC is right, but it is of another database. */
static void a_file_that_does_not_give_its_checksum_is_refused(void **state)
{
    char path[STORE_PATH_BYTES];
    struct inventory inv;
    struct ltx_writer w;
    struct ltx_head head;
    struct moment m;
    int fd;

    (void)state;
    begin(9, 30);
    run(&nodes[0], 0, past->n, DAY_US);
    inv = inventory_of(1);
    assert_int_equal(line_peek(&inv.line, &inv.slices.of[3], &head), FLO_OK);
    fd = open(line_describe(&inv.line, &inv.slices.of[3], path), O_WRONLY | O_TRUNC);
    assert_int_equal(ltx_begin(&w, fd, &head), FLO_OK);
    assert_int_equal(ltx_put(&w, 1, past->steps[0].pages[0]), FLO_OK);
    assert_int_equal(ltx_finish(&w), FLO_OK);
    ltx_writer_close(&w);
    close(fd);
    assert_int_equal(archive_rewind(&store, past, 1, by_time(INT64_MAX), &m), FLO_CORRUPT);
    assert_non_null(strstr(store.why, path));
    assert_int_equal(archive_faults(&store, 1), 1);
    inventory_close(&inv);
    end();
}

static void a_url_with_keys_is_refused_and_not_quoted(void **state)
{
    static const char *const bad[] = {"s3://id:SECRET@bucket/x",
                                      "s3://id:SEC/RET@bucket",
                                      "s3://b/x?secret-key=SECRET",
                                      "s3://b?endpoint=https://id:SECRET@host",
                                      "file://SECRET",
                                      "/SECRET",
                                      "s3:///SECRET"};
    char file[] = "[default]\naws_access_key_id = one\nexport "
                  "AWS_SECRET_ACCESS_KEY='t/w+o='\n[x]\naws_access_key_id=3\n";
    struct archive_keys keys;
    struct archive_url u;

    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        assert_non_null(archive_url_parse(bad[i], &u));
        assert_null(strstr(archive_url_parse(bad[i], &u), ":SECRET"));
    }
    assert_null(archive_url_parse("s3://bucket/a%20b/c/?endpoint=host:9000/&region=auto", &u));
    assert_string_equal(u.path, "a b/c");
    assert_string_equal(u.endpoint, "https://host:9000");
    assert_true(u.is_s3 && u.is_path_style);
    assert_null(archive_url_parse("s3://bucket", &u));
    assert_false(u.is_path_style);
    assert_int_equal(archive_keys_parse(&keys, file), FLO_OK);
    assert_string_equal(keys.id, "one");
    assert_string_equal(keys.secret, "t/w+o=");
}

/* "Example: Get Bucket (List Objects)" in Amazon's description of the signature. */
static void the_signature_is_that_of_amazons_example(void **state)
{
#define NO_BODY "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
    static const struct archive_keys keys = {.id = "id",
                                             .secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"};
    static const struct s3_signed request = {
        .method = "GET",
        .target = "/?max-keys=2&prefix=J",
        .time = "20130524T000000Z",
        .body_hash = NO_BODY,
        .region = "us-east-1",
        .headers = {"host: examplebucket.s3.amazonaws.com", "x-amz-content-sha256: " NO_BODY, NULL,
                    "x-amz-date: 20130524T000000Z"},
    };
    char *header = s3_authorization(&request, &keys);

    (void)state;
    assert_string_equal(
        header, "Authorization: AWS4-HMAC-SHA256 Credential=id/20130524/us-east-1/s3/aws4_request, "
                "SignedHeaders=host;x-amz-content-sha256;x-amz-date, "
                "Signature=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7");
    free(header);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(nodes_take_over_from_each_other_without_gap_or_double),
        cmocka_unit_test(two_nodes_make_the_same_files),
        cmocka_unit_test(a_node_that_knows_less_than_the_archive_sends_nothing),
        cmocka_unit_test(lost_files_are_noticed_and_sent_again),
        cmocka_unit_test(a_history_that_does_not_reach_back_goes_on_with_a_copy),
        cmocka_unit_test(another_cluster_never_writes_into_the_line),
        cmocka_unit_test(a_drop_ends_a_line_and_the_next_database_has_its_own),
        cmocka_unit_test(a_missing_database_is_dropped_only_if_the_log_has_created_it),
        cmocka_unit_test(a_namesake_with_the_same_index_gets_its_own_line),
        cmocka_unit_test(a_label_without_a_term_matches_by_its_index),
        cmocka_unit_test(pruning_keeps_every_moment_since_and_always_the_last),
        cmocka_unit_test(a_damaged_or_missing_file_is_named_and_never_believed),
        cmocka_unit_test(a_damaged_track_is_told_of_and_the_line_goes_on_from_a_copy),
        cmocka_unit_test(a_gap_in_which_nothing_was_written_begins_no_new_line),
        cmocka_unit_test(a_file_that_does_not_give_its_checksum_is_refused),
        cmocka_unit_test(a_url_with_keys_is_refused_and_not_quoted),
        cmocka_unit_test(the_signature_is_that_of_amazons_example),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
