/* daemon/base/worker.h without threads: a job is a coroutine of its daemon, so it
 * may sleep (lib/ does, waiting for others) and be cut off at a disk access,
 * while the loop and the other workers go on. In order per worker; completions
 * come back to the loop later, in order; idle is what it is in worker.c: no job
 * queued, running or undelivered. */
#include "daemon/base/worker.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "tests/sim/sim.h"

static struct proc *proc_of(const struct worker *w)
{
    return w->loop->data;
}

static void push(struct job **head, struct job **tail, struct job *job)
{
    job->next = NULL;
    if (*tail != NULL) {
        (*tail)->next = job;
    } else {
        *head = job;
    }
    *tail = job;
}

static struct job *pop(struct job **head, struct job **tail)
{
    struct job *job = *head;

    *head = job->next;
    if (*head == NULL) {
        *tail = NULL;
    }
    return job;
}

static bool idle(const struct worker *w)
{
    return w->todo_head == NULL && w->done_head == NULL && !w->running_job;
}

static void closed(void *arg, uint64_t number)
{
    struct worker *w = arg;

    (void)number;
    w->close_cb(w);
}

static void maybe_close(struct worker *w)
{
    if (w->stopping && !w->quit && idle(w)) {
        w->quit = true;
        at(proc_of(w), 20, closed, w, 0);
    }
}

static void deliver(void *arg, uint64_t number)
{
    struct worker *w = arg;
    struct job *job = pop(&w->done_head, &w->done_tail);

    (void)number;
    job->done(job);
    maybe_close(w);
}

/* The worker's thread: lives while there is something to do. */
static void thread_main(void *arg)
{
    struct worker *w = arg;

    while (w->todo_head != NULL) {
        struct job *job = pop(&w->todo_head, &w->todo_tail);
        sick_disk_access(ACCESS_READ);
        if (sim.now < nodes[sim.cur->node].slow_jobs_until) {
            coro_sleep(rnd_between(30000, 100000));
        }
        w->n_jobs++;
        job->run(job);
        push(&w->done_head, &w->done_tail, job);
        /* The next one starts later, so completions keep their order. */
        at(proc_of(w), 1, deliver, w, 0);
        coro_sleep(rnd_between(2, 100));
    }
    w->running_job = false;
    maybe_close(w);
}

static void start(struct worker *w)
{
    if (!w->running_job && w->todo_head != NULL) {
        w->running_job = true;
        coro_start(proc_of(w), rnd_between(5, chance(20) ? 30000 : 200),
                   thread_main, w);
    }
}

int worker_start(struct worker *w, uv_loop_t *loop, const char *name)
{
    void *data = w->data;

    memset(w, 0, sizeof *w);
    w->data = data;
    w->loop = loop;
    (void)name;
    return FLO_OK;
}

bool worker_idle(struct worker *w)
{
    return idle(w);
}

uint64_t worker_progress(struct worker *w)
{
    return w->n_jobs;
}

int worker_start_pooled(struct worker *w, uv_loop_t *loop, const char *name, struct pool **pool)
{
    (void)pool;
    return worker_start(w, loop, name);
}

void worker_post(struct worker *w, struct job *job)
{
    assert(job->run != NULL && job->done != NULL && !w->quit);
    push(&w->todo_head, &w->todo_tail, job);
    start(w);
}

static void run_here(struct worker *w, struct job *job)
{
    bool outer = w->delivering_inline;

    w->delivering_inline = false;
    job->run(job);
    w->delivering_inline = true;
    job->done(job);
    w->delivering_inline = outer;
}

void worker_run_or_post(struct worker *w, struct job *job)
{
    bool nested = w->delivering_inline && w->todo_head == NULL;

    if (!nested && !idle(w)) {
        worker_post(w, job);
        return;
    }
    w->running_job = true;
    run_here(w, job);
    if (!nested) {
        w->running_job = false;
        start(w);
        maybe_close(w);
    }
}

void worker_close(struct worker *w, void (*cb)(struct worker *w))
{
    assert(!w->stopping);
    w->close_cb = cb;
    w->stopping = true;
    maybe_close(w);
}
