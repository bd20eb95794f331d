/* --singleton and --where-leads: the program runs while this runner has its lease (lib/format/program.h).
 *
 *     STANDS_BY --> STARTS --> RUNS --> STOPS --+--> LEAVES      the program or this process is done
 *         ^            ^                        |
 *         |            '---- a first failure ---+
 *         +--------------- moved, or lost ------+
 *         '---- RESTS <-- it keeps failing -----'
 *
 * With --check, RUNS is reported only while the check passes, and a hung program is stopped as a failure.
 *
 * This process may wait for the network. So it only sets the deadlines, and the supervisor keeps them.
 * The lease is given back once all of the program's processes are gone. */
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>

#include "cli/base/cli.h"
#include "lib/base/error.h"
#include "cli/run/catch_up.h"
#include "cli/run/checker.h"
#include "cli/run/descendants.h"
#include "cli/run/input.h"
#include "cli/run/keeper.h"
#include "cli/run/reporter.h"

#define SOON_MS 10
#define QUIET_MS 3000   /* a trouble that passes sooner is not mentioned */
#define FORGIVE_MS 600000 /* standing by for this long makes up for earlier failures */
#define HUNG_TIMEOUTS 3   /* a program is hung if no check passes for so many times --check-timeout */
#define REST_FIRST_MS 1000
#define REST_MAX_MS 30000

struct singleton
{
    struct keeper keeper; /* first */
    struct reporter reporter;
    const char *label; /* for messages */
    bool follows_leader;
    int64_t rest_until;
};

enum ending { STILL_RUNS, PROGRAM_ENDED, PROGRAM_HUNG, TOLD_TO_MOVE, TOLD_TO_STOP, LEASE_LOST };

/* ---- Standing by --------------------------------------------------------------------------- */

/* Returns when this runner has the lease, or was told to stop. */
static void stand_by(struct singleton *s)
{
    struct reporter *r = &s->reporter;
    int64_t answered_at = run_now();
    int said_error = FLO_OK;
    uint32_t said_holder = 0;
    bool said_stopped = false;

    if (r->failures == 1) {
        r->failures = 0; /* a single failure does not count against this node */
    }
    if (s->follows_leader) {
        complain("%s starts when the node in %s leads", s->label, r->run->node_dir);
    }
    while (s->keeper.stop_signal == 0) {
        int rc = reporter_report(r, run_now() < s->rest_until ? RUNNER_RESTS : RUNNER_STANDS_BY);

        if (rc == FLO_OK && (r->order == ORDER_RUN || r->order == ORDER_STOP)) {
            return;
        }
        if (r->is_stopped || (s->rest_until != 0 && run_now() - s->rest_until >= FORGIVE_MS)) {
            r->failures = 0;
            s->rest_until = 0;
        }
        if (r->is_stopped && !said_stopped) {
            said_holder = 0;
            complain("%s stays stopped until 'flotilla program start %s'", s->label, s->label);
        }
        said_stopped = r->is_stopped;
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

/* ---- What the check says ------------------------------------------------------------------- */

/* A pass expires, in case the checker itself is stuck or was killed. */
static enum runner_state checked_state(const struct keeper *k)
{
    int64_t passed_at = k->page->passed_at, good_ms = (int64_t)k->run->check.timeout_ms + 2L * CHECK_PAUSE_MS;

    if (k->run->check.command == NULL) {
        return RUNNER_RUNS;
    }
    if (passed_at == 0) {
        return RUNNER_AWAITS_CHECK;
    }
    return k->page->check_fails || run_now() - passed_at >= good_ms ? RUNNER_FAILS_CHECK : RUNNER_RUNS;
}

static bool is_hung(const struct keeper *k)
{
    const struct run_check *c = &k->run->check;
    int64_t passed_at = k->page->passed_at;

    if (c->command == NULL) {
        return false;
    }
    return run_now() >= (passed_at == 0 ? k->started_at + c->start_timeout_ms
                                        : passed_at + CHECK_PAUSE_MS + (int64_t)HUNG_TIMEOUTS * c->timeout_ms);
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
    if (s->reporter.order == ORDER_STOP) {
        return s->reporter.is_stopped ? TOLD_TO_STOP : TOLD_TO_MOVE;
    }
    return is_hung(&s->keeper) ? PROGRAM_HUNG : STILL_RUNS;
}

/* A process of another user may be beyond this one's signals. The lease is kept meanwhile, so that the program
 * neither counts as stopped nor starts elsewhere. True if there was one. */
static bool await_unkillable(struct singleton *s)
{
    int pid = descendants_signal(0);

    if (pid == 0) {
        return false;
    }
    complain("%s cannot be stopped, because this runner may not signal its process %d: kill that, and start "
             "'flotilla run' as the program's user or with CAP_KILL", s->label, pid);
    while (descendants_signal(SIGKILL) != 0) {
        (void)reporter_report(&s->reporter, RUNNER_STOPS);
        sleep_ms(PROGRAM_REPORT_MS);
    }
    return true;
}

/* Returns when all processes of the program are gone. A signal to this process has gone to the program
 * already; --where-leads then lets it take as long as it likes. */
static enum ending keep(struct singleton *s)
{
    struct keeper *k = &s->keeper;
    struct reporter *r = &s->reporter;
    enum ending ending = STILL_RUNS;
    int64_t kill_at = INT64_MAX, steady_at = INT64_MAX, grace_ms = k->run->grace_ms;
    bool is_late;

    while (k->supervisor > 0 && run_now() < k->page->permit.until) {
        bool stops = ending != STILL_RUNS || k->page->has_ended || k->stop_signal != 0;
        enum runner_state state = stops ? RUNNER_STOPS : checked_state(k);

        (void)reporter_report(r, state); /* else good_until comes nearer */
        if (ending == STILL_RUNS) {
            ending = look(s);
        }
        if (ending != STILL_RUNS || (k->stop_signal != 0 && !s->follows_leader)) {
            kill_at = earlier(kill_at, earlier(run_now(), k->page->stop_at) + grace_ms);
        }
        keeper_set_deadlines(k, ending == STILL_RUNS ? r->good_until : earlier(run_now(), k->page->stop_at),
                             earlier(kill_at, r->good_until + grace_ms));
        if (state == RUNNER_RUNS) {
            steady_at = earlier(steady_at, run_now() + PROGRAM_STEADY_MS);
            r->failures = run_now() >= steady_at ? 0 : r->failures;
        }
        keeper_wait(k, stops || ending == STILL_RUNS ? PROGRAM_REPORT_MS : 0);
    }
    if (ending == STILL_RUNS) {
        ending = look(s);
    }
    is_late = !await_unkillable(s) && run_now() >= kill_at && r->is_holder;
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

/* The leader notices a failure by a change of this number, so it must also change at its limit. */
static void count_failure(struct reporter *r)
{
    r->failures = r->failures < UINT8_MAX ? r->failures + 1 : UINT8_MAX - 1;
}

/* The caller frees the text. */
static char *describe_failure(const struct keeper *k, enum ending ending)
{
    int status = k->page->has_ended ? k->page->status : SIGKILL;

    if (ending == PROGRAM_HUNG && k->page->passed_at == 0) {
        return format("did not pass its check within %u s (--start-timeout)", k->run->check.start_timeout_ms / 1000);
    }
    if (ending == PROGRAM_HUNG) {
        return format("did not pass its check for %u s", HUNG_TIMEOUTS * k->run->check.timeout_ms / 1000);
    }
    return WIFEXITED(status) ? format("exited with code %d", WEXITSTATUS(status))
                             : format("ended by signal %d (%s)", WTERMSIG(status), strsignal(WTERMSIG(status)));
}

/* True: it is started again on this node, which has its other files. */
static bool note_failure(struct singleton *s, enum ending ending)
{
    unsigned failures = s->reporter.failures;
    char *how = describe_failure(&s->keeper, ending);

    if (failures <= 1) {
        complain("%s %s: trying once more", s->label, how);
    } else {
        int64_t rest_ms = earlier((int64_t)REST_FIRST_MS << earlier(failures - 2, 16), REST_MAX_MS);

        s->rest_until = run_now() + rest_ms;
        complain("%s %s, and has failed %s%u times in a row: leaving it to the other nodes for at least %d s",
                 s->label, how, failures >= UINT8_MAX - 1 ? "at least " : "", failures, (int)(rest_ms / 1000));
    }
    free(how);
    return failures <= 1;
}

static void explain_stop(const struct singleton *s, enum ending ending)
{
    if (s->follows_leader) {
        complain("this node may no longer be the leader: %s was stopped", s->label);
    } else if (ending == TOLD_TO_STOP) {
        complain("%s was stopped by 'flotilla program stop'", s->label);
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
        bool was_stopped;

        complain("this node %s: starting %s", s->follows_leader ? "leads" : "has the lease", s->label);
        k->page->permit.lease = s->reporter.lease;
        keeper_set_deadlines(k, s->reporter.good_until, s->reporter.good_until + k->run->grace_ms);
        keeper_start(k);
        ending = keep(s);
        if (k->stop_signal != 0 && !s->follows_leader) {
            return true;
        }
        was_stopped = ending != PROGRAM_ENDED && ending != PROGRAM_HUNG;
        if (!was_stopped && !s->follows_leader) {
            count_failure(&s->reporter);
        }
        if (input_ends_runner(k, ending != PROGRAM_ENDED)) {
            return true;
        }
        if (was_stopped) {
            explain_stop(s, ending);
            break;
        }
        if (s->follows_leader) {
            return true;
        }
        if (ending == PROGRAM_ENDED && k->page->has_ended && k->page->status == 0) {
            complain("%s exited with code 0, which ends this runner and all its processes; a server must stay in "
                     "the foreground", s->label);
        }
        if (ending == PROGRAM_ENDED && !has_failed(s)) {
            return true;
        }
        if (!note_failure(s, ending)) {
            break;
        }
    }
    return false;
}

/* The supervisor's copy of the failures dates from the program's start, and would pass for a new one. */
static void leave_as_orphan(struct keeper *k)
{
    struct reporter *r = &((struct singleton *)k)->reporter;

    r->failures = 0;
    reporter_leave(r);
}

int run_singleton(const struct run *run)
{
    struct singleton s = {.follows_leader = program_follows_leader(run->name)};
    bool is_done = false;

    s.label = s.follows_leader ? run->argv[0] : run->name;
    if (!keeper_init(&s.keeper, run) || !reporter_init(&s.reporter, run)) {
        return CANNOT_RUN;
    }
    s.keeper.on_orphaned = leave_as_orphan;
    while (!is_done && s.keeper.stop_signal == 0) {
        stand_by(&s);
        is_done = take_turn(&s);
    }
    reporter_leave(&s.reporter);
    return is_done ? keeper_end(&s.keeper) : CLI_OK;
}
