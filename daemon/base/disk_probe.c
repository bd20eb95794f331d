/* See disk_probe.h. */
#include "daemon/base/disk_probe.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include "core/dirfile.h"
#include "core/error.h"
#include "daemon/base/log.h"
#include "daemon/base/shortage.h"
#include "daemon/status/sickness.h"

#define PROBE_MS 1000

/* Not every file system has O_TMPFILE. No database can have the name that is used there. */
static int open_unnamed(const char *dir)
{
    char path[DIRFILE_PATH_BYTES];
    int flags = O_WRONLY | O_DSYNC | O_CLOEXEC | O_EXCL;
    int fd = open(dir, flags | O_TMPFILE, 0600);

    if (fd < 0 && errno == EOPNOTSUPP) {
        dirfile_path(dir, "raft.probe", path);
        fd = open(path, flags | O_CREAT, 0600);
        unlink(path); /* also one that a crash has left */
    }
    return fd;
}

static void write_run(struct job *job)
{
    struct disk_probe *p = (struct disk_probe *)job;

    if (p->fd < 0) {
        p->fd = open_unnamed(p->node->settings.dir);
    }
    if (p->fd < 0 || pwrite(p->fd, &p->n_writes, sizeof p->n_writes, 0) < 0) {
        log_debug("disk_probe_failed", "reason=%s", log_quote(strerror(errno)));
    }
    p->shortage = shortage_find(p->node->settings.dir);
}

static void write_done(struct job *job)
{
    struct disk_probe *p = (struct disk_probe *)job;

    p->is_writing = false;
    if (p->shortage != p->node->shortage && p->shortage != SHORTAGE_NONE) {
        log_error("shortage", "reason=%s hint=%s", log_quote(shortage_text(p->shortage)),
                  log_quote(shortage_remedy(p->shortage)));
    } else if (p->shortage != p->node->shortage) {
        log_info("shortage_over", "dir=%s", log_quote(p->node->settings.dir));
    }
    p->node->shortage = p->shortage;
}

uint64_t disk_probe_tick(struct disk_probe *p)
{
    uint64_t now = uv_now(p->node->loop);

    if (!p->is_writing && now >= p->next_at) {
        p->is_writing = true;
        p->next_at = now + PROBE_MS;
        p->n_writes++;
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
