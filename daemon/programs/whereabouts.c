/* Where the programs run, for status and /readyz; see programs.h. */
#include "daemon/programs/programs.h"

#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "core/error.h"
#include "daemon/base/node.h"
#include "daemon/members/peers.h"

/* ---- On this node -------------------------------------------------------------------------- */

void programs_note_local(struct node *n, const struct runner_report *r, uint32_t left_ms)
{
    struct local_holder *all = n->programs->local, *place = NULL;
    uint64_t now = node_now_ms();

    for (struct local_holder *h = all; h < all + LEDGER_LEASES; h++) {
        if (h->runner == r->runner) {
            h->until = 0;
        }
        if (place == NULL && h->until <= now) {
            place = h;
        }
    }
    if (place != NULL && r->state == RUNNER_RUNS && left_ms <= program_patience_ms(r->name)) {
        *place = (struct local_holder){.runner = r->runner, .lease = r->lease, .until = now + left_ms};
        memcpy(place->name, r->name, sizeof place->name);
    }
}

bool programs_runs_here(const struct node *n, const char *name)
{
    const struct local_holder *all = n->programs->local;
    uint64_t now = node_now_ms();

    for (const struct local_holder *h = all; h < all + LEDGER_LEASES; h++) {
        if (now < h->until && strcmp(h->name, name) == 0 && programs_admit(n, h->lease) == FLO_OK) {
            return true;
        }
    }
    return false;
}

void programs_note_unleased(struct node *n)
{
    n->programs->unleased_until = node_now_ms() + RUNNER_GONE_MS;
}

/* ---- The leader's list of runners ---------------------------------------------------------- */

/* A runner without a lease on the leader does not say which program it runs. Those that stand by for
 * --where-leads are then left out, or their program would seem to run nowhere. */
static bool is_listed(const struct programs *p, const struct runner_report *r)
{
    return r->state != RUNNER_LEAVES &&
           (runner_has_lease(r->state) || !program_follows_leader(r->name) || node_now_ms() >= p->unleased_until);
}

static bool put_runner(struct buf *b, const struct runner_report *r)
{
    return wire_put_str(b, r->name) == FLO_OK && buf_put_u64(b, r->runner) == FLO_OK &&
           buf_put_u32(b, r->node) == FLO_OK && buf_put_u8(b, (uint8_t)r->state) == FLO_OK &&
           buf_put_u8(b, r->failures) == FLO_OK;
}

static bool get_runner(struct cursor *c, struct runner_report *r)
{
    struct wire_msg m = {.type = MSG_RUNNER, .runner.serial = 0};
    uint32_t node;

    wire_get_str(c, m.runner.name);
    m.runner.runner = cursor_u64(c);
    node = cursor_u32(c);
    m.runner.state = cursor_u8(c);
    m.runner.failures = cursor_u8(c);
    return !c->bad && programs_read_report(&m, node, r);
}

void programs_announce(struct node *n)
{
    struct programs *p = n->programs;
    struct wire_msg m = {.type = MSG_RUNNERS, .runners.term = p->term};
    bool is_whole = true;
    uint64_t digest;
    struct buf b;

    if (p->ledger.last_number == 0 && p->ledger.n_runners == 0 && p->listed_term == 0) {
        return; /* this cluster has no programs */
    }
    p->listed_term = p->term;
    buf_init(&b, WIRE_BODY_MAX);
    for (unsigned i = 0; i < p->ledger.n_runners && is_whole; i++) {
        is_whole = !is_listed(p, &p->ledger.runners[i].said) || put_runner(&b, &p->ledger.runners[i].said);
    }
    digest = XXH3_64bits(b.data, b.len) ^ p->term;
    if (is_whole && digest != p->announced) {
        p->announced = digest;
        m.runners.list = (struct wire_blob){b.data, (uint32_t)b.len};
        for (unsigned i = 0; i < n->peers->n; i++) {
            if (n->peers->list[i].version >= WIRE_RUNNER_VERSION) {
                peers_send(n->peers, n->peers->list[i].id, &m);
            }
        }
    }
    buf_close(&b);
}

void programs_greet(struct node *n)
{
    n->programs->announced = 0;
}

void programs_hear_runners(struct node *n, const struct wire_msg *m)
{
    struct cursor c = cursor_of(m->runners.list.data, m->runners.list.len);
    struct programs *p = n->programs;
    struct ledger *l = &p->ledger;
    struct runner_report r;

    if (m->runners.term < p->listed_term || m->runners.term <= p->term) {
        return;
    }
    p->listed_term = m->runners.term;
    for (l->n_runners = 0; l->n_runners < LEDGER_RUNNERS && get_runner(&c, &r);) {
        l->runners[l->n_runners++] = (struct ledger_runner){.said = r};
    }
}

/* ---- Status -------------------------------------------------------------------------------- */

static struct program_status *row_of(struct node_status *s, const char name[PROGRAM_NAME_MAX + 1])
{
    struct program_status *row = s->programs, *end = row + s->n_programs;

    while (row < end && strcmp(row->name, name) < 0) {
        row++;
    }
    if (row == end || strcmp(row->name, name) != 0) {
        memmove(row + 1, row, (size_t)(end - row) * sizeof *row);
        *row = (struct program_status){.state = PROGRAM_NOWHERE};
        memcpy(row->name, name, sizeof row->name);
        s->n_programs++;
    }
    return row;
}

static void add_node(struct node_ids *list, uint32_t id)
{
    unsigned i = 0;

    while (i < list->n && list->ids[i] < id) {
        i++;
    }
    if (list->n < STATUS_MEMBERS_MAX && (i == list->n || list->ids[i] != id)) {
        memmove(list->ids + i + 1, list->ids + i, (list->n++ - i) * sizeof id);
        list->ids[i] = id;
    }
}

static enum program_state state_of(const struct ledger *l, const struct program_lease *lease)
{
    static const enum program_state by_holder[] = {
        [RUNNER_STANDS_BY] = PROGRAM_STARTING, [RUNNER_RESTS] = PROGRAM_STOPPING, [RUNNER_LEAVES] = PROGRAM_STOPPING,
        [RUNNER_STARTS] = PROGRAM_STARTING,    [RUNNER_RUNS] = PROGRAM_RUNNING,   [RUNNER_STOPS] = PROGRAM_STOPPING};
    const struct ledger_runner *holder = ledger_runner(l, lease->runner);

    if (lease->runner == 0) {
        return PROGRAM_NOWHERE;
    }
    return holder != NULL ? by_holder[holder->said.state] : PROGRAM_SILENT;
}

int programs_status(const struct node *n, struct node_status *s)
{
    const struct programs *p = n->programs;
    const struct ledger *l = &p->ledger;
    bool is_known = n->view.ready && p->listed_term == n->view.term;

    s->n_programs = 0;
    s->programs = calloc(l->n_leases + l->n_runners + 1, sizeof *s->programs);
    if (s->programs == NULL) {
        return FLO_NOMEM;
    }
    for (const struct ledger_lease *e = l->leases; e < l->leases + l->n_leases; e++) {
        struct program_status *row = row_of(s, e->is.name);

        if (!is_known) {
            row->state = PROGRAM_UNKNOWN;
        } else if (state_of(l, &e->is) > row->state) {
            row->state = state_of(l, &e->is);
            row->node = e->is.node;
            row->lease = e->is.number;
            row->grace_ms = e->is.grace_ms;
        }
    }
    for (unsigned i = 0; i < l->n_runners && is_known; i++) {
        const struct runner_report *r = &l->runners[i].said;
        struct program_status *row = is_listed(p, r) && !runner_has_lease(r->state) ? row_of(s, r->name) : NULL;

        if (row != NULL && r->node != row->node) {
            add_node(&row->standby, r->node);
            if (r->failures > 0) {
                add_node(&row->failed, r->node);
            }
        }
    }
    return FLO_OK;
}
