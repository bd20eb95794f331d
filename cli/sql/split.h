/* The text of SQL: where a statement ends, and what kind it is. Nothing is allocated.
 *
 * A statement ends where sqlite3_complete() says so: at a semicolon outside strings, names and
 * comments, and a trigger at "; END;". That function would read a long statement again with each of
 * its lines, so this one remembers where it is. */
#ifndef FLOTILLA_CLI_SQL_SPLIT_H
#define FLOTILLA_CLI_SQL_SPLIT_H

#include <stddef.h>

#include "lib/base/sql_token.h"

/* All zero before a statement. */
struct sql_scan
{
    enum sql_place {
        SCAN_NOTHING, /* but white space and comments */
        SCAN_PLAIN,
        SCAN_EXPLAIN,
        SCAN_CREATE,
        SCAN_TRIGGER,
        SCAN_TRIGGER_SEMICOLON,
        SCAN_TRIGGER_END
    } place;
    char closer; /* of the open string or name; '*' in a comment; else 0 */
};

/* Go on with text, which ends where a line does. Returns how many of its bytes end the statement,
 * with the semicolon; 0: it does not end here. */
size_t sql_scan(struct sql_scan *scan, const char *text);

/* The same from a statement's start. */
size_t sql_first(const char *text);

/* What ends a statement of sqlite_schema: a view or an index may stop inside a comment. */
const char *sql_ending(const char *sql);

/* What a statement does to a transaction. ROLLBACK TO is VERB_OTHER. */
enum sql_verb { VERB_OTHER, VERB_BEGIN, VERB_COMMIT, VERB_ROLLBACK, VERB_SAVEPOINT, VERB_RELEASE };
enum sql_verb sql_verb(const char *statement);

/* Is text one statement that certainly only reads? */
bool sql_only_reads(const char *text);

#endif
