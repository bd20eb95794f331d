/* Where the programs run, for status and /readyz; see programs.h. */
#include "daemon/programs/programs.h"

#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/members/peers.h"

#define ENDINGS_ANYWAY 4 /* on one node; a standby that was not tried by then is drained or sick */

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

/* ---- The leader's list of runners ---------------------------------------------------------- */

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

static bool put_runners(struct buf *b, const struct programs *p)
{
    for (const struct ledger_runner *r = p->ledger.runners; r < p->ledger.runners + p->ledger.n_runners; r++) {
        if (r->said.state != RUNNER_LEAVES && !put_runner(b, &r->said)) {
            return false;
        }
    }
    return true;
}

static void send_lists(struct node *n, const struct buf *endings, const struct buf *runners)
{
    uint64_t term = n->programs->term;
    struct wire_msg first = {.type = MSG_ENDINGS, .endings = {term, {endings->data, (uint32_t)endings->len}}};
    struct wire_msg second = {.type = MSG_RUNNERS, .runners = {term, {runners->data, (uint32_t)runners->len}}};

    for (const struct peer *to = n->peers->list; to < n->peers->list + n->peers->n; to++) {
        peers_send(n->peers, to->id, &first);
        peers_send(n->peers, to->id, &second);
    }
}

void programs_announce(struct node *n)
{
    struct programs *p = n->programs;
    struct buf endings, runners;
    bool is_whole;
    uint64_t digest;

    if (p->ledger.last_number == 0 && p->ledger.n_runners == 0 && p->listed_term == 0) {
        return; /* this cluster has no programs */
    }
    p->listed_term = p->term;
    buf_init(&endings, WIRE_BODY_MAX);
    buf_init(&runners, WIRE_BODY_MAX);
    is_whole = endings_encode(&p->ledger.endings, &endings) && put_runners(&runners, p);
    digest = XXH3_64bits_withSeed(runners.data, runners.len, XXH3_64bits(endings.data, endings.len)) ^ p->term;
    if (is_whole && digest != p->announced) {
        p->announced = digest;
        send_lists(n, &endings, &runners);
    }
    buf_close(&endings);
    buf_close(&runners);
}

static void programs_greet(struct node *n, uint32_t)
{
    n->programs->announced = 0;
}

static bool is_outdated(const struct programs *p, uint64_t term)
{
    return term < p->listed_term || term <= p->term;
}

void programs_hear_runners(struct node *n, uint32_t, const struct wire_msg *m)
{
    struct cursor c = cursor_of(m->runners.list.data, m->runners.list.len);
    struct programs *p = n->programs;
    struct ledger *l = &p->ledger;
    struct runner_report r;

    if (is_outdated(p, m->runners.term)) {
        return;
    }
    p->listed_term = m->runners.term;
    for (l->n_runners = 0; l->n_runners < LEDGER_RUNNERS && get_runner(&c, &r);) {
        l->runners[l->n_runners++] = (struct ledger_runner){.said = r};
    }
}

void programs_note_failure(struct node *n, const char *name, uint32_t node)
{
    events_add(&n->events, wall_ms(), EVENT_PROGRAM_FAILED, NULL, "program %s ended or hung on node %u", name, node);
}

/* The first list that a daemon gets is about the past, and makes no events. */
void programs_hear_endings(struct node *n, uint32_t, const struct wire_msg *m)
{
    struct cursor news = cursor_of(m->endings.list.data, m->endings.list.len), all = news;
    struct programs *p = n->programs;
    struct endings *e = &p->ledger.endings;
    struct ending_count c;

    if (is_outdated(p, m->endings.term)) {
        return;
    }
    for (unsigned i = 0; i < ENDINGS_MAX && p->listed_term != 0 && endings_decode_next(&news, &c); i++) {
        if (c.times > endings_get(e, c.name, c.node)) {
            programs_note_failure(n, c.name, c.node);
        }
    }
    for (e->n = 0; e->n < ENDINGS_MAX && endings_decode_next(&all, &c);) {
        e->of[e->n++] = c;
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
        [RUNNER_STARTS] = PROGRAM_STARTING,    [RUNNER_RUNS] = PROGRAM_RUNNING,   [RUNNER_STOPS] = PROGRAM_STOPPING,
        [RUNNER_AWAITS_CHECK] = PROGRAM_STARTING, [RUNNER_FAILS_CHECK] = PROGRAM_FAILING};
    const struct ledger_runner *holder = ledger_runner(l, lease->runner);

    if (lease->runner == 0) {
        return lease->is_stopped ? PROGRAM_STOPPED : PROGRAM_NOWHERE;
    }
    if (holder == NULL) {
        return PROGRAM_SILENT;
    }
    return lease->is_stopped ? PROGRAM_STOPPING : by_holder[holder->said.state];
}

static void add_lease(struct program_status *row, const struct ledger *l, const struct program_lease *lease)
{
    const struct ledger_runner *holder = ledger_runner(l, lease->runner);
    enum program_state state = state_of(l, lease);

    if (state <= row->state) {
        return;
    }
    row->state = state;
    row->awaits_check = state == PROGRAM_STARTING && holder != NULL && holder->said.state == RUNNER_AWAITS_CHECK;
    row->has_failed = holder != NULL && holder->said.failures > 0;
    row->served_ms = state == PROGRAM_RUNNING && holder != NULL ? holder->served_ms : 0;
    if (lease->runner != 0) {
        row->node = lease->node;
        row->lease = lease->number;
        row->grace_ms = lease->grace_ms;
    }
}

static bool keeps_ending(const struct endings *e, const struct program_status *row)
{
    uint32_t on_holder = endings_repeated(e, row->name, row->node);

    for (unsigned i = 0; i < row->standby.n && on_holder < ENDINGS_ANYWAY; i++) {
        if (endings_repeated(e, row->name, row->standby.ids[i]) == 0) {
            return false;
        }
    }
    return !row->stop_ordered && (row->node != 0 ? on_holder > 0 : row->standby.n > 0);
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

        row->stop_ordered = e->is.is_stopped;
        if (is_known) {
            add_lease(row, l, &e->is);
        } else {
            row->state = PROGRAM_UNKNOWN;
        }
    }
    for (unsigned i = 0; i < l->n_runners && is_known; i++) {
        const struct runner_report *r = &l->runners[i].said;
        struct program_status *row = r->state != RUNNER_LEAVES && !runner_has_lease(r->state) ? row_of(s, r->name) : NULL;

        if (row != NULL && r->node != row->node) {
            add_node(&row->standby, r->node);
            if (r->failures > 0 || endings_repeated(&l->endings, r->name, r->node) > 0) {
                add_node(&row->failed, r->node);
            }
        }
    }
    for (unsigned i = 0; i < s->n_programs; i++) {
        s->programs[i].keeps_ending = keeps_ending(&l->endings, &s->programs[i]);
    }
    return FLO_OK;
}

static void hear_runner(struct node *n, uint32_t from, const struct wire_msg *m)
{
    programs_hear(n, from, from, m);
}

const struct module whereabouts_module = {
    .greet = programs_greet, .hear[MSG_RUNNER] = hear_runner, .hear[MSG_RUNNERS] = programs_hear_runners,
    .hear[MSG_ENDINGS] = programs_hear_endings};
