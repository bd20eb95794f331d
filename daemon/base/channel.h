/* Bytes to and from another process, over a socket of libuv's: as they are, or sealed, so
 * that nobody between the two can read or change them.
 *
 * Who uses a channel need not know which. What seals (struct seal) is TLS between nodes
 * (daemon/transport/tls.h), and a key with guests (daemon/transport/guest_seal.h); it may exchange
 * messages of its own before the first byte, which the channel carries.
 *
 * Loop thread only. */
#ifndef FLOTILLA_CHANNEL_H
#define FLOTILLA_CHANNEL_H

#include <sys/types.h>
#include <uv.h>

#include "lib/base/buf.h"

struct seal
{
    /* Append to out what stands for these bytes on the wire. */
    int (*wrap)(void *state, const uv_buf_t *bufs, unsigned n, struct buf *out);
    /* Take from in, and put at most n bytes of what it stands for at plain: their number; 0:
     * more has to come; below 0: an enum flo_error, negative. What has to be answered goes to
     * out. */
    ssize_t (*unwrap)(void *state, struct cursor *in, void *plain, size_t n, struct buf *out);
    void (*free)(void *state);
};

struct channel
{
    void *data; /* the user's */
    uv_loop_t *loop;
    uint64_t heard_at; /* uv_now() when a byte last came, even of a sealed record that is incomplete */
    /* The rest is channel.c's. */
    uv_stream_t *stream; /* owned */
    const struct seal *seal; /* NULL: as they are */
    void *state;             /* its; owned */
    struct buf in, out;      /* sealed: came, and is to go */
    size_t in_used;          /* opened already */
    uv_timer_t again;        /* sealed: what is in `in` already is handed out, too */
    unsigned open_handles;
    void (*alloc)(struct channel *ch, uv_buf_t *buf);
    void (*read)(struct channel *ch, ssize_t n);
    void (*closed)(struct channel *ch);
    bool closing;
};

/* Takes over a connected stream, which is malloc'd; also when it fails: NULL, no memory. */
struct channel *channel_new(uv_stream_t *stream);

/* From now on everything is sealed. state is the channel's. What was read of it by now, n
 * bytes at first, comes before what the socket has. FLO_OK, FLO_NOMEM. */
int channel_seal(struct channel *ch, const struct seal *seal, void *state, const void *first,
                 size_t n);

/* Call read with what comes, each time after alloc has said where to put it. n below 0: the
 * end, as libuv names it; a seal that was broken is UV_EPROTO. Never from within. */
void channel_read(struct channel *ch, void (*alloc)(struct channel *ch, uv_buf_t *buf),
                  void (*read)(struct channel *ch, ssize_t n));
void channel_pause(struct channel *ch);

/* Send. FLO_OK: the kernel has all of it. FLO_BUSY: done follows, and w and the bytes have to
 * stay until then. Anything else: the channel is of no more use. bufs are changed. */
struct channel_write
{
    void *data; /* the user's */
    void (*done)(struct channel_write *w, int status); /* 0, or libuv's error */
    uv_write_t req;
    uint8_t *sealed; /* owned */
};
int channel_write(struct channel *ch, struct channel_write *w, uv_buf_t *bufs, unsigned n);

/* Send a few bytes, which need not stay. */
int channel_send(struct channel *ch, const void *bytes, size_t n);

/* The bytes that the kernel has taken and not yet sent; 0 unless it is TCP. */
size_t channel_unsent(const struct channel *ch);

/* True if TCP has timed out twice in a row. A thin link does not cause that, nor does a peer that
 * does not read. */
bool channel_is_stuck(const struct channel *ch);

/* True if the other machine has sent acknowledgements but no data in the last ms. Its kernel does
 * that for a process that does not run. */
bool channel_is_mute(const struct channel *ch, unsigned ms);

/* The round trip as TCP measures it, without the time that either process takes; < 0: unknown. */
double channel_round_trip_ms(const struct channel *ch);

/* Keeps the kernel from sending what is left after channel_close. */
void channel_discard_unsent(struct channel *ch);

/* closed (may be NULL) is called once, later; the channel is gone after it. */
void channel_close(struct channel *ch, void (*closed)(struct channel *ch));

#endif
