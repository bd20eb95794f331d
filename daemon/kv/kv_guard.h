/* What SQL from outside may do on a connection: reach its one database, and
 * nothing else. SQLite asks for each thing that a statement, a view or a trigger
 * does when it is compiled.
 *
 * Refused: other databases and files (ATTACH, VACUUM INTO, load_extension()),
 * BEGIN and COMMIT, since one request is one transaction, PRAGMAs that are not
 * listed in kv_guard.c, and functions that give orders to the cluster.
 * SQLite does not ask about every call: not about a column's DEFAULT, for one.
 * So these functions are also replaced, for the rest of the connection's life.
 *
 * That a reader does not write is not decided here: its connection cannot. */
#ifndef FLOTILLA_KV_GUARD_H
#define FLOTILLA_KV_GUARD_H

#include <sqlite3.h>

#define KV_GUARD_FUNCTIONS 9

struct kv_guard
{
    char why[200]; /* what was refused last, and what to do instead; "": nothing */
    struct kv_refused
    {
        struct kv_guard *guard;
        const char *name;
    } refused[KV_GUARD_FUNCTIONS]; /* what the replacements are called with */
};

/* From now on, until kv_guard_off; g must live as long as db. SQLite's code. */
int kv_guard_on(struct kv_guard *g, sqlite3 *db);
void kv_guard_off(sqlite3 *db);

#endif
