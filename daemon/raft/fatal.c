/* See fatal.h. */
#include "daemon/raft/fatal.h"

#include <stdlib.h>

#include "lib/worker/log.h"

[[noreturn]] void raft_fatal(const char *op, const char *why)
{
    log_error("raft_fatal",
              "op=%s error=%s hint=\"this node must stop: check the free space and health of the "
              "disk that holds raft/, then start it again; it resumes from what is on disk\"",
              op, log_quote(why));
    abort();
}

void *raft_need(void *memory)
{
    if (memory == NULL) {
        raft_fatal("malloc", "out of memory");
    }
    return memory;
}
