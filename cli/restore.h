/* The parts of `flotilla restore`: cmd_restore.c (a file), restore_history.c, restore_archive.c. */
#ifndef FLOTILLA_CLI_RESTORE_H
#define FLOTILLA_CLI_RESTORE_H

#include <jansson.h>

#include "cli/cli.h"
#include "cli/import.h"
#include "core/moment.h"

/* Where a moment goes. */
struct restore_to
{
    const struct args *args;
    const char *dir; /* of the node that it goes through */
    unsigned timeout_s;
    json_t *results; /* owned; an object for each database that was restored */
};

/* Make the source, which is the database of this name at that moment, the content of the database
 * that --as names, or of the same. Asks if something is replaced. The exit code, after a
 * complaint. */
int restore_moment(struct restore_to *to, const char *db, struct source *s, const struct moment *m);

/* --at without --from */
int restore_from_history(struct restore_to *to);

/* --from URL */
int restore_from_archive(struct restore_to *to);

#endif
