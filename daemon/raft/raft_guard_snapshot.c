/* Snapshots: what must wait (guard G1).
 *
 * The happy path of a local snapshot:
 *
 * - raft calls snapshot_put; it is parked and hooks.before_snapshot called.
 * - raft_guard_snapshot_go: the put goes to the disk; its callback tells raft.
 * - an InstallSnapshot that came meanwhile is delivered before the loop waits.
 *   libraft would park it, then read it through a pointer it has cleared (G1).
 *   It also waits for hooks.may_install (G24).
 * - one that comes during another install is freed (raft_guard.c), as libraft would leak it.
 *
 * Tests: install_waits_for_local_snapshot, install_held_at_close, install_passes_otherwise. */
#include "daemon/raft/raft_guard_impl.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "daemon/raft/fatal.h"

/* --- the gate for local snapshots ----------------------------------------- */

static void on_put(struct raft_io_snapshot_put *req, int status)
{
    struct raft_guard *g = req->data;
    struct put *put = &g->impl->put;
    struct raft_io_snapshot_put *orig = put->orig;

    if (guard_closing(g)) {
        /* Also when it succeeded: raft would leak an installed one. */
        status = RAFT_CANCELED;
    }
    put->state = PUT_NONE;
    g->depth++;
    put->cb(orig, status);
    g->depth--;
    guard_notify(g);
}

static void start_put(struct raft_guard *g)
{
    struct put *put = &g->impl->put;

    put->state = PUT_WRITING;
    put->req.data = g;
    g->inner.snapshot_put(g->io, put->trailing, &put->req, put->snapshot, on_put);
}

/* trailing 0 tells an installed snapshot from a local one. */
int guard_snapshot_put(struct raft_io *io, unsigned trailing,
                       struct raft_io_snapshot_put *req,
                       const struct raft_snapshot *snapshot,
                       raft_io_snapshot_put_cb cb)
{
    struct raft_guard *g = guard_of(io);
    struct put *put = &g->impl->put;

    assert(put->state == PUT_NONE);
    put->local = trailing != 0;
    put->orig = req;
    put->cb = cb;
    put->trailing = trailing;
    put->snapshot = snapshot;
    if (put->local && g->hooks.before_snapshot != NULL) {
        put->state = PUT_WAITING;
        g->hooks.before_snapshot(g->hooks.data);
    } else {
        start_put(g);
    }
    return 0;
}

void raft_guard_snapshot_go(struct raft_guard *g)
{
    if (g->impl->put.state == PUT_WAITING) {
        start_put(g);
    }
}

bool raft_guard_taking_snapshot(const struct raft_guard *g)
{
    return g->impl->put.state != PUT_NONE && g->impl->put.local;
}

/* --- InstallSnapshot: G1 -------------------------------------------------- */

void guard_free_install(struct raft_message *message)
{
    raft_configuration_close(&message->install_snapshot.conf);
    raft_free(message->install_snapshot.data.base);
}

void guard_free_held(struct raft_guard_impl *impl)
{
    if (impl->has_held) {
        impl->has_held = false;
        guard_free_install(&impl->held);
        free(impl->held_address);
    }
}

/* The newest wins: the leader sends again what we do not acknowledge. The
 * address belongs to the connection and may go before the message does. */
void guard_hold(struct raft_guard_impl *impl,
                const struct raft_message *message)
{
    guard_free_held(impl);
    impl->held = *message;
    impl->held_address = raft_need(strdup(message->server_address));
    impl->held.server_address = impl->held_address;
    impl->has_held = true;
}

bool raft_guard_snapshot_waits(const struct raft_guard *g)
{
    return g->impl->has_held;
}

static bool replaces_log(const struct raft_guard *g, const struct raft_install_snapshot *s)
{
    return s->term >= raft_current_term(g->raft) && s->last_index > g->raft->last_applied &&
           !raft_guard_has(g, (struct log_place){s->last_index, s->last_term});
}

void guard_release_held(struct raft_guard *g)
{
    struct raft_guard_impl *impl = g->impl;
    const struct raft_install_snapshot *s = &impl->held.install_snapshot;

    if (!impl->has_held || raft_guard_taking_snapshot(g)) {
        return;
    }
    if (replaces_log(g, s)) {
        guard_clear_queue(&impl->queue);
        if (g->hooks.may_install != NULL && !g->hooks.may_install(g->hooks.data, s)) {
            return;
        }
    }
    impl->has_held = false;
    guard_deliver(g, &impl->held);
    free(impl->held_address);
}
