/* G27: a follower that has forgotten what it acknowledged, because its disk was rolled back.
 *
 * Within a term, a leader never sends entries below a follower's match index again. One rejection below that
 * index may merely be late (G26). If they go on for an election timeout, only a new term helps.
 * So the leader then hands over, or stands for election again. Test: test_old_disks.py. */
#include "daemon/raft/raft_guard_impl.h"

void guard_watch_rejections(const struct raft_guard *g, struct follower *f)
{
    const struct raft_append_entries_result *r = &f->answer;
    struct rejections *seen = &f->rejections;
    raft_time now = g->io->time(g->io);
    raft_index match;

    if (raft_match_index(g->raft, f->id, &match) != 0 || r->last_log_index >= match) {
        *seen = (struct rejections){0};
    } else if (r->rejected != 0 && (seen->term != r->term || seen->match != match)) {
        *seen = (struct rejections){.term = r->term, .match = match, .first_at = now, .last_at = now};
    } else if (r->rejected != 0) {
        seen->last_at = now;
    }
}

bool raft_guard_has_forgotten(const struct raft_guard *g, raft_id id)
{
    const struct follower *f = guard_find_peer(g, id);

    return f != NULL && raft_state(g->raft) == RAFT_LEADER && f->rejections.term == raft_current_term(g->raft) &&
           f->rejections.last_at - f->rejections.first_at >= g->raft->election_timeout;
}
