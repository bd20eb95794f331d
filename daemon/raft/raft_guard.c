/* The guards between Flotilla and libraft 0.22 (doc/internals/libraft.md): set-up, what
 * comes in, what is proposed. raft_guard_impl.h lists the other parts.
 *
 * How: every function of struct raft_io that matters is replaced by one of
 * ours, which calls the original in g->inner. Requests that come back through
 * a callback travel in a wrapper of ours. A uv_prepare handle runs what must
 * not run inside raft's own callbacks, before the loop waits for events:
 * the callbacks of what was proposed, delivering a held InstallSnapshot (G1) or entries (G24),
 * and announcing a commit (G8).
 *
 * The happy path of a commit on the leader:
 *
 * - raft_guard_apply: one buffer to raft_apply; raft calls append and send.
 * - append's callback or a follower's answer (recv) moves the commit index;
 *   raft applies the entry; hooks.changed is called when raft has returned.
 * - the callbacks of applied entries run; they may propose the next entry,
 *   whose message carries the new commit index for free.
 * - before the loop sleeps, on_prepare sends a heartbeat if some follower was
 *   not told the commit index by then; a moment later, if another entry is about
 *   to follow.
 *
 * Failure modes: a proposal is refused when the window is full, this node does
 * not lead, or raft is closing (G6); once raft took it, its outcome comes
 * through its callback, exactly once. An error in between, which leaves the
 * entry half in, is fatal.
 *
 * What was read in libraft 0.22.1 and is relied upon: raft_apply frees the
 * buffer or has handed it to the log whenever it returns 0, and has not touched
 * it when it returns NOTLEADER or NOSPACE; with legacy.closing set, raft_apply
 * returns an uninitialised value and loses the request, so it is never called
 * then. */
#include "daemon/raft/raft_guard_impl.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/raft/fatal.h"
#include "daemon/raft/messages.h"

#define CATCH_UP_ENTRIES 2048 /* a follower applies a whole message in one turn of its loop */
#define INSTALL_TIMEOUT_MS 1000

/* --- finding things ------------------------------------------------------- */

static thread_local struct raft_guard *guards;

struct raft_guard *guard_of(const struct raft_io *io)
{
    struct raft_guard *g = guards;

    while (g != NULL && g->io != io) {
        g = g->impl->next;
    }
    assert(g != NULL);
    return g;
}

bool guard_closing(const struct raft_guard *g)
{
    return g->impl->closing || g->raft->legacy.closing;
}

void guard_notify(struct raft_guard *g)
{
    if (g->depth == 0 && g->hooks.changed != NULL && !guard_closing(g)) {
        g->hooks.changed(g->hooks.data);
    }
}

/* --- G1, G8, G13: recv, tick, and what runs before the loop sleeps ------------- */

/* G21: raft answers a message of an earlier term with the current term and an uninitialised last
 * index, and rejects only its previous index. A snapshot has none, so the answer reads as a success.
 * If the sender leads again by then, it takes its whole log for acknowledged.
 * So such a message is made one that raft rejects. Test: stale_messages_acknowledge_nothing. */
static void ensure_rejection(const struct raft_guard *g, struct raft_message *message)
{
    raft_term term = raft_current_term(g->raft);

    if (message->type == RAFT_INSTALL_SNAPSHOT && message->install_snapshot.term < term) {
        struct raft_message heartbeat = message_heartbeat(message);

        guard_free_install(message);
        *message = heartbeat;
    }
    if (message->type == RAFT_APPEND_ENTRIES && message->append_entries.term < term &&
        message->append_entries.prev_log_index == 0) {
        message->append_entries.prev_log_index = 1;
    }
}

/* G26: a rejection that comes late makes raft probe below what the follower has acknowledged, and from
 * there it sends no entries. So an acknowledgement repeats the highest one, which brings raft back. The
 * rejection cannot be dropped: a follower that was restored from a copy gets its snapshot that way.
 * Test: acknowledgements_never_go_back. */
static void repeat_acknowledgement(const struct raft_guard *g, struct raft_message *message)
{
    struct raft_append_entries_result *r = &message->append_entries_result;
    raft_index match;

    if (message->type == RAFT_APPEND_ENTRIES_RESULT && r->rejected == 0 &&
        raft_match_index(g->raft, message->server_id, &match) == 0 && r->last_log_index < match) {
        r->last_log_index = match;
    }
}

/* Raft's window counts entries, and is the same for all followers. Commits to many databases must not wait for
 * each other's round trips, so it grows with those. Nor may a long log take a round trip for every 32 small
 * entries. So it is wider while raft answers an acknowledgement, which it does to that follower alone. */
static void set_window(const struct raft_guard *g, const struct follower *answered)
{
    size_t n = answered != NULL && answered->entry_bytes != 0 ? INFLIGHT_CATCH_UP_BYTES / answered->entry_bytes : 0;

    n = n < INFLIGHT_ENTRIES ? INFLIGHT_ENTRIES : n < CATCH_UP_ENTRIES ? n : CATCH_UP_ENTRIES;
    raft_set_max_inflight_entries(g->raft, (unsigned)n + g->apply_count);
}

void guard_deliver(struct raft_guard *g, struct raft_message *message)
{
    bool acknowledges = message->type == RAFT_APPEND_ENTRIES_RESULT && message->append_entries_result.rejected == 0;

    ensure_rejection(g, message);
    repeat_acknowledgement(g, message);
    set_window(g, acknowledges ? guard_find_peer(g, message->server_id) : NULL);
    g->depth++;
    guard_recv(g, message);
    g->depth--;
    set_window(g, NULL);
    guard_notify(g);
}

static void note_contact(struct raft_guard *g,
                         const struct raft_message *message)
{
    struct follower *peer = guard_get_peer(g, message->server_id);

    if (peer == NULL) {
        return;
    }
    peer->contact_ns = uv_hrtime();
    if (message->type == RAFT_APPEND_ENTRIES_RESULT) {
        if (message->append_entries_result.rejected == 0) {
            peer->installing = false;
        }
        peer->answer = message->append_entries_result;
        guard_watch_rejections(g, peer);
        inflight_answered(&peer->inflight, &message->append_entries_result, g->io->time(g->io));
    }
}

void guard_drop(struct raft_message *message)
{
    if (message->type == RAFT_INSTALL_SNAPSHOT) {
        guard_free_install(message);
    } else if (message->type == RAFT_APPEND_ENTRIES &&
               message->append_entries.n_entries > 0) {
        raft_free(message->append_entries.entries[0].batch);
        raft_free(message->append_entries.entries);
    }
}

static bool admit(const struct raft_guard *g, struct raft_message *message)
{
    return g->hooks.admit == NULL ||
           g->hooks.admit(g->hooks.data, message->server_id,
                          message->server_address, &message->server_address);
}

/* G13: libraft takes the first new entry of a message for the one that changes
 * the configuration (membershipUncommittedChange). The follower then never sees the change commit, and
 * its snapshots revert it. So such an entry must come first. What is cut off is sent
 * again after the next heartbeat; it lies in the same batch of memory.
 * Tests: append_is_cut_before_a_change; test_roles_survive_compaction in test_membership.py. */
static void cut_before_change(struct raft_append_entries *args)
{
    for (unsigned i = 1; i < args->n_entries; i++) {
        if (args->entries[i].type == RAFT_CHANGE) {
            args->n_entries = i;
        }
    }
}

raft_id raft_guard_leader(const struct raft_guard *g)
{
    const char *address;
    raft_id id = 0;

    raft_leader(g->raft, &id, &address);
    return raft_current_term(g->raft) > 1 || raft_last_index(g->raft) > 1 || id == g->raft->id ? id : 0;
}

/* G15: a follower would wait out its election timeout, and reject candidates, although the leader's
 * connection has closed. So after two silent heartbeats, members start a pre-vote in turn. Any that still
 * hears the leader refuses. Tests: who_lost_its_leader_stands_at_once; test_failover.py.
 *
 * Is the server that was lost still taken for the leader? */
static bool leader_is_lost(const struct raft_guard *g)
{
    return g->impl->lost != 0 && raft_state(g->raft) == RAFT_FOLLOWER &&
           raft_guard_leader(g) == g->impl->lost;
}

void raft_guard_lost(struct raft_guard *g, raft_id id, unsigned turn)
{
    raft_time now = g->io->time(g->io);

    g->impl->lost = id;
    g->impl->lost_at = now;
    g->impl->stands_at = now + 2 * (turn + 1) * g->heartbeat_ms;
    if (!leader_is_lost(g)) {
        g->impl->lost = 0;
    }
}

/* What it had sent before it died may still come; after that, it lives. */
static void note_the_lost(struct raft_guard *g, struct raft_message *message)
{
    if (message->server_id == g->impl->lost &&
        g->io->time(g->io) - g->impl->lost_at > g->heartbeat_ms / 2) {
        g->impl->lost = 0;
    }
    if (message->type == RAFT_REQUEST_VOTE && leader_is_lost(g)) {
        message->request_vote.disrupt_leader = true;
    }
}

/* What is left is a heartbeat: the follower stays one, and does not stand for
 * election. */
static void keep_out(const struct raft_guard *g, struct raft_message *message)
{
    if (message->append_entries.n_entries > 0 && g->hooks.has_room != NULL &&
        !g->hooks.has_room(g->hooks.data)) {
        guard_drop(message);
        message->append_entries.n_entries = 0;
        message->append_entries.entries = NULL;
    }
}

/* G28: raft sends TimeoutNow once, at the successor's first acknowledgement, and ignores one that is ahead of
 * its log. Nobody would lead until the old leader gives up. To raft, the message that waits here is merely late.
 * Test: test_failover.py. */
static void hold_handover(struct raft_guard *g, const struct raft_message *message)
{
    g->impl->handover = *message;
    g->impl->handover.server_address = "";
    g->impl->handover_until = g->io->time(g->io) + g->raft->election_timeout;
}

static void release_handover(struct raft_guard *g)
{
    struct raft_guard_impl *impl = g->impl;

    if (impl->handover_until != 0 && g->raft->last_stored >= impl->handover.timeout_now.last_log_index) {
        bool is_in_time = g->io->time(g->io) < impl->handover_until;

        impl->handover_until = 0;
        if (is_in_time) {
            guard_deliver(g, &impl->handover);
        }
    }
}

static void on_recv(struct raft_io *io, struct raft_message *message)
{
    struct raft_guard *g = guard_of(io);

    if (!admit(g, message) || (g->hooks.heeds != NULL && !g->hooks.heeds(g->hooks.data, message))) {
        guard_drop(message);
        return;
    }
    if (g->hooks.contradicted != NULL && guard_contradicts(g, message)) {
        guard_drop(message);
        g->hooks.contradicted(g->hooks.data);
        return;
    }
    note_contact(g, message);
    note_the_lost(g, message);
    guard_date_term(g, message);
    if (message->type == RAFT_APPEND_ENTRIES) {
        cut_before_change(&message->append_entries);
        keep_out(g, message);
        guard_take_entries(g, message);
    } else if (message->type == RAFT_TIMEOUT_NOW && message->timeout_now.last_log_index > g->raft->last_stored) {
        hold_handover(g, message);
    } else if (message->type != RAFT_INSTALL_SNAPSHOT || guard_closing(g)) {
        guard_deliver(g, message);
    } else if (g->raft->snapshot.installing) {
        guard_free_install(message); /* raft would ignore it, and leak it */
    } else {
        guard_hold(g->impl, message);
        guard_release_held(g);
    }
}

/* G8: followers would learn of a commit only with the next heartbeat, so announce() tells them at once, or
 * within 2 ms if another entry is about to carry it. And a tick that comes 1 ms early would send no heartbeat,
 * so that the follower falls back to probing and isolated writes wait. So every tick is a heartbeat, and
 * propose() sends isolated entries to probed followers too. Tests: commit_is_announced_once,
 * commit_waits_for_an_entry, announce_beats_the_heartbeat, leader_tick_is_a_heartbeat,
 * installing_peer_is_spared_announcements.
 *
 * With a heartbeat timeout of 0 raft finds that every follower is due one. */
static void heartbeat(struct raft_guard *g)
{
    bool leader = raft_state(g->raft) == RAFT_LEADER;

    if (leader) {
        raft_set_heartbeat_timeout(g->raft, 0);
    }
    g->depth++;
    g->tick(g->io);
    g->depth--;
    if (leader) {
        raft_set_heartbeat_timeout(g->raft, g->heartbeat_ms);
    }
}

/* G19: if storing votes takes longer than the election timeout, no election would ever end. So the timer
 * stands still while this node stores a vote, and then for twice that time; for 6 s if a majority needs a
 * slow disk (health_awaits_votes). Test: test_sick_disk.py. */
static void on_tick(struct raft_io *io)
{
    struct raft_guard *g = guard_of(io);

    if (leader_is_lost(g) && io->time(io) >= g->impl->stands_at) {
        g->raft->election_timer_start = 0; /* it is over */
    } else if (raft_state(g->raft) != RAFT_LEADER && raft_guard_leader(g) == 0 &&
               g->hooks.is_voting != NULL && g->hooks.is_voting(g->hooks.data)) {
        g->raft->election_timer_start = io->time(io); /* G19 */
    }
    guard_forget_silent_leader(g);
    heartbeat(g);
    guard_notify(g);
}

/* A tick also checks which followers answered since the tick before, and takes
 * the others out of pipelining. An announcement comes a fraction of a
 * heartbeat after its predecessor, when their answers may still be on the way:
 * so for this one tick "since" is most of an election timeout ago, and the true
 * mark is put back. (Not all of it: then it could step down.) */
static void announce(struct raft_guard *g)
{
    struct raft *r = g->raft;
    raft_time mark = r->election_timer_start;
    raft_time now = g->io->time(g->io);
    raft_time window = r->election_timeout / 4 * 3;

    r->election_timer_start = now > window ? now - window : 0;
    g->impl->announcing = true;
    heartbeat(g);
    g->impl->announcing = false;
    if (raft_state(r) == RAFT_LEADER) {
        r->election_timer_start = mark;
    }
    guard_notify(g);
}

/* Does a follower that is there wait for this commit index? Those that were
 * silent for an election timeout learn it from the next heartbeat. */
static bool somebody_was_not_told(const struct raft_guard *g, raft_index commit)
{
    const struct raft *r = g->raft;
    uint64_t silent_ns = (uint64_t)r->election_timeout * 1000000u;
    uint64_t now = uv_hrtime();
    unsigned i;

    for (i = 0; i < r->configuration.n; i++) {
        const struct raft_server *server = &r->configuration.servers[i];
        const struct follower *peer = guard_find_peer(g, server->id);

        if (server->id != r->id && server->role != RAFT_SPARE && peer != NULL &&
            !peer->installing && peer->told_commit < commit &&
            now - peer->contact_ns < silent_ns) {
            return true;
        }
    }
    return false;
}

void raft_guard_announce(struct raft_guard *g)
{
    g->impl->announced = 0;
    uv_timer_stop(&g->impl->entry_follows);
}

static void none_followed(uv_timer_t *timer)
{
    (void)timer; /* on_prepare comes next, and announces */
}

void raft_guard_entry_follows(struct raft_guard *g)
{
    uv_timer_start(&g->impl->entry_follows, none_followed, 1, 0);
}

static void do_the_rest(struct raft_guard *g)
{
    struct raft_guard_impl *impl = g->impl;
    raft_index commit;

    guard_call_back(g->raft);
    guard_release_held(g);
    guard_run_queue(g);
    release_handover(g);
    commit = raft_commit_index(g->raft);
    if (raft_state(g->raft) == RAFT_LEADER && commit > impl->announced &&
        !uv_is_active((uv_handle_t *)&impl->entry_follows)) {
        impl->announced = commit;
        if (somebody_was_not_told(g, commit)) {
            announce(g);
        }
    }
    guard_call_back(g->raft);
}

static void on_prepare(uv_prepare_t *handle)
{
    struct raft_guard *g = handle->data;

    assert(g->depth == 0);
    if (g->tick != NULL && !guard_closing(g)) {
        do_the_rest(g);
    }
    if (g->hooks.before_waiting != NULL) {
        g->hooks.before_waiting(g->hooks.data);
    }
}

static int guard_start(struct raft_io *io, unsigned msecs, raft_io_tick_cb tick,
                       raft_io_recv_cb recv)
{
    struct raft_guard *g = guard_of(io);

    g->tick = tick;
    g->recv = recv;
    return g->inner.start(io, msecs, on_tick, on_recv);
}

uint64_t raft_guard_last_contact(const struct raft_guard *g, raft_id id)
{
    const struct follower *peer = id == 0 ? NULL : guard_find_peer(g, id);

    return peer == NULL ? 0 : peer->contact_ns;
}

/* --- G6: propose ---------------------------------------------------------- */

static int map_status(int status)
{
    switch (status) {
        case 0:
            return FLO_OK;
        case RAFT_SHUTDOWN:
        case RAFT_CANCELED:
            return FLO_SHUTDOWN;
        default: /* RAFT_LEADERSHIPLOST, mostly */
            return FLO_UNKNOWN;
    }
}

static void on_applied(struct raft_apply *raft_req, int status, void *result)
{
    struct raft_guard_apply *req = raft_req->data;
    struct raft_guard *g = req->guard;

    (void)result;
    g->apply_count--;
    g->apply_bytes -= req->bytes;
    set_window(g, NULL);
    req->cb(req, map_status(status));
}

/* A follower that raft is probing gets at most one message per heartbeat. An
 * isolated entry does not wait for that; of many in a row only the first is
 * hurried, because to a probed follower each would repeat all before it. */
static int propose(struct raft_guard *g, struct raft_guard_apply *req,
                   const struct raft_buffer *buf)
{
    bool isolated = g->apply_count == 0;
    int rv;

    if (isolated) {
        raft_set_heartbeat_timeout(g->raft, 0);
    }
    g->depth++;
    rv = raft_apply(g->raft, &req->raft, buf, 1, on_applied);
    g->depth--;
    raft_set_heartbeat_timeout(g->raft, g->heartbeat_ms);
    return rv;
}

/* G6: raft_apply keeps only its first buffer, corrupts the log if a length is not a multiple of 8, queues
 * without limit, and returns an uninitialised value while raft is closing. So raft_guard_apply takes one
 * buffer and asserts its length, and this refuses the other two cases. Tests: window_and_refusals,
 * leader_closes. */
static int may_propose(const struct raft_guard *g, size_t n)
{
    if (g->tick == NULL || guard_closing(g)) {
        return FLO_SHUTDOWN;
    }
    if (raft_state(g->raft) != RAFT_LEADER) {
        return FLO_NOTLEADER;
    }
    if (g->apply_count >= GUARD_WINDOW_COUNT ||
        g->apply_bytes + n > GUARD_WINDOW_BYTES) {
        return FLO_BUSY;
    }
    return FLO_OK;
}

int raft_guard_apply(struct raft_guard *g, struct raft_guard_apply *req,
                     void *entry, size_t n,
                     void (*cb)(struct raft_guard_apply *req, int rc))
{
    struct raft_buffer buf = {.base = entry, .len = n};
    int rc = may_propose(g, n);
    int rv;

    assert(n > 0 && n % 8 == 0);
    assert(g->depth == 0);
    if (rc != FLO_OK) {
        free(entry);
        return rc;
    }
    req->raft.data = req;
    req->cb = cb;
    req->guard = g;
    req->bytes = n;
    rv = propose(g, req, &buf);
    if (rv == 0) {
        g->apply_count++;
        g->apply_bytes += n;
        set_window(g, NULL);
        return FLO_OK;
    }
    if (rv != RAFT_NOTLEADER && rv != RAFT_NOSPACE) {
        raft_fatal("apply", raft_strerror(rv)); /* the entry may be half in */
    }
    free(entry);
    return rv == RAFT_NOSPACE ? FLO_FULL : FLO_NOTLEADER;
}

/* --- set up and tear down ------------------------------------------------- */

/* raft is being closed: nothing of ours may outlive its log. */
static void guard_close(struct raft_io *io, raft_io_close_cb cb)
{
    struct raft_guard *g = guard_of(io);
    struct put *put = &g->impl->put;

    g->impl->closing = true;
    guard_free_held(g->impl);
    if (put->state == PUT_WAITING) {
        put->state = PUT_NONE;
        put->cb(put->orig, RAFT_CANCELED);
    }
    g->inner.close(io, cb);
}

static void wrap(struct raft_io *io)
{
    io->close = guard_close;
    io->start = guard_start;
    io->send = guard_send;
    io->append = guard_append;
    io->snapshot_put = guard_snapshot_put;
}

int raft_guard_init(struct raft_guard *g, uv_loop_t *loop, struct raft *raft,
                    struct raft_io *io, unsigned heartbeat_ms,
                    const struct raft_guard_hooks *hooks)
{
    struct raft_guard_impl *impl = calloc(1, sizeof *impl);

    if (impl == NULL) {
        return FLO_NOMEM;
    }
    memset(g, 0, sizeof *g);
    g->raft = raft;
    g->io = io;
    g->inner = *io;
    g->hooks = *hooks;
    g->heartbeat_ms = heartbeat_ms;
    g->impl = impl;
    impl->guard = g;
    impl->next = guards;
    guards = g;
    uv_prepare_init(loop, &impl->prepare);
    impl->prepare.data = g;
    uv_prepare_start(&impl->prepare, on_prepare);
    uv_unref((uv_handle_t *)&impl->prepare);
    uv_timer_init(loop, &impl->entry_follows);
    wrap(io);
    return FLO_OK;
}

/* The election timeout first: libraft triples 150/15, but only when it finds
 * the heartbeat set before. */
void raft_guard_configure(struct raft_guard *g, unsigned election_ms)
{
    struct raft *r = g->raft;

    raft_set_election_timeout(r, election_ms);
    raft_set_heartbeat_timeout(r, g->heartbeat_ms);
    if (r->election_timeout != election_ms ||
        r->heartbeat_timeout != g->heartbeat_ms) {
        log_warn("raft_timeouts", "heartbeat_ms=%u election_ms=%u",
                 r->heartbeat_timeout, r->election_timeout);
        g->heartbeat_ms = r->heartbeat_timeout;
    }
    raft_set_pre_vote(r, true);
    raft_set_capacity_threshold(r, 0);
    set_window(g, NULL);
    /* Our snapshots are manifests: a lost one should not cost 30 s. */
    raft_set_install_snapshot_timeout(r, INSTALL_TIMEOUT_MS);
}

static void on_prepare_closed(uv_handle_t *handle)
{
    free(handle->data);
}

static void on_timer_closed(uv_handle_t *handle)
{
    struct raft_guard_impl *impl = handle->data;

    uv_close((uv_handle_t *)&impl->prepare, on_prepare_closed);
}

void raft_guard_close(struct raft_guard *g)
{
    struct raft_guard **at = &guards;

    if (g->impl == NULL) {
        return;
    }
    while (*at != g) {
        at = &(*at)->impl->next;
    }
    *at = g->impl->next;
    guard_free_held(g->impl);
    guard_clear_queue(&g->impl->queue);
    uv_prepare_stop(&g->impl->prepare);
    g->impl->prepare.data = g->impl->entry_follows.data = g->impl;
    uv_close((uv_handle_t *)&g->impl->entry_follows, on_timer_closed);
    g->impl = NULL;
}
