/* The rules of programs' leases (lib/format/program.h): who gets one, and when it ends.
 *
 *               a record                     the holder gives it back,         a record
 *     none ------------------> held ------- or is silent for too long ------> ending ------> none
 *            for the best runner  | ^
 *            that stands by       '-' each report. The answer is ORDER_STOP if the program is to move
 *
 * The leases come from Raft's log, and are the same on all nodes. The runners are known from their reports
 * to the leader, which copies that list to the other nodes. The leader changes one lease at a time.
 *
 * A singleton has one lease, which stays listed when it has ended, so that the program is missed.
 * `program stop` and `start` repeat that lease's record with another is_stopped.
 * --where-leads has no name that all nodes must share. So each of its runners on the leader gets a lease,
 * once it has waited as long as a predecessor with the same grace could run.
 *
 * No I/O and no clock: programs.c has those. Times are milliseconds of one monotonic clock. */
#ifndef FLOTILLA_LEDGER_H
#define FLOTILLA_LEDGER_H

#include "lib/format/program.h"
#include "daemon/programs/endings.h"

#define LEDGER_LEASES 256
#define LEDGER_RUNNERS 1024

#define RUNNER_FRESH_MS 600 /* since its last report: a runner can be chosen */
#define RUNNER_GONE_MS 1500 /* it is no longer listed */

/* A program moves to a healthy node if its holder has been in one of these states for so long. */
#define HOLDER_STARTING_MS 3000
#define HOLDER_SICK_MS 10000
#define HOLDER_UNSERVED_MS 60000 /* drained or without a daemon: more than any restart should take */

#define HOLDER_UNAWARE_MS 1500 /* for a new holder to report that it has the lease */
#define HOME_WAIT_MS 2000      /* for the last holder's node to find a new leader */

struct runner_report
{
    char name[PROGRAM_NAME_MAX + 1];
    uint64_t runner;
    uint64_t serial; /* reports can overtake each other */
    uint32_t node, grace_ms;
    uint32_t lease; /* that it has; in a state without one, that it has given back */
    enum runner_state state;
    enum runner_host host;
    uint8_t failures; /* in a row; each one changes this number */
};

struct runner_answer
{
    enum runner_order order;
    uint32_t lease; /* with ORDER_RUN and ORDER_STOP; with ORDER_WAIT if the program is stopped */
    uint32_t node;  /* ORDER_WAIT: the holder; ORDER_STOP: the successor. 0: none */
};

struct ledger_runner
{
    struct runner_report said;
    bool is_heard; /* in this term, rather than copied from an earlier leader */
    bool is_deaf;  /* it never learned of its last lease */
    uint64_t first_heard_at, heard_at, state_since, host_since;
    uint64_t served_ms; /* how long this runner has reported RUNNER_RUNS without a break */
};

struct ledger_lease
{
    struct program_lease is;
    /* The rest is the leader's. */
    uint64_t renewed_at;
    uint64_t offered_at; /* the first answer to a holder that still stands by; else 0 */
    bool is_inherited; /* only an earlier leader has renewed it */
    bool is_given_back;
    uint32_t move_to; /* 0: no move is under way */
};

/* Empty when zeroed. */
struct ledger
{
    uint32_t last_number;
    unsigned n_leases, n_runners;
    struct ledger_lease leases[LEDGER_LEASES];
    struct ledger_runner runners[LEDGER_RUNNERS];
    struct endings endings;
    uint32_t leader;
    uint64_t listens_since; /* the term began, or the caller has found that this process stood still */
    bool is_changing; /* the caller puts `change` into the log, and clears this when that is over */
    struct program_lease change;
};

/* ---- On every node ------------------------------------------------------------------------- */

/* A committed record. False: there are too many leases, which no leader allows. */
bool ledger_apply(struct ledger *l, const struct program_lease *record, uint64_t now);

/* May a transaction under this lease enter the log? FLO_OK, also if it is no lease's number; FLO_LOST:
 * never; FLO_BUSY: the lease is ending. */
int ledger_admits(const struct ledger *l, uint32_t lease);

bool ledger_is_stopped(const struct ledger *l, const char *name);

/* NULL: it is not listed. */
const struct ledger_runner *ledger_runner(const struct ledger *l, uint64_t runner);

/* ---- On the leader ------------------------------------------------------------------------- */

/* This node has begun a term, and has applied its whole log. */
void ledger_lead(struct ledger *l, uint32_t node, uint64_t now);

/* No earlier leader has answered a report that was sent after `at`. */
void ledger_inherit(struct ledger *l, uint64_t at);

/* An answer to a holder, old or new, must wait until a majority has confirmed the leader.
 * FLO_STALE: a later report was heard. FLO_TOOBIG: too many leases or runners. */
int ledger_hear(struct ledger *l, const struct runner_report *r, uint64_t now, struct runner_answer *answer);

void ledger_tick(struct ledger *l, uint64_t now);

/* Of a singleton. If *to is 0, the node is chosen. FLO_NOTFOUND, FLO_BUSY; FLO_INVALID: no runner stands by there,
 * or the program is stopped. */
int ledger_move(struct ledger *l, const char *name, uint32_t *to, uint64_t now);

/* Of a singleton. FLO_NOTFOUND, FLO_BUSY. */
int ledger_set_stopped(struct ledger *l, const char *name, bool is_stopped);

/* Of a singleton. FLO_NOTFOUND, FLO_BUSY; FLO_EXISTS: it has a runner on *node. */
int ledger_forget(struct ledger *l, const char *name, uint32_t *node);

#endif
