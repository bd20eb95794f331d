/* Changing who belongs to the cluster: what the leader does when it is ordered
 * to add, promote, demote, remove or replace a node, or told of a new address.
 * One order at a time, but another about the same node takes its place; raft
 * changes its configuration by one server at a time (raft dissertation, section
 * 4.3).
 *
 * An order is a goal. At each tick the leader looks at what is missing and does
 * the next thing: so an order that was interrupted (by an election, say) is
 * simply given again to the next leader, and does only what is left.
 *
 *   ADD      who answers at the address? (inquiry.h)        PROBE
 *            a MEMBER record: everybody accepts it from now  RECORD
 *            into the configuration, without a vote          JOIN
 *            log and databases have caught up                CATCHUP
 *            a vote, unless it is to stand by                PROMOTE
 *   REPLACE  as ADD, but the old incarnation of that number leaves the
 *            configuration first, once the new one has answered LEAVE
 *            (at its old address, unless the order has another)
 *   ADDRESS  PROBE (the known identity must answer there), RECORD
 *   PROMOTE  CATCHUP, PROMOTE
 *   DEMOTE   its vote is taken                               DEMOTE
 *   REMOVE   out of the configuration                        LEAVE
 *            its keys count no more (members/removal.h)
 *            a MEMBER record that says so: nobody lets it in RECORD
 *
 * Loop thread only. */
#ifndef FLOTILLA_MEMBERSHIP_H
#define FLOTILLA_MEMBERSHIP_H

#include <raft.h>
#include <stdint.h>

#include "lib/format/entry.h"
#include "daemon/members/removal.h"
#include "daemon/raft/raft_guard.h"
#include "lib/trust/signature.h"

struct inquiry;
struct node;

#define MEMBERSHIP_TIMEOUT_MS 600000
#define MEMBERSHIP_LAG_MAX 64 /* entries behind that count as caught up */

enum member_verb {
    MEMBER_ADD,
    MEMBER_PROMOTE,
    MEMBER_DEMOTE,
    MEMBER_REMOVE,
    MEMBER_REPLACE,
    MEMBER_ADDRESS
};

struct member_order
{
    enum member_verb verb;
    uint32_t id;
    char address[MEMBER_ADDRESS_MAX + 1]; /* ADD, ADDRESS; optional for REPLACE */
    bool standby; /* ADD, REPLACE: without a vote */
    /* DEMOTE, REMOVE: also if the quorum is lost by it. ADD, REPLACE, ADDRESS: wait
     * for a node that is not there yet, and take an address that looks wrong */
    bool force;
    bool is_untested; /* MEMBER_ADDRESS, for moved.c: nobody needs to answer there */
    bool is_early; /* the node starts only after it has heard of the order: see membership_join */
};

/* A machine that runs `flotilla join`. */
struct applicant
{
    const char *address;
    uint64_t identity; /* of its directory; 0: it has none yet */
    bool has_joined;   /* that directory is, or was, a member's */
    uint32_t replaces; /* 0: nobody */
    bool standby;

    uint32_t id; /* these two are the answer */
    bool is_done;
};

struct membership
{
    struct node *node;
    bool active;
    struct member_order order;
    bool wants_vote; /* at the end of ADD and REPLACE */
    const char *step; /* what it is doing or waiting for, for people */
    uint64_t deadline; /* uv_now() */

    bool waiting; /* one of these two has not called back yet */
    bool unasked; /* it is no order's, which may come meanwhile, and waits for it */
    struct raft_change change;
    struct raft_guard_apply record;
    struct inquiry *inquiry; /* who is at that address? NULL: not being asked */
    char answer[256];        /* why it is asked again */
    uint64_t patient_until;  /* uv_now(): by then somebody has to be there */
    uint64_t retry_at;
    uint64_t identity; /* that answered at the address; 0: not asked yet */
    char key[NODE_KEY_BYTES]; /* and its node key */
    struct shut_out shut_out; /* until the next MEMBER record */

    /* The last order's outcome, shown in /_raft/members. */
    bool finished;
    int rc;
    char text[256];
    uint64_t cleanup_since; /* uv_now() when a leftover was seen, 0: none */
};

/* Begin. text gets one line either way. FLO_OK: begun, see /_raft/members.
 * FLO_NOTLEADER; FLO_BUSY (another order is at work); FLO_NOTFOUND (no such
 * member); FLO_EXISTS; FLO_INVALID (a bad number or address); FLO_IDENTITY (it
 * is the leader itself: transfer leadership first); FLO_MISMATCH (what would be
 * left has no majority that is connected; force does it all the same);
 * FLO_TOOBIG (too many members). */
int membership_order(struct membership *m, const struct member_order *order,
                     char *text, size_t text_n);

/* Choose the applicant's number, and begin whichever order it still needs. Orders run one at a time, so
 * two applicants never hold the same number. It may be repeated. Errors: as membership_order. */
int membership_join(struct membership *m, struct applicant *a, char *text, size_t text_n);

/* Does this leader believe somebody whom the log does not know yet? It is not
 * ready then. */
bool membership_introducing(const struct node *n);

/* Hand leadership to a voter; 0: to the one that is furthest. FLO_OK: begun.
 * FLO_NOTLEADER, FLO_NOTFOUND (no such voter), FLO_EXISTS (it leads already),
 * FLO_BUSY (one is under way), FLO_NOLEADER (not connected). */
int membership_transfer(struct node *n, uint32_t to, char *text, size_t text_n);

const char *member_verb_name(enum member_verb verb);

#endif
