/* What SQLite keeps private in a prepared statement; see vdbe.c. */
#ifndef FLOTILLA_EXT_VDBE_H
#define FLOTILLA_EXT_VDBE_H

#include "ext/host_sqlite.h"

#define VDBE_SCRATCH_TABLE "CREATE TABLE t(v UNIQUE, parent REFERENCES t(v) DEFERRABLE INITIALLY DEFERRED)"

/* Once, on a connection with that table and without lookaside memory. False: not everything was proved. */
bool vdbe_learn(sqlite3 *scratch, bool is_debug_build);

/* Can it call a function, collation or virtual table that is not SQLite's own, even through a trigger?
 * True if that is not known. */
bool vdbe_calls_application(sqlite3_stmt *s);

/* Does it begin a write transaction on each database that it uses? False if that is not known. */
bool vdbe_locks_all(sqlite3_stmt *s);

/* A running statement is about to get this code from the VFS: have its message say why. */
void vdbe_set_message(sqlite3_stmt *s, int code, const char *text);

/* The result of a statement that is ending, or SQLITE_OK if that is not known; and the replacement of a known one. */
int vdbe_result(sqlite3_stmt *s);
void vdbe_set_result(sqlite3_stmt *s, int code);

/* Have SQLite treat it as a SELECT, whose interruption does not end a transaction. False: it cannot be done. */
bool vdbe_mark_readonly(sqlite3_stmt *s);

#endif
