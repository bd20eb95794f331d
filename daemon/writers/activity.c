/* Whether a client's process works; see activity.h.
 *
 * Failure modes: what cannot be read, or is hidden from the daemon's user (hidepid), is no
 * sign of work. The processor's time is never hidden. */
#include "daemon/writers/activity.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>

#include "core/process_state.h"

#define SHARE 20      /* one in so many is work */
#define THREADS_MAX 64 /* looked at, so that the event loop goes on */

static uint64_t us_of(struct timespec t)
{
    return (uint64_t)t.tv_sec * 1000000 + (uint64_t)t.tv_nsec / 1000;
}

static uint64_t cpu_us(uint32_t pid)
{
    struct timespec t;
    clockid_t clock;

    if (pid == 0 || clock_getcpuclockid((pid_t)pid, &clock) != 0 ||
        clock_gettime(clock, &t) != 0) {
        return 0;
    }
    return us_of(t);
}

static uint64_t change_of(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 ? us_of(st.st_mtim) : 0;
}

static bool waits_for_disk(uint32_t pid)
{
    char path[64];
    struct dirent *e;
    bool waits = false;
    DIR *threads;

    snprintf(path, sizeof path, "/proc/%u/task", pid);
    threads = pid != 0 ? opendir(path) : NULL;
    if (threads == NULL) {
        return false;
    }
    for (int n = 0; !waits && n < THREADS_MAX && (e = readdir(threads)) != NULL;) {
        int thread = atoi(e->d_name); /* 0: "." and ".." */
        if (thread != 0) {
            waits = process_state(thread) == 'D';
            n++;
        }
    }
    closedir(threads);
    return waits;
}

void activity_begin(struct activity *a, uint32_t pid, const char *wal,
                    uint64_t now)
{
    *a = (struct activity){.pid = pid,
                           .since = now,
                           .looked_at = now,
                           .cpu_us = cpu_us(pid),
                           .wal_changed = change_of(wal)};
}

bool activity_look(struct activity *a, const char *wal, uint64_t now)
{
    uint64_t passed_us = (now - a->looked_at) * 1000;
    uint64_t cpu = cpu_us(a->pid);
    uint64_t ran_us = cpu > a->cpu_us ? cpu - a->cpu_us : 0;

    if (ran_us < passed_us / SHARE && waits_for_disk(a->pid)) {
        ran_us = passed_us;
    }
    a->busy_us += ran_us;
    a->looked_at = now;
    a->cpu_us = cpu;
    return a->busy_us * SHARE > (now - a->since) * 1000 ||
           change_of(wal) != a->wal_changed;
}
