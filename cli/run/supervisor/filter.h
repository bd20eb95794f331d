/* Which system calls of the program wait for the supervisor (seccomp_unotify(2)).
 *
 * A filter sees only numbers. So the supervisor opens a database's files for the program, at
 * descriptors of a range that programs hardly reach, and calls on all others run as ever. Read
 * locks and write locks differ only in memory: preload.c tells them apart where it is loaded. */
#ifndef FLOTILLA_RUNNER_FILTER_H
#define FLOTILLA_RUNNER_FILTER_H

/* In the upper half of a descriptor, which the kernel ignores: this call is not stopped. */
#define FILTER_PASS 0x466c6f21u

/* SQLite's database file: its header, and its locks (https://sqlite.org/lockingv3.html). */
#define DB_MAGIC "SQLite format 3"
#define DB_HEADER 100
#define DB_PENDING 0x40000000
#define DB_RESERVED (DB_PENDING + 1)
#define DB_SHARED (DB_PENDING + 2)

/* SQLite's locks in the -shm file: https://sqlite.org/walformat.html#wal_locks */
#define SHM_WRITE 120
#define SHM_READ_FIRST 123
#define SHM_READ_LAST 127
#define SHM_IN_USE 128 /* is locked whenever SQLite has opened the file */
/* No reader's lock: with it, a checkpoint would write to the database file. */
#define SHM_IS_BACKFILL(l) ((l)->l_type == F_WRLCK && (l)->l_start == SHM_READ_FIRST)

#define FILTER_COUNT_MAX 1024
extern int filter_first, filter_count; /* the range */

static inline bool filter_has(int fd)
{
    return fd >= filter_first && fd < filter_first + filter_count;
}

/* For this thread and its children. The descriptor to listen on; -1 after a complaint.
 * *restarts: the kernel repeats a waiting call that a signal handler has interrupted. */
int filter_install(bool *restarts);

/* Does this call name a file, and not a descriptor? */
bool filter_is_about_name(int nr);

#endif
