/* The databases in what a node says: /status, or the leader's /_raft/sync-status.
 *
 * A node that has many names only the sick ones and the busiest. What else a command needs is fetched
 * from /_db and put into the same list. */
#ifndef FLOTILLA_CLI_DATABASES_H
#define FLOTILLA_CLI_DATABASES_H

#include "cli/base/cli.h"
#include "cli/base/fetch.h"
#include "lib/base/db_name.h"

/* How many the cluster has, and whether the node has left some out. */
size_t databases_total(json_t *status);
bool databases_are_left_out(json_t *status);

/* The database of that name in the list; NULL: there is none. */
json_t *json_database(json_t *status, const char *name);

/* Have each of n answers list all. False after a complaint. */
bool databases_complete(const struct fetch *f, unsigned n);

/* Fetch one node's whole list anew. confirmed: only if a majority confirms it; else a failure is complained of. */
bool databases_fetch(const struct fetch *f, bool confirmed);

/* Where a node has refused /status to a limited token, make f a status that has only the node's number
 * and that token's databases. */
void databases_instead_of_status(struct fetch *f, unsigned n);

/* The name of the database that a user means, if one of the nodes knows it; else NULL. From nodes
 * that leave some out it is fetched anew. Borrowed from f, until the next call. */
const char *databases_find(const struct fetch *f, unsigned n, const char *typed);

/* Could this be a database at all? False after a complaint. */
bool databases_check_text(const char *command, const char *typed);

/* Tell the user that the text fits both of these names, and what to type instead. */
void databases_complain_of_two(const char *typed, const char *one, const char *other);

/* Its name as in lib/base/db_name.h. False: the node has said nonsense. */
bool database_key(json_t *database, char key[DB_NAME_MAX + 1]);

/* The database in the list that has this name of lib/base/db_name.h, or NULL. */
json_t *database_with_key(json_t *status, const char *key);

/* How to ask its node for exactly this one; malloc'd. Once it is gone, its name may mean another. */
char *database_exact(json_t *database);

/* For commands in hints: " --dir D" or " --nodes …" as the user gave it, or ""; malloc'd. */
char *args_where(const struct args *a);

/* For a command in a hint: the words that mean this database of this cluster; malloc'd. */
char *database_argument(const char *key, const struct args *a);

/* "/_db/NAME" and what follows; malloc'd. */
char *database_route(const char *name, const char *rest);

#endif
