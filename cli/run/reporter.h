/* A runner's reports to the leader (lib/format/program.h). They go through its node's daemon. While that gives
 * no answer, the holder of a singleton reports as a guest, as its program writes. */
#ifndef FLOTILLA_RUNNER_REPORTER_H
#define FLOTILLA_RUNNER_REPORTER_H

#include "lib/wire/client.h"
#include "lib/format/program.h"
#include "ext/guest/leader_link.h"
#include "cli/run/run.h"

struct reporter
{
    const struct run *run;
    struct client client;
    struct leader_link guest;
    char guest_database[DB_NAME_MAX + 1]; /* whose key is used, if guest.key is closed to this user */
    uint64_t id, serial;
    uint8_t failures; /* set by the caller */

    /* From the last answer. */
    enum runner_order order;
    uint32_t node;
    uint32_t lease;     /* the last one that it had */
    bool is_stopped;    /* by `flotilla program stop` */
    bool is_holder;     /* the leader may think that it still has */
    int64_t good_until; /* run_now(): when the program must be stopped; 0: it must be killed */
    char error[512];
};

/* False after a complaint. */
bool reporter_init(struct reporter *r, const struct run *run);

/* Takes up to about a second. A state without a lease gives the last one back. Returns FLO_OK if there was
 * an answer. */
int reporter_report(struct reporter *r, enum runner_state state);

/* Why the last report failed with rc, and what to do. */
const char *reporter_explain(struct reporter *r, int rc);

/* Sends the last report, and frees everything. Also works in a forked child. */
void reporter_leave(struct reporter *r);

#endif
