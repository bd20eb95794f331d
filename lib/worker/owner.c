/* See owner.h.
 *
 * The process stays root's: only for files it takes the owner's place (setfsuid(2)), so that it
 * still binds any port. */
#include "lib/worker/owner.h"

#include <dirent.h>
#include <sys/fsuid.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/dirfile.h"
#include "lib/worker/log.h"

static uid_t followed; /* the owner whose uid is used for files; 0: none */

static void give_all(const char *path, const struct stat *to)
{
    DIR *d = opendir(path);
    const struct dirent *e;

    while (d != NULL && (e = readdir(d)) != NULL) {
        if (e->d_name[0] != '.' && !dirfile_give_to_owner(dirfd(d), e->d_name, to)) {
            log_warn("owner_not_changed", "file=%s hint=\"it belongs to root: chown it\"",
                     log_quote(e->d_name));
        }
    }
    if (d != NULL) {
        closedir(d);
    }
}

void owner_follow(const char *dir)
{
    char raft[DIRFILE_PATH_BYTES];
    struct stat st;

    if (geteuid() != 0 || stat(dir, &st) != 0 || st.st_uid == 0) {
        return;
    }
    dirfile_path(dir, "raft", raft);
    give_all(dir, &st);
    give_all(raft, &st);
    setfsgid(st.st_gid);
    setfsuid(st.st_uid);
    followed = st.st_uid;
}

uid_t owner_uid(void)
{
    return followed != 0 ? followed : geteuid();
}
