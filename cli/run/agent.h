/* The agent: a short-lived `flotilla` process that applies one file operation (file_op.h) to the
 * cluster. As a process of its own, it has the caller's user, and can open and close databases
 * without dropping anybody's locks.
 *
 *   delete     take the write lock, see that the content stays restorable, drop the database
 *   truncate   the same, and make an empty file
 *   rename     take the write lock, commit the content under the new name as one transaction, drop
 *              the old name (agent_move.c)
 *   read       bring the replica up to date, and have the WAL copied into the file. EBUSY if it still
 *              lacks commits under a write lock
 *
 * The drop uses the same lock, so no commit falls between the copy and the drop. A crash in a rename
 * can leave both names, never neither.
 *
 * Functions return 0, FILE_OP_GO_ON, or an errno. One that a plain directory would not give is
 * explained on stderr.
 *
 * A record of its own in Raft's log would save a rename its copy. But manifests, history and archive all know
 * a database by its name. */
#ifndef FLOTILLA_RUNNER_AGENT_H
#define FLOTILLA_RUNNER_AGENT_H

#include <sys/stat.h>

#include "lib/wire/client.h"
#include "lib/base/perms.h"
#include "cli/run/file_op.h"

#define AGENT_LOCK_MS 5000     /* the wait for another writer; a drop waits as long */
#define AGENT_CATCH_UP_MS 2000 /* the wait of operations that can go on without the cluster */

extern struct file_op agent_op;

/* A step may have taken effect, so a failure from here on ends the agent with FILE_OP_IN_DOUBT. */
extern bool agent_has_changed;

/* Says why the operation fails, and returns error. */
int agent_refuse(int error, const char *path, const char *why);

/* Before a change: does the caller still wait, and may it write (ext/run/run.h)? */
int agent_check_caller(void);

/* The number of the caller's lease (lib/format/program.h) for that node's directory, or 0. */
uint32_t agent_lease(const char *dir);

/* ---- One file, and its node (agent_node.c) ---- */

struct place
{
    const char *path;           /* borrowed */
    char dir[PATH_MAX];         /* the node's; "": the file is outside of any */
    char name[DB_NAME_MAX + 1]; /* "": no database can have this path, */
    const char *obstacle;       /* for this reason, if it is below a node's directory */
    struct client client;
    bool is_locked; /* it is replicated, and we have its write lock, */
    uint64_t txid;  /* at this transaction */
    int position_file; /* of the database that was locked; O_PATH, or -1 */
    wire_str text;  /* the daemon's last word */
};

void place_init(struct place *p, const char *path);
void place_close(struct place *p);

/* Wait until this node has the file, if the cluster has a database of that name. */
int place_catch_up(struct place *p);

/* If the cluster has databases below this folder, wait until this node has one of them. If the cluster
 * cannot be asked, *is_known is false, and that is no error. */
int place_catch_up_folder(const char *path, bool *is_known);

/* Take the write lock, unless the file is not replicated. A database that the node would adopt is
 * adopted first, or it could come back after the operation. */
int place_lock(struct place *p);
void place_unlock(struct place *p);

/* With the lock: have the content in the history, or else in a kept copy; drop the database. */
int place_keep(struct place *p);
int place_drop(struct place *p);

/* Make an empty file, as opening a database does, with this owner and these permissions. */
int place_make_file(struct place *p, uid_t owner, struct perms like);

/* Wait a while for the node to adopt the file. */
void place_await_adoption(struct place *p);

/* Remove an empty folder, and have the other nodes remove theirs. */
int place_remove_folder(const char *path);

/* Writers that wait for the database's lock take new snapshots, if the daemon can make them. */
void place_send_writers_back(const char *path);

/* ---- agent_move.c ---- */

int agent_move(const char *from, const char *to, int flags);

#endif
