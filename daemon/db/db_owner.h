/* Who may use a replica, and when. Loop thread only.
 *
 * A replica has one owner at a time: a client's write transaction, a resync, or a job of its
 * worker. Only the owner changes it. Beside the owner, any number of readers use it from the
 * background thread; they keep its files open, and the database from being freed. The table in
 * db_owner.c says what each of them needs.
 *
 * Nothing here calls back or queues: a caller that is refused tries again at a later tick, or
 * when the waiters are told. After db_done, the caller sees to db_pump, db_moved or db_tell.
 *
 * Short jobs that leave the content alone need no claim, because the worker runs its jobs in
 * order: looking at the files, opening a view, deleting the names of a dropped database. */
#ifndef FLOTILLA_DB_OWNER_H
#define FLOTILLA_DB_OWNER_H

struct db;

enum db_owner {
    DB_NOBODY,
    DB_FOR_WRITER,      /* clients of this node have the fence */
    DB_FOR_APPLY,       /* what is pending goes to the replica */
    DB_FOR_WAL_RESTART, /* also writes again what the disk has lost */
    DB_FOR_IDENTIFY,    /* suspect content is given its position */
    DB_FOR_SEED,        /* a part of the content is packed for the other nodes */
    DB_FOR_LOG_RESET,   /* it is synced before raft's log follows it */
    DB_FOR_RESYNC,
    DB_FOR_OPEN,
    DB_FOR_REOPEN,  /* somebody filled the file of an empty database */
    DB_FOR_RESTORE, /* somebody removed the files */
    DB_FOR_LET_GO,  /* somebody overwrote them */
    DB_FOR_REST,    /* they are closed while the node drains */
    DB_FOR_SLEEP,   /* nobody uses them */
    DB_FOR_END,     /* they are closed for good; never done */
    DB_OWNERS
};

enum db_reader {
    DB_READER_VIEW, /* a backup, a resync's source, a log reset: never refused */
    DB_READER_SYNC,
    DB_READER_PAGE_CHECK,
    DB_READER_CHECKPOINT, /* copies the WAL into the database file */
    DB_READERS
};

struct db_use
{
    enum db_owner owner;
    unsigned n_readers;
    bool checkpointing; /* one of the readers is DB_READER_CHECKPOINT */
};

/* Become the owner. False: not now, and nothing has changed. */
bool db_claim(struct db *db, enum db_owner reason);

/* Would db_claim succeed? */
bool db_may_claim(const struct db *db, enum db_owner reason);

/* The owner, which must be this one, is done. */
void db_done(struct db *db, enum db_owner reason);

/* A reader begins only if it may, and ends as the same kind. */
bool db_may_read(const struct db *db, enum db_reader kind);
void db_read_begin(struct db *db, enum db_reader kind);
void db_read_end(struct db *db, enum db_reader kind);

/* GOOD, and without an owner: db->applied is where the replica is, and it stays there. */
bool db_is_idle(const struct db *db);

/* Is the owner the daemon itself, and not a writer? Then the files may be closed or made anew at
 * any moment, and the loop must not look at db->replica. */
bool db_has_job(const struct db *db);

#endif
