/* Who owns the files of a node: the owner of its directory, also when root starts the daemon. */
#ifndef FLOTILLA_OWNER_H
#define FLOTILLA_OWNER_H

#include <sys/types.h>

/* For root, and a directory that is somebody else's: what root left in it becomes theirs, and so
 * does all that this process makes from now on. Before it has threads. */
void owner_follow(const char *dir);

/* The user as whom this process uses files. The service's filter forbids asking setfsuid(2). */
uid_t owner_uid(void);

#endif
