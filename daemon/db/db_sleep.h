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

#include <stdint.h>

struct db_row;
struct node;

/* Is a database being closed, or will the next tick close one if descriptors are short? */
bool dbs_can_make_room(const struct node *n);

/* Its files have this replica_files_stamp now; if that is news, they are checked.
 * is_repeated: the next look at the directory will report them again. */
void dbs_files_seen(struct node *n, struct db_row *row, uint64_t stamp, bool is_repeated);

/* The node drains: clients are to take the locks of those that are asleep. Done in the background,
 * while catalog->n_releasing is not 0. */
void dbs_release_guards(struct node *n);

#endif
