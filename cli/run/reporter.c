/* A runner's reports; see reporter.h. */
#include "cli/run/reporter.h"

#include <errno.h>
#include <string.h>
#include <sys/random.h>

#include "cli/base/cli.h"
#include "lib/base/error.h"
#include "lib/directory/home_record.h"
#include "ext/run/run.h"
#include "lib/trust/guest_keys.h"

#define ANSWER_MS 500 /* two round trips: to the leader, and from there to a majority */
#define GUEST_AFTER_MS 300 /* without a renewal; a handover among the daemons takes less */
#define LEAVE_MS 1500
#define LEAVE_AGAIN_MS 20

bool reporter_init(struct reporter *r, const struct run *run)
{
    *r = (struct reporter){.run = run};
    if (getrandom(&r->id, sizeof r->id, 0) != sizeof r->id) {
        complain("cannot get a random number: %s", strerror(errno));
        return false;
    }
    r->id |= 1;
    client_init(&r->client, run->node_dir);
    r->client.once = true;
    leader_link_init(&r->guest, run->node_dir);
    return true;
}

/* ---- Two ways to ask ----------------------------------------------------------------------- */

typedef int way_to_ask(struct reporter *r, struct wire_msg *m, struct wire_msg *answer);

static int ask_daemon(struct reporter *r, struct wire_msg *m, struct wire_msg *answer)
{
    int rc;

    client_listen(&r->client); /* notices a daemon that has gone */
    rc = client_connect(&r->client, uptime_ms());
    if (rc != FLO_OK) {
        return rc == FLO_VERSION ? rc : FLO_IO;
    }
    return client_call(&r->client, m, answer, uptime_ms() + ANSWER_MS);
}

static int ask_as_guest(struct reporter *r, struct wire_msg *m, struct wire_msg *answer)
{
    int rc;

    if (!r->guest.has_key && !frames_usable(&r->guest.frames) &&
        guest_keys_find_database(r->run->node_dir, r->guest_database)) {
        r->guest.database = r->guest_database;
    }
    m->runner.host = HOST_WITHOUT_DAEMON;
    rc = leader_link_connect(&r->guest, uptime_ms());
    return rc == FLO_OK ? leader_link_report(&r->guest, m, answer, uptime_ms() + ANSWER_MS) : rc;
}

/* The lease counts from before the question, however long the answer takes. */
static int ask(struct reporter *r, enum runner_state state, way_to_ask *way)
{
    int64_t asked_at = run_now();
    struct wire_msg answer, m = {
        .type = MSG_RUNNER,
        .runner = {.runner = r->id, .serial = state == RUNNER_LEAVES ? UINT64_MAX : ++r->serial,
                   .grace_ms = r->run->grace_ms, .lease = r->lease, .state = (uint8_t)state, .failures = r->failures,
                   .left_ms = r->good_until > asked_at ? (uint32_t)(r->good_until - asked_at) : 0}};
    int rc;

    snprintf(m.runner.name, sizeof m.runner.name, "%s", r->run->name);
    rc = way(r, &m, &answer);
    if (rc != FLO_OK) {
        return rc;
    }
    if (answer.type != MSG_ORDER || answer.order.order > ORDER_STOP) {
        return answer.type == MSG_RESULT && answer.result.code != FLO_OK ? (int)answer.result.code : FLO_PROTOCOL;
    }
    r->is_stopped = (answer.order.order == ORDER_WAIT && answer.order.lease != 0) ||
                    (answer.order.order == ORDER_STOP && answer.order.node == 0);
    if (runner_has_lease(state) && answer.order.lease != r->lease) {
        answer.order.order = ORDER_WAIT; /* even if a delayed report has won it another one */
    }
    r->order = answer.order.order;
    r->node = answer.order.node;
    r->is_holder = r->order == ORDER_RUN || r->order == ORDER_STOP;
    r->lease = r->is_holder ? answer.order.lease : r->lease;
    r->good_until = r->is_holder ? asked_at + program_patience_ms(r->run->name) : 0;
    return FLO_OK;
}

int reporter_report(struct reporter *r, enum runner_state state)
{
    int64_t renewed_at = r->good_until - program_patience_ms(r->run->name);
    int rc = ask(r, state, ask_daemon);

    if (program_follows_leader(r->run->name)) {
        return rc;
    }
    if (rc == FLO_OK || !r->is_holder) {
        leader_link_disconnect(&r->guest);
    } else if (run_now() - renewed_at >= GUEST_AFTER_MS && ask(r, state, ask_as_guest) == FLO_OK) {
        return FLO_OK;
    }
    return rc;
}

const char *reporter_explain(struct reporter *r, int rc)
{
    switch (rc) {
        case FLO_IO:
            if (home_is_copy(r->run->node_dir)) {
                return home_explain(r->run->node_dir, "this is a copy of a node's directory: " HOME_COPY_ADVICE);
            }
            snprintf(r->error, sizeof r->error, "%s; check that it runs, and that this user may use %.150s",
                     r->client.error, r->run->node_dir);
            return r->error;
        case FLO_VERSION:
            return "a node runs an older release, or the leader has not heard from it yet; upgrade or start it";
        case FLO_IDENTITY:
            return "the other members refuse this node, as they do after 'member remove'; see 'flotilla status'";
        case FLO_TOOBIG:
            return "the cluster has 256 programs or 1024 runners already; stop some, and use 'flotilla program forget'";
        default:
            return "no leader answers; see 'flotilla status'";
    }
}

/* If nobody answers, the lease runs out instead. */
void reporter_leave(struct reporter *r)
{
    int64_t deadline = run_now() + LEAVE_MS;

    while (reporter_report(r, RUNNER_LEAVES) != FLO_OK && r->is_holder && run_now() < deadline) {
        sleep_ms(LEAVE_AGAIN_MS);
    }
    client_close(&r->client);
    leader_link_close(&r->guest);
}
