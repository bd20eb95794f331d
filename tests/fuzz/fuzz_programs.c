/* RUNNER, RUNNERS and ENDINGS (lib/wire/wire.h): the input is a series of messages. The low bytes of each request
 * number say which node sends it, how much time has passed, whether the pending record is committed first, and
 * whether an administrator stops or starts the program.
 *
 *  - whatever the runners say, the ledger proposes only records that every node can decode and apply
 *  - only the holder of a lease is told to run, and its commits are admitted
 *  - a stopped program is not told to run
 *  - a lease that has ended is never admitted again
 *  - status lists each program once, under a valid name */
#include <string.h>

#include "lib/base/error.h"
#include "tests/unit/host.h"
#include "tests/fuzz/fuzz.h"

static struct programs programs;
static struct node node = {.programs = &programs, .view.ready = true};
static uint32_t ended;

static void commit(struct ledger *l, uint64_t now)
{
    struct record r;
    struct buf b;

    buf_init(&b, 1024);
    REQUIRE(record_encode_program(&b, &l->change) == FLO_OK && record_decode(b.data, b.len, &r) == FLO_OK);
    REQUIRE(ledger_apply(l, &r.lease, now));
    l->is_changing = false;
    ended = r.lease.runner == 0 ? r.lease.number : ended;
    buf_close(&b);
}

static void hear(struct ledger *l, const struct wire_msg *m, uint64_t now)
{
    struct runner_report r;
    struct runner_answer a;
    unsigned n_held = 0;

    if (!programs_read_report(m, m->request & 0xff, &r)) {
        return;
    }
    if ((m->request >> 17 & 1) && !program_follows_leader(r.name)) {
        (void)ledger_set_stopped(l, r.name, m->request >> 18 & 1);
    }
    programs_note_local(&node, &r, m->runner.left_ms);
    if (ledger_hear(l, &r, now, &a) != FLO_OK || a.order < ORDER_RUN) {
        return;
    }
    for (const struct ledger_lease *e = l->leases; e < l->leases + l->n_leases; e++) {
        n_held += e->is.number == a.lease && e->is.runner == r.runner && strcmp(e->is.name, r.name) == 0;
    }
    REQUIRE(a.order == ORDER_STOP || !ledger_is_stopped(l, r.name));
    REQUIRE(n_held == 1 && ledger_admits(l, a.lease) == FLO_OK);
}

static void check_status(void)
{
    static struct node_status s;

    node.view.term = programs.listed_term;
    REQUIRE(programs_status(&node, &s) == FLO_OK);
    for (unsigned i = 0; i < s.n_programs; i++) {
        REQUIRE(program_name_valid(s.programs[i].name) && s.programs[i].standby.n <= STATUS_MEMBERS_MAX);
        REQUIRE(i == 0 || strcmp(s.programs[i - 1].name, s.programs[i].name) < 0);
    }
    free(s.programs);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct ledger *l = &programs.ledger;
    struct wire_msg m;
    uint64_t now = 1;

    memset(&programs, 0, sizeof programs);
    ended = 0;
    ledger_lead(l, 1, now);
    for (size_t used; wire_decode(data, n, &m, &used) == FLO_OK && used > 0; data += used, n -= used) {
        now += (m.request >> 8 & 0xff) * 50;
        if (l->is_changing && (m.request >> 16 & 1)) {
            commit(l, now);
        }
        ledger_tick(l, now);
        if (m.type == MSG_RUNNER) {
            hear(l, &m, now);
        } else if (m.type == MSG_RUNNERS) {
            programs_hear_runners(&node, 0, &m);
        } else if (m.type == MSG_ENDINGS) {
            programs_hear_endings(&node, 0, &m);
        }
        REQUIRE(ended == 0 || ledger_admits(l, ended) == FLO_LOST);
        check_status();
    }
    return 0;
}
