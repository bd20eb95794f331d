/* What the parts of the leader's service share:
 *
 *   leader.c           being ready, and who is sent where
 *   leader_takeover.c  waiting for the grants of earlier leaders to end
 *   mandate.c          how long no later leader can commit
 *   leader_lock.c      the write lock
 *   leader_propose.c   proposals
 *   leader_joint.c     the parts of joint commits, until all have come
 *   leader_parcel.c    the pages of guests' large transactions
 *   leader_need.c      pages that a follower or the leader lacks
 *   leader_read.c      linearizable reads
 *   readers.c          read leases */
#ifndef FLOTILLA_LEADER_IMPL_H
#define FLOTILLA_LEADER_IMPL_H

#include "lib/replica/commit_rules.h"
#include "lib/format/entry.h"
#include "daemon/leader/leader.h"
#include "daemon/base/node.h"

/* As WIRE_CLAIM_MS, when the holder's node went or hangs and this leader stays: nobody waits
 * for a leader as well, so a client may need longer for the processor. */
#define KEEP_MS 500

#define UNASKED 1 /* as a request's number: nobody awaits the answer */

/* ---- leader.c ----------------------------------------------------------------- */

uint64_t leader_clock(const struct leader *l); /* ms */

/* The longest round trip to a member that is near enough to take part. */
uint64_t leader_trip_ms(const struct leader *l);

/* Does this node lead, as far as it knows, and has it applied all its log may hold? */
bool leader_leads(const struct leader *l);

/* And is there no doubt of it? */
bool leader_is_ready(const struct leader *l);

/* RESULT to a member or a guest. */
void leader_reply(struct leader *l, uint32_t to, uint64_t request, int rc,
                  uint64_t txid, const char *text);

/* ---- leader_lock.c ------------------------------------------------------------ */

void leader_ask_lock(struct leader *l, uint32_t from, const struct wire_msg *m);
void leader_cancel_lock(struct leader *l, uint32_t from, uint64_t request);
void leader_release_lock(struct leader *l, uint32_t from,
                         const struct wire_msg *m);

void leader_lock_tick(struct leader *l, struct db *db);

/* The takeover or the doubt has begun or ended. During either, only claims are granted. */
void leader_reserve_locks(struct leader *l);

/* Grant what has waited for that, or for the mandate. */
void leader_resume_locks(struct leader *l);

/* The proposal that the holder was granted the lock behind is committed. */
void leader_help_successor(struct db *db);

/* The transactions after *txid, as ENTRYs. None is begun when there is no *room; each
 * takes its bytes of it, or what is left; none if the link is gone. *txid becomes that
 * of the last one. False: they are not all here, or for a member too many, and nothing
 * was sent. */
bool leader_send_missing(struct db *db, uint32_t to, uint64_t *txid, size_t *room);
void leader_reply_stale(struct db *db, uint32_t to, uint64_t request);

/* ---- leader_propose.c ---------------------------------------------------------- */

/* What a PROPOSE, PROPOSE_ALL or PROPOSE_PART says: one record, or those of a batch. */
struct offer
{
    uint32_t from;
    uint64_t request, term, grant;
    struct life life; /* that the proposer means */
    bool is_last; /* of its transaction, and to be answered */
    enum wire_keep keep;
    struct commit_part part;
    struct wire_blob records;
    uint32_t n;
    struct record first, last; /* of these */
};

void leader_propose(struct leader *l, uint32_t from, const struct wire_msg *m);

/* One for which nothing is left to be brought to the other nodes. */
void leader_take_offer(struct leader *l, const struct offer *o);

/* Where the database is once the proposal under way, if any, is committed. */
struct position leader_next_position(const struct db *db);

/* Has a node at this txid seen the proposal under way commit before this one? */
bool leader_is_overtaken(const struct db *db, uint64_t txid);

/* If the holder's last proposal is under way, the next member may get the lock already. */
void leader_pass_lock_on(struct db *db);

/* The last proposal that kept the lock is over, if it was applied. */
void leader_finish_applied(struct db *db);

/* Whoever it was from will not send the rest, nor write behind it. */
void leader_proposer_gone(struct db *db, uint32_t id);

/* Has this node's proposal under way asked to keep the lock? */
bool leader_proposer_keeps(const struct db *db, uint32_t id);

/* Could this part of a joint commit go into the log now? */
bool leader_takes_part(const struct db *db, const struct offer *o);

/* Append n such parts as one entry. After FLO_OK each is answered when that is decided. */
int leader_submit_joint(struct leader *l, struct db *const *dbs, const struct offer *const *o, unsigned n);

/* ---- leader_joint.c ------------------------------------------------------------ */

/* Is it one whole transaction in one record, with numbers that make sense? */
bool joint_is_part(const struct offer *o);

/* Keep a copy of a part that may begin, and submit all once they are here. FLO_OK: it is answered, now or later. */
int joint_take(struct leader *l, struct db *db, const struct offer *o);

/* Before an offer is judged: drop an earlier attempt at the same transaction, so that a refusal holds for both. */
void joint_replace(struct db *db, const struct offer *o);

/* Drop the database's part if it is from that member or guest; 0: from anybody. */
void joint_forget(struct db *db, uint32_t id);

void joint_tick(struct leader *l, struct db *db);

/* ---- leader_takeover.c --------------------------------------------------------- */

void takeover_begin(struct leader *l);
void takeover_end(struct leader *l);

/* Is it under way, and may an earlier leader have granted this database's lock? */
bool takeover_concerns(const struct leader *l, const struct db *db);

/* The offer is copied, and leader_take_offer follows at the end. FLO_BUSY: out of memory. */
int takeover_defer(struct leader *l, const struct offer *o);

/* That member's or guest's link is gone, and its offers with it. */
void takeover_forget(struct leader *l, uint32_t id);

/* ---- leader_parcel.c ----------------------------------------------------------- */

/* From a guest, whose PROPOSE names its parcel: leader_take_offer follows once a majority has
 * that. */
void leader_bring_parcel(struct leader *l, const struct offer *o);

/* The lock is being granted, which ends the proposals whose parcels are still on their way.
 * A claim keeps the grant's number, so that number alone would not stop them. */
void leader_void_parcels(struct leader *l, const char *db);

/* That PROPOSE is refused as busy, if no majority has its parcel yet. */
void leader_cancel_parcel(struct leader *l, uint32_t from, uint64_t request);
void leader_parcels_tick(struct leader *l);

/* ---- leader_need.c ------------------------------------------------------------- */

/* Both also work before the leader is ready. */
void leader_need(struct leader *l, uint32_t from, const struct wire_msg *m);
void leader_need_tick(struct leader *l);

/* ---- leader_read.c ------------------------------------------------------------- */

void leader_read_index(struct leader *l, uint32_t from,
                       const struct wire_msg *m);

/* Have a majority confirm this leader soon, which extends its mandate. */
void leader_reads_confirm(struct leader *l);

/* Raft may have applied what confirmed reads wait for. */
void leader_reads_answer(struct leader *l);

/* Ask again who has not answered; and refuse all, when leadership is lost. */
void leader_reads_tick(struct leader *l);
void leader_reads_lost(struct leader *l);

/* ---- leader_holder.c ---- */

/* Somebody waits: the holder may share the lock, and keep it while nobody else wants it. */
void leader_say_wanted(struct db *db, bool probes);

/* At each tick. */
void leader_probe_at_times(struct leader *l, struct db *db);

struct holder leader_holder(const struct db *db);

#endif
