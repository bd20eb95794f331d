/* Swarm testing: each seed draws which faults and workloads it has at all, and how slow each party is.
 * One fault often hides another's effect: any other node's commit voids the frames that a dead daemon left. */
#ifndef FLOTILLA_SIM_SWARM_H
#define FLOTILLA_SIM_SWARM_H

#include <stdint.h>

/* X(name, percent of the seeds that have it, weight within its group) */
#define SWARM_TRAITS(X)                                                                              \
    /* plan.c */                                                                                     \
    X(FAULT_PARTITION, 60, 2) X(FAULT_ONE_WAY, 60, 1) X(FAULT_KILL, 60, 2) X(FAULT_POWER, 60, 2)     \
    X(FAULT_STOP, 60, 2) X(FAULT_KILL_CLIENT, 60, 2) X(FAULT_STOP_CLIENT, 60, 1)                     \
    X(FAULT_SLOW_DISK, 60, 1) X(FAULT_LEAVE, 60, 1) X(FAULT_DRAIN, 60, 2) X(FAULT_RESET, 60, 2)      \
    X(FAULT_MEMBERS, 60, 2) X(FAULT_SUSPEND, 60, 2) X(FAULT_REMAKE, 40, 2) X(FAULT_TRANSFER, 60, 3)  \
    /* ambush.c */                                                                                   \
    X(AMBUSH_GROUP, 80, 50) X(AMBUSH_KILL_AT_GRANT, 70, 12) X(AMBUSH_KILL_AT_COMMIT, 70, 14)         \
    X(AMBUSH_DRAIN, 70, 4) X(AMBUSH_STOP, 70, 24) X(AMBUSH_SLOW_STATEMENT, 50, 40)                   \
    /* client.c: the first three change the database */                                              \
    X(WORK_TRANSACTION, 90, 30) X(WORK_STATEMENT, 80, 15) X(WORK_SHELVES, 70, 10)                    \
    X(WORK_NOTHING, 60, 15)                                                                          \
    X(WORK_READ, 100, 10) X(WORK_LINEARIZABLE, 80, 22) X(WORK_WAIT, 70, 10) X(WORK_RESYNC, 60, 1)    \
    X(WORK_CLOSE, 70, 2) X(WORK_TOKEN, 70, 5) X(WORK_SIDE, 50, 15)                                   \
    /* in no group */                                                                                \
    X(WITH_SHORTCUT_FAULTS, 80, 1) X(WITH_PARCEL_FAULTS, 70, 1) X(WITH_INTERRUPTS, 50, 1)            \
    X(WITH_DROPS, 80, 1) X(WITH_ONE_WRITING_NODE, 25, 1) X(WITH_SLOW_STATEMENTS, 50, 1)              \
    X(WITH_PREEMPTION, 50, 1) X(WITH_UNEVEN_DISKS, 30, 1) X(WITH_LARGE_WRITES, 50, 1)           \
    X(WITH_READERS, 80, 1) X(WITH_LEASE_FAULTS, 60, 1) X(WITH_DRIFT, 60, 1)

enum trait {
    NO_TRAIT,
#define X(name, percent, weight) name,
    SWARM_TRAITS(X)
#undef X
    TRAIT_N
};

void swarm_draw(void); /* before that, and once healing has begun, a seed has no trait */
void swarm_forgo(enum trait trait);
bool swarm_has(enum trait trait);
enum trait swarm_pick(enum trait first, enum trait last); /* NO_TRAIT: the seed has none of them */

/* These may put the current application to sleep. */
void swarm_compute(void); /* a statement takes time */
void swarm_preempt(void); /* between two steps of the extension */

uint64_t swarm_disk_factor(int node);

#endif
