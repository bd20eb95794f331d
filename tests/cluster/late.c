/* Linked into late/flotillad, a daemon on which a test that leaves something to chance fails every
 * time. The linker sends these calls here: see local.mk.
 *
 *  - Every replica applies what other nodes wrote APPLY_MS late, the leader's too.
 *  - A new leader is ready LEADER_MS after its election.
 *  - A WAL that is restarted with a write is restarted RESTART_MS late.
 *
 * All of these happen on a busy machine, so nothing but a deadline may depend on them. */
#include <assert.h>
#include <raft.h>
#include <stdlib.h>

#include "lib/base/clock.h"
#include "daemon/db/db_impl.h"

#define APPLY_MS 40
#define LEADER_MS 200
#define RESTART_MS 400

bool __real_db_claim(struct db *db, enum db_owner reason);
bool __wrap_db_claim(struct db *db, enum db_owner reason);
int __real_raft_barrier(struct raft *r, struct raft_barrier *req, raft_barrier_cb cb);
int __wrap_raft_barrier(struct raft *r, struct raft_barrier *req, raft_barrier_cb cb);
int __real_replica_restart_wal_now(struct replica *r);
int __wrap_replica_restart_wal_now(struct replica *r);

static void pause_run(struct job *job)
{
    (void)job;
    sleep_ms(APPLY_MS);
}

static void pause_done(struct job *job)
{
    free(job);
}

/* The caller posts the job that applies next, and a worker runs its jobs in order. */
bool __wrap_db_claim(struct db *db, enum db_owner reason)
{
    bool claimed = __real_db_claim(db, reason);

    if (claimed && reason == DB_FOR_APPLY) {
        struct job *pause = malloc(sizeof *pause);

        assert(pause != NULL);
        *pause = (struct job){.run = pause_run, .done = pause_done};
        worker_post(&db->worker, pause);
    }
    return claimed;
}

/* A leader is ready once its barrier is applied. It repeats a refused one at each tick. */
int __wrap_raft_barrier(struct raft *r, struct raft_barrier *req, raft_barrier_cb cb)
{
    static raft_term term;
    static uint64_t elected_at;

    if (term != raft_current_term(r)) {
        term = raft_current_term(r);
        elected_at = now_ms();
    }
    return now_ms() - elected_at < LEADER_MS ? RAFT_BUSY : __real_raft_barrier(r, req, cb);
}

int __wrap_replica_restart_wal_now(struct replica *r)
{
    sleep_ms(RESTART_MS);
    return __real_replica_restart_wal_now(r);
}
