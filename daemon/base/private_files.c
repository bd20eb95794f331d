/* See private_files.h. */
#include "daemon/base/private_files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <string.h>
#include <sys/stat.h>

#include "lib/base/db_name.h"
#include "lib/format/parcel.h"
#include "lib/worker/log.h"

#define OPEN_BITS (S_IRWXG | S_IRWXO)

static bool is_private(const char *name, const struct stat *st)
{
    if (S_ISDIR(st->st_mode)) {
        return strcmp(name, "raft") == 0 || (fnmatch("raft.*", name, 0) == 0 && db_node_file(name)) ||
               strcmp(name, PARCEL_DIRECTORY) == 0;
    }
    /* A database's own name may have ".db.kept-" in it, too. */
    return S_ISREG(st->st_mode) && fnmatch("*.db.kept-*", name, 0) == 0 &&
           fnmatch("*.db.kept-*.db*", name, 0) != 0;
}

void private_files_close(const char *dir)
{
    DIR *d = opendir(dir);
    const struct dirent *e;
    struct stat st;

    while (d != NULL && (e = readdir(d)) != NULL) {
        if (fstatat(dirfd(d), e->d_name, &st, 0) == 0 && (st.st_mode & OPEN_BITS) != 0 &&
            is_private(e->d_name, &st) &&
            fchmodat(dirfd(d), e->d_name, st.st_mode & 07777 & ~(mode_t)OPEN_BITS, 0) != 0) {
            log_warn("file_not_closed", "file=%s reason=%s hint=\"users other than the owner can "
                     "read it: run chmod go= on it\"", log_quote(e->d_name),
                     log_quote(strerror(errno)));
        }
    }
    if (d != NULL) {
        closedir(d);
    }
}
