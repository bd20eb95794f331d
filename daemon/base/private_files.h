/* What holds the text of all databases is for the owner of the node's directory alone: raft's log,
 * parcels, and whatever was set aside. */
#ifndef FLOTILLA_PRIVATE_FILES_H
#define FLOTILLA_PRIVATE_FILES_H

/* They are made that way. This closes those that an older release, or a chmod -R, left open. */
void private_files_close(const char *dir);

#endif
