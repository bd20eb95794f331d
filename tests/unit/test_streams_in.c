/* Raft's messages that arrive slowly (daemon/raft/streams_in.c), over a socket pair and with a clock
 * that the test sets. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/raft/messages.h"
#include "daemon/raft/streams_impl.h"

#define BODY_BYTES 40
#define TERM 7

static uv_loop_t loop;
static struct streams streams;
static struct channel *channel;
static int leader; /* the other end */
static uint64_t now;
static unsigned n_heartbeats, n_whole;
static struct raft_append_entries heartbeat; /* the last one */

uint64_t uv_now(const uv_loop_t *l)
{
    (void)l;
    return now;
}

static void received(void *data, struct raft_message *m)
{
    (void)data;
    assert_int_equal(m->server_id, 2);
    if (message_body_bytes(m) == 0) {
        assert_int_equal(m->type, RAFT_APPEND_ENTRIES);
        heartbeat = m->append_entries;
        n_heartbeats++;
        return;
    }
    n_whole++;
    message_free(m);
}

static int setup(void **state)
{
    uv_pipe_t *pipe = malloc(sizeof *pipe);
    int fds[2];

    (void)state;
    assert_int_equal(uv_loop_init(&loop), 0);
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
    assert_int_equal(uv_pipe_init(&loop, pipe, 0), 0);
    assert_int_equal(uv_pipe_open(pipe, fds[0]), 0);
    leader = fds[1];
    streams = (struct streams){.loop = &loop, .recv = received};
    channel = channel_new((uv_stream_t *)pipe);
    streams_accept(&streams, 2, "2", channel);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    close(leader);
    uv_run(&loop, UV_RUN_DEFAULT);
    return uv_loop_close(&loop);
}

static void arrive(const void *bytes, size_t n)
{
    assert_int_equal(write(leader, bytes, n), n);
    uv_run(&loop, UV_RUN_NOWAIT);
    assert_int_equal(channel->heard_at, now);
}

/* Returns the number of heartbeats that raft got before the message. */
static unsigned trickle(const struct raft_message *m, unsigned ms_per_byte)
{
    struct buf head;

    n_heartbeats = n_whole = 0;
    buf_init(&head, MESSAGE_START + MESSAGE_HEAD_MAX);
    assert_int_equal(message_encode(m, &head), FLO_OK);
    arrive(head.data, head.len);
    buf_close(&head);
    for (unsigned i = 0; i < BODY_BYTES; i++) {
        now += ms_per_byte;
        arrive("x", 1);
    }
    assert_int_equal(n_whole, 1);
    return n_heartbeats;
}

static struct raft_entry entry = {.term = TERM, .type = RAFT_COMMAND, .buf.len = BODY_BYTES};
static const struct raft_message append = {
    .type = RAFT_APPEND_ENTRIES,
    .append_entries = {.term = TERM, .prev_log_index = 10, .prev_log_term = 5, .leader_commit = 11,
                       .entries = &entry, .n_entries = 1}};

static void slow_entries_count_as_heartbeats(void **state)
{
    (void)state;
    assert_int_equal(trickle(&append, 0), 0);
    assert_int_equal(trickle(&append, 50), BODY_BYTES - 1);
    assert_int_equal(heartbeat.term, TERM);
    assert_int_equal(heartbeat.prev_log_index, 10);
    assert_int_equal(heartbeat.prev_log_term, 5);
    assert_int_equal(heartbeat.leader_commit, 10);
}

static void those_of_a_snapshot_claim_nothing_about_the_log(void **state)
{
    struct raft_message m = {
        .type = RAFT_INSTALL_SNAPSHOT,
        .install_snapshot = {.term = TERM, .last_index = 10, .last_term = 5, .conf_index = 1,
                             .data.len = BODY_BYTES}};

    (void)state;
    assert_int_equal(raft_configuration_add(&m.install_snapshot.conf, 2, "2", RAFT_VOTER), 0);
    assert_int_equal(trickle(&m, 50), BODY_BYTES - 1);
    assert_int_equal(heartbeat.term, TERM);
    assert_int_equal(heartbeat.prev_log_index, 0);
    assert_int_equal(heartbeat.leader_commit, 0);
    raft_configuration_close(&m.install_snapshot.conf);
}

static void only_the_first_overdue_message_allows_an_election(void **state)
{
    (void)state;
    assert_int_equal(trickle(&append, 200), 10);
    assert_int_equal(trickle(&append, 200), BODY_BYTES - 1);
    now += 3600000;
    assert_int_equal(trickle(&append, 0), 0);
    assert_int_equal(trickle(&append, 200), 10);
}

static void silence_before_a_message_counts_towards_its_time(void **state)
{
    (void)state;
    assert_int_equal(trickle(&append, 0), 0);
    now += 1500;
    assert_int_equal(trickle(&append, 200), 2);
}

int main(void)
{
#define TEST(t) cmocka_unit_test_setup_teardown(t, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(slow_entries_count_as_heartbeats),
        TEST(those_of_a_snapshot_claim_nothing_about_the_log),
        TEST(only_the_first_overdue_message_allows_an_election),
        TEST(silence_before_a_message_counts_towards_its_time),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
