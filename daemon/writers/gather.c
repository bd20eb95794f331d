/* See gather.h. */
#include "daemon/writers/gather.h"

static uint64_t at_most(uint64_t ms, uint64_t limit)
{
    return ms < limit ? ms : limit;
}

static uint64_t share_ms(const struct gather *g, uint64_t now)
{
    return g->commit_ms / (now - g->returned_at <= 1 ? 2 : 4);
}

void gather_committed(struct gather *g, uint64_t took_ms)
{
    g->commit_ms = at_most(took_ms, g->last_ms);
    g->last_ms = took_ms;
}

void gather_answered(struct gather *g, struct gather_client *c, uint64_t now)
{
    if (g->answered_at != now) {
        g->answered_at = now;
        g->n_expected = 0;
    }
    c->answered_at = now;
    g->n_expected += c->is_prompt;
}

void gather_returned(struct gather *g, struct gather_client *c, uint64_t now)
{
    g->returned_at = now;
    if (c->answered_at == 0) {
        return;
    }
    if (c->is_prompt && c->answered_at == g->answered_at && g->n_expected > 0) {
        g->n_expected--;
    }
    c->is_prompt = now - c->answered_at <= gather_patience_ms(g, false, now);
    c->answered_at = 0;
}

bool gather_expects(const struct gather *g, uint64_t now)
{
    return g->n_expected > 0 && now - g->answered_at < at_most(share_ms(g, now), GATHER_MOST_MS);
}

uint64_t gather_patience_ms(const struct gather *g, bool is_last, uint64_t now)
{
    uint64_t ms = at_most(is_last ? 2 * g->commit_ms : share_ms(g, now), GATHER_MOST_MS);

    return ms > GATHER_LEAST_MS ? ms : GATHER_LEAST_MS;
}
