/* A write that nobody waits for: the kernel does it, and tells the event loop (io_submit(2)).
 *
 * One at a time. If it were to wait for anything but the disk, or there is no such thing
 * here, it is for a thread. */
#ifndef FLOTILLA_AIO_H
#define FLOTILLA_AIO_H

#include <linux/aio_abi.h>
#include <uv.h>

struct aio
{
    aio_context_t context; /* 0: not available */
    int event;             /* eventfd(2) */
    uv_poll_t poll;
    struct iocb write;
    uint64_t rests_until; /* uv_hrtime() */
    void *data; /* the user's */
    void (*done)(struct aio *a, int error);
    void (*closed)(struct aio *a);
};

/* done: 0, it is on the disk; EAGAIN: a thread has to do it; any other errno: the disk failed. */
void aio_start(struct aio *a, uv_loop_t *loop, void (*done)(struct aio *a, int error));

/* fd: opened with O_DIRECT; all the rest in whole blocks. The data stays until done, which is
 * called later. False: as for EAGAIN. */
bool aio_write(struct aio *a, int fd, const void *data, size_t n, uint64_t at);

/* When nothing is under way. */
void aio_close(struct aio *a, void (*closed)(struct aio *a));

#endif
