/* Commands that evaluate a schema use the SQLite that this machine's node is set up with. */
#ifndef FLOTILLA_CLI_OWN_SQLITE_H
#define FLOTILLA_CLI_OWN_SQLITE_H

#include "cli/base/cli.h"

/* Set by main. */
extern char **own_sqlite_argv;

/* Call it right after args_parse, because the command may start again (lib/dialect/library.h). False after a
 * complaint. */
bool own_sqlite_choose(const struct args *a);

/* A command that this machine's settings file names. False: it names none, or another user can change it. */
bool own_settings_command(const struct args *a, const char *key, char *out, size_t size);

#endif
