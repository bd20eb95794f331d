/* The follower's files. FILE is a replica, which checks each transaction's checksum and keeps other programs from
 * writing. FILE-follow, the *note*, has the node's line "database …", and current_at as its modification time.
 * Functions that return bool have complained if they return false, and the follower must then stop. */
#ifndef FLOTILLA_FOLLOW_COPY_H
#define FLOTILLA_FOLLOW_COPY_H

#include "lib/replica/replica.h"

struct copy
{
    char *path, *dir, *note, name[DB_NAME_MAX + 1];
    struct replica replica; /* a new one is opened only once a node has such a database */
    uint64_t txid;          /* the highest one that the file has had */
    struct log_place entry; /* that the node has named last */
    int64_t current_at;     /* wall_ms() up to which it is known to have all commits; 0: never */
    bool is_in_transaction;
};

/* Changes nothing unless the file is a follower's. */
bool copy_open(struct copy *c, const char *path);

/* Discard an unfinished transaction, and describe the copy for a node (lib/wire/follow.h). */
void copy_make_request(struct copy *c, struct buf *out);

/* Take the node's first line, or a page or a commit. FLO_MISMATCH: it does not fit, and a new request will mend that.
 * Other errors come with a complaint. */
bool copy_take_database(struct copy *c, const char *line);
int copy_take_change(struct copy *c, const char *line);

/* Now and then, between transactions: look at the files, sync them, and checkpoint. */
bool copy_keep_up(struct copy *c);

#endif
