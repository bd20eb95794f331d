/* A program's checkpoints. Its locks become the steps of ext/checkpoint.c, which explains them.
 *
 * SQLite's automatic checkpoint must not make a commit wait, but takes the same locks as a passive
 * one that the program asks for. So a checkpoint right after a commit copies nothing if the WAL has
 * reached SQLite's default limit; and if passive ones follow every commit, they are refused. The
 * program gets a true result either way. */
#ifndef FLOTILLA_RUNNER_CHECKPOINT_H
#define FLOTILLA_RUNNER_CHECKPOINT_H

#include "cli/run/supervisor/request.h"

struct session;

struct program_checkpoint
{
    uint32_t thread;      /* that is running one; or 0 */
    int fd;               /* of the -shm through which it does */
    int64_t committed_at; /* run_now(); 0: a checkpoint has followed the last commit */
    unsigned streak;      /* commits in a row that a passive checkpoint has followed */
};

typedef int64_t shm_server(struct session *s, struct call *c, const struct request *q);

/* The answer to a lock on the -shm. `others` serves all that are not a checkpoint's own. */
int64_t checkpoint_serve(struct session *s, struct call *c, const struct request *q,
                         shm_server *others);

/* The program asks for the exclusive lock on the database, as SQLite does when it closes. */
void checkpoint_at_close(struct session *s, struct call *c);

#endif
