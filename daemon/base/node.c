/* See node.h. */
#include "daemon/base/node.h"

#include "core/clock.h"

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

void node_look_for_stall(struct node *n)
{
    n->hooks->look_for_stall(n);
}

uint64_t node_cpu_ns(void)
{
    return (uint64_t)clock_ns(CLOCK_THREAD_CPUTIME_ID);
}

void node_is_alive(struct node *n)
{
    n->alive_at = uv_hrtime();
    n->alive_cpu_ns = node_cpu_ns();
}
