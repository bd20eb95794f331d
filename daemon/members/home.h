/* Is the node's directory still where it was? When it was deleted, moved, replaced or unmounted,
 * what this node acknowledges is on no disk that it will find again: then it ends, with one line
 * that says why.
 *
 * It also keeps lib/directory/home_record.h up to date. */
#ifndef FLOTILLA_HOME_H
#define FLOTILLA_HOME_H

#include <uv.h>

#include "lib/directory/home_record.h"

struct node;

struct home
{
    struct node *node;
    uint64_t look_at; /* uv_now() */
    uv_work_t look; /* on a thread of libuv's: the file system may hang */
    bool looking;
    const char *missing; /* the look's: NULL, all is there */
    uint64_t journal_file; /* the look's: the newest one */
    bool lacks_socket, lacks_http_socket; /* the look's */
    enum home_state due; /* what the record should say; HOME_UNKNOWN: it stays as it is */
    int error;           /* the look's errno of writing it */
    bool is_failing;
};

/* True once for each look that has missed the clients' socket, or HTTP's. */
bool home_has_lost_socket(struct home *h);
bool home_has_lost_http_socket(struct home *h);

#endif
