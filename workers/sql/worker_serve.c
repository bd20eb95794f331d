/* A worker for SQL. It opens the database that a request names, and closes it when no other comes
 * for REST_MS.
 *
 * It has one slot, so a statement that is stuck can be ended with the process. That slot's thread
 * reads its requests itself, as waking a second thread takes longer than most reads; the main
 * thread looks only now and then. */
#include "workers/sql/worker_slots.h"

#include <unistd.h>

#include "workers/sql/engine.h"

#define REST_MS 1000 /* then a database that is not asked for may go to sleep */

/* Its connection ends with the process, which rolls back what is open. */
static void receive_or_exit(struct worker_process *w, int ms)
{
    if (!sql_slots_receive(w, ms)) {
        _exit(0);
    }
}

static void *slot_main(void *arg)
{
    struct slot *s = arg;
    struct worker_process *w = s->w;

    for (;;) {
        int64_t rest_at = uptime_ms() + REST_MS;

        pthread_mutex_lock(&w->in);
        while (!sql_slot_is_busy(s)) {
            bool may_rest = s->sql.db != NULL && !s->sql.stream.is_kept;

            if (may_rest && uptime_ms() >= rest_at) {
                sql_disconnect(&s->sql);
            } else {
                receive_or_exit(w, may_rest ? sql_left_ms(rest_at) : -1);
            }
        }
        pthread_mutex_unlock(&w->in);
        sql_slot_serve(s);
    }
    return NULL;
}

/* While the slot waits for a request it holds `in`, so an idle process never wakes. */
void sql_worker_serve(struct worker_process *w)
{
    sql_slots_start(w, slot_main);
    sql_slots_tell_state(w, true, "");
    for (;;) {
        sleep_ms(SQL_INTERRUPT_MS);
        pthread_mutex_lock(&w->in);
        receive_or_exit(w, 0);
        sql_slots_interrupt(w);
        pthread_mutex_unlock(&w->in);
    }
}
