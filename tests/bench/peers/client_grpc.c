#include "tests/bench/peers/client_grpc.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tests/bench/harness.h"

#define RECEIVE_BYTES 16384

/* ---- What nghttp2 calls ------------------------------------------------------ */

static int header_cb(nghttp2_session *session, const nghttp2_frame *frame,
                     const uint8_t *name, size_t name_n, const uint8_t *value,
                     size_t value_n, uint8_t flags, void *arg)
{
    static const char wanted[] = "grpc-status";
    struct grpc *g = arg;

    (void)session, (void)frame, (void)flags, (void)value_n;
    if (name_n == sizeof wanted - 1 && memcmp(name, wanted, name_n) == 0) {
        g->status = atoi((const char *)value); /* nghttp2 ends it with a 0 */
    }
    return 0;
}

static int data_cb(nghttp2_session *session, uint8_t flags, int32_t stream,
                   const uint8_t *data, size_t n, void *arg)
{
    struct grpc *g = arg;

    (void)session, (void)flags, (void)stream;
    text_add(&g->answer, data, n);
    return 0;
}

static int close_cb(nghttp2_session *session, int32_t stream, uint32_t error,
                    void *arg)
{
    struct grpc *g = arg;

    (void)session, (void)stream, (void)error;
    g->ended = true;
    return 0;
}

static ssize_t body_cb(nghttp2_session *session, int32_t stream, uint8_t *to,
                       size_t n, uint32_t *flags, nghttp2_data_source *source,
                       void *arg)
{
    struct grpc *g = arg;
    size_t left = g->request.len - g->sent;

    (void)session, (void)stream, (void)source;
    n = left < n ? left : n;
    memcpy(to, g->request.base + g->sent, n);
    g->sent += n;
    if (g->sent == g->request.len) {
        *flags |= NGHTTP2_DATA_FLAG_EOF;
    }
    return (ssize_t)n;
}

/* ---- One connection ----------------------------------------------------------- */

void *grpc_open(const char *target)
{
    struct grpc *g = calloc(1, sizeof *g);
    nghttp2_session_callbacks *callbacks;

    if (g == NULL || nghttp2_session_callbacks_new(&callbacks) != 0) {
        harness_die(target, "out of memory");
    }
    nghttp2_session_callbacks_set_on_header_callback(callbacks, header_cb);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks,
                                                              data_cb);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, close_cb);
    snprintf(g->authority, sizeof g->authority, "%s", target);
    g->fd = tcp_dial(target);
    if (nghttp2_session_client_new(&g->session, callbacks, g) != 0 ||
        nghttp2_submit_settings(g->session, NGHTTP2_FLAG_NONE, NULL, 0) != 0) {
        harness_die(target, "out of memory");
    }
    nghttp2_session_callbacks_del(callbacks);
    if (g->fd < 0) {
        grpc_close(g);
        return NULL;
    }
    return g;
}

static nghttp2_nv field(const char *name, const char *value)
{
    return (nghttp2_nv){(uint8_t *)name, (uint8_t *)value, strlen(name),
                        strlen(value), NGHTTP2_NV_FLAG_NONE};
}

static bool submit(struct grpc *g, const char *path)
{
    nghttp2_nv fields[] = {
        field(":method", "POST"), field(":scheme", "http"),
        field(":path", path), field(":authority", g->authority),
        field("content-type", "application/grpc"), field("te", "trailers")};
    nghttp2_data_provider body = {.read_callback = body_cb};

    g->sent = 0;
    g->ended = false;
    g->status = -1;
    text_clear(&g->answer);
    return nghttp2_submit_request(g->session, NULL, fields,
                                  sizeof fields / sizeof *fields, &body,
                                  NULL) >= 0;
}

static bool flush(struct grpc *g)
{
    const uint8_t *bytes;
    ssize_t n;

    while ((n = nghttp2_session_mem_send(g->session, &bytes)) > 0) {
        if (!tcp_send(g->fd, bytes, (size_t)n)) {
            return false;
        }
    }
    return n == 0;
}

enum outcome grpc_ask(struct grpc *g, const char *path)
{
    uint8_t bytes[RECEIVE_BYTES];
    ssize_t n;

    if (!submit(g, path)) {
        return client_failure(UNKNOWN, "the connection is closing");
    }
    for (;;) {
        if (!flush(g)) {
            return client_failure(UNKNOWN, "send: %s", strerror(errno));
        }
        if (g->ended) {
            return g->status >= 0 ? DONE
                                  : client_failure(UNKNOWN, "no gRPC status");
        }
        n = recv(g->fd, bytes, sizeof bytes, 0);
        if (n <= 0 ||
            nghttp2_session_mem_recv(g->session, bytes, (size_t)n) != n) {
            return client_failure(UNKNOWN, "no answer: %s",
                                  n == 0 ? "closed" : strerror(errno));
        }
    }
}

int grpc_fd(void *connection)
{
    const struct grpc *g = connection;

    return g->fd;
}

void grpc_close(void *connection)
{
    struct grpc *g = connection;

    if (g->fd >= 0) {
        close(g->fd);
    }
    nghttp2_session_del(g->session);
    free(g->request.base);
    free(g->answer.base);
    free(g);
}
