/* The invariant of the histories. After healing, every node can build each transaction of the database that any
 * node can; and a node whose history has a gap says so. A low disk shortens a history, so after one the nodes
 * need only have the last transaction. */
#include <stdlib.h>

#include "lib/base/error.h"
#include "daemon/history/history.h"
#include "lib/history/replay.h"
#include "tests/sim/sim.h"

#define FILL_US 90000000 /* a member that was silent is asked again after a minute */
#define REPAIRS_MAX 3
#define CALM_US 3000000  /* the recorders write each second */

static bool has_found_damage;

/* The node knows already. If no other node can supply those transactions, that stays so. */
static bool has_gap_note(const struct track *t, uint32_t serial)
{
    for (const struct track_file *f = t->files; f < t->files + t->n; f++) {
        if (f->kind == TRACK_GAP && f->serial == serial) {
            return true;
        }
    }
    return false;
}

/* Returns the txid that it has reached. */
static uint64_t build_from(const struct track *t, const struct track_file *base, unsigned i, bool *has)
{
    char why[MOMENT_WHY_BYTES];
    uint64_t reached = 0;
    struct replay r;
    struct draft d;
    int rc;

    if (draft_open(&d, nodes[i].dir) != FLO_OK) {
        broken("cannot make a draft");
    }
    for (rc = replay_from_base(&r, t, base, &d, false, why); rc == FLO_OK;) {
        reached = d.at.position.txid;
        has[reached] = true;
        rc = replay_next(&r);
        rc = rc == FLO_OK ? replay_apply(&r, &d) : rc;
    }
    note("from its segment %x, a history leads to %llu: %s", base->serial, (unsigned long long)reached,
         rc == FLO_NOTFOUND ? "its end" : rc == FLO_STALE ? "a gap" : why);
    /* A power loss may have torn a parcel, which only a reader finds. */
    if (rc == FLO_CORRUPT && !(reached == 0 && has_gap_note(t, r.file.serial))) {
        history_distrust(nodes[i].node->history, t->db, r.file.serial);
        has_found_damage = true;
    }
    replay_close(&r);
    draft_close(&d);
    return reached;
}

/* For each txid, whether the node can build it. The array is the caller's. */
static bool *buildable(unsigned i)
{
    struct track t = {.dir = nodes[i].dir, .db = "app"};
    bool *has = calloc(check_newest_txid() + 1, sizeof *has);
    uint64_t reached = 0;

    if (has == NULL || track_list(&t) != FLO_OK) {
        broken("node %u: its history cannot be listed", i + 1);
    }
    note("node %u builds its history", i + 1);
    for (const struct track_file *f = t.files; f < t.files + t.n; f++) {
        if (track_is_base(f) && (f->number > reached || reached == 0)) {
            uint64_t to = build_from(&t, f, i, has);

            reached = to > reached ? to : reached;
        }
        sim.counters[COUNT_history_gap_filled] += f->is_joined;
    }
    track_close(&t);
    if (reached != check_newest_txid() && !has_found_damage) {
        broken("node %u: its history ends at transaction %llu", i + 1, (unsigned long long)reached);
    }
    return has;
}

static bool is_at_work(bool or_missing)
{
    for (unsigned i = 0; i < sim.n; i++) {
        const struct history *h = node_is_gone(i) ? NULL : nodes[i].node->history;

        if (h != NULL && (h->is_returning || h->status.n_filling + h->status.n_without > 0 ||
                          (or_missing && h->status.n_missing > 0))) {
            return true;
        }
    }
    return false;
}

static void wait_for_recorders(void)
{
    uint64_t deadline = sim.now + FILL_US;

    do {
        run_until(sim.now + CALM_US);
    } while (is_at_work(true) && sim.now < deadline);
    if (is_at_work(false)) {
        broken("a history is still being completed %u s after healing", FILL_US / 1000000);
    }
}

void histories_check(void)
{
    bool *has[SIM_NODES_MAX] = {0}, has_begun = false;

    for (unsigned attempts = 0; attempts == 0 || has_found_damage; attempts++) {
        if (attempts == REPAIRS_MAX) {
            broken("a damaged history is not repaired");
        }
        has_found_damage = false;
        wait_for_recorders();
        for (unsigned i = 0; i < sim.n; i++) {
            free(has[i]);
            has[i] = node_is_gone(i) ? NULL : buildable(i);
        }
    }
    for (uint64_t txid = 1; txid <= check_newest_txid(); txid++) {
        bool is_kept = false;

        for (unsigned i = 0; i < sim.n; i++) {
            is_kept |= has[i] != NULL && has[i][txid];
        }
        has_begun |= is_kept;
        for (unsigned i = 0; i < sim.n; i++) {
            if (has[i] != NULL && !has[i][txid] && !sim.had_low_disk &&
                (is_kept || (has_begun && nodes[i].node->history->status.n_missing == 0))) {
                broken("node %u: its history lacks transaction %llu, %s", i + 1, (unsigned long long)txid,
                       is_kept ? "which another node has" : "and its status does not say so");
            }
        }
    }
    for (unsigned i = 0; i < sim.n; i++) {
        free(has[i]);
    }
}
