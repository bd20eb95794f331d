/* A parcel: the pages of a transaction that is too large for raft's log. It is a file in the
 * node's directory, and a record in the log names it (entry.h).
 *
 *   parcels/0123456789abcdef-app     commit id and database, with 0x1f for each slash
 *
 * It has the transaction's records, as they would be in the log: each in an entry of its own,
 * one after the other. What is known only at the end, the checksum after it and the number of
 * records, is in the record that names it, and 0 here. */
#ifndef FLOTILLA_PARCEL_H
#define FLOTILLA_PARCEL_H

#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>

#include "lib/format/entry.h"
#include "lib/base/write_throttle.h"

#define PARCEL_DIRECTORY "parcels"
#define PARCEL_PATH_BYTES 1152

/* One that is being written. Zeroed, it is none. */
struct parcel
{
    uint64_t txid, commit_id; /* set by the builder before there are bytes */
    bool is_eager; /* set by its owner: also for a transaction that the log could take in several records */
    int fd; /* owned; 0: none */
    uint64_t written;
    struct throttle throttle;
    atomic_ullong bytes; /* what others may read */
    atomic_bool unwanted; /* set by any thread: parcel_write fails with FLO_BUSY */
};

/* Where it is in a node's directory. */
void parcel_path(const char *dir, const char *db, uint64_t commit_id,
                 char out[PARCEL_PATH_BYTES]);

/* What the file of this name is. False: no parcel. */
bool parcel_parse_name(const char *name, char db[DB_NAME_MAX + 1], uint64_t *commit_id);

/* Begin it. dir NULL: a file without a name, which is gone once it is closed. FLO_FULL,
 * FLO_IO: also if the disk has lost what was written before. Then it has to be begun anew. */
int parcel_create(struct parcel *p, const char *dir, const char *db, uint64_t commit_id);
int parcel_write(struct parcel *p, const void *data, size_t n);

/* All of it is on the disk, and found there after a power loss. */
int parcel_sync(struct parcel *p, const char *dir);

/* The file stays. */
void parcel_close(struct parcel *p);

struct parcel_reader
{
    int fd;       /* owned */
    uint8_t *buf; /* owned; one entry */
    struct record name;
    uint32_t n_read;
};

/* Read what this record names. FLO_NOTFOUND: it is not here, or not all of it. To be closed
 * also after an error. */
int parcel_open(struct parcel_reader *p, const char *dir, const struct record *name);

/* The same from a file that has another name. */
int parcel_open_file(struct parcel_reader *p, const char *path, const struct record *name);

/* Which transaction is it of, though it need not be whole? 0: that cannot be read. */
uint64_t parcel_txid(const char *dir, const char *db, uint64_t commit_id);

/* The next record, as if it had come by the log; valid until the next call. FLO_NOTFOUND at
 * the end; FLO_CORRUPT. */
int parcel_next(struct parcel_reader *p, struct record *out);
void parcel_reader_close(struct parcel_reader *p);

#endif
