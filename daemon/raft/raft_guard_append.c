/* raft's writes to its log: when one is finished, raft may have moved, and the node is told. */
#include <stdlib.h>

#include "daemon/raft/fatal.h"
#include "daemon/raft/raft_guard_impl.h"

struct append
{
    struct raft_io_append req;
    struct raft_io_append *orig;
    raft_io_append_cb cb;
    struct raft_guard *guard;
};

static void on_appended(struct raft_io_append *req, int status)
{
    struct append *append = req->data;
    struct raft_guard *g = append->guard;
    struct raft_io_append *orig = append->orig;
    raft_io_append_cb cb = append->cb;

    free(append);
    g->depth++;
    cb(orig, status);
    g->depth--;
    guard_notify(g);
}

int guard_append(struct raft_io *io, struct raft_io_append *req,
                 const struct raft_entry entries[], unsigned n, raft_io_append_cb cb)
{
    struct raft_guard *g = guard_of(io);
    struct append *append = raft_need(calloc(1, sizeof *append));

    append->req.data = append;
    append->orig = req;
    append->cb = cb;
    append->guard = g;
    return g->inner.append(io, &append->req, entries, n, on_appended);
}
