/* Programs with a lease (lib/format/program.h), which --programs adds to a seed.
 *
 *   keeper.c   the processes of one runner, around the real cli/run/singleton.c
 *   runners.c  which runners there are, their faults, and who writes under their leases
 *   leases.c   the invariants */
#ifndef FLOTILLA_SIM_PROGRAMS_H
#define FLOTILLA_SIM_PROGRAMS_H

#include "cli/run/keeper.h"
#include "tests/sim/sim.h"

/* One `flotilla run`, with its supervisor and its program. */
struct runner
{
    struct run run;
    struct runner *older; /* the list of all, dead ones included */
    struct proc *proc;
    struct coro *coro;
    struct keeper_page page;
    bool waits, has_signal; /* in keeper_wait; SIGTERM is pending */

    bool runs;             /* the program's process exists */
    bool is_broken;        /* it fails soon after each start */
    int64_t exits_at;      /* run_now() */
    uint64_t zombie_until; /* a process that has escaped the supervisor writes until then */
};
extern struct runner *newest_runner;

/* ---- keeper.c ---- */

struct runner *runner_new(int node, const char *name, unsigned grace_ms);
void runner_terminate(struct runner *r); /* SIGTERM */

/* Applies the deadlines that have passed. True if the program still runs. */
bool runner_supervise(struct runner *r);

/* ---- runners.c ---- */

void runners_start(void);
void runners_heal(void);
void runners_lose_power(int node);
void runners_program_ended(struct runner *r);
void runners_aim(uint32_t lease); /* may end this lease, whose transaction is under way */

/* For the current application's next write; 0: it writes under none. */
uint32_t runners_choose_lease(void);

/* A program that has not run anywhere since then, or NULL. */
const char *runners_missing(uint64_t since);

/* ---- leases.c ---- */

void leases_check_start(const struct runner *r);
void leases_check_renewal(const struct runner *r);
void leases_check_entry(const struct node *n, uint64_t index, const struct raft_buffer *entry);
bool leases_find_late(const struct node *n, struct wire_blob records, struct record *late);
void leases_count_write(bool is_committed);
uint32_t leases_ended(void); /* the lease that has ended last, or 0 */

#endif
