/* The rules of a commit; see commit_rules.h. */
#include "lib/replica/commit_rules.h"

#include <assert.h>

#include "lib/base/error.h"

#define TO(state) (1u << COMMIT_##state)

/* The legal moves. */
static const unsigned moves[] = {
    [COMMIT_IDLE] = TO(WRITTEN),
    [COMMIT_WRITTEN] = TO(READY) | TO(DECIDED),
    [COMMIT_READY] = TO(PROPOSED) | TO(DECIDED),
    [COMMIT_PROPOSED] = TO(READY) | TO(DECIDED),
    [COMMIT_DECIDED] = TO(IDLE),
};

enum meaning { VERDICT, NOT_TAKEN, MAYBE_TAKEN };

/* What a leader's answer means. A leader is ready only when it has applied all of its log, and it
 * looks for a transaction there before it refuses it. So sending again is safe, and a refusal
 * holds for all earlier attempts, too. */
static enum meaning meaning_of(int answer)
{
    switch (answer) {
        case FLO_NOTLEADER: /* it does not lead, or not in this term */
        case FLO_BUSY:      /* it has too much under way, or lacks a record before the last */
            return NOT_TAKEN;
        case FLO_UNKNOWN: /* no answer; it has stopped leading; or it is too long ago to know */
            return MAYBE_TAKEN;
        default: /* FLO_OK: committed. FLO_LOST: others have the lock, or wrote. FLO_FULL, ... */
            return VERDICT;
    }
}

static void enter(struct commit *c, enum commit_state next)
{
    assert(moves[c->state] >> next & 1);
    c->state = next;
}

static void decide(struct commit *c, int outcome)
{
    assert(outcome != FLO_UNKNOWN || c->in_doubt || c->state == COMMIT_PROPOSED);
    enter(c, COMMIT_DECIDED);
    c->outcome = outcome;
    c->in_doubt = outcome == FLO_UNKNOWN;
}

/* The log has no more of the batch than was seen, and never will. */
static void decide_by_log(struct commit *c)
{
    if (c->n_seen > 0) {
        c->batch.n = c->n_seen;
    }
    decide(c, c->n_seen > 0 ? FLO_OK : FLO_LOST);
}

void commit_begin(struct commit *c)
{
    enter(c, COMMIT_WRITTEN);
    c->batch.n = c->n_seen = 0;
    c->in_doubt = false;
}

void commit_resume(struct commit *c, const struct commit_batch *batch)
{
    assert(batch->txid > 0 && batch->n > 0 && batch->n <= COMMIT_BATCH_MAX);
    commit_begin(c);
    c->batch = *batch;
    c->in_doubt = true;
}

void commit_collected(struct commit *c, const struct commit_batch *batch, int rc)
{
    assert(c->state == COMMIT_WRITTEN && c->n_seen == 0 && batch->n <= COMMIT_BATCH_MAX);
    c->batch = *batch;
    if (rc == FLO_OK) {
        enter(c, COMMIT_READY);
    } else if (rc == FLO_DUPLICATE) {
        decide(c, FLO_OK);
    } else {
        commit_give_up(c, rc);
    }
}

void commit_sent(struct commit *c)
{
    enter(c, COMMIT_PROPOSED);
}

void commit_answered(struct commit *c, int rc)
{
    assert(c->state == COMMIT_PROPOSED);
    if (rc == FLO_NOTFOUND && c->in_doubt) {
        decide(c, FLO_UNKNOWN); /* it may have been committed before the database was dropped */
    } else if (meaning_of(rc) == VERDICT) {
        decide(c, rc);
    } else {
        c->in_doubt = c->in_doubt || meaning_of(rc) == MAYBE_TAKEN;
        enter(c, COMMIT_READY);
    }
}

void commit_saw(struct commit *c, uint64_t txid, uint64_t commit_id)
{
    assert(c->state != COMMIT_IDLE);
    if (c->state == COMMIT_DECIDED || c->batch.n == 0 || txid != c->batch.txid + c->n_seen) {
        return;
    }
    if (!commit_has(c, txid, commit_id) || ++c->n_seen == c->batch.n) {
        decide_by_log(c);
    }
}

void commit_locked(struct commit *c, uint64_t txid)
{
    assert(c->state != COMMIT_IDLE && c->state != COMMIT_PROPOSED);
    if (c->state == COMMIT_DECIDED || c->batch.n == 0) {
        return;
    }
    if (txid >= c->batch.txid + c->n_seen) {
        commit_give_up(c, FLO_LOST); /* an earlier attempt may be among those that it has not seen */
    } else if (c->n_seen > 0) {
        decide_by_log(c);
    }
}

void commit_learned(struct commit *c, int outcome)
{
    assert(c->state == COMMIT_READY || c->state == COMMIT_PROPOSED);
    if (outcome == FLO_UNKNOWN) {
        c->in_doubt = true;
    } else {
        decide(c, outcome);
    }
}

void commit_follow(struct commit *c, int outcome)
{
    assert(c->state != COMMIT_IDLE);
    c->state = COMMIT_DECIDED;
    c->outcome = outcome;
    c->in_doubt = outcome == FLO_UNKNOWN;
}

void commit_give_up(struct commit *c, int why)
{
    assert(why != FLO_OK && why != FLO_UNKNOWN);
    if (c->state != COMMIT_DECIDED) {
        decide(c, c->in_doubt || c->state == COMMIT_PROPOSED ? FLO_UNKNOWN : why);
    }
}

void commit_end(struct commit *c)
{
    enter(c, COMMIT_IDLE);
}

uint64_t commit_last_txid(const struct commit *c)
{
    return c->batch.n > 0 ? c->batch.txid + c->batch.n - 1 : 0;
}

bool commit_has(const struct commit *c, uint64_t txid, uint64_t commit_id)
{
    const struct commit_batch *b = &c->batch;

    return c->state != COMMIT_IDLE && txid >= b->txid && txid - b->txid < b->n &&
           b->ids[txid - b->txid] == commit_id;
}

/* What was written behind the batch was never proposed. A batch that is not known was not,
 * either: all share its reason. */
int commit_outcome_of(const struct commit *c, uint64_t txid)
{
    assert(c->state == COMMIT_DECIDED && c->outcome != FLO_OK);
    return c->batch.n == 0 || txid <= commit_last_txid(c) ? c->outcome : FLO_LOST;
}
