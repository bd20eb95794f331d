/* A proposal: records on their way to whichever node leads, until they are decided. It drives a
 * commit (lib/replica/commit_rules.h) from READY to DECIDED, across changes of leader, and gives up at
 * its deadline with FLO_NOLEADER.
 *
 * Of a long transaction only some records are under way at once, so that memory and
 * links hold a window of it and not all: the next ones follow when raft has applied
 * the earlier ones here, which moves the deadline, too. If nothing moves, they begin
 * again with the first.
 *
 * Behind DB_OUTCOMES later transactions a leader does not know the outcome any more. The proposal
 * then waits for raft's log to bring the transaction here, if there is one. Loop thread only. */
#ifndef FLOTILLA_PROPOSAL_H
#define FLOTILLA_PROPOSAL_H

#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "lib/base/buf.h"
#include "lib/replica/commit_rules.h"
#include "daemon/members/peers.h"

struct node;

#define ONLY_ASKS (UINT64_MAX - 1) /* as the grant: the leader tells the outcome, but does not take it */
#define NO_GRANT 1 /* no leader gives it: refused if somebody else has the lock */
#define PROPOSAL_WINDOW 4 /* records under way, of about a MiB each */

struct proposal
{
    struct node *node;
    struct life life; /* of their database; a leader that has another one refuses them */
    bool repeats_by_life; /* nothing else keeps a second attempt from another database: see try_send */
    const struct buf *records; /* borrowed until done */
    size_t n_records;
    uint64_t grant; /* 0: not under the write lock */
    uint64_t txid, commit_id; /* what leaders know a transaction by; or 0 */
    bool all;  /* the last buffer is sent as PROPOSE_ALL: it has several transactions, or a keep */
    enum wire_keep keep;
    struct commit_part part;
    bool is_patient; /* while it is in doubt, it has no deadline */
    struct commit commit;
    unsigned attempts;
    bool active; /* in the node's list */
    bool sent;   /* the first n_sent records were, to the leader of term */
    size_t n_sent, n_applied; /* records; applied here */
    uint64_t term;
    uint64_t unread_term; /* of the leader that has sent UNREAD for it; or 0 */
    unsigned timeout_ms;
    uint64_t moved_at; /* uv_now() */
    uint64_t deadline; /* uv_now() */
    uint64_t quiet_until; /* not sent again before, but to another leader */
    struct peer_request request;
    struct proposal *prev, *next; /* node's list */
    void *data;
    void (*done)(struct proposal *p, int rc, uint64_t txid);
};

/* Start. node, records, n_records, grant, txid, commit_id, data and done are set
 * by the caller; done is called exactly once, possibly before this returns. */
void proposal_start(struct proposal *p, unsigned timeout_ms);

/* The same for a caller that has brought p->commit to READY, and ends it. txid and commit_id are
 * not used. */
void proposal_send(struct proposal *p, unsigned timeout_ms);

/* Stop caring; done is not called. */
void proposal_cancel(struct proposal *p);

/* raft applied so many records of it here. From within raft: the next ones are sent
 * by proposals_go_on, outside. */
void proposal_moved(struct proposal *p, size_t n_applied);
void proposals_go_on(struct node *n);

/* raft applied this transaction here: completes the proposal that it is. */
void proposals_applied(struct node *n, uint64_t txid, uint64_t commit_id);

/* A leader became ready, or a link came up: send those that wait. */
void proposals_kick(struct node *n);

/* End those whose deadline passed; all, once the node closes: nobody answers any more. */
void proposals_tick(struct node *n);

#endif
