/* See log_divergence.h. A leader's messages show that by their terms. Where this node's terms are not
 * known so far back, as an earlier release compacted them, it is found more slowly: nobody has
 * applied more than the cluster has committed. That a leader reports less raises the question,
 * and read_index.h answers it. */
#include "daemon/members/log_divergence.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "daemon/base/disk_probe.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/raft/begin.h"
#include "daemon/members/read_index.h"
#include "daemon/members/peers.h"
#include "daemon/raft/raft_guard.h"

#define SURE_MS 500 /* ordinarily its reports are some milliseconds old */
#define UNPROVEN "unproven"

static void begin_anew(struct log_divergence *h)
{
    struct node *n = h->node;
    char dir[DIRFILE_PATH_BYTES];

    dirfile_path(n->settings.dir, "raft", dir);
    h->since = 0;
    if (journal_disown(dir) != FLO_OK) {
        return; /* a full disk? it is tried again */
    }
    log_error("log_disowned",
              "applied=%llu hint=\"this node was restored from a later copy than the others; it "
              "restarts with their data, and keeps copies of its own log and databases\"",
              (unsigned long long)raft_last_applied(&n->raft));
    execv("/proc/self/exe", n->settings.argv);
    _exit(2);
}

/* ---- What is known to be committed ------------------------------------------------- */

static int log_divergence_start(struct node *n)
{
    struct log_place noted = disk_probe_noted(n->settings.dir);

    if (raft_guard_has(n->guard, noted)) {
        n->guard->committed = noted;
    }
    return FLO_OK;
}

static void note_committed(struct node *n)
{
    uint64_t index = n->raft.last_applied < n->raft.last_stored ? n->raft.last_applied : n->raft.last_stored;
    uint64_t term = lineage_term(&n->guard->lineage, &n->raft, index);

    if (index > n->guard->committed.index && term != 0) {
        n->guard->committed = (struct log_place){index, term};
    }
}

/* ---- A leader's manifest ----------------------------------------------------------- */

uint64_t log_divergence_unproven(const struct node *n)
{
    char text[32];

    return dirfile_read(n->settings.dir, "raft/" UNPROVEN, text, sizeof text) == FLO_OK ? strtoull(text, NULL, 10) : 0;
}

/* On the loop, but only once for a manifest. */
static bool note_unproven(const struct node *n, uint64_t index)
{
    char dir[DIRFILE_PATH_BYTES], text[32];

    dirfile_path(n->settings.dir, "raft", dir);
    snprintf(text, sizeof text, "%" PRIu64 "\n", index);
    return log_divergence_unproven(n) >= index || dirfile_write(dir, UNPROVEN, text) == FLO_OK;
}

static bool is_of_other_history(const struct raft_guard *g, const struct lineage *leaders)
{
    uint64_t listed = lineage_listed_term(leaders, g->committed.index);

    return g->committed.index != 0 && listed != 0 && listed != g->committed.term;
}

/* An entry that both have proves all before it. */
static bool is_proven(const struct raft_guard *g, const struct lineage *leaders)
{
    uint64_t first = lineage_forgotten(leaders) + 1;

    return g->committed.index >= first ||
           raft_guard_has(g, (struct log_place){first, lineage_listed_term(leaders, first)});
}

bool log_divergence_admits(struct log_divergence *h, const struct lineage *leaders)
{
    struct node *n = h->node;

    note_committed(n);
    h->contradicted |= is_of_other_history(n->guard, leaders);
    return !h->contradicted && (is_proven(n->guard, leaders) || note_unproven(n, lineage_forgotten(leaders)));
}

/* ---- A leader's reports ------------------------------------------------------------ */

/* Ends the process, and starts it again, if this log is not the leader's. */
static void log_divergence_tick(struct node *n)
{
    struct log_divergence *h = n->log_divergence;
    const struct peer *p = peers_find(n->peers, n->view.id);
    uint64_t now = uv_now(n->loop), applied = raft_last_applied(&n->raft), index;

    note_committed(n);
    if (h->contradicted) {
        begin_anew(h);
        return;
    }
    if (p == NULL || p->link == NULL || p->ready_term != n->view.term || p->index >= applied) {
        h->since = 0;
    } else if (h->since == 0 || h->term != n->view.term || p->index >= h->applied) {
        *h = (struct log_divergence){
            .node = n, .applied = applied, .term = n->view.term, .since = now};
    } else if (p->reported_at > h->since + SURE_MS &&
               read_index_after(n->read_index, h->since, &index) && index < h->applied) {
        begin_anew(h);
    }
}

void log_divergence_contradicted(struct log_divergence *h)
{
    h->contradicted = true;
}

static int log_divergence_init(struct node *n)
{
    *n->log_divergence = (struct log_divergence){.node = n};
    return FLO_OK;
}

const struct module log_divergence_module = {
    MODULE_STATE(log_divergence), .start[START_STATE] = log_divergence_init, .start[START_LOG] = log_divergence_start,
    .tick = log_divergence_tick};
