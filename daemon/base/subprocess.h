/* A process that the daemon starts and talks to over a socket. Its own first steps are in lib/base/child.h.
 * The owner ends its use with subprocess_release or subprocess_close, in a callback or not, and gets no
 * callback after that. Loop thread only. */
#ifndef FLOTILLA_SUBPROCESS_H
#define FLOTILLA_SUBPROCESS_H

#include <uv.h>

#include "lib/base/buf.h"

struct subprocess_kind
{
    int fd;                       /* its end of the socket: 0 or 3 */
    size_t input_max;             /* more unconsumed bytes break the stream, with UV_ENOBUFS */
    void (*on_input)(void *data); /* `in` has grown; may be NULL */
    void (*on_broken)(void *data, int status);        /* the stream has ended, or a send has failed */
    void (*on_end)(void *data, int code, int signal); /* it was reaped; may be NULL */
};

struct subprocess
{
    const struct subprocess_kind *kind;
    void *data;
    uv_process_t process;
    uv_pipe_t pipe;
    struct buf in;      /* the owner consumes it */
    unsigned n_handles; /* not closed yet */
    bool has_ended;     /* its number may be another's now */
    bool is_released;
};

/* The daemon's pid is added to args, which end with NULL. Returns libuv's code, and sets *out only if that is 0. */
int subprocess_start(struct subprocess **out, uv_loop_t *loop, const struct subprocess_kind *kind,
                     const char *program, const char *const *args, void *data);

/* Pause or resume reading, which is on at first. While it is paused, the socket fills up and the process waits. */
void subprocess_read(struct subprocess *p, bool is_wanted);

/* Takes the buffer. May call on_broken before it returns. */
void subprocess_send(struct subprocess *p, struct buf *bytes);

/* hang_up closes the socket, and kill sends SIGKILL. After either, on_end is called when the process has ended. */
void subprocess_hang_up(struct subprocess *p);
void subprocess_kill(struct subprocess *p);

/* Kill it; it is freed when it has been reaped. */
void subprocess_release(struct subprocess *p);

/* Kill and free it without waiting, because even SIGKILL does not end a process that waits for a dead mount.
 * Nothing reaps it, so this is for one that has ended, or for a daemon that is about to exit. */
void subprocess_close(struct subprocess *p);
void subprocess_close_released(uv_loop_t *loop);

#endif
