/* The agent's start, and the operations on one name; see agent.h. */
#include "cli/run/agent.h"

#include <errno.h>
#include <grp.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "cli/backup/import.h"
#include "cli/base/process.h"
#include "lib/replica/fence.h"
#include "lib/directory/newfile.h"
#include "lib/format/permit.h"
#include "lib/base/process_state.h"
#include "lib/format/wal.h"
#include "ext/run/run.h"
#include "cli/run/run.h"

#define READERS_MS 500 /* for old snapshots to end, before a file is read */
#define LOCKED_READERS_MS 2000 /* the same, where the read would fail */
#define POLL_MS 10

struct file_op agent_op;
bool agent_has_changed;

int agent_refuse(int error, const char *path, const char *why)
{
    static const char *const verbs[] = {
        [FILE_UNLINK] = "delete", [FILE_RMDIR] = "delete",      [FILE_RENAME] = "rename",
        [FILE_LINK] = "link",     [FILE_TRUNCATE] = "truncate", [FILE_OPEN] = "overwrite",
        [FILE_READ] = "read"};

    if (strcmp(path, agent_op.from) == 0) {
        complain("cannot %s %s: %s", verbs[agent_op.verb], path, why);
    } else {
        complain("cannot %s %s: %s: %s", verbs[agent_op.verb], agent_op.from, path, why);
    }
    return error;
}

/* ---- The caller ---------------------------------------------------------------------------- */

/* False: the caller needs one, and it cannot be read. There is only one attempt to open it: after a
 * failure has hidden the lease from agent_lease(), agent_check_caller() must fail too. */
static bool read_permit(struct run_permit *permit)
{
    const char *path = getenv(RUN_VARIABLE);
    static bool has_tried;
    static int fd;

    if (path == NULL || path[0] == '\0') {
        permit->until = INT64_MAX;
        return true;
    }
    if (!has_tried) {
        has_tried = true;
        fd = permit_open(path);
    }
    return pread(fd, permit, sizeof *permit, 0) >= (ssize_t)sizeof permit->until;
}

uint32_t agent_lease(const char *dir)
{
    struct run_permit permit = {0};

    return read_permit(&permit) && run_lease_covers(&permit, dir) ? permit.lease : 0;
}

/* A program that was killed may have been started again, and use the database by now. */
int agent_check_caller(void)
{
    struct run_permit permit = {0};

    if ((kill(agent_op.pid, 0) != 0 && errno == ESRCH) || process_state(agent_op.pid) == 'Z') {
        return ESRCH;
    }
    if (!read_permit(&permit)) {
        return agent_refuse(EROFS, agent_op.from, RUN_PERMIT_UNREADABLE);
    }
    return run_now() < permit.until ? 0 : agent_refuse(EROFS, agent_op.from, PROGRAM_LEASE_ENDED);
}

/* The numbers of a line in the caller's status in /proc. Returns how many. */
static size_t read_ids(const char *key, id_t *ids, size_t most)
{
    char *path = format("/proc/%d/status", (int)agent_op.pid), *line = NULL, *end;
    FILE *f = fopen(path, "re");
    size_t n = 0, size = 0;

    while (f != NULL && getline(&line, &size, f) > 0) {
        for (char *at = line + strlen(key); strncmp(line, key, strlen(key)) == 0 && n < most; at = end) {
            ids[n] = (id_t)strtoul(at, &end, 10);
            if (end == at) {
                break;
            }
            n++;
        }
    }
    if (f != NULL) {
        fclose(f);
    }
    free(line);
    free(path);
    return n;
}

/* A supervisor that is root must not lend its rights to a process that has given them up. */
static bool become_caller(void)
{
    enum { FOR_FILES = 3, N_IDS };
    static id_t users[N_IDS], groups[N_IDS], others[NGROUPS_MAX];

    if (read_ids("Uid:", users, N_IDS) != N_IDS || read_ids("Gid:", groups, N_IDS) != N_IDS) {
        return false;
    }
    return users[FOR_FILES] == geteuid() ||
           (setgroups(read_ids("Groups:", others, NGROUPS_MAX), others) == 0 &&
            setgid(groups[FOR_FILES]) == 0 && setuid(users[FOR_FILES]) == 0);
}

/* ---- The operations ------------------------------------------------------------------------ */

static int remove_database(const char *path, bool leaves_empty_file)
{
    struct place p;
    struct perms perms;
    struct stat st;
    int rc;

    if (!perms_read(path, &perms, &st)) {
        return FILE_OP_GO_ON;
    }
    place_init(&p, path);
    rc = place_lock(&p);
    if (rc == 0) {
        rc = p.is_locked ? place_keep(&p) : FILE_OP_GO_ON;
    }
    if (rc == 0) {
        rc = place_drop(&p);
    }
    if (rc == 0 && leaves_empty_file) {
        rc = place_make_file(&p, st.st_uid, perms);
    }
    place_close(&p);
    return rc;
}

/* EPERM is what a file system without hard links says, and programs then copy or rename. */
static int link_file(const struct file_op *op)
{
    if (access(op->to, F_OK) == 0 ||
        (file_role_of(op->from) != IS_REPLICA && !newfile_is_database(op->from))) {
        return FILE_OP_GO_ON;
    }
    return agent_refuse(EPERM, op->from, "a database in a node's directory cannot have hard links: "
                        "copy it, rename it, or make a symbolic link");
}

/* True if the file has all commits. Short reads end by themselves. But a writer keeps its snapshot while
 * it waits for the lock, which the caller may hold in order to copy the file. */
static bool copy_wal(sqlite3 *db, const char *path, int wait_ms)
{
    int n_frames = 0, n_copied = 0;
    int rc = sqlite3_wal_checkpoint_v2(db, "main", SQLITE_CHECKPOINT_PASSIVE, &n_frames, &n_copied);
    int n_wanted = n_frames; /* later commits may never cease */
    int64_t deadline = run_now() + wait_ms;

    for (int ms = 2; rc == SQLITE_OK && n_copied < n_frames && n_copied < n_wanted && run_now() < deadline;
         ms = ms < 128 ? 2 * ms : ms) {
        place_send_writers_back(path);
        sleep_ms(ms);
        rc = sqlite3_wal_checkpoint_v2(db, "main", SQLITE_CHECKPOINT_PASSIVE, &n_frames, &n_copied);
    }
    return rc == SQLITE_OK && n_copied >= n_frames;
}

static bool wal_is_newer(const char *path)
{
    char *name = format("%s-wal", path);
    struct stat db, wal;
    bool is_newer = stat(path, &db) == 0 && stat(name, &wal) == 0 && wal.st_size > WAL_HEADER_BYTES &&
                    (wal.st_mtim.tv_sec != db.st_mtim.tv_sec ? wal.st_mtim.tv_sec > db.st_mtim.tv_sec
                                                             : wal.st_mtim.tv_nsec >= db.st_mtim.tv_nsec);

    free(name);
    return is_newer;
}

/* If a client of this node holds the write lock and the file lacks commits, the WAL's last frame; else 0. A user who
 * may not read the other files, as just after a chmod, has only their times to go by, and gets UINT32_MAX.
 * Call it only while this process has no connection, whose locks the close would drop. */
static uint32_t frames_behind_lock(const char *path)
{
    uint32_t index[WAL_REGION_BYTES / sizeof(uint32_t)];
    struct wal_index_hdr h;
    char *fence = format("%s-fence", path), *shm = format("%s-shm", path);
    bool is_hidden = (access(fence, R_OK) != 0 && errno == EACCES) || (access(shm, R_OK) != 0 && errno == EACCES);
    int fd = !is_hidden && fence_client_writes_at(fence) ? open(shm, O_RDONLY | O_NONBLOCK | O_CLOEXEC) : -1;
    bool is_behind = fd >= 0 && pread(fd, index, sizeof index, 0) == sizeof index && wal_index_read(index, &h) &&
                     wal_index_backfill(index) < h.mx_frame;

    if (fd >= 0) {
        close(fd);
    }
    free(fence);
    free(shm);
    return is_behind ? h.mx_frame : is_hidden && wal_is_newer(path) ? UINT32_MAX : 0;
}

/* Programs that never chose WAL mode copy the file without closing their connections. And a node
 * whose daemon is down or drained falls behind, so gzip would pack an old state and then delete the
 * current one. False: the file may lack commits that are in its WAL. */
static bool complete_file(const char *path, int wait_ms)
{
    struct stat before, after;
    sqlite3 *db = NULL;
    uint32_t version;
    bool is_current, is_complete;

    if (stat(path, &before) != 0) {
        return true;
    }
    is_current = sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, NULL) == SQLITE_OK &&
                 sqlite3_busy_timeout(db, AGENT_CATCH_UP_MS) == SQLITE_OK &&
                 sqlite3_exec(db, "PRAGMA flotilla_read = linearizable", NULL, NULL, NULL) == SQLITE_OK &&
                 query_number(db, "PRAGMA schema_version", &version);
    if (!is_current) {
        complain("%s is read as a file, but may lack the latest commits, because this node cannot "
                 "get up to date: see 'flotilla status'", path);
    }
    is_complete = sqlite3_exec(db, "PRAGMA flotilla_read = local", NULL, NULL, NULL) == SQLITE_OK &&
                  query_number(db, "PRAGMA schema_version", &version) && copy_wal(db, path, wait_ms);
    if (is_complete && stat(path, &after) == 0 && after.st_size != before.st_size) {
        complain("%s is read as a file, and a checkpoint has just changed its size. A program that "
                 "read the size first %s: repeat the copy, or run 'flotilla backup'", path,
                 after.st_size < before.st_size ? "finds the file too short"
                 : "copies too little if this node was behind, or if it is pax or uses Node.js");
    }
    sqlite3_close(db);
    return is_complete;
}

/* A program that holds the write lock and commits nothing expects a complete file. Any other read goes on: it may
 * only be a look at the header, and in plain SQLite it could miss commits, too. */
static int read_file(const char *path, bool only_if_locked)
{
    uint32_t behind = frames_behind_lock(path);
    int wait_ms = behind != 0 ? LOCKED_READERS_MS : READERS_MS;
    int64_t deadline = run_now() + wait_ms;
    bool may_write = access(path, W_OK) == 0;

    if ((behind == 0 && (only_if_locked || !may_write)) || (may_write && complete_file(path, wait_ms))) {
        return FILE_OP_GO_ON;
    }
    for (uint32_t now; behind != 0 && (now = frames_behind_lock(path)) != 0 && (now == behind || behind == UINT32_MAX);
         sleep_ms(POLL_MS)) {
        if (run_now() >= deadline) {
            return agent_refuse(EBUSY, path, may_write
                ? "its latest commits are only in its WAL, because a reader has an older snapshot: end that "
                  "transaction, or run 'flotilla backup'"
                : "its latest commits are only in its WAL, and this user may not checkpoint it: run 'flotilla backup'");
        }
    }
    if (may_write && !only_if_locked) {
        complain("%s is read as a file, but its latest commits may be only in its WAL: to copy a "
                 "database that is in use, run 'flotilla backup'", path);
    }
    return FILE_OP_GO_ON;
}

static int apply(const struct file_op *op)
{
    switch (op->verb) {
        case FILE_UNLINK:
            return remove_database(op->from, false);
        case FILE_RMDIR:
            return place_remove_folder(op->from);
        case FILE_RENAME:
            return agent_move(op->from, op->to, op->flags);
        case FILE_LINK:
            return link_file(op);
        case FILE_READ:
            return read_file(op->from, op->flags == FILE_READ_IF_LOCKED);
        case FILE_TRUNCATE:
        case FILE_OPEN:
            if (op->length == 0) {
                return remove_database(op->from, true);
            }
            return agent_refuse(EPERM, op->from, "a replicated database can only be truncated to 0 "
                                "bytes; VACUUM makes it smaller");
    }
    return EINVAL;
}

/* Runs at exit, because a lack of memory ends the agent from anywhere. */
static void report_doubt(void)
{
    if (agent_has_changed) {
        _exit(FILE_OP_IN_DOUBT);
    }
}

int run_agent(char *numbers, const char *from, const char *to)
{
    struct file_op *op = &agent_op;
    unsigned long verb = strtoul(numbers, &numbers, 10);
    char error[512];
    int rc;

    op->pid = (pid_t)strtol(numbers, &numbers, 10);
    op->flags = (int)strtol(numbers, &numbers, 10);
    op->length = (off_t)strtoll(numbers, NULL, 10);
    if (verb > FILE_OPEN || op->pid <= 0 || from[0] != '/' ||
        snprintf(op->from, PATH_MAX, "%s", from) >= PATH_MAX ||
        snprintf(op->to, PATH_MAX, "%s", to) >= PATH_MAX) {
        complain("run: %s is for internal use only", RUN_AGENT_OPTION);
        return EINVAL;
    }
    op->verb = (enum file_verb)verb;
    if ((op->verb == FILE_RENAME || op->verb == FILE_READ) && !load_extension(error, sizeof error)) {
        return agent_refuse(EIO, from, error);
    }
    if (!become_caller()) {
        return agent_refuse(EACCES, from, "the process has ended, or has changed its user: start "
                            "'flotilla run' as that user");
    }
    if (atexit(report_doubt) != 0) {
        return ENOMEM;
    }
    rc = apply(op);
    if (rc == 0) {
        agent_has_changed = false;
    }
    return rc;
}
