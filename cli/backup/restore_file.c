/* flotilla restore --from URL --to FILE: a moment becomes a plain SQLite file, whole or not at all. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/backup/backup_copy.h"
#include "cli/base/files.h"
#include "cli/backup/restore.h"
#include "lib/base/error.h"

static bool has_same_bytes(const char *path, const struct draft *d)
{
    uint64_t size = (uint64_t)d->n_pages * d->page_size;
    int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    uint8_t *ours = d->pages, *theirs = d->pages + d->page_size;
    bool same = fd >= 0 && lseek(fd, 0, SEEK_END) == (off_t)size;

    for (uint64_t at = 0; same && at < size; at += d->page_size) {
        same = read_at(d->fd, ours, d->page_size, at) == FLO_OK &&
               read_at(fd, theirs, d->page_size, at) == FLO_OK &&
               memcmp(ours, theirs, d->page_size) == 0;
    }
    if (fd >= 0) {
        close(fd);
    }
    return same;
}

/* SQLite would apply an old WAL or journal to the new file. */
static bool is_free(const char *path, const struct draft *d, bool replaces)
{
    static const char *const suffixes[] = {"-wal", "-journal", "-pos"};
    struct stat st;

    for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++) {
        char *beside = format("%s%s", path, suffixes[i]);
        bool is_there = lstat(beside, &st) == 0;

        free(beside);
        if (is_there) {
            complain("%s has a %s file, so it may be in use: choose another name", path, suffixes[i]);
            return false;
        }
    }
    if (lstat(path, &st) != 0 || (S_ISREG(st.st_mode) && (replaces || has_same_bytes(path, d)))) {
        return true;
    }
    complain(S_ISREG(st.st_mode) ? "%s already exists, with other content: --yes replaces it"
                                 : "%s already exists, and is not a file: choose another name",
             path);
    return false;
}

static bool write_file(const char *path, struct draft *d)
{
    char *partial = format("%s.partial-%d-new", path, (int)getpid());
    bool ok = name_temporary(d->fd, partial) == FLO_OK && sync_path(partial) == FLO_OK &&
              rename(partial, path) == 0 && sync_name(path) == FLO_OK;

    if (!ok) {
        complain("%s: %s", path, strerror(errno));
        (void)unlink(partial);
    }
    free(partial);
    return ok;
}

int restore_to_file(struct restore_to *to, const char *db, struct draft *d)
{
    const struct args *a = to->args;
    bool is_one = a->words[0] != NULL;
    char *path = is_one ? format("%s", a->to) : format("%s/%s%s", a->to, db_label(db), db_ending(db));
    char *what = restore_describe(db_label(db), &d->at);
    bool ok = backup_copy_check_place(path) && backup_copy_check_own(to->written, path, db_label(db)) &&
              (is_one || file_make_folders(path, strlen(a->to), 0700, true, "")) &&
              is_free(path, d, a->yes) && write_file(path, d);

    if (ok) {
        backup_copy_note(to->written, path, db_label(db));
        json_array_append_new(
            to->results,
            must(json_pack("{s:s, s:o?, s:I, s:o}", "database", db_label(db), "file",
                           json_string(path), "size_bytes", (json_int_t)d->n_pages * d->page_size,
                           "restored", restore_moment_json(&d->at))));
    }
    if (ok && !a->json) {
        say(stdout, "Wrote %s to %s.\n", what, path);
    }
    free(what);
    free(path);
    return ok ? CLI_OK : CLI_REFUSED;
}
