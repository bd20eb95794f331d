/* --where-leads during an upgrade. While a member runs a release without leases, the runner asks its daemon
 * whether it leads, as that release's runners do. The times are those of a lease (core/program.h), but only
 * the permit (ext/run.h) refuses late commits. */
#ifndef FLOTILLA_RUNNER_OLDER_LEADER_H
#define FLOTILLA_RUNNER_OLDER_LEADER_H

#include "core/client.h"

struct older_leader
{
    uint64_t term; /* in which the node led when last asked; or 0 */
    int64_t since; /* run_now() of the first confirmation in that term; or 0 */
};

/* True if a majority confirms now that the node leads, and it has led for ms. */
bool older_leader_has_led(struct older_leader *l, struct client *c, uint32_t ms);

#endif
