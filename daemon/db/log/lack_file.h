/* Keeps raft/lacking (lack_note.h) current, so that a restart forgets neither of these:
 *
 *  - Which databases lack pages. The file names a database before the log shows its lack, so the
 *    other databases count from the start, without being opened.
 *  - That a record whose parcel is not here is committed. Raft forgets its commit index, and a follower
 *    would wait for the parcel of what looks uncommitted.
 *
 * Loop thread; the parcels' worker writes. A write that fails is repeated each second. */
#ifndef FLOTILLA_LACK_FILE_H
#define FLOTILLA_LACK_FILE_H

#include "daemon/base/worker.h"
#include "daemon/db/log/lack_note.h"

struct node;

struct lack_file
{
    struct job job;
    struct node *node;
    struct lack_note saved, saving; /* the disk has one of the two */
    bool is_writing, is_failing;
    int error;         /* the job's errno, or 0 */
    uint64_t retry_at; /* uv_now() */

    /* What callers wait for. */
    uint64_t manifest; /* its index */
    struct log_place record;
    char record_db[DB_NAME_MAX + 1];
    uint64_t committed;
};

/* After raft_start: apply what the file calls committed, and mark the databases that it names. */
void lack_file_start(struct lack_file *f, struct node *n);
void lack_file_tick(struct lack_file *f);

/* Each is true once the disk is prepared. Until then a write is under way, and the caller asks again.
 * db NULL: the entry lacks the parcels of several databases. */
bool lack_file_expects_manifest(struct lack_file *f, uint64_t index);
bool lack_file_expects_record(struct lack_file *f, const char *db, struct log_place committed);

/* The same before the parcel of an applied record is deleted. Also true while the file cannot be
 * written, because deleting may be what makes room. */
bool lack_file_knows_committed(struct lack_file *f, uint64_t index);

#endif
