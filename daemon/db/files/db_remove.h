/* The end of a database's files; see db_remove.c. */
#ifndef FLOTILLA_DB_FILES_DB_REMOVE_H
#define FLOTILLA_DB_FILES_DB_REMOVE_H

enum removal_stage {
    REMOVAL_NONE,
    REMOVAL_OVER,  /* it is dropped or asleep, and no files wait */
    REMOVAL_WAITS, /* dropped, and its files are still there */
    REMOVAL_RUNS   /* a job is removing them */
};

enum removal_kind {
    REMOVE_DROPPED,
    REMOVE_UNKNOWN, /* to the cluster: there are only its files */
    REMOVE_OWN_ONLY /* the same, and SQLite's files stay */
};

struct db_removal
{
    enum removal_stage stage; /* removal_enter alone changes it */
    enum removal_kind kind;
    bool keeps_files;   /* they may be the last copy, and are marked so (db_damage.h) */
    bool spares_copies; /* the DROP is replayed after a restart, so it leaves copied files alone */
    bool has_leftovers; /* such files were found, and are cleared away once the DROP is done */
};

void removal_enter(struct db_removal *r, enum removal_stage stage);

#endif
