/* Standing in for the daemon: the commit; see failover.h.
 *
 * Outcomes. A proposal whose answer does not come is neither repeated blindly
 * nor given up: resolve() connects to the next leader and asks for the lock
 * again. With the lock, nobody else's transaction can come, so the position that
 * it is granted at, and the entries on the way there, tell:
 *
 *   our txid is there, and ours       committed
 *   our txid is there, not ours       certainly not
 *   not there                         propose again, under this grant: what was
 *                                     proposed before cannot come any more
 *   entries do not reach back so far, OUTCOME, or nobody knows
 *   or the lock is refused            */
#include "ext/failover_impl.h"

#include "core/error.h"
#include "ext/lock_impl.h"

#define CLAIM_MS 200 /* for the leader to see that the daemon is gone */
#define BESIDE_MS 500 /* for a commit beside a daemon that may answer, too */
#define MAX_TRANSACTION (64u << 20) /* if no daemon has told its limit */

uint64_t failover_offer_parcel(const struct replicated *r, struct failover *s)
{
    uint64_t limit = r->client.max_transaction_bytes;
    bool is_taken = s->link.frames.version >= 3; /* by this leader, and most likely the next */

    replica_use_parcel(&s->replica, is_taken ? &s->parcel : NULL, NULL);
    return limit != 0 ? limit : is_taken ? UINT64_MAX : MAX_TRANSACTION;
}

void failover_drop_records(struct failover *s)
{
    txn_builder_close(&s->txn);
    parcel_close(&s->parcel);
}

/* Interrupted by the application, when nothing is proposed that could still be committed? */
static bool is_given_up(void *arg)
{
    struct replicated *r = arg;

    return !r->txn.asked && lock_busy_timeout(r) < 0;
}

/* From now on, that ends what is waited for. */
static void heed_interrupts(struct replicated *r, bool heed)
{
    r->failover->link.interrupted = heed ? is_given_up : NULL;
    r->failover->link.interrupted_arg = r;
}

static int send_parcel(struct failover *s, int64_t deadline)
{
    struct record name;
    int rc = record_decode(s->txn.records[0].data, s->txn.records[0].len, &name);

    rc = rc == FLO_OK ? leader_link_send_parcel(&s->link, &name, s->parcel.fd, deadline) : rc;
    return failover_is_final(rc) || rc == FLO_LOST ? rc : FLO_NOTLEADER; /* not proposed */
}

int failover_propose(struct failover *s, int64_t deadline)
{
    uint64_t txid;
    int rc = s->txn.has_parcel ? send_parcel(s, deadline) : FLO_OK;

    if (rc == FLO_OK) {
        rc = (s->txn.head.n_fragments > 1 ? leader_link_propose : leader_link_propose_all)(
            &s->link, &s->grant, s->txn.records, s->txn.n_records, deadline, &txid);
        s->granted = s->granted && rc != FLO_OK;
    }
    return rc;
}

static int collect(struct replicated *r, struct failover *s,
                   uint32_t last_frame, uint32_t n_pages,
                   const uint8_t header[24])
{
    uint64_t most;

    failover_drop_records(s);
    most = failover_offer_parcel(r, s);
    return replica_collect(&s->replica, last_frame, n_pages, header, r->commit_id,
                           s->link.self.node, most, &s->txn);
}

/* What became of our txid, as entries on the way to a grant tell. */
static int look_for_ours(void *arg, struct wire_blob bytes)
{
    struct failover *s = arg;
    struct record rec;
    int rc = failover_decode(s, bytes, &rec);

    if (rc == FLO_OK && rec.txid == s->txn.head.txid) {
        s->committed = rec.commit_id == s->txn.head.commit_id;
    }
    return rc;
}

int failover_claim(struct replicated *r, struct failover *s, uint64_t txid, int64_t deadline)
{
    int64_t soon;
    uint64_t held = r->txn.claim;
    int rc;

    if (held == 0) {
        return FLO_LOST;
    }
    rc = leader_link_connect(&s->link, deadline);
    soon = client_now() + CLAIM_MS;
    soon = soon < deadline ? soon : deadline;
    if (rc == FLO_OK) {
        rc = leader_link_claim(&s->link, r->db, held, txid, soon, soon, &s->grant);
    }
    s->granted = rc == FLO_OK;
    if (rc == FLO_OK || rc == FLO_LOST || rc == FLO_BUSY) {
        r->txn.claim = s->granted ? s->grant.grant : 0;
    }
    return rc;
}

bool failover_is_final(int rc)
{
    return rc == FLO_OK || rc == FLO_FULL || rc == FLO_TOOBIG ||
           rc == FLO_INVALID || rc == FLO_CORRUPT || rc == FLO_NOMEM;
}

/* What the leader remembers, without the lock. */
static int ask_outcome(struct replicated *r, struct failover *s, int64_t deadline)
{
    int rc = leader_link_outcome(&s->link, r->db, s->txn.head.txid,
                           s->txn.head.commit_id, deadline);

    return rc == FLO_NOTFOUND ? FLO_LOST : rc;
}

/* FLO_OK, FLO_LOST: it is decided; or, with the lock ours now (s->granted), it is
 * not proposed yet. Anything else: ask again. */
static int look(struct replicated *r, struct failover *s, int64_t deadline)
{
    uint64_t before = s->txn.head.txid - 1;
    int rc = failover_claim(r, s, before, deadline);

    if (rc == FLO_OK) {
        return FLO_OK;
    }
    s->committed = false;
    rc = failover_ask_lock(s, r->db, before, deadline, look_for_ours);
    if (rc == FLO_STALE) {
        return ask_outcome(r, s, deadline);
    }
    if (r->txn.asked && rc != FLO_OK && failover_is_final(rc)) {
        /* No lock for want of space, say: that tells nothing of what was proposed. */
        return ask_outcome(r, s, client_now());
    }
    if (rc != FLO_OK || s->grant.txid == before) {
        return rc == FLO_NOTFOUND ? FLO_NOTLEADER : rc; /* it has no such db yet */
    }
    leader_link_release(&s->link, &s->grant);
    s->granted = false;
    return s->committed ? FLO_OK : FLO_LOST;
}

bool failover_again(struct failover *s, int64_t deadline)
{
    if (client_now() >= deadline) {
        return false;
    }
    leader_link_disconnect(&s->link);
    s->granted = false;
    client_sleep(FAILOVER_AGAIN_MS);
    return true;
}

/* Until it is known: look, propose if it is not there, look again. With the lock
 * there is nothing to look for. */
static int resolve(struct replicated *r, struct failover *s, int64_t deadline)
{
    for (;;) {
        int rc = s->granted ? FLO_OK : look(r, s, deadline);

        if (rc == FLO_LOST) {
            return rc;
        }
        if (rc == FLO_OK && s->granted) {
            r->txn.asked = false; /* with the lock that is known */
            rc = failover_propose(s, deadline);
            r->txn.asked = rc == FLO_UNKNOWN;
        }
        if (failover_is_final(rc)) {
            return rc;
        }
        if (is_given_up(r) || !failover_again(s, deadline)) {
            return r->txn.asked ? FLO_UNKNOWN : FLO_BUSY;
        }
    }
}

int failover_finish(struct replicated *r, struct failover *s, int rc)
{
    s->committed = rc == FLO_OK;
    atomic_fetch_add(&r->counters.swapped_writes, rc == FLO_OK);
    if (rc != FLO_OK) {
        replicated_error(r, 0, "commit without the daemon: %s%s%s",
                         flo_strerror(rc), s->link.error[0] != '\0' ? ": " : "",
                         s->link.error);
    }
    return rc;
}

int failover_commit(struct replicated *r, uint32_t last_frame, uint32_t n_pages,
                   const uint8_t header[24], int64_t deadline)
{
    struct failover *s = r->failover;
    int rc = collect(r, s, last_frame, n_pages, header);

    heed_interrupts(r, true);
    rc = rc == FLO_OK ? resolve(r, s, deadline) : rc;
    heed_interrupts(r, false);
    return failover_finish(r, s, rc);
}

int failover_take_over(struct replicated *r, uint32_t last_frame,
                      uint32_t n_pages, const uint8_t header[24],
                      int64_t deadline)
{
    struct failover *s = failover_of(r);
    int rc = FLO_NOMEM;

    if (s == NULL) {
        return rc;
    }
    s->committed = false;
    heed_interrupts(r, true);
    /* Before the files: the leader does not keep it for long. If this does not
     * work, resolve() finds out what that means. */
    (void)failover_claim(r, s, r->txn.txid, deadline);
    while ((rc = failover_open(r, s, OPEN_AWAY, deadline)) == FLO_BUSY &&
           client_now() < deadline && !is_given_up(r)) {
        client_sleep(FAILOVER_AGAIN_MS);
    }
    if (rc == FLO_OK && (s->replica.state != REPLICA_GOOD ||
                         s->replica.position.txid != r->txn.txid)) {
        rc = FLO_DESYNCED;
    }
    if (rc == FLO_OK) {
        rc = collect(r, s, last_frame, n_pages, header);
    }
    if (rc != FLO_OK) {
        failover_give_lock_back(s);
    }
    rc = rc == FLO_OK ? resolve(r, s, deadline) : rc;
    heed_interrupts(r, false);
    return failover_finish(r, s, rc);
}

/* ---- Beside a daemon that hangs --------------------------------------------------- */

/* One round over the other nodes, and one question. */
static int claim_elsewhere(struct replicated *r, struct failover *s)
{
    int rc;

    s->link.elsewhere = true;
    rc = leader_link_connect(&s->link, client_now());
    s->link.elsewhere = false;
    if (rc == FLO_OK) {
        rc = leader_link_claim(&s->link, r->db, r->txn.claim, r->txn.txid, 0,
                         client_now() + GUEST_GLANCE_MS, &s->grant);
    }
    s->granted = rc == FLO_OK;
    if (s->granted) {
        r->txn.claim = s->grant.grant;
    }
    return rc;
}

/* The database has moved: by this very transaction? */
static int outcome_elsewhere(struct replicated *r, struct failover *s)
{
    int rc = leader_link_outcome(&s->link, r->db, r->commit_txid, r->commit_id,
                           client_now() + GUEST_GLANCE_MS);

    return rc == FLO_NOTFOUND ? FLO_LOST : rc;
}

static int collect_beside(struct replicated *r, struct failover *s,
                          uint32_t last_frame, uint32_t n_pages,
                          const uint8_t header[24], int64_t deadline)
{
    int rc = failover_open(r, s, OPEN_BESIDE, deadline);

    if (rc == FLO_OK) {
        rc = collect(r, s, last_frame, n_pages, header);
        failover_close(s);
    }
    return rc;
}

/* The daemon may have woken, and propose it as well. So its answer is looked for again
 * soon, and what is not committed this way yet may still be the other way. The
 * lock is not given back then, but left for the next claim. */
static int propose_beside(struct replicated *r, struct failover *s,
                          int64_t deadline)
{
    int64_t soon = client_now() + BESIDE_MS;
    int rc = failover_propose(s, soon < deadline ? soon : deadline);

    r->txn.asked = r->txn.asked || rc == FLO_UNKNOWN;
    return rc == FLO_LOST ? FLO_BUSY : rc;
}

int failover_beside(struct replicated *r, uint32_t last_frame, uint32_t n_pages,
                   const uint8_t header[24], int64_t deadline)
{
    struct failover *s = failover_of(r);
    int rc;

    if (s == NULL || r->txn.claim == 0) {
        return FLO_UNKNOWN;
    }
    s->committed = false;
    rc = claim_elsewhere(r, s);
    if (rc == FLO_LOST) {
        return outcome_elsewhere(r, s);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    rc = collect_beside(r, s, last_frame, n_pages, header, deadline);
    if (rc == FLO_OK) {
        rc = propose_beside(r, s, deadline);
    } else if (rc != FLO_BUSY) {
        r->txn.claim = 0; /* or it would be claimed again and again, of no use */
    }
    if (rc != FLO_OK) {
        leader_link_disconnect(&s->link);
        s->granted = false;
    }
    failover_drop_records(s);
    return failover_finish(r, s, rc);
}
