/* Makes small transactions take the ways of large ones, which costs no more than a small write.
 *
 * The commit id decides a transaction's way, because a daemon and the client that takes over from it
 * must build the same parcel. Only a transaction that has the lock alone is cut early: the extension
 * relies on the real size of a record when it lets others write behind a shared one. */
#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/format/txn_builder.h"
#include "tests/sim/sim.h"

static thread_local bool has_lock_alone;
static uint64_t slow_until; /* no parcel is synced before that */

WRAP(int, replica_collect, struct replica *r, uint32_t last_frame, uint32_t n_pages, const uint8_t *header,
     uint64_t commit_id, uint32_t origin, uint64_t max_bytes, struct txn_builder *b)
{
    int rc;

    has_lock_alone = header != NULL; /* a shared transaction holds none back */
    rc = FALLIBLE(replica_collect, r, last_frame, n_pages, header, commit_id, origin, max_bytes, b);
    has_lock_alone = false;
    if (rc == FLO_CORRUPT && sim.scripted) {
        r->corrupt_page = 2;
    }
    return rc;
}

WRAP(int, txn_builder_page, struct txn_builder *b, uint32_t pgno, const void *image, const void *before)
{
    uint64_t lot = mix(sim.seed, b->head.commit_id);
    bool is_cut_early = has_lock_alone && !sim.steady && lot % 1000 < sim.cut_early;

    if (is_cut_early) { /* each record is as long as all before it, so that there are few */
        b->record_bytes = b->bytes / 2 < RECORD_BYTES_TARGET ? b->bytes / 2 : RECORD_BYTES_TARGET;
    }
    if (lot / 1000 % 3 != 0 || sim.scripted) {
        b->in_log_bytes = 1; /* a second record makes it a parcel */
    }
    return __real_txn_builder_page(b, pgno, image, before);
}

/* The extension looks for an interrupt every 100 ms, and a real parcel takes longer than that. */
static void interrupt_its_client(uint64_t commit_id)
{
    for (int k = 0; k < SIM_CLIENTS; k++) {
        struct proc *client = nodes[sim.cur->node].clients[k];

        if (client != NULL && client->trail.commit_id == commit_id) {
            count(parcel_interrupted);
            ambush_interrupt(client);
            slow_until = sim.now + rnd_below(300000);
        }
    }
}

WRAP(int, txn_builder_finish, struct txn_builder *b, uint64_t after)
{
    if (b->has_parcel) {
        note("node %d makes parcel %016llx for txid %llu", sim.cur->node + 1,
             (unsigned long long)b->head.commit_id, (unsigned long long)b->head.txid);
        sim.counters[sim.cur->daemon ? COUNT_parcel_of_daemon : COUNT_parcel_of_guest]++;
        if (swarm_has(WITH_INTERRUPTS) && chance(sim.cur->daemon ? 60 : 300)) {
            interrupt_its_client(b->head.commit_id);
        }
    }
    return __real_txn_builder_finish(b, after);
}

WRAP(int, parcel_sync, struct parcel *p, const char *dir)
{
    ambush_parcel();
    if (sim.now < slow_until && coro_current() != NULL) {
        coro_sleep(slow_until - sim.now);
    }
    return __real_parcel_sync(p, dir);
}

/* The first step of a resync, which takes a while with a large database. */
WRAP(int, replica_rehash, struct replica *r)
{
    if (sim.cur->daemon && coro_current() != NULL && !sim.healing && (doom_is_near() || chance(200))) {
        coro_sleep(rnd_below(2000000));
    }
    return __real_replica_rehash(r);
}

WRAP(int, replica_replace_commit, struct replica *r, uint32_t n_pages, struct position position)
{
    int rc = __real_replica_replace_commit(r, n_pages, position);

    sim.counters[COUNT_resync_finished] += rc == FLO_OK && sim.cur->daemon;
    return rc;
}
