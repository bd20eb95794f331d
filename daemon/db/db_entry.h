/* Whether raft's log has what a replica has: db_entry.c and db_ahead.c. */
#ifndef FLOTILLA_DB_DB_ENTRY_H
#define FLOTILLA_DB_DB_ENTRY_H

#include <stdint.h>

/* A transaction that raft's log has, to be noted once the replica has it. */
struct db_reached
{
    uint64_t txid, index; /* index 0: of a snapshot */
    bool waits;
};

struct db_entry
{
    struct db_reached reached;
    bool strayed; /* db_has_strayed was true, or the log has contradicted the replica since */
    bool proven;  /* since it is open, the cluster was seen to have what it has */
    uint64_t ahead_txid, ahead_since; /* of the log; uv_now() */
};

#endif
