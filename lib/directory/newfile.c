/* Is a database file that others made finished? See newfile.h. */
#include "lib/directory/newfile.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/buf.h"
#include "lib/base/clock.h"
#include "lib/base/db_name.h"
#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/base/position.h"
#include "lib/format/posfile.h"
#include "lib/base/statx.h"
#include "lib/format/wal.h"

#define PATH_BYTES DB_PATH_BYTES
#define HEAD_BYTES 100
#define SHM_LIVE_BYTE 128 /* whoever has the WAL open holds it: UNIX_SHM_DMS */

const char newfile_cut_short[] = "incomplete: cut short, or its copy has stalled";

struct look
{
    char path[PATH_BYTES];
    uint8_t head[HEAD_BYTES];
    int64_t bytes, wal_bytes, journal_bytes;
    int64_t quiet_ms, age_ms; /* since the last change, and since it was made */
    bool hole;
};

static void other(const struct look *l, const char *suffix, char out[PATH_BYTES + 8])
{
    snprintf(out, PATH_BYTES + 8, "%s%s", l->path, suffix);
}

static int64_t ms_since(int64_t s, int64_t ns)
{
    int64_t ms = wall_ms() - (s * 1000 + ns / 1000000);

    return ms >= 0 ? ms : INT64_MAX; /* the clock was set back */
}

/* The last change of all that belongs to it. */
static void read_times(struct look *l)
{
    static const char *const suffix[] = {"", "-journal", "-wal"};
    struct statx made;

    l->quiet_ms = INT64_MAX;
    for (unsigned i = 0; i < 3; i++) {
        char path[PATH_BYTES + 8];
        struct stat st;
        int64_t ms;

        other(l, suffix[i], path);
        if (stat(path, &st) != 0) {
            continue;
        }
        if (i == 2) {
            st.st_ctim = st.st_mtim; /* SQLite, as root, changes the ctime by opening it */
        }
        ms = ms_since(st.st_ctim.tv_sec, st.st_ctim.tv_nsec);
        l->quiet_ms = ms < l->quiet_ms ? ms : l->quiet_ms;
        l->journal_bytes += i == 1 ? st.st_size : 0;
        l->wal_bytes = i == 2 ? st.st_size : 0;
    }
    if (statx(AT_FDCWD, l->path, 0, STATX_BTIME, &made) == 0 &&
        (made.stx_mask & STATX_BTIME) != 0) {
        l->age_ms = ms_since(made.stx_btime.tv_sec, made.stx_btime.tv_nsec);
    }
}

static int read_file(struct look *l)
{
    int fd = open(l->path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    struct stat st;
    int rc = FLO_IO;

    if (fd < 0) {
        return errno == ENOENT ? FLO_NOTFOUND : FLO_IO;
    }
    if (fstat(fd, &st) == 0 && pread(fd, l->head, sizeof l->head, 0) >= 0) {
        l->bytes = st.st_size;
        l->hole = lseek(fd, 0, SEEK_HOLE) < st.st_size;
        rc = st.st_size > 0 ? FLO_OK : FLO_NOTFOUND;
    }
    close(fd);
    return rc;
}

static uint32_t page_size_of(const struct look *l)
{
    uint32_t page_size = load_u16_be(l->head + 16);

    return page_size == 1 ? 65536 : page_size;
}

/* Its first page says how many there are, if a program of this century wrote it. Otherwise 0. */
static int64_t bytes_named(const struct look *l)
{
    bool is_valid = memcmp(l->head + 24, l->head + 92, 4) == 0;

    return is_valid ? (int64_t)load_u32_be(l->head + 28) * page_size_of(l) : 0;
}

static bool is_database(const struct look *l)
{
    return memcmp(l->head, "SQLite format 3", 16) == 0 && page_size_valid(page_size_of(l));
}

/* The WAL may have the pages that the file lacks, but no more than fit into it. */
static bool is_short(const struct look *l)
{
    return l->bytes < page_size_of(l) || l->bytes + l->wal_bytes < bytes_named(l);
}

static bool wal_ends_in_a_frame(const struct look *l)
{
    return l->wal_bytes != 0 && l->wal_bytes % (WAL_FRAME_HEADER + page_size_of(l)) != WAL_HEADER_BYTES;
}

/* True unless something suggests that more is to come. SQLite may write page 1 of a new database
 * last, and has a journal meanwhile. */
static bool looks_final(const struct look *l)
{
    if (!is_database(l)) {
        return !l->hole && l->journal_bytes == 0;
    }
    return bytes_named(l) != 0 && l->bytes >= bytes_named(l) && !wal_ends_in_a_frame(l);
}

/* A WAL that is being copied is nobody's who has it open as a database. */
static bool sqlite_is_at_work(const struct look *l)
{
    struct flock lock = {.l_type = F_WRLCK,
                         .l_whence = SEEK_SET,
                         .l_start = SHM_LIVE_BYTE,
                         .l_len = 1};
    char path[PATH_BYTES + 8];
    int fd, rc;

    if (l->wal_bytes == 0) {
        return true;
    }
    other(l, "-shm", path);
    fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    rc = fcntl(fd, F_GETLK, &lock);
    close(fd);
    return rc == 0 && lock.l_type != F_UNLCK;
}

bool newfile_is_database(const char *path)
{
    struct look l = {0};

    snprintf(l.path, sizeof l.path, "%s", path);
    return read_file(&l) == FLO_OK && is_database(&l);
}

int newfile_look(const char *dir, const char *name, bool is_wanted, const char **why)
{
    enum posfile_subject known;
    char pos[PATH_BYTES + 8];
    struct look l = {0};
    int64_t quiet_ms;
    bool is_hollow;
    int rc;

    db_path(l.path, dir, name, "");
    other(&l, "-pos", pos);
    known = posfile_look(pos);
    /* After a power loss, a young replica may have holes and no position. */
    if (known == POSFILE_CLUSTER || posfile_predates_boot(pos, db_inode(l.path, ""))) {
        return FLO_OK;
    }
    rc = read_file(&l);
    if (rc != FLO_OK) {
        *why = "cannot be read by flotillad";
        return rc == FLO_NOTFOUND ? FLO_OK : rc;
    }
    read_times(&l);
    if (is_database(&l) && is_short(&l) && l.quiet_ms >= NEWFILE_QUIET_MS) {
        *why = newfile_cut_short;
        return FLO_BUSY;
    }
    is_hollow = l.hole || (wal_ends_in_a_frame(&l) && !sqlite_is_at_work(&l));
    if (is_database(&l) && (is_short(&l) || (is_hollow && l.quiet_ms < NEWFILE_HOLLOW_MS))) {
        *why = "incomplete: is it being copied?";
        return FLO_BUSY;
    }
    quiet_ms = is_wanted && looks_final(&l) ? NEWFILE_WANTED_MS : NEWFILE_QUIET_MS;
    if (known != POSFILE_CONTENT && l.quiet_ms < quiet_ms &&
        (l.age_ms < NEWFILE_PATIENCE_MS || !sqlite_is_at_work(&l))) {
        *why = "being written";
        return FLO_BUSY;
    }
    *why = "not an SQLite database";
    return is_database(&l) ? FLO_OK : FLO_CORRUPT;
}
