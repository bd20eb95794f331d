/* The watchdog: ends a daemon that hangs.
 *
 * A process that is stopped or stuck keeps its locks on the replicas, so that no
 * client can stand in for it (ext/guest/failover.h), and only the kernel can take them
 * away. It does when the process ends. So a second process listens whether the
 * event loop turns, and kills the daemon when it does not for some seconds: from
 * then on that is a crash, which no application notices.
 *
 *   daemon's loop --- a byte, ten times per limit ---> pipe ---> watchdog
 *
 * It counts its own looks rather than time: a machine that was suspended has done
 * no harm, as both stood still. Nor has a daemon that waits for a processor, however
 * long. Whoever started the daemon starts it again.
 *
 * Limits: the first process of a container cannot be killed from inside. One that
 * waits for a disk is let alone: it goes on when the disk answers. */
#ifndef FLOTILLA_WATCHDOG_H
#define FLOTILLA_WATCHDOG_H

#include <uv.h>

struct watchdog
{
    int fd; /* -1: none; owned */
    pid_t pid; /* 0: it has been reaped */
    const char *program; /* not copied */
    unsigned node, limit_ms;
    uv_timer_t timer;
};

/* Start the process. It watches from watchdog_begin on, and is replaced if it ends. limit_ms 0: none.
 * Returns libuv's code. */
int watchdog_start(struct watchdog *w, const char *program, unsigned node, unsigned limit_ms);

/* The loop turns from now on. The timer does not keep it alive. */
void watchdog_begin(struct watchdog *w, uv_loop_t *loop);

/* The loop has ended: nobody is to be killed any more. */
void watchdog_close(struct watchdog *w);

#endif
