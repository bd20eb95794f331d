/* Who belongs to the cluster: number, address and directory identity of each
 * node. raft's configuration says which of them vote; this says who they are.
 *
 * What is known of a number comes from, the later the stronger:
 *
 *   settings     its address (--members), until the log says more
 *   first sight  its identity, only while this node is new to the cluster and
 *                does not lead it
 *   the log      MEMBER records (lib/format/entry.h), which a leader writes
 *
 * An identity is a random number made once with a directory. A node that comes
 * back with another one was wiped: it has forgotten what it acknowledged and
 * must not be counted as the voter it was (raft dissertation, section 11.7.2).
 * So its handshakes are refused by all who know, until a leader has taken it
 * out of the configuration and in again as somebody new (membership.h). Once the
 * log has told this node about itself, nobody is believed at first sight any
 * more: a member of the settings that it does not know yet knocks, and the leader
 * at which it knocks introduces it in the log. A leader is not ready before all
 * whom it believed are in the log (leader.c). So what was acknowledged was counted
 * with members that every later leader knows.
 *
 * What is known is kept in the file "peers" (lib/directory/nodefile.h), written in the
 * background. Of MEMBERS_KNOWN_MAX numbers the oldest removed ones make room.
 *
 * A line of the file that cannot be read is skipped. Who was in it is believed at first
 * sight again, until the log says who it is.
 *
 * Limit: a node that was never started cannot know anybody. So a new cluster's
 * directories must not be wiped before all its nodes were up once.
 * Loop thread only. */
#ifndef FLOTILLA_MEMBERS_H
#define FLOTILLA_MEMBERS_H

#include <stdint.h>
#include <string.h>

#include "lib/format/entry.h"
#include "lib/directory/nodefile.h"

struct hello;
struct node;

struct known_member
{
    char label[8]; /* its number in decimal: its address, for raft */
    struct member_record rec; /* identity 0: not seen yet */
    char reached[MEMBER_ADDRESS_MAX + 1]; /* where it answered last; "": nowhere yet */
    char former[MEMBER_ADDRESS_MAX + 1];  /* `reached`, if the log has named another address since */
    char claimed[MEMBER_ADDRESS_MAX + 1]; /* where it last said that it is: discovery.c */
    char ip[PEER_IP_MAX + 1];             /* for guests: lib/directory/nodefile.h */
    uint64_t index;           /* of its record in raft's log; 0: none yet */
    uint64_t refused;  /* the last wrong identity that was logged, 0: none */
    uint64_t quiet_until; /* uv_now(): no other one is logged before */
    uint64_t knocking; /* who wants to be introduced as it, 0: nobody */
    /* The settings give every member another address than the log. The cluster may be a copy then, and the
     * log's address that of the original, so it is not dialled: daemon/leader/moved.c. */
    bool is_relocated;
    /* This node started relocated, and has not reached the member since. The settings that init and join write
     * lack all later members, so such a member may say itself where it is now. */
    bool may_have_moved;
    bool is_setting_outdated; /* it has moved away from the address in the settings, where its old directory may be */
};

struct members
{
    struct node *node;
    struct known_member list[MEMBERS_KNOWN_MAX];
    unsigned n;
    uint64_t save_at; /* write the file then; 0: it says what is known */
    unsigned n_saving; /* writes under way */
    bool save_failing;
    bool gaps; /* the file could not be read whole when this node started */
};

/* From the settings and the file. A file that cannot be read is an error line,
 * and what it said is learnt again from the log. */
int members_init(struct node *n);

/* NULL when nothing is known of it, or it was removed. Valid until the next
 * members_applied. */
const struct known_member *members_live(const struct members *m, uint32_t id);

/* Where to look for it, attempt after attempt: where it was found last, where it or the
 * settings say, where the log says. NULL: it is no member, or has not been discovered yet. */
const char *members_address(const struct members *m, uint32_t id, unsigned attempt);

/* The placeholder address of a member that was down when the others moved (daemon/leader/moved.c). Never dialled. */
#define ADDRESS_UNKNOWN ".moved.invalid:7400" /* after the member's number */

static inline bool address_is_unknown(const char *address)
{
    return strstr(address, ADDRESS_UNKNOWN) != NULL;
}

/* True while this node's own is_relocated is set. */
bool members_are_relocated(const struct members *m);

/* This daemon answers at the log's address, so it is the settings that are outdated. */
void members_have_stayed(struct members *m);

/* A call back has found it there. If the log says the same, the others have not moved with this node. */
void members_found(struct members *m, uint32_t id, const char *address);

/* It answered there, with its identity. */
void members_reached(struct members *m, uint32_t id, const char *address);

/* It answered at this IP address, which its name has led to; "" if it was dialled by a number. */
void members_resolved(struct members *m, uint32_t id, const char *ip);

/* As members_live, also if it was removed. */
const struct known_member *members_known(const struct members *m, uint32_t id);

/* The member with that address or number, as people write it; else NULL. */
const struct known_member *members_named(const struct members *m,
                                         const char *name);

/* Has the log told this node about itself? */
bool members_formed(const struct members *m);

/* May this node take part under this number with this directory identity?
 * FLO_OK; FLO_BUSY: not yet, it must be introduced; FLO_IDENTITY. Remembers one
 * that is seen for the first time. */
int members_check(struct members *m, uint32_t id, uint64_t identity);

/* The same without believing or remembering anything: FLO_BUSY until its identity is known. */
int members_know(const struct members *m, uint32_t id, uint64_t identity);

/* Somebody says that it is that node, and where it is reached. Only counts if members are
 * discovered, or if the file may have lost it and raft's configuration on this disk has it. */
void members_heard_of(struct members *m, const struct hello *h);

/* A raft message came over a connection labelled "NUMBER IDENTITY" when it was
 * accepted (transport.h). False unless that is still a member; else *label. */
bool members_admit(const struct members *m, uint32_t id, const char *accepted,
                   const char **label);

/* raft applied this record, here or on a member that vouches for it (vouch.h). */
void members_applied(struct members *m, const struct member_record *rec,
                     uint64_t index);

/* The part of a manifest: u32 count, u32 0, then for each u64 index and a
 * MEMBER record's body. */
int members_encode(const struct members *m, struct buf *out);
bool members_decode(struct members *m, struct cursor *c);

#endif
