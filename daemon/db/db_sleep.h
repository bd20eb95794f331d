/* Which databases are open. See catalog.h for what is left of the others.
 *
 *   asleep --a client, the log, the sweep--> OPENING --there is room--> GOOD
 *      ^                                        ^                         | unused for a while, or
 *      +-- checkpointed, synced, guarded -------+-- wanted meanwhile -----+ the least used
 *
 * The sweep opens rows that nobody asks for, a few at a time, and closes them again: those whose
 * files this process has not seen, and those whose pages are due to be checked. So a start, a
 * manifest or an order to resync costs the loop nothing for each database.
 *
 * Loop thread only. */
#ifndef FLOTILLA_DB_SLEEP_H
#define FLOTILLA_DB_SLEEP_H

#include "lib/replica/replica.h"

struct db_row;
struct node;

struct db_sleep
{
    struct replica_guard guard; /* until the replica is open; the worker's while a job runs */
    uint64_t used_at; /* uv_now() */
    uint32_t heat;    /* its transactions, the older ones counting less */
    bool is_used;     /* by more than the sweep */
    bool is_awaited;  /* a client has asked for it */
    bool is_routine;  /* OPENING only because it was asleep, or is new */
    bool has_slept;
    bool was_in_use;  /* when the node last ended: the log has woken it at the start */
    bool has_room;    /* it counts among the catalog's n_open */
    bool unsynced;    /* the replica has changed since it woke */
};

/* Is a database being closed, or will the next tick close one if descriptors are short? */
bool dbs_can_make_room(const struct node *n);

/* Its files have this replica_files_stamp now; if that is news, they are checked.
 * is_repeated: the next look at the directory will report them again. */
void dbs_files_seen(struct node *n, struct db_row *row, uint64_t stamp, bool is_repeated);

/* The node drains: clients are to take the locks of those that are asleep. Done in the background,
 * while catalog->n_releasing is not 0. */
void dbs_release_guards(struct node *n);

#endif
