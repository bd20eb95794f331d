/* What `flotilla import` and `flotilla restore` share: the file that is read, the node that it goes
 * through, and the database that it becomes. */
#ifndef FLOTILLA_CLI_IMPORT_H
#define FLOTILLA_CLI_IMPORT_H

#include <sqlite3.h>
#include <stddef.h>
#include <stdint.h>

#include "cli/base/import_node.h"
#include "cli/base/progress.h"
#include "lib/base/db_name.h"
#include "lib/base/position.h"

#define IMPORT_TIMEOUT_S 30

/* ---- The file (import_source.c) ------------------------------------------ */

struct source
{
    const char *path;
    sqlite3 *db; /* holds a read transaction; owned */
    uint32_t page_size, n_pages;
    const struct position *moment; /* borrowed; NULL: it is no moment of the history */
};

/* Only a moment, which has its checksum, may be empty. SOURCE_CHECKED runs PRAGMA quick_check. */
enum source_kind { SOURCE_MOMENT, SOURCE_UNCHECKED, SOURCE_CHECKED };

/* CLI_OK, or CLI_REFUSED after a complaint; close it in any case. */
int source_open(struct source *s, const char *path, enum source_kind kind);
void source_close(struct source *s);

/* True if the file ends before a page that its WAL lacks, too. SQLite would read zeros there. */
bool source_is_cut(sqlite3 *db);
#define SOURCE_CUT "is cut short, so nothing was written: copy it again, or use another backup"

/* The first column of the first row, "" if there is none or it is NULL. False:
 * sqlite3_errmsg() tells why. */
bool query(sqlite3 *db, const char *sql, char *text, size_t n);
bool query_number(sqlite3 *db, const char *sql, uint32_t *v);

/* ---- The database (import_copy.c) ---------------------------------------- */

struct import_into
{
    const char *path, *name; /* of the database: its file, its label; borrowed */
    const char *argument;    /* it and its cluster, for commands in hints; borrowed */
    bool replace;           /* whatever is in it; else it must be empty */
    bool is_damaged;        /* no node had an intact copy */
    bool had_content;       /* when the user was asked */
    unsigned timeout_s;     /* for the write lock, and for an outcome that is not known */
};

struct imported
{
    char txid[24];
    char checksum[20]; /* "": not known, since others have written meanwhile */

    /* From import_into. */
    char name[DB_NAME_MAX + 1]; /* its label */
    bool has_replaced;
    double seconds;
};

/* Copy all of s into that database in one transaction. CLI_OK: committed; CLI_REFUSED or
 * CLI_TIMEOUT (it is not known whether it is committed) after a complaint. */
int import_copy(const struct source *s, const struct import_into *into, struct progress *p,
                struct imported *out);

/* After a COMMIT whose outcome is unknown: ask the node. Returns as import_copy does. */
int import_ask_outcome(sqlite3 *db, const char *name, unsigned timeout_s);

/* Where the cluster has the database in this file. False: that is not known. */
bool import_position(const char *path, unsigned timeout_s, struct position *out);

/* ---- The command (import_run.c) ------------------------------------------- */

#define IMPORT_OPTIONS (ARG_WHERE | ARG_NODE | ARG_NO_CHECK | ARG_TIMEOUT | ARG_OUTPUT | ARG_DATABASE)

/* May it be written over by `what`? Sets into->replace. CLI_OK, or CLI_REFUSED after a complaint. */
typedef int import_ask(struct import_into *into, const struct args *a, const char *what);

struct import_order
{
    const struct args *args;
    const char *dir, *name; /* of the node, of the database */
    const char *command;
    unsigned timeout_s;
    import_ask *ask; /* NULL: nothing is ever replaced */
    const char *what;
    const char *like; /* a new database gets the permissions that this one has or had; NULL: the default */
    bool is_of_dropped; /* the content may be of a dropped one: then an existing database gets them, too */
};

/* If no node has the files of the database at path, a restore frees its name (restore_lost.c).
 * False after a complaint. */
bool import_clear_lost(const struct import_order *o, const char *path);

/* The same if no node has an intact copy: then it sets into->is_damaged, and asks first. It waits for
 * a replica that another node can repair. */
bool import_clear_damaged(const struct import_order *o, struct import_into *into);

/* Asks the node to check all pages. True if its replica is wrong, and was not repaired in time. */
bool import_needs_repair(const char *dir, const char *name, unsigned timeout_s);

/* Ask, and copy. Returns as import_copy does. */
int import_into(const struct source *s, const struct import_order *o, struct imported *out);

/* All of it for the words FILE DB, up to the result. */
int import_file(const struct args *a, const char *command, import_ask *ask);

/* The result (import_show.c). */
json_t *import_json(const struct source *s, const struct imported *im);
void import_show(const struct source *s, const struct imported *im, bool as_json);

#endif
