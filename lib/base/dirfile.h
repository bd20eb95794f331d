/* Small text files in the node's directory, written whole or not at all. */
#ifndef FLOTILLA_DIRFILE_H
#define FLOTILLA_DIRFILE_H

#include <stddef.h>
#include <sys/stat.h>
#include <sys/types.h>

#define DIRFILE_PATH_BYTES 800

/* Make a node's directory: the group may enter it, as far as the umask
 * lets it, but make, rename and delete nothing. Files in it get the directory's group,
 * so that chgrp gives it to another one. Returns 0, or -1 with errno: EEXIST. */
int dirfile_make_directory(const char *dir);

/* dir/file into out, which holds DIRFILE_PATH_BYTES. */
void dirfile_path(const char *dir, const char *file, char *out);

/* Replace the file: written beside it, synced, renamed, the directory synced.
 * Slow: not on the loop once the node runs. FLO_IO with errno. */
int dirfile_write(const char *dir, const char *file, const char *text);
int dirfile_write_mode(const char *dir, const char *file, const char *text, mode_t mode);

/* The content, NUL-terminated. FLO_NOTFOUND, FLO_IO, FLO_TOOBIG when it does
 * not fit. */
int dirfile_read(const char *dir, const char *file, char *out, size_t max);

/* False, with errno: the file keeps another group. */
bool dirfile_give_group(int fd, gid_t group);

/* For root: if `name` in the directory `dir` is root's, give it to the owner of `node_dir`. What
 * a link leads to is left alone, since that owner may have planted it. False, with errno: it stays root's. */
bool dirfile_give_to_owner(int dir, const char *name, const struct stat *node_dir);

#endif
