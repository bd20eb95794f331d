/* Can this process use the node's directory? See usable.h. */
#include "daemon/base/usable.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/worker/owner.h"

static int check(const char *dir, const char *file, char *why, size_t size)
{
    char path[DIRFILE_PATH_BYTES];
    struct stat st;
    uid_t self = owner_uid();

    dirfile_path(dir, file, path);
    if (eaccess(path, R_OK | W_OK) == 0 || errno != EACCES ||
        stat(path, &st) != 0) {
        return FLO_OK; /* or it is not there, which others judge */
    }
    if (st.st_uid == self) {
        snprintf(why, size, "%.300s: permission denied, although it belongs to uid %u, which this "
                 "daemon runs as: run chmod u+rwX on it", path, (unsigned)self);
    } else {
        snprintf(why, size, "%.200s: permission denied: it belongs to uid %u, and this daemon "
                 "runs as uid %u: as root, run chown -R %u %.150s", path, (unsigned)st.st_uid,
                 (unsigned)self, (unsigned)self, dir);
    }
    return FLO_IO;
}

static int check_raft(const char *dir, char *why, size_t size)
{
    char path[DIRFILE_PATH_BYTES], file[DIRFILE_PATH_BYTES];
    const struct dirent *e;
    int rc = FLO_OK;
    DIR *d;

    dirfile_path(dir, "raft", path);
    d = opendir(path);
    while (d != NULL && rc == FLO_OK && (e = readdir(d)) != NULL) {
        if (strcmp(e->d_name, "..") != 0) {
            snprintf(file, sizeof file, "raft/%s", e->d_name);
            rc = check(dir, file, why, size);
        }
    }
    if (d != NULL) {
        closedir(d);
    }
    return rc;
}

int usable_check(const char *dir, char *why, size_t size)
{
    static const char *const files[] = {"flotilla.lock", "flotilla.id", "peers", "raft"};
    int rc = FLO_OK;

    for (size_t i = 0; i < sizeof files / sizeof files[0] && rc == FLO_OK; i++) {
        rc = check(dir, files[i], why, size);
    }
    return rc == FLO_OK ? check_raft(dir, why, size) : rc;
}
