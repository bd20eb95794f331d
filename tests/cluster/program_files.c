/* What programs do with their databases' files, in each of the ways that they do it. */
#include "tests/cluster/program_files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static int close_after(int rc, int fd)
{
    int error = errno;

    close(fd);
    errno = error;
    return rc;
}

/* With O_TRUNC as cp does; without, it truncates the descriptor, as Node does. */
static int copy(const char *from, const char *to, int flags)
{
    int in = open(from, O_RDONLY), out = in >= 0 ? open(to, O_CREAT | flags, 0644) : -1;
    int rc = out >= 0 && ((flags & O_TRUNC) != 0 || ftruncate(out, 0) == 0) ? 0 : -1;
    char piece[8192];

    for (ssize_t n; rc == 0 && (n = read(in, piece, sizeof piece)) != 0;) {
        rc = n > 0 && write(out, piece, (size_t)n) == n ? 0 : -1;
    }
    return close_after(close_after(rc, out), in);
}

static int truncate_open_file(const char *path, off_t length, int flags)
{
    int fd = open(path, flags);

    return fd >= 0 ? close_after(ftruncate(fd, length), fd) : -1;
}

static int put_text(const char *path, const char *mode)
{
    FILE *f = fopen(path, mode);
    int rc = f != NULL && fputs("no database", f) >= 0 ? 0 : -1;

    return f != NULL && fclose(f) == 0 ? rc : -1;
}

/* As Python's shutil.rmtree(): it lists first, and a file that is missing is an error. */
static int remove_tree(int parent, const char *name)
{
    struct dirent **entries = NULL;
    int n = scandirat(parent, name, &entries, NULL, alphasort), rc = n >= 0 ? 0 : -1;
    int dir = openat(parent, name, O_RDONLY | O_DIRECTORY);

    for (int i = 0; i < n; i++) {
        const struct dirent *e = entries[i];

        if (rc == 0 && e->d_name[0] != '.') {
            rc = e->d_type == DT_DIR ? remove_tree(dir, e->d_name) : unlinkat(dir, e->d_name, 0);
        }
        free(entries[i]);
    }
    free(entries);
    return close_after(rc == 0 ? unlinkat(parent, name, AT_REMOVEDIR) : rc, dir);
}

#define VERB(name, call)           \
    if (strcmp(verb, name) == 0) { \
        return call;               \
    }

static int apply(const char *verb, const char *a, const char *b)
{
    off_t length = strtol(b, NULL, 10);

    VERB("unlink", unlink(a))
    VERB("remove", remove(a))
    VERB("rmtree", remove_tree(AT_FDCWD, a))
    VERB("mkdir", mkdir(a, 0755))
    VERB("chdir", chdir(a))
    VERB("rename", rename(a, b))
    VERB("noreplace", renameat2(AT_FDCWD, a, AT_FDCWD, b, RENAME_NOREPLACE))
    VERB("exchange", renameat2(AT_FDCWD, a, AT_FDCWD, b, RENAME_EXCHANGE))
    VERB("link", link(a, b))
    VERB("copy", copy(a, b, O_WRONLY | O_TRUNC))
    VERB("copy-ftruncate", copy(a, b, O_WRONLY))
    VERB("copy-rdwr", copy(a, b, O_RDWR | O_TRUNC))
    VERB("truncate", truncate(a, length))
    VERB("ftruncate", truncate_open_file(a, length, O_RDWR))
    VERB("ftruncate-readonly", truncate_open_file(a, length, O_RDONLY))
    VERB("fopen", put_text(a, b))
    abort();
}

int do_file(char *text)
{
    const char *verb = strsep(&text, "|"), *a = strsep(&text, "|");

    printf("%d\n", apply(verb, a, text != NULL ? text : "") == 0 ? 0 : errno);
    return 0;
}
