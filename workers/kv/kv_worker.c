/* The worker of the key-value API.
 *
 *   main thread    reads frames, and puts each request into its slot
 *   slot threads   one connection each: take the request, do it, write the answer
 *
 * Each slot opens its connection when the process starts. The first one that writes makes the
 * table, and STATE tells how that went. */
#include "workers/sql/worker_slots.h"

#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "workers/kv/kv_table.h"

#define OPEN_MS 1000      /* one attempt to open while idle */
#define OPEN_PAUSE_MS 200 /* between two of them */

static void wait_for_news(struct slot *s, int ms)
{
    struct timespec until = uptime_after((uint64_t)ms);

    pthread_cond_clockwait(&s->news, &s->w->lock, CLOCK_MONOTONIC, &until);
}

/* Those that write know whether the table can be used. */
static void report(struct slot *s)
{
    if (sql_class_of_slot(s->sql.slot) == SQL_WRITE && !atomic_load(&s->w->stopping)) {
        sql_slots_tell_state(s->w, s->sql.db != NULL, s->sql.error.text);
    }
}

/* Without a request: have the connection, and then wait for one. */
static void idle(struct slot *s)
{
    struct worker_process *w = s->w;
    int rc;

    if (s->sql.db != NULL) {
        pthread_cond_wait(&s->news, &w->lock);
        return;
    }
    pthread_mutex_unlock(&w->lock);
    rc = kv_table_open(&s->sql, uptime_ms() + OPEN_MS);
    report(s);
    pthread_mutex_lock(&w->lock);
    if (rc != FLO_OK && s->frame.len == 0 && !w->leaving) {
        wait_for_news(s, OPEN_PAUSE_MS);
    }
}

static void *slot_main(void *arg)
{
    struct slot *s = arg;
    struct worker_process *w = s->w;

    pthread_mutex_lock(&w->lock);
    while (!w->leaving) {
        if (s->frame.len == 0) {
            idle(s);
            continue;
        }
        pthread_mutex_unlock(&w->lock);
        sql_slot_serve(s);
        report(s);
        pthread_mutex_lock(&w->lock);
    }
    pthread_mutex_unlock(&w->lock);
    return NULL;
}

/* Threads that are in the middle of something end with the process, which for
 * what they write is the same as being killed. */
static void stop_slots(struct worker_process *w)
{
    pthread_mutex_lock(&w->lock);
    w->leaving = true;
    for (unsigned i = 0; i < w->n_slots; i++) {
        if (w->slots[i].frame.len > 0 || w->slots[i].sql.db == NULL) {
            _exit(0);
        }
        pthread_cond_signal(&w->slots[i].news);
    }
    pthread_mutex_unlock(&w->lock);
    for (unsigned i = 0; i < w->n_slots; i++) {
        pthread_join(w->slots[i].thread, NULL);
        sql_slot_close(&w->slots[i].sql);
        buf_close(&w->slots[i].frame);
    }
}

void kv_worker_serve(struct worker_process *w)
{
    for (unsigned i = 0; i < w->n_slots; i++) {
        w->slots[i].sql.run_table = kv_table_run;
    }
    sql_slots_start(w, slot_main);
    while (sql_slots_receive(w, sql_slots_interrupt(w))) {
    }
    buf_close(&w->unread);
    stop_slots(w);
}
