/* What the members' copies of a database are, as far as this node has heard.
 *
 * The database is what raft's log says. As long as one member has that, the others
 * are repaired from it. It may be that none has: the files were changed with plain
 * SQLite while the nodes were down. Then the database is undecided:
 *
 *   all members heard of, all copies the same    the leader adopts it (log_reset.c)
 *   otherwise                                    it waits: for who is not there yet,
 *                                                or for an order that says which one
 *                                                is right
 *
 * Loop thread only. */
#ifndef FLOTILLA_DB_COPIES_H
#define FLOTILLA_DB_COPIES_H

#include <stddef.h>
#include <stdint.h>

#include "daemon/status/status.h"

struct db;

void db_copies_look(const struct db *db, struct db_copies *c);

/* Does one of them have what the log says? */
bool db_copies_any_good(const struct db_copies *c);

/* Were all heard of, and all changed in the same way? */
bool db_copies_all_alike(const struct db_copies *c);

/* One line: "node 1, 2: 7c4eeb08; node 3: c0c888f5; node 4: not heard of". */
void db_copies_text(const struct db_copies *c, char *text, size_t n);

/* When the database's files were last written, in UTC; 0: not known. For a worker, before
 * it opens them. */
int64_t db_files_modified_ms(const struct db *db);

/* Do enough voters have the database? What was changed outside is not in raft's log, but
 * in the files alone. If it came from there, a majority must be known to have it; else
 * none may be known to lack it. Until then the leader gives nobody the write lock: one
 * disk that is lost would take along what is committed from now on. */
bool db_is_spread(const struct db *db);

/* A SUSPECT replica that waits for a decision between the copies; log_reset.c. */
struct db_undecided
{
    char copies[160];     /* what the members have, or "" */
    uint64_t since;       /* uv_now() */
    bool is_told;         /* it is in this node's log */
    uint64_t adopt_until; /* uv_now(): by then this copy is to be adopted, as ordered; 0: no order */
};

#endif
