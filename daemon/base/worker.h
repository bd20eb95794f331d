/* A worker: runs jobs in order, for what must not happen on the event loop. Completions come back
 * to the loop.
 *
 * It has a thread of its own, or shares those of a pool with other workers. These are not libuv's,
 * because jobs may take long, and name lookups wait for that pool. */
#ifndef FLOTILLA_WORKER_H
#define FLOTILLA_WORKER_H

#include <stddef.h>
#include <stdint.h>
#include <time.h>
#include <uv.h>

/* Embed one in the request; it must live until done was called. */
struct job
{
    void (*run)(struct job *job);  /* on the worker's thread */
    void (*done)(struct job *job); /* on the loop's thread; may free the job */
    struct job *next;              /* the worker's */
};

struct pool;

/* A worker's place in one of its pool's queues. */
struct worker_link
{
    struct worker *next;
    bool queued;
};

struct worker
{
    uv_loop_t *loop;
    struct pool *pool;
    struct worker_link links[2];
    struct job *todo_head, *todo_tail;
    struct job *done_head, *done_tail;
    bool stopping;    /* worker_close was called */
    bool quit;        /* and its last job is done */
    bool running_job; /* by a thread, or inline on the loop's thread */
    bool delivering_inline; /* loop's thread: in the done of an inline job */
    uint64_t n_jobs;        /* that have begun */
    clockid_t cpu_clock;    /* of the thread that is running its job; or 0 */
    void (*close_cb)(struct worker *w);
    void *data; /* the user's */
};

/* Start it with a thread of its own. name: at most 15 bytes, shown by ps -L. FLO_NOMEM. */
int worker_start(struct worker *w, uv_loop_t *loop, const char *name);

/* Start it on the threads of *pool. A pool is made for its first worker, and ends with its last:
 * *pool is NULL before and after. It has as many threads as there are jobs to run, up to 64. */
int worker_start_pooled(struct worker *w, uv_loop_t *loop, const char *name, struct pool **pool);

/* Loop thread: append a job. run and done must be set. */
void worker_post(struct worker *w, struct job *job);

/* Loop thread: run the job right here when the worker is idle (nothing queued,
 * running or waiting for its completion), excluding the thread meanwhile, and
 * call done before returning; else post it. Also from within the done of such a
 * job, so that one step can follow the other. For short jobs on a hot path. */
void worker_run_or_post(struct worker *w, struct job *job);

/* Loop thread: is nothing queued, running or waiting for its completion? Then a
 * job posted now keeps no other waiting. */
bool worker_idle(struct worker *w);

/* Loop thread: a value that changes whenever a job begins or uses the processor. A slow disk wakes
 * the job with each request that it completes; under a disk that hangs, the value stays. */
uint64_t worker_progress(struct worker *w);

/* Loop thread: finish all queued jobs, deliver their completions, and call cb on the loop, later. */
void worker_close(struct worker *w, void (*cb)(struct worker *w));

#endif
