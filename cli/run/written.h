/* The paths below nodes' directories that the program has opened for writing, or renamed or linked
 * something to. They are noted by paths.c or, where there is no filter, by the preloaded library.
 *
 * The set is a Bloom filter in memory that those processes share, so its size is fixed and it needs
 * no lock. It cannot be listed: local_note.c reads the directory and asks about each name. After
 * some 100,000 paths a false match becomes likely, and names a local file of another program. */
#ifndef FLOTILLA_RUNNER_WRITTEN_H
#define FLOTILLA_RUNNER_WRITTEN_H

#include "lib/base/db_name.h"
#include "lib/directory/local_files.h"
#include "cli/run/file_op.h"

#define WRITTEN_NODES_MAX 9

/* In the supervisor, before it has threads. for_preload: name the set in the environment. */
bool written_create(bool for_preload);

/* In a process of the program. */
void written_attach(void);

/* The program is about to do this. Does nothing without a set. Takes no lock and opens no file. */
void written_note(const struct file_op *op);

/* The i-th node's directory in which the program has written more than replicas, if there is one. */
bool written_node(unsigned i, char dir[DB_PATH_BYTES]);

/* True if the program has used databases, but none below a node's directory. Gives the first. */
bool written_only_outside(char database[DB_PATH_BYTES]);

/* For struct local_search. */
enum local_choice written_choose(const char *path);

#endif
