/* Many requests to an archive at once, because each takes a round trip; see archive_reader.h. */
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "cli/backup/archive_reader.h"
#include "cli/base/progress.h"

#define THREADS 32
#define AHEAD 64                 /* jobs that have begun and are not done */
#define AHEAD_BYTES (128u << 20) /* of these; a larger job runs alone */

struct pool
{
    const struct archive_reader *reader;
    const struct archive_jobs *jobs;
    pthread_mutex_t lock; /* of all below */
    pthread_cond_t has_room, has_result;
    size_t n_begun, n_done;
    uint64_t bytes;
    struct result
    {
        bool is_there;
        int rc;
        char why[MOMENT_WHY_BYTES];
    } results[AHEAD];
};

static uint64_t bytes_of(const struct pool *p, size_t i)
{
    return p->jobs->bytes != NULL ? p->jobs->bytes(p->jobs->data, i) : 0;
}

static void *work(void *arg)
{
    struct pool *p = arg;
    struct store s;

    store_init(&s, &p->reader->store.url, &p->reader->keys, p->reader->store.temporary);
    s.identities = &p->reader->identities;
    pthread_mutex_lock(&p->lock);
    while (p->n_begun < p->jobs->n) {
        size_t i = p->n_begun;
        struct result *result = &p->results[i % AHEAD];

        if (i > p->n_done && (i - p->n_done == AHEAD || p->bytes + bytes_of(p, i) > AHEAD_BYTES)) {
            pthread_cond_wait(&p->has_room, &p->lock);
            continue;
        }
        p->bytes += bytes_of(p, p->n_begun++);
        pthread_cond_signal(&p->has_room); /* there may be more */
        pthread_mutex_unlock(&p->lock);
        result->rc = p->jobs->run(p->jobs->data, i, &s);
        memcpy(result->why, s.why, sizeof s.why);
        pthread_mutex_lock(&p->lock);
        result->is_there = true;
        pthread_cond_signal(&p->has_result);
    }
    pthread_cond_broadcast(&p->has_room);
    pthread_mutex_unlock(&p->lock);
    s.methods->close(&s);
    return NULL;
}

static void finish(struct pool *p, size_t i, struct progress *progress)
{
    struct result *result = &p->results[i % AHEAD];

    progress_databases(progress, i, p->jobs->n);
    pthread_mutex_lock(&p->lock);
    while (!result->is_there) {
        pthread_cond_wait(&p->has_result, &p->lock);
    }
    pthread_mutex_unlock(&p->lock);
    p->jobs->done(p->jobs->data, i, result->rc, result->why);
    pthread_mutex_lock(&p->lock);
    result->is_there = false;
    p->bytes -= bytes_of(p, p->n_done++);
    pthread_cond_signal(&p->has_room);
    pthread_mutex_unlock(&p->lock);
}

void archive_run_jobs(const struct archive_reader *r, const struct archive_jobs *jobs)
{
    struct pool p = {.reader = r,
                     .jobs = jobs,
                     .lock = PTHREAD_MUTEX_INITIALIZER,
                     .has_room = PTHREAD_COND_INITIALIZER,
                     .has_result = PTHREAD_COND_INITIALIZER};
    pthread_t threads[THREADS];
    struct progress progress;
    size_t n = 0;

    while (n < THREADS && n < jobs->n && pthread_create(&threads[n], NULL, work, &p) == 0) {
        n++;
    }
    if (n == 0 && jobs->n > 0) {
        complain("cannot start a thread: check this user's process limit (ulimit -u)");
        exit(CLI_REFUSED);
    }
    progress_begin(&progress, jobs->what);
    for (size_t i = 0; i < jobs->n; i++) {
        finish(&p, i, &progress);
    }
    progress_end(&progress);
    while (n > 0) {
        pthread_join(threads[--n], NULL);
    }
}
