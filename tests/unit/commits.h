/* What raft commits to a database (node_fixture.h) whose replica the test has under its eyes. */
#ifndef FLOTILLA_COMMITS_H
#define FLOTILLA_COMMITS_H

#include <stddef.h>

#include "lib/format/txn_builder.h"
#include "tests/unit/node_fixture.h"

/* Raft has committed this record, alone in its entry. */
void commit_record(struct db *db, const struct record *rec, const void *bytes, size_t n);

/* The same of one of a transaction's records. */
void commit_part(struct db *db, const struct txn_builder *b, size_t i);

/* The first transaction; one that follows it, with some content in page 2; the same, after
 * another position than that of the log. */
void commit_first(struct db *db);
void commit_next(struct db *db);
void commit_after(struct db *db, struct position at);

/* A transaction as commit_after() has it; the caller closes it. */
void make_next(const struct db *db, struct position at, struct txn_builder *b);

/* A transaction of several records: pages 2 to 600 with noise. */
void make_long(const struct db *db, struct position at, struct txn_builder *b);

/* Is the replica where raft is, with nothing under way? */
bool is_current(const struct db *db);

/* As if nobody had used the database for long; and as if somebody did again. */
void close_files(struct db *db);
void open_files(struct db *db);

#endif
