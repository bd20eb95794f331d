/* See home.h. */
#include "daemon/members/home.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/journal/journal.h"
#include "daemon/members/members.h"

#define LOOK_MS 500

/* The journal only ever deletes its oldest files. */
static bool has_lost_journal(struct home *h)
{
    char path[DIRFILE_PATH_BYTES];
    uint64_t before = h->journal_file;

    dirfile_path(h->node->settings.dir, "raft", path);
    return journal_newest_file(path, &h->journal_file) && h->journal_file < before;
}

/* The lock file is the one that this process has locked, and raft's files are there. */
static void look(uv_work_t *work)
{
    struct home *h = work->data;
    const char *dir = h->node->settings.dir;
    struct stat here, ours;
    char path[DIRFILE_PATH_BYTES];

    dirfile_path(dir, "flotilla.lock", path);
    if (stat(path, &here) != 0 || fstat(h->node->lock_fd, &ours) != 0 ||
        here.st_ino != ours.st_ino || here.st_dev != ours.st_dev) {
        h->missing = "flotilla.lock";
        return;
    }
    dirfile_path(dir, "raft/metadata1", path);
    h->missing = stat(path, &here) != 0 || has_lost_journal(h) ? "raft" : NULL;
    dirfile_path(dir, "flotilla.sock", path);
    h->lacks_socket = stat(path, &here) != 0 && errno == ENOENT;
    dirfile_path(dir, HTTP_SOCKET_FILE, path);
    h->lacks_http_socket = stat(path, &here) != 0 && errno == ENOENT;
    if (h->missing == NULL && h->due != HOME_UNKNOWN && home_record_read(dir) != h->due) {
        h->error = home_record_write(dir, h->due) == FLO_OK ? 0 : errno;
    }
}

static void looked(uv_work_t *work, int status)
{
    struct home *h = work->data;

    h->looking = false;
    if (status == 0 && h->missing != NULL && !h->node->closing) {
        log_error("directory_gone",
                  "dir=%s missing=%s hint=\"the node's directory was deleted, "
                  "moved, replaced or unmounted, so this daemon exits: put the "
                  "directory back, and start the node again\"",
                  log_quote(h->node->settings.dir), h->missing);
        _exit(2);
    }
    if (h->error != 0 && !h->is_failing) {
        log_warn("home_not_saved", "reason=%s hint=%s", log_quote(strerror(h->error)),
                 log_quote("retrying; until then, applications cannot tell this directory from a copy"));
    }
    h->is_failing = h->error != 0;
}

/* Guests and commands go by the peers file, so that must no longer lead to an original. */
static enum home_state due_state(const struct node *n)
{
    const struct members *m = n->members;

    if (n->refusals.is_copy) {
        return HOME_TWIN;
    }
    return n->view.ready && !members_are_relocated(m) && m->n_saving == 0 ? HOME_OWN : HOME_UNKNOWN;
}

bool home_has_lost_socket(struct home *h)
{
    if (h->looking || !h->lacks_socket) {
        return false;
    }
    h->lacks_socket = false;
    return true;
}

bool home_has_lost_http_socket(struct home *h)
{
    if (h->looking || !h->lacks_http_socket) {
        return false;
    }
    h->lacks_http_socket = false;
    return true;
}

static void home_tick(struct node *n)
{
    struct home *h = n->home;
    uint64_t now = uv_now(n->loop);

    if (!h->looking && (now >= h->look_at || h->due != due_state(n))) {
        h->due = due_state(n);
        h->look_at = now + LOOK_MS;
        h->look.data = h;
        h->looking = uv_queue_work(n->loop, &h->look, look, looked) == 0;
    }
}

/* Before the node opens its ports. Nonzero: n->errmsg has one line. */
static int home_open(struct node *n)
{
    enum home_state state = home_record_read(n->settings.dir);

    if (state == HOME_FORKING) {
        snprintf(n->errmsg, sizeof n->errmsg, "%.300s: 'flotilla fork' has not finished here: repeat it",
                 n->settings.dir);
        return FLO_INVALID;
    }
    n->refusals.is_copy = state == HOME_TWIN && !n->fresh;
    n->was_copied = (state == HOME_COPY || state == HOME_TWIN) && !n->fresh;
    if (state == HOME_UNKNOWN || n->fresh) {
        (void)home_record_write(n->settings.dir, HOME_OWN); /* home_tick tries again, and reports it */
    }
    return FLO_OK;
}

static int home_start(struct node *n)
{
    *n->home = (struct home){.node = n, .look_at = uv_now(n->loop) + LOOK_MS};
    return FLO_OK;
}

const struct module home_module = {
    MODULE_STATE(home), .start[START_DIRECTORY] = home_open, .start[START_WATCHING] = home_start, .tick = home_tick};
