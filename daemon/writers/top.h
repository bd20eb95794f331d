/* For `flotilla top`: who of this node's clients has a write lock, who waits, and who has had one for long.
 *
 * The holder leaves a note (lib/replica/notes.h), at which each step of the lease looks. So a transaction is seen whether
 * it commits, rolls back or is killed. Under a shared grant the next one may replace the note some milliseconds
 * before the next look, which shortens it by as much. The leader adds guests, of which it knows only the process.
 *
 * All is in memory, and the loop's. */
#ifndef FLOTILLA_TOP_H
#define FLOTILLA_TOP_H

#include "lib/replica/notes.h"
#include "daemon/base/node.h"

#define TOP_HOUR_US 3'600'000'000

enum doing { DOING_HOLDS, DOING_COMMITS, DOING_WAITS };

struct hold
{
    enum doing doing;
    uint32_t node;
    uint32_t pid;         /* if the note has only the process, and no statement; else 0 */
    int64_t since_us, us; /* uptime_us(), and for how long */
    struct note note;
};

struct past_hold
{
    char db[DB_NAME_MAX + 1];
    uint64_t created; /* the database's */
    uint64_t index;   /* of Raft's log when it ended, for those who may not see what was earlier */
    int64_t at_us;    /* wall_us() when it began */
    struct hold hold;
};

/* What a lease keeps. */
struct top_watch
{
    int64_t lent_us; /* an older note is of an earlier grant */
    bool is_open;    /* `hold` goes on */
    struct hold hold;
    int64_t least_us, least_until_us; /* a shorter one would not be remembered before then */
};

struct top
{
    struct buf past; /* struct past_hold, in no order; some may be older than an hour */
};

struct lease;
struct turn;

/* Begins each step of the lease. */
void top_look(struct lease *l);

/* That client's transaction is committed. */
void top_count_commit(const struct turn *t);

/* Call visit for each client that has the lock of db now, commits, or waits. */
void top_visit(struct db *db, void (*visit)(void *data, const struct db *db, const struct hold *h), void *data);

#endif
