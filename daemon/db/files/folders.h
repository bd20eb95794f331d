/* A program under `flotilla run` has removed a folder of databases: the other nodes remove theirs.
 *
 * Folders are not in raft's log, which names only databases. So this is a message to the members that
 * are connected, and one that misses it keeps an empty folder. Each waits until it has dropped what
 * the sender had dropped, and leaves a folder that still has any file. Loop thread only. */
#ifndef FLOTILLA_FOLDERS_H
#define FLOTILLA_FOLDERS_H

#include "lib/wire/wire.h"

struct node;

/* The name of a database in that folder. False: none can be there. */
bool folder_name_inside(const char *folder, wire_str name);

/* Tell the others. folder: its path below the node's directory. */
void folders_announce(struct node *n, const char *folder);

#endif
