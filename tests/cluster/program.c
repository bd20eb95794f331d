/* A program that knows nothing of Flotilla, for `flotilla run`. It is linked in three ways: with
 * the shared libsqlite3, with a SQLite of its own, and all static.
 *
 * Each line of its input is SQL, or one of the commands at the end of this file. The answer is a
 * line for each row, and then ".ok" or ".error CODE TEXT". */
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/io_uring.h>
#include <linux/openat2.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "tests/cluster/program_calls.h"
#include "tests/cluster/program_files.h"

#define THREADS_MAX 16

static sqlite3 *db;
static sqlite3_stmt *reading;
static char path[4096];
static int timeout_ms, pause_ms = -1;

static double now(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static int print_row(void *arg, int n, char **values, char **names)
{
    (void)arg;
    (void)names;
    for (int i = 0; i < n; i++) {
        printf("%s%c", values[i] != NULL ? values[i] : "", i + 1 < n ? '|' : '\n');
    }
    return 0;
}

static int connect_to(sqlite3 **out)
{
    int rc = sqlite3_open(path, out);

    sqlite3_extended_result_codes(*out, 1);
    sqlite3_busy_timeout(*out, timeout_ms);
    return rc;
}

/* ---- SQLite ---------------------------------------------------------------------------- */

static int do_open(char *text)
{
    sqlite3_close(db);
    snprintf(path, sizeof path, "%s", text);
    return connect_to(&db);
}

/* To the other one of two connections. */
static int do_switch(char *text)
{
    static sqlite3 *other;
    sqlite3 *current = db;

    (void)text;
    db = other;
    other = current;
    return SQLITE_OK;
}

static int do_close(char *unused)
{
    int rc = sqlite3_close(db);

    (void)unused;
    db = NULL;
    return rc;
}

static int do_checkpoint(char *mode)
{
    int frames, copied;
    int rc = sqlite3_wal_checkpoint_v2(db, "main", mode[0] - '0', &frames, &copied);

    printf("%d|%d|%d\n", rc, frames, copied);
    return SQLITE_OK;
}

static int do_timeout(char *text)
{
    timeout_ms = atoi(text);
    return db != NULL ? sqlite3_busy_timeout(db, timeout_ms) : SQLITE_OK;
}

/* After "busy", .repeat sleeps for so long and tries again. */
static int do_pause(char *text)
{
    pause_ms = atoi(text);
    return SQLITE_OK;
}

/* This statement stays open; without one it ends. */
static int do_read(char *text)
{
    int rc = SQLITE_OK;

    while (reading != NULL && (rc = sqlite3_step(reading)) == SQLITE_ROW) {
        printf("%s\n", sqlite3_column_text(reading, 0));
    }
    sqlite3_finalize(reading);
    sqlite3_prepare_v2(db, text, -1, &reading, NULL);
    rc = reading != NULL ? sqlite3_step(reading) : rc;
    return rc == SQLITE_ROW || rc == SQLITE_DONE ? SQLITE_OK : rc;
}

static int do_load(char *text)
{
    sqlite3_enable_load_extension(db, 1);
    return sqlite3_load_extension(db, text, NULL, NULL);
}

struct loop
{
    sqlite3 *db;
    const char *sql;
    double end, longest;
    long done, refused;
    int rc;
};

static void *repeat(void *arg)
{
    struct loop *l = arg;
    sqlite3_stmt *s = NULL;
    double begun = now(), at = begun;

    l->rc = sqlite3_prepare_v2(l->db, l->sql, -1, &s, NULL);
    while (l->rc == SQLITE_OK && at < l->end) {
        sqlite3_bind_int64(s, 1, l->done);
        while (sqlite3_step(s) == SQLITE_ROW) {
        }
        l->rc = sqlite3_reset(s);
        at = now();
        if ((l->rc & 0xff) == SQLITE_BUSY && pause_ms >= 0) {
            l->refused++;
            l->rc = poll(NULL, 0, pause_ms) >= 0 || errno == EINTR ? SQLITE_OK : l->rc;
        } else if (l->rc == SQLITE_OK) {
            l->done++;
            l->longest = at - begun > l->longest ? at - begun : l->longest;
            begun = at;
        }
    }
    sqlite3_finalize(s);
    return NULL;
}

/* THREADS SECONDS SQL, whose parameter counts. For each thread: done|refused|longest. */
static int do_repeat(char *text)
{
    int n = (int)strtol(text, &text, 10), rc = SQLITE_OK;
    double end = now() + strtod(text, &text);
    struct loop loops[THREADS_MAX];
    pthread_t threads[THREADS_MAX];

    for (int i = 0; i < n; i++) {
        loops[i] = (struct loop){.db = db, .sql = text, .end = end};
        if (i > 0) {
            connect_to(&loops[i].db);
            pthread_create(&threads[i], NULL, repeat, &loops[i]);
        }
    }
    repeat(&loops[0]);
    for (int i = 0; i < n; i++) {
        if (i > 0) {
            pthread_join(threads[i], NULL);
            sqlite3_close(loops[i].db);
        }
        printf("%ld|%ld|%f\n", loops[i].done, loops[i].refused, loops[i].longest);
        rc = rc == SQLITE_OK ? loops[i].rc : rc;
    }
    return rc;
}

/* ---- Processes ------------------------------------------------------------------------- */

static int do_pid(char *text)
{
    (void)text;
    printf("%d\n", (int)getpid());
    return SQLITE_OK;
}

static int status_of(pid_t child)
{
    int status = 0;

    return waitpid(child, &status, 0) == child && status == 0 ? SQLITE_OK : SQLITE_ERROR;
}

/* The child runs this SQL on a connection of its own. */
static int do_fork(char *text)
{
    pid_t child = fork();
    sqlite3 *own;

    if (child == 0) {
        _exit(connect_to(&own) != SQLITE_OK || sqlite3_exec(own, text, NULL, NULL, NULL));
    }
    return status_of(child);
}

/* The child takes its parent's place, which exits with this code. */
static int do_daemon(char *text)
{
    if (fork() != 0) {
        _exit(atoi(text));
    }
    return setsid() > 0 ? SQLITE_OK : SQLITE_ERROR;
}

/* By vfork(). */
static int do_spawn(char *text)
{
    char *argv[] = {(char *)"sh", (char *)"-c", text, NULL};
    pid_t child;

    return posix_spawnp(&child, "sh", NULL, NULL, argv, environ) == 0 ? status_of(child)
                                                                      : SQLITE_ERROR;
}

static int do_exec(char *text)
{
    execlp("sh", "sh", "-c", text, NULL);
    return SQLITE_ERROR;
}

static void ignore(int signal)
{
    (void)signal;
}

/* Without SA_RESTART. */
static int do_handler(char *text)
{
    (void)text;
    return sigaction(SIGALRM, &(struct sigaction){.sa_handler = ignore}, NULL);
}

/* That handler runs every 100 microseconds. */
static int do_signals(char *text)
{
    return do_handler(text) || setitimer(ITIMER_REAL, &(struct itimerval){{0, 100}, {0, 100}}, NULL);
}

static int do_ignore(char *text)
{
    return signal(atoi(text), SIG_IGN) == SIG_ERR;
}

/* A filter of its own, which refuses getppid(). */
static int do_filter(char *text)
{
    struct sock_filter code[] = {BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
                                 BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_getppid, 0, 1),
                                 BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM),
                                 BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)};

    (void)text;
    return syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, 0, &(struct sock_fprog){4, code}) != 0 ||
           syscall(SYS_getppid) != -1;
}

/* ---- Files ----------------------------------------------------------------------------- */

/* The result of a write of one byte through io_uring. */
static int write_by_ring(int fd)
{
    struct io_uring_params p = {0};
    int ring = (int)syscall(SYS_io_uring_setup, 1, &p);
    char *rings = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, ring, IORING_OFF_SQ_RING);
    struct io_uring_sqe *entry = mmap(NULL, sizeof *entry, PROT_READ | PROT_WRITE, MAP_SHARED, ring,
                                      (off_t)IORING_OFF_SQES);
    struct io_uring_cqe done;
    const unsigned one = 1;

    if (ring < 0) {
        return -ENOSYS;
    }
    *entry = (struct io_uring_sqe){.opcode = IORING_OP_WRITE, .fd = fd, .addr = (size_t)"x",
                                   .len = 1};
    memcpy(rings + p.sq_off.tail, &one, sizeof one);
    syscall(SYS_io_uring_enter, ring, 1, 1, IORING_ENTER_GETEVENTS, NULL, 0);
    memcpy(&done, rings + p.cq_off.cqes, sizeof done);
    return done.res;
}

/* Open a file by its name in its directory, in three ways. For each, the errors of a write to it,
 * to a duplicate, and through io_uring. */
static int do_scribble(char *text)
{
    struct open_how how = {.flags = O_RDWR};
    char *name = strrchr(text, '/');
    int dir, fds[3];

    *name++ = '\0';
    dir = open(text, O_RDONLY);
    fds[0] = openat(dir, name, O_RDWR);
    fds[1] = (int)syscall(SYS_openat2, dir, name, &how, sizeof how);
    fds[2] = chdir(text) == 0 ? open(name, O_RDWR) : -1;
    for (int i = 0; i < 3; i++) {
        int direct = pwrite(fds[i], "x", 1, 0) < 0 ? errno : 0;
        int duplicate = pwrite(dup(fds[i]), "x", 1, 0) < 0 ? errno : 0;

        printf("%d|%d|%d|%d\n", fds[i] >= 0, direct, duplicate, -write_by_ring(fds[i]));
    }
    return SQLITE_OK;
}

static int execute(char *line)
{
    static const struct
    {
        const char *name;
        int (*run)(char *text);
    } commands[] = {
        {".file ", do_file},       {".close", do_close},      {".checkpoint ", do_checkpoint},
        {".open ", do_open},       {".timeout ", do_timeout}, {".pause ", do_pause},
        {".read ", do_read},       {".load ", do_load},       {".repeat ", do_repeat},
        {".calls ", calls_change}, {".switch", do_switch},    {".handler", do_handler},
        {".pid", do_pid},          {".fork ", do_fork},       {".daemon ", do_daemon},
        {".spawn ", do_spawn},     {".exec ", do_exec},       {".signals", do_signals},
        {".ignore ", do_ignore},   {".filter", do_filter},    {".scribble ", do_scribble}};

    for (size_t i = 0; i < sizeof commands / sizeof *commands; i++) {
        if (strncmp(line, commands[i].name, strlen(commands[i].name)) == 0) {
            return commands[i].run(line + strlen(commands[i].name));
        }
    }
    return sqlite3_exec(db, line, print_row, NULL, NULL);
}

int main(void)
{
    char line[8192];

    while (!feof(stdin)) {
        if (fgets(line, sizeof line, stdin) != NULL) { /* or a signal has come */
            int rc;

            line[strcspn(line, "\n")] = '\0';
            rc = execute(line);
            printf(rc == SQLITE_OK ? ".ok\n" : ".error %d %s\n", rc, sqlite3_errstr(rc));
            fflush(stdout);
        }
    }
    sqlite3_finalize(reading);
    return sqlite3_close(db);
}
