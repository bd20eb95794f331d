/* What the agent asks of a node's daemon; see agent.h. It holds the write lock only to keep other
 * writers out, and so never takes the fence. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "cli/base/files.h"
#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/wire/moment_ask.h"
#include "lib/directory/newfile.h"
#include "lib/format/posfile.h"
#include "lib/replica/replica_xattr.h"
#include "cli/run/agent.h"

#define PATIENCE_MS 30000 /* outlasts an election, and a drain with a restart */
#define AGAIN_MS 20

void place_init(struct place *p, const char *path)
{
    const char *file = db_below_node(path);

    *p = (struct place){.path = path, .position_file = -1};
    if (file != NULL) {
        snprintf(p->dir, sizeof p->dir, "%.*s", file - path > 1 ? (int)(file - path - 1) : 1, path);
        p->obstacle = db_name_of_file(file, p->name);
    }
    client_init(&p->client, p->dir);
    p->client.once = true;
}

void place_close(struct place *p)
{
    client_close(&p->client);
    close(p->position_file);
}

static void open_position_file(struct place *p)
{
    char *path = format("%s-pos", p->path);

    close(p->position_file);
    p->position_file = open(path, O_PATH | O_CLOEXEC);
    free(path);
}

/* Are the files of the database that was locked gone? The daemon deletes the position file last. */
static bool is_deleted(const struct place *p)
{
    struct stat st;

    return fstat(p->position_file, &st) != 0 || st.st_nlink == 0;
}

/* ---- Requests; they return FLO_* ----------------------------------------------------------- */

/* FLO_SHUTDOWN also if there is no daemon. */
static int ask(struct place *p, struct wire_msg *m, int ms)
{
    struct wire_msg answer;
    int rc = client_call(&p->client, m, &answer, uptime_ms() + ms);

    if (rc != FLO_OK) {
        snprintf(p->text, sizeof p->text, "that needs this node's flotillad, which %s (%.150s)",
                 rc == FLO_TIMEOUT ? "does not answer" : "cannot be reached", p->client.error);
        return FLO_SHUTDOWN;
    }
    if (answer.type == MSG_GRANT) {
        p->txid = answer.grant.txid;
        return FLO_OK;
    }
    if (answer.type != MSG_RESULT) {
        return FLO_PROTOCOL;
    }
    memcpy(p->text, answer.result.text, sizeof p->text);
    return (int)answer.result.code;
}

static int ask_open(struct place *p)
{
    struct wire_msg m = {.type = MSG_OPEN, .open.timeout_ms = AGENT_LOCK_MS};

    snprintf(m.open.db, sizeof m.open.db, "%s", p->name);
    return ask(p, &m, PATIENCE_MS);
}

static int ask_order(struct place *p, const char *verb, const char *argument, int ms)
{
    struct wire_msg m = {.type = MSG_ADMIN};

    snprintf(m.admin.verb, sizeof m.admin.verb, "%s", verb);
    snprintf(m.admin.arg, sizeof m.admin.arg, "%s", argument);
    return ask(p, &m, ms);
}

static bool will_pass(int rc)
{
    return rc == FLO_SHUTDOWN || rc == FLO_NOLEADER || rc == FLO_NOTLEADER || rc == FLO_LOST ||
           rc == FLO_UNKNOWN || rc == FLO_DESYNCED || rc == FLO_STALE;
}

/* Waits until this node has all that the cluster has committed. FLO_NOTFOUND: that includes no such
 * database. */
static int ask_read(struct place *p)
{
    struct wire_msg m = {.type = MSG_READ, .read.timeout_ms = AGENT_LOCK_MS};
    int rc;

    snprintf(m.read.db, sizeof m.read.db, "%s", p->name);
    rc = ask(p, &m, PATIENCE_MS);
    if (rc == FLO_TIMEOUT) {
        snprintf(p->text, sizeof p->text, "there is no majority, or this node's copy is not up to "
                 "date; see 'flotilla status'");
        return FLO_BUSY;
    }
    return rc;
}

/* A drop has no commit id to name its lease. But if the lease still holds once the lock is taken, no
 * successor has written to the database. */
static int check_lease(struct place *p)
{
    char number[16];
    int rc = ask_read(p);

    snprintf(number, sizeof number, "%u", agent_lease(p->dir));
    return rc == FLO_OK ? ask_order(p, WIRE_VERB_LEASE, number, PATIENCE_MS) : rc;
}

/* A node that is behind may grant the lock on an earlier database of this name. */
static int try_lock(struct place *p)
{
    struct wire_msg m = {.type = MSG_LOCK, .lock.timeout_ms = AGENT_LOCK_MS};
    int rc = ask_read(p);

    snprintf(m.lock.db, sizeof m.lock.db, "%s", p->name);
    if (rc == FLO_OK) {
        rc = ask(p, &m, PATIENCE_MS);
    }
    p->is_locked = rc == FLO_OK;
    return p->is_locked && agent_lease(p->dir) != 0 ? check_lease(p) : rc;
}

static int insist(struct place *p, int (*request)(struct place *), int64_t deadline)
{
    int rc;

    while (will_pass(rc = request(p)) && uptime_ms() < deadline) {
        place_unlock(p); /* a draining daemon waits for its clients */
        sleep_ms(AGAIN_MS);
    }
    return rc;
}

/* An order that needs the lock. If that ends with a daemon or a leader, it is taken again, and is as
 * good as the old one unless somebody has written, or has made the database anew. *in_doubt is set if an
 * attempt may have taken effect. Even FLO_LOST leaves that open, as client_call() may have sent two. */
static int order_locked(struct place *p, const char *verb, int ms, bool *in_doubt)
{
    int64_t deadline = uptime_ms() + PATIENCE_MS;
    uint64_t txid = p->txid;
    int rc;

    while (will_pass(rc = ask_order(p, verb, p->name, ms)) && uptime_ms() < deadline) {
        *in_doubt = true;
        sleep_ms(AGAIN_MS);
        rc = insist(p, try_lock, deadline);
        if (rc != FLO_OK) {
            return rc;
        }
        if (p->txid != txid || is_deleted(p)) {
            snprintf(p->text, sizeof p->text, "another client has written to it meanwhile: try again");
            return FLO_BUSY;
        }
    }
    *in_doubt = *in_doubt || will_pass(rc);
    return rc;
}

/* ---- Steps; they return an errno ----------------------------------------------------------- */

static int failed(const struct place *p, int rc)
{
    const char *why = p->text[0] != '\0' ? p->text : flo_strerror(rc);

    switch (rc) {
        case FLO_BUSY:
        case FLO_BUFFER_FULL:
            return agent_refuse(EBUSY, p->path, why);
        case FLO_FULL:
            return agent_refuse(ENOSPC, p->path, why);
        case FLO_INVALID:
            return agent_refuse(EACCES, p->path, why);
        case FLO_IDENTITY:
            return agent_refuse(EROFS, p->path, why);
        case FLO_NOTFOUND:
            return ENOENT;
        default:
            return agent_refuse(EIO, p->path, why);
    }
}

int place_catch_up(struct place *p)
{
    int rc = p->name[0] != '\0' ? insist(p, ask_read, uptime_ms() + PATIENCE_MS) : FLO_OK;

    return rc == FLO_OK || rc == FLO_NOTFOUND ? 0 : failed(p, rc);
}

/* p is a made-up database in the folder. A READ of it waits until the node has caught up. */
static int ask_first_in_folder(struct place *p)
{
    char *folder = directory_of(p->name);
    int rc = ask_read(p);

    if (rc == FLO_OK || rc == FLO_NOTFOUND) {
        rc = ask_order(p, WIRE_VERB_FIRST, folder, AGENT_LOCK_MS);
    }
    free(folder);
    return rc;
}

int place_catch_up_folder(const char *path, bool *is_known)
{
    char *inside = format("%s/x", path);
    struct place p;
    int rc = 0;

    place_init(&p, inside);
    p.path = path;
    *is_known = true;
    if (p.name[0] != '\0' && db_below_node(path) != NULL) {
        *is_known = insist(&p, ask_first_in_folder, uptime_ms() + AGENT_CATCH_UP_MS) == FLO_OK;
        snprintf(p.name, sizeof p.name, "%.*s", DB_NAME_MAX, *is_known ? p.text : "");
        rc = place_catch_up(&p);
    }
    place_close(&p);
    free(inside);
    return rc;
}

void place_send_writers_back(const char *path)
{
    struct wire_msg m = {.type = MSG_CHECKPOINT, .checkpoint.kind = WIRE_CHECKPOINT_TO_READ};
    struct place p;

    place_init(&p, path);
    snprintf(m.checkpoint.db, sizeof m.checkpoint.db, "%s", p.name);
    (void)ask(&p, &m, AGENT_CATCH_UP_MS);
    place_close(&p);
}

/* Has the cluster committed to this very file? It may have dropped it since. */
static bool was_replicated(const struct place *p)
{
    char *pos = format("%s-pos", p->path);
    bool was = posfile_look(pos) == POSFILE_CLUSTER &&
               posfile_describes(pos, p->name, db_inode(p->path, ""));

    free(pos);
    return was;
}

void place_await_adoption(struct place *p)
{
    if (p->name[0] != '\0' && file_role_of(p->path) != IS_UNRELATED && !was_replicated(p) &&
        newfile_is_database(p->path)) {
        (void)ask_open(p); /* else it is a file of this node alone, which status lists */
    }
}

/* The daemon could drop a database there, but not remove its files. */
static bool has_read_only_folder(const struct place *p)
{
    char *folder = directory_of(p->path);
    struct stat st;
    bool is_read_only = stat(folder, &st) == 0 && (st.st_mode & S_IWUSR) == 0;

    free(folder);
    return is_read_only;
}

int place_lock(struct place *p)
{
    int64_t deadline = uptime_ms() + PATIENCE_MS;
    int rc;

    place_await_adoption(p);
    if (file_role_of(p->path) != IS_REPLICA) {
        return 0;
    }
    if (access(p->path, W_OK) != 0 && errno != ENOENT) {
        return agent_refuse(errno, p->path, "that needs permission to write this replicated "
                            "database; see its owner, group and mode");
    }
    if (has_read_only_folder(p)) {
        return agent_refuse(EACCES, p->path, "its folder is read-only; see chmod u+w");
    }
    while ((rc = insist(p, try_lock, deadline)) == FLO_NOTFOUND && uptime_ms() < deadline) {
        if (!was_replicated(p)) {
            return 0;
        }
        sleep_ms(AGAIN_MS); /* somebody else has dropped it, and its file is about to go */
    }
    open_position_file(p);
    return rc == FLO_OK ? agent_check_caller() : failed(p, rc);
}

void place_unlock(struct place *p)
{
    client_disconnect(&p->client);
    p->is_locked = false;
}

int place_keep(struct place *p)
{
    bool in_doubt = false;
    int rc = order_locked(p, WIRE_VERB_KEEP, MOMENT_ASK_MS, &in_doubt);

    if (rc != FLO_OK) {
        return failed(p, rc);
    }
    if (p->text[0] != '\0') {
        complain("this node's history does not have %s, so a copy is kept: %s/%s", p->path, p->dir,
                 p->text);
    }
    return agent_check_caller();
}

/* Programs also make and remove folders as locks, which is no business of the other nodes. Where the
 * mark cannot be set, those keep an empty folder. */
static void mark_folders(const struct place *p)
{
    char *folder = format("%s", p->path), *slash;

    while ((slash = strrchr(folder, '/')) > folder + strlen(p->dir)) {
        *slash = '\0';
        (void)setxattr(folder, FILE_OP_EMPTIED, "", 0, 0);
    }
    free(folder);
}

static bool await_deletion(const struct place *p)
{
    int64_t deadline = uptime_ms() + PATIENCE_MS;

    while (!is_deleted(p)) {
        if (uptime_ms() >= deadline) {
            return false;
        }
        sleep_ms(AGAIN_MS);
    }
    return true;
}

int place_drop(struct place *p)
{
    int rc = order_locked(p, WIRE_VERB_REMOVE, PATIENCE_MS, &agent_has_changed);

    place_unlock(p);
    if (rc != FLO_OK && rc != FLO_NOTFOUND) {
        return failed(p, rc);
    }
    agent_has_changed = true;
    if (!await_deletion(p)) {
        return agent_refuse(EIO, p->path, "it is dropped, but this node has not removed its files yet; "
                            "see the log of flotillad");
    }
    mark_folders(p);
    return 0;
}

/* The daemon makes it where this user may not, and as the directory's owner; then only root and that
 * owner can change it. Without the mark, the daemon would make it writable for the group. */
int place_make_file(struct place *p, uid_t owner, struct perms like)
{
    (void)ask_open(p);
    if (access(p->path, F_OK) != 0 && mknod(p->path, S_IFREG | S_IRUSR | S_IWUSR, 0) != 0) {
        return agent_refuse(errno, p->path, "cannot create an empty file there");
    }
    (void)replica_xattr_set(p->path);
    (void)lchown(p->path, geteuid() == 0 ? owner : (uid_t)-1, (gid_t)-1);
    like.of[0].bits |= MAY_USE;
    if (!perms_write(p->path, &like)) {
        complain("%s is a new file, and this user cannot give it the old one's mode and group: "
                 "have its owner run chmod and chgrp", p->path);
    }
    return 0;
}

int place_remove_folder(const char *path)
{
    struct place p;

    if (rmdir(path) != 0) {
        return errno;
    }
    place_init(&p, path);
    if (p.dir[0] != '\0') { /* a node that misses it keeps an empty folder */
        (void)ask_order(&p, WIRE_VERB_RMDIR, db_below_node(path), AGENT_LOCK_MS);
    }
    place_close(&p);
    return 0;
}
