/* A program under `flotilla run` deletes, renames, links or truncates a file, or opens it.
 *
 *   paths.c           the supervisor sees the system call, or, where there is no filter,
 *   preload_files.c   the preloaded library sees the function call
 *   file_op.c         decides by names and sizes whether a database may be concerned
 *   agent.h           does it in the cluster
 *
 * file_op.c also runs inside the program, maybe in a signal handler. So it takes no lock, and opens
 * no file, as closing that would drop the process's locks. */
#ifndef FLOTILLA_RUNNER_FILE_OP_H
#define FLOTILLA_RUNNER_FILE_OP_H

#include <fcntl.h>
#include <limits.h>
#include <sys/types.h>

/* Results other than 0 and an errno. They fit into an exit code. */
#define FILE_OP_GO_ON 200     /* make the call as the program has made it */
#define FILE_OP_READ_ONLY 201 /* open the file with file_op_read_only() */
#define FILE_OP_IN_DOUBT 202  /* it failed, but may have changed a database: file_op_kill_caller() */

/* The flags of FILE_READ: do nothing unless the file lacks commits under a write lock. */
#define FILE_READ_IF_LOCKED 1

/* An extended attribute of folders from which the agent has removed a database. */
#define FILE_OP_EMPTIED "user.flotilla.emptied"

enum file_verb { FILE_UNLINK, FILE_RMDIR, FILE_RENAME, FILE_LINK, FILE_TRUNCATE, FILE_READ, FILE_OPEN };

enum file_role {
    IS_UNRELATED,
    IS_REPLICA,
    IS_CANDIDATE, /* it may be a database that the node is about to adopt */
    IS_SIDE_FILE, /* of a replica */
    IS_FOLDER     /* below a node's directory */
};

struct file_op
{
    enum file_verb verb;
    pid_t pid; /* the caller's */
    int flags; /* of open(), renameat2() or linkat() */
    off_t length;
    char from[PATH_MAX], to[PATH_MAX]; /* paths that lead there from this process; to may be "" */
    enum file_role from_is, to_is;
};

/* Make it a full path without links; with `follows`, also at its end. False: the kernel will refuse
 * it, or it is out of sight. */
bool file_resolve(char path[PATH_MAX], bool follows);

enum file_role file_role_of(const char *full_path);

/* Judges by its type and size alone. */
#define PAGE_SIZE_LEAST 512
bool file_may_be_database(const char *path);

/* False: it goes on as it is. Makes the paths full ones, and sets their roles. */
bool file_op_matters(struct file_op *op);

/* Apply an operation that matters. This may wait for the cluster; a refusal is explained on stderr. A
 * truncation that returns 0 has put a new file under the name. command: the path of `flotilla`. */
int file_op_run(const struct file_op *op, const char *command);

/* A program takes an error to mean that nothing has changed, whereas it must cope with a crash. */
void file_op_kill_caller(const struct file_op *op);

/* Start the agent, and wait for its result (file_op_spawn.c). */
int file_op_spawn(const struct file_op *op, const char *command);

/* A replica that is opened to write is opened to read, because such a write would be undone. O_DSYNC
 * has no effect then, and notes that the program may truncate the file. */
static inline int file_op_read_only(int flags)
{
    return (flags & ~(O_ACCMODE | O_CREAT)) | O_RDONLY | O_DSYNC;
}

/* Does ftruncate() empty a database, on a descriptor with these flags? Other lengths and side files
 * are SQLite's own business, or fail because the descriptor is read-only. */
static inline bool file_op_empties(const struct file_op *op, int flags)
{
    return op->length == 0 && op->from_is != IS_SIDE_FILE &&
           (flags & (O_ACCMODE | O_DSYNC)) != O_RDONLY;
}

/* Might an open() with these flags overwrite a database? SQLite's own has O_RDWR | O_NOFOLLOW. */
static inline bool file_op_may_overwrite(int flags)
{
    int how = flags & (O_ACCMODE | O_TRUNC | O_NOFOLLOW);

    return (flags & (O_PATH | O_DIRECTORY)) == 0 && (how & ~O_NOFOLLOW) != O_RDONLY &&
           how != (O_RDWR | O_NOFOLLOW);
}

#endif
