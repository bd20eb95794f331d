/* The mark on a replica's database file: an extended attribute, user.flotilla, with
 * the text "replica N", N being the file's inode.
 *
 * It is seen through any mount of the file. A container that was given app.db alone
 * takes it for an ordinary database, and would keep a WAL of its own beside it: what
 * it writes would be lost, or be copied into the replica behind the daemon's back.
 *
 * A copy is another inode, so it is not marked, whether or not attributes were copied
 * with it. Where the file system has no such attributes, nothing is marked. */
#ifndef FLOTILLA_REPLICA_XATTR_H
#define FLOTILLA_REPLICA_XATTR_H

/* By path: closing a descriptor of a database drops its locks. False, with errno: the
 * file system has no attributes, or the file is not ours to write. */
bool replica_xattr_set(const char *path);

void replica_xattr_remove(const char *path);

/* Is it marked? False for a copy, and for what is not there. */
bool replica_xattr_has(const char *path);

/* For a file whose directory is no node's: is it a replica all the same, mounted alone or
 * a hard link? False for one that was moved away: it belongs to nobody else now. */
bool replica_xattr_astray(const char *path);

#endif
