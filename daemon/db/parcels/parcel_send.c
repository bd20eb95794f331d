/* The pieces of a parcel, to one member; see parcel_replicate.h.
 *
 *  - a few are under way at a time, each read by the parcels' worker
 *  - what COMMIT does not wait for is held back until it is over
 *  - a link is lost, or the member starts anew: from where it is again */
#include "daemon/db/parcels/parcel_replicate_impl.h"

#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "daemon/base/node.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/members/voters.h"

#define PIECE_BYTES (120u << 10) /* malloc gives larger buffers back to the system each time */
#define WINDOW_MIN 2
#define QUEUE_NS 1000000 /* for which pieces may wait for each other */
#define AGAIN_MS 100     /* after a lost link */
#define RACE_BYTES (1u << 20) /* shows which members are the fastest */
#define STALLED_MS 1000  /* without an answer: others may be faster after all */

static uint64_t now(const struct replication *s)
{
    return uv_now(s->node->loop);
}

bool replication_is_sending(const struct recipient *r)
{
    bool busy = false;

    for (unsigned k = 0; k < WINDOW_MAX; k++) {
        busy |= r->pieces[k].busy;
    }
    return busy;
}

void replication_free_pieces(struct recipient *r)
{
    for (unsigned k = 0; k < WINDOW_MAX; k++) {
        free(r->pieces[k].bytes);
    }
}

/* ---- Who gets it first ----------------------------------------------------------- */

static bool is_ahead(const struct recipient *r, const struct recipient *of)
{
    const struct replication *s = r->spread;
    bool is_stalled = r->next > r->has && now(s) - r->moved_at > STALLED_MS;
    bool is_first = r->id == s->node->view.id || voters_lacks_pages(s->node, of->id) || r->next > of->next ||
                    (r->next == of->next && r < of);

    return r->has >= RACE_BYTES && is_first && !voters_lacks_pages(s->node, r->id) &&
           r->rc == FLO_OK && !is_stalled && voters_role(s->node, r->id) == RAFT_VOTER &&
           voters_connected(s->node, r->id);
}

/* COMMIT waits for a majority, this node and the leader included. Sending it to the others at the same time
 * would take the network, the processors and maybe the disk from those: they get a piece with
 * each tick, so that they know that it is coming. */
static bool is_in_a_hurry(const struct recipient *r)
{
    const struct replication *s = r->spread;
    unsigned is_voter = voters_role(s->node, s->node->settings.id) == RAFT_VOTER;
    unsigned voters = is_voter, ahead = 0;

    if ((s->source == NULL && s->done == NULL) || r->id == s->node->view.id) {
        return true;
    }
    for (unsigned i = 0; i < s->n; i++) {
        voters += voters_role(s->node, s->to[i].id) == RAFT_VOTER;
        ahead += is_ahead(&s->to[i], r);
    }
    return ahead + is_voter < voters / 2 + 1;
}

/* ---- Pieces ---------------------------------------------------------------------- */

static void moved(struct recipient *r, uint64_t has)
{
    struct replication *s = r->spread;

    if (has > r->has) {
        r->has = has;
        r->moved_at = s->moved_at = now(s);
        if (has == s->bytes) {
            replication_judge(s);
        }
    }
}

/* On a fast link a few pieces keep it busy, and what others send waits behind more; on a long one
 * there must be many. */
static void adapt_window(struct recipient *r, uint64_t took_ns)
{
    if (r->fastest_ns == 0 || took_ns < r->fastest_ns) {
        r->fastest_ns = took_ns;
    }
    if (took_ns > r->fastest_ns + r->fastest_ns / 2 + QUEUE_NS) {
        r->window = r->window > WINDOW_MIN ? r->window - 1 : WINDOW_MIN;
    } else {
        r->window += r->window < WINDOW_MAX;
    }
}

/* What was sent last did not arrive, or its answer: from here on again. With one piece, since
 * the member may have more than it could say. */
static void begin_again(struct recipient *r, uint64_t at)
{
    r->next = at;
    r->window = 1;
    r->has = at < r->has ? at : r->has;
    r->run++;
    r->again_at = now(r->spread) + AGAIN_MS;
    moved(r, at); /* it may have all */
}

static void answered(struct peer_request *ask, const struct wire_msg *m, int rc)
{
    struct piece *p = ask->data;
    struct recipient *r = p->to;

    p->busy = false;
    if (r->spread->over || p->run != r->run) {
        return;
    }
    rc = m != NULL && m->type == MSG_RESULT ? (int)m->result.code : rc;
    if (m == NULL) {
        begin_again(r, r->has); /* the link was lost */
    } else if (rc == FLO_STALE) {
        begin_again(r, m->result.txid);
    } else if (rc == FLO_INVALID) {
        /* A client that this node let wait has another one bring it, packed in another way. If
         * that is committed, the next answer is FLO_BUSY. */
        begin_again(r, 0);
    } else if (rc != FLO_OK) {
        r->rc = rc;
        replication_judge(r->spread);
    } else {
        adapt_window(r, uv_hrtime() - p->sent_at);
        moved(r, m->result.txid);
    }
    if (is_in_a_hurry(r)) {
        replication_send(r);
    }
}

static void read_run(struct job *job)
{
    struct piece *p = (struct piece *)job;

    p->rc = read_at(p->to->spread->fd, p->bytes, p->n, p->at) == FLO_OK ? FLO_OK : FLO_IO;
}

static void read_done(struct job *job)
{
    struct piece *p = (struct piece *)job;
    struct replication *s = p->to->spread;
    struct wire_msg m = {.type = MSG_PARCEL};

    if (s->over || p->run != p->to->run || p->rc != FLO_OK) {
        p->busy = false;
        if (!s->over && p->rc != FLO_OK) {
            p->to->rc = p->rc;
            replication_judge(s);
        }
        return;
    }
    strcpy(m.parcel.db, s->db);
    m.parcel.txid = s->txid;
    m.parcel.commit_id = s->commit_id;
    m.parcel.bytes = s->bytes;
    m.parcel.at = p->at;
    m.parcel.piece = (struct wire_blob){.data = p->bytes, .len = (uint32_t)p->n};
    p->ask.data = p;
    p->ask.cb = answered;
    p->sent_at = uv_hrtime();
    peers_request(s->node->peers, &p->ask, p->to->id, &m);
}

/* From r->next on. As long as it is being written, something is left for the last piece, which
 * says how long all is. */
static uint64_t ready_bytes(const struct recipient *r)
{
    const struct replication *s = r->spread;
    uint64_t there = s->source != NULL ? atomic_load(&s->source->bytes) : s->bytes;

    return s->source != NULL && there <= r->next + PIECE_BYTES ? 0 : there - r->next;
}

static void send_piece(struct recipient *r, struct piece *p)
{
    struct replication *s = r->spread;
    uint64_t left = ready_bytes(r);

    if (p->bytes == NULL) {
        p->bytes = malloc(PIECE_BYTES);
    }
    if (p->bytes == NULL) {
        return; /* the next tick tries again */
    }
    p->busy = true;
    p->to = r;
    p->run = r->run;
    p->at = r->next;
    p->n = left < PIECE_BYTES ? (size_t)left : PIECE_BYTES;
    r->moved_at = r->next == r->has ? now(s) : r->moved_at;
    r->next += p->n;
    p->job.run = read_run;
    p->job.done = read_done;
    worker_post(&s->node->parcels->worker, &p->job);
}

void replication_send(struct recipient *r)
{
    struct replication *s = r->spread;
    unsigned window = is_in_a_hurry(r) ? r->window : 1;

    if (!voters_connected(s->node, r->id)) {
        r->window = 1; /* the member may return on a thin link, with several parcels to get */
        return;
    }
    if (s->over || r->rc != FLO_OK || now(s) < r->again_at) {
        return;
    }
    for (unsigned k = 0; k < window && ready_bytes(r) > 0; k++) {
        if (!r->pieces[k].busy) {
            send_piece(r, &r->pieces[k]);
        }
    }
}
