/* The parts of `flotilla history`: cmd_history.c (what the nodes have), history_archive.c. */
#ifndef FLOTILLA_CLI_HISTORY_H
#define FLOTILLA_CLI_HISTORY_H

#include "cli/cli.h"
#include "cli/fetch.h"

/* List the archive, or with --verify read all of it. Returns the exit code. */
int history_of_archive(const char *url, const struct args *a);

/* For `flotilla status`, from the nodes' documents: how far back one can go, and how the archive
 * is. */
void history_summarise(const struct fetch *f, unsigned n);

#endif
