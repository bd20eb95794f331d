/* The number of this process is kept in memory that the kernel clears in a child; see
 * this_process.h. */
#define _GNU_SOURCE
#include "lib/base/this_process.h"

#include <stdatomic.h>
#include <sys/mman.h>
#include <unistd.h>

static atomic_int *make_note(void)
{
    size_t n = (size_t)sysconf(_SC_PAGESIZE);
    void *page = mmap(NULL, n, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

    if (page == MAP_FAILED) {
        return NULL;
    }
    if (madvise(page, n, MADV_WIPEONFORK) != 0) {
        munmap(page, n);
        return NULL;
    }
    return page;
}

pid_t this_process(void)
{
    static _Atomic(atomic_int *) note;
    atomic_int *mine = atomic_load(&note), *none = NULL;
    pid_t pid = mine != NULL ? atomic_load_explicit(mine, memory_order_relaxed) : 0;

    if (pid != 0) {
        return pid;
    }
    pid = getpid();
    mine = mine != NULL ? mine : make_note();
    if (mine != NULL) {
        atomic_store_explicit(mine, pid, memory_order_relaxed);
        atomic_compare_exchange_strong(&note, &none, mine); /* else another thread's counts */
    }
    return pid;
}
