/* Names on stderr, once each, the local files (lib/directory/local_files.h) that the program has written
 * (written.h). A thread of the supervisor looks for them; the daemon takes no part. It also warns
 * if a program with a lease has all its databases outside the node's directory. */
#ifndef FLOTILLA_RUNNER_LOCAL_NOTE_H
#define FLOTILLA_RUNNER_LOCAL_NOTE_H

#include <stdint.h>

#include "cli/run/run.h"

/* Before the supervisor has other threads or a filter, with signals blocked. If this fails, the
 * program runs without the note. */
void local_note_start(const struct run *run);

/* The program has ended: name the remaining files. Whatever the disk does, this returns within 2 s,
 * or 0.25 s if a successor may be waiting, and in any case within left_ms. */
void local_note_finish(int64_t left_ms);

#endif
