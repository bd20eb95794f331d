/* Requests for the past, from the client socket and from HTTP: a file with a database as it was, or
 * what its track has.
 *
 *   - catch up: the history is to have all that was committed before the request. Without a majority
 *     it goes on after CATCH_UP_CONFIRM_MS, but only for a time that the track itself covers
 *   - the recorder writes its queue
 *   - a thread finds the moment and builds the file (lib/history/rewind.h), one request at a time. SQL
 *     mostly needs no file
 *
 * The files are in MOMENTS_DIRECTORY, which cannot be listed, under random names, and may be read by
 * whoever may read the database. Each is kept for MOMENT_KEEP_MS after its last request, while the
 * disk can spare it. Loop thread only. */
#ifndef FLOTILLA_MOMENTS_H
#define FLOTILLA_MOMENTS_H

#include "daemon/base/share.h"
#include "daemon/base/worker.h"
#include "lib/history/rewind.h"

#define MOMENT_REQUESTS_MAX 16 /* of administrators, and as many of others; shared among claims */
#define MOMENT_FILES_MAX 16
#define MOMENT_KEEP_MS 300000
#define MOMENT_NAME_BYTES 64

struct download;
struct history;
struct node;

struct moment_query
{
    const char *db;     /* "": none; an overview that only waits until the files are current */
    const char *at;     /* lib/base/moment.h; NULL: only for an overview */
    bool is_admin;      /* others do not see earlier databases of this name */
    unsigned n_changes; /* not 0: an overview with so many, and no file */
    const char *typed;  /* what the user wrote for db, which may also mean a dropped database */
    bool can_index;     /* the caller can read the track itself (lib/history/versions.h) */
    struct claim claim;
    uint64_t history_from; /* not 0: the caller's reach (lib/history/reach.h) */
};

/* The caller reads the fields from rc on, once done was called. */
struct moment_request
{
    struct moment_request *next;
    struct moments *of;
    char db[DB_NAME_MAX + 1], typed[DB_EXACT_MAX + 1];
    struct moment_wanted wanted;
    bool has_moment, is_admin, can_index;
    struct claim claim;
    uint64_t history_from;
    unsigned n_changes;
    void (*done)(void *data); /* NULL: nobody waits any more */
    void *data;

    enum { MOMENT_CATCHING_UP, MOMENT_FLUSHING, MOMENT_WORKING, MOMENT_DONE } state;
    uint64_t since, index, round;
    bool is_current; /* the node has all that was committed before the request */
    uint64_t newest_txid, room_bytes;
    uint64_t life;      /* of the database that has the name; LIFE_UNKNOWN: none has */
    uint32_t damaged;   /* the segment of a moment that cannot be built; 0: none */
    atomic_bool cancelled;
    struct job job;

    int rc; /* as in rewind.h, or FLO_INVALID: there never was such a moment; FLO_NOLEADER: the node cannot tell;
             * FLO_BEFORE_TOKEN */
    char why[MOMENT_WHY_BYTES];
    struct moment moment;
    struct moment earliest;       /* of an overview: the caller may see nothing before it */
    uint32_t serial;              /* of the moment's segment */
    char file[MOMENT_NAME_BYTES]; /* "": the caller is to read the track */
    struct overview *overview; /* owned */
};

struct kept_moment
{
    char db[DB_NAME_MAX + 1];
    struct position position;
    char file[MOMENT_NAME_BYTES];
    uint64_t bytes;
    uint64_t used_ms; /* now_ms() */
};

struct moments
{
    struct history *history;
    struct worker worker;
    bool is_running;
    struct moment_request *requests; /* not done yet */
    struct job sweep;
    bool is_sweeping, is_short, has_files;
    uint64_t swept_at; /* uv_now() */
    struct download *downloads[2]; /* files that HTTP is sending: to others, to administrators */

    /* The worker's. */
    struct kept_moment kept[MOMENT_FILES_MAX]; /* the least recently used first */
    unsigned n_kept;
    bool sweep_left_files;
};

void moments_init(struct moments *m, struct history *h);
void moments_tick(struct moments *m);
void moments_close(struct moments *m);

/* done(data) is called from the loop, later. FLO_INVALID: `at` is no moment; FLO_NOTFOUND: this node
 * keeps no history; FLO_BUSY; FLO_SHUTDOWN; FLO_NOMEM: then *why says so. */
int moment_begin(struct node *n, const struct moment_query *q, void (*done)(void *data), void *data,
                 struct moment_request **out, const char **why);

/* The caller is done with it, or does not wait any more. */
void moment_end(struct moment_request *r);

void moments_log_damage(const char *db, const char *why);

/* On the worker's thread: remove this database's files. */
void moments_forget(struct moments *m, const char *db);

/* Run a short job on the same thread, between requests. False: the node stops, or has no memory. */
bool moments_post(struct node *n, struct job *job);

#endif
