/* One request of the key-value API: JSON in, SQL, JSON out. A write is one transaction:
 *
 *   BEGIN IMMEDIATE           waits for the write lock, up to the deadline
 *   was it done before?       only if a process that was killed had it
 *   INSERT, UPDATE or DELETE
 *   note its number           in kv_state, the row of this node and slot
 *   COMMIT
 *
 * The first attempt is pipelined. If it changes nothing, it is repeated on committed data.
 *
 * The number makes the answer exact after a SIGKILL: the same request is given to the same slot of
 * the next process, marked `again`, before any other, and finds under the write lock whether its
 * number is the last one noted. Each attempt looks again, since the killed process's proposal may
 * arrive until another transaction has taken its place.
 *
 * So may that of a POST which got 504, whose client then looks the id up. If a writer's linearizable
 * GET finds nothing, it therefore moves to a writer's slot, looks again, and commits its number. A
 * transaction commits only directly on the position that it read, so the 404 is final.
 *
 * Limits: KV_KEY_MAX; a page of LIST ends after KV_PAGE_BYTES; an entry that is no UTF-8, or whose
 * JSON has over KV_ENTRY_MAX bytes (both can only be written by SQL), is shown with the value
 * null. */
#ifndef FLOTILLA_KV_TABLE_H
#define FLOTILLA_KV_TABLE_H

#include "workers/sql/engine.h"
#include "workers/kv/kv_entry.h"

/* ---- kv_table.c ---- */

/* Have the connection, and the table, which is made if it is not there. FLO_OK; FLO_BUSY: not by
 * the deadline, or stopping; FLO_IO. k->error says why. */
int kv_table_open(struct sql_slot *k, int64_t deadline);

void kv_table_run(struct sql_slot *k, struct sql_answer *a);

/* ---- kv_read.c ---- */

/* The entry with this id, or *entry NULL. */
int kv_find_entry(struct sql_slot *k, const char *id, json_t **entry);

/* Takes the reference to entry. */
int kv_answer_entry(struct sql_slot *k, struct sql_answer *a, unsigned status, json_t *entry);
void kv_not_found(struct sql_answer *a);

int kv_read(struct sql_slot *k, const struct sql_request *r, struct sql_answer *a);

/* ---- kv_write.c ---- */

/* One attempt. */
int kv_write(struct sql_slot *k, const struct sql_request *r, const struct kv_body *b,
             struct sql_answer *a);

/* One attempt of a GET in a writer's slot. It commits before it says 404. */
int kv_confirm_missing(struct sql_slot *k, const struct sql_request *r, struct sql_answer *a);

/* ---- kv_worker.c ---- */

/* For sql_worker_main: serve until the daemon closes its end. */
struct worker_process;
void kv_worker_serve(struct worker_process *w);

#endif
