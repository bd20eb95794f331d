/* GET /_db/NAME/backup: a backup (backup.h) as the body of a reply.
 * GET /_db/NAME/pages: the hashes of its pages, a line each; with ?at=TXID as of
 * that transaction, which may be one to come.
 *
 *   - the request begins a backup and is suspended until its view is open
 *   - called again, it queues a reply of page_size × n_pages bytes, which names
 *     the position in X-Flotilla-Txid (decimal) and X-Flotilla-Checksum (16
 *     hexadecimal digits), and X-Flotilla-Page-Size. Of a file, X-Flotilla-Current
 *     says whether it has all that was committed before the request (only at
 *     level local may it not), and
 *     X-Flotilla-Mode has its permission bits on this node (4 octal digits)
 *   - MHD asks for the body piece by piece, when the socket has taken the piece
 *     before; it is suspended whenever the next batch is not read yet
 *
 * A token without access to the history gets the file wiped (lib/btree/wipe.h), and no hashes.
 *
 * A backup that ends early closes the connection before Content-Length bytes
 * were sent, so the client knows. A client that does not take a piece within
 * http_deadline_ms is cut off; so is one that takes less than VIEW_RATE_MIN on average,
 * when the WAL, which cannot be started over meanwhile, is over VIEW_WAL_MAX (db.h).
 * HEAD opens a view, too, and reads nothing. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/wire/wire.h"
#include "daemon/base/node.h"
#include "daemon/db/backup.h"
#include "daemon/db/catalog.h"
#include "daemon/http/http.h"
#include "daemon/http/http_routes.h"
#include "lib/history/reach.h"

static const struct http_refusal refusals[] = {
    {FLO_INVALID, MHD_HTTP_BAD_REQUEST, "bad_txid"},
    {FLO_BEFORE_TOKEN, MHD_HTTP_FORBIDDEN, "before_token"},
    {FLO_NOTFOUND, MHD_HTTP_NOT_FOUND, "not_found"},
    {FLO_NOLEADER, MHD_HTTP_SERVICE_UNAVAILABLE, "starting"},
    {FLO_MISMATCH, MHD_HTTP_CONFLICT, "passed"},
    {FLO_BUSY, MHD_HTTP_SERVICE_UNAVAILABLE, "busy"},
    {FLO_FULL, MHD_HTTP_SERVICE_UNAVAILABLE, "wal_too_long"},
    {FLO_DESYNCED, MHD_HTTP_SERVICE_UNAVAILABLE, "not_good"},
    {FLO_TIMEOUT, MHD_HTTP_SERVICE_UNAVAILABLE, "not_reached"},
    {FLO_SHUTDOWN, MHD_HTTP_SERVICE_UNAVAILABLE, "shutting_down"},
    {FLO_UNKNOWN, MHD_HTTP_SERVICE_UNAVAILABLE, "not_reached"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

static const char *explain(int rc)
{
    switch (rc) {
        case FLO_INVALID:
            return "'at' must be a transaction number, as in ?at=28";
        case FLO_NOTFOUND:
            return "this node knows no such database; /_db lists the databases";
        case FLO_BEFORE_TOKEN:
            return "pages may hold what was deleted before this token was made: " REACH_REMEDY;
        case FLO_PROTOCOL:
            return "the database is malformed, so deleted rows cannot be left out: run PRAGMA integrity_check, "
                   "or " REACH_REMEDY;
        case FLO_NOLEADER:
            return HTTP_TEXT_STARTING;
        case FLO_MISMATCH:
            return "this node is already past that transaction: ask for a later one";
        case FLO_BUSY:
            return "this caller or database has its share of such requests running, or a transaction is in the "
                   "way: try again, or ask another node";
        case FLO_FULL:
            return "this database's WAL threatens to fill this node's disk, and cannot be reset "
                   "while it is being read: try again, or ask another node";
        case FLO_DESYNCED:
            return "this node's replica is being opened or repaired: ask another node";
        case FLO_TIMEOUT:
            return "that transaction did not reach this node in time: ask for the "
                   "current state instead";
        case FLO_UNKNOWN:
            return "this node's replica is behind, or cut off from a majority. Ask another node; " SQL_TEXT_LOCAL;
        case FLO_SHUTDOWN:
            return "the node is stopping, or the database was dropped: ask another node";
    }
    return "the replica cannot be read: see this node's log";
}

static enum MHD_Result refused(struct http_request *req, int rc)
{
    return http_reply_refusal(req->c, refusals, rc, explain(rc), NULL);
}

static ssize_t on_read(void *cls, uint64_t pos, char *buf, size_t n)
{
    struct http_request *req = cls;
    ssize_t got = backup_read(req->backup, buf, n);

    (void)pos;
    if (got < 0) {
        return MHD_CONTENT_READER_END_WITH_ERROR;
    }
    http_progress(req);
    if (got == 0) {
        http_suspend(req);
    }
    return got;
}

void http_backup_headers(struct MHD_Response *r, const char *type, struct position position)
{
    char text[32];

    MHD_add_response_header(r, MHD_HTTP_HEADER_CONTENT_TYPE, type);
    MHD_add_response_header(r, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store");
    MHD_add_response_header(r, "X-Content-Type-Options", "nosniff");
    snprintf(text, sizeof text, "%llu", (unsigned long long)position.txid);
    MHD_add_response_header(r, "X-Flotilla-Txid", text);
    snprintf(text, sizeof text, "%016llx", (unsigned long long)position.checksum);
    MHD_add_response_header(r, "X-Flotilla-Checksum", text);
}

static void add_headers(struct MHD_Response *r, const struct backup_info *info,
                        bool hashes)
{
    char text[32];

    http_backup_headers(r, hashes ? "text/plain; charset=utf-8" : "application/vnd.sqlite3",
                        info->position);
    snprintf(text, sizeof text, "%u", info->page_size);
    MHD_add_response_header(r, "X-Flotilla-Page-Size", text);
    if (!hashes) {
        MHD_add_response_header(r, "X-Flotilla-Current", info->current ? "yes" : "unknown");
    }
    if (!hashes && info->mode != 0) {
        snprintf(text, sizeof text, "%04o", info->mode);
        MHD_add_response_header(r, "X-Flotilla-Mode", text);
    }
}

static enum MHD_Result reply(struct http_request *req,
                             const struct backup_info *info, bool hashes)
{
    struct MHD_Response *r =
        info->bytes > 0 ? MHD_create_response_from_callback(
                        info->bytes, HTTP_BACKUP_BLOCK, on_read, req, NULL)
                  : MHD_create_response_from_buffer(0, NULL,
                                                    MHD_RESPMEM_PERSISTENT);

    if (r == NULL) {
        return MHD_NO;
    }
    add_headers(r, info, hashes);
    return http_send(req->c, MHD_HTTP_OK, r);
}

/* ?at=TXID, if it is there. FLO_INVALID. */
static int read_at(struct MHD_Connection *c, struct backup_want *want)
{
    const char *v =
        MHD_lookup_connection_value(c, MHD_GET_ARGUMENT_KIND, "at");
    char *end;

    if (v == NULL) {
        return FLO_OK;
    }
    errno = 0;
    want->txid = strtoull(v, &end, 10);
    want->exact = true;
    return v[0] >= '0' && v[0] <= '9' && *end == '\0' && errno == 0
               ? FLO_OK
               : FLO_INVALID;
}

enum MHD_Result http_backup(struct http_request *req, const char *name,
                            bool hashes)
{
    struct backup_want want = {
        .hashes = hashes, .admin = req->role == ROLE_ADMIN, .current = !hashes, .claim = req->claim,
        .wiped = req->history_from != 0};
    enum read_level level = hashes ? READ_LOCAL : http_level(req);
    struct backup_info info;
    enum MHD_Result result;
    int rc = hashes ? read_at(req->c, &want) : FLO_OK;

    if (!http_may_read(req, name, level, SQL_FRESH_MS, &result)) {
        return result;
    }
    if (hashes && want.wiped && catalog_find(req->node->catalog, name) != nullptr) { /* a hash would confirm a guess */
        rc = FLO_BEFORE_TOKEN;
    }
    if (rc == FLO_OK && req->backup == NULL) {
        rc = backup_begin(req->node, name, want, http_wake, req, &req->backup);
    }
    if (rc == FLO_OK) {
        rc = backup_info(req->backup, &info);
    }
    if (rc == FLO_OK && !info.current && level != READ_LOCAL) {
        rc = FLO_UNKNOWN;
    }
    if (rc == FLO_STALE) {
        http_suspend(req);
        return MHD_YES;
    }
    if (rc == FLO_SHUTDOWN && catalog_find(req->node->catalog, name) == nullptr) {
        rc = FLO_NOTFOUND;
    }
    return rc == FLO_OK ? reply(req, &info, hashes) : refused(req, rc);
}
