/* G22: news that reaches a node before raft's own message does (daemon/members/early_commit.h).
 *
 * Raft is given the message that the other node is bound to send, or has sent already. To raft
 * that is a duplicate which has overtaken the original, so it checks term and log as always, and
 * none of its state is touched from outside. */
#include <assert.h>

#include "daemon/raft/raft_guard_impl.h"

void raft_guard_committed(struct raft_guard *g, raft_index index)
{
    raft_term term = raft_current_term(g->raft);
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
                             .append_entries = {.term = term,
                                                .prev_log_index = index,
                                                .prev_log_term = term,
                                                .leader_commit = index}};

    assert(g->depth == 0 && raft_state(g->raft) == RAFT_FOLLOWER);
    raft_leader(g->raft, &m.server_id, &m.server_address);
    assert(m.server_id != 0);
    g->impl->mutes_answer = true; /* the finished write has sent the same one */
    g->depth++;
    g->recv(g->io, &m);
    g->depth--;
    g->impl->mutes_answer = false;
    guard_notify(g);
}

void raft_guard_acknowledged(struct raft_guard *g, raft_id id, raft_term term, raft_index index)
{
    const struct follower *peer = guard_find_peer(g, id);
    struct raft *r = g->raft;

    assert(g->depth == 0);
    if (raft_state(r) != RAFT_LEADER || term != raft_current_term(r) || peer == NULL) {
        return;
    }
    if (peer->answer.term == term && index > raft_commit_index(r) && index <= raft_last_index(r)) {
        struct raft_message m = {.type = RAFT_APPEND_ENTRIES_RESULT,
                                 .server_id = id,
                                 .server_address = "",
                                 .append_entries_result = peer->answer};

        m.append_entries_result.rejected = 0;
        m.append_entries_result.last_log_index = index;
        guard_deliver(g, &m);
    }
    guard_call_back(r);
}
