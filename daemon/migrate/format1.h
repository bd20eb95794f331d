/* Raft's files as the first releases wrote them (data format 1), read once: a node begins
 * its journal with what they hold.
 *
 *   metadata1, metadata2         u64 format, version, term, vote; the higher version counts
 *   FIRST-LAST, open-N           u64 1; batches of u32 CRC of the head, u32 CRC of the data,
 *                                head: u64 n, n times (u64 term, u8 type, 3 times 0,
 *                                u32 length); data. What open-N begins with follows from
 *                                the files before it
 *   snapshot-TERM-INDEX-TIME     the data
 *   snapshot-TERM-INDEX-TIME.meta  u64 1, CRC, configuration's index, its length;
 *                                configuration
 *
 * These files were changed in several steps, and a node may have been killed between any
 * two of them: format1.c has what is made of that.
 *
 * format 2 in metadata1 is the door that is closed behind the old files: releases that do
 * not know of the journal end with "bad format version 2" instead of beginning anew.
 *
 * This is the only migration. Other old data is read in place: entries (lib/format/entry.h), manifests and
 * fsm_covers (daemon/fsm.h), -pos files (lib/format/posfile.h), fences (lib/replica/fence.h), tracks and groups
 * (daemon/history/), archives (lib/archive/), cursors (workers/changes/event.c) and certificates (trust/). */
#ifndef FLOTILLA_FORMAT1_H
#define FLOTILLA_FORMAT1_H

#include "daemon/journal/journal.h"

/* Does a snapshot's data have what this entry brought? */
typedef bool (*format1_covers)(const struct raft_buffer *snapshot,
                               const struct raft_buffer *entry);

/* FLO_NOTFOUND: none of these files is there. FLO_CORRUPT, FLO_IO: why says which file. */
int format1_read(const char *dir, format1_covers covers, struct journal_content *out,
                 char *why, size_t why_size);

/* From now on older releases refuse the directory. Once before the journal is made, when
 * format1_read still finds everything, and once when it is there: without it format1_read
 * fails from then on, and nobody begins with less than was acknowledged. FLO_IO, FLO_FULL. */
int format1_close_door(const char *dir, const struct journal_content *c, bool has_journal);

/* Delete the files that the journal has replaced; what cannot be deleted costs space only. */
void format1_remove(const char *dir);

#endif
