/* Whether a client's process works; see activity.h.
 *
 * Failure modes: what cannot be read, or is hidden from the daemon's user (hidepid), is no
 * sign of work. The processor's time is never hidden. */
#include "daemon/writers/activity.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

#include "lib/base/clock.h"
#include "lib/base/process_state.h"

#define SHARE 20      /* one in so many is work */
#define THREADS_MAX 64 /* looked at, so that the event loop goes on */

static uint64_t us_of(struct timespec t)
{
    return (uint64_t)t.tv_sec * 1000000 + (uint64_t)t.tv_nsec / 1000;
}

static uint64_t cpu_us(uint32_t pid)
{
    clockid_t clock;

    return pid != 0 && clock_getcpuclockid((pid_t)pid, &clock) == 0 ? (uint64_t)clock_ns(clock) / 1000 : 0;
}

static uint64_t change_of(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 ? us_of(st.st_mtim) : 0;
}

/* How often the thread has gone to sleep. */
static uint64_t sleeps_of(int thread)
{
    static const char key[] = "voluntary_ctxt_switches:";
    char line[256];
    uint64_t n = 0;
    FILE *file;

    snprintf(line, sizeof line, "/proc/%d/status", thread);
    file = fopen(line, "re");
    if (file == NULL) {
        return 0;
    }
    while (n == 0 && fgets(line, sizeof line, file) != NULL) {
        if (strncmp(line, key, sizeof key - 1) == 0) {
            n = strtoull(line + sizeof key - 1, NULL, 10);
        }
    }
    fclose(file);
    return n;
}

/* A thread of the process that waits for a disk; or 0. */
static int find_waiter(uint32_t pid)
{
    char path[64];
    struct dirent *e;
    int waiter = 0;
    DIR *threads;

    snprintf(path, sizeof path, "/proc/%u/task", pid);
    threads = pid != 0 ? opendir(path) : NULL;
    if (threads == NULL) {
        return 0;
    }
    for (int n = 0; waiter == 0 && n < THREADS_MAX && (e = readdir(threads)) != NULL;) {
        int thread = atoi(e->d_name); /* 0: "." and ".." */
        if (thread != 0) {
            waiter = process_state(thread) == 'D' ? thread : 0;
            n++;
        }
    }
    closedir(threads);
    return waiter;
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

void activity_next(struct activity *a)
{
    a->since = a->looked_at;
    a->busy_us = 0;
    a->wrote = false;
}

bool activity_look(struct activity *a, const char *wal, uint64_t now)
{
    uint64_t cpu = cpu_us(a->pid), wal_changed = change_of(wal);
    bool is_stuck = a->waiter != 0 && process_state(a->waiter) == 'D' &&
                    sleeps_of(a->waiter) == a->waiter_sleeps;

    if (!is_stuck) {
        if (a->waiter != 0) {
            a->busy_us += (now - a->looked_at) * 1000;
        } else if (cpu > a->cpu_us) {
            a->busy_us += cpu - a->cpu_us;
        }
        a->waiter = find_waiter(a->pid);
        a->waiter_sleeps = a->waiter != 0 ? sleeps_of(a->waiter) : 0;
    }
    a->wrote = a->wrote || wal_changed != a->wal_changed;
    a->wal_changed = wal_changed;
    a->looked_at = now;
    a->cpu_us = cpu;
    return a->wrote || a->busy_us * SHARE > (now - a->since) * 1000;
}
