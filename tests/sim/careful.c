/* Which way a careful transaction takes (ext/commit/careful.c). shelves.c judges its answers. */
#include <string.h>

#include "lib/format/cells.h"
#include "lib/base/error.h"
#include "ext/internal.h"
#include "ext/host/vdbe.h"
#include "tests/sim/sim.h"

WRAP(void, last_commit_begin, struct replicated *r)
{
    if (sim.cur->shelving != 0 && strcmp(r->db, "app") == 0) {
        shelves_commit_named(r->commit_id, r->txn.writer == WRITER_CAREFUL ? r->txn.txid : 0);
    }
    __real_last_commit_begin(r);
}

WRAP(void, careful_watch, struct replicated *r)
{
    if (r->txn.writer == WRITER_CAREFUL && r->txn.behind != 0 && r->write == WRITE_CLUSTER) {
        note("client %d.%d is careful behind %llu", sim.cur->node + 1, sim.cur->slot, (unsigned long long)r->txn.txid);
        count(careful_behind);
        sim.cur->trail.careful_txid = r->txn.txid;
    }
    __real_careful_watch(r);
}

WRAP(bool, appends_only, sqlite3_stmt *s, uint32_t root)
{
    bool appends = __real_appends_only(s, root);

    sim.counters[COUNT_careful_appended] += appends;
    return appends;
}

WRAP(bool, cells_same_rowids, const uint8_t *a, const uint8_t *b, uint32_t size)
{
    bool is_same = __real_cells_same_rowids(a, b, size);

    sim.counters[COUNT_careful_updated] += is_same;
    return is_same;
}

WRAP(int, commit_await_earlier, struct replicated *r)
{
    int rc;

    note("client %d.%d waits for those before it", sim.cur->node + 1, sim.cur->slot);
    count(careful_waited);
    shortcuts_careful_waits();
    ambush_at(AT_CAREFUL_WAIT);
    rc = __real_commit_await_earlier(r);
    sim.counters[COUNT_careful_doomed] += rc != FLO_OK;
    sim.counters[COUNT_careful_finished_others] += rc == FLO_OK && sim.cur->trail.took_over;
    return rc;
}

WRAP(int, careful_commit, struct replicated *r)
{
    bool was_careful = r->txn.writer == WRITER_CAREFUL;
    int rc = __real_careful_commit(r);

    if (was_careful && r->txn.writer == WRITER_ALONE) {
        note("client %d.%d goes on alone", sim.cur->node + 1, sim.cur->slot);
        count(careful_went_alone);
    }
    return rc;
}
