/* Writing files in directories where other users may have planted links or files of their own.
 * Nothing is ever written through such a link, or into such a file. */
#ifndef FLOTILLA_CLI_FILES_H
#define FLOTILLA_CLI_FILES_H

#include <stddef.h>
#include <sys/stat.h>

/* Replace the file, whole or not at all, by a new one with that mode less the umask. With
 * `node_dir` it is for a node: it gets exactly that mode and, from root, the directory's owner and
 * group. CLI_OK, or CLI_USAGE after a complaint. */
int file_replace(const char *path, const char *text, mode_t mode, const struct stat *node_dir);

/* As `mkdir -p`, for the value of --dir. of_node: the last directory is a node's own. Sets *made if that
 * one is new. CLI_OK, or CLI_USAGE after a complaint. */
int file_make_directories(const char *dir, bool of_node, bool *made);

/* Makes the folders above path whose names have at least `from` bytes. A complaint ends with advice. */
bool file_make_folders(const char *path, size_t from, mode_t mode, bool checks_owners, const char *advice);

/* Open a file that may be there already, such as a log, or create it. flags: of open(2). A
 * descriptor, or -1 after a complaint. */
int file_open(const char *path, int flags, mode_t mode);

/* Before SQLite opens a database: it would use whatever is there as its -wal, -shm and -journal,
 * also if it only reads. False after a complaint. */
bool file_check_beside(const char *database);

/* Before other code writes to that file, or into that directory: false after a complaint if it is
 * a link, or another user has put it where everybody may. */
bool file_check_for_writing(const char *path);

/* The same, but the user's own links are fine. */
bool file_check_owner(const char *path);

/* For copies of databases: $TMPDIR, or /var/tmp; /tmp if that is read-only, as in many containers. */
const char *file_temporary_folder(void);

#endif
