/* What journal.c and journal_load.c share. */
#ifndef FLOTILLA_JOURNAL_IMPL_H
#define FLOTILLA_JOURNAL_IMPL_H

#include "daemon/journal/journal.h"

#define JOURNAL_NAME 32
/* These count for nothing: zeros that are being written; the next file's room; the next
 * file, which is being begun. */
#define JOURNAL_ZEROS "journal.zeros"
#define JOURNAL_ROOM "journal.room"
#define JOURNAL_BEGUN "journal.begun"

void journal_file_name(uint64_t file, char out[JOURNAL_NAME]);

/* errno into errmsg, and the error that it is. */
int journal_fail(struct journal *j, uint64_t file, const char *what);

/* Names that were given or taken are on the disk. FLO_IO: the node has to end. file: for errmsg. */
int journal_sync_names(struct journal *j, uint64_t file);

/* -1: the file system does not have that. */
int journal_open_direct(const struct journal *j, const char *name);

/* An empty one, with the directory open. */
int journal_init(struct journal *j, const char *dir);

#endif
