/* Does a client's process work, or does it do nothing? A transaction that goes on working
 * keeps the write lock, however long it takes; one whose client is stopped, or idles with
 * it, loses it to those who wait. It is judged from outside, without the client's help.
 *
 * What counts as work:
 *  - any frame that it has written into the WAL; the daemon writes none meanwhile
 *  - a twentieth of the time, in which one of its threads had a processor or waited for a
 *    disk that then answered. An event loop that idles takes up to 3 %. No time counts while
 *    a thread is stuck in one such wait, whatever the other threads do
 *
 * Limits: which of its threads has the transaction cannot be seen, so a busy process that
 * forgot one counts as working. Of a process in another pid namespace, like that of a
 * container beside the daemon's, only the frames are seen. */
#ifndef FLOTILLA_ACTIVITY_H
#define FLOTILLA_ACTIVITY_H

#include <stdint.h>

struct activity
{
    uint32_t pid;   /* as seen from here; 0: it cannot be */
    uint64_t since; /* ms, as all times here */
    uint64_t looked_at;
    uint64_t cpu_us; /* all that the process ever had, when looked at */
    uint64_t busy_us; /* since then it worked for so long */
    uint64_t wal_changed; /* when the WAL was written last */
    bool wrote;           /* a frame, since then */
    int waiter;           /* a thread that was waiting for a disk; or 0 */
    uint64_t waiter_sleeps;
};

/* Watch the process from now on. wal: the path of the database's WAL. */
void activity_begin(struct activity *a, uint32_t pid, const char *wal,
                    uint64_t now);

/* Judge anew, from the last look on. */
void activity_next(struct activity *a);

/* One look; some twenty in the time that is to be judged meet a process that waits for
 * its disk. Has it worked since activity_begin or activity_next? */
bool activity_look(struct activity *a, const char *wal, uint64_t now);

#endif
