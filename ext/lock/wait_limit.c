/* The write buffer of this process; see wait_limit.h. */
#include "ext/lock/wait_limit.h"

#include <stdatomic.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/base/this_process.h"
#include "ext/internal.h"

static atomic_uint size = BUFFER_SIZE;
static atomic_ullong longest_ms, refused;

/* The process that counts, and how many of its threads wait, in one word: those
 * that a child of fork() does not have are none of its own. */
static atomic_ullong count;

static unsigned waiting_of(unsigned long long c)
{
    return (c >> 32) == (unsigned)this_process() ? (unsigned)c : 0;
}

static unsigned long long counted(unsigned waiting)
{
    return (unsigned long long)(unsigned)this_process() << 32 | waiting;
}

unsigned wait_limit_size(void)
{
    return atomic_load(&size);
}

void wait_limit_set_size(unsigned n)
{
    atomic_store(&size, n);
}

void wait_limit_apply(struct replicated *r)
{
    if (r->timeout_ms > r->buffer_timeout_ms) {
        r->deadline -= r->timeout_ms - r->buffer_timeout_ms;
        r->timeout_ms = r->buffer_timeout_ms;
    }
}

int wait_limit_enter(struct replicated *r)
{
    unsigned long long c = atomic_load(&count);

    do {
        if (waiting_of(c) >= atomic_load(&size)) {
            atomic_fetch_add(&refused, 1);
            replicated_error(r, FLOTILLA_SQLITE_BUFFER_FULL,
                             "%s: %u writers are already waiting",
                             flo_strerror(FLO_BUFFER_FULL), waiting_of(c));
            return FLOTILLA_SQLITE_BUFFER_FULL;
        }
    } while (!atomic_compare_exchange_weak(&count, &c,
                                           counted(waiting_of(c) + 1)));
    return SQLITE_OK;
}

void wait_limit_leave(int64_t entered_ms)
{
    unsigned long long ms = (unsigned long long)(uptime_ms() - entered_ms);
    unsigned long long seen = atomic_load(&longest_ms);
    unsigned long long c = atomic_load(&count);

    while (waiting_of(c) > 0 &&
           !atomic_compare_exchange_weak(&count, &c,
                                         counted(waiting_of(c) - 1))) {
    }
    while (ms > seen &&
           !atomic_compare_exchange_weak(&longest_ms, &seen, ms)) {
    }
}

struct wait_limit_counters wait_limit_counters(void)
{
    return (struct wait_limit_counters){.waiting = waiting_of(atomic_load(&count)),
                                    .longest_ms = atomic_load(&longest_ms),
                                    .refused = atomic_load(&refused)};
}
