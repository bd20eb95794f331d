/* Finding, starting and recognising flotillad processes; see process.h. */
#include "cli/base/process.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <sqlite3.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/files.h"
#include "lib/base/fileio.h"
#include "lib/base/process_state.h"
#include "lib/base/sibling.h"

#define TAIL_LINES 5
#define POLL_MS 20
#define KILLED_MS 5000

/* ---- Finding files ------------------------------------------------------- */

static bool is_program(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 && S_ISREG(st.st_mode) &&
           access(path, X_OK) == 0;
}

char *find_in_path(const char *name)
{
    const char *path = getenv("PATH");

    while (path != NULL && path[0] != '\0') {
        size_t n = strcspn(path, ":");
        char *file = format("%.*s/%s", n > 0 ? (int)n : 1, n > 0 ? path : ".",
                            name);

        if (is_program(file)) {
            return file;
        }
        free(file);
        path += n + (path[n] == ':');
    }
    return NULL;
}

static char *absolute(char *path)
{
    char *real = path != NULL ? realpath(path, NULL) : NULL;

    free(path);
    return real;
}

char *find_flotillad(void)
{
    static const char *const folders[] = {"../daemon", ".", "../sbin", NULL};
    const char *given = getenv("FLOTILLAD");
    char beside[PATH_MAX], *path;

    if (given != NULL && given[0] != '\0') {
        if (!is_program(given)) {
            complain("FLOTILLAD=%s is not a program", given);
            return NULL;
        }
        return absolute(must(strdup(given)));
    }
    path = absolute(sibling_find("flotillad", folders, X_OK, beside) ? must(strdup(beside))
                                                                     : find_in_path("flotillad"));
    if (path == NULL) {
        complain("flotillad not found beside this program or in $PATH; say "
                 "where it is with FLOTILLAD=PATH");
    }
    return path;
}

char *find_extension(void)
{
    static const char *const folders[] = {"../ext", "../lib/sqlite3", "../lib64/sqlite3", FLOTILLA_EXTDIR, NULL};
    char path[PATH_MAX] = "flotilla.so";

    (void)sibling_find("flotilla.so", folders, R_OK, path); /* else the dynamic linker looks for it */
    return format("%.*s", (int)(strlen(path) - strlen(".so")), path);
}

bool load_extension(char *error, size_t n)
{
    char *path = find_extension(), *why = NULL;
    sqlite3 *db = NULL;
    bool good;

    good = sqlite3_open(":memory:", &db) == SQLITE_OK &&
           sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, 1,
                             NULL) == SQLITE_OK &&
           sqlite3_load_extension(db, path, NULL, &why) == SQLITE_OK;
    if (!good) {
        snprintf(error, n, "%s: %s", path, why != NULL ? why : "cannot load");
    }
    sqlite3_free(why);
    sqlite3_close(db);
    free(path);
    return good;
}

/* ---- Recognising a process ----------------------------------------------- */

/* A link of /proc/PID. */
static bool read_link(pid_t pid, const char *name, char path[PATH_MAX])
{
    char link[64];
    ssize_t n;

    snprintf(link, sizeof link, "/proc/%d/%s", (int)pid, name);
    n = readlink(link, path, PATH_MAX - 1);
    if (n > 0) {
        path[n] = '\0';
    }
    return n > 0;
}

/* What the process calls itself, which everybody may read. */
static bool is_called(pid_t pid, const char *name)
{
    char comm[32];
    size_t n = process_read(pid, "comm", comm, sizeof comm);

    return n > 0 && strcspn(comm, "\n") == strlen(name) &&
           strncmp(comm, name, strlen(name)) == 0;
}

/* An upgrade while it runs adds " (deleted)" to the link. */
static bool runs(pid_t pid, const char *name)
{
    char exe[PATH_MAX];
    const char *base;
    size_t n;

    if (!read_link(pid, "exe", exe)) {
        return (errno == EACCES || errno == EPERM) && is_called(pid, name); /* another user's */
    }
    base = strrchr(exe, '/');
    base = base != NULL ? base + 1 : exe;
    n = strlen(name);
    return strncmp(base, name, n) == 0 &&
           (base[n] == '\0' || strcmp(base + n, " (deleted)") == 0);
}

bool process_is(pid_t pid, const char *name, const char *cwd)
{
    char path[PATH_MAX];

    return runs(pid, name) && read_link(pid, "cwd", path) &&
           strcmp(path, cwd) == 0;
}

/* Does the command line name this script, and "--dir" with this directory? */
static void scan_arguments(const char *args, size_t n, const char *script,
                           const char *dir, bool *is_script, bool *has_dir)
{
    const char *last = "";
    unsigned i = 0;

    *is_script = *has_dir = false;
    for (const char *p = args; p < args + n; p += strlen(p) + 1, i++) {
        if (i <= 1 && script != NULL && strcmp(p, script) == 0) {
            *is_script = true;
        }
        if (strcmp(last, "--dir") == 0 && strcmp(p, dir) == 0) {
            *has_dir = true;
        }
        last = p;
    }
}

/* In a container, the same path may be another directory. Another user's process cannot be asked, but
 * cannot be signalled either. */
static bool sees_same_directory(pid_t pid, const char *dir)
{
    char *path = format("/proc/%d/%s/%s", (int)pid, dir[0] == '/' ? "root" : "cwd", dir);
    struct stat ours, theirs;
    bool exists = stat(dir, &ours) == 0, is_same;

    if (stat(path, &theirs) == 0) {
        is_same = exists && ours.st_dev == theirs.st_dev && ours.st_ino == theirs.st_ino;
    } else {
        is_same = errno != ENOENT || !exists;
    }
    free(path);
    return is_same;
}

static bool is_node(pid_t pid, const char *dir, const char *flotillad)
{
    char args[8192];
    size_t n = process_read(pid, "cmdline", args, sizeof args);
    bool is_script, has_dir;

    scan_arguments(args, n, flotillad, dir, &is_script, &has_dir);
    return has_dir && (is_script || runs(pid, "flotillad")) && sees_same_directory(pid, dir);
}

bool process_is_exiting(pid_t pid)
{
    char text[4096];

    return process_read(pid, "cmdline", text, 2) == 0 && process_read(pid, "status", text, sizeof text) > 0 &&
           (strstr(text, "\nState:\tZ") == NULL || strstr(text, "\nThreads:\t1\n") == NULL);
}

pid_t pid_file_read(const char *path)
{
    char text[32];
    long pid = read_string(path, text, sizeof text) > 0 ? strtol(text, NULL, 10) : 0;

    return pid > 1 && pid <= INT_MAX ? (pid_t)pid : 0;
}

pid_t daemon_process(const char *dir, const char *flotillad)
{
    DIR *proc = opendir("/proc");
    struct dirent *e;
    pid_t found = 0;

    while (proc != NULL && found == 0 && (e = readdir(proc)) != NULL) {
        unsigned pid;

        if (parse_number(e->d_name, 2, INT_MAX, &pid) && is_node((pid_t)pid, dir, flotillad)) {
            found = (pid_t)pid;
        }
    }
    if (proc != NULL) {
        closedir(proc);
    }
    return found;
}

pid_t node_process(const struct layout *l, unsigned i, const char *flotillad)
{
    char *file = layout_file(l, i, "flotillad.pid");
    char *dir = layout_node_dir(l, i);
    pid_t pid = pid_file_read(file);

    if (pid > 0 && !is_node(pid, dir, flotillad)) {
        pid = 0;
    } else if (pid == 0 && access(file, R_OK) != 0 && errno == EACCES) {
        pid = daemon_process(dir, flotillad); /* another user's directory is closed */
    }
    free(file);
    free(dir);
    return pid;
}

/* ---- Starting one -------------------------------------------------------- */

static int pid_file_write(const char *path, pid_t pid)
{
    char *text = format("%d\n", (int)pid);
    int rc = file_replace(path, text, 0644, NULL);

    free(text);
    return rc == CLI_OK ? 0 : -1;
}

void node_forget(const struct layout *l, unsigned i)
{
    char *path = layout_file(l, i, "flotillad.pid");

    unlink(path);
    free(path);
}

/* A child has no use for the token, and `ps e` would show it for months. Only the list is malloc'd. */
static char **environment_without_token(void)
{
    static const char token[] = "FLOTILLA_TOKEN=";
    size_t n = 0;
    char **list;

    while (environ[n] != NULL) {
        n++;
    }
    list = mem_zero(n + 1, sizeof *list);
    for (char **from = environ, **to = list; *from != NULL; from++) {
        if (strncmp(*from, token, strlen(token)) != 0) {
            *to++ = *from;
        }
    }
    return list;
}

/* With a log it runs in the background. Without (-1), it writes to our stderr. -1 after a complaint. */
static pid_t spawn(char *const *args, int log)
{
    char **environment = environment_without_token();
    posix_spawn_file_actions_t files;
    posix_spawnattr_t how;
    int error = 0;
    pid_t pid;

    posix_spawn_file_actions_init(&files);
    posix_spawnattr_init(&how);
    if (log >= 0) {
        error |= posix_spawnattr_setflags(&how, POSIX_SPAWN_SETSID);
        error |= posix_spawn_file_actions_adddup2(&files, log, STDERR_FILENO);
        error |= posix_spawn_file_actions_addopen(&files, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
    }
    error |= posix_spawn_file_actions_adddup2(&files, STDERR_FILENO, STDOUT_FILENO);
    must(error == 0 ? &files : NULL); /* the calls above fail only for lack of memory */
    error = posix_spawnp(&pid, args[0], &files, &how, args, environment);
    posix_spawn_file_actions_destroy(&files);
    posix_spawnattr_destroy(&how);
    free(environment);
    if (error != 0) {
        complain("cannot run %s: %s", args[0], strerror(error));
        return -1;
    }
    return pid;
}

static bool reap(pid_t pid, uint64_t deadline, int *status)
{
    while (waitpid(pid, status, WNOHANG) == 0) {
        if (now_ms() > deadline) {
            return false;
        }
        sleep_ms(POLL_MS);
    }
    return true;
}

bool process_wait(pid_t pid, uint64_t deadline, int *status)
{
    if (reap(pid, deadline, status)) {
        return true;
    }
    kill(pid, SIGKILL);
    (void)reap(pid, now_ms() + KILLED_MS, NULL); /* SIGKILL does not end a process that waits for a dead mount */
    return false;
}

bool process_run(const char *const *args, uint64_t deadline)
{
    uint64_t begun = now_ms();
    pid_t pid = spawn((char *const *)args, -1);
    int status = -1;

    if (pid > 0 && !process_wait(pid, deadline, &status)) {
        complain("%s has not ended within %d s", args[0], (int)((now_ms() - begun) / 1000));
    }
    return status == 0;
}

pid_t process_start(char *const *args, int log, const char *pid_file)
{
    pid_t pid = log >= 0 ? spawn(args, log) : -1;

    if (pid > 0 && pid_file_write(pid_file, pid) != 0) {
        kill(pid, SIGTERM);
        (void)process_wait(pid, now_ms() + KILLED_MS, NULL);
        pid = -1;
    }
    if (log >= 0) {
        close(log);
    }
    return pid;
}

/* What root makes belongs to the directory's owner, who starts the node the next time. */
static int open_log(const char *dir)
{
    char *path = format("%s/flotillad.log", dir);
    int log = file_open(path, O_WRONLY | O_APPEND, 0640);
    struct stat st;

    if (log >= 0 && geteuid() == 0 && stat(dir, &st) == 0 &&
        fchown(log, st.st_uid, st.st_gid) != 0) {
        complain("%s: %s", path, strerror(errno));
    }
    free(path);
    return log;
}

pid_t daemon_spawn(const char *dir, char *const *args)
{
    char *pid_file = format("%s/flotillad.pid", dir);
    pid_t pid = process_start(args, open_log(dir), pid_file);

    free(pid_file);
    return pid;
}

/* Addresses are given rather than left to defaults, so that the environment of
 * whoever types the command cannot make two nodes share one. */
pid_t node_spawn(const struct layout *l, unsigned i, const char *flotillad)
{
    char *dir = layout_node_dir(l, i);
    char *args[] = {format("%s", flotillad),
                    format("--dir"), dir,
                    format("--id"), format("%u", i),
                    format("--members"), layout_members(l),
                    format("--listen"), layout_listen(l, i),
                    format("--http"), layout_http(l, i),
                    NULL};
    pid_t pid = daemon_spawn(dir, args);

    for (char **p = args; *p != NULL; p++) {
        free(*p);
    }
    return pid;
}

void daemon_show_log(const char *dir, off_t from)
{
    char *path = format("%s/flotillad.log", dir);
    FILE *f = fopen(path, "re");
    char *lines[TAIL_LINES] = {NULL};
    char *line = NULL;
    size_t cap = 0;
    unsigned n = 0;

    if (f != NULL && fseeko(f, from, SEEK_SET) == 0) {
        while (getline(&line, &cap, f) > 0) {
            free(lines[n % TAIL_LINES]);
            lines[n++ % TAIL_LINES] = must(strdup(line));
        }
    }
    for (unsigned k = n > TAIL_LINES ? n - TAIL_LINES : 0; k < n; k++) {
        say(stderr, "  %s", lines[k % TAIL_LINES]);
    }
    for (unsigned k = 0; k < TAIL_LINES; k++) {
        free(lines[k]);
    }
    if (f != NULL) {
        fclose(f);
    }
    free(line);
    free(path);
}
