/* The mode of a backup: nobody may read the copy who could not read the database.
 *
 * A node tells the permission bits of its file, but not who is in its group, nor who can enter its
 * directory. So other users never get a bit, and the group only if this machine shows that the
 * very same group can use the database here. */
#ifndef FLOTILLA_CLI_BACKUP_MODE_H
#define FLOTILLA_CLI_BACKUP_MODE_H

#include <sys/types.h>

/* For the copy that is open as fd, with the umask applied. told: the node's bits; replica: the
 * database's file on this machine, NULL if none is known. */
mode_t backup_mode(int fd, mode_t told, const char *replica);

#endif
