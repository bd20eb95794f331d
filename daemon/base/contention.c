/* Commits that others waited for; see contention.h. */
#include "daemon/base/contention.h"

void contention_note(struct contention *c, uint64_t now, bool others_wait, uint64_t locked_ms,
                     uint64_t commit_ms)
{
    struct contention_second *s = &c->ring[now / 1000 % CONTENTION_SECONDS];

    if (s->second != now / 1000) {
        *s = (struct contention_second){.second = now / 1000};
    }
    s->commits++;
    s->blocking += others_wait && commit_ms >= locked_ms / 4;
}

bool contention_is_high(const struct contention *c, uint64_t now)
{
    uint64_t commits = 0, blocking = 0;

    for (unsigned i = 0; i < CONTENTION_SECONDS; i++) {
        if (now / 1000 - c->ring[i].second < CONTENTION_SECONDS) {
            commits += c->ring[i].commits;
            blocking += c->ring[i].blocking;
        }
    }
    return blocking >= CONTENTION_LEAST && blocking > commits / 2;
}
