/* Inside of the HTTP server: from a complete request to its reply. */
#ifndef FLOTILLA_HTTP_ROUTES_H
#define FLOTILLA_HTTP_ROUTES_H

#include <microhttpd.h>

#include "daemon/base/share.h"
#include "daemon/status/status.h"
#include "daemon/http/arrivals.h"
#include "daemon/http/http_path.h"
#include "lib/trust/token.h"

#define HTTP_ALLOW_BYTES 64
#define HTTP_TEXT_LEVELS "it must be fresh, local or linearizable"

/* The texts of 503 "overloaded", "disk_hangs" and "starting". */
#define HTTP_TEXT_OVER_SHARE                                                                                 \
    "this caller or database has its share of this node's connections; nothing was done: end some requests " \
    "or streams of changes, or ask another node"
#define HTTP_TEXT_DISK_HANGS "this node's disk does not answer; nothing was done: ask another node"
#define HTTP_TEXT_STARTING                                                                         \
    "this node has not heard from a leader since it started, and does not know yet whether there " \
    "is such a database; nothing was done: ask another node"

/* Why a request is not answered; access.c says it. */
enum access {
    ACCESS_OK,
    ACCESS_OTHER_SITE,
    ACCESS_HOST,
    ACCESS_PLAIN,
    ACCESS_TOKEN_MISSING,
    ACCESS_TOKEN_BAD,
    ACCESS_TOKEN_OLD,
    ACCESS_TOKEN_REVOKED,
    ACCESS_TOKEN_EXPOSED,
    ACCESS_ROLE,
    ACCESS_LIMITED,
    ACCESS_OWNER,
    ACCESS_GROUP,
    ACCESS_USER
};

/* How an enum flo_error that a function refuses with is told; a table of them
 * ends with rc -1, which stands for all others. */
struct http_refusal
{
    int rc;
    unsigned http;
    const char *code;
};

/* More headers of a reply; a list ends with a NULL name. */
struct http_header
{
    const char *name, *value;
};

struct backup;
struct catalog_walk;
struct http;
struct json_t; /* jansson's */
struct sql_service;
struct sql_job;
struct moment_request;
struct route;

/* One request; http.c's, from its headers to the end of its reply. */
struct http_request
{
    struct http *http;
    struct node *node;
    struct MHD_Connection *c;
    enum access refused; /* judged at its head */
    enum role role;      /* the caller's; for the database that the path names, if any */
    enum access shown;   /* ACCESS_OK: the caller has shown a valid token; else why not */
    struct token token;  /* that token, if it is genuine; else all zeros */
    uint64_t history_from; /* the log index of the earliest state that the caller may see; see members/tokens.h */
    const struct route *route;    /* NULL: none takes it */
    struct http_path path;        /* with a route: the database that the path names */
    char allow[HTTP_ALLOW_BYTES]; /* without a route: the methods that the path takes */
    enum sql_op op;               /* 0: it is no request for SQL */
    struct claim claim;           /* whose share the request uses */
    bool is_over_share;           /* the claim has no place left; see places.h */
    bool path_has_nul;
    bool close_ends_body; /* see reset.h */
    uint64_t body_bytes;
    struct buf body;       /* a follower's; for other requests its max is 0 */
    struct backup *backup; /* http_backup.c's; ended with the request */
    struct moment_request *moment; /* http_history.c's; the same */
    struct http_catch_up *catch_up; /* http_catch_up.c's; the same */
    bool is_current;        /* the node has applied all that was committed before the request */
    void *task;             /* what else a route has under way; NULL: nothing */
    void (*end_task)(void *task);
    bool ends_with_client;  /* the task is of no use once the client has gone */
    struct sql_job *kv;     /* http_kv.c's; NULL: it is for another path */
    int kv_rc;             /* why its body could not be kept */
    bool is_libsql;        /* its errors have the form that libSQL's clients read */
    bool suspended;
    bool left;             /* its connection has ended while it was suspended */
    struct http_request *prev, *next; /* of those suspended */
};

/* Answer a request whose body has been read and thrown away. It may suspend
 * itself instead of queueing a reply, and is called again when resumed. */
enum MHD_Result http_route(struct http_request *req, const char *path,
                           const char *method);

/* Find the request's route and database. This is done once, at its head, so that it is served for the
 * database that it was judged for, even if others are created or dropped meanwhile. */
void http_resolve(struct http_request *req, const char *path, const char *method);

/* May that caller (NULL: a stranger) ask this? Before any of its body is read. */
enum access http_judge(struct http_request *req, const struct caller *caller, const char *path);

/* The database that the request works on; "": several. NULL: none, and it is answered at once. */
const char *http_database_of(const struct http_request *req);

/* The text is copied. */
enum MHD_Result http_reply_text(struct MHD_Connection *c, unsigned code, const char *text);

/* Takes the reference to v; NULL: out of memory. more may be NULL. */
enum MHD_Result http_reply_json(struct MHD_Connection *c, unsigned code,
                                struct json_t *v,
                                const struct http_header *more);

/* {"error": …} with the HTTP status http; s names the leader, or is NULL. */
enum MHD_Result http_reply_error(struct MHD_Connection *c, unsigned http,
                                 const char *code, const char *message,
                                 const struct node_status *s);

/* The same error, v, in the form that the request's route has. Takes the reference to v. */
enum MHD_Result http_reply_problem(const struct http_request *req, unsigned http, struct json_t *v,
                                   const struct http_header *more);

enum MHD_Result http_reply_over_share(const struct http_request *req);

/* As the table says; text, or what rc means if it is "". */
enum MHD_Result http_reply_refusal(struct MHD_Connection *c,
                                   const struct http_refusal *table, int rc,
                                   const char *text,
                                   const struct node_status *s);

/* 202: text, and the path that shows how it goes on. */
enum MHD_Result http_reply_started(struct MHD_Connection *c, const char *text,
                                   const char *see);

/* http_no_route.c: say why no route takes the request; or just 404, with a list of what there is. */
enum MHD_Result http_no_route(const struct http_request *req);
enum MHD_Result http_reply_no_path(struct MHD_Connection *c);
bool http_wants_websocket(struct MHD_Connection *c);

/* http_arguments.c: NULL if the route with that pattern takes the request's arguments; else what is
 * wrong with the argument *name. */
const char *http_arguments_problem(struct MHD_Connection *c, const char *pattern, const char *method,
                                   const char **name);

/* The same: a node's number, 1 to 65535; 0 if v is NULL or something else. */
uint32_t http_node_number(const char *v);

/* The same: is the argument there, and not 0, false, no or off? */
bool http_is_on(struct MHD_Connection *c, const char *name);

/* http_config.c, http_rotation.c */
enum MHD_Result http_config(struct http_request *req, const char *path, const char *name, const char *method);
enum MHD_Result http_rotation(struct http_request *req, const char *path, const char *name, const char *method);

/* http_members.c. word: what follows /_raft/members/ */
enum MHD_Result http_members_order(struct node *n, struct MHD_Connection *c,
                                   const struct node_status *s,
                                   const char *word);
enum MHD_Result http_transfer(struct node *n, struct MHD_Connection *c,
                              const struct node_status *s);
enum MHD_Result http_lame_duck(struct node *n, struct MHD_Connection *c,
                               const struct node_status *s);
enum MHD_Result http_join(struct node *n, struct MHD_Connection *c, const struct node_status *s);
/* http_programs.c */
enum MHD_Result http_program_ready(struct http_request *req);
enum MHD_Result http_program_move(struct node *n, struct MHD_Connection *c, const struct node_status *s);
enum MHD_Result http_program_set_stopped(struct node *n, struct MHD_Connection *c, const struct node_status *s,
                                         bool is_stopped);
enum MHD_Result http_program_forget(struct node *n, struct MHD_Connection *c, const struct node_status *s);
/* http_invitation.c */
enum MHD_Result http_authority(struct http_request *req, const char *path, const char *name, const char *method);
enum MHD_Result http_invitation(struct http_request *req, const char *path, const char *name, const char *method);
/* http_revoke.c */
enum MHD_Result http_token(struct http_request *req, const char *path, const char *name, const char *method);
enum MHD_Result http_revoke(struct http_request *req, const char *path, const char *database,
                            const char *method);
/* http_purge.c */
enum MHD_Result http_purge(struct http_request *req, const char *path, const char *name, const char *method);
/* http_resync.c */
enum MHD_Result http_resync_from(struct node *n, struct MHD_Connection *c,
                                 const struct node_status *s);
/* http_backup.c: GET /_db/NAME/backup and /_db/NAME/pages */
enum MHD_Result http_backup(struct http_request *req, const char *name,
                            bool hashes);
void http_backup_headers(struct MHD_Response *r, const char *type, struct position position);

/* http_backup_at.c: GET /_db/NAME/backup?at=MOMENT */
enum MHD_Result http_backup_at(struct http_request *req, const char *name, const char *at);

/* http_history.c: GET /_dropped and GET /_db/NAME/history */
enum MHD_Result http_dropped(struct http_request *req, const char *path, const char *name,
                             const char *method);
enum MHD_Result http_history(struct http_request *req, const char *path, const char *name,
                             const char *method);

/* The same. False: the node knows no such database, and is starting or the caller is no
 * administrator. The route then returns *result. */
bool http_may_read_past(struct http_request *req, const char *name, enum MHD_Result *result);

/* The same: ask for the past (struct moment_query). True: req->moment has it. False: the request is
 * suspended until it has, or is refused, and the route returns *result. */
bool http_moment(struct http_request *req, const char *name, const char *at, unsigned n_changes,
                 enum MHD_Result *result);

/* http_changes.c: GET /_db/NAME/changes and POST /_db/NAME/follow */
enum MHD_Result http_changes(struct http_request *req, const char *path, const char *name, const char *method);

/* http_top.c: GET /top and /_db/NAME/top */
enum MHD_Result http_top(struct http_request *req, const char *path, const char *name, const char *method);

/* http_page.c: / and /page/… */
enum MHD_Result http_page(struct http_request *req, const char *path, const char *name,
                          const char *method);

/* http_browse.c: GET /databases */
enum MHD_Result http_browse(struct http_request *req, const char *path, const char *name, const char *method);

/* http_databases.c: GET /_db and PUT /_db/NAME */
enum MHD_Result http_list(struct http_request *req, const char *path, const char *name,
                          const char *method);
enum MHD_Result http_create(struct http_request *req, const char *path, const char *name,
                            const char *method);

/* The same: begin a walk through the databases that ?match= names. False: it is no pattern. */
bool http_match(struct http_request *req, struct catalog_walk *w);
enum MHD_Result http_reply_bad_match(struct http_request *req);

/* http_catch_up.c: a route returns this unless req->is_current. The first call suspends the request until the node
 * has caught up, or for commit-timeout. A second call answers 503. */
enum MHD_Result http_catch_up(struct http_request *req);
void http_catch_up_end(struct http_catch_up *c);

/* The same for a read of this database, or with "" of their list. It waits for at most ms. False: it waits or is
 * refused, and the route returns *result. */
bool http_may_read(struct http_request *req, const char *db, enum read_level level, uint64_t ms,
                   enum MHD_Result *result);
enum read_level http_level(const struct http_request *req); /* by its URL, or else the setting `read` */

/* http_drop.c: DELETE /_db/NAME, and DELETE /_db?match=PATTERN */
enum MHD_Result http_drop(struct http_request *req, const char *path, const char *name,
                          const char *method);

/* http_archive.c: GET /_backup */
enum MHD_Result http_archive(struct http_request *req, const char *path, const char *name,
                             const char *method);

/* http_kv.c: /api/kv and what is below it. A request for it gets a job at its
 * head (NULL: out of memory), whose body is filled as it comes. */
bool http_kv_path(const char *path);
enum MHD_Result http_kv(struct http_request *req, const char *path,
                        const char *method);

/* http_kv.c, for SQL, too: submit the request's job, here (0) or to another node; reply its answer;
 * or an error that names the field that is to blame, if any. */
enum MHD_Result http_kv_submit(struct http_request *req, uint32_t other_node);
enum MHD_Result http_kv_reply(struct http_request *req);
enum MHD_Result http_kv_refuse(struct http_request *req, unsigned status, const char *code,
                               const char *field, const char *message);

/* http_sql.c: POST /_db/NAME/sql and libSQL's routes, which get a job like those above. */
enum MHD_Result http_sql(struct http_request *req, const char *path, const char *name,
                         const char *method);

/* The job is answered. True: its worker could not read the history, so the request is to be routed
 * again, and will then get a file. */
bool http_sql_begin_again(struct http_request *req);

/* Give a job its role's limits. False: it is refused, and has its answer. */
bool http_sql_admit(struct node *n, enum role role, struct sql_job *job);

/* Now and then while it runs: a reader whose snapshot has become too costly is ended, and a queued
 * write learns whether the lock is what it waits for. */
void http_sql_look(struct node *n, enum role role, struct sql_job *job);

/* The job is answered. If it has failed and its database was dropped meanwhile, the answer becomes 404. */
void http_sql_explain_drop(struct node *n, struct sql_job *job);

/* http.c: send r, which is the caller's no more. To a connection that began with an older
 * certificate it is the last. Every 503 gets Retry-After. */
enum MHD_Result http_send(struct MHD_Connection *c, unsigned code, struct MHD_Response *r);

/* http.c: have MHD not look at the request until it is resumed; its deadline
 * stands still. From the loop, or from one of MHD's callbacks. */
void http_suspend(struct http_request *req);
void http_resume(struct http_request *req);

/* A callback that resumes the request, if it is suspended. */
void http_wake(void *data);

/* http.c: judge a long request again. Its token may have expired, or a file's mode may have changed. */
bool http_is_still_allowed(struct http_request *req);

/* http.c: has the caller this role for that database, too? */
bool http_has_role(struct http_request *req, enum role role, const char *database);

/* http.c: the client took something: its deadline starts anew. */
void http_progress(struct http_request *req);

#endif
