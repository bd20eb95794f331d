/* The name of a database, and its file below a node's directory.
 *
 *   file                         name
 *   app.db                       app                a plain name: 1 to 63 of A-Z a-z 0-9 _ . -
 *   storage/production.sqlite3   storage/production.sqlite3
 *   db.sqlite3                   ./db.sqlite3       "db.sqlite3" is the name of db.sqlite3.db
 *
 * So each file has exactly one name. People see it without the "./": its label. Entries before
 * format 3 have plain names only.
 *
 * Names are in raft's log, so what is valid once has to stay valid. Nothing here allocates or
 * looks at a file. */
#ifndef FLOTILLA_DB_NAME_H
#define FLOTILLA_DB_NAME_H

#include <stddef.h>

#define DB_NAME_MAX 200
#define DB_PLAIN_MAX 63
#define DB_PATH_BYTES 1024 /* of a directory, a name, and any suffix */

#define DB_NAME_RULE "give a database's name, or its file's path below the node's directory"

bool db_name_is_plain(const char *name);
bool db_name_valid(const char *name);

/* The name of the database in this file, whose path is relative to the node's directory. Returns
 * NULL, or why the file cannot be replicated. */
const char *db_name_of_file(const char *file, char name[DB_NAME_MAX + 1]);

/* The same for what somebody typed for a new database: "app" is app.db, and whatever has a dot, a
 * slash or another sign in it is the file itself. */
const char *db_name_of_text(const char *text, char name[DB_NAME_MAX + 1]);

/* The names that somebody may mean by this text, the likeliest first. Returns how many. */
#define DB_MEANINGS 3
unsigned db_name_meanings(const char *text, char names[DB_MEANINGS][DB_NAME_MAX + 1]);

/* The label, followed by the ending (".db" or ""), is the file. */
const char *db_label(const char *name);
const char *db_ending(const char *name);

/* For logs and events, which outlast a database: the label, but "./data" is not shortened to data.db's name. */
const char *db_log_label(const char *name);

/* "./" and the file: the text that means this database and never another, even after a drop.
 * No command takes it for a pattern or an option. Returns out. */
#define DB_EXACT_MAX (DB_NAME_MAX + 2)
const char *db_exact(const char *name, char out[DB_EXACT_MAX + 1]);

/* The same as one word for a shell, quoted if need be, for commands in hints. Returns out. */
#define DB_ARGUMENT_BYTES (4 * DB_EXACT_MAX + 3)
const char *db_argument(const char *name, char out[DB_ARGUMENT_BYTES]);

/* The database's file in dir, followed by suffix: "", "-wal", … */
void db_path(char out[DB_PATH_BYTES], const char *dir, const char *name, const char *suffix);

/* If the file is named like one that lies beside a database ("x-wal", "x-pos", …), the length of
 * that database's path; else 0. */
size_t db_side_file(const char *file);

/* Is it named like a copy that was set aside (lib/replica/replica_keep.c), finished or not? */
bool db_kept_file(const char *file);

/* Is this name in the node's directory one of the node's own files or folders? */
bool db_node_file(const char *file);

#endif
