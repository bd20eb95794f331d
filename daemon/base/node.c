/* See node.h. */
#include "daemon/base/node.h"

#include "lib/base/clock.h"
#include <stdio.h>

#include "lib/base/error.h"

void node_changed(struct node *n)
{
    n->hooks->changed(n);
}

void node_tick_soon(struct node *n)
{
    if (n->on_tick != NULL && !n->closing) {
        uv_timer_start(&n->tick, n->on_tick, 1, 1); /* the tick sets its own pace again */
    }
}

/* A pause between the two readings makes the difference too small, which the loop's new time makes up for. */
void node_set_clock(struct node *n)
{
    int64_t boot_ns = clock_ns(CLOCK_BOOTTIME);
    int64_t suspended_ms = (boot_ns - clock_ns(CLOCK_MONOTONIC)) / 1000000;

    if (suspended_ms > (int64_t)n->suspended_ms) {
        n->suspended_ms = (uint64_t)suspended_ms;
        uv_update_time(n->loop);
    }
}

void node_look_for_stall(struct node *n)
{
    node_set_clock(n);
    n->hooks->look_for_stall(n);
}

uint64_t node_cpu_ns(void)
{
    return (uint64_t)clock_ns(CLOCK_THREAD_CPUTIME_ID);
}

void node_is_alive(struct node *n)
{
    n->alive_at = node_now_ms();
    n->alive_cpu_ns = node_cpu_ns();
}

int node_fail(struct node *n, int rc, const char *what, const char *why)
{
    snprintf(n->errmsg, sizeof n->errmsg, "%.100s: %.350s", what, why);
    return rc;
}

int node_fail_thread(struct node *n, const char *what)
{
    return node_fail(n, FLO_NOMEM, what, "cannot be started: too little memory, or too many processes");
}
