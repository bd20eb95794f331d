/* Disks and links that stay bad until sick_cure(). liveness.c chooses them; os.c, vfs.c,
 * worker.c, net.c and raft.c ask here how long an access or a message takes.
 *
 * A daemon's loop is no coroutine, and cannot wait in the middle of an event. So an access on the
 * loop succeeds, as if from the cache. If the disk blocks the loop, that event is the last. */
#include <string.h>

#include "tests/sim/sim.h"

#define SLOW_WRITE_US 20000

struct sickness sick;

bool sick_disk_hangs(int node)
{
    return sick.disks[node].state == DISK_IS_FROZEN || sick.disks[node].state == DISK_IS_DEAD;
}

void sick_block_loop(int node)
{
    struct proc *daemon = nodes[node].daemon;

    if (sick.disks[node].blocks_loop && daemon->stopped_until < sick.until) {
        note("the loop of node %d waits for its disk", node + 1);
        count(hung_loop);
        daemon->stopped_until = sick.until;
    }
}

static void hang(enum disk_access access)
{
    if (coro_current() == NULL) {
        if (sim.cur->daemon) {
            sick_block_loop(sim.cur->node);
        }
        return;
    }
    note("%s of node %d waits for its disk", sim.cur->daemon ? "a thread" : "a client",
         sim.cur->node + 1);
    if (!sim.cur->daemon) {
        count(hung_application);
    } else if (access == ACCESS_JOURNAL) {
        count(hung_journal);
    } else {
        count(hung_job);
    }
    coro_sleep(sick.until - sim.now + rnd_between(1, 1000));
}

void sick_disk_access(enum disk_access access)
{
    enum disk_state state;

    if (sim.now >= sick.until || sim.cur->node < 0) {
        return;
    }
    state = sick.disks[sim.cur->node].state;
    if (state == DISK_IS_DEAD || (state == DISK_IS_FROZEN && access != ACCESS_READ)) {
        hang(access);
    } else if (state == DISK_IS_SLOW && access != ACCESS_READ && coro_current() != NULL) {
        count(slowed_write);
        coro_sleep(rnd_between(1, SLOW_WRITE_US));
    }
}

bool disk_is_slow(int node)
{
    return nodes[node].slow_disk || sick.disks[node].state == DISK_IS_SLOW;
}

uint64_t sick_link_us(int from, int to, size_t bytes)
{
    struct sick_link *l = &sick.links[from][to];

    if (l->delay_us == 0) {
        return 0;
    }
    count(slowed_message);
    if (l->busy_until < sim.now) {
        l->busy_until = sim.now;
    }
    l->busy_until += bytes * 1000000 / l->bytes_per_s;
    return l->busy_until - sim.now + l->delay_us;
}

void sick_cure(void)
{
    note("all are well again");
    memset(&sick, 0, sizeof sick);
}
