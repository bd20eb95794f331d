/* GET /_backup: all databases, or those that ?match= names, as one tar archive.
 *
 * One backup (backup.h) follows the other, each as of its own moment, under the path of its file.
 * If one cannot be read, may lack commits, or is dropped before its turn, the connection is closed before the
 * last chunk, so the client knows. A drop may be half of a rename, to a name that the walk has passed.
 *
 * Of tar's formats it is GNU's, which has room for any name and size:
 * https://www.gnu.org/software/tar/manual/html_node/Standard.html */
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/backup.h"
#include "daemon/db/catalog.h"
#include "daemon/http/http.h"
#include "daemon/http/http_routes.h"

#define BLOCK 512

struct archive
{
    struct http_request *req;
    struct catalog_walk walk;
    uint8_t between[3 * BLOCK]; /* the headers before the next pages, or the end */
    size_t at, len;
    uint64_t left; /* bytes of req->backup */
    uint64_t newest; /* the log index that created the youngest database, when the archive began */
    size_t n_due;    /* databases of that time whose turn has not come */
    bool is_over;
};

static void put_header(struct archive *a, const char *name, char type, unsigned mode, uint64_t bytes)
{
    char *h = memset(a->between + a->len, 0, BLOCK);
    unsigned sum = 0;

    memcpy(h, name, strnlen(name, 100));
    snprintf(h + 100, 8, "%07o", mode & 0777);
    snprintf(h + 108, 8, "%07o", 0);
    snprintf(h + 116, 8, "%07o", 0);
    if (bytes < (uint64_t)1 << 33) {
        snprintf(h + 124, 12, "%011llo", (unsigned long long)bytes);
    } else { /* too large for octal digits */
        h[124] = (char)0x80;
        store_u32_be((uint8_t *)h + 128, (uint32_t)(bytes >> 32));
        store_u32_be((uint8_t *)h + 132, (uint32_t)bytes);
    }
    snprintf(h + 136, 12, "%011o", (unsigned)time(NULL));
    memset(h + 148, ' ', 8);
    h[156] = type;
    memcpy(h + 257, "ustar  ", 8);
    for (int i = 0; i < BLOCK; i++) {
        sum += (unsigned char)h[i];
    }
    snprintf(h + 148, 7, "%06o", sum & 0777777);
    a->len += BLOCK;
}

static void put_member(struct archive *a, const struct backup_info *info)
{
    char file[BLOCK] = "";
    size_t n = (size_t)snprintf(file, sizeof file, "%s%s", db_label(a->walk.after),
                                db_ending(a->walk.after));

    if (n >= 100) {
        put_header(a, "././@LongLink", 'L', 0, n + 1);
        memcpy(a->between + a->len, file, BLOCK);
        a->len += BLOCK;
    }
    put_header(a, file, '0', info->mode != 0 ? info->mode : 0600, info->bytes);
    a->left = info->bytes; /* pages are whole blocks */
}

static void end_backup(struct http_request *req)
{
    if (req->backup != NULL) {
        backup_end(req->backup);
        req->backup = NULL;
    }
}

static void count_due(struct archive *a, const struct catalog *c)
{
    for (size_t i = 0; i < c->rows.n; i++) {
        const struct db_row *row = catalog_at(c, i);

        a->newest = row->created > a->newest ? row->created : a->newest;
        a->n_due += a->walk.pattern == NULL || fnmatch(a->walk.pattern, db_label(row->name), 0) == 0;
    }
}

/* The next member's headers, or the archive's end. FLO_STALE: not yet, http_wake follows. */
static int go_on(struct archive *a)
{
    struct http_request *req = a->req;
    struct catalog *c = req->node->catalog;
    struct backup_want want = {.admin = true, .current = true, .claim = req->claim};
    struct backup_info info;
    const struct db_row *row = NULL;
    int rc = FLO_OK;

    a->at = a->len = 0;
    a->walk.looks = UINT_MAX;
    if (req->backup == NULL && (row = catalog_next(c, &a->walk)) == NULL) {
        memset(a->between, 0, sizeof a->between);
        a->len = 2 * (size_t)BLOCK;
        a->is_over = true;
        return a->n_due == 0 ? FLO_OK : FLO_NOTFOUND;
    }
    if (row != NULL) {
        a->n_due -= row->created <= a->newest;
        rc = backup_begin(req->node, a->walk.after, want, http_wake, req, &req->backup);
    }
    rc = rc == FLO_OK ? backup_info(req->backup, &info) : rc;
    if (rc == FLO_OK && !info.current) { /* the client could not tell from the archive */
        return FLO_NOLEADER;
    }
    if (rc == FLO_OK) {
        put_member(a, &info);
    }
    if (rc != FLO_STALE && a->left == 0) {
        end_backup(req);
    }
    return rc;
}

static ssize_t on_read(void *cls, uint64_t pos, char *buf, size_t n)
{
    struct archive *a = cls;
    ssize_t got = 0;
    int rc = FLO_OK;

    (void)pos;
    while (rc == FLO_OK && a->at == a->len && a->left == 0 && !a->is_over) {
        rc = go_on(a);
    }
    if (rc == FLO_OK && a->at < a->len) {
        got = (ssize_t)(n < a->len - a->at ? n : a->len - a->at);
        memcpy(buf, a->between + a->at, (size_t)got);
        a->at += (size_t)got;
    } else if (rc == FLO_OK && a->is_over) {
        return MHD_CONTENT_READER_END_OF_STREAM;
    } else if (rc == FLO_OK) {
        got = backup_read(a->req->backup, buf, n);
        a->left -= got > 0 ? (uint64_t)got : 0;
        if (a->left == 0) {
            end_backup(a->req);
        }
    }
    if (got < 0 || (rc != FLO_OK && rc != FLO_STALE)) {
        log_warn("archive_ended_early", "db=%s reason=%s hint=\"check this database's status, then "
                 "try again or ask another node\"", log_db(a->walk.after),
                 log_quote(got < 0              ? "it could not be read to its end"
                           : rc == FLO_NOTFOUND ? "a database was dropped or renamed meanwhile"
                           : rc == FLO_NOLEADER ? "this node is behind or cut off from a majority"
                                                : flo_strerror(rc)));
        return MHD_CONTENT_READER_END_WITH_ERROR;
    }
    http_progress(a->req);
    if (got == 0) {
        http_suspend(a->req);
    }
    return got;
}

enum MHD_Result http_archive(struct http_request *req, const char *path, const char *name,
                             const char *method)
{
    struct catalog_walk walk;
    struct archive *a;
    struct MHD_Response *r;

    (void)path;
    (void)name;
    (void)method;
    if (!http_match(req, &walk)) {
        return http_reply_bad_match(req);
    }
    if (req->close_ends_body) {
        return http_reply_error(req->c, MHD_HTTP_HTTP_VERSION_NOT_SUPPORTED, "needs_http_1_1",
                                "in HTTP/1.0 a cut archive would look complete: use HTTP/1.1; in nginx, set "
                                "'proxy_http_version 1.1;'", NULL);
    }
    if (!req->node->replayed || req->node->refuses) {
        return http_reply_error(req->c, MHD_HTTP_SERVICE_UNAVAILABLE, "not_good",
                                "this node is starting or draining: ask another node", NULL);
    }
    if (!req->is_current) {
        return http_catch_up(req);
    }
    a = req->task = calloc(1, sizeof *a);
    if (a == NULL) {
        return MHD_NO;
    }
    req->end_task = free;
    a->req = req;
    a->walk = walk;
    count_due(a, req->node->catalog);
    r = MHD_create_response_from_callback(MHD_SIZE_UNKNOWN, HTTP_BACKUP_BLOCK, on_read, a, NULL);
    if (r == NULL) {
        return MHD_NO;
    }
    MHD_add_response_header(r, MHD_HTTP_HEADER_CONTENT_TYPE, "application/x-tar");
    MHD_add_response_header(r, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store");
    MHD_add_response_header(r, "X-Content-Type-Options", "nosniff");
    return http_send(req->c, MHD_HTTP_OK, r);
}
