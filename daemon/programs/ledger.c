/* The rules of programs' leases; see ledger.h. */
#include "daemon/programs/ledger.h"

#include <assert.h>
#include <string.h>

#include "lib/base/error.h"

/* ---- Leases -------------------------------------------------------------------------------- */

/* A singleton's lease, whoever holds it; or the one that this runner of --where-leads holds. */
static struct ledger_lease *find_lease(struct ledger *l, const char *name, uint64_t runner)
{
    for (struct ledger_lease *e = l->leases; e < l->leases + l->n_leases; e++) {
        if (strcmp(e->is.name, name) == 0 && (!program_follows_leader(name) || e->is.runner == runner)) {
            return e;
        }
    }
    return NULL;
}

static bool replaces(const struct program_lease *record, const struct program_lease *old)
{
    return program_follows_leader(record->name) ? record->number == old->number
                                                : strcmp(record->name, old->name) == 0;
}

/* A runner can leave while the record that grants it a lease is still being committed. */
static bool has_left(const struct ledger *l, uint64_t runner)
{
    const struct ledger_runner *r = ledger_runner(l, runner);

    return r != NULL && r->said.state == RUNNER_LEAVES;
}

bool ledger_apply(struct ledger *l, const struct program_lease *record, uint64_t now)
{
    unsigned i = 0;

    while (i < l->n_leases && !replaces(record, &l->leases[i].is)) {
        i++;
    }
    if (i == LEDGER_LEASES) {
        return false;
    }
    if (i == l->n_leases) {
        l->leases[l->n_leases++] = (struct ledger_lease){0};
    }
    if (record->node == 0) {
        l->leases[i] = l->leases[--l->n_leases];
    } else if (record->number == l->leases[i].is.number && record->is_stopped) {
        l->leases[i].is = *record;
        l->leases[i].move_to = 0;
    } else if (record->number == l->leases[i].is.number || record->runner == 0) {
        l->leases[i].is = *record; /* a move goes on */
    } else {
        l->leases[i] = (struct ledger_lease){.is = *record, .renewed_at = now,
                                             .is_given_back = has_left(l, record->runner)};
    }
    if (record->number > l->last_number) {
        l->last_number = record->number;
    }
    return true;
}

bool ledger_is_stopped(const struct ledger *l, const char *name)
{
    for (const struct ledger_lease *e = l->leases; e < l->leases + l->n_leases; e++) {
        if (e->is.is_stopped && strcmp(e->is.name, name) == 0) {
            return true;
        }
    }
    return false;
}

static bool is_ending(const struct ledger *l, const struct ledger_lease *e)
{
    return l->is_changing && l->change.number == e->is.number && l->change.runner == 0;
}

int ledger_admits(const struct ledger *l, uint32_t lease)
{
    if (lease == 0 || lease > l->last_number) {
        return FLO_OK;
    }
    for (const struct ledger_lease *e = l->leases; e < l->leases + l->n_leases; e++) {
        if (e->is.number == lease && e->is.runner != 0) {
            return is_ending(l, e) ? FLO_BUSY : FLO_OK;
        }
    }
    return FLO_LOST;
}

static void propose(struct ledger *l, const struct program_lease *change)
{
    assert(!l->is_changing);
    l->is_changing = true;
    l->change = *change;
}

static bool is_over(const struct ledger_lease *e, uint64_t now)
{
    return e->is_given_back || now >= e->renewed_at + program_lease_ms(e->is.name, e->is.grace_ms);
}

static void end_if_over(struct ledger *l, const struct ledger_lease *e, uint64_t now)
{
    if (e->is.runner != 0 && is_over(e, now) && !l->is_changing) {
        struct program_lease ended = e->is;

        ended.runner = 0;
        ended.node = program_follows_leader(ended.name) ? 0 : ended.node;
        propose(l, &ended);
    }
}

/* ---- Runners ------------------------------------------------------------------------------- */

static unsigned place_of(const struct ledger *l, uint64_t runner)
{
    unsigned i = 0;

    while (i < l->n_runners && l->runners[i].said.runner != runner) {
        i++;
    }
    return i;
}

const struct ledger_runner *ledger_runner(const struct ledger *l, uint64_t runner)
{
    unsigned i = place_of(l, runner);

    return i < l->n_runners ? &l->runners[i] : NULL;
}

static bool has_served(enum runner_state state)
{
    return state == RUNNER_RUNS || state == RUNNER_FAILS_CHECK;
}

static int note_report(struct ledger *l, const struct runner_report *said, uint64_t now)
{
    unsigned i = place_of(l, said->runner);
    struct ledger_runner *r = l->runners + i;

    if (i == LEDGER_RUNNERS) {
        return FLO_TOOBIG;
    }
    if (i == l->n_runners) {
        l->runners[l->n_runners++].is_heard = false;
    }
    if (!r->is_heard) {
        *r = (struct ledger_runner){.is_heard = true, .first_heard_at = now, .state_since = now, .host_since = now};
    } else if (said->serial < r->said.serial) {
        return FLO_STALE;
    }
    if (said->state != r->said.state && !(has_served(said->state) && has_served(r->said.state))) {
        r->state_since = now;
    }
    if (said->host != r->said.host) {
        r->host_since = now;
    }
    r->served_ms = said->state == RUNNER_RUNS && r->said.state == RUNNER_RUNS ? r->served_ms + now - r->heard_at : 0;
    r->said = *said;
    r->heard_at = now;
    return FLO_OK;
}

/* Call this before the report is noted. A runner that was silent for a while repeats its old failures. */
static bool has_new_failure(const struct ledger *l, const struct runner_report *r)
{
    const struct ledger_runner *known = ledger_runner(l, r->runner);

    return r->failures != 0 &&
           (known != NULL ? r->failures != known->said.failures : r->failures > endings_get(&l->endings, r->name, r->node));
}

static void count_endings(struct ledger *l, const struct ledger_runner *holder, bool has_failed, uint64_t now)
{
    const struct runner_report *r = &holder->said;

    if (has_failed) {
        uint32_t times = endings_get(&l->endings, r->name, r->node) + 1;

        endings_set(&l->endings, r->name, r->node, times > r->failures ? times : r->failures);
    } else if (r->state == RUNNER_RUNS && now - holder->state_since >= PROGRAM_STEADY_MS) {
        endings_clear(&l->endings, r->name);
    }
}

static uint32_t failures_of(const struct ledger *l, const struct ledger_runner *r)
{
    uint32_t times = endings_repeated(&l->endings, r->said.name, r->said.node);

    return times > r->said.failures ? times : r->said.failures;
}

/* ---- Choosing the next holder of a singleton ----------------------------------------------- */

/* An administrator's choice cuts a rest short. */
static bool is_candidate(const struct ledger_runner *r, const char *name, uint32_t move_to, uint64_t now)
{
    return r->is_heard && now - r->heard_at < RUNNER_FRESH_MS && r->said.host != HOST_WITHOUT_DAEMON &&
           (r->said.state == RUNNER_STANDS_BY || (r->said.state == RUNNER_RESTS && r->said.node == move_to)) &&
           strcmp(r->said.name, name) == 0;
}

/* Among equals, the last holder's node has the program's other files. */
static bool is_better(const struct ledger *l, const struct ledger_runner *a, const struct ledger_runner *b,
                      const struct ledger_lease *e)
{
    if ((a->said.node == e->move_to) != (b->said.node == e->move_to)) {
        return a->said.node == e->move_to;
    }
    if (a->is_deaf != b->is_deaf) {
        return b->is_deaf;
    }
    if (a->said.host != b->said.host) {
        return a->said.host < b->said.host;
    }
    if (failures_of(l, a) != failures_of(l, b)) {
        return failures_of(l, a) < failures_of(l, b);
    }
    return a->said.node == e->is.node && b->said.node != e->is.node;
}

/* While the lease is held, only other nodes count. NULL: there is none. */
static const struct ledger_runner *best_candidate(const struct ledger *l, const struct ledger_lease *e, uint64_t now)
{
    const struct ledger_runner *best = NULL;

    for (const struct ledger_runner *r = l->runners; r < l->runners + l->n_runners; r++) {
        if (is_candidate(r, e->is.name, e->move_to, now) && (e->is.runner == 0 || r->said.node != e->is.node) &&
            (best == NULL || is_better(l, r, best, e))) {
            best = r;
        }
    }
    return best;
}

/* After a time without a leader, the runners return in any order. The first one must not take the program
 * away from its files, unless their node has given it up. */
static bool waits_for_home(const struct ledger *l, const struct ledger_lease *e, uint64_t now)
{
    if (e->move_to != 0 || now >= l->listens_since + HOME_WAIT_MS) {
        return false;
    }
    for (const struct ledger_runner *r = l->runners; r < l->runners + l->n_runners; r++) {
        if (r->said.node == e->is.node && strcmp(r->said.name, e->is.name) == 0 &&
            (r->said.state == RUNNER_LEAVES || r->said.state == RUNNER_RESTS)) {
            return false;
        }
    }
    return true;
}

static bool is_hindered(const struct ledger_runner *holder, uint64_t now)
{
    enum runner_host host = holder->said.host;

    return (holder->said.state == RUNNER_STARTS && now - holder->state_since >= HOLDER_STARTING_MS) ||
           (host != HOST_WELL && now - holder->host_since >= (host == HOST_SICK ? HOLDER_SICK_MS : HOLDER_UNSERVED_MS));
}

/* A runner's failures are remembered for minutes. So they do not count against a holder that cannot start. */
static bool can_relieve(const struct ledger_runner *next, const struct ledger_runner *holder)
{
    return next->said.host == HOST_WELL &&
           (holder->said.state == RUNNER_STARTS || (next->said.failures == 0 && !next->is_deaf));
}

/* ---- Answers ------------------------------------------------------------------------------- */

/* Over a slow or one-way link, a runner's reports may arrive while it gets no answer in time. Such reports
 * must not renew the lease for ever. */
static bool misses_answers(struct ledger_lease *e, const struct runner_report *holder, uint64_t now)
{
    if (runner_has_lease(holder->state) || e->is_given_back) {
        e->offered_at = 0;
    } else if (e->offered_at == 0) {
        e->offered_at = now;
    }
    return e->offered_at != 0 && now - e->offered_at >= HOLDER_UNAWARE_MS;
}

static struct runner_answer renew(struct ledger *l, struct ledger_lease *e, const struct ledger_runner *r,
                                  uint64_t now)
{
    e->renewed_at = now;
    e->is_inherited = false;
    if (e->is.is_stopped) {
        return (struct runner_answer){.order = ORDER_STOP, .lease = e->is.number};
    }
    if (program_follows_leader(e->is.name)) {
        e->move_to = e->is.node != l->leader ? l->leader : 0;
    } else if (e->move_to == 0 && is_hindered(r, now)) {
        const struct ledger_runner *next = best_candidate(l, e, now);

        e->move_to = next != NULL && can_relieve(next, r) ? next->said.node : 0;
    }
    return (struct runner_answer){e->move_to != 0 ? ORDER_STOP : ORDER_RUN, e->is.number, e->move_to};
}

static bool is_leaders_turn(const struct ledger *l, const struct ledger_runner *r, uint64_t now)
{
    for (const struct ledger_lease *e = l->leases; e < l->leases + l->n_leases; e++) {
        if (e->is.node != l->leader && strcmp(e->is.name, r->said.name) == 0) {
            return false;
        }
    }
    return r->said.node == l->leader && now - r->first_heard_at >= program_lease_ms(r->said.name, r->said.grace_ms);
}

/* e: the program's ended lease, or NULL. */
static bool is_next(const struct ledger *l, const struct ledger_lease *e, const struct ledger_runner *r, uint64_t now)
{
    const struct ledger_runner *best;

    if (!is_candidate(r, r->said.name, e != NULL ? e->move_to : 0, now)) {
        return false;
    }
    if (program_follows_leader(r->said.name)) {
        return is_leaders_turn(l, r, now);
    }
    if (e != NULL && r->said.node != e->is.node && waits_for_home(l, e, now)) {
        return false;
    }
    best = e != NULL ? best_candidate(l, e, now) : NULL;
    return best == NULL || !is_better(l, best, r, e);
}

int ledger_hear(struct ledger *l, const struct runner_report *r, uint64_t now, struct runner_answer *answer)
{
    struct ledger_lease *e = find_lease(l, r->name, r->runner);
    bool has_failed = has_new_failure(l, r);
    int rc = note_report(l, r, now);
    struct ledger_runner *runner = l->runners + place_of(l, r->runner);

    assert(r->runner != 0 && r->node != 0);
    if (rc != FLO_OK) {
        return rc;
    }
    *answer = (struct runner_answer){.order = ORDER_WAIT};
    if (e != NULL && e->is.runner == r->runner) {
        count_endings(l, runner, has_failed, now);
        if (r->state == RUNNER_LEAVES || (!runner_has_lease(r->state) && r->lease == e->is.number)) {
            e->is_given_back = true;
        }
        end_if_over(l, e, now);
        runner->is_deaf = misses_answers(e, r, now);
        if (!is_over(e, now) && !runner->is_deaf) {
            *answer = renew(l, e, runner, now);
        }
    } else if (e != NULL && e->is.runner != 0) {
        end_if_over(l, e, now);
        *answer = (struct runner_answer){.order = is_over(e, now) ? ORDER_SOON : ORDER_WAIT, .node = e->is.node};
    } else if (e != NULL && e->is.is_stopped) {
        answer->lease = e->is.number;
    } else if (is_next(l, e, runner, now)) {
        struct program_lease lease = {.number = l->last_number + 1, .node = r->node, .runner = r->runner,
                                      .grace_ms = r->grace_ms};

        if ((e == NULL && l->n_leases == LEDGER_LEASES) || lease.number == 0) {
            return FLO_TOOBIG;
        }
        memcpy(lease.name, r->name, sizeof lease.name);
        if (!l->is_changing) {
            propose(l, &lease);
        }
        answer->order = ORDER_SOON;
    }
    return FLO_OK;
}

/* ---- Time and terms ------------------------------------------------------------------------ */

void ledger_lead(struct ledger *l, uint32_t node, uint64_t now)
{
    l->leader = node;
    l->listens_since = now;
    for (struct ledger_lease *e = l->leases; e < l->leases + l->n_leases; e++) {
        *e = (struct ledger_lease){.is = e->is, .renewed_at = now, .is_inherited = true};
    }
    for (struct ledger_runner *r = l->runners; r < l->runners + l->n_runners; r++) {
        r->is_heard = false;
        r->heard_at = now;
        r->served_ms = 0;
    }
}

void ledger_inherit(struct ledger *l, uint64_t at)
{
    for (struct ledger_lease *e = l->leases; e < l->leases + l->n_leases; e++) {
        if (e->is_inherited && at < e->renewed_at) {
            e->renewed_at = at;
        }
    }
}

void ledger_tick(struct ledger *l, uint64_t now)
{
    for (unsigned i = l->n_runners; i-- > 0;) {
        bool awaits_record = l->is_changing && l->change.runner == l->runners[i].said.runner; /* for has_left() */

        if (now - l->runners[i].heard_at >= RUNNER_GONE_MS && !awaits_record) {
            l->runners[i] = l->runners[--l->n_runners];
        }
    }
    for (unsigned i = 0; i < l->n_leases; i++) {
        end_if_over(l, &l->leases[i], now);
    }
}

/* ---- Orders -------------------------------------------------------------------------------- */

int ledger_move(struct ledger *l, const char *name, uint32_t *to, uint64_t now)
{
    struct ledger_lease *e = find_lease(l, name, 0), moved;
    const struct ledger_runner *next;

    if (e == NULL) {
        return FLO_NOTFOUND;
    }
    if (l->is_changing && l->change.runner != 0 && strcmp(l->change.name, name) == 0) {
        return FLO_BUSY; /* a new lease ends any move */
    }
    if (e->is.is_stopped) {
        return FLO_INVALID;
    }
    if (e->is.runner != 0 && e->is.node == *to) {
        e->move_to = 0;
        return FLO_OK;
    }
    moved = *e;
    moved.move_to = *to;
    next = best_candidate(l, &moved, now);
    if (next == NULL || (*to != 0 && next->said.node != *to) || next->said.host != HOST_WELL) {
        return FLO_INVALID;
    }
    *to = e->move_to = next->said.node;
    return FLO_OK;
}

int ledger_set_stopped(struct ledger *l, const char *name, bool is_stopped)
{
    const struct ledger_lease *e = find_lease(l, name, 0);

    if (e == NULL) {
        return FLO_NOTFOUND;
    }
    if (l->is_changing) {
        return FLO_BUSY;
    }
    if (e->is.is_stopped != is_stopped) {
        struct program_lease changed = e->is;

        changed.is_stopped = is_stopped;
        propose(l, &changed);
        endings_clear(&l->endings, name);
    }
    return FLO_OK;
}

int ledger_forget(struct ledger *l, const char *name, uint32_t *node)
{
    const struct ledger_lease *e = find_lease(l, name, 0);
    struct program_lease removed;

    if (e == NULL) {
        return FLO_NOTFOUND;
    }
    for (const struct ledger_runner *r = l->runners; r < l->runners + l->n_runners; r++) {
        if (r->said.state != RUNNER_LEAVES && strcmp(r->said.name, name) == 0) {
            *node = r->said.node;
            return FLO_EXISTS;
        }
    }
    if (e->is.runner != 0 || l->is_changing) {
        return FLO_BUSY;
    }
    removed = e->is;
    removed.node = 0;
    propose(l, &removed);
    endings_clear(&l->endings, name);
    return FLO_OK;
}
