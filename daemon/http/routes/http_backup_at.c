/* GET /_db/NAME/backup?at=MOMENT: a database as it was, from this node's history.
 *
 *   - the request is suspended until the moment's file is built (http_moment)
 *   - the background thread opens the file and reads it, a piece whenever the last one is sent
 *   - for a token without access to the history, it surveys the file first, and wipes each page (lib/btree/wipe.h)
 *   - the reply names the moment in X-Flotilla-Txid, X-Flotilla-Checksum and X-Flotilla-Time. Older
 *     releases ignore ?at= and send the present, so clients must look for X-Flotilla-Time
 *
 * After a read error the connection is closed before Content-Length bytes were sent. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/btree/btree.h"
#include "lib/btree/wipe.h"
#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/history/history.h"
#include "daemon/history/moments.h"
#include "daemon/http/http.h"
#include "daemon/http/http_routes.h"

#define PIECE_BYTES (1u << 20)

/* Of administrators, and as many of others. An open file keeps its disk space after it is swept. */
#define DOWNLOADS_MAX 8

struct download
{
    struct job job; /* first */
    struct download *next;
    struct node *node;
    struct http_request *req; /* NULL: it has ended */
    bool is_reading;          /* the fields below are then the thread's */

    char path[DB_PATH_BYTES];
    int fd, error;        /* error: an errno */
    uint64_t bytes;       /* of the file */
    uint64_t from, until; /* the part of it that is in piece */
    char piece[PIECE_BYTES];

    bool is_wiped, is_surveying;
    struct wipe *wipe; /* owned */
    uint32_t page_size;
    char why[MOMENT_WHY_BYTES]; /* if the database is malformed */
};

static struct download **list_of(const struct http_request *req)
{
    return &req->node->history->moments.downloads[req->role == ROLE_ADMIN];
}

static bool has_room(const struct http_request *req)
{
    struct share s = {.claim = req->claim};

    for (const struct download *d = *list_of(req); d != NULL; d = d->next) {
        share_count(&s, &d->req->claim, 1);
    }
    return share_allows(&s, 1, DOWNLOADS_MAX);
}

/* ---- The file ------------------------------------------------------------------------------ */

/* On the moments' thread, each piece would wait for another caller's moment to be built. False: the node stops. */
static bool post(struct download *d)
{
    if (!d->node->closing) {
        worker_post(&d->node->background, &d->job);
    }
    return !d->node->closing;
}

static void close_run(struct job *job)
{
    const struct download *d = (struct download *)job;

    if (d->fd >= 0) {
        close(d->fd);
    }
    free(d->wipe);
}

static void close_done(struct job *job)
{
    free(job);
}

/* Closing a large file that was removed meanwhile waits for the disk, too. */
static void discard(struct download *d)
{
    d->job = (struct job){.run = close_run, .done = close_done};
    if (!post(d)) {
        close_run(&d->job);
        free(d);
    }
}

static int read_page(void *data, uint32_t pgno, uint8_t *page)
{
    const struct download *d = data;

    return pread(d->fd, page, d->page_size, (off_t)(pgno - 1) * d->page_size) == d->page_size ? FLO_OK : FLO_IO;
}

/* The piece has just been read. */
static int wipe_piece(struct download *d, size_t n)
{
    int rc;

    if (d->wipe == nullptr) {
        d->page_size = load_u16_be(d->piece + 16) >= BTREE_PAGE_MIN ? load_u16_be(d->piece + 16) : BTREE_PAGE_MAX;
        d->wipe = wipe_new((struct page_source){read_page, d, d->page_size, (uint32_t)(d->bytes / d->page_size)},
                           d->node->settings.dir, d->why);
    }
    if (n % d->page_size != 0) {
        return FLO_CORRUPT;
    }
    rc = d->wipe != nullptr ? wipe_survey(d->wipe) : FLO_NOMEM;
    for (size_t at = 0; rc == FLO_OK && at < n; at += d->page_size) {
        rc = wipe_read(d->wipe, (uint32_t)((d->until + at) / d->page_size + 1), (uint8_t *)d->piece + at);
    }
    return rc;
}

static void read_run(struct job *job)
{
    struct download *d = (struct download *)job;
    struct stat st;
    ssize_t n;

    if (d->fd < 0) {
        d->fd = open(d->path, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
        if (d->fd < 0 || fstat(d->fd, &st) != 0) {
            d->error = errno;
            return;
        }
        d->bytes = (uint64_t)st.st_size;
    }
    n = pread(d->fd, d->piece, sizeof d->piece, (off_t)d->until);
    if (n < 0 || (n == 0 && d->until < d->bytes)) {
        d->error = n < 0 ? errno : EIO;
        return;
    }
    if (d->is_wiped && n > 0) {
        int rc = wipe_piece(d, (size_t)n);

        d->is_surveying = rc == FLO_STALE;
        if (rc != FLO_OK) {
            d->error = d->is_surveying ? 0 : EIO;
            return;
        }
    }
    d->from = d->until;
    d->until += (uint64_t)n;
}

static void read_done(struct job *job)
{
    struct download *d = (struct download *)job;

    d->is_reading = false;
    if (d->req == NULL) {
        discard(d);
    } else if (d->req->suspended) {
        http_resume(d->req);
    }
}

/* Suspends the request until the next piece is there. False: the node stops. */
static bool read_piece(struct download *d)
{
    d->job = (struct job){.run = read_run, .done = read_done};
    d->is_reading = post(d);
    if (d->is_reading) {
        http_suspend(d->req);
    }
    return d->is_reading;
}

static void end_download(void *task)
{
    struct download *d = task, **link = list_of(d->req);

    while (*link != d) {
        link = &(*link)->next;
    }
    *link = d->next;
    d->req = NULL;
    if (!d->is_reading) {
        discard(d);
    }
}

/* ---- The reply ----------------------------------------------------------------------------- */

/* A request is resumed during a read only if its client has left, or the node stops. */
static ssize_t on_read(void *cls, uint64_t pos, char *buf, size_t n)
{
    struct download *d = cls;

    if (d->is_reading || d->error != 0) {
        return MHD_CONTENT_READER_END_WITH_ERROR;
    }
    http_progress(d->req);
    if (pos == d->until) {
        return read_piece(d) ? 0 : MHD_CONTENT_READER_END_WITH_ERROR;
    }
    n = n < d->until - pos ? n : (size_t)(d->until - pos);
    memcpy(buf, d->piece + (pos - d->from), n);
    return (ssize_t)n;
}

static enum MHD_Result reply(struct download *d)
{
    const struct moment *m = &d->req->moment->moment;
    char text[MOMENT_WHY_BYTES];
    struct MHD_Response *r;

    if (d->error != 0) {
        snprintf(text, sizeof text,
                 "the file of that moment cannot be read (%.200s): try again, or ask another node",
                 d->why[0] != '\0' ? d->why : strerror(d->error));
        return http_reply_error(d->req->c, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal", text, NULL);
    }
    r = MHD_create_response_from_callback(d->bytes, HTTP_BACKUP_BLOCK, on_read, d, NULL);
    if (r == NULL) {
        return MHD_NO;
    }
    http_backup_headers(r, "application/vnd.sqlite3", m->position);
    MHD_add_response_header(r, "X-Flotilla-Time", moment_exact_time(m->time_us, text));
    return http_send(d->req->c, MHD_HTTP_OK, r);
}

enum MHD_Result http_backup_at(struct http_request *req, const char *name, const char *at)
{
    struct download *d = req->task;
    enum MHD_Result result;

    if (d != NULL && !d->is_reading && d->is_surveying) {
        return read_piece(d) ? MHD_YES : MHD_NO;
    }
    if (d != NULL) {
        return d->is_reading ? MHD_NO : reply(d);
    }
    if (!http_may_read_past(req, name, &result) || !http_moment(req, name, at, 0, &result)) {
        return result;
    }
    if (!has_room(req)) {
        return http_reply_error(req->c, MHD_HTTP_SERVICE_UNAVAILABLE, "overloaded",
                                "this node is sending too many backups from its history: try "
                                "again, or ask another node",
                                NULL);
    }
    d = calloc(1, sizeof *d);
    if (d == NULL) {
        return MHD_NO;
    }
    d->node = req->node;
    d->req = req;
    d->fd = -1;
    d->is_wiped = req->history_from != 0;
    snprintf(d->path, sizeof d->path, "%s/" MOMENTS_DIRECTORY "/%s", req->node->settings.dir,
             req->moment->file);
    d->next = *list_of(req);
    *list_of(req) = d;
    req->task = d;
    req->end_task = end_download;
    return read_piece(d) ? MHD_YES : MHD_NO;
}
