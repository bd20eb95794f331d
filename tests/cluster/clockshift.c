/* Loaded into a daemon (LD_PRELOAD), makes its real-time clock jump. CLOCKSHIFT names a symbolic
 * link whose target is the number of seconds to add; without the link, the clock is right. A link
 * can be replaced and read in one step each, so no thread sees half a number.
 *
 * The monotonic clocks go on as before, as they do when a real clock is set. So does time(): it is
 * compared with the times of files and with an S3 server's clock, which a test cannot move. With
 * CLOCKSHIFT_TIME set, time() jumps too, and with it the age of certificates. */
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long shift_s(void)
{
    const char *path = getenv("CLOCKSHIFT");
    char text[24] = "";
    int saved = errno;
    long seconds = 0;

    if (path != NULL && readlink(path, text, sizeof text - 1) > 0) {
        seconds = strtol(text, NULL, 10);
    }
    errno = saved;
    return seconds;
}

int clock_gettime(clockid_t clock_id, struct timespec *tp)
{
    int rc = (int)syscall(SYS_clock_gettime, clock_id, tp);

    if (rc == 0 && (clock_id == CLOCK_REALTIME || clock_id == CLOCK_REALTIME_COARSE)) {
        tp->tv_sec += shift_s();
    }
    return rc;
}

time_t time(time_t *timer)
{
    struct timespec now = {0};

    (void)syscall(SYS_clock_gettime, CLOCK_REALTIME_COARSE, &now);
    if (getenv("CLOCKSHIFT_TIME") != NULL) {
        now.tv_sec += shift_s();
    }
    if (timer != NULL) {
        *timer = now.tv_sec;
    }
    return now.tv_sec;
}
