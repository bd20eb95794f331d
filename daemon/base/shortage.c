/* See shortage.h. */
#include "daemon/base/shortage.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include <uv.h>

#include "lib/base/dirfile.h"
#include "lib/format/parcel.h"
#include "lib/worker/start.h"
#include "daemon/base/descriptors.h"
#include "daemon/base/worker_program.h"
#include "daemon/status/sickness.h"

#define SPARE_INODES 32 /* a new database and its history take about ten, and raft's log needs the rest */

static bool is_writable(const char *dir, const char *folder)
{
    char path[DIRFILE_PATH_BYTES];

    dirfile_path(dir, folder, path);
    return faccessat(AT_FDCWD, path, W_OK | X_OK, AT_EACCESS) == 0 || (errno != EACCES && errno != EROFS && errno != EPERM);
}

static void *do_nothing(void *arg)
{
    return arg;
}

/* A thread counts against the same limits as a process, and costs far less. */
static bool can_start_thread(void)
{
    pthread_t thread;

    return pthread_create(&thread, NULL, do_nothing, NULL) == 0 && pthread_join(thread, NULL) == 0;
}

enum shortage shortage_find(const char *dir)
{
    struct statvfs disk = {0};

    if (!is_writable(dir, ".") || !is_writable(dir, "raft") || !is_writable(dir, PARCEL_DIRECTORY)) {
        return SHORTAGE_ACCESS;
    }
    if (statvfs(dir, &disk) == 0 && disk.f_files != 0 && disk.f_favail < SPARE_INODES) { /* Btrfs has no limit */
        return SHORTAGE_INODES;
    }
    if (descriptors_are_used_up()) {
        return SHORTAGE_DESCRIPTORS;
    }
    if (access(worker_program(), X_OK) != 0 && errno == EACCES) {
        return SHORTAGE_PROGRAM;
    }
    return can_start_thread() ? SHORTAGE_NONE : SHORTAGE_PROCESSES;
}

enum shortage shortage_explain(char *why, size_t n, const char *name, int rv, int code, int sig)
{
    bool lacks_tasks = rv == UV_EAGAIN || code == WORKER_EXIT_THREADS;
    enum shortage s = SHORTAGE_PROGRAM;
    char end[40];

    if (rv == UV_EMFILE || rv == UV_ENFILE) {
        s = SHORTAGE_DESCRIPTORS;
    } else if (lacks_tasks || rv == UV_ENOMEM || (rv == 0 && code != WORKER_EXIT_LIBRARY && !worker_program_has_changed())) {
        s = SHORTAGE_PROCESSES;
    }
    snprintf(end, sizeof end, "it ends with %s %d", sig != 0 ? "signal" : "exit code", sig != 0 ? sig : code);
    snprintf(why, n, "cannot start %.200s (%s): %s", name,
             lacks_tasks ? "too many processes, or too little memory" : rv != 0 ? strerror(-rv) : end, shortage_remedy(s));
    return s;
}
