/* Time that no clock setting changes, the time of day, and a pause. */
#ifndef FLOTILLA_CLOCK_H
#define FLOTILLA_CLOCK_H

#include <stdint.h>
#include <time.h>

int64_t clock_ns(clockid_t clock); /* 0: it is the clock of a process or thread that has ended */

/* One monotonic clock for all processes of a machine. */
int64_t uptime_us(void);
int64_t uptime_ms(void);
uint64_t now_ms(void); /* uptime_ms, for unsigned deadlines */
struct timespec uptime_after(uint64_t ms); /* for pthread_cond_clockwait with CLOCK_MONOTONIC */

/* For leases: unlike the above, it goes on while the machine is suspended. */
int64_t boot_ms(void);

/* Since 1970. */
int64_t wall_us(void);
int64_t wall_ms(void);

void sleep_ms(unsigned ms);

/* Between a command's polls: briefly at first, and longer the longer it has been polling. One thread only. */
void sleep_to_poll(unsigned most_ms);

static inline int64_t earlier(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

#endif
