/* G18: a leader of another history.
 *
 * What a node knows to be committed is in the log of every later leader (raft paper, figure 3.2,
 * leader completeness). If a leader shows another entry at such an index, the nodes came back from
 * copies of different moments, and this one has the later copy, compacted beyond where the two
 * histories part. libraft 0.22.1 then stops for good (read: checkLogMatchingProperty returns -1),
 * or rejects the leader's entries until that one's log is compacted as far as its own. If they are not
 * compacted, it overwrites entries that no replica may have yet. So such a message is dropped, and
 * the node begins anew (daemon/members/log_divergence.h).
 * It restarts in the next term, so that no leader still counts what its old log acknowledged. This can
 * cause one election.
 *
 * Tests: leaders_of_another_history_are_not_heard; test_restored.py. */
#include "daemon/raft/raft_guard_impl.h"

static bool differs(const struct raft_guard *g, raft_index index, raft_term term)
{
    bool is_committed = index <= raft_commit_index(g->raft) || index <= g->committed.index;
    raft_term ours = index > 0 && is_committed ? lineage_term(&g->lineage, g->raft, index) : 0;

    return ours != 0 && ours != term;
}

static bool appends_others(const struct raft_guard *g, const struct raft_append_entries *a)
{
    bool found = differs(g, a->prev_log_index, a->prev_log_term);

    for (unsigned i = 0; i < a->n_entries && !found; i++) {
        found = differs(g, a->prev_log_index + 1 + i, a->entries[i].term);
    }
    return found;
}

bool guard_contradicts(const struct raft_guard *g, const struct raft_message *message)
{
    const struct raft_append_entries *a = &message->append_entries;
    const struct raft_install_snapshot *s = &message->install_snapshot;

    switch (message->type) {
        case RAFT_APPEND_ENTRIES:
            return a->term >= raft_current_term(g->raft) && appends_others(g, a);
        case RAFT_INSTALL_SNAPSHOT:
            return s->term >= raft_current_term(g->raft) && differs(g, s->last_index, s->last_term);
        default:
            return false;
    }
}
