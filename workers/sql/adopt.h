/* Virtual tables from a dump.
 *
 * A dump fills the shadow tables of FTS and R-Tree as ordinary tables, and writes the virtual table's
 * own row straight into sqlite_schema. No client may do that. Instead:
 *
 *   1. CREATE VIRTUAL TABLE runs. A table that is in its way is renamed, and it runs again.
 *   2. The rows of the renamed tables replace those of the new shadow tables.
 *   3. The virtual table is opened afresh, and its module checks it.
 *
 * So SQLite itself writes every line of the schema, and rows that it cannot use are not kept. */
#ifndef FLOTILLA_SQL_ADOPT_H
#define FLOTILLA_SQL_ADOPT_H

#include "workers/sql/slot.h"

/* In the place of sqlite3_step(st), inside a transaction. An error rolls that transaction back. */
int sql_adopt(struct sql_slot *k, sqlite3_stmt *st);

#endif
