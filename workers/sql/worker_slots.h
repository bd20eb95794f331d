/* What the parts of a worker process share.
 *
 *   worker.c        how the process starts
 *   worker_serve.c  its threads for SQL; workers/kv/ has those for the key-value API
 *   worker_slots.c  frames in and out, and ending what takes too long */
#ifndef FLOTILLA_SQL_WORKER_SLOTS_H
#define FLOTILLA_SQL_WORKER_SLOTS_H

#include "workers/sql/slot.h"

#define SQL_INTERRUPT_MS 50 /* between two looks, while there may be something to interrupt */

struct slot
{
    struct worker_process *w;
    struct sql_slot sql;
    pthread_t thread;
    pthread_cond_t news;
    struct buf frame; /* the request, until it is answered; else empty */
    int64_t given_up_at; /* the main thread's: since when it interrupts; 0: it does not */
};

struct worker_process
{
    pthread_mutex_t lock; /* of frames, leaving, state */
    pthread_mutex_t out;  /* of writing */
    pthread_mutex_t in;   /* of reading, and of what was read */
    struct buf unread;
    atomic_bool stopping;
    bool leaving;
    bool any; /* SQL for any database, instead of the key-value API */
    int told; /* STATE: -1 nothing yet, 0, 1 */
    int nice; /* as it was started */
    unsigned n_slots;
    struct slot slots[KV_TABLE_SLOTS];
};

/* Serve SQL until the daemon closes its end, and then end the process. */
[[noreturn]] void sql_worker_serve(struct worker_process *w);

/* Prepare w->n_slots slots; and give each a thread, which gets its struct slot. */
void sql_slots_init(struct worker_process *w, const char *path, uint32_t node);
void sql_slots_start(struct worker_process *w, void *(*thread)(void *slot));

/* Take the frames that come within so many ms (-1: whenever), and put each request into its slot.
 * False: the stream has ended. */
bool sql_slots_receive(struct worker_process *w, int ms);

/* Has it a request? Do that, and answer it. */
bool sql_slot_is_busy(struct slot *s);
void sql_slot_serve(struct slot *s);

/* Interrupt what is to be given up, and answer for a statement that is stuck. Returns how long to
 * wait until the next look: an interrupt that comes between two statements is lost. */
int sql_slots_interrupt(struct worker_process *w);

/* Send STATE: once per change, and nothing after it was ready. */
void sql_slots_tell_state(struct worker_process *w, bool ready, const char *why);

#endif
