/* --singleton and --where-leads: the program runs while this runner has its lease (core/program.h).
 *
 *     STANDS_BY --> STARTS --> RUNS --> STOPS --+--> LEAVES      the program or this process is done
 *         ^            ^                        |
 *         |            '---- a first failure ---+
 *         +--------------- moved, or lost ------+
 *         '---- RESTS <-- it keeps failing -----'
 *
 * This process may wait for the network. So it only sets the deadlines, and the supervisor keeps them.
 * The lease is given back once all of the program's processes are gone. */
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>

#include "cli/cli.h"
#include "core/error.h"
#include "runner/catch_up.h"
#include "runner/keeper.h"
#include "runner/reporter.h"

#define SOON_MS 10
#define QUIET_MS 3000   /* a trouble that passes sooner is not mentioned */
#define STEADY_MS 60000 /* a run of this length makes up for earlier failures */
#define FORGIVE_MS 600000 /* and so does standing by for this long */
#define REST_FIRST_MS 1000
#define REST_MAX_MS 30000

struct singleton
{
    struct keeper keeper; /* first */
    struct reporter reporter;
    const char *label; /* for messages */
    bool follows_leader;
    unsigned failures; /* in a row */
    int64_t rest_until;
};

enum ending { STILL_RUNS, PROGRAM_ENDED, TOLD_TO_MOVE, LEASE_LOST };

static int64_t earlier(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

/* ---- Standing by --------------------------------------------------------------------------- */

/* Returns when this runner has the lease, or was told to stop. */
static void stand_by(struct singleton *s)
{
    struct reporter *r = &s->reporter;
    int64_t answered_at = run_now();
    int said_error = FLO_OK;
    uint32_t said_holder = 0;

    if (s->follows_leader) {
        complain("%s starts when the node in %s leads", s->label, r->run->node_dir);
    }
    while (s->keeper.stop_signal == 0) {
        int rc = reporter_report(r, run_now() < s->rest_until ? RUNNER_RESTS : RUNNER_STANDS_BY);

        if (rc == FLO_OK && (r->order == ORDER_RUN || r->order == ORDER_STOP)) {
            return;
        }
        if (s->rest_until != 0 && run_now() - s->rest_until >= FORGIVE_MS) {
            s->failures = r->failures = 0;
        }
        if (rc == FLO_OK) {
            answered_at = run_now();
            said_error = FLO_OK;
        } else if (rc != said_error && run_now() - answered_at >= QUIET_MS) {
            said_error = rc;
            said_holder = 0;
            complain("%s cannot start here for now: %s", s->label, reporter_explain(r, rc));
        }
        if (rc == FLO_OK && r->order == ORDER_WAIT && r->node != 0 && r->node != said_holder) {
            said_holder = r->node;
            complain("node %u has the lease of %s: standing by", r->node, s->label);
        }
        keeper_wait(&s->keeper, rc == FLO_OK && r->order == ORDER_SOON ? SOON_MS : PROGRAM_REPORT_MS);
    }
}

/* ---- Holding the lease --------------------------------------------------------------------- */

/* The program is to find every row that its predecessor has committed. False: it must not start. */
static bool prepare(struct singleton *s)
{
    struct reporter *r = &s->reporter;
    struct catch_up replicas = {.skips_broken = !s->follows_leader};
    int64_t complain_at = run_now() + QUIET_MS / 2;
    bool is_ready = false;

    while (!is_ready && r->order == ORDER_RUN && s->keeper.stop_signal == 0) {
        bool has_all = catch_up_step(&replicas, &r->client);
        int rc = reporter_report(r, RUNNER_STARTS);

        if (rc != FLO_OK && run_now() >= r->good_until) {
            break;
        }
        if (catch_up_awaited(&replicas) != NULL && run_now() >= complain_at) {
            complain_at = INT64_MAX;
            complain("waiting for this node's replica of %s; see 'flotilla status'", catch_up_awaited(&replicas));
        }
        is_ready = has_all && rc == FLO_OK && r->order == ORDER_RUN;
        keeper_wait(&s->keeper, is_ready ? 0 : SOON_MS);
    }
    catch_up_close(&replicas);
    return is_ready && s->keeper.stop_signal == 0;
}

static enum ending look(const struct singleton *s)
{
    bool has_ended = s->keeper.page->has_ended || s->keeper.supervisor == 0; /* is set after is_stopped */

    if (s->keeper.page->is_stopped || s->reporter.order == ORDER_WAIT || s->reporter.order == ORDER_SOON) {
        return LEASE_LOST;
    }
    if (has_ended) {
        return PROGRAM_ENDED;
    }
    if (run_now() >= s->reporter.good_until) {
        return LEASE_LOST;
    }
    return s->reporter.order == ORDER_STOP ? TOLD_TO_MOVE : STILL_RUNS;
}

/* Returns when all processes of the program are gone. A signal to this process has gone to the program
 * already; --where-leads then lets it take as long as it likes. */
static enum ending keep(struct singleton *s)
{
    struct keeper *k = &s->keeper;
    struct reporter *r = &s->reporter;
    enum ending ending = STILL_RUNS;
    int64_t kill_at = INT64_MAX, grace_ms = k->run->grace_ms;
    bool is_late;

    while (k->supervisor > 0 && run_now() < k->page->permit.until) {
        bool stops = ending != STILL_RUNS || k->page->has_ended || k->stop_signal != 0;

        (void)reporter_report(r, stops ? RUNNER_STOPS : RUNNER_RUNS); /* else good_until comes nearer */
        if (ending == STILL_RUNS) {
            ending = look(s);
        }
        if (ending != STILL_RUNS || (k->stop_signal != 0 && !s->follows_leader)) {
            kill_at = earlier(kill_at, earlier(run_now(), k->page->stop_at) + grace_ms);
        }
        keeper_set_deadlines(k, ending == STILL_RUNS ? r->good_until : earlier(run_now(), k->page->stop_at),
                             earlier(kill_at, r->good_until + grace_ms));
        if (run_now() - k->started_at >= STEADY_MS) {
            s->failures = r->failures = 0;
        }
        keeper_wait(k, stops || ending == STILL_RUNS ? PROGRAM_REPORT_MS : 0);
    }
    if (ending == STILL_RUNS) {
        ending = look(s);
    }
    is_late = run_now() >= kill_at && r->is_holder;
    keeper_kill(k);
    if (is_late) {
        complain("%s was killed, because it had not ended after %u s; raise --grace if it needs longer", s->label,
                 k->run->grace_ms / 1000);
    }
    return ending == STILL_RUNS ? LEASE_LOST : ending;
}

/* Trying again is no use if it cannot be run at all. */
static bool has_failed(const struct singleton *s)
{
    int status = s->keeper.page->status, code = WIFEXITED(status) ? WEXITSTATUS(status) : -1;

    return !s->follows_leader && (!s->keeper.page->has_ended || (code != 0 && code != CANNOT_RUN && code != NOT_FOUND));
}

/* True: it is started again on this node, which has its other files. */
static bool note_failure(struct singleton *s)
{
    int status = s->keeper.page->has_ended ? s->keeper.page->status : SIGKILL;
    char *how = WIFEXITED(status) ? format("exited with code %d", WEXITSTATUS(status))
                                  : format("ended by signal %d (%s)", WTERMSIG(status), strsignal(WTERMSIG(status)));

    if (s->failures++ == 0) {
        complain("%s %s: trying once more", s->label, how);
    } else {
        int64_t rest_ms = earlier((int64_t)REST_FIRST_MS << earlier(s->failures - 2, 16), REST_MAX_MS);

        s->rest_until = run_now() + rest_ms;
        s->reporter.failures = (uint8_t)earlier(s->failures, UINT8_MAX);
        complain("%s %s, and has failed %u times in a row: leaving it to the other nodes for at least %d s",
                 s->label, how, s->failures, (int)(rest_ms / 1000));
    }
    free(how);
    return s->failures == 1;
}

static void explain_stop(const struct singleton *s, enum ending ending)
{
    if (s->follows_leader) {
        complain("this node may no longer be the leader: %s was stopped", s->label);
    } else if (ending == TOLD_TO_MOVE) {
        complain("%s was stopped, because it moves to another node", s->label);
    } else {
        complain("%s was stopped, because its lease could not be renewed for %u s: this machine stood still or "
                 "reached no majority; see 'flotilla status'", s->label, program_patience_ms(s->label) / 1000);
    }
}

/* True: this process is to end as the program has. */
static bool take_turn(struct singleton *s)
{
    struct keeper *k = &s->keeper;

    s->rest_until = 0;
    while (prepare(s)) {
        enum ending ending;

        if (s->reporter.lease == 1 && k->page->permit.lease != 1) {
            complain("this is the cluster's first lease: its nodes can no longer go back to a release before 0.4.0");
        }
        complain("this node %s: starting %s", s->follows_leader ? "leads" : "has the lease", s->label);
        k->page->permit.lease = s->reporter.lease;
        keeper_set_deadlines(k, s->reporter.good_until, s->reporter.good_until + k->run->grace_ms);
        keeper_start(k);
        ending = keep(s);
        if (k->stop_signal != 0 && !s->follows_leader) {
            return true;
        }
        if (ending != PROGRAM_ENDED) {
            explain_stop(s, ending);
            break;
        }
        if (!s->follows_leader && k->page->has_ended && k->page->status == 0) {
            complain("%s exited with code 0, which ends this runner and all its processes; a server must stay in "
                     "the foreground", s->label);
        }
        if (!has_failed(s)) {
            return true;
        }
        if (!note_failure(s)) {
            break;
        }
    }
    return false;
}

static void leave(struct keeper *k)
{
    reporter_leave(&((struct singleton *)k)->reporter);
}

int run_singleton(const struct run *run)
{
    struct singleton s = {.follows_leader = program_follows_leader(run->name)};
    bool is_done = false;

    s.label = s.follows_leader ? run->argv[0] : run->name;
    if (!keeper_init(&s.keeper, run) || !reporter_init(&s.reporter, run)) {
        return CANNOT_RUN;
    }
    s.keeper.on_orphaned = leave;
    while (!is_done && s.keeper.stop_signal == 0) {
        stand_by(&s);
        is_done = take_turn(&s);
    }
    leave(&s.keeper);
    return is_done ? keeper_end(&s.keeper) : CLI_OK;
}
