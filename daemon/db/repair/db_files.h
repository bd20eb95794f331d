/* What others have done to a database's files: db_restore.c, db_missing.c and db_overwritten.c. */
#ifndef FLOTILLA_DB_REPAIR_DB_FILES_H
#define FLOTILLA_DB_REPAIR_DB_FILES_H

#include <stdint.h>

struct db_files
{
    uint64_t look_at; /* for the files, or again after a failure */
    bool looking;
    bool is_denied;       /* replica_is_denied() */
    bool displaced;       /* somebody removed them; nothing is applied */
    bool restore_failing; /* logged */
    bool was_removed;     /* while they were closed; not reported yet */
    bool said_lost;
    bool overwritten;             /* OPENING, but the replica is still open */
    bool copied;                  /* what is in the files now is to be set aside */
    uint64_t writing, written_at; /* replica_writing(), and uv_now() since when */
};

#endif
