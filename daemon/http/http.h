/* HTTP for people, monitoring and the flotilla command: GNU libmicrohttpd on
 * the daemon's own loop, without a thread.
 *
 *   GET  /_raft/health         200; 503 while no leader is known
 *   GET  /_raft/sync-status    200; 503 likewise; followers on the leader only
 *   GET  /_raft/resync_stats   200
 *   POST /_raft/force-resync?target=ADDRESS-OR-NUMBER
 *                              202; 400, 404, 409, 503 with the reason
 *   GET  /status               the whole node as one document
 *   GET  /events               the last changes of leader and nodes, resyncs and refused writes
 *   GET  /livez  /readyz       200 or 503; lines of text; ?verbose
 *   GET  /readyz?program=NAME  200 only where that program runs (http_programs.c)
 *   GET  /metrics              Prometheus text
 *   GET  /_db/NAME/backup      the database as an SQLite file (http_backup.c)
 *   GET  /_db/NAME/pages[?at=TXID]
 *                              a line with its hash for each page
 *   GET  /top, /_db/NAME/top   who has the write lock, and where a commit's time goes (http_top.c)
 *   GET  /_db/NAME/changes     the rows of each transaction, as a stream (http_changes.c)
 *   POST /_db/NAME/follow      the pages that a copy outside the cluster lacks, as a stream (http_changes.c)
 *   POST /_db/NAME/sql         statements, as one transaction (http_sql.c)
 *   POST /_db/NAME/v2/pipeline, v3/pipeline, v3/cursor
 *                              the same for libSQL's clients; also below /_libsql/ (http_path.h)
 *   /api/kv  /api/kv/ID        the key-value API, with --kv (http_kv.c)
 *
 * HEAD is answered where GET is. Anything else is 404, or 405 with Allow. An
 * error is {"error": {"code", "message", "leader"}}; leader is null or
 * {"id", "address", "http"}.
 *
 * With a certificate the same port speaks TLS, too, and asks for tokens; who may
 * ask what is in http_routes.c's table and in access.h.
 *
 * Limits: see HTTP_*, and places.h. */
#ifndef FLOTILLA_HTTP_H
#define FLOTILLA_HTTP_H

#include <stddef.h>
#include <uv.h>

#include "daemon/status/status.h"
#include "daemon/http/commands.h"

#define HTTP_BODY_MAX (64u << 10) /* but for /api/kv, SQL and followers; 413 over it */
#define HTTP_CONNECTION_MEMORY (32u << 10) /* headers, buffers; 431 over it */
#define HTTP_TARGET_MAX ADDRESS_MAX
#define HTTP_BACKUP_BLOCK (64u << 10)

/* A connection is closed when so much time has passed since it was opened, or
 * since its last request was answered, and it has not finished another one:
 * one byte at a time does not keep it. A backup has so much time for each
 * HTTP_BACKUP_BLOCK that its client takes. Tests make it shorter. */
extern unsigned http_deadline_ms;

struct http;
struct sql_service;
struct node;

/* Bind address (host:port) and serve. The loop and n must live
 * until http_stop's callback. FLO_INVALID: not an address; FLO_IO: could not
 * bind, errmsg names address and reason; FLO_NOMEM. On an error nothing is
 * left behind and *h is untouched. */
int http_start(struct http **h, uv_loop_t *loop, struct node *n,
               const char *address, char *errmsg, size_t errmsg_n);

/* Serve on HTTP_SOCKET_FILE, too. http_start has done that; call it again if the file is missing. */
void http_listen_in_directory(struct http *h);

/* How this node is run. */
const struct site *http_site(const struct http *h);

/* Does it listen on another address than loopback? */
bool http_is_on_network(const struct http *h);

/* The full name of this machine, as its resolver has it; "": it has none, or is still asked. */
const char *http_machine_name(const struct http *h);

/* Serve /api/kv, too. kv must live until http_stop. */
void http_serve_kv(struct http *h, struct sql_service *kv);

/* Close all connections at once; cb (may be NULL) on the loop, when h is gone.
 * Not from inside node_status_get or node_force_resync. */
void http_stop(struct http *h, void (*cb)(void *data), void *data);

#endif
