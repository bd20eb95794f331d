/* The states of a replica that is awake, and the moves between them. */
#ifndef FLOTILLA_REPLICA_STATE_H
#define FLOTILLA_REPLICA_STATE_H

enum db_state {
    DB_IS_OPENING,
    DB_IS_SUSPECT,  /* its position is unknown, until its checksum is found in the log or recorded there */
    DB_IS_GOOD,
    DB_IS_DESYNCED, /* the log cannot bring it forward */
    DB_IS_RESYNCING,
    DB_IS_CLOSED,   /* by a drain */
    DB_IS_DROPPED   /* or asleep, or its node is stopping */
};

/* Can this disk rebuild the database? See daemon/db/log/db_lack.h. Only one that is awake can be PAGES_LOST. */
enum row_pages { PAGES_HERE, PAGES_LACKING, PAGES_LOST, ROW_PAGES };

static inline bool db_state_may_move(enum db_state from, enum db_state to)
{
#define TO(state) (1u << DB_IS_##state)
    static const unsigned moves[] = {
        [DB_IS_OPENING]   = TO(DROPPED) | TO(GOOD) | TO(SUSPECT),
        [DB_IS_SUSPECT]   = TO(DROPPED) | TO(GOOD) | TO(DESYNCED) | TO(OPENING),
        [DB_IS_GOOD]      = TO(DROPPED) | TO(SUSPECT) | TO(DESYNCED) | TO(OPENING) | TO(CLOSED),
        [DB_IS_DESYNCED]  = TO(DROPPED) | TO(RESYNCING) | TO(GOOD) | TO(SUSPECT) | TO(OPENING),
        [DB_IS_RESYNCING] = TO(DROPPED) | TO(GOOD) | TO(DESYNCED),
        [DB_IS_CLOSED]    = TO(DROPPED) | TO(OPENING),
        [DB_IS_DROPPED]   = 0,
    };
#undef TO

    return (moves[from] >> to & 1) != 0;
}

#endif
