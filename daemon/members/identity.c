/* The node's directory and its identity; see identity.h. */
#include "daemon/members/identity.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/directory/home_record.h"
#include "lib/directory/nodefile.h"
#include "daemon/base/manual.h"
#include "daemon/base/module.h"
#include "daemon/base/private_files.h"
#include "daemon/base/usable.h"

#define LOCK_WAIT_MS 2000

static int fail(struct node *n, const char *path, const char *what)
{
    snprintf(n->errmsg, sizeof n->errmsg, "%.300s: %s%s", path, what,
             strcmp(what, strerror(EACCES)) == 0 ? "; run this with sudo, or as the directory's owner" : "");
    return FLO_IO;
}

/* Nobody is told to give the directory up: it may have the last copy of something. */
static int fail_with_manual(struct node *n, const char *what)
{
    snprintf(n->errmsg, sizeof n->errmsg, "%.200s: %s; if you cannot, keep the directory, "
             "and read %.150s", n->settings.dir, what, manual_page("guides/troubleshooting.md"));
    return FLO_CORRUPT;
}

/* A predecessor that was killed keeps its lock until the kernel has finished
 * its last disk writes, so wait a little. */
static bool lock_within(int fd, unsigned ms)
{
    for (unsigned waited = 0; flock(fd, LOCK_EX | LOCK_NB) != 0; waited += 10) {
        if (waited >= ms) {
            return false;
        }
        sleep_ms(10);
    }
    return true;
}

static int lock_directory(struct node *n)
{
    char path[DIRFILE_PATH_BYTES];

    if (dirfile_make_directory(n->settings.dir) != 0 && errno != EEXIST) {
        return fail(n, n->settings.dir, strerror(errno));
    }
    /* Whom the directory lets in may use what is in it, however this was started. */
    umask(0007);
    if (usable_check(n->settings.dir, n->errmsg, sizeof n->errmsg) != FLO_OK) {
        return FLO_IO;
    }
    dirfile_path(n->settings.dir, "flotilla.lock", path);
    n->lock_fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0640);
    if (n->lock_fd < 0) {
        return fail(n, path, strerror(errno));
    }
    if (!lock_within(n->lock_fd, LOCK_WAIT_MS)) {
        return fail(n, n->settings.dir,
                    "another flotillad uses this directory; choose another "
                    "--dir or stop that one");
    }
    return FLO_OK;
}

static int write_identity(const struct node *n, bool joined)
{
    struct identity_file f = {.node = n->settings.id,
                              .identity = n->identity,
                              .joined = joined};
    char text[IDENTITY_FILE_BYTES];

    snprintf(f.cluster, sizeof f.cluster, "%s", n->settings.cluster);
    identity_print(&f, text);
    return dirfile_write(n->settings.dir, IDENTITY_FILE, text);
}

int identity_make(struct node *n)
{
    do {
        if (getrandom(&n->identity, sizeof n->identity, 0) !=
            sizeof n->identity) {
            return fail(n, n->settings.dir, "the kernel gave no random numbers for the node's identity");
        }
    } while (n->identity == 0);
    if (dirfile_write(n->settings.dir, NO_STRANGERS_FILE,
                      "Without a certificate, this node lets strangers in only with the setting "
                      "insecure.\n") != FLO_OK ||
        write_identity(n, n->joined) != FLO_OK) {
        return fail(n, n->settings.dir, strerror(errno));
    }
    n->fresh = true;
    return FLO_OK;
}

static bool raft_is_empty(const struct node *n)
{
    char path[DIRFILE_PATH_BYTES];
    struct stat st;

    dirfile_path(n->settings.dir, "raft/metadata1", path);
    return stat(path, &st) != 0;
}

static int check_identity_file(struct node *n, const char *text)
{
    struct identity_file f;

    if (identity_parse(text, &f) != FLO_OK) {
        return fail_with_manual(n, "flotilla.id is damaged or of another version: put a copy "
                                   "of it back");
    }
    n->identity = f.identity;
    n->joined = f.joined;
    if (f.node != n->settings.id ||
        strcmp(f.cluster, n->settings.cluster) != 0) {
        snprintf(n->errmsg, sizeof n->errmsg,
                 "%.200s belongs to node %" PRIu32 " of cluster %s, not to "
                 "node %" PRIu32 " of cluster %s: correct the setting '%s', or 'dir'",
                 n->settings.dir, f.node, f.cluster, n->settings.id,
                 n->settings.cluster, f.node != n->settings.id ? "id" : "cluster");
        return FLO_IDENTITY;
    }
    if (f.joined && raft_is_empty(n)) {
        return fail_with_manual(n, "raft's log is gone, including writes that this node "
                                   "acknowledged: bring raft/ back");
    }
    return FLO_OK;
}

int identity_open(struct node *n)
{
    char text[IDENTITY_FILE_BYTES], path[DIRFILE_PATH_BYTES];
    int rc = lock_directory(n);

    if (rc != FLO_OK) {
        return rc;
    }
    dirfile_path(n->settings.dir, "raft", path);
    if (mkdir(path, 0700) != 0 && errno != EEXIST) {
        return fail(n, path, strerror(errno));
    }
    private_files_close(n->settings.dir);
    rc = dirfile_read(n->settings.dir, IDENTITY_FILE, text, sizeof text);
    if (rc == FLO_NOTFOUND) {
        rc = identity_make(n);
    } else if (rc != FLO_OK) {
        rc = fail(n, n->settings.dir, "flotilla.id cannot be read");
    } else {
        rc = check_identity_file(n, text);
    }
    return rc;
}

void identity_undo(struct node *n)
{
    static const char *const files[] = {IDENTITY_FILE, HOME_RECORD_FILE, NO_STRANGERS_FILE, HTTP_SOCKET_FILE, "flotilla.lock"};
    char path[DIRFILE_PATH_BYTES];

    dirfile_path(n->settings.dir, "raft", path);
    if (!n->fresh || rmdir(path) != 0) { /* not empty: raft has begun */
        return;
    }
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        dirfile_path(n->settings.dir, files[i], path);
        unlink(path);
    }
    rmdir(n->settings.dir); /* stays when something else is in it */
}

int identity_joined(struct node *n)
{
    if (write_identity(n, true) != FLO_OK) {
        return fail(n, n->settings.dir, strerror(errno));
    }
    return FLO_OK;
}

const struct module identity_module = {.start[START_DIRECTORY] = identity_open};
