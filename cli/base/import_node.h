/* The node of this machine that a command goes through when it opens a database's file. */
#ifndef FLOTILLA_CLI_IMPORT_NODE_H
#define FLOTILLA_CLI_IMPORT_NODE_H

#include <jansson.h>

#include "lib/base/db_name.h"

struct args;

/* Any node of this machine that answers, or the one with --node, of the cluster that a names
 * (targets.h). CLI_OK: *dir is its directory, malloc'd. Else after a complaint: CLI_USAGE, or
 * CLI_UNREACHABLE. */
int import_find_node(const struct args *a, char **dir);

/* True if the node in dir is among the members in this /status, which may be NULL. */
bool import_is_member(json_t *status, const char *dir);

/* True if that node has the database, or a history of it. */
bool import_knows(const char *dir, const char *name);

/* The database that is meant (lib/base/db_name.h) by what was given, which databases_check_text has
 * passed: one that the node in dir has; with or_dropped, one in its history; or a new one. False
 * after a complaint, if that is in doubt. */
bool import_name(const char *dir, const char *given, bool or_dropped, char name[DB_NAME_MAX + 1]);

/* What that node calls the database: its label, unless that is the name of another one. */
const char *import_label(const char *dir, const char *name);

/* Does the node with this directory answer? False after a complaint. */
bool import_node_answers(const char *dir);

/* Have the node make the database; or only if its folder is missing. False after a complaint. */
bool import_make(const char *dir, const char *name, unsigned timeout_s);
bool import_make_folder(const char *dir, const char *name, unsigned timeout_s);

/* See WIRE_VERB_LIKE. If that restricts the database, the node makes it now. False after a complaint. */
bool import_inherit(const char *dir, const char *name, char kind, const char *source, unsigned timeout_s);

#endif
