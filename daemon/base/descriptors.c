/* See descriptors.h. */
#include "daemon/base/descriptors.h"

#include <fcntl.h>
#include <limits.h>
#include <sys/resource.h>
#include <unistd.h>
#include <uv.h>

#include "lib/worker/log.h"

#define RESERVED 96
#define PER_DATABASE 8 /* database, WAL, shared memory, positions, fence; views */
#define OTHERS 640     /* HTTP, links of members and guests, raft, the process itself */
#define OTHERS_LEAST 160
#define TABLE_SIZE 4096
#define QUIET_NS 10000000000u

static _Atomic rlim_t limit = RLIM_INFINITY;

/* Once there are threads, each doubling of the kernel's table stops the caller for some 10 ms. */
static void grow_table(void)
{
    int fd = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, (limit < TABLE_SIZE ? (int)limit : TABLE_SIZE) - 1);

    if (fd >= 0) {
        close(fd);
    }
}

void descriptors_raise(const struct settings *s)
{
    unsigned wanted = s->max_clients + OTHERS;
    struct rlimit r;

    if (getrlimit(RLIMIT_NOFILE, &r) != 0) {
        return;
    }
    r.rlim_cur = r.rlim_max;
    setrlimit(RLIMIT_NOFILE, &r); /* if not, what it was counts */
    getrlimit(RLIMIT_NOFILE, &r);
    limit = r.rlim_cur;
    grow_table();
    if (limit < wanted) {
        log_warn("few_descriptors",
                 "limit=%llu wanted=%u hint=\"max-clients may need more files than this process "
                 "may open: raise its hard limit (ulimit -Hn, LimitNOFILE)\"",
                 (unsigned long long)limit, wanted);
    }
}

/* The next one would have the lowest number that is free. */
static bool fewer_are_left(rlim_t than)
{
    int next = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 0);

    if (next >= 0) {
        close(next);
    }
    return next < 0 || (rlim_t)next + than > limit;
}

bool descriptors_are_short(void)
{
    return limit != RLIM_INFINITY && fewer_are_left(RESERVED + limit / 16);
}

bool descriptors_are_used_up(void)
{
    return limit != RLIM_INFINITY && fewer_are_left(RESERVED);
}

/* A quarter stays for clients that come before some can be closed. */
unsigned descriptors_for_databases(unsigned clients)
{
    rlim_t taken = (rlim_t)clients + OTHERS_LEAST;
    rlim_t n = limit > taken ? (limit - taken) / PER_DATABASE / 4 * 3 : 0;

    return n < 2 ? 2 : n < UINT_MAX ? (unsigned)n : UINT_MAX;
}

unsigned descriptors_part(unsigned wanted, unsigned parts)
{
    return limit / parts < wanted ? (unsigned)(limit / parts) : wanted;
}

bool descriptors_are_low(const char *for_whom)
{
    static uint64_t said;
    uint64_t now = uv_hrtime();

    if (!fewer_are_left(RESERVED)) {
        return false;
    }
    if (said == 0 || now - said > QUIET_NS) {
        said = now;
        log_warn("descriptors_low",
                 "refused=%s limit=%llu hint=\"this process is almost out of file descriptors: "
                 "raise its hard limit (ulimit -Hn, LimitNOFILE), or have fewer clients\"",
                 for_whom, (unsigned long long)limit);
    }
    return true;
}
