/* The parts of `flotilla history`: cmd_history.c (what the nodes have), history_archive.c,
 * history_dropped.c, cli/changes/history_tables.c. */
#ifndef FLOTILLA_CLI_HISTORY_H
#define FLOTILLA_CLI_HISTORY_H

#include "cli/base/cli.h"
#include "cli/base/targets.h"

/* List the archive, or with --verify read all of it. Returns the exit code. */
int history_of_archive(const char *url, const struct args *a);

/* --table, given the nodes' answers to /_db/NAME/history. Returns the exit code. */
int history_of_tables(const struct targets *t, const struct fetch *answers, const struct args *a,
                      unsigned count, unsigned timeout_s);

/* For `flotilla status`, from the nodes' documents: how far back one can go, and how the archive
 * is. */
void history_summarise(const struct fetch *f, unsigned n);

/* Ask the nodes that gave these answers to /status for their dropped databases. Returns a new object
 * with "dropped", which is null if no node gives this user a list, and "more_dropped". */
json_t *history_dropped(const struct fetch *status, unsigned n, const struct args *a);
void history_show_dropped(json_t *found);

#endif
