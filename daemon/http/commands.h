/* What to type to mend a problem: "commands" of the problems in /status.
 *
 * Each is a line for a POSIX shell, with real numbers and names, quoted. None deletes or replaces
 * data. The other nodes are taken to be run in the same way as this one. */
#ifndef FLOTILLA_COMMANDS_H
#define FLOTILLA_COMMANDS_H

#include <limits.h>

#include "daemon/status/problem.h"

/* How this node is run. */
struct site
{
    char dir[PATH_MAX];     /* the node's */
    char cluster[PATH_MAX]; /* the directory of 'flotilla cluster start'; "": it was not that */
    bool has_systemd, has_kubernetes;
    bool is_plain_process; /* set up by `flotilla init --dir` or `join --dir` */
    bool has_authority; /* so it can invite */
};

/* Looks at the disk: for the start of the daemon. */
void site_find(struct site *site, const char *dir, uint32_t id);

/* label: where or when to type it. */
typedef void command_cb(void *data, const char *label, const char *command);

/* FLO_NOMEM: some are missing. */
int commands_each(const struct node_status *s, const struct site *site, const struct fix *fix,
                  command_cb *cb, void *data);

#endif
