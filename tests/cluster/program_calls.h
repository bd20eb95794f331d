/* Has the SQLite of program.c make its system calls as other C libraries and VFSs do. */
#ifndef FLOTILLA_TESTS_PROGRAM_CALLS_H
#define FLOTILLA_TESTS_PROGRAM_CALLS_H

/* Any of these words:
 *
 *   write writev pwritev pwritev2   writes with that call
 *   frames                          writes a frame's header and its page at once
 *   dup mmap sendfile               writes in a way that the supervisor does not see
 *   twice                           makes each call twice, as when the kernel restarts it
 *   eintr-unlock eintr-unlink       the release of the WAL's write lock, or each delete, fails with EINTR
 *                                   before the supervisor sees it
 *   publishes                       writes only the headers of frames, and goes on as if it had committed
 *   ofd                             like ncruces/go-sqlite3: opens without O_NOFOLLOW, and each
 *                                   connection has its own descriptors and locks */
int calls_change(char *words);

#endif
