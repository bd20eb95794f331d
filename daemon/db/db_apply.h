/* A database's committed records, on their way to the replica and to other nodes; see db.h. */
#ifndef FLOTILLA_DB_DB_APPLY_H
#define FLOTILLA_DB_DB_APPLY_H

#include "lib/format/entry.h"

/* Recent records that are kept for whoever asks for the lock: of one database,
 * and of all of a node together. */
#define DB_RING_MAX 4096
#define DB_RING_BYTES (16u << 20)
#define DB_RING_BYTES_ALL (64u << 20)

/* A committed record waiting for the replica, or kept for others. */
struct db_record
{
    struct db_record *next;
    struct db_record *prev; /* in the ring */
    size_t n;
    unsigned refs; /* pending list, ring, running job */
    uint64_t txid;
    uint64_t before, after;
    bool first, last; /* fragment */
    uint64_t parcel;  /* the commit id, if its pages are in one */
    uint8_t bytes[];
};

struct db_pending
{
    struct db_record *head, *tail;
    size_t bytes;
    uint64_t txid;      /* newest complete transaction in pending or applied */
    uint64_t n_applies; /* jobs that have applied their records */
    bool applied_open;  /* the last record applied was not its transaction's last */
    bool disk_full;
};

/* Recent records, for grants. */
struct db_ring
{
    struct db_record *head, *tail;
    size_t bytes;
    unsigned n;
};

#endif
