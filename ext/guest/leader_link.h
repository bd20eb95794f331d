/* The client side of a guest link (daemon/leader/client_links.h): what a client of a node's
 * directory asks the leader when its own daemon is away.
 *
 *   leader_link_init
 *   leader_link_members     who there is, from the directory's files
 *   leader_link_connect     to the leader
 *   leader_link_lock        the records that the replica lacks, then the write lock
 *   leader_link_claim       the lock that was granted another way
 *     leader_link_propose   a transaction      } any number of times; the grant ends
 *     leader_link_release   or none            } with the first that is committed
 *   guest_read        the records that the replica lacks, without the lock
 *   leader_link_resync      pages instead, when leader_link_lock or guest_read said
 *                     FLO_STALE
 *   leader_link_close
 *
 * No thread, no signal handler, no SQLite; every wait has a deadline, a point
 * on uptime_ms(). One request at a time. What comes from the other side is
 * checked before it is used, and what does not fit closes the link
 * (FLO_PROTOCOL).
 *
 * ERRORS. FLO_IO: the link was lost; FLO_NOTLEADER: the node does not lead
 * (any more). After either the link is closed, with it all that was granted,
 * and the caller may leader_link_connect() again: after FLO_NOTLEADER that begins
 * with the node that leads now. FLO_TIMEOUT: no answer in time; the link is
 * closed, too. Anything else is the leader's answer, and error[] says more.
 *
 * A directory with a key (lib/directory/nodefile.h) encrypts with it. A node that has no certificate yet
 * is spoken to openly, unless the directory is "tls-only".
 *
 * After fork() the child must not speak on the parent's link: each use compares
 * the process id, what needs a link answers FLO_IO in the child, and
 * leader_link_connect drops the copy and connects anew.
 *
 * NAMES. libc's lookups block, and know no deadline of ours. So a member is first tried at the
 * IP address that the daemon has noted. Its name is looked up only if there is none, or no leader
 * is found for GUEST_LOOKUP_AFTER_MS. A name server then has a second to answer, and after a
 * timeout no name is looked up for GUEST_LOOKUP_PAUSE_MS.
 *
 * Whoever uses it holds its owner's mutex. */
#ifndef FLOTILLA_EXT_LEADER_LINK_H
#define FLOTILLA_EXT_LEADER_LINK_H

#include <netdb.h>
#include <stdint.h>

#include "lib/replica/commit_rules.h"
#include "lib/wire/frames.h"
#include "lib/directory/nodefile.h"
#include "lib/wire/secure.h"

#define GUEST_CONNECT_MS 200 /* for a node to accept and greet */
#define GUEST_DIAL_MS 500    /* the longest wait for a TCP connection, late in a search */
#define GUEST_GLANCE_MS 100  /* the same, while another answer is awaited */
#define GUEST_GRACE_MS 250   /* for an answer that needs no waiting */
#define GUEST_SILENCE_MS 2500 /* without a byte while an answer is due: the link is lost */
#define GUEST_LOOKUP_AFTER_MS 1000 /* outlasts most elections */
#define GUEST_LOOKUP_PAUSE_MS 10000

struct link_member
{
    uint32_t id;
    uint64_t identity; /* 0: only another node's word says who it is */
    char address[MEMBER_ADDRESS_MAX + 1];
    bool near;           /* the same host as this directory's node */
    char ip[PEER_IP_MAX + 1]; /* as in the peers file */
    struct addrinfo *at; /* owned; NULL: not known */
    bool is_current;     /* `at` comes from the address itself, not from `ip`, and has not failed since */
};

struct leader_link
{
    const char *dir; /* borrowed from the owner */
    const char *database; /* the same; NULL: it is for any */
    uint64_t life; /* for LIFE, of that database; 0: not known */
    bool has_told_life, is_introduced; /* on this connection */
    struct frames frames;
    int connect_ms; /* GUEST_CONNECT_MS; tests change it */
    int grace_ms;   /* GUEST_GRACE_MS, for the answer to a CANCEL; tests, too */
    uint64_t last_request;
    struct identity_file self;    /* of the directory; node 0: not read yet */
    uint8_t key[SECURE_KEY_BYTES]; /* the directory's, to encrypt with */
    bool has_key;
    bool key_of_database; /* it opens that database only */
    bool tls_only; /* nothing is said without it */
    struct link_member *members; /* owned; live ones, this node among them */
    unsigned n_members;
    int64_t searching_since; /* for a leader; 0: one was found */
    int64_t lookups_paused_until;
    uint32_t leader; /* who leads, or led last; 0: not known */
    /* Where another node says it is reached; "": as the files say. */
    char leader_address[MEMBER_ADDRESS_MAX + 1];
    bool is_excused; /* the leader has refused a lock, but knows of no writer in the way */
    bool is_of_copy; /* the leader has refused a lock because the node itself has the files */
    uint64_t refused_at; /* the txid that came with the last refusal of a lock */
    uint64_t seen_txid; /* a leader has answered its proposal with WIRE_IS_SEEN; or 0 */
    bool joins;     /* a leader has said ALL_JOIN */
    bool elsewhere; /* this directory's own node is not asked */
    uint64_t max_transaction_bytes; /* the leader's; 0: not connected yet */
    /* Asked every 100 ms while a leader, the lock, a parcel or the outcome is waited for; true:
     * cancel. May be NULL. */
    bool (*interrupted)(void *arg);
    void *interrupted_arg;
    char error[256]; /* why the last call failed, or "" */
};

struct leader_grant
{
    uint64_t term, grant;
    uint64_t txid, checksum; /* what the replica must be at */
    bool goes_on;            /* the caller's to set: a small proposal does not end it */
};

struct link_resync_end
{
    uint64_t txid, checksum;
    uint32_t n_pages, page_size;
};

/* A committed record (lib/format/entry.h), in order. What it returns other than
 * FLO_OK is what the call returns; it is not called again then. */
typedef int link_entry_cb(void *arg, struct wire_blob record);

/* One page, ascending; image has page_size bytes and is valid until it
 * returns. Returns as above; the resync ends then, with its link. */
typedef int link_page_cb(void *arg, uint32_t page_size, uint32_t pgno,
                         const uint8_t *image);

/* Remembers the directory; dir must stay. */
void leader_link_init(struct leader_link *g, const char *dir);

/* Drop the link: whatever was granted goes with it. */
void leader_link_disconnect(struct leader_link *g);

/* Drop the link and free everything. */
void leader_link_close(struct leader_link *g);

/* Read who there is. FLO_NOTFOUND: the directory has no flotilla.id, or knows
 * no other node; FLO_IO, FLO_CORRUPT, FLO_NOMEM. On error what was known
 * stays. */
int leader_link_members(struct leader_link *g);

/* Be connected to the leader. Asked are the node that led last, then those on
 * other hosts, those on this host, and this directory's own node, unless
 * elsewhere; who does not
 * lead but knows the leader is believed, also where the files say otherwise. At
 * least one round over all members is made, then more, with pauses and reading
 * the members anew, until the deadline. A link that is open stays, if the other
 * side has not closed it. FLO_NOLEADER: the deadline passed, or it was interrupted. FLO_IDENTITY,
 * FLO_VERSION: half of the members or more refused this directory, and none of the
 * others answered anything else.
 * FLO_NOTFOUND, FLO_CORRUPT …: as leader_link_members, when nothing was ever read. */
int leader_link_connect(struct leader_link *g, int64_t deadline);

/* Wait in the leader's queue for the write lock, timeout_ms at most (0: only if
 * it is free). An unanswered request is cancelled at the deadline, but not within
 * GUEST_GRACE_MS. txid: where the replica is. The
 * records after it come through on_entry, before FLO_OK with *grant. FLO_STALE:
 * the leader has not all of them any more: leader_link_resync, and ask again.
 * FLO_BUSY: not in time, or interrupted. A grant that crosses the cancelling is
 * taken (FLO_OK) unless it was interrupted; one that on_entry failed for is
 * given back. FLO_NOTFOUND, FLO_FULL, …. */
int leader_link_lock(struct leader_link *g, const char *db, uint32_t timeout_ms,
                     uint64_t txid, int64_t deadline, link_entry_cb *on_entry,
                     void *arg, struct leader_grant *grant);

/* Have a grant confirmed whose leader, node or link is gone, before all who
 * wait: held is its number, from leader_link_lock or from the daemon's GRANT; the
 * database is still at txid. FLO_OK with *grant: the lock at that very
 * position. FLO_LOST: the database has moved; FLO_BUSY: too late, somebody else
 * has the lock. Asked again until then while that is so, because the leader may not
 * know yet that the old way is gone; an answer is awaited until the deadline. */
int leader_link_claim(struct leader_link *g, const char *db, uint64_t held, uint64_t txid,
                      int64_t again_until, int64_t deadline,
                      struct leader_grant *grant);

/* Before leader_link_propose, if the record names a parcel (lib/format/parcel.h): give that to the
 * leader. FLO_TOOBIG: it takes none; FLO_BUSY: interrupted. Anything else than FLO_OK: it has not
 * got it. */
int leader_link_send_parcel(struct leader_link *g, const struct record *name, int fd,
                            int64_t deadline);

/* Propose a transaction, or a batch: the records, as lib/format/txn_builder.h makes them.
 * FLO_OK with *txid: committed, and the grant has ended. FLO_UNKNOWN: the link
 * was lost, or no answer came, after it was sent. Anything else, FLO_LOST and
 * FLO_NOTLEADER among them: certainly not committed. After FLO_UNKNOWN ask
 * leader_link_outcome, or propose it again. */
int leader_link_propose(struct leader_link *g, const struct leader_grant *grant,
                        const struct buf *records, size_t n, int64_t deadline,
                        uint64_t *txid);

/* The same for one part of a joint commit. FLO_UNKNOWN with the link still open: the leader keeps the part, and
 * waits for the others. */
int leader_link_propose_part(struct leader_link *g, const struct leader_grant *grant, const struct buf *record,
                             struct commit_part part, int64_t deadline);

/* Give the lock back. No answer; nothing happens on a lost link. */
void leader_link_release(struct leader_link *g, const struct leader_grant *grant);

/* Send a request on the open link, and return the code of its RESULT. */
int leader_link_ask(struct leader_link *g, struct wire_msg *m, int64_t deadline);

/* Was it committed? Connects if need be and asks every 20 ms until there is an
 * answer: FLO_OK, FLO_NOTFOUND (certainly not); FLO_UNKNOWN at the deadline, or
 * when it is too long ago for the leader to know. */
int leader_link_outcome(struct leader_link *g, const char *db, uint64_t txid,
                        uint64_t commit_id, int64_t deadline);

/* All that is committed now and not in a replica at txid, through on_entry; the
 * leader is confirmed by a majority first, so that this is what a linearizable
 * read must see. FLO_OK and FLO_STALE set *reached, the position then. FLO_STALE: as above, but
 * some records may have come. FLO_TIMEOUT closes the link. */
int leader_link_read(struct leader_link *g, const char *db, uint64_t txid, int64_t deadline,
                     link_entry_cb *on_entry, void *arg, uint64_t *reached);

/* Send a RUNNER. FLO_OK: *order is the leader's ORDER. */
int leader_link_report(struct leader_link *g, struct wire_msg *report, struct wire_msg *order, int64_t deadline);

/* Bring a replica level by pages: n_pages hashes say what it has (page_hash()
 * of its pages as they are; 0: nothing, hashes may be NULL). The pages that
 * differ come through on_page. FLO_OK with *end: where that is, which may be
 * behind what is committed, as the leader's own files may be: a replica that is
 * further takes nothing of it. FLO_BUSY, FLO_DESYNCED: not now. */
int leader_link_resync(struct leader_link *g, const char *db, uint32_t page_size,
                       uint32_t n_pages, const uint64_t *hashes, int64_t deadline,
                       link_page_cb *on_page, void *arg, struct link_resync_end *end);

#endif
