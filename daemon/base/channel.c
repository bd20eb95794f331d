/* Bytes to and from another process; see channel.h.
 *
 *  - as they are: libuv reads into the user's memory, and writes from it
 *  - sealed: what comes is collected, opened, and handed out piece by piece; what goes is
 *    sealed into a buffer, of which the kernel takes all, as a rule, at once */
#include "daemon/base/channel.h"

#include <assert.h>
#include <linux/sockios.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>

#include "lib/base/error.h"
#include "lib/wire/frames.h"

#define READ_BYTES (64u << 10)
#define SEALED_MAX (256u << 20) /* of one write; its user has a limit of its own */
#define KEPT_BYTES (256u << 10) /* a larger buffer is given back */

/* ---- The end ---------------------------------------------------------------------------- */

static void handle_closed(uv_handle_t *handle)
{
    struct channel *ch = handle->data;

    if (--ch->open_handles > 0) {
        return;
    }
    if (ch->seal != NULL) {
        ch->seal->free(ch->state);
    }
    if (ch->closed != NULL) {
        ch->closed(ch);
    }
    buf_close(&ch->in);
    buf_close(&ch->out);
    free(ch->stream);
    free(ch);
}

void channel_close(struct channel *ch, void (*closed)(struct channel *ch))
{
    assert(!ch->closing);
    ch->closing = true;
    ch->closed = closed;
    uv_close((uv_handle_t *)ch->stream, handle_closed);
    if (ch->seal != NULL) {
        uv_close((uv_handle_t *)&ch->again, handle_closed);
    }
}

/* ---- Sending ------------------------------------------------------------------------------ */

/* Returns the first buffer of which something is left. */
static unsigned write_now(struct channel *ch, uv_buf_t *bufs, unsigned n)
{
    int sent = uv_try_write(ch->stream, bufs, n);
    size_t done = sent > 0 ? (size_t)sent : 0;
    unsigned i = 0;

    while (i < n && done >= bufs[i].len) {
        done -= bufs[i++].len;
    }
    if (i < n) {
        bufs[i].base += done;
        bufs[i].len -= done;
    }
    return i;
}

static void written(uv_write_t *req, int status)
{
    struct channel_write *w = req->data;

    free(w->sealed);
    w->done(w, status);
}

int channel_write(struct channel *ch, struct channel_write *w, uv_buf_t *bufs, unsigned n)
{
    uv_buf_t sealed;
    unsigned first;

    w->sealed = NULL;
    if (ch->seal != NULL) {
        int rc = ch->seal->wrap(ch->state, bufs, n, &ch->out);

        if (rc != FLO_OK) {
            return rc;
        }
        sealed = uv_buf_init((char *)ch->out.data, (unsigned)ch->out.len);
        bufs = &sealed;
        n = sealed.len > 0 ? 1 : 0;
    }
    first = write_now(ch, bufs, n);
    if (first < n && ch->seal != NULL) {
        w->sealed = buf_detach(&ch->out);
    }
    ch->out.len = 0;
    if (ch->out.cap > KEPT_BYTES) {
        buf_close(&ch->out);
    }
    if (first == n) {
        return FLO_OK;
    }
    w->req.data = w;
    if (uv_write(&w->req, ch->stream, bufs + first, n - first, written) != 0) {
        free(w->sealed);
        return FLO_IO;
    }
    return FLO_BUSY;
}

struct copied
{
    struct channel_write write;
    uint8_t bytes[];
};

static void copied_written(struct channel_write *w, int status)
{
    (void)status; /* what is read from the channel tells of its end */
    free(w->data);
}

int channel_send(struct channel *ch, const void *bytes, size_t n)
{
    struct copied *c = malloc(sizeof *c + n);
    uv_buf_t buf;
    int rc;

    if (c == NULL) {
        return FLO_NOMEM;
    }
    memcpy(c->bytes, bytes, n);
    c->write.data = c;
    c->write.done = copied_written;
    buf = uv_buf_init((char *)c->bytes, (unsigned)n);
    rc = channel_write(ch, &c->write, &buf, 1);
    if (rc != FLO_BUSY) {
        free(c);
    }
    return rc == FLO_BUSY ? FLO_OK : rc;
}

/* ---- What the kernel has yet to deliver ----------------------------------------------------- */

static int socket_of(const struct channel *ch)
{
    uv_os_fd_t fd;

    return uv_fileno((const uv_handle_t *)ch->stream, &fd) == 0 ? fd : -1;
}

size_t channel_unsent(const struct channel *ch)
{
    int n = 0;

    return ioctl(socket_of(ch), SIOCOUTQNSD, &n) == 0 ? (size_t)n : 0;
}

static bool ask_tcp(const struct channel *ch, struct tcp_info *info)
{
    socklen_t n = sizeof *info;

    return getsockopt(socket_of(ch), IPPROTO_TCP, TCP_INFO, info, &n) == 0;
}

bool channel_is_stuck(const struct channel *ch)
{
    struct tcp_info info;

    return ask_tcp(ch, &info) && info.tcpi_retransmits >= 2;
}

bool channel_is_mute(const struct channel *ch, unsigned ms)
{
    struct tcp_info info;

    return ask_tcp(ch, &info) && info.tcpi_last_ack_recv <= ms && info.tcpi_last_data_recv > ms;
}

double channel_round_trip_ms(const struct channel *ch)
{
    return frames_round_trip_ms(socket_of(ch));
}

void channel_discard_unsent(struct channel *ch)
{
    struct linger none = {.l_onoff = 1, .l_linger = 0};

    (void)setsockopt(socket_of(ch), SOL_SOCKET, SO_LINGER, &none, sizeof none);
}

/* ---- Receiving ------------------------------------------------------------------------------ */

static void on_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *buf)
{
    struct channel *ch = handle->data;

    (void)suggested;
    if (ch->seal == NULL) {
        ch->alloc(ch, buf);
    } else if (buf_reserve(&ch->in, READ_BYTES) == FLO_OK) {
        *buf = uv_buf_init((char *)ch->in.data + ch->in.len, (unsigned)(ch->in.cap - ch->in.len));
    } else {
        *buf = uv_buf_init(NULL, 0); /* libuv reports UV_ENOBUFS */
    }
}

/* What the seal itself has to say is in `out` already. */
static int answer(struct channel *ch)
{
    struct copied *c;

    if (ch->out.len == 0) {
        return FLO_OK;
    }
    c = calloc(1, sizeof *c);
    if (c == NULL) {
        return FLO_NOMEM;
    }
    c->write.data = c;
    c->write.done = copied_written;
    if (channel_write(ch, &c->write, NULL, 0) != FLO_BUSY) {
        free(c);
    }
    return FLO_OK;
}

/* Open what has come; false: nothing is left to do. */
static bool open_some(struct channel *ch)
{
    struct cursor in = cursor_of(ch->in.data + ch->in_used, ch->in.len - ch->in_used);
    uv_buf_t to = uv_buf_init(NULL, 0);
    ssize_t n;

    ch->alloc(ch, &to);
    if (to.base == NULL || to.len == 0) {
        ch->read(ch, UV_ENOBUFS);
        return false;
    }
    n = ch->seal->unwrap(ch->state, &in, to.base, to.len, &ch->out);
    ch->in_used = ch->in.len - in.n;
    if (answer(ch) != FLO_OK) {
        n = -FLO_NOMEM;
    }
    if (n != 0) {
        ch->read(ch, n > 0 ? n : UV_EPROTO);
    }
    return n > 0;
}

static void open_all(struct channel *ch)
{
    while (!ch->closing && ch->read != NULL && open_some(ch)) {
    }
    buf_consume(&ch->in, ch->in_used);
    ch->in_used = 0;
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf)
{
    struct channel *ch = stream->data;

    (void)buf;
    if (n > 0) {
        ch->heard_at = uv_now(ch->loop);
    }
    if (n < 0 || ch->seal == NULL) {
        ch->read(ch, n);
        return;
    }
    ch->in.len += (size_t)n;
    open_all(ch);
}

static void on_again(uv_timer_t *timer)
{
    open_all(timer->data);
}

void channel_read(struct channel *ch, void (*alloc)(struct channel *ch, uv_buf_t *buf),
                  void (*read)(struct channel *ch, ssize_t n))
{
    ch->alloc = alloc;
    ch->read = read;
    uv_read_start(ch->stream, on_alloc, on_read);
    if (ch->seal != NULL) {
        uv_timer_start(&ch->again, on_again, 0, 0);
    }
}

void channel_pause(struct channel *ch)
{
    uv_read_stop(ch->stream);
    ch->read = NULL;
    if (ch->seal != NULL) {
        uv_timer_stop(&ch->again);
    }
}

/* ---- The beginning ---------------------------------------------------------------------------- */

struct channel *channel_new(uv_stream_t *stream)
{
    struct channel *ch = calloc(1, sizeof *ch);

    if (ch == NULL) {
        uv_close((uv_handle_t *)stream, (uv_close_cb)free);
        return NULL;
    }
    ch->stream = stream;
    ch->loop = stream->loop;
    ch->heard_at = uv_now(ch->loop);
    ch->open_handles = 1;
    stream->data = ch;
    return ch;
}

int channel_seal(struct channel *ch, const struct seal *seal, void *state, const void *first,
                 size_t n)
{
    assert(ch->seal == NULL);
    buf_init(&ch->in, SEALED_MAX);
    buf_init(&ch->out, SEALED_MAX);
    ch->seal = seal;
    ch->state = state;
    uv_timer_init(ch->loop, &ch->again);
    ch->again.data = ch;
    ch->open_handles++;
    return buf_append(&ch->in, first, n);
}
