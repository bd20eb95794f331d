/* Workers without a thread; see fake_worker.h. */
#include "tests/unit/fake_worker.h"

#include <assert.h>
#include <stddef.h>

#include "lib/base/error.h"

static void push(struct job **head, struct job **tail, struct job *job)
{
    job->next = NULL;
    if (*head != NULL) {
        (*tail)->next = job;
    } else {
        *head = job;
    }
    *tail = job;
}

static struct job *pop(struct job **head)
{
    struct job *job = *head;

    if (job != NULL) {
        *head = job->next;
    }
    return job;
}

int worker_start(struct worker *k, uv_loop_t *loop, const char *name)
{
    (void)name;
    *k = (struct worker){.loop = loop};
    return FLO_OK;
}

int worker_start_pooled(struct worker *k, uv_loop_t *loop, const char *name, struct pool **pool)
{
    (void)pool;
    return worker_start(k, loop, name);
}

void worker_post(struct worker *k, struct job *job)
{
    assert(job->run != NULL && job->done != NULL);
    push(&k->todo_head, &k->todo_tail, job);
}

void worker_run_or_post(struct worker *k, struct job *job)
{
    worker_post(k, job);
}

bool worker_idle(struct worker *k)
{
    return k->todo_head == NULL && k->done_head == NULL;
}

uint64_t worker_progress(struct worker *k)
{
    return k->n_jobs;
}

void worker_close(struct worker *k, void (*cb)(struct worker *k))
{
    k->close_cb = cb;
}

bool fake_worker_run(struct worker *k)
{
    struct job *job = pop(&k->todo_head);

    if (job != NULL) {
        k->n_jobs++;
        job->run(job);
        push(&k->done_head, &k->done_tail, job);
    }
    return job != NULL;
}

bool fake_worker_end(struct worker *k)
{
    struct job *job = pop(&k->done_head);

    if (job != NULL) {
        job->done(job);
    }
    return job != NULL;
}
