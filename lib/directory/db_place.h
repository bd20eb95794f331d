/* Where a database lies: the node's directory above its file, and the folders in between. */
#ifndef FLOTILLA_DB_PLACE_H
#define FLOTILLA_DB_PLACE_H

#include <stdint.h>
#include <sys/stat.h>

/* If this full path leads below a node's directory, the part of it behind that directory and its
 * slash; else NULL. Of several such directories, the nearest counts. */
const char *db_below_node(const char *path);

/* What is in the way of a new database of this name in dir, or NULL. */
const char *db_place_obstacle(const char *dir, const char *name);
extern const char db_is_folder[], db_is_link[]; /* two of its answers */

/* May this process write the database's file and its folder, as far as they exist? */
bool db_place_is_writable(const char *dir, const char *name);

/* Remove a folder in the database's place, if there is no file anywhere below it. */
void db_remove_empty_folder(const char *dir, const char *name);

/* The suffix of a user's file that a new replica at this path would overwrite; or NULL. */
const char *db_namesake(const char *path);

/* Has the database a position file, even a damaged one, and not a user's file of that name? */
bool db_has_position_file(const char *dir, const char *name);

/* Is this file, which is named like a database's key, too long or too short to be one? */
#define DB_KEY_BYTES 65
bool db_key_is_foreign(const char *key_path);

/* Marks a key as the node's, for db_namesake. Without extended attributes, a key whose database has lost its other files
 * is set aside like a user's file. */
void db_key_mark(int fd);

/* Make the folders that the database's file lies in, durably. No link is followed. False, with
 * errno: ENOTDIR if something else has a folder's name. */
bool db_make_folders(const char *dir, const char *name);

/* If this process is root and the node's directory is another user's: give that user the database's
 * files and folders that are root's, so that the daemon can use them. False, with errno. */
bool db_give_to_owner(const char *dir, const char *name);

/* The inode of the file whose name is path and suffix; 0: it is not there. */
uint64_t db_inode(const char *path, const char *suffix);

/* stat() with the size and time that the file has now. Under `flotilla run`, stat() itself counts the
 * commits in the WAL (cli/run/preload/preload_stat.c). */
int db_stat(const char *path, struct stat *st);

#endif
