/* What raft sends. Guard G5 works around four faults:
 *
 *  - An error from the send hook abandons the rest of raft's event, including commits. So the hook returns 0
 *    for a message that it drops.
 *  - The queue to a hung peer is unbounded. A peer is allowed GUARD_PEER_BYTES and one message, a window of
 *    entries (raft_guard.c), and INFLIGHT_MESSAGE_BYTES in a message. Test of both: slow_peer_is_bounded.
 *  - On a slow link, repeated entries and snapshots pile up until nothing commits. inflight.h sends each of
 *    them once. Tests: test_inflight.c, test_sick_links.py.
 *  - Heartbeats wait behind a large message, so a slow link causes elections. streams_in.c counts its bytes
 *    as heartbeats. Tests: test_streams_in.c, test_sick_links.py.
 *
 * A message on its way is wrapped, and counted with the peer it goes to; when
 * it was sent, or could not be, its callback comes through on_sent.
 *
 * A message over the peer's bound is dropped through its callback, from within
 * send: after send() returned 0 libraft 0.22.1 does not touch the request. So is
 * a repetition of a snapshot that is on its way (inflight.h).
 *
 * Failure modes: a peer that is connected but does not read loses messages, one
 * line when that begins; raft sends them again. Out of memory is fatal. */
#include "daemon/raft/raft_guard_impl.h"

#include <stdlib.h>
#include <string.h>

#include "lib/worker/log.h"
#include "daemon/raft/fatal.h"
#include "daemon/raft/messages.h"

#define MESSAGE_OVERHEAD 256 /* what a message without entries counts */

struct send
{
    struct raft_io_send req;
    struct raft_io_send *orig;
    raft_io_send_cb cb;
    struct follower *peer; /* NULL: not counted */
    size_t bytes;
    bool has_body;
};

/* --- peers ---------------------------------------------------------------- */

struct follower *guard_find_peer(const struct raft_guard *g, raft_id id)
{
    unsigned i;

    for (i = 0; i < GUARD_PEERS_MAX; i++) {
        if (g->impl->peers[i].id == id) {
            return &g->impl->peers[i];
        }
    }
    return NULL;
}

/* One that is no server any more, with nothing on its way. */
static struct follower *former_peer(const struct raft_guard *g)
{
    const struct raft_configuration *c = &g->raft->configuration;

    for (unsigned i = 0; i < GUARD_PEERS_MAX; i++) {
        struct follower *peer = &g->impl->peers[i];
        unsigned k = 0;
        while (k < c->n && c->servers[k].id != peer->id) {
            k++;
        }
        if (k == c->n && peer->bytes == 0) {
            return peer;
        }
    }
    return NULL;
}

/* NULL when the table is full: such a peer has no bound and no last contact,
 * and there cannot be one, since settings allow fewer members. */
struct follower *guard_get_peer(struct raft_guard *g, raft_id id)
{
    struct follower *peer = guard_find_peer(g, id);

    if (peer == NULL) {
        peer = guard_find_peer(g, 0);
        peer = peer != NULL ? peer : former_peer(g);
        if (peer != NULL) {
            memset(peer, 0, sizeof *peer);
            peer->id = id;
        }
    }
    return peer;
}

/* --- send ----------------------------------------------------------------- */

static void note_sent(struct follower *peer, const struct send *send, int status)
{
    peer->bytes -= send->bytes;
    peer->waiting -= send->has_body;
    if (status != 0 && peer->waiting == 0) {
        inflight_lost(&peer->inflight);
    }
}

static void on_sent(struct raft_io_send *req, int status)
{
    struct send *send = req->data;
    struct raft_io_send *orig = send->orig;
    raft_io_send_cb cb = send->cb;

    if (send->peer != NULL) {
        note_sent(send->peer, send, status);
    }
    free(send);
    cb(orig, status);
}

/* Whether the peer's queue takes another message. Says so once per change. */
static bool has_room(struct follower *peer)
{
    if (peer->bytes < GUARD_PEER_BYTES) {
        peer->dropping = false;
        return true;
    }
    if (!peer->dropping) {
        peer->dropping = true;
        log_warn("raft_peer_backlog",
                 "peer=%llu bytes=%zu hint=\"it is connected but does not "
                 "read; messages to it are dropped\"",
                 peer->id, peer->bytes);
    }
    return false;
}

static void note_told(struct follower *peer, const struct raft_message *message)
{
    const struct raft_append_entries *p = &message->append_entries;
    raft_index upto;

    if (message->type != RAFT_APPEND_ENTRIES) {
        return;
    }
    /* A follower believes it only as far as the message proves its log. */
    upto = p->prev_log_index + p->n_entries;
    upto = upto < p->leader_commit ? upto : p->leader_commit;
    if (upto > peer->told_commit) {
        peer->told_commit = upto;
    }
}

static int forward(struct raft_guard *g, struct follower *peer,
                   struct raft_io_send *req, const struct raft_message *message,
                   raft_io_send_cb cb)
{
    struct send *send = raft_need(calloc(1, sizeof *send));

    send->req.data = send;
    send->orig = req;
    send->cb = cb;
    send->peer = peer;
    send->bytes = MESSAGE_OVERHEAD + message_body_bytes(message);
    send->has_body = send->bytes > MESSAGE_OVERHEAD;
    if (peer != NULL) {
        peer->bytes += send->bytes;
        peer->waiting += send->has_body;
        if (message->type == RAFT_INSTALL_SNAPSHOT) {
            peer->installing = true;
        } else if (send->has_body) {
            peer->entry_bytes = send->bytes / message->append_entries.n_entries;
        }
        note_told(peer, message);
    }
    return g->inner.send(g->io, &send->req, message, on_sent);
}

/* A follower that has not got its snapshot yet rejects heartbeats, and raft
 * sends the snapshot again for each of them: so it is spared announcements.
 * Entries in flight are removed from the message. */
static bool is_wanted(const struct raft_guard *g, struct follower *peer,
                      struct raft_message *message)
{
    if (peer == NULL) {
        return true;
    }
    if (g->impl->mutes_answer && message->type == RAFT_APPEND_ENTRIES_RESULT) {
        return false;
    }
    if (g->impl->announcing && peer->installing &&
        message->type == RAFT_APPEND_ENTRIES &&
        message->append_entries.n_entries == 0) {
        return false;
    }
    return has_room(peer) && inflight_send(&peer->inflight, message, g->io->time(g->io));
}

int guard_send(struct raft_io *io, struct raft_io_send *req,
               const struct raft_message *message, raft_io_send_cb cb)
{
    struct raft_guard *g = guard_of(io);
    struct follower *peer = guard_get_peer(g, message->server_id);
    struct raft_message m = *message;

    guard_open_pre_vote(g, &m);
    if (guard_closing(g)) {
        cb(req, RAFT_CANCELED);
        return 0;
    }
    if (!is_wanted(g, peer, &m)) {
        cb(req, RAFT_NOCONNECTION);
        return 0;
    }
    return forward(g, peer, req, &m, cb);
}
