/* The first transaction of an empty database; see first.c. The caller holds the session's mutex.
 * Each function returns the answer to the call. */
#ifndef FLOTILLA_RUNNER_FIRST_H
#define FLOTILLA_RUNNER_FIRST_H

#include <stdio.h>

#include "cli/run/supervisor/request.h"

struct session;

struct first
{
    FILE *file;         /* takes the place of the database */
    int64_t written_to; /* the end of the furthest write */
    int64_t commit_size; /* of the database, once COMMIT has written page 1; else 0 */
    int error;          /* once a write or a commit has failed, so does all that follows */
    bool is_reserved;   /* SQLite holds a write lock */
    bool is_announced;  /* it has asked for that lock since the last commit */
    bool has_journal, has_committed, asks_for_wal;
};

int first_begin(struct session *s, struct call *c, int fd);

/* The caller gets the database's own file again. */
int first_end(struct session *s, const struct call *c);

/* A call on s->first_at, and one on s->journal_at. */
int64_t first_serve(struct session *s, struct call *c, const struct request *q);
int64_t first_serve_journal(struct session *s, struct call *c, const struct request *q);

int first_open_journal(struct session *s, const struct call *c);
int first_delete_journal(struct session *s, struct call *c);

#endif
