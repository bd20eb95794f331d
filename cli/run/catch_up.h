/* Waits until a node's replicas have all that the cluster has committed so far. It works in short steps,
 * so that the caller can renew its lease in between. */
#ifndef FLOTILLA_RUNNER_CATCH_UP_H
#define FLOTILLA_RUNNER_CATCH_UP_H

#include "lib/wire/client.h"

/* Zeroed at first, except for skips_broken. */
struct catch_up
{
    bool skips_broken; /* databases that no node can serve: another node would be no better */
    bool is_listed;
    char **behind; /* owned: the labels of replicas that were not healthy */
    size_t n_behind;
};

/* True when it is done. */
bool catch_up_step(struct catch_up *u, struct client *c);

/* The database that it waits for, or NULL. */
const char *catch_up_awaited(const struct catch_up *u);

void catch_up_close(struct catch_up *u);

#endif
