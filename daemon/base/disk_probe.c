/* See disk_probe.h. */
#include "daemon/base/disk_probe.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/base/buf.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/worker/log.h"
#include "daemon/base/shortage.h"
#include "daemon/status/sickness.h"

#define PROBE_MS 1000
#define NOTE_FILE "raft/committed"
#define NOTE_CHECK_AT 16
#define NOTE_BYTES 24

/* Not every file system has O_TMPFILE. No database can have the name that is used there. */
static int open_unnamed(const char *dir)
{
    char path[DIRFILE_PATH_BYTES];
    int flags = O_WRONLY | O_DSYNC | O_CLOEXEC | O_EXCL;
    int fd = open(dir, flags | O_TMPFILE, 0600);

    if (fd < 0 && (errno == EOPNOTSUPP || errno == EISDIR || errno == EINVAL)) {
        dirfile_path(dir, "raft.probe", path);
        unlink(path); /* a crash may have left it */
        fd = open(path, flags | O_CREAT, 0600);
        if (fd >= 0) {
            unlink(path);
        }
    }
    return fd;
}

/* Returns 0 or an errno. A file that has failed may stay unusable after the disk is repaired, so the
 * next write gets a new one. */
static int write_once(struct disk_probe *p)
{
    int error;

    if (p->fd < 0) {
        p->fd = open_unnamed(p->node->settings.dir);
    }
    if (p->fd < 0) {
        return errno;
    }
    if (pwrite(p->fd, &p->n_writes, sizeof p->n_writes, 0) >= 0) {
        return 0;
    }
    error = errno;
    close(p->fd);
    p->fd = -1;
    return error;
}

/* A file system that an error has made read-only may still call its folders writable. */
static bool blames_disk(int error, enum shortage found)
{
    switch (error) {
        case 0:
        case EACCES:
        case EPERM:
        case EMFILE:
        case ENFILE:
        case ENOMEM:
        case EINTR:
        case ENOENT: /* daemon/members/home.h */
        case EEXIST:
            return false;
        case EROFS:
            return found != SHORTAGE_ACCESS;
        default:
            return flo_file_error(error) != FLO_FULL;
    }
}

static bool write_note(const char *dir, struct log_place committed)
{
    char path[DIRFILE_PATH_BYTES];
    uint8_t note[NOTE_BYTES];
    bool is_written;
    int fd;

    store_u64(note, committed.index);
    store_u64(note + 8, committed.term);
    store_u64(note + NOTE_CHECK_AT, XXH3_64bits(note, NOTE_CHECK_AT));
    dirfile_path(dir, NOTE_FILE, path);
    fd = open(path, O_WRONLY | O_CREAT | O_DSYNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0) {
        return false;
    }
    is_written = write_at(fd, note, sizeof note, 0) == FLO_OK;
    close(fd);
    return is_written;
}

struct log_place disk_probe_noted(const char *dir)
{
    char path[DIRFILE_PATH_BYTES];
    uint8_t note[NOTE_BYTES];
    bool is_valid;

    dirfile_path(dir, NOTE_FILE, path);
    is_valid = read_start(path, 0, note, sizeof note) == (ssize_t)sizeof note &&
               load_u64(note + NOTE_CHECK_AT) == XXH3_64bits(note, NOTE_CHECK_AT);
    return is_valid ? (struct log_place){load_u64(note), load_u64(note + 8)} : (struct log_place){0};
}

static void write_run(struct job *job)
{
    struct disk_probe *p = (struct disk_probe *)job;

    if (p->committed.index > p->noted.index && write_note(p->node->settings.dir, p->committed)) {
        p->noted = p->committed;
        p->error = 0;
    } else {
        p->error = write_once(p);
    }
    if (p->error != 0) {
        log_debug("disk_probe_failed", "reason=%s", log_quote(strerror(p->error)));
    }
    p->shortage = shortage_find(p->node->settings.dir);
    if (blames_disk(p->error, p->shortage)) {
        p->shortage = SHORTAGE_DISK_FAILS;
    }
}

static void write_done(struct job *job)
{
    struct disk_probe *p = (struct disk_probe *)job;

    p->is_writing = false;
    p->shortage = p->shortage != SHORTAGE_NONE ? p->shortage : p->node->start_shortage;
    if (p->shortage != p->node->shortage && p->shortage == SHORTAGE_DISK_FAILS) {
        log_error("shortage", "reason=%s text=%s hint=%s", log_quote(shortage_text(p->shortage)),
                  log_quote(strerror(p->error)), log_quote(shortage_remedy(p->shortage)));
    } else if (p->shortage != p->node->shortage && p->shortage != SHORTAGE_NONE) {
        log_error("shortage", "reason=%s hint=%s", log_quote(shortage_text(p->shortage)),
                  log_quote(shortage_remedy(p->shortage)));
    } else if (p->shortage != p->node->shortage) {
        log_info("shortage_over", "dir=%s", log_quote(p->node->settings.dir));
    }
    p->node->shortage = p->shortage;
}

uint64_t disk_probe_tick(struct disk_probe *p, struct log_place committed)
{
    uint64_t now = uv_now(p->node->loop);

    if (!p->is_writing && now >= p->next_at) {
        p->is_writing = true;
        p->next_at = now + PROBE_MS;
        p->n_writes++;
        p->committed = committed;
        worker_post(&p->worker, &p->job);
    }
    return p->is_writing ? p->n_writes : 0;
}

int disk_probe_start(struct disk_probe *p, struct node *n)
{
    *p = (struct disk_probe){
        .job = {.run = write_run, .done = write_done}, .node = n, .worker.data = p, .fd = -1};
    if (worker_start(&p->worker, n->loop, "disk probe") != FLO_OK) {
        return FLO_NOMEM;
    }
    n->n_workers++;
    return FLO_OK;
}

static void closed(struct worker *w)
{
    struct disk_probe *p = w->data;

    if (p->fd >= 0) {
        close(p->fd);
    }
    p->node->n_workers--;
}

void disk_probe_close(struct disk_probe *p)
{
    worker_close(&p->worker, closed);
}
