/* What a PRAGMA does, as far as the guard needs to know. doc/reference/http-sql.md lists them for users. */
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

/* What a statement can prepare for later ones. If the connection ends first, those delete or keep other rows than the
 * client meant. Each has a bit, and its name at that bit's index. */
enum { PREPARES_KEYS_OFF = 1, PREPARES_TRANSACTION = 2, PREPARES_TEMP = 4 };
extern const char *const sql_preparations[];

/* The PRAGMA's bit, or 0. *sets is false if the value only restores the default. */
unsigned sql_pragma_prepares(const char *name, const char *value, bool *sets);

#endif
