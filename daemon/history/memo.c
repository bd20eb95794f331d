/* See memo.h. */
#include "daemon/history/memo.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/history/io.h"

struct memo_file
{
    struct memo memo;
    uint64_t hash;
};

static int open_memo(const char *dir, int flags)
{
    char path[DIRFILE_PATH_BYTES];

    dirfile_path(dir, HISTORY_DIRECTORY "/memo", path);
    return open(path, flags | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);
}

void memo_read(struct memo *m, const char *dir, uint64_t identity)
{
    struct memo_file f;
    int fd = open_memo(dir, O_RDONLY);

    *m = (struct memo){.identity = identity};
    if (fd < 0) {
        return;
    }
    if (read_at(fd, &f, sizeof f, 0) == FLO_OK && f.hash == XXH3_64bits(&f.memo, sizeof f.memo) &&
        f.memo.identity == identity) {
        *m = f.memo;
    }
    close(fd);
}

/* In place and without a sync: it fits a sector, and an older memo only keeps backups longer. */
int memo_write(const struct memo *m, const char *dir)
{
    struct memo_file f = {*m, XXH3_64bits(m, sizeof *m)};
    int fd = open_memo(dir, O_WRONLY | O_CREAT), rc;

    if (fd < 0) {
        return flo_file_error(errno);
    }
    rc = write_at(fd, &f, sizeof f, 0);
    close(fd);
    return rc;
}
