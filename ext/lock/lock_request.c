/* Asking for the write lock: of the daemon, or of the leader while the daemon is away.
 *
 * No request outlives a call: giving up sends CANCEL and waits for its effect,
 * so a grant never lies about unused. (A grant that crosses the CANCEL is
 * taken; a daemon that does not answer loses the connection, and with it
 * everything it may have granted.) */
#include "ext/lock/lock_impl.h"

#include <stdio.h>

#include "lib/base/error.h"

#define RETRY_FIRST_MS 10
#define FREE_MS 1250 /* to be given a lock that is free; a busy one is told soon */
#define GUESS_SILENCE_MS 500

/* A reader does not wait for a daemon that hangs. */
static int64_t silent_until(const struct replicated *r, int64_t heard_at)
{
    return r->is_guessing && heard_at + GUESS_SILENCE_MS < r->deadline ? heard_at + GUESS_SILENCE_MS : r->deadline;
}

/* The daemon has sent a sign of life. To a writer that means that no other is in the way: only the daemon's own
 * work on the replica, or a guess. Returns until when to wait for the answer now. */
static int64_t prolong(struct replicated *r, uint32_t timeout_ms)
{
    int64_t end = r->client.heard_at + (timeout_ms < WIRE_AFTER_GUESS_MS ? timeout_ms : WIRE_AFTER_GUESS_MS);

    if (timeout_ms == 0) {
        return end + FREE_MS;
    }
    r->deadline = end > r->deadline && !r->is_guessing ? end : r->deadline;
    return silent_until(r, r->client.heard_at) + ANSWER_SLACK_MS;
}

/* The answer to a LOCK, in slices, so that sqlite3_interrupt() ends the wait. A request that is
 * given up is cancelled: the answer may then be a grant that was under way. */
static int await_grant(struct replicated *r, const struct wire_msg *m, struct wire_msg *answer,
                       int64_t deadline, bool *interrupted)
{
    struct wire_msg cancel = {.type = MSG_CANCEL};
    uint64_t request = m->request;
    int64_t until, heard_at = r->client.heard_at;
    int rc;

    do {
        until = deadline - uptime_ms() > SLICE_MS ? uptime_ms() + SLICE_MS : deadline;
        rc = client_receive(&r->client, request, answer, until);
        if (rc == FLO_TIMEOUT && r->client.heard_at > heard_at) {
            deadline = prolong(r, m->lock.timeout_ms);
        }
    } while (rc == FLO_TIMEOUT && until < deadline && !(*interrupted = lock_busy_timeout(r) < 0));
    if (rc != FLO_TIMEOUT) {
        return rc;
    }
    cancel.cancel.cancelled = request;
    rc = client_send(&r->client, &cancel);
    rc = rc == FLO_OK ? client_receive(&r->client, request, answer, uptime_ms() + CLIENT_GRACE_MS)
                      : rc;
    if (rc == FLO_TIMEOUT) {
        client_disconnect(&r->client);
    }
    return rc;
}

/* It needs a WAL. */
static bool may_fail_over(struct replicated *r)
{
    return r->index.shared != NULL && failover_possible(r);
}

static bool is_refused_for_upkeep(const struct wire_msg *answer)
{
    return answer->type == MSG_RESULT && answer->result.code == FLO_BUSY &&
           answer->result.txid == WIRE_UPKEEP;
}

/* If not, a connection's first request goes out before the daemon has said that it shares the lock.
 * That saves microseconds, but the lock alone costs the other clients a round trip between the nodes. */
static bool nodes_are_distant(struct replicated *r)
{
    return r->create == NULL && lock_fence_ready(r) == FLO_OK && r->fence.baton != NULL &&
           r->fence.baton->is_distant;
}

/* One LOCK request, to its answer: FLO_OK with *grant, or why not. */
static int ask_once(struct replicated *r, struct wire_msg *answer, bool *interrupted)
{
    struct wire_msg m = {.type = MSG_LOCK};
    int64_t now, until;
    enum writer writer;
    bool is_first = r->fence.fd < 0, is_distant = nodes_are_distant(r);
    bool is_ahead = !is_distant && client_connect_ahead(&r->client);
    int rc = FLO_OK;

    if (!is_ahead) {
        r->client.once = r->is_guessing || may_fail_over(r);
        rc = client_connect(&r->client, silent_until(r, uptime_ms()));
    }
    if (rc != FLO_OK) {
        return rc;
    }
    now = uptime_ms();
    writer = !is_ahead && (is_distant || !is_first) && r->deadline > now ? group_writer(r) : WRITER_ALONE;
    r->asked_to_share = writer != WRITER_ALONE;
    m.type = r->asked_to_share ? MSG_SHARE : MSG_LOCK; /* they have the same fields */
    snprintf(m.lock.db, sizeof m.lock.db, "%s", r->db);
    m.lock.timeout_ms = r->deadline > now && r->queuing == QUEUE_ALWAYS
                            ? (uint32_t)(r->deadline - now) : 0;
    m.lock.fresh = r->is_guessing ? WIRE_GUESS : lock_can_retry(r);
    if (r->asked_to_share && m.lock.fresh) {
        m.lock.fresh = writer == WRITER_CAREFUL ? WIRE_CAREFUL : WIRE_RIDES;
    }
    until = m.lock.timeout_ms > 0 ? silent_until(r, now) + ANSWER_SLACK_MS : now + FREE_MS;
    rc = client_send(&r->client, &m);
    if (rc == FLO_OK && is_ahead) {
        rc = client_await_welcome(&r->client, silent_until(r, now));
    }
    rc = rc == FLO_OK ? await_grant(r, &m, answer, until, interrupted) : rc;
    if (rc == FLO_OK && !*interrupted && !r->is_guessing && is_refused_for_upkeep(answer)) {
        r->asked_to_share = false;
        m.type = MSG_LOCK;
        m.lock.timeout_ms = 0;
        rc = client_send(&r->client, &m);
        rc = rc == FLO_OK ? await_grant(r, &m, answer, uptime_ms() + FREE_MS, interrupted) : rc;
    }
    if (rc == FLO_OK && answer->type == MSG_GRANT) {
        return FLO_OK;
    }
    if (rc == FLO_OK && answer->type == MSG_RESULT &&
        answer->result.code != FLO_OK) {
        replicated_error(r, 0, "%s: %s", flo_strerror((int)answer->result.code),
                         answer->result.text);
        if (r->queuing != QUEUE_ALWAYS) {
            r->queuing = answer->result.txid == WIRE_IN_USE ? QUEUE_IN_USE : QUEUE_IF_FREE;
        }
        return (int)answer->result.code;
    }
    return rc == FLO_OK ? FLO_PROTOCOL : rc;
}

bool lock_daemon_is_away(const struct replicated *r, int rc)
{
    return (rc == FLO_IO && r->client.frames.fd < 0) || rc == FLO_SHUTDOWN;
}

/* A connection that ended while it was idle is no failure yet: the daemon was there again since, or has
 * made room for other clients. */
static int lock_from_daemon(struct replicated *r, struct wire_msg *answer, bool *interrupted)
{
    bool connected = r->client.frames.fd >= 0;
    int rc = ask_once(r, answer, interrupted);

    if (rc == FLO_IO && connected && !*interrupted) {
        rc = ask_once(r, answer, interrupted);
    }
    if (rc == FLO_OK) {
        failover_not_needed(r);
    }
    return rc;
}

/* Most guesses make one short attempt. A supervisor's guess without the daemon goes on until its deadline, because
 * the supervisor then keeps the lock itself, and its program has no other way to get a turn. */
static bool is_brief_guess(const struct replicated *r)
{
    return r->is_guessing && (r->client.program == 0 || (r->client.frames.fd >= 0 && !r->client.lame_duck));
}

static int lock_anywhere(struct replicated *r, struct wire_msg *answer, bool *interrupted)
{
    int rc = lock_from_daemon(r, answer, interrupted);

    if (*interrupted || !lock_daemon_is_away(r, rc) || !may_fail_over(r)) {
        return rc;
    }
    r->asked_to_share = false;
    if (is_brief_guess(r) && r->deadline > uptime_ms() + GUESS_DETOUR_MS) {
        r->deadline = uptime_ms() + GUESS_DETOUR_MS;
    }
    rc = failover_lock(r, r->deadline, &answer->grant.grant, &answer->grant.txid,
                       interrupted);
    *interrupted = rc != FLO_OK && (*interrupted || lock_busy_timeout(r) < 0);
    answer->grant.held = answer->grant.grant;
    r->in_failover = rc == FLO_OK;
    return rc == FLO_BUSY && !*interrupted && failover_was_denied(r) ? lock_from_daemon(r, answer, interrupted) : rc;
}

/* Is it a file that a program without the extension made, and not one of a database that
 * was dropped? */
static bool is_unknown_file(struct replicated *r)
{
    return !create_was_known(r) && lock_check_files(r) == SQLITE_OK;
}

int lock_request(struct replicated *r, struct wire_msg *answer, bool *interrupted)
{
    int pause = RETRY_FIRST_MS;

    for (;;) {
        int64_t begun = uptime_ms();
        int rc = lock_anywhere(r, answer, interrupted);
        int64_t left = r->deadline - uptime_ms();

        if (rc == FLO_NOTFOUND && is_unknown_file(r)) {
            rc = create_make_known(r, r->deadline);
            rc = rc == FLO_OK ? FLO_BUSY : rc;
        }
        if (rc == FLO_OK || !lock_transient(rc) || left <= 0 || *interrupted ||
            r->queuing == QUEUE_IN_USE || is_brief_guess(r)) {
            return rc;
        }
        /* A guest that has just waited in line would miss its turn if it slept now. */
        if (uptime_ms() - begun < FAILOVER_FILES_MS) {
            sleep_ms(pause < left ? pause : (int)left);
        }
        pause = pause * 2 > RETRY_MAX_MS ? RETRY_MAX_MS : pause * 2;
    }
}
