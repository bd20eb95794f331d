/* What SQL from outside may do on a connection: reach its one database, and
 * nothing else. SQLite asks for each thing that a statement, a view or a trigger
 * does when it is compiled.
 *
 * Refused: other databases and files (ATTACH, VACUUM INTO, load_extension()),
 * PRAGMAs that pragmas.h forbids, and functions that give orders to
 * the cluster.
 * SQLite does not ask about every call: not about a column's DEFAULT, for one.
 * So these functions are also replaced, for the rest of the connection's life.
 *
 * That a reader does not write is not decided here: its connection cannot. */
#ifndef FLOTILLA_SQL_GUARD_H
#define FLOTILLA_SQL_GUARD_H

#include <sqlite3.h>

#define SQL_GUARD_FUNCTIONS 11

/* What the engine has to know of a statement. Only plain ones can be run again without being
 * compiled again: a PRAGMA, for one, takes effect when it is compiled. */
enum sql_kind { SQL_PLAIN, SQL_ONCE, SQL_BEGIN, SQL_COMMIT, SQL_ROLLBACK, SQL_SAVEPOINT };

struct sql_guard
{
    bool is_stream;     /* its statements may set options of the connection */
    bool has_committed; /* else flotilla_last_commit() is NULL: it would name another stream's */
    bool trusts_pragma; /* the engine's own is being run */
    /* Sees what SQLite asks, too; or NULL. */
    void (*observer)(void *data, int action, const char *a, const char *b, const char *db);
    void *observer_data;

    enum sql_kind kind; /* of the statement that is being compiled */
    bool pragma_writes; /* that statement is a PRAGMA that writes to the database */
    unsigned sets, resets; /* what that statement prepares for later ones, and takes back; see pragmas.h */
    bool has_settings; /* options or temporary tables, which last as long as the connection */
    bool has_deferred; /* defer_foreign_keys was set, and may still be on */
    bool nests_changes; /* a trigger or view that calls changes() was compiled */
    char why[200];     /* what was refused last, and what to do instead; "": nothing */
    struct sql_refused
    {
        struct sql_guard *guard;
        const char *name;
    } refused[SQL_GUARD_FUNCTIONS]; /* what the replacements are called with */
};

/* From now on; g must live as long as db. Returns SQLite's code. */
int sql_guard_on(struct sql_guard *g, sqlite3 *db);

#endif
