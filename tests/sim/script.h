/* Scripted schedules, for the branches that random seeds reach seldom or never. schedules.c has them.
 *
 * A script begins with three healthy nodes, of which node 1 leads, and applications that wait for orders.
 * After its last step all is healed, so the usual invariants tell whether each answer was true. */
#ifndef FLOTILLA_SIM_SCRIPT_H
#define FLOTILLA_SIM_SCRIPT_H

#include "tests/sim/app.h"

/* A step's `who` is a node's number for its daemon, or this for an application. */
#define CLIENT(node, slot) (10 * (node) + (slot))
#define ANY_RESULT (-1)

enum verb {
    END,
    START,     /* `who` begins the operation, or else the SQL in `text` */
    EXPECT,    /* run until that returns; it must return `value` */
    AWAIT,     /* run until a line of the trace begins with `text`; an application stays just there */
    PASS,      /* run for `value` ms */
    INTERRUPT, /* sqlite3_interrupt() */
    PAUSE,     /* SIGSTOP */
    RESUME,
    SUSPEND, /* its machine, for `value` ms, while the next steps go on */
    FREEZE,  /* the same, but none of its clocks counts that time */
    KILL,
    LEAVE, /* SIGTERM */
    RESTART,
    COPY,      /* its directory */
    RESTORE,   /* it loses power, gets the copy for its directory, and starts */
    TRANSFER,  /* of leadership, to node `value` */
    CUT,       /* the direction to node `value`; 0: all its links */
    DELAY,     /* what it has sent to other nodes on streams arrives after `value` ms, even if it dies */
    DEAFEN,    /* raft's messages to it are lost for `value` ms */
    RESET,     /* its streams to node `value` */
    MEND,      /* every cut */
    FAIL,      /* after `skip` calls of `text`, its next one returns `value`: see FALLIBLE */
    FILL_DISK, /* it reports no free space */
    LOW_DISK,  /* it has less than min-free if `value` is 1, and else enough */
    RESYNC,    /* of all its replicas */
    EMPTY,     /* its file `text` loses all content */
    LIMIT,     /* max-transaction is `value` bytes */
    UNASKED,   /* the leader does not ask it about its guests */
    CHANGE,    /* run until the member_verb `value` is carried out on it */
    STANDBY,   /* the same for adding it without a vote */
    ORDER,     /* only give the order of a CHANGE */
    WIPE,      /* it starts with an empty directory */
    READS,     /* its reader reads from now on, also whenever a write is acknowledged */
    DRIFT,     /* its clocks gain `value` per thousand */
    SLOW_JOBS, /* its replicas are slow for `value` ms, but its journal is not */
    DISTANCE,  /* `value` ms between any two nodes */
    PARCELS    /* each transaction that has the lock alone becomes a parcel */
};

struct step
{
    enum verb verb;
    int who, value;
    const char *text;
    int (*operation)(struct app *a);
    unsigned skip;
};

struct script
{
    const char *name;
    struct step steps[50];
    unsigned n_late; /* further nodes, which wait to be added */
};
extern const struct script scripts[];
extern const unsigned n_scripts;

void script_run(const struct script *s);
void script_obey(struct app *a); /* in an application: carry out its order, if it has one */

#endif
