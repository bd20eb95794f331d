/* The catalog: a row for each database of the cluster, in the order of their names.
 *
 * A database that is in use is awake: it has a struct db (db.h), which is in the node's list and
 * has the newest of all that the row says. Any other one is asleep, and is its row and nothing else
 * (db_sleep.c). Users know these as "open" and "closed".
 *
 * Only bookkeeping is here. Loop thread. Zeroed, it is empty. */
#ifndef FLOTILLA_CATALOG_H
#define FLOTILLA_CATALOG_H

#include <stdint.h>

#include "lib/format/commit_id.h"
#include "lib/base/life.h"
#include "lib/base/name_list.h"
#include "lib/replica/replica.h"
#include "daemon/base/worker.h"
#include "daemon/db/outcomes.h"
#include "daemon/db/repair/scrub.h"
#include "daemon/status/replica_state.h"

/* Up to so many are all opened at the start, before the node is ready. */
#define CATALOG_FEW 64

/* Up to so many are all named in status and in reports. */
#define CATALOG_LISTED 256

/* A manifest has to fit into one of raft's messages. */
#define CATALOG_MAX 400000

/* What is known of the files of a database that is asleep, or has not been opened since. */
enum row_files {
    ROW_GOOD,      /* they are at the log's position, and on the disk */
    ROW_UNCHECKED, /* they were, and this process has not seen them since */
    ROW_BEHIND,    /* a manifest has moved the database past them */
    ROW_FILES
};

/* The time limit of a passing state (db_facts.c). Zeroed, it begins anew. */
struct progress
{
    uint64_t mark;
    uint64_t since; /* uv_now() */
    bool is_overdue;
};

/* As of the last check (schema_check.h). */
struct schema_state
{
    uint64_t checksum;    /* of the database */
    uint64_t hash;        /* changes with the schema */
    char *why_unreadable; /* owned; NULL: this node's SQLite parses the schema */
};

struct db_row
{
    const char *name; /* first */
    struct db *db;    /* NULL: it is asleep */

    /* As in struct db; while it is awake, as of the last db_update_row. */
    uint64_t created;
    struct position fsm;
    uint64_t fsm_since;
    uint32_t n_pages, page_size;
    bool created_exact;

    uint64_t created_term; /* with created, its life (lib/base/life.h) */

    /* While it is asleep. */
    struct outcomes outcomes;
    struct replica_guard guard;
    struct scrub_db scrub;

    struct schema_state schema;
    struct tally *tally; /* owned; NULL until a client of this node writes */
    uint64_t shadows; /* see catalog_cast_shadow */
    bool is_purging; /* a purge is replacing its history by a new copy, which a drop would prevent */
    uint64_t perms_file, perms_value; /* db_perms.c: hashes, as of the last comparison */
    enum row_files files;
    enum row_pages pages;
    uint64_t needs_txid; /* the replica must be synced this far; 0: no sync is needed */
    bool resync_ordered; /* as soon as it is open */
    bool in_manifest;    /* fsm.c's */
    char bytes[];
};

struct catalog
{
    struct name_list rows; /* owned */
    size_t n_files[ROW_FILES], n_pages[ROW_PAGES];
    unsigned n_syncing; /* db_lack.c's */
    size_t n_unreadable;
    uint64_t perms_version; /* db_perms.c's */
    struct name_list overtaken; /* db_perms.c's; owned */
    uint8_t dropped_origins[COMMIT_ID_ORIGINS / 8]; /* a bit for each; db_outcome.c's */

    /* Of those that are asleep. */
    size_t n_asleep, n_guarded, n_unguarded;
    uint64_t asleep_bytes;

    /* db_sleep.c's. */
    struct pool *pool;
    struct worker anchor; /* keeps a thread in the pool, so that databases open even at the limit of processes */
    unsigned n_open;   /* have descriptors, or are about to */
    unsigned open_max; /* by the machine; 0: not known */
    unsigned room;     /* the same, less what clients need now */
    unsigned n_begun;  /* opens that nobody waits for, since the last tick */
    size_t guards_max;
    size_t sweep_at;   /* the next row that is looked at */
    struct progress sweep_progress;
    uint64_t sweep_after, cool_at, trim_at; /* uv_now() */
    bool is_pressed; /* a client waits for a descriptor */
    bool cannot_guard, said_unguarded;
    unsigned n_releasing;
};

static inline struct db_row *catalog_at(const struct catalog *c, size_t i)
{
    return c->rows.items[i];
}

static inline struct life row_life(const struct db_row *row)
{
    return (struct life){row->created, row->created_exact ? row->created_term : LIFE_AT_LATEST};
}

struct db_row *catalog_find(const struct catalog *c, const char *name);

/* The database that somebody means by this text (db_name_meanings), or NULL. */
struct db_row *catalog_resolve(const struct catalog *c, const char *text);

/* The name of that database, or else the likeliest name; "" if the text is no name. Returns name. */
const char *catalog_meant(const struct catalog *c, const char *text, char name[DB_NAME_MAX + 1]);

/* What people call it: its label, unless that is the name of another one. */
const char *catalog_label(const struct catalog *c, const char *name);

/* This database is being dropped. Others that its label may mean from now on, as a second meaning or as a
 * pattern, remember that label, so that repeating the drop does not remove them. */
void catalog_cast_shadow(struct catalog *c, const char *name);

/* Did this text mean a dropped database rather than `name`? If so, `why` tells the user. */
bool catalog_is_shadowed(const struct catalog *c, const char *name, const char *text, char *why, size_t size);

/* A new row, asleep and empty. NULL: out of memory. */
struct db_row *catalog_add(struct catalog *c, const char *name, enum row_files files);
void catalog_remove(struct catalog *c, struct db_row *row);
void catalog_close(struct catalog *c);

/* Around each change of a row's db, size, guard or files: they keep the sums. */
void catalog_uncount(struct catalog *c, const struct db_row *row);
void catalog_count(struct catalog *c, const struct db_row *row);
void catalog_set_files(struct catalog *c, struct db_row *row, enum row_files files);
void catalog_set_pages(struct catalog *c, struct db_row *row, enum row_pages pages);

/* why is copied; "": the schema is readable. */
void catalog_set_unreadable(struct catalog *c, struct db_row *row, const char *why);

/* The database lacks pages, at least until its replica is synced at txid. The sweep opens it for that. */
void catalog_lack(struct catalog *c, struct db_row *row, uint64_t txid);

/* How many outcomes each database keeps while it is asleep. */
uint32_t catalog_outcomes(const struct catalog *c);

/* The name of the first database below this folder, or NULL. */
const char *catalog_first_in(const struct catalog *c, const char *folder);

/* Would a new database of this name need a folder where another has its file, or the reverse? */
bool catalog_is_in_the_way(const struct catalog *c, const char *name);

/* A piece of the catalog: the rows after a name, whose labels match a pattern. */
struct catalog_walk
{
    const char *pattern;         /* as for a shell, but * takes slashes, too; NULL: all */
    char after[DB_NAME_MAX + 1]; /* the last one that was looked at; "": none yet */
    unsigned looks;              /* so many more may be, before the loop has to go on */
    bool is_over;
};

/* The next row; NULL at the end, or when the looks are used up. */
struct db_row *catalog_next(const struct catalog *c, struct catalog_walk *w);

#endif
