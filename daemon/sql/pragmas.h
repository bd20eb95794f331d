/* What a PRAGMA does, as far as the guard needs to know. doc/http-sql.md lists them for users. */
#ifndef FLOTILLA_SQL_PRAGMAS_H
#define FLOTILLA_SQL_PRAGMAS_H

enum pragma_effect {
    PRAGMA_READS,
    PRAGMA_WRITES, /* to the database */
    PRAGMA_SETS,   /* an option of the connection */
    PRAGMA_DEFERS, /* the checks of foreign keys, until the transaction ends */
    PRAGMA_FOREIGN_KEYS,
    PRAGMA_TUNES, /* files, memory or waiting, which the node decides; no row depends on it */
    PRAGMA_FORBIDDEN
};

/* value is NULL if none was given. */
enum pragma_effect sql_pragma_effect(const char *name, const char *value);

#endif
