/* G17: who is elected takes the time for its term, not the next number.
 *
 * raft takes two entries with the same index and term for the same entry, and a log with the
 * higher last term for the better one. Nodes that come back from copies of different moments
 * count on from the terms that they had then, and reach those that others remember from the time
 * after the copy: then one node has entries that no other has, and nobody notices; or what was
 * written since they came back gives way to what was there before. Later leaders have higher
 * terms, whatever the nodes remember, as long as clocks are about right; if one is not, the next
 * number is as good as it always was. Test: test_restored.py.
 *
 * A pre-vote asks whether the log is good enough and the leader is gone. raft also refuses one
 * for a term that is lower than the voter's, without saying which that is: a node that missed
 * an election would never stand again, though only its log may be good enough. So it is asked
 * for with a term that nobody refuses.
 *
 * G20: that term also carries the time of asking, and the answer repeats it. raft would count a
 * pre-vote of any age. A node behind a slow link would then win with those that it was given during
 * the last election, and unseat the new leader. So a pre-vote that is older than an election timeout
 * counts as a refusal. Test: old_pre_votes_do_not_count.
 *
 * G23: the only voter starts as the leader of its old term. It may have sent a standby entries that it
 * then lost in a crash, and would now write others with the same index and term.
 * So it begins a new term at the start. Test: test_join.py. */
#include "daemon/raft/raft_guard_impl.h"

#include <assert.h>
#include <time.h>

#include "lib/base/clock.h"

#define ANY_TERM (UINT64_C(1) << 62) /* and above */

void guard_open_pre_vote(const struct raft_guard *g, struct raft_message *message)
{
    if (message->type == RAFT_REQUEST_VOTE && message->request_vote.pre_vote) {
        message->request_vote.term = ANY_TERM + g->io->time(g->io);
    }
}

/* Is it the vote that wins the pre-vote? raft then takes its term plus one. */
static bool wins(const struct raft *r, const struct raft_message *m)
{
    const struct raft_configuration *conf = &r->configuration;
    unsigned votes = 0, voters = 0;

    for (unsigned i = 0; i < conf->n; i++) {
        if (conf->servers[i].role == RAFT_VOTER) {
            votes += r->candidate_state.votes[voters].grant || conf->servers[i].id == m->server_id;
            voters++;
        }
    }
    return votes > voters / 2;
}

/* The voter answers with the term that it was asked for: raft asked for the next one, which is
 * its own when the answer is late, and no more than that. */
void guard_date_term(struct raft_guard *g, struct raft_message *message)
{
    struct raft *r = g->raft;
    struct raft_request_vote_result *vote = &message->request_vote_result;
    bool asking = r->state == RAFT_CANDIDATE && r->candidate_state.in_pre_vote;
    raft_term now = (raft_term)wall_ms();

    if (message->type != RAFT_REQUEST_VOTE_RESULT || !vote->pre_vote || vote->term < ANY_TERM) {
        return;
    }
    if (g->io->time(g->io) - (vote->term - ANY_TERM) > r->election_timeout) {
        vote->vote_granted = false;
    }
    if (vote->vote_granted && now > r->current_term + 1 && asking && wins(r, message)) {
        r->current_term = now - 1;
    }
    vote->term = r->current_term + (asking ? 1 : 0);
}

void raft_guard_started(struct raft_guard *g)
{
    struct raft *r = g->raft;
    raft_term now = (raft_term)wall_ms();
    int rv;

    if (r->state != RAFT_LEADER) {
        return;
    }
    r->current_term = now > r->current_term ? now : r->current_term + 1;
    r->voted_for = r->id;
    rv = g->io->set_term(g->io, r->current_term);
    assert(rv == 0);
    rv = g->io->set_vote(g->io, r->id);
    assert(rv == 0);
}
