/* Sending raft's messages: node 1 sends to node 2, on one loop and over the loopback. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <arpa/inet.h>
#include <stdio.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/raft/streams.h"

#define MANY 200000
#define QUEUEING_CPU_S 5 /* walking the queue for each message would take minutes */
#define LIMIT_MS 60000

struct side
{
    struct transport transport;
    struct streams streams;
    char address[32];
};

static uv_loop_t loop;
static uv_timer_t ticker;
static struct side sender, receiver;
static unsigned n_queued, n_sent, n_received;

static int check_identity(void *data, uint32_t id, uint64_t identity)
{
    (void)data, (void)id, (void)identity;
    return FLO_OK;
}

static const char *address_of(void *data, uint32_t id, unsigned attempt)
{
    (void)data, (void)id, (void)attempt;
    return receiver.address;
}

static void on_received(void *data, struct raft_message *m)
{
    (void)data;
    assert_int_equal(m->append_entries_result.last_log_index, ++n_received);
}

static void on_sent(struct raft_io_send *req, int status)
{
    (void)req;
    assert_int_equal(status, 0);
    n_sent++;
}

static void on_tick(uv_timer_t *timer)
{
    (void)timer;
    streams_flush(&sender.streams);
}

static void on_closed(struct streams *s)
{
    (void)s;
}

static unsigned free_port(void)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t n = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM, 0);

    assert_int_equal(bind(fd, (struct sockaddr *)&address, n), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&address, &n), 0);
    close(fd);
    return ntohs(address.sin_port);
}

static void start(struct side *s, uint32_t id)
{
    const struct transport_hooks hooks = {.check_identity = check_identity, .address_of = address_of};

    snprintf(s->address, sizeof s->address, "127.0.0.1:%u", free_port());
    assert_int_equal(transport_init(&s->transport, &loop, id, "test", id, s->address, s->address, &hooks), FLO_OK);
    s->streams = (struct streams){.loop = &loop, .transport = &s->transport, .recv = on_received};
    streams_start(&s->streams);
}

static int setup(void **state)
{
    (void)state;
    uv_loop_init(&loop);
    uv_timer_init(&loop, &ticker);
    uv_timer_start(&ticker, on_tick, 2, 2);
    start(&sender, 1);
    start(&receiver, 2);
    return transport_bind(&receiver.transport);
}

static int teardown(void **state)
{
    (void)state;
    streams_close(&sender.streams, on_closed);
    streams_close(&receiver.streams, on_closed);
    uv_close((uv_handle_t *)&ticker, NULL);
    uv_run(&loop, UV_RUN_DEFAULT);
    return uv_loop_close(&loop);
}

static void queue_answer(void)
{
    static struct raft_io_send req;
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES_RESULT, .server_id = 2};

    m.append_entries_result.term = 1;
    m.append_entries_result.last_log_index = ++n_queued;
    streams_send(&sender.streams, &req, &m, on_sent);
}

static void wait_for_all(void)
{
    uint64_t deadline = uv_now(&loop) + LIMIT_MS;

    while (n_sent < n_queued || n_received < n_queued) {
        uv_run(&loop, UV_RUN_ONCE);
        assert_true(uv_now(&loop) < deadline);
    }
}

/* A node that wakes from a stall answers all that its sockets hold, in one turn of the loop. */
static void a_burst_arrives_in_order_and_does_not_block_the_loop(void **state)
{
    clock_t deadline = clock() + QUEUEING_CPU_S * CLOCKS_PER_SEC;

    (void)state;
    queue_answer();
    wait_for_all();
    while (n_queued < MANY) {
        queue_answer();
        assert_true(clock() < deadline);
    }
    wait_for_all();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_burst_arrives_in_order_and_does_not_block_the_loop, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
