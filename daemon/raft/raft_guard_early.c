/* G22: news that reaches a node before raft's own message does (daemon/members/early_commit.h).
 *
 * A follower would learn of a commit only from the leader, a round trip after a majority has it. So
 * raft is given the message that the other node is bound to send, or has sent already. To raft
 * that is a duplicate which has overtaken the original, so it checks term and log as always, and
 * none of its state is touched from outside. Test: the simulation.
 *
 * G25: raft loses its commit index in a restart, and only a leader's own commit brings it back. What this node
 * knows from its disk, a manifest or a follower is given as a heartbeat too, from a made-up leader if there is
 * none. A leader steps down for it. Tests: test_durable.py; the simulation. */
#include <assert.h>

#include "daemon/raft/raft_guard_impl.h"

#define NO_SERVER UINT32_MAX

/* No answer goes out, because no leader waits for one. */
static void give_heartbeat(struct raft_guard *g, raft_term term, struct log_place committed)
{
    struct raft *r = g->raft;
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
                             .server_id = NO_SERVER,
                             .server_address = "",
                             .append_entries = {.term = term,
                                                .prev_log_index = committed.index,
                                                .prev_log_term = committed.term,
                                                .leader_commit = committed.index}};

    assert(g->depth == 0);
    if (r->state == RAFT_FOLLOWER && r->follower_state.current_leader.id != 0) {
        raft_leader(r, &m.server_id, &m.server_address);
    }
    g->impl->mutes_answer = true;
    g->depth++;
    g->recv(g->io, &m);
    g->depth--;
    g->impl->mutes_answer = false;
    if (m.server_id == NO_SERVER) {
        r->follower_state.current_leader.id = 0;
    }
}

void raft_guard_committed(struct raft_guard *g, raft_index index)
{
    raft_term term = raft_current_term(g->raft);

    assert(raft_state(g->raft) == RAFT_FOLLOWER && g->raft->follower_state.current_leader.id != 0);
    give_heartbeat(g, term, (struct log_place){index, term});
    guard_notify(g);
}

/* The heartbeat proves nothing about the log of whoever leads this term, so `match` stays. */
void raft_guard_learn(struct raft_guard *g, raft_index index)
{
    struct raft *r = g->raft;
    raft_index match = r->state == RAFT_FOLLOWER ? r->follower_state.match : 0;

    if (index > r->last_applied) {
        assert(index <= raft_last_index(r));
        give_heartbeat(g, r->current_term + (r->state == RAFT_LEADER),
                       (struct log_place){index, lineage_term(&g->lineage, r, index)});
        assert(r->state == RAFT_FOLLOWER);
        r->follower_state.match = match;
        guard_notify(g);
    }
}

/* The made-up leader hands over at once. Otherwise, followers that have forgotten commits might elect each other. */
void raft_guard_stand_again(struct raft_guard *g)
{
    struct raft *r = g->raft;
    struct raft_message m = {.type = RAFT_TIMEOUT_NOW, .server_id = NO_SERVER, .server_address = ""};

    assert(r->state == RAFT_LEADER);
    give_heartbeat(g, r->current_term + 1, (struct log_place){0});
    r->follower_state.match = 0;
    r->follower_state.current_leader.id = NO_SERVER;
    m.timeout_now = (struct raft_timeout_now){.term = r->current_term,
                                              .last_log_index = raft_last_index(r),
                                              .last_log_term = lineage_term(&g->lineage, r, raft_last_index(r))};
    g->depth++;
    g->recv(g->io, &m);
    g->depth--;
    if (r->state == RAFT_FOLLOWER) { /* it is still writing, and stands after its timeout */
        r->follower_state.current_leader.id = 0;
    }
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
