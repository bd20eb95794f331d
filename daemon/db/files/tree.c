/* What is below a node's directory; see tree.h. Paths are relative to it, and "" is itself. */
#include "daemon/db/files/tree.h"

#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/base/clock.h"
#include "lib/base/db_name.h"
#include "lib/directory/db_place.h"
#include "lib/directory/newfile.h"
#include "lib/directory/nodefile.h"
#include "lib/format/posfile.h"
#include "lib/replica/replica.h"
#include "lib/replica/replica_xattr.h"
#include "lib/worker/log.h"

#define SMALL_ENTRIES 128
#define ENTRY_PAUSE_US 20000       /* between two whole looks, for each entry */
#define ENTRY_PAUSE_BLIND_US 200   /* the same, if events may have been missed */
#define PAUSE_MAX_MS 3600000
#define DEPTH_MAX 100              /* no name has more folders */
#define SQLITE_BLOCK 512           /* the size of a database is a multiple of it */
#define EVENTS \
    (IN_CREATE | IN_DELETE | IN_MOVE | IN_CLOSE_WRITE | IN_ATTRIB | IN_ONLYDIR | IN_EXCL_UNLINK)

struct walk
{
    struct tree *tree;
    struct tree_look *out;
    size_t n_entries;
    bool failed; /* something could not be read or remembered */
};

static bool full_path(const struct walk *w, const char *file, const char *suffix, char out[PATH_MAX])
{
    return snprintf(out, PATH_MAX, "%s/%s%s", w->tree->dir, file, suffix) < PATH_MAX;
}

static bool look_at(const struct walk *w, const char *file, const char *suffix, struct stat *st)
{
    char path[PATH_MAX];

    return full_path(w, file, suffix, path) && lstat(path, st) == 0;
}

static bool ends_in_db(const char *file)
{
    return fnmatch("*.db", file, 0) == 0;
}

/* ---- One file ------------------------------------------------------------------------------ */

/* Replaces an earlier sighting of the name: the file may have changed since, and its event is used up. */
static struct sighting *note(struct walk *w, enum sighting_kind kind, const char *name)
{
    struct sighting *s = calloc(1, sizeof *s + strlen(name) + 2), *earlier = NULL;

    if (s != NULL) {
        sprintf(s->text, "%s%s", kind != SEEN_NAME ? "/" : "", name);
        s->name = s->text;
        s->kind = kind;
        earlier = name_list_find(&w->out->seen, s->name);
    }
    if (earlier != NULL) {
        free(s);
        earlier->change = 0; /* the callers set the other fields anew */
        return earlier;
    }
    if (s == NULL || !name_list_add(&w->out->seen, s)) {
        free(s);
        w->failed = true;
        return NULL;
    }
    return s;
}

static void add_change(const struct stat *st, struct sighting *s)
{
    uint64_t parts[5] = {s->change, (uint64_t)st->st_ino, (uint64_t)st->st_size,
                         (uint64_t)st->st_ctim.tv_sec, (uint64_t)st->st_ctim.tv_nsec};

    s->change = XXH3_64bits(parts, sizeof parts);
}

/* SQLite follows it, and keeps the WAL where it leads. If that is below the directory, all is well. */
static const char *link_obstacle(const struct walk *w, const char *file)
{
    char path[PATH_MAX], target[PATH_MAX], home[PATH_MAX];
    struct stat st;
    size_t n;

    if (!full_path(w, file, "", path) || realpath(path, target) == NULL ||
        realpath(w->tree->dir, home) == NULL || stat(target, &st) != 0) {
        return NULL;
    }
    n = strlen(home);
    if (strncmp(target, home, n) == 0 && (target[n] == '/' || target[n] == '\0')) {
        return NULL;
    }
    if (S_ISDIR(st.st_mode)) {
        return "a symbolic link to a folder outside the node's directory";
    }
    return S_ISREG(st.st_mode) && st.st_size > 0 &&
                   (ends_in_db(file) || replica_xattr_has(target) || newfile_is_database(target))
               ? "a symbolic link out of the node's directory"
               : NULL;
}

static bool is_linked_replica(const struct walk *w, const char *file, const struct stat *st)
{
    char path[PATH_MAX];

    return st->st_nlink > 1 && full_path(w, file, "", path) && replica_xattr_has(path);
}

/* st: of the file; all 0 if it is not there. */
static void see_name(struct walk *w, const char *file, const char *name, const struct stat *st)
{
    char pos[PATH_MAX];
    struct stat beside;
    bool has_pos = full_path(w, file, "-pos", pos) && access(pos, F_OK) == 0 &&
                   (db_name_is_plain(name) ? db_has_position_file(w->tree->dir, name) : posfile_is_one(pos));
    bool may_be_one = S_ISREG(st->st_mode) && st->st_size > 0 &&
                      (ends_in_db(file) || st->st_size % SQLITE_BLOCK == 0);
    const char *never = S_ISLNK(st->st_mode) ? link_obstacle(w, file) : NULL;
    struct sighting *s;

    if (!has_pos && !may_be_one && never == NULL && w->out->is_whole) {
        return;
    }
    s = note(w, SEEN_NAME, name);
    if (s == NULL) {
        return;
    }
    s->never = may_be_one && is_linked_replica(w, file, st)
                   ? "a hard link to a database's file" : never;
    s->bytes = may_be_one || never != NULL ? (uint64_t)st->st_size : 0;
    s->stamp = has_pos ? replica_files_stamp(w->tree->dir, name) : 0;
    s->was_cluster = has_pos && posfile_look(pos) == POSFILE_CLUSTER;
    add_change(st, s);
    if (may_be_one && !s->was_cluster && look_at(w, file, "-journal", &beside)) {
        add_change(&beside, s);
    }
    if (may_be_one && !s->was_cluster && look_at(w, file, "-wal", &beside)) {
        beside.st_ctim = beside.st_mtim; /* SQLite, as root, changes the ctime by opening it */
        add_change(&beside, s);
    }
}

static void see_nameless(struct walk *w, const char *file, const char *why, const struct stat *st)
{
    char path[PATH_MAX];
    bool is_kept = db_kept_file(file) && fnmatch("*Z", file, 0) == 0;
    bool is_shown = S_ISREG(st->st_mode) && st->st_size > 0;
    struct sighting *s;

    if (S_ISLNK(st->st_mode)) {
        why = link_obstacle(w, file);
        is_shown = why != NULL;
    } else if (is_shown && !is_kept && !ends_in_db(file)) {
        is_shown = st->st_size % SQLITE_BLOCK == 0 && !db_kept_file(file) &&
                   fnmatch("*-shm", file, 0) != 0 && !is_linked_replica(w, file, st) &&
                   full_path(w, file, "", path) && newfile_is_database(path);
    }
    s = is_shown || !w->out->is_whole ? note(w, is_kept ? SEEN_KEPT : SEEN_REFUSED, file) : NULL;
    if (s != NULL) {
        s->never = why;
        s->has_lost_commits = is_kept && (st->st_mode & KEPT_COMMITS) != 0;
        s->bytes = is_shown ? (uint64_t)st->st_size : 0;
        add_change(st, s);
    }
}

static void see_file(struct walk *w, const char *file)
{
    char name[DB_NAME_MAX + 1];
    const char *why = db_name_of_file(file, name);
    struct stat st = {0};

    (void)look_at(w, file, "", &st);
    if (why == NULL) {
        see_name(w, file, name, &st);
    } else if (!db_node_file(file)) {
        see_nameless(w, file, why, &st);
    }
}

/* A file beside a database stands for the database. In a whole look that has its own turn. */
static void see(struct walk *w, char *file)
{
    size_t n = db_side_file(file);
    struct stat st;
    bool has_file, has_pos;

    if (n == 0) {
        see_file(w, file);
        return;
    }
    file[n] = '\0';
    has_file = look_at(w, file, "", &st) && !S_ISDIR(st.st_mode);
    has_pos = !has_file && look_at(w, file, "-pos", &st);
    if (!w->out->is_whole || has_pos) {
        see_file(w, file);
    }
    file[n] = '-';
    if (!has_file && (!has_pos || strcmp(file + n, "-pos") == 0)) {
        see_file(w, file);
    }
}

/* ---- Folders ------------------------------------------------------------------------------- */

static bool remember(struct tree *t, size_t watch, const char *folder)
{
    if (watch >= t->n_folders) {
        size_t n = 2 * watch + 16;
        char **folders = realloc(t->folders, n * sizeof *folders);

        if (folders == NULL) {
            return false;
        }
        memset(folders + t->n_folders, 0, (n - t->n_folders) * sizeof *folders);
        t->folders = folders;
        t->n_folders = n;
    }
    free(t->folders[watch]);
    t->folders[watch] = strdup(folder);
    return t->folders[watch] != NULL;
}

static void say_blind(void)
{
    static bool has_said;

    if (!has_said) {
        has_said = true;
        log_warn("folders_not_watched", "reason=%s hint=\"new and changed files below the node's "
                 "directory will be noticed late: raise fs.inotify.max_user_watches, and "
                 "max_user_instances\"", log_quote(strerror(errno)));
    }
}

static void watch(struct tree *t, const char *folder, const char *path)
{
    int number = t->inotify >= 0 ? inotify_add_watch(t->inotify, path, EVENTS) : -1;

    if (number < 0 && t->inotify >= 0 && errno == ENOSPC) {
        say_blind();
    }
    if (number < 0 ? errno != ENOENT && errno != EACCES : !remember(t, (size_t)number, folder)) {
        t->has_missed = true;
    }
}

static void see_disowned_log(struct walk *w, const char *folder)
{
    struct sighting *s = fnmatch("raft.disowned-*", folder, FNM_PATHNAME) == 0 && db_node_file(folder) ? note(w, SEEN_LOG, folder) : NULL;
    struct stat st;

    if (s != NULL) {
        s->has_lost_commits = true;
        s->bytes = s->change = look_at(w, folder, "", &st);
    }
}

static bool is_entered(const struct walk *w, const char *folder)
{
    struct stat st;

    return !(strchr(folder, '/') == NULL && db_node_file(folder)) &&
           !look_at(w, folder, "/" IDENTITY_FILE, &st);
}

/* The watch first, so that nothing falls between it and the listing. The folder is not kept open
 * while those below it are read. */
static void walk_folder(struct walk *w, const char *folder, unsigned depth) /* NOLINT: recursion */
{
    char path[PATH_MAX];
    struct dirent **list;
    int n;

    if (depth > DEPTH_MAX || !full_path(w, folder, "", path)) {
        return;
    }
    watch(w->tree, folder, path);
    n = scandir(path, &list, NULL, alphasort);
    if (n < 0) {
        w->failed = w->failed || (errno != ENOENT && errno != EACCES && errno != ENOTDIR);
        return;
    }
    for (int i = 0; i < n; i++) {
        const struct dirent *e = list[i];
        bool fits = snprintf(path, sizeof path, "%s%s%s", folder, folder[0] != '\0' ? "/" : "",
                             e->d_name) < (int)sizeof path;
        struct stat st;

        if (w->tree->stopping) {
            w->failed = true;
        } else if (fits && strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0) {
            w->n_entries++;
            if (e->d_type != DT_DIR &&
                (e->d_type != DT_UNKNOWN || !look_at(w, path, "", &st) || !S_ISDIR(st.st_mode))) {
                see(w, path);
            } else if (is_entered(w, path)) {
                walk_folder(w, path, depth + 1);
            } else {
                see_disowned_log(w, path);
            }
        }
        free(list[i]);
    }
    free(list);
}

/* ---- Events -------------------------------------------------------------------------------- */

static void take_event(struct walk *w, const struct inotify_event *e)
{
    struct tree *t = w->tree;
    char **folder = e->wd >= 0 && (size_t)e->wd < t->n_folders ? &t->folders[e->wd] : NULL;
    char file[PATH_MAX];

    if ((e->mask & IN_Q_OVERFLOW) != 0 || (e->mask & IN_ISDIR && e->mask & IN_MOVED_FROM)) {
        t->has_missed = true; /* nobody tells what was in that folder */
    }
    if (folder != NULL && (e->mask & IN_IGNORED) != 0) {
        free(*folder);
        *folder = NULL;
    }
    if (folder == NULL || *folder == NULL || e->len == 0 || w->out->is_whole ||
        snprintf(file, sizeof file, "%s%s%s", *folder, **folder != '\0' ? "/" : "", e->name) >=
            (int)sizeof file) {
        return;
    }
    if ((e->mask & IN_CLOSE_WRITE) == 0 && !db_node_file(file) &&
        (db_side_file(file) == 0 || fnmatch("*-pos", file, 0) == 0)) {
        w->out->rights_changed = true;
    }
    if ((e->mask & IN_ISDIR) == 0) {
        see(w, file);
    } else if ((e->mask & (IN_CREATE | IN_MOVED_TO | IN_ATTRIB)) != 0 && is_entered(w, file)) {
        walk_folder(w, file, 1);
    } else {
        see_disowned_log(w, file);
    }
}

/* A few times the kernel's queue at most: others may make events faster than they are read. */
static void take_events(struct walk *w)
{
    alignas(struct inotify_event) char bytes[65536];
    ssize_t n;

    for (int i = 0; i < 64 && (n = read(w->tree->inotify, bytes, sizeof bytes)) > 0; i++) {
        for (const char *at = bytes; at < bytes + n;) {
            const struct inotify_event *e = (const void *)at;

            take_event(w, e);
            at += sizeof *e + e->len;
        }
    }
}

/* ---- A look -------------------------------------------------------------------------------- */

bool tree_is_small(const struct tree *t)
{
    return t->n_entries <= SMALL_ENTRIES;
}

static bool whole_is_due(const struct tree *t)
{
    uint64_t ms = t->n_entries * (t->has_missed ? ENTRY_PAUSE_BLIND_US : ENTRY_PAUSE_US) / 1000;

    return tree_is_small(t) || now_ms() - t->whole_at >= ms ||
           now_ms() - t->whole_at >= PAUSE_MAX_MS;
}

void tree_look(struct tree *t, struct tree_look *out)
{
    struct walk w = {.tree = t, .out = out};

    out->is_whole = out->is_whole || whole_is_due(t);
    if (t->inotify >= 0) {
        take_events(&w);
    }
    if (!out->is_whole) {
        t->has_missed = t->has_missed || w.failed;
        return;
    }
    if (t->inotify < 0 && !tree_is_small(t)) {
        t->inotify = inotify_init1(IN_NONBLOCK | IN_CLOEXEC);
        if (t->inotify < 0) {
            say_blind();
        }
    }
    t->has_missed = t->inotify < 0;
    walk_folder(&w, "", 0);
    t->has_missed = t->has_missed || w.failed;
    t->n_entries = w.n_entries;
    t->whole_at = now_ms();
    out->is_whole = !w.failed;
    out->rights_changed = true;
}

void tree_look_at(const char *dir, const char *name, struct tree_look *out)
{
    struct tree t = {.dir = dir};
    struct walk w = {.tree = &t, .out = out};
    char file[DB_PATH_BYTES];

    snprintf(file, sizeof file, "%s%s", db_label(name), db_ending(name));
    see_file(&w, file);
}

void tree_init(struct tree *t, const char *dir)
{
    *t = (struct tree){.dir = dir, .inotify = -1};
}

void tree_close(struct tree *t)
{
    for (size_t i = 0; i < t->n_folders; i++) {
        free(t->folders[i]);
    }
    free(t->folders);
    if (t->inotify >= 0) {
        close(t->inotify);
    }
    tree_init(t, t->dir);
}

void tree_look_at_kept(const char *dir, const char *file, struct tree_look *out)
{
    struct tree t = {.dir = dir, .inotify = -1};

    see_file(&(struct walk){.tree = &t, .out = out}, file);
}
