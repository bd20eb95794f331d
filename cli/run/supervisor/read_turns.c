/* See read_turns.h. */
#include "cli/run/supervisor/read_turns.h"

#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#define AGAIN_MS 50 /* a thread that was sent back has returned by then */

/* The confirmation may need an unlock, for which another thread needs the caller's mutex. */
static bool holds_up_an_unlock(const struct session *s, const struct call *c, int fd)
{
    char info[32];

    snprintf(info, sizeof info, "fdinfo/%d", fd);
    return (s->lock_at >= 0 && s->committer != 0) || call_number(c, info, " WRITE ") >= 0;
}

static bool is_somebodys_turn(const struct session *s, int64_t now)
{
    for (const struct read_turn *t = s->turns; t < s->turns + READ_TURNS; t++) {
        if (t->is_confirmed && now < t->until) {
            return true;
        }
    }
    return false;
}

/* If the replica moves, the caller gets its lock but finds its header old, and so comes back. */
static bool confirm_all(struct session *s, struct call *c, struct read_turn *own, int64_t begun)
{
    bool has_moved = false, is_fresh = session_confirm(s, c, &has_moved);
    struct read_turn confirmed = {.until = run_now() + AGAIN_MS, .is_confirmed = true, .has_old_header = has_moved};

    for (struct read_turn *t = s->turns; t < s->turns + READ_TURNS; t++) {
        confirmed.thread = t->thread;
        *t = is_fresh && begun < t->until ? confirmed : (struct read_turn){};
    }
    *own = (struct read_turn){c->n.pid, is_fresh && has_moved ? confirmed.until : 0, true, false};
    return is_fresh;
}

bool read_turns_admit(struct session *s, struct call *c, int fd)
{
    struct read_turn *own = &s->turns[c->n.pid % READ_TURNS];
    int64_t now = run_now();

    if (atomic_exchange(&s->has_passed, false)) { /* those threads may have begun other reads since */
        memset(s->turns, 0, sizeof s->turns);
    }
    if (own->thread == c->n.pid && own->is_confirmed && now < own->until) {
        bool may_lock = !own->has_old_header;

        own->has_old_header = false;
        own->until = may_lock ? 0 : own->until;
        return may_lock;
    }
    if (is_somebodys_turn(s, now) || holds_up_an_unlock(s, c, fd)) {
        *own = (struct read_turn){.thread = c->n.pid, .until = now + AGAIN_MS};
        return false;
    }
    return confirm_all(s, c, own, now);
}
