/* Plain databases: files outside a node's directory, and databases in memory. Functions and tables answer for
 * them, so that a program runs without a cluster, unless it requires replication (lib/directory/required.h). */
#ifndef FLOTILLA_EXT_PLAIN_H
#define FLOTILLA_EXT_PLAIN_H

#include "ext/host/host_sqlite.h"

#define PLAIN_NONE_REPLICATED "flotilla: no replicated database is open on this connection"

/* True if the connection has only plain databases, and that is allowed. */
bool plain_answers(sqlite3 *db);

/* For such a connection: false if its open transaction may have an old snapshot. */
bool plain_sees_all(sqlite3 *db);

/* True if this database file must not be used. The reason is then on stderr, because SQLite's message has none. */
bool plain_refuses(const char *path);

/* If replication is required, a connection with only plain databases cannot commit. */
void plain_guard(sqlite3 *db);

#endif
