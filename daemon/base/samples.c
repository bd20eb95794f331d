/* A ring of samples; see samples.h. */
#include "daemon/base/samples.h"

#include <math.h>

#include "daemon/base/module.h"

static const struct sample unknown = {.commits = NAN, .mean_ms = NAN, .slowest_ms = NAN};

/* What was counted since the last call; then begins anew. */
static struct sample take(struct samples *s, uint64_t now_ms, struct node_counters *c)
{
    uint64_t answered = c->commit_ms_bucket[COMMIT_BUCKETS - 1];
    struct sample new = unknown;

    if (s->at_ms != 0) {
        new.commits = (float)((double)(c->txn_seen - s->txn_seen) * 1000 /
                              (double)(now_ms - s->at_ms));
        if (answered > s->answered) {
            new.mean_ms = (float)((c->commit_seconds_sum - s->answered_seconds) * 1000 /
                                  (double)(answered - s->answered));
            new.slowest_ms = (float)c->commit_ms_slowest;
        }
    }
    c->commit_ms_slowest = 0;
    s->at_ms = now_ms;
    s->txn_seen = c->txn_seen;
    s->answered = answered;
    s->answered_seconds = c->commit_seconds_sum;
    return new;
}

void samples_tick(struct node *n)
{
    struct samples *s = &n->samples;
    uint64_t now_ms = uv_now(n->loop), second = now_ms / 1000;
    uint64_t last = second > SAMPLES_MAX ? second - SAMPLES_MAX : 0;

    if (second == s->newest || !n->replayed) { /* what is replayed is no news */
        return;
    }
    last = s->newest > last ? s->newest : last;
    while (++last < second) { /* not sampled: it has just begun, or stood still */
        s->of[last % SAMPLES_MAX] = unknown;
    }
    s->of[second % SAMPLES_MAX] = take(s, now_ms, &n->counters);
    s->of[second % SAMPLES_MAX].leader = n->view.id;
    s->newest = second;
}

uint64_t samples_after(const struct samples *s, uint64_t second)
{
    uint64_t oldest = s->newest >= SAMPLES_MAX ? s->newest - SAMPLES_MAX + 1 : 1;

    /* A later second is from before the machine was started. */
    return second >= oldest && second <= s->newest ? second + 1 : oldest;
}

const struct module samples_module = {.tick = samples_tick};
