/* The search for local files; see local_files.h. */
#include "lib/directory/local_files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <linux/close_range.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/db_name.h"
#include "lib/directory/nodefile.h"
#include "lib/base/statx.h"

#define DEPTH_MAX 32
#define LOOSE_FILES_MAX 12    /* of one folder are listed one by one */
#define FOLDER_ENTRIES_MAX 24 /* of the list may come from one folder */
#define TEMPORARY_US 2000000
#define SQLITE_HEADER "SQLite format 3"
#define SQLITE_BLOCK 512 /* the size of a database is a multiple of it */

struct walk
{
    struct local_search *search;
    char path[PATH_MAX]; /* of the current file; that of a folder ends in a slash */
    const char *name;    /* the part of path below the node's directory */
};

struct folder
{
    int fd;
    unsigned depth;
    bool takes_all;           /* search->choose need not be asked */
    bool has_database;        /* at any depth */
    struct local_files loose; /* the files directly in it */
    struct local_files list;
};

/* ---- Lists --------------------------------------------------------------------------------- */

static void add_to_sum(struct local_entry *sum, const struct local_entry *e)
{
    sum->n_files += e->n_files;
    sum->bytes += e->bytes;
    sum->is_partial |= e->is_partial;
}

/* A full list keeps the first names, so that it does not depend on the order of readdir(). */
void local_files_add(struct local_files *list, const struct local_entry *entry)
{
    unsigned at = list->n;

    while (at > 0 && strcmp(entry->name, list->entries[at - 1].name) < 0) {
        at--;
    }
    if (at == LOCAL_FILES_MAX) {
        add_to_sum(&list->omitted, entry);
        return;
    }
    if (list->n == LOCAL_FILES_MAX) {
        add_to_sum(&list->omitted, &list->entries[--list->n]);
    }
    memmove(&list->entries[at + 1], &list->entries[at], (list->n++ - at) * sizeof *entry);
    list->entries[at] = *entry;
}

static void add_all(struct local_files *list, const struct local_files *more)
{
    for (unsigned i = 0; i < more->n; i++) {
        local_files_add(list, &more->entries[i]);
    }
    add_to_sum(&list->omitted, &more->omitted);
}

static struct local_entry entry_named(const char *name, const char *ending)
{
    struct local_entry e = {0};

    strncat(e.name, name, LOCAL_NAME_MAX);
    strncat(e.name, ending, LOCAL_NAME_MAX - strlen(e.name));
    return e;
}

static void sum_up(struct local_files *list, const char *folder, const char *ending)
{
    struct local_entry sum = entry_named(folder, ending);

    for (unsigned i = 0; i < list->n; i++) {
        add_to_sum(&sum, &list->entries[i]);
    }
    add_to_sum(&sum, &list->omitted);
    list->omitted = (struct local_entry){0};
    list->entries[0] = sum;
    list->n = 1;
}

static bool covers(const char *listed, const char *name)
{
    const char *slash = strrchr(listed, '/'), *last = slash != NULL ? slash + 1 : listed;
    size_t n = (size_t)(last - listed);

    if (strncmp(listed, name, n) != 0) {
        return false;
    }
    if (strcmp(last, "*") == 0) {
        return strchr(name + n, '/') == NULL;
    }
    return last[0] == '\0' || strncmp(listed, name, LOCAL_NAME_MAX) == 0;
}

bool local_files_cover(const struct local_files *list, const char *name)
{
    for (unsigned i = 0; i < list->n; i++) {
        if (covers(list->entries[i].name, name)) {
            return true;
        }
    }
    return false;
}

/* ---- What a file is ------------------------------------------------------------------------ */

static bool look_at(const struct folder *f, const char *file, unsigned mask, struct statx *x)
{
    return statx(f->fd, file, AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT | AT_STATX_DONT_SYNC, mask, x) == 0;
}

/* Is there a file named like the first n bytes of this one, and the ending? Its times are not asked
 * for, because Linux would then update the inode at the next commit. */
static bool exists(const struct folder *f, const char *file, size_t n, const char *ending)
{
    char name[NAME_MAX + sizeof "-fence"];
    struct statx x;

    snprintf(name, sizeof name, "%.*s%s", (int)n, file, ending);
    return look_at(f, name, STATX_TYPE, &x);
}

static bool is_replica(const struct folder *f, const char *file, size_t n)
{
    return exists(f, file, n, "-pos") && exists(f, file, n, "-fence");
}

/* Finds the databases that are not adopted, which status lists with the reason. */
static bool has_header(const struct walk *w, const struct folder *f, const char *file)
{
    char header[sizeof SQLITE_HEADER];
    struct statx x;
    ssize_t n;
    int fd;

    if (!w->search->may_open || !look_at(f, file, STATX_TYPE | STATX_SIZE, &x) ||
        !S_ISREG(x.stx_mode) || x.stx_size % SQLITE_BLOCK != 0) {
        return false;
    }
    fd = openat(f->fd, file, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    n = pread(fd, header, sizeof header, 0);
    close(fd);
    return n == sizeof header && memcmp(header, SQLITE_HEADER, sizeof header) == 0;
}

/* The ending alone does not tell: "secret-key" is a program's own file. */
static bool belongs_to_database(const struct walk *w, const struct folder *f, const char *file)
{
    char stem[NAME_MAX + 1];

    snprintf(stem, sizeof stem, "%s", file);
    for (size_t n = db_side_file(stem); n > 0; n = db_side_file(stem)) {
        stem[n] = '\0';
    }
    return db_kept_file(stem) || is_replica(f, stem, strlen(stem)) || has_header(w, f, stem) ||
           (db_side_file(file) > 0 && has_header(w, f, file));
}

static bool is_own(const struct folder *f, const char *file)
{
    if (fnmatch(".flotilla-??????", file, 0) == 0) { /* cli/run/agent_move.c */
        return true;
    }
    return f->depth == 0 && (db_node_file(file) || fnmatch("flotillad.*", file, 0) == 0 ||
                             strcmp(file, "lost+found") == 0);
}

static bool may_be_temporary(const struct walk *w, const struct statx *x)
{
    struct statx_timestamp made = (x->stx_mask & STATX_BTIME) != 0 ? x->stx_btime : x->stx_ctime;
    int64_t age_us = wall_us() - (made.tv_sec * 1000000 + made.tv_nsec / 1000);

    return w->search->known != NULL && llabs(age_us) < TEMPORARY_US &&
           !local_files_cover(w->search->known, w->name);
}

/* ---- Folders ------------------------------------------------------------------------------- */

static bool read_folder(struct walk *w, struct folder *f);

static void visit_file(const struct walk *w, struct folder *f, const char *file)
{
    struct statx x;

    if (belongs_to_database(w, f, file)) {
        f->has_database = true;
    } else if (look_at(f, file, STATX_TYPE | STATX_SIZE | STATX_BTIME | STATX_CTIME, &x) &&
               S_ISREG(x.stx_mode) && x.stx_size > 0 && !may_be_temporary(w, &x)) {
        struct local_entry e = entry_named(w->name, "");

        e.n_files = 1;
        e.bytes = x.stx_size;
        local_files_add(&f->loose, &e);
    }
}

/* Its owner may replace a folder by a link meanwhile, so each is opened from the one above it. */
static void visit_folder(struct walk *w, struct folder *above, const char *name, bool takes_all)
{
    struct folder *f = above->depth < DEPTH_MAX ? calloc(1, sizeof *f) : NULL;

    if (f != NULL) {
        f->depth = above->depth + 1;
        f->takes_all = takes_all;
        f->fd = openat(above->fd, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    }
    if (f != NULL && read_folder(w, f)) {
        if (f->list.n > (f->has_database ? FOLDER_ENTRIES_MAX : 1) ||
            (!f->has_database && f->list.entries[0].n_files > 1)) {
            sum_up(&f->list, w->name, "");
        }
        add_all(&above->list, &f->list);
        above->has_database |= f->has_database;
    } else if (f == NULL || (errno != ENOENT && errno != ENOTDIR)) {
        struct local_entry e = entry_named(w->name, "");

        e.is_partial = true;
        local_files_add(&above->list, &e);
    }
    free(f);
}

static void visit(struct walk *w, struct folder *f, const struct dirent *e)
{
    size_t n = strlen(w->path);
    enum local_choice choice;
    struct statx x;
    char *end;

    if (strcmp(e->d_name, ".") == 0 || strcmp(e->d_name, "..") == 0 || is_own(f, e->d_name) ||
        n + strlen(e->d_name) + sizeof "/" > sizeof w->path) {
        return;
    }
    end = stpcpy(w->path + n, e->d_name);
    choice = f->takes_all ? LOCAL_TAKE : w->search->choose(w->path);
    if (choice != LOCAL_SKIP) {
        if (e->d_type == DT_REG || !look_at(f, e->d_name, STATX_TYPE, &x) || !S_ISDIR(x.stx_mode)) {
            visit_file(w, f, e->d_name);
        } else if ((x.stx_attributes & STATX_ATTR_MOUNT_ROOT) == 0) {
            stpcpy(end, "/");
            visit_folder(w, f, e->d_name, choice == LOCAL_TAKE);
        }
    }
    w->path[n] = '\0';
}

/* Fills f->list, and closes f->fd. False, with errno: the folder cannot be read. */
static bool read_folder(struct walk *w, struct folder *f)
{
    DIR *names;
    bool is_other_node;

    if (f->fd < 0) {
        return false;
    }
    names = fdopendir(f->fd);
    if (names == NULL) {
        close(f->fd);
        return false;
    }
    is_other_node = f->depth > 0 && exists(f, "", 0, IDENTITY_FILE);
    for (const struct dirent *e; !is_other_node && (e = readdir(names)) != NULL;) {
        w->search->n_visited++;
        visit(w, f, e);
    }
    closedir(names);
    if (f->loose.n > LOOSE_FILES_MAX) {
        sum_up(&f->loose, w->name, "*");
    }
    add_all(&f->list, &f->loose);
    return true;
}

bool local_files_find(struct local_search *search, struct local_files *out)
{
    struct folder top = {.takes_all = search->choose == NULL};
    struct walk w = {.search = search};

    snprintf(w.path, sizeof w.path, "%s/", search->dir);
    w.name = w.path + strlen(w.path);
    top.fd = open(w.path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (!read_folder(&w, &top)) {
        return false;
    }
    *out = top.list;
    return true;
}

bool local_files_isolate_thread(void)
{
    return syscall(SYS_close_range, STDERR_FILENO + 1, ~0u, CLOSE_RANGE_UNSHARE) == 0 &&
           syscall(SYS_close_range, STDIN_FILENO, STDOUT_FILENO, 0) == 0;
}
