/* Wire messages over a socket, with deadlines; see frames.h. */
#include "lib/wire/frames.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/wire/secure.h"
#include "lib/base/this_process.h"

#define SEND_MS 2000 /* a daemon that does not read for so long is gone */

/* ---- Waiting ------------------------------------------------------------- */

double frames_round_trip_ms(int fd)
{
    struct tcp_info info;
    socklen_t n = sizeof info;

    return getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &n) == 0 ? info.tcpi_rtt / 1000.0 : -1;
}

int frames_wait(int fd, short events, int64_t deadline)
{
    for (;;) {
        struct pollfd p = {.fd = fd, .events = events};
        int64_t left = deadline - uptime_ms();
        int n;

        if (left < 0) {
            left = 0;
        }
        n = poll(&p, 1, left > 3600000 ? 3600000 : (int)left);
        if (n > 0) {
            return 1;
        }
        if (n == 0 && left <= 0) {
            return 0;
        }
        if (n < 0 && errno != EINTR) {
            return 1; /* the read or write that follows reports it */
        }
    }
}

/* ---- Connection ---------------------------------------------------------- */

static int fail(struct frames *f, int rc, const char *what, int err)
{
    f->what = what;
    f->err = err;
    return rc;
}

void frames_init(struct frames *f)
{
    *f = (struct frames){.fd = -1, .what = ""};
    buf_init(&f->in, 2 * (size_t)(WIRE_BODY_MAX + WIRE_HEADER));
    buf_init(&f->out, WIRE_BODY_MAX + WIRE_HEADER);
    buf_init(&f->sealed_in, 4 * SECURE_FRAME_BYTES);
    buf_init(&f->sealed_out, 2 * (size_t)(WIRE_BODY_MAX + WIRE_HEADER));
}

/* What came openly behind the handshake is somebody else's, who wants it to be taken for
 * encrypted: the other side waits for our first encrypted byte. */
void frames_encrypt(struct frames *f, struct secure *secure)
{
    f->at = f->used = 0;
    f->in.len = 0;
    f->secure = secure;
}

void frames_attach(struct frames *f, int fd)
{
    frames_drop(f);
    f->fd = fd;
    f->pid = this_process();
}

void frames_drop(struct frames *f)
{
    int fd = f->fd;

    /* The number first: a child that is forked now must not close somebody else's. */
    f->fd = -1;
    if (fd >= 0) {
        close(fd); /* not shutdown(): a parent may still use its copy */
    }
    f->version = 0;
    f->at = f->used = 0;
    f->in.len = 0;
    f->sealed_in.len = 0;
    if (f->secure != NULL) {
        sodium_memzero(f->secure, sizeof *f->secure);
        free(f->secure);
        f->secure = NULL;
    }
}

void frames_close(struct frames *f)
{
    frames_drop(f);
    buf_close(&f->in);
    buf_close(&f->out);
    buf_close(&f->sealed_in);
    buf_close(&f->sealed_out);
}

bool frames_usable(const struct frames *f)
{
    return f->fd >= 0 && f->pid == this_process();
}

/* ---- Bytes --------------------------------------------------------------- */

static int write_all(struct frames *f, const void *bytes, size_t n)
{
    int64_t deadline = uptime_ms() + SEND_MS;
    const uint8_t *p = bytes;

    while (n > 0) {
        ssize_t sent = send(f->fd, p, n, MSG_NOSIGNAL);
        if (sent > 0) {
            p += sent;
            n -= (size_t)sent;
        } else if (sent < 0 && errno == EINTR) {
            continue;
        } else if (sent < 0 && (errno == EAGAIN || errno == EWOULDBLOCK)) {
            if (!frames_wait(f->fd, POLLOUT, deadline)) {
                return fail(f, FLO_IO, "flotillad is not reading requests", 0);
            }
        } else {
            return fail(f, FLO_IO, "lost the connection to flotillad", errno);
        }
    }
    return FLO_OK;
}

int frames_write(struct frames *f, const void *bytes, size_t n)
{
    int rc;

    if (f->secure == NULL) {
        return write_all(f, bytes, n);
    }
    f->sealed_out.len = 0;
    rc = secure_wrap(f->secure, bytes, n, &f->sealed_out);
    return rc == FLO_OK ? write_all(f, f->sealed_out.data, f->sealed_out.len)
                        : fail(f, rc, "out of memory", 0);
}

/* What the last call handed out is not needed any more. */
static void discard(struct frames *f)
{
    f->at += f->used;
    f->used = 0;
}

/* Read what is there, behind what b has: FLO_OK (something), FLO_TIMEOUT, FLO_IO. */
static int receive(struct frames *f, struct buf *b, int64_t deadline)
{
    for (;;) {
        ssize_t n;

        if (f->asked && !frames_wait(f->fd, POLLIN, deadline)) {
            return FLO_TIMEOUT; /* an answer takes a moment: to look at once is in vain */
        }
        f->asked = false;
        n = recv(f->fd, b->data + b->len, b->cap - b->len, 0);
        if (n > 0) {
            b->len += (size_t)n;
            f->n_received += (size_t)n;
            return FLO_OK;
        }
        if (n == 0) {
            return fail(f, FLO_IO, "flotillad closed the connection", 0);
        }
        if (errno == EAGAIN || errno == EWOULDBLOCK) {
            if (!frames_wait(f->fd, POLLIN, deadline)) {
                return FLO_TIMEOUT;
            }
        } else if (errno != EINTR) {
            return fail(f, FLO_IO, "lost the connection to flotillad", errno);
        }
    }
}

/* Open one frame, and read until there is one. */
static int receive_sealed(struct frames *f, int64_t deadline)
{
    for (;;) {
        struct cursor c = cursor_of(f->sealed_in.data, f->sealed_in.len);
        ssize_t n = secure_unwrap(f->secure, &c, f->in.data + f->in.len, f->in.cap - f->in.len);
        int rc;

        buf_consume(&f->sealed_in, f->sealed_in.len - c.n);
        if (n != 0) {
            f->in.len += n > 0 ? (size_t)n : 0;
            return n > 0 ? FLO_OK : fail(f, FLO_IO, "the encrypted connection was tampered with", 0);
        }
        if (buf_reserve(&f->sealed_in, SECURE_FRAME_BYTES) != FLO_OK) {
            return fail(f, FLO_NOMEM, "out of memory", 0);
        }
        rc = receive(f, &f->sealed_in, deadline);
        if (rc != FLO_OK) {
            return rc;
        }
    }
}

/* Have more in `in`, behind what was not handed out: FLO_OK (something), FLO_TIMEOUT, FLO_IO,
 * FLO_NOMEM. */
static int fill(struct frames *f, int64_t deadline)
{
    if (f->at > 0) { /* once per read, not per message: there may be many */
        buf_consume(&f->in, f->at);
        f->at = 0;
    }
    if (f->in.len == f->in.cap && buf_reserve(&f->in, 4096) != FLO_OK) {
        return fail(f, FLO_NOMEM, "out of memory", 0);
    }
    return f->secure != NULL ? receive_sealed(f, deadline) : receive(f, &f->in, deadline);
}

int frames_read(struct frames *f, size_t n, const uint8_t **bytes,
                int64_t deadline)
{
    int rc = FLO_OK;

    discard(f);
    while (rc == FLO_OK && f->in.len - f->at < n) {
        rc = fill(f, deadline);
    }
    if (rc == FLO_OK) {
        f->used = n;
        *bytes = f->in.data + f->at;
    }
    return rc;
}

/* ---- Messages ------------------------------------------------------------ */

int frames_send(struct frames *f, const struct wire_msg *m)
{
    int rc;

    if (!frames_usable(f)) {
        return fail(f, FLO_IO, "not connected to flotillad", 0);
    }
    f->out.len = 0;
    rc = wire_encode(&f->out, m);
    if (rc != FLO_OK) {
        return fail(f, rc, "cannot encode a request", 0);
    }
    if (f->version != 0) {
        wire_set_version(f->out.data, f->version);
    }
    rc = frames_write(f, f->out.data, f->out.len);
    f->asked = rc == FLO_OK;
    if (rc != FLO_OK) {
        frames_drop(f);
    }
    return rc;
}

/* The message that is there already, if it is whole: FLO_OK with *got. */
static int take(struct frames *f, struct wire_msg *m, bool *got)
{
    size_t consumed = 0;
    int rc;

    discard(f);
    *got = false;
    if (f->in.len == f->at) {
        return FLO_OK;
    }
    rc = wire_decode(f->in.data + f->at, f->in.len - f->at, m, &consumed);
    if (rc != FLO_OK) {
        return fail(f, rc, "flotillad speaks another protocol", 0);
    }
    f->used = consumed;
    *got = consumed > 0;
    return FLO_OK;
}

int frames_next(struct frames *f, struct wire_msg *m, int64_t deadline)
{
    bool got = false;
    int rc;

    if (!frames_usable(f)) {
        return fail(f, FLO_IO, "not connected to flotillad", 0);
    }
    do {
        rc = take(f, m, &got);
        if (rc == FLO_OK && !got) {
            rc = fill(f, deadline);
        }
    } while (rc == FLO_OK && !got);
    if (rc != FLO_OK && rc != FLO_TIMEOUT) {
        frames_drop(f);
    }
    return rc;
}
