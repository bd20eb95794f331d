/* Raft's messages: what is written is what libraft's own raft_uv writes, byte for byte, and what
 * that wrote is read back. So nodes of the first releases, which use it, are understood. */
#include <raft/uv.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "daemon/raft/messages.h"

/* ---- raft_uv, connected to a socket pair --------------------------------------------------- */

static uv_loop_t loop;
static struct raft_io io;
static int ours;
static char dir[64];

static int no_init(struct raft_uv_transport *t, raft_id id, const char *address)
{
    (void)t;
    (void)id;
    (void)address;
    return 0;
}

static int no_listen(struct raft_uv_transport *t, raft_uv_accept_cb cb)
{
    (void)t;
    (void)cb;
    return 0;
}

static struct raft_uv_connect *connecting;

static void connected(uv_timer_t *timer)
{
    uv_pipe_t *pipe = raft_malloc(sizeof *pipe);
    int pair[2];

    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, pair), 0);
    ours = pair[0];
    uv_pipe_init(&loop, pipe, 0);
    uv_pipe_open(pipe, pair[1]);
    connecting->cb(connecting, (uv_stream_t *)pipe, 0);
    uv_close((uv_handle_t *)timer, NULL);
}

static int connect_later(struct raft_uv_transport *t, struct raft_uv_connect *req, raft_id id,
                         const char *address, raft_uv_connect_cb cb)
{
    static uv_timer_t timer;

    (void)t;
    (void)id;
    (void)address;
    req->cb = cb;
    connecting = req;
    uv_timer_init(&loop, &timer);
    return uv_timer_start(&timer, connected, 0, 0);
}

static void close_at_once(struct raft_uv_transport *t, raft_uv_transport_close_cb cb)
{
    cb(t);
}

static int set_up(void **state)
{
    static struct raft_uv_transport pair = {.version = 1,
                                            .init = no_init,
                                            .listen = no_listen,
                                            .connect = connect_later,
                                            .close = close_at_once};

    (void)state;
    snprintf(dir, sizeof dir, "/tmp/flo-messages-XXXXXX");
    assert_non_null(mkdtemp(dir));
    uv_loop_init(&loop);
    return raft_uv_init(&io, &loop, dir, &pair) + io.init(&io, 1, "1");
}

static void io_closed(struct raft_io *i)
{
    raft_uv_close(i);
}

static int tear_down(void **state)
{
    (void)state;
    io.close(&io, io_closed);
    uv_run(&loop, UV_RUN_DEFAULT);
    close(ours);
    rmdir(dir);
    return uv_loop_close(&loop);
}

static void sent(struct raft_io_send *req, int status)
{
    assert_int_equal(status, 0);
    *(bool *)req->data = true;
}

/* What raft_uv makes of it. */
static size_t by_libraft(struct raft_message *m, uint8_t *out, size_t size)
{
    bool done = false;
    struct raft_io_send req = {.data = &done};

    m->server_id = 2;
    m->server_address = "2";
    assert_int_equal(io.send(&io, &req, m, sent), 0);
    while (!done) {
        uv_run(&loop, UV_RUN_ONCE);
    }
    return (size_t)recv(ours, out, size, 0);
}

/* ---- The messages ------------------------------------------------------------------------------ */

static void same_bytes(struct raft_message *m, const void *body, size_t n_body)
{
    static uint8_t want[100000];
    size_t n = by_libraft(m, want, sizeof want), head, body_read;
    struct raft_message back;
    struct buf b;

    buf_init(&b, sizeof want);
    assert_int_equal(message_encode(m, &b), FLO_OK);
    assert_int_equal(b.len + n_body, n);
    assert_memory_equal(b.data, want, b.len);
    assert_memory_equal(want + b.len, body, n_body);

    assert_int_equal(message_start(want, &head), FLO_OK);
    assert_int_equal(head + MESSAGE_START, b.len);
    assert_int_equal(message_decode(want, want + MESSAGE_START, head, &back, &body_read), FLO_OK);
    assert_int_equal(body_read, n_body);
    b.len = 0;
    assert_int_equal(message_encode(&back, &b), FLO_OK);
    assert_memory_equal(b.data, want, b.len);
    message_free(&back);
    buf_close(&b);
}

static void test_votes(void **state)
{
    struct raft_message m = {.type = RAFT_REQUEST_VOTE};

    (void)state;
    m.request_vote = (struct raft_request_vote){.version = 2,
                                                .term = 7,
                                                .candidate_id = 3,
                                                .last_log_index = 1ull << 40,
                                                .last_log_term = 6,
                                                .disrupt_leader = true,
                                                .pre_vote = true};
    same_bytes(&m, "", 0);
    m.request_vote.disrupt_leader = false;
    same_bytes(&m, "", 0);
    m.type = RAFT_REQUEST_VOTE_RESULT;
    m.request_vote_result = (struct raft_request_vote_result){.version = 2,
                                                              .term = 9,
                                                              .vote_granted = 1,
                                                              .pre_vote = true,
                                                              .features = 5,
                                                              .capacity = 40000};
    same_bytes(&m, "", 0);
}

static void test_entries(void **state)
{
    static uint64_t bytes[] = {1, 2, 3, 4, 5, 6};
    struct raft_entry e[] = {{.term = 3, .type = RAFT_COMMAND, .buf = {bytes, 32}},
                             {.term = 4, .type = RAFT_CHANGE, .buf = {bytes + 4, 16}}};
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES};

    (void)state;
    m.append_entries = (struct raft_append_entries){
        .term = 4, .prev_log_index = 88, .prev_log_term = 3, .leader_commit = 70};
    same_bytes(&m, "", 0);
    m.append_entries.entries = e;
    m.append_entries.n_entries = 2;
    same_bytes(&m, bytes, sizeof bytes);
    m.type = RAFT_APPEND_ENTRIES_RESULT;
    m.append_entries_result = (struct raft_append_entries_result){
        .version = 2, .term = 4, .rejected = 12, .last_log_index = 11, .features = 1,
        .capacity = 65535};
    same_bytes(&m, "", 0);
}

static void test_snapshot_and_transfer(void **state)
{
    static uint64_t bytes[] = {9, 8, 7};
    struct raft_message m = {.type = RAFT_INSTALL_SNAPSHOT};
    struct raft_install_snapshot *s = &m.install_snapshot;

    (void)state;
    *s = (struct raft_install_snapshot){
        .term = 5, .last_index = 1000, .last_term = 4, .conf_index = 2, .data = {bytes, 24}};
    raft_configuration_init(&s->conf);
    raft_configuration_add(&s->conf, 1, "1", RAFT_VOTER);
    raft_configuration_add(&s->conf, 77, "a longer address", RAFT_STANDBY);
    same_bytes(&m, bytes, sizeof bytes);
    raft_configuration_close(&s->conf);
    m.type = RAFT_TIMEOUT_NOW;
    m.timeout_now =
        (struct raft_timeout_now){.term = 5, .last_log_index = 9, .last_log_term = 5};
    same_bytes(&m, "", 0);
}

int main(void)
{
#define TEST(f) cmocka_unit_test_setup_teardown(f, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_votes), TEST(test_entries), TEST(test_snapshot_and_transfer)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
