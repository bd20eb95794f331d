/* Who may use a replica, and when; see db_owner.h. */
#include "daemon/db/db_owner.h"

#include <assert.h>

#include "daemon/db/db.h"

enum {
    OPENING = 1 << DB_IS_OPENING,
    SUSPECT = 1 << DB_IS_SUSPECT,
    GOOD = 1 << DB_IS_GOOD,
    DESYNCED = 1 << DB_IS_DESYNCED,
    DROPPED = 1 << DB_IS_DROPPED,
    ANY_STATE = (DROPPED << 1) - 1
};

enum {
    /* It closes the files, or writes them anew. No reader may be there, and none may come that
     * needs FILES_STAY. */
    NO_READERS = 1 << 0,
    /* The owner, if there is one, allows readers. A view can do without: the worker opens it,
     * after the owner's job. */
    FILES_STAY = 1 << 1,
    NO_CHECKPOINT = 1 << 2,   /* the WAL is neither being copied nor restarted */
    NOTHING_PENDING = 1 << 3, /* it starts from the newest content */
    IN_PLACE = 1 << 4,        /* removed files have the only copy here, until they are restored */
    NOT_RESTING = 1 << 5      /* it would keep the files from being closed */
};

struct rule
{
    unsigned states; /* one of these */
    unsigned needs;  /* all of these */
};

/* An owner also needs that there is no other. */
static const struct rule owners[DB_OWNERS] = {
    [DB_FOR_WRITER]        = {GOOD,           NOTHING_PENDING},
    [DB_FOR_APPLY]         = {GOOD | SUSPECT, IN_PLACE},
    [DB_FOR_WAL_RESTART]   = {GOOD,           NO_CHECKPOINT | NOT_RESTING},
    [DB_FOR_IDENTIFY]      = {SUSPECT,        0},
    [DB_FOR_SEED]          = {SUSPECT,        NOTHING_PENDING},
    [DB_FOR_LOG_RESET]     = {GOOD | SUSPECT, NO_READERS | NOTHING_PENDING},
    [DB_FOR_RESYNC]        = {DESYNCED,       NO_READERS},
    [DB_FOR_OPEN]          = {OPENING,        0},
    [DB_FOR_REOPEN]        = {GOOD | SUSPECT, NO_READERS},
    [DB_FOR_RESTORE]       = {GOOD,           NO_READERS},
    [DB_FOR_LET_GO]        = {OPENING,        NO_READERS},
    [DB_FOR_REST]          = {GOOD,           NO_READERS | IN_PLACE},
    [DB_FOR_SLEEP]         = {GOOD,           NO_READERS | NOTHING_PENDING | IN_PLACE | NOT_RESTING},
    [DB_FOR_END]           = {DROPPED,        NO_READERS},
}, readers[DB_READERS] = {
    [DB_READER_VIEW]       = {ANY_STATE,      0},
    [DB_READER_SYNC]       = {GOOD,           FILES_STAY | NO_CHECKPOINT},
    [DB_READER_PAGE_CHECK] = {GOOD,           FILES_STAY | NO_CHECKPOINT},
    [DB_READER_CHECKPOINT] = {GOOD,           FILES_STAY | NO_CHECKPOINT | NOT_RESTING},
};

static bool allows(const struct db *db, struct rule rule)
{
    unsigned met = (db->use.n_readers == 0 ? NO_READERS : 0) |
                   ((owners[db->use.owner].needs & NO_READERS) == 0 ? FILES_STAY : 0) |
                   (!db->use.checkpointing && db->use.owner != DB_FOR_WAL_RESTART ? NO_CHECKPOINT : 0) |
                   (db->pending.head == NULL ? NOTHING_PENDING : 0) |
                   (!db->files.displaced ? IN_PLACE : 0) |
                   (!db->rest.is_due ? NOT_RESTING : 0);

    return (rule.states & 1u << db->state) != 0 && (rule.needs & ~met) == 0;
}

bool db_may_claim(const struct db *db, enum db_owner reason)
{
    assert(reason > DB_NOBODY && reason < DB_OWNERS);
    return db->use.owner == DB_NOBODY && allows(db, owners[reason]);
}

bool db_claim(struct db *db, enum db_owner reason)
{
    if (!db_may_claim(db, reason)) {
        return false;
    }
    db->use.owner = reason;
    return true;
}

void db_done(struct db *db, enum db_owner reason)
{
    assert(reason != DB_NOBODY && db->use.owner == reason);
    db->use.owner = DB_NOBODY;
}

bool db_may_read(const struct db *db, enum db_reader kind)
{
    assert(kind < DB_READERS);
    return allows(db, readers[kind]);
}

void db_read_begin(struct db *db, enum db_reader kind)
{
    assert(db_may_read(db, kind));
    db->use.n_readers++;
    db->use.checkpointing |= kind == DB_READER_CHECKPOINT;
}

void db_read_end(struct db *db, enum db_reader kind)
{
    assert(db->use.n_readers > 0);
    db->use.n_readers--;
    if (kind == DB_READER_CHECKPOINT) {
        assert(db->use.checkpointing);
        db->use.checkpointing = false;
    }
    assert(db->use.n_readers > 0 || !db->use.checkpointing);
}

bool db_is_idle(const struct db *db)
{
    return db->state == DB_IS_GOOD && db->use.owner == DB_NOBODY;
}

bool db_has_job(const struct db *db)
{
    return db->use.owner != DB_NOBODY && db->use.owner != DB_FOR_WRITER;
}
