/* Which job gets a slot, a place in a queue, or memory. The rule is that of daemon/base/share.h. */
#include "daemon/sql/service_impl.h"

#include <assert.h>

/* A database that has finished no write for STALLED_MS may be locked for long. Only LOCK_WAITERS of a caller's
 * writes then get a worker, which keeps its place at the lock. When one succeeds, the others follow. */
#define STALLED_MS 250
#define LOCK_WAITERS 4

/* The taken slots of one class. */
struct holders
{
    unsigned n;
    struct
    {
        const struct claim *claim;
        const struct sql_job *job; /* NULL: none is under way */
    } list[SQL_SLOTS];
};

static struct sql_range slots_of(const struct sql_service *service, enum sql_class c)
{
    return sql_slots_of(service->o.sql, c);
}

static bool needs_lock(const struct sql_job *job)
{
    return job != NULL && job->service->o.sql && (job->class == SQL_WRITE || job->begins_to_write);
}

bool sql_slot_is_taken(struct sql_service *service, unsigned slot)
{
    const struct sql_process *p = *sql_worker_of(service, slot);

    return service->slots[slot].job != NULL || service->slots[slot].orphan || (p != NULL && p->stream.began_at != 0);
}

static void add_holder(struct holders *h, const struct claim *claim, const struct sql_job *job)
{
    assert(h->n < SQL_SLOTS);
    h->list[h->n].claim = claim;
    h->list[h->n++].job = job;
}

static void find_holders(struct sql_service *service, enum sql_class c, struct holders *h)
{
    struct sql_range r = slots_of(service, c);

    h->n = 0;
    for (unsigned i = r.first; i < r.end; i++) {
        if (sql_slot_is_taken(service, i)) {
            add_holder(h, &service->users[i].claim, service->slots[i].job);
        }
    }
}

/* ---- Slots ----------------------------------------------------------------------------------- */

static bool is_stalled(const struct sql_job *job)
{
    const struct sql_service *service = job->service;
    struct sql_range r = slots_of(service, job->class);
    uint64_t now = uv_now(service->loop);

    for (const struct sql_user *u = service->users + r.first; u < service->users + r.end; u++) {
        if (now - u->wrote_at < STALLED_MS && source_equal(u->claim.database, job->claim.database)) {
            return false;
        }
    }
    return true;
}

/* A job that began at an earlier txid may have had the lock since, and be reading now. */
static bool is_alike(const struct sql_job *other, const struct sql_job *job)
{
    return other != NULL && claim_equal(&other->claim, &job->claim) && needs_lock(other) == needs_lock(job) &&
           (other->txid == job->txid || !needs_lock(job));
}

static bool awaits_lock(const struct holders *h, const struct sql_job *job)
{
    unsigned n = 0;

    if (!needs_lock(job) || job->lock_is_idle || !is_stalled(job)) {
        return false;
    }
    for (unsigned i = 0; i < h->n; i++) {
        n += is_alike(h->list[i].job, job);
    }
    return n >= LOCK_WAITERS;
}

/* The lowest rank goes first. UINT64_MAX: the job may not have a slot now. The key-value API leaves no slots
 * free, because its requests are short and all wait for the same lock. */
static uint64_t rank_of(const struct holders *h, const struct sql_job *job)
{
    struct sql_range r = slots_of(job->service, job->class);
    struct share s = {.claim = job->claim};

    for (unsigned i = 0; i < h->n; i++) {
        share_count(&s, h->list[i].claim, 1);
    }
    if (job->service->o.sql && (!share_allows(&s, 1, r.end - r.first) || awaits_lock(h, job))) {
        return UINT64_MAX;
    }
    return share_held(&s);
}

/* A worker that served the database last still has it open, and its statements compiled. */
static bool find_slot(const struct sql_job *job, unsigned *slot)
{
    struct sql_service *service = job->service;
    struct sql_range r = slots_of(service, job->class);
    bool has_one = false;

    for (unsigned i = r.first; i < r.end; i++) {
        if (!sql_process_ready(*sql_worker_of(service, i)) || sql_slot_is_taken(service, i)) {
            continue;
        }
        if (source_equal(service->users[i].claim.database, job->claim.database)) {
            *slot = i;
            return true;
        }
        *slot = has_one ? *slot : i;
        has_one = true;
    }
    return has_one;
}

struct sql_job *sql_schedule_next(struct sql_service *service, enum sql_class c, unsigned *slot)
{
    struct sql_job *best = NULL;
    uint64_t lowest = UINT64_MAX;
    struct holders h;

    if (service->queues[c].first == NULL) {
        return NULL;
    }
    find_holders(service, c, &h);
    for (struct sql_job *job = service->queues[c].first; job != NULL && lowest > 0; job = job->next) {
        uint64_t rank = is_alike(job->prev, job) ? UINT64_MAX : rank_of(&h, job); /* it would not come first */

        if (rank < lowest) {
            lowest = rank;
            best = job;
        }
    }
    return best != NULL && find_slot(best, slot) ? best : NULL;
}

unsigned sql_schedule_n_due(struct sql_service *service, enum sql_class c)
{
    struct holders h;
    unsigned n = 0;

    assert(service->o.sql);
    find_holders(service, c, &h);
    for (const struct sql_job *job = service->queues[c].first; job != NULL; job = job->next) {
        if (rank_of(&h, job) != UINT64_MAX) {
            add_holder(&h, &job->claim, job);
            n++;
        }
    }
    return n;
}

bool sql_schedule_awaits_lock(const struct sql_job *job)
{
    struct holders h;

    find_holders(job->service, job->class, &h);
    return awaits_lock(&h, job);
}

/* ---- Queues and memory ----------------------------------------------------------------------- */

/* The queues have no total: each job has a connection, and those are shared (daemon/http/places.h). */
bool sql_schedule_may_queue(const struct sql_job *job)
{
    unsigned n = 0;

    for (const struct sql_job *j = job->service->queues[job->class].first; j != NULL; j = j->next) {
        n += claim_equal(&j->claim, &job->claim);
    }
    return n < job->service->o.queue_max;
}

/* Callers that may only read are counted apart, so that they cannot use up the memory of writers. What a caller
 * has overdrawn holds up no other. */
bool sql_schedule_may_keep(const struct sql_job *job, uint64_t bytes)
{
    struct share s = {.claim = job->claim};

    for (const struct sql_job *j = job->service->newest; j != NULL; j = j->older) {
        if (j->may_write == job->may_write && (!j->is_overdrawn || source_equal(j->claim.caller, job->claim.caller))) {
            share_count(&s, &j->claim, j->body.len + j->answer.body.len);
        }
    }
    return share_allows(&s, bytes, SQL_MEMORY_MAX);
}
