/* What a call on a descriptor asks for, whichever system call the program used for it. */
#ifndef FLOTILLA_RUNNER_REQUEST_H
#define FLOTILLA_RUNNER_REQUEST_H

#include <fcntl.h>

#include "cli/run/supervisor/call.h"

enum operation { OP_LOCK, OP_WRITE, OP_SYNC, OP_TRUNCATE, OP_ALLOCATE, OP_READ_HEADER };

struct request
{
    enum operation op;
    int fd;

    struct flock lock;
    bool is_ofd; /* the lock belongs to the descriptor, and not to the process */

    uint8_t *data; /* these three after request_fetch(); the caller frees data */
    size_t n;
    int64_t at;
};

/* Both return 0, or -errno. */
int request_init(struct request *q, const struct call *c);
int request_fetch(struct request *q, const struct call *c);

bool request_unlocks(const struct request *q);
bool request_unlocks_all(const struct request *q);

#endif
