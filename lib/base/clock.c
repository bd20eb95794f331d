#include "lib/base/clock.h"

#include <sys/param.h>

static struct timespec from_us(uint64_t us)
{
    return (struct timespec){.tv_sec = (time_t)(us / 1000000), .tv_nsec = (long)(us % 1000000) * 1000};
}

int64_t clock_ns(clockid_t clock)
{
    struct timespec t;

    return clock_gettime(clock, &t) == 0 ? (int64_t)t.tv_sec * 1000000000 + t.tv_nsec : 0;
}

int64_t uptime_us(void)
{
    return clock_ns(CLOCK_MONOTONIC) / 1000;
}

int64_t uptime_ms(void)
{
    return uptime_us() / 1000;
}

uint64_t now_ms(void)
{
    return (uint64_t)uptime_ms();
}

struct timespec uptime_after(uint64_t ms)
{
    return from_us((uint64_t)uptime_us() + ms * 1000);
}

int64_t boot_ms(void)
{
    return clock_ns(CLOCK_BOOTTIME) / 1000000;
}

int64_t wall_us(void)
{
    return clock_ns(CLOCK_REALTIME) / 1000;
}

int64_t wall_ms(void)
{
    return wall_us() / 1000;
}

void sleep_ms(unsigned ms)
{
    struct timespec t = from_us((uint64_t)ms * 1000);

    nanosleep(&t, NULL);
}

void sleep_to_poll(unsigned most_ms)
{
    static uint64_t first_ms;

    first_ms = first_ms != 0 ? first_ms : now_ms();
    sleep_ms((unsigned)MIN(most_ms, 2 + (now_ms() - first_ms) / 8));
}
