/* See shortage.h. */
#include "daemon/base/shortage.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "lib/base/dirfile.h"
#include "lib/format/parcel.h"
#include "daemon/base/descriptors.h"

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
    return can_start_thread() ? SHORTAGE_NONE : SHORTAGE_PROCESSES;
}
