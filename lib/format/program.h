/* A program that runs on one node at a time: what its runners and the daemons agree on.
 *
 * A runner is a `flotilla run --singleton` or `--where-leads`. Each one reports to the leader ten
 * times a second, and is told what to do. The leader gives one of them the program's lease, by a
 * record in Raft's log. Two separate rules keep that holder apart from its successor.
 *
 * PROCESSES, by time. If a report sent at t is answered with ORDER_RUN or ORDER_STOP, a majority has
 * confirmed the leader since t. So the clocks need only run at the same rate:
 *
 *     holder    t ---- patience ----> SIGTERM ---- grace ----> SIGKILL
 *     leader      heard ---------- patience + grace + PROGRAM_MARGIN_MS ----------> ends the lease
 *
 * COMMITS, by the order of the log. Leases are numbered from 1, and the program's commit ids contain
 * that number. No such transaction enters the log behind the record that ends its lease.
 *
 *     63     60                 28             0
 *     +------+------------------+--------------+
 *     | 0xa  | lease            | serial       |
 *     +------+------------------+--------------+
 *
 * The id follows a transaction everywhere, even if another process proposes it. The random id of an
 * older extension names a given lease once in 2^36 commits, and may then be refused like any conflict. */
#ifndef FLOTILLA_PROGRAM_H
#define FLOTILLA_PROGRAM_H

#include <stdint.h>

#define PROGRAM_NAME_MAX 63
#define PROGRAM_NAME_RULE "1 to 63 letters, digits, '.', '_' or '-', beginning with a letter or digit"
#define PROGRAM_NAME_LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
#define PROGRAM_OF_LEADER "@leader" /* --where-leads adds this to the command's name */

#define PROGRAM_LEASE_ENDED "this program's lease has ended, and it may be running on another node"

#define PROGRAM_REPORT_MS 100
#define PROGRAM_MARGIN_MS 300
#define PROGRAM_GRACE_MAX_MS 3600000
#define PROGRAM_START_MAX_MS 3600000 /* until a program's check first passes */
#define PROGRAM_STEADY_MS 60000      /* serving for this long makes up for earlier failures */

/* The numbers of these three enums are part of the protocol. */
enum runner_state {
    RUNNER_STANDS_BY,
    RUNNER_RESTS,  /* the program has failed here, and is not tried again yet */
    RUNNER_LEAVES, /* its last report */
    RUNNER_STARTS, /* it has the lease from here on. It waits for its node's replicas */
    RUNNER_RUNS,   /* and the program's check, if it has one, passes */
    RUNNER_STOPS,
    RUNNER_AWAITS_CHECK, /* the program has started, and its check has not passed yet */
    RUNNER_FAILS_CHECK   /* the check no longer passes */
};

/* Of a runner's node, from best to worst. */
enum runner_host { HOST_WELL, HOST_DRAINS, HOST_SICK, HOST_WITHOUT_DAEMON };

enum runner_order {
    ORDER_WAIT, /* the runner has no lease */
    ORDER_SOON, /* the same, but the lease is changing hands: ask again at once */
    ORDER_RUN,
    ORDER_STOP /* end the program within its grace, and give the lease back */
};

/* A PROGRAM record (lib/format/entry.h). */
struct program_lease
{
    char name[PROGRAM_NAME_MAX + 1];
    uint32_t number;
    uint32_t node;   /* 0: the lease has ended, and is removed from the list */
    uint64_t runner; /* the holder's random id; 0: the lease has ended */
    uint32_t grace_ms;
    bool is_stopped; /* by an administrator: the holder must end the program, and has no successor */
};

static inline bool runner_has_lease(enum runner_state state)
{
    return state >= RUNNER_STARTS;
}

/* With or without PROGRAM_OF_LEADER. */
bool program_name_valid(const char *name);
bool program_follows_leader(const char *name);

/* How long a holder goes on without an answer. */
uint32_t program_patience_ms(const char *name);

/* How long the leader waits for a silent holder. */
uint32_t program_lease_ms(const char *name, uint32_t grace_ms);

static inline uint64_t commit_id_under_lease(uint32_t lease, uint32_t serial)
{
    return (uint64_t)0xa << 60 | (uint64_t)lease << 28 | (serial & 0xfffffff);
}

/* 0: it names none. */
static inline uint32_t commit_id_lease(uint64_t id)
{
    return id >> 60 == 0xa ? (uint32_t)(id >> 28) : 0;
}

#endif
