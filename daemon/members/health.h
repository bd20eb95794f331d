/* Which members are sick, and why. A machine that half fails still answers, so being connected
 * proves little.
 *
 * Each node tells the others what only it can see (HEALTH in lib/wire/wire.h): its disk, its
 * certificate, the members that it has a link to, and a client that holds others up. The leader
 * adds the followers that do not store what it sends. So all nodes come to the same verdict.
 *
 * A leader whose disk hangs hands over, but only if a majority's disks have lately been fast. So
 * slow disks, or a stall of all disks, cause no election. */
#ifndef FLOTILLA_HEALTH_H
#define FLOTILLA_HEALTH_H

#include "daemon/base/disk_probe.h"
#include "daemon/status/health_rules.h"
#include "daemon/members/peers.h"

struct health
{
    struct node *node;
    struct disk_probe probe;
    uint64_t clock;     /* ms; it stands still while this process does */
    uint64_t ticked_at; /* uv_now() */
    struct disk_watch disk;
    struct health_report own;
    /* By the places of peers.list; PEERS_MAX is this node. */
    struct follower_watch followers[PEERS_MAX];
    uint64_t cut_since[PEERS_MAX][PEERS_MAX + 1]; /* [a][b] with a < b; 0: the link is not cut */
};

/* True while this node stores a term or vote, and then for as long as the others' disks may need. */
bool health_awaits_votes(const struct health *h);

/* Adds ailments, blockers and cut links to a status that has its members. */
void health_status(const struct health *h, struct node_status *s);

#endif
