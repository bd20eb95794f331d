/* Workers and their pools; see worker.h. One mutex guards a pool and all of its workers.
 *
 * - worker_post appends to the worker's todo list. Unless one of its jobs is running, the worker
 *   joins the pool's READY queue, and a thread is woken or started.
 * - A thread takes the first worker, and runs its first job without the lock. The job goes to the
 *   done list, the worker to the NEWS queue, and the loop is poked (uv_async_send).
 * - On the loop, on_async pops completions one by one and calls done.
 * - worker_run_or_post on an idle worker skips both hops: it takes the place of a thread
 *   (running_job) and runs the job on the loop's thread.
 *
 * Order: a worker's jobs run in the order they were handed in, and their completions come
 * in that order too, because a job only runs inline when no other is queued,
 * running or undelivered. A run_or_post from within an inline job's done runs
 * inline in turn, on the same stack: for chains of a few jobs.
 *
 * Threads: one stays for as long as the pool, so jobs get done when no further one can be started.
 * The others end when they have had nothing to do for a while. */
#include "daemon/base/worker.h"

#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"

#define POOL_THREADS 64 /* a job may wait for a lock, or hash a large database */
#define SPARE_NS 3000000000u

enum { READY, NEWS };

struct queue
{
    struct worker *head, *tail;
    unsigned n;
};

struct pool
{
    uv_mutex_t mutex;
    uv_cond_t cond;
    uv_async_t async;
    struct queue queues[2];
    unsigned n_workers, n_threads, n_busy, threads_max;
    bool quit;
    struct worker *last; /* is told when the pool has ended */
    struct pool **home;  /* or NULL */
    char name[16];
};

/* ---- Lists, under the lock ----------------------------------------------------------------- */

static void push(struct job **head, struct job **tail, struct job *job)
{
    job->next = NULL;
    *(*tail != NULL ? &(*tail)->next : head) = job;
    *tail = job;
}

static struct job *pop(struct job **head, struct job **tail)
{
    struct job *job = *head;

    if (job != NULL) {
        *head = job->next;
        *tail = *head != NULL ? *tail : NULL;
        job->next = NULL;
    }
    return job;
}

static void enqueue(struct worker *w, int which)
{
    struct queue *q = &w->pool->queues[which];

    if (!w->links[which].queued) {
        w->links[which] = (struct worker_link){.queued = true};
        *(q->tail != NULL ? &q->tail->links[which].next : &q->head) = w;
        q->tail = w;
        q->n++;
    }
}

static struct worker *dequeue(struct pool *p, int which)
{
    struct queue *q = &p->queues[which];
    struct worker *w = q->head;

    if (w != NULL) {
        q->head = w->links[which].next;
        q->tail = q->head != NULL ? q->tail : NULL;
        q->n--;
        w->links[which].queued = false;
    }
    return w;
}

static bool idle(const struct worker *w)
{
    return w->todo_head == NULL && w->done_head == NULL && !w->running_job;
}

/* ---- Threads ------------------------------------------------------------------------------- */

/* With the lock. NULL: this thread is to end. */
static struct worker *wait_for_worker(struct pool *p)
{
    bool has_waited = false;

    while (!p->quit && p->queues[READY].head == NULL) {
        if (p->n_threads == 1) {
            uv_cond_wait(&p->cond, &p->mutex);
        } else if (has_waited) {
            return NULL;
        } else {
            has_waited = uv_cond_timedwait(&p->cond, &p->mutex, SPARE_NS) != 0;
        }
    }
    return dequeue(p, READY);
}

static void thread_main(void *arg)
{
    struct pool *p = arg;
    struct worker *w;

    pthread_setname_np(pthread_self(), p->name);
    uv_mutex_lock(&p->mutex);
    while ((w = wait_for_worker(p)) != NULL) {
        struct job *job = pop(&w->todo_head, &w->todo_tail);

        w->running_job = true;
        w->n_jobs++;
        (void)pthread_getcpuclockid(pthread_self(), &w->cpu_clock);
        p->n_busy++;
        uv_mutex_unlock(&p->mutex);
        job->run(job);
        uv_mutex_lock(&p->mutex);
        p->n_busy--;
        w->cpu_clock = 0;
        w->running_job = false;
        push(&w->done_head, &w->done_tail, job);
        enqueue(w, NEWS);
        if (w->todo_head != NULL) {
            enqueue(w, READY);
        }
        uv_async_send(&p->async);
    }
    if (--p->n_threads == 0) {
        uv_async_send(&p->async);
    }
    uv_mutex_unlock(&p->mutex);
}

/* With the lock. */
static bool start_thread(struct pool *p)
{
    uv_thread_t thread;

    if (uv_thread_create(&thread, thread_main, p) != 0) {
        return false;
    }
    pthread_detach(thread);
    p->n_threads++;
    return true;
}

/* Releases the lock, which a thread needs when it wakes. */
static void schedule_and_unlock(struct worker *w)
{
    struct pool *p = w->pool;
    bool is_ready = w->todo_head != NULL && !w->running_job && !w->links[READY].queued;

    if (is_ready) {
        enqueue(w, READY);
    }
    if (is_ready && p->queues[READY].n > p->n_threads - p->n_busy &&
        p->n_threads < p->threads_max) {
        (void)start_thread(p); /* else it waits for one of the others */
    }
    uv_mutex_unlock(&p->mutex);
    if (is_ready) {
        uv_cond_signal(&p->cond);
    }
}

/* ---- On the loop --------------------------------------------------------------------------- */

static void pool_closed(uv_handle_t *handle)
{
    struct pool *p = handle->data;
    struct worker *last = p->last;

    uv_cond_destroy(&p->cond);
    uv_mutex_destroy(&p->mutex);
    free(p);
    if (last != NULL) {
        last->close_cb(last);
    }
}

static void leave_pool(struct worker *w)
{
    struct pool *p = w->pool;

    if (--p->n_workers > 0) {
        w->close_cb(w);
        return;
    }
    if (p->home != NULL) {
        *p->home = NULL;
    }
    uv_mutex_lock(&p->mutex);
    p->last = w;
    p->quit = true;
    uv_cond_broadcast(&p->cond);
    uv_mutex_unlock(&p->mutex);
}

/* Delivers what is there now; what a busy thread adds meanwhile has poked the loop again, so other
 * events get their turn in between. Popping one by one keeps the worker "not idle" while
 * completions are outstanding. Called with the lock, which it releases in between. */
static void deliver(struct worker *w)
{
    struct pool *p = w->pool;
    const struct job *last = w->done_tail;

    for (bool more = last != NULL; more;) {
        struct job *job = pop(&w->done_head, &w->done_tail);

        more = job != last;
        uv_mutex_unlock(&p->mutex);
        job->done(job);
        uv_mutex_lock(&p->mutex);
    }
    if (w->stopping && idle(w) && !w->links[NEWS].queued) {
        w->quit = true;
        uv_mutex_unlock(&p->mutex);
        leave_pool(w);
        uv_mutex_lock(&p->mutex);
    }
}

static void on_async(uv_async_t *async)
{
    struct pool *p = async->data;
    bool has_ended;

    uv_mutex_lock(&p->mutex);
    for (unsigned n = p->queues[NEWS].n; n > 0; n--) {
        deliver(dequeue(p, NEWS));
    }
    has_ended = p->n_threads == 0;
    uv_mutex_unlock(&p->mutex);
    if (has_ended && !uv_is_closing((uv_handle_t *)async)) {
        uv_close((uv_handle_t *)async, pool_closed);
    }
}

static struct pool *pool_new(uv_loop_t *loop, const char *name, struct pool **home)
{
    struct pool *p = calloc(1, sizeof *p);
    bool has_thread;

    if (p == NULL || uv_mutex_init(&p->mutex) != 0) {
        goto err;
    }
    if (uv_cond_init(&p->cond) != 0) {
        goto err_after_mutex;
    }
    if (uv_async_init(loop, &p->async, on_async) != 0) {
        goto err_after_cond;
    }
    p->async.data = p;
    p->home = home;
    p->threads_max = home != NULL ? POOL_THREADS : 1;
    snprintf(p->name, sizeof p->name, "%s", name);
    uv_mutex_lock(&p->mutex);
    has_thread = start_thread(p);
    uv_mutex_unlock(&p->mutex);
    if (!has_thread) {
        uv_close((uv_handle_t *)&p->async, pool_closed);
    }
    return has_thread ? p : NULL;

err_after_cond:
    uv_cond_destroy(&p->cond);
err_after_mutex:
    uv_mutex_destroy(&p->mutex);
err:
    free(p);
    return NULL;
}

int worker_start_pooled(struct worker *w, uv_loop_t *loop, const char *name, struct pool **pool)
{
    struct pool *p = pool != NULL && *pool != NULL ? *pool : pool_new(loop, name, pool);

    if (p == NULL) {
        return FLO_NOMEM;
    }
    if (pool != NULL) {
        *pool = p;
    }
    p->n_workers++;
    *w = (struct worker){.loop = loop, .pool = p, .data = w->data};
    return FLO_OK;
}

int worker_start(struct worker *w, uv_loop_t *loop, const char *name)
{
    return worker_start_pooled(w, loop, name, NULL);
}

bool worker_idle(struct worker *w)
{
    bool is;

    uv_mutex_lock(&w->pool->mutex);
    is = idle(w);
    uv_mutex_unlock(&w->pool->mutex);
    return is;
}

uint64_t worker_progress(struct worker *w)
{
    uint64_t n_jobs;
    clockid_t clock;

    uv_mutex_lock(&w->pool->mutex);
    n_jobs = w->n_jobs;
    clock = w->cpu_clock;
    uv_mutex_unlock(&w->pool->mutex);
    return n_jobs + (clock != 0 ? (uint64_t)clock_ns(clock) : 0);
}

void worker_post(struct worker *w, struct job *job)
{
    assert(job->run != NULL && job->done != NULL && !w->quit);
    uv_mutex_lock(&w->pool->mutex);
    push(&w->todo_head, &w->todo_tail, job);
    schedule_and_unlock(w);
}

static void look_at_soon(struct worker *w)
{
    uv_mutex_lock(&w->pool->mutex);
    enqueue(w, NEWS);
    uv_mutex_unlock(&w->pool->mutex);
    uv_async_send(&w->pool->async);
}

/* The job's done may hand in the next one, which is then run here in turn; the
 * threads stay out until the outermost is through. */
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
    bool here, nested;

    uv_mutex_lock(&w->pool->mutex);
    nested = w->delivering_inline && w->todo_head == NULL;
    here = nested || idle(w);
    w->running_job = w->running_job || here;
    uv_mutex_unlock(&w->pool->mutex);
    if (!here) {
        worker_post(w, job);
        return;
    }

    run_here(w, job);
    if (nested) {
        return; /* the outer one lets the threads go */
    }
    uv_mutex_lock(&w->pool->mutex);
    w->running_job = false;
    schedule_and_unlock(w);
    if (w->stopping) {
        look_at_soon(w);
    }
}

void worker_close(struct worker *w, void (*cb)(struct worker *w))
{
    assert(!w->stopping);
    w->close_cb = cb;
    w->stopping = true;
    look_at_soon(w);
}
