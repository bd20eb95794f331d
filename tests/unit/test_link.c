/* Messages that are sent together (daemon/base/link.h), over a socket pair. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>

#include "lib/base/error.h"
#include "lib/wire/wire.h"
#include "daemon/base/link.h"

/* ======== fixture ============================================================= */

struct fixture
{
    uv_loop_t loop;
    struct link link;
    bool closed;
    int peer; /* the other end */
    uint8_t got[1 << 20];
    size_t n;
};

static void on_message(struct link *l, const struct wire_msg *m)
{
    (void)l;
    (void)m;
}

static void on_close(struct link *l, int reason)
{
    struct fixture *f = l->data;

    (void)reason;
    f->closed = true;
}

static int setup(void **state)
{
    struct fixture *f = calloc(1, sizeof *f);
    uv_pipe_t *pipe = malloc(sizeof *pipe);
    int fds[2];

    *state = f;
    assert_int_equal(uv_loop_init(&f->loop), 0);
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
    assert_int_equal(uv_pipe_init(&f->loop, pipe, 0), 0);
    assert_int_equal(uv_pipe_open(pipe, fds[0]), 0);
    f->peer = fds[1];
    f->link = (struct link){.data = f, .out_max = 1 << 20, .version = 1,
                            .on_message = on_message, .on_close = on_close};
    link_start(&f->link, channel_new((uv_stream_t *)pipe));
    return 0;
}

static int teardown(void **state)
{
    struct fixture *f = *state;

    link_close(&f->link, FLO_OK);
    uv_run(&f->loop, UV_RUN_DEFAULT);
    assert_true(f->closed);
    assert_int_equal(uv_loop_close(&f->loop), 0);
    close(f->peer);
    free(f);
    return 0;
}

/* ======== helpers ============================================================= */

static size_t receive(struct fixture *f)
{
    ssize_t n = read(f->peer, f->got + f->n, sizeof f->got - f->n);

    f->n += n > 0 ? (size_t)n : 0;
    return f->n;
}

static void send_entry(struct fixture *f, uint64_t request, uint32_t bytes)
{
    static const uint8_t zeros[4096];
    struct wire_msg m = {.type = MSG_ENTRY, .request = request};

    m.entry.record = (struct wire_blob){.data = zeros, .len = bytes};
    assert_int_equal(link_send(&f->link, &m), FLO_OK);
}

/* ======== tests =============================================================== */

/* All of them come at once, in their order, in the version that the link speaks. */
static void test_gathered_go_together(void **state)
{
    struct fixture *f = *state;
    struct wire_msg m;
    size_t at = 0, used;

    link_gather(&f->link);
    for (uint64_t i = 1; i <= 3; i++) {
        send_entry(f, i, 64);
    }
    assert_int_equal(receive(f), 0);
    link_flush(&f->link);
    receive(f);
    for (uint64_t i = 1; i <= 3; i++) {
        assert_int_equal(wire_get_version(f->got + at), 1);
        assert_int_equal(wire_decode(f->got + at, f->n - at, &m, &used), FLO_OK);
        assert_int_equal(m.request, i);
        at += used;
    }
    assert_int_equal(at, f->n);
    send_entry(f, 4, 64); /* alone again */
    assert_true(receive(f) > at);
}

/* Many are not kept until there is no memory for them. */
static void test_gathered_have_a_limit(void **state)
{
    struct fixture *f = *state;

    link_gather(&f->link);
    for (uint64_t i = 1; i <= 32; i++) {
        send_entry(f, i, 4096);
    }
    assert_true(receive(f) >= 64 << 10);
    link_flush(&f->link);
    while (f->n < 32 * 4096) {
        size_t before = f->n;
        assert_true(receive(f) > before);
    }
}

/* The connection ends before they are sent: that frees them. */
static void test_gathered_end_with_the_link(void **state)
{
    struct fixture *f = *state;

    link_gather(&f->link);
    send_entry(f, 1, 64);
    link_close(&f->link, FLO_IO);
    uv_run(&f->loop, UV_RUN_DEFAULT);
    assert_true(f->closed);
    assert_int_equal(receive(f), 0);
}

int main(void)
{
#define TEST(t) cmocka_unit_test_setup_teardown(t, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_gathered_go_together),
        TEST(test_gathered_have_a_limit),
        TEST(test_gathered_end_with_the_link),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
