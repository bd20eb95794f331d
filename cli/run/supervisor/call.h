/* A system call of the program that waits for its answer, and the process that made it.
 *
 * One thread listens, and serves each call itself. Before it waits for anything, it lets another
 * thread listen. So a call costs no more than two switches between threads. */
#ifndef FLOTILLA_RUNNER_CALL_H
#define FLOTILLA_RUNNER_CALL_H

#include <limits.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "cli/run/supervisor/filter.h"

#define GO_ON INT64_MIN /* an answer: the kernel does it. Others are a result, or -errno */

struct call
{
    struct seccomp_notif n; /* its pid is the thread's */
    bool listens;
    bool is_stopped; /* it waits for the tracer instead (handlers.c) */
};

bool calls_init(int64_t (*serve)(struct call *c));
void calls_listen(int fd);
int calls_listener(void);
void call_may_wait(struct call *c);

/* False, with errno: the caller has died, and its pid may be another's. */
bool call_is_waiting(const struct call *c);

/* Keep the kernel from repeating the call. A second delete or rename would fail, and cannot be told
 * from one that the program makes itself. Without SA_RESTART, the call would fail with EINTR instead. */
void call_forbid_repeat(const struct call *c);

/* Copy the caller's memory. False: not all of it is there, or the caller is gone. */
bool call_read(const struct call *c, uint64_t from, void *to, size_t n);
bool call_read_name(const struct call *c, uint64_t from, char to[PATH_MAX]);

/* The number behind `key` in a file of the caller's in /proc; -1: there is none. */
long long call_number(const struct call *c, const char *file, const char *key);

/* The caller's umask, if it has the supervisor's user, groups and capabilities; else -1. */
int call_umask_if_like_us(const struct call *c);

/* The path of a process's descriptor; "" and errno: there is none. */
const char *descriptor_path(pid_t pid, int fd, char path[PATH_MAX]);

#define DELETED " (deleted)" /* follows that path if the file is */

/* The same for the caller, without that suffix. True if the file is deleted. */
bool call_file_of(const struct call *c, int fd, char path[PATH_MAX]);

bool call_may_write(const struct call *c, int fd);

/* The caller's descriptor of this file in the filter's range; or -1. */
int call_find(const struct call *c, const char *path);
int call_find_beside(const struct call *c, const char *db, const char *suffix);

/* How many of the caller's connections have this database's WAL open. */
int call_count_connections(const struct call *c, const char *db);

/* Give the caller a copy of fd, as descriptor `at`, or one of these. The descriptor, or -errno. */
enum { AT_LOWEST = -1, AT_RANGE = -2 };
int call_give(const struct call *c, int fd, int at);

/* The same with a file that is opened for it, and is at that offset. */
int call_give_file(const struct call *c, const char *path, int flags, off_t offset, int at);

/* Does the file begin like a database? The supervisor keeps its locks on it. */
bool file_has_header(const char *path);

#endif
