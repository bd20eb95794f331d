/* What SQLite keeps private in a prepared statement; see vdbe.c. */
#ifndef FLOTILLA_EXT_VDBE_H
#define FLOTILLA_EXT_VDBE_H

#include <stdint.h>

#include "ext/host/host_sqlite.h"

#define VDBE_SCRATCH_TABLE "CREATE TABLE t(v UNIQUE, parent REFERENCES t(v) DEFERRABLE INITIALLY DEFERRED)"

#define VDBE_NAME_BYTES 16

struct vdbe_op { uint8_t opcode, operand_type; uint16_t p5; int p1, p2, p3; const void *operand; }; /* VdbeOp */

/* Once, on a connection with that table and without lookaside memory. False: not everything was proved. */
bool vdbe_learn(sqlite3 *scratch, bool is_debug_build);

/* Can it call a function, collation or virtual table that is not SQLite's own, even through a trigger?
 * True if that is not known. */
bool vdbe_calls_application(sqlite3_stmt *s);

/* An instruction of a statement that does not. */
const struct vdbe_op *vdbe_op(sqlite3_stmt *s, int address);

/* names[kind] lists opcodes as EXPLAIN names them, each between blanks. Kind 0 is for all others. */
void vdbe_sort_opcodes(const char *const names[], unsigned n_kinds, uint8_t kind_of[UINT8_MAX + 1]);

/* appends.c. Is it an INSERT whose program can be read? s may be NULL. If so: does it add rows to the b-tree with
 * this root page, and look at none? */
bool appends_possible(sqlite3_stmt *s);
bool appends_only(sqlite3_stmt *s, uint32_t root);

/* updates.c. Is it an UPDATE whose program can be read? If so: does its answer depend only on which rowids the table
 * with this root page has? */
bool updates_possible(sqlite3_stmt *s);
bool updates_blindly(sqlite3_stmt *s, uint32_t root);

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
