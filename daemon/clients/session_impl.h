/* What the parts of the session module share: session.c (connections and write
 * transactions), session_ops.c (requests that wait), session_tables.c (rows for
 * the virtual tables, admin verbs), session_access.c (what a client may ask),
 * session_moment.c (the past), session_remove.c (dropping). */
#ifndef FLOTILLA_SESSION_IMPL_H
#define FLOTILLA_SESSION_IMPL_H

#include <stdint.h>
#include <uv.h>

#include "lib/base/buf.h"
#include "daemon/base/link.h"
#include "daemon/base/node.h"
#include "daemon/clients/reserve_file.h"
#include "daemon/db/catalog.h"
#include "daemon/members/peers.h"
#include "daemon/members/proposal.h"
#include "daemon/writers/turn.h"

enum op_state {
    OP_NONE,
    OP_FILE,     /* OPEN: an empty file is being made */
    OP_CREATE,   /* CREATE proposed */
    OP_CREATED,  /* waiting for this node to apply it */
    OP_OPEN,     /* waiting for the local files */
    OP_MAKE,     /* INIT: page 1 is being made */
    OP_INIT,     /* INIT: proposed */
    OP_WAIT,     /* waiting for the replica to reach op_txid */
    OP_CHECKPOINT,
    OP_SEEN,     /* waiting for the readers of op_txid */
    OP_ASK,      /* READ: no leader yet */
    OP_INDEX,    /* READ: the leader was asked */
    OP_APPLY     /* READ: waiting for raft to apply op_index */
};

struct session
{
    struct sessions *owner;
    struct session *prev, *next;
    struct link link;
    bool hello;
    bool told_pipeline; /* settings.pipeline, as the client knows it */
    bool told_joins;    /* WIRE_JOINS */
    bool wrote;   /* it had the write lock once, or made page 1 */
    bool leaving; /* let go by a lame duck before its drain-duration is over */
    uint32_t pid;
    char writable[DB_NAME_MAX + 1]; /* the last database that its user was allowed to write */
    struct turn turn;
    uint64_t lock_request, commit_request;
    uint32_t commit_lease; /* of that commit's program, or 0 */
    uint64_t alive_at; /* uv_now(): the client was told so */

    enum op_state op;
    uint64_t op_request, op_deadline, op_txid, op_index, op_term;
    int64_t op_since_us; /* SEEN */
    bool op_creates; /* OPEN: if there is neither such a database nor a file */
    bool op_reads, op_is_fresh; /* READ or READ_FRESH; the latter */
    char op_db[DB_NAME_MAX + 1];
    enum wire_checkpoint checkpoint;
    uv_timer_t timer; /* while an op waits */
    struct buf record;
    struct proposal proposal;
    struct peer_request ask;
    struct catalog_walk listed; /* by TABLE_DATABASES */
    struct drop *drop; /* NULL: none is under way */
    uint64_t order_request; /* of that, or of "keep" */
    struct moment_request *moment; /* NULL: none is under way */
    uint64_t moment_request;
    struct pull *pull; /* NULL: no changes are asked for */
    struct peer_request report; /* a runner's, on its way to the leader */
    uint64_t report_request;
    uint32_t n_checked; /* pages, by session_check */
    bool job_running; /* OP_MAKE: the session must live */
    bool gone;
    unsigned handles; /* link, timer: not closed yet */
};

struct sessions
{
    struct node *node;
    uv_pipe_t listener;
    bool listening;
    uint64_t knocks_since; /* uv_now(): a connection waits for descriptors; 0: none does */
    struct session *list;
    uint32_t count;
    struct reserve_file reserve;
};

uint64_t session_now(const struct session *s);

/* Answer RESULT; an empty text is filled with the error's phrase. */
void session_result(struct session *s, uint64_t request, int rc, uint64_t txid,
                    const char *text);

/* Why a database is not found: FLO_NOTFOUND, or FLO_NOLEADER while this node has
 * not applied what the cluster knows, which is worth waiting for. */
int session_no_db(const struct session *s);

/* Free it once its handles are closed and no job uses it. */
void session_maybe_free(struct session *s);

/* session_ops.c: one request each, answered when its condition holds. */
void session_open(struct session *s, const struct wire_msg *m);
void session_init(struct session *s, const struct wire_msg *m);
void session_wait(struct session *s, const struct wire_msg *m);
void session_read(struct session *s, const struct wire_msg *m);
void session_seen(struct session *s, const struct wire_msg *m);
void session_outcome(struct session *s, const struct wire_msg *m);

/* Look at the condition again; give up on it. */
void session_op_check(struct session *s);
void session_op_cancel(struct session *s);

/* session_drain.c: behind a WELCOME, if this node is a lame duck. */
void session_tell_lame_duck(struct session *s);

/* The same: does its client notice when it ends? */
bool session_is_busy(const struct session *s);

/* The same: is its client one of this node's workers for SQL over HTTP? */
bool session_serves_sql(const struct session *s);

/* session_access.c: may its user ask this? False: the request was refused, and answered. */
bool session_permits(struct session *s, const struct wire_msg *m);

/* The same: what its user may do with this database, or with the node if that is "". */
enum role session_role(const struct session *s, const char *database);

/* session_check.c */
void session_check(struct session *s, const struct wire_msg *m);
void session_check_page(struct session *s, const struct wire_msg *m);

/* session_checkpoint.c */
void session_checkpoint(struct session *s, const struct wire_msg *m);
void session_checkpoint_check(struct session *s);

/* session_moment.c */
void session_changes(struct session *s, const struct wire_msg *m);
void session_moment(struct session *s, const struct wire_msg *m);

/* session_remove.c */
void session_drop(struct session *s, const struct wire_msg *m);
void session_keep(struct session *s, const struct wire_msg *m);
void session_remove(struct session *s, const struct wire_msg *m);

/* session_runner.c */
void session_runner(struct session *s, const struct wire_msg *m);
void session_check_lease(struct session *s, const struct wire_msg *m);

/* session_tables.c */
void session_table(struct session *s, const struct wire_msg *m);
void session_admin(struct session *s, const struct wire_msg *m);

#endif
