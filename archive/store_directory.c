/* An archive in a directory; see store.h. A file is written under another name, synced, and
 * renamed. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "archive/store.h"
#include "core/error.h"
#include "core/write_throttle.h"
#include "history/io.h"

#define PART ".part-"
#define PART_ABANDONED_S 3600
#define PIECE_BYTES (256u << 10)

static const char *folder_of(const struct store *s, const struct store_key *key,
                             char out[STORE_PATH_BYTES])
{
    if (key->line == NULL) {
        snprintf(out, STORE_PATH_BYTES, "%s", s->url.path);
    } else if (key->level == LEVEL_NONE) {
        snprintf(out, STORE_PATH_BYTES, "%s/%s", s->url.path, key->line);
    } else {
        snprintf(out, STORE_PATH_BYTES, "%s/%s/ltx/%d", s->url.path, key->line, key->level);
    }
    return out;
}

static const char *describe(const struct store *s, const struct store_key *key,
                            char out[STORE_PATH_BYTES])
{
    size_t n = strlen(folder_of(s, key, out));

    snprintf(out + n, STORE_PATH_BYTES - n, "/%s", key->name);
    return out;
}

/* ---- Reading ------------------------------------------------------------------------------- */

static int list_folder(struct store *s, DIR *d, const struct store_key *key, store_found *found,
                       void *data)
{
    const struct dirent *e;
    int rc = FLO_OK;

    while (rc == FLO_OK && (errno = 0, e = readdir(d)) != NULL) {
        bool is_part = key->line != NULL && strncmp(e->d_name, PART, strlen(PART)) == 0;
        struct stat st;

        if ((!is_part && strcmp(e->d_name, key->name) <= 0) ||
            fstatat(dirfd(d), e->d_name, &st, 0) != 0) {
            continue;
        }
        if (is_part && s->is_writer && st.st_ctime < time(NULL) - PART_ABANDONED_S) {
            (void)unlinkat(dirfd(d), e->d_name, 0); /* it does no harm */
        } else if (!is_part && (key->line == NULL ? S_ISDIR(st.st_mode) : S_ISREG(st.st_mode))) {
            rc = found(data, e->d_name, (uint64_t)st.st_size);
        }
    }
    return rc == FLO_OK && errno != 0 ? fail_at(s->why, s->url.path) : rc;
}

/* The folder above the archive is never made: it may be a disk that is not mounted. */
static int list(struct store *s, const struct store_key *key, store_found *found, void *data)
{
    char path[STORE_PATH_BYTES];
    DIR *d;
    int rc;

    if (s->is_writer && key->line == NULL && mkdir(s->url.path, 0700) != 0 && errno != EEXIST) {
        return fail_at(s->why, s->url.path);
    }
    d = opendir(folder_of(s, key, path));
    if (d == NULL) {
        bool is_empty = errno == ENOENT && key->line != NULL && access(s->url.path, F_OK) == 0;

        return is_empty ? FLO_OK : fail_at(s->why, path);
    }
    rc = list_folder(s, d, key, found, data);
    closedir(d);
    return rc;
}

static int get(struct store *s, const struct store_key *key, int *out)
{
    char path[STORE_PATH_BYTES];
    int fd = open(describe(s, key, path), O_RDONLY | O_NONBLOCK | O_CLOEXEC);

    if (fd < 0) {
        return errno == ENOENT ? fail_with(s->why, FLO_NOTFOUND, "%s is missing", path)
                               : fail_at(s->why, path);
    }
    *out = fd;
    return FLO_OK;
}

static int peek(struct store *s, const struct store_key *key, void *bytes, size_t *n)
{
    char path[STORE_PATH_BYTES];
    int fd, rc = get(s, key, &fd);
    ssize_t got;

    if (rc != FLO_OK) {
        return rc;
    }
    got = read(fd, bytes, *n);
    rc = got < 0 ? fail_at(s->why, describe(s, key, path)) : FLO_OK;
    *n = got > 0 ? (size_t)got : 0;
    close(fd);
    return rc;
}

/* ---- Writing ------------------------------------------------------------------------------- */

/* Those below the archive's own, each on the disk before the next. */
static int make_folders(const struct store *s, char *path)
{
    char above[STORE_PATH_BYTES];
    size_t n = strlen(s->url.path);
    int rc = FLO_OK;

    while (rc == FLO_OK && path[n] != '\0') {
        char next;

        snprintf(above, sizeof above, "%.*s", (int)n, path);
        n += 1 + strcspn(path + n + 1, "/");
        next = path[n];
        path[n] = '\0';
        rc = mkdir(path, 0700) == 0 ? sync_path(above) : errno == EEXIST ? FLO_OK : FLO_IO;
        path[n] = next;
    }
    return rc;
}

static int copy(int from, int to, const char *path)
{
    uint8_t *piece = malloc(PIECE_BYTES);
    struct throttle throttle = {0};
    int rc = piece != NULL ? FLO_OK : FLO_NOMEM;
    ssize_t n = 1;

    throttle_begin(&throttle, path, to);
    for (uint64_t at = 0; rc == FLO_OK && n > 0; at += (uint64_t)n) {
        n = pread(from, piece, PIECE_BYTES, (off_t)at);
        rc = n >= 0 ? write_at(to, piece, (size_t)n, at) : FLO_IO;
        rc = rc == FLO_OK ? throttle_wrote(&throttle, at, (uint64_t)n) : rc;
    }
    throttle_end(&throttle);
    free(piece);
    return rc;
}

static int put(struct store *s, const struct store_key *key, int from, int64_t time_us)
{
    struct timespec t = {.tv_sec = time_us / SECOND_US, .tv_nsec = time_us % SECOND_US * 1000};
    char folder[STORE_PATH_BYTES], part[STORE_PATH_BYTES + 16], path[STORE_PATH_BYTES];
    int fd, rc = FLO_OK;

    folder_of(s, key, folder);
    snprintf(part, sizeof part, "%s/" PART "XXXXXX", folder);
    fd = make_folders(s, folder) == FLO_OK ? mkostemp(part, O_CLOEXEC) : -1;
    if (fd < 0) {
        return fail_at(s->why, folder);
    }
    describe(s, key, path);
    if (copy(from, fd, part) != FLO_OK || futimens(fd, (struct timespec[]){t, t}) != 0 ||
        fsync(fd) != 0 || rename(part, path) != 0 || sync_path(folder) != FLO_OK) {
        rc = fail_at(s->why, path);
        (void)unlink(part);
    }
    close(fd);
    return rc;
}

/* Folders go with their last file. */
static int remove_file(struct store *s, const struct store_key *key)
{
    char path[STORE_PATH_BYTES];

    if (unlink(describe(s, key, path)) != 0 && errno != ENOENT) {
        return fail_at(s->why, path);
    }
    while (strlen(dirname(path)) > strlen(s->url.path) && rmdir(path) == 0) {
    }
    return FLO_OK;
}

static void close_nothing(struct store *s)
{
    (void)s;
}

const struct store_methods store_directory = {list,        peek,     get,          put,
                                              remove_file, describe, close_nothing};
