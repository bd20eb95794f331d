/* Faults for a cluster on this machine: a process of its own that injects one
 * after the other, ends each, and waits until the cluster is whole again.
 *
 *   kill       SIGKILL; started again after a while
 *   stop       SIGSTOP; SIGCONT after a while
 *   partition  nothing passes between this node and the others. Only for a
 *              cluster that was started with --proxied: its nodes reach each
 *              other through flotilla-faultproxy
 *   disk       the node is restarted with a --min-free above what its disk
 *              has: it does all that a full disk makes it do (no writes, no
 *              leadership), while the disk is not really full
 *   restart    SIGTERM, and started again
 *   resync     the leader is told to send it the pages in which it differs
 *   loss       SIGKILL for good, just after a large commit for which the
 *              majority needed a node that had to resync. Its files stay
 *
 * Each is aimed at the leader, or at a follower; who that is, is found out when
 * it begins. Kind, target and length come from the seed. One fires when its
 * effect was seen: the process gone or stopped, bytes held by the proxy, the
 * node's own word that its disk is low, a resync that ended well.
 *
 * Only one node is ill at a time, so a majority always lives. Whatever happens
 * to the command, what was stopped goes on and what was killed is started: the
 * process notices that its parent is gone. Only its own SIGKILL leaves a node
 * down; 'flotilla cluster start' starts it, and `kill -CONT` wakes it.
 * A loss is the exception: twice it has no majority while nodes start, and the
 * lost node stays down. */
#ifndef FLOTILLA_CLI_FAULT_H
#define FLOTILLA_CLI_FAULT_H

#include <stdint.h>
#include <sys/types.h>

#include "cli/base/layout.h"
#include "cli/base/targets.h"

#define FAULTS_MAX 4096u /* of one run */

enum fault_kind {
    FAULT_KILL,
    FAULT_STOP,
    FAULT_PARTITION,
    FAULT_DISK,
    FAULT_RESTART,
    FAULT_RESYNC,
    FAULT_LOSS,
    FAULT_KINDS
};
extern const char *const fault_names[FAULT_KINDS];

#define FAULT_LEADER 0u /* a target; others: the Nth node that does not lead */
#define FAULT_SAME 99u /* the node of the step before, whoever leads now */
#define FAULT_NODE(i) (100u + (i)) /* this very node */

struct fault_step
{
    enum fault_kind kind;
    unsigned target;
    unsigned for_ms;
};

/* Either kinds, dealt at random until told to end, or a list of steps. */
struct fault_plan
{
    unsigned kinds; /* bits; 0: none */
    const struct fault_step *steps;
    unsigned n_steps;
    unsigned interval_ms; /* from the beginning of one to that of the next */
    unsigned settle_ms; /* for the cluster to be whole again after one */
    uint64_t seed;
};

struct fault_event
{
    struct fault_step step;
    unsigned node;
    int64_t start_ns, end_ns;
    bool led; /* the node led when it began */
    bool fired;
    char note[96]; /* what else there is to say of it */
};

/* In memory that the process of the command shares. */
struct fault_shared
{
    struct fault_event events[FAULTS_MAX];
    unsigned n;       /* that have ended. Atomic */
    bool stop;        /* end what is going on, then yourself. Atomic */
    bool finished;    /* the list of steps is done. Atomic */
    char error[200];  /* why it ended early: the cluster does not recover */
    const char *db;   /* whose resync is waited for. Set before the fork */
    unsigned lost;    /* the node that stays down; 0: none */
    unsigned avoided; /* bit I: clients do not use node I. Atomic */
    unsigned large_wanted, large_done; /* commits of the first client. Atomic */
};

bool fault_wanted(const struct fault_plan *p);
bool fault_loses_node(const struct fault_plan *p);

/* Is every kind that is planned possible here? CLI_OK, or CLI_USAGE after a
 * complaint that says what to do. */
int fault_check(const struct fault_plan *p, const struct layout *l);

/* Number n of the plan; false when there are no more. */
bool fault_plan_step(const struct fault_plan *p, const struct layout *l,
                     unsigned n, struct fault_step *step);

/* The process: returns when told to stop, or when all is done. parent: whose
 * end ends it. */
void fault_process(const struct fault_plan *p, const struct layout *l,
                   const struct targets *t, struct fault_shared *s,
                   pid_t parent);

/* Has every step of the list fired, or without a list every kind? If not,
 * *missing is the name of the first that has not. */
bool fault_covered(const struct fault_plan *p, const struct fault_shared *s,
                   const char **missing);

/* "leader", "follower 2", "node 3"; malloc'd. */
char *fault_target(unsigned target);

/* ---- fault_node.c: how each is done -------------------------------------- */

struct faults
{
    const struct layout *l;
    const struct targets *t;
    struct fault_shared *s;
    pid_t parent;
    unsigned settle_ms;
    char *flotillad;
};

/* Sleep, unless the end is wanted first: then false. */
bool fault_sleep(struct faults *f, unsigned ms);

/* Inject the event's step on its node, and end it. Sets fired and note. */
void fault_inject(struct faults *f, struct fault_event *e);

/* The place in the list, from 1, of the one that leads; 0: nobody does. */
unsigned fault_leader(const struct targets *t);

/* Every node ready, except the lost one (0: none). */
bool fault_whole(const struct targets *t, unsigned lost);

#endif
