/* What the parts of a group share:
 *
 *   group.c          who may write, and when the lock is given back
 *   group_commit.c   what was left is committed */
#ifndef FLOTILLA_GROUP_IMPL_H
#define FLOTILLA_GROUP_IMPL_H

#include "core/fence.h"
#include "core/replica.h"
#include "daemon/clients/group.h"
#include "daemon/clients/txn_impl.h"

/* SHUT --the lock is had--> OPEN --it is to be given back--> CLOSING: nobody begins any more
 * CLOSING --nobody writes any more--> STOPPED --all is decided--> SHUT */
enum group_state { GROUP_SHUT, GROUP_OPEN, GROUP_CLOSING, GROUP_STOPPED };

struct group
{
    struct db *db;
    struct txn *own; /* owned; has the lock for all */
    enum group_state state;
    bool refusing;
    uint64_t wanted_until; /* uv_now(): others wait, or did so lately, and will again */
    bool lost; /* something was: so is all that comes behind it */
    unsigned n_told; /* of the grant, since it is open */
    uint64_t opened_at, left_at, closed_at; /* uv_now(); left_at: the last time */

    /* Those that wait for what they or others have left, by next_left, in the order of the
     * transactions; since when the first does. */
    struct txn *left;
    uint64_t waits_since;

    /* What is being committed: */
    bool committing;
    struct replica_pending last; /* up to this one */
    struct txn_builder builder;
    struct buf records; /* all of its records, if they are those of several */
    struct proposal proposal;
    bool decided; /* from within raft, where nothing new can be proposed */
    int rc;       /* how */
    uint64_t unknown_txid; /* the last one whose outcome nobody could tell; or 0 */
};

/* Commit what was left, if nothing is under way. */
void group_commit(struct group *g);

/* The records of what was committed, or was not. */
void group_forget_records(struct group *g);

/* Nobody begins to write any more. */
void group_close_to_clients(struct group *g);

/* Something has changed. */
void group_go_on(struct group *g);

/* Tell those that wait for transactions up to this one. */
void group_answer(struct group *g, uint64_t txid, int rc);

/* Was something left that is not decided? */
bool group_has_more(const struct group *g);

#endif
