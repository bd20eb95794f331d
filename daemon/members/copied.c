/* See copied.h. */
#include "daemon/members/copied.h"

#include "daemon/base/module.h"
#include "daemon/members/peers.h"
#include "daemon/members/voters.h"
#include "daemon/raft/raft_guard.h"

#define TELL_MS 500

static bool is_copy(const struct node *n)
{
    return n->was_copied && !n->replayed;
}

static bool is_later(struct log_place a, struct log_place b)
{
    return a.term != b.term ? a.term > b.term : a.index > b.index;
}

static struct log_place place(const struct node *n, uint64_t index)
{
    return (struct log_place){index, lineage_term(&n->guard->lineage, &n->raft, index)};
}

static struct id_list voters_in(const struct raft_configuration *c)
{
    struct id_list l = {0};

    for (unsigned i = 0; i < c->n && l.n < PEERS_MAX; i++) {
        store_u32(l.ids[l.n], (uint32_t)c->servers[i].id);
        l.n += c->servers[i].role == RAFT_VOTER;
    }
    return l;
}

/* A voter counts until its removal is committed. The log of a node that cannot stand would bar every candidate. */
static struct witness own_witness(const struct node *n)
{
    struct id_list now = voters_in(&n->raft.configuration), before = voters_in(&n->raft.configuration_committed);
    bool is_changing = n->raft.configuration_uncommitted_index > n->guard->committed.index;

    return (struct witness){.is_known = true, .is_copy = is_copy(n),
                            .voters = is_changing && before.n > now.n ? before : now,
                            .end = place(n, voters_role(n, n->settings.id) == RAFT_VOTER ? lineage_end(&n->raft) : 0)};
}

struct testimony copied_testimony(const struct node *n)
{
    struct witness own = own_witness(n);
    const struct witness *latest = &own;
    struct testimony t = {.has_all_logs = true};
    unsigned heard = 0, sound = 0;

    for (const struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        latest = p->link != NULL && is_later(p->witness.end, latest->end) ? &p->witness : latest;
    }
    for (unsigned i = 0; i < latest->voters.n; i++) {
        uint32_t id = load_u32(latest->voters.ids[i]);
        const struct peer *p = peers_find(n->peers, id);
        const struct witness *w = p != NULL ? &p->witness : &own;

        if (id != n->settings.id && (p == NULL || p->link == NULL || p->reported_at <= p->linked_at ||
                                     (!w->is_known && p->version >= WIRE_WITNESS_VERSION))) {
            t.missing = id;
            continue;
        }
        t.term = p != NULL && p->term > t.term ? p->term : t.term;
        t.waiting = w->is_copy ? id : t.waiting;
        t.has_all_logs &= w->is_known;
        sound += !w->is_copy;
        heard++;
    }
    t.has_quorum = t.missing == 0 || sound > latest->voters.n / 2;
    t.has_all_logs &= t.missing == 0;
    t.waiting = !t.has_quorum && heard > latest->voters.n / 2 ? t.waiting : 0;
    t.newest = latest->end;
    return t;
}

bool copied_trusts_term(const struct node *n, uint64_t term)
{
    struct testimony t = is_copy(n) ? copied_testimony(n) : (struct testimony){.has_quorum = true};

    return t.has_quorum && term >= t.term;
}

static bool may_elect(const struct node *n, uint64_t term, struct log_place end)
{
    struct testimony t = copied_testimony(n);

    return t.has_all_logs && term >= t.term && !is_later(t.newest, end);
}

/* The previous release tells where its log ends only when it stands. */
static bool may_vote(struct node *n, struct peer *p, const struct raft_request_vote *v)
{
    struct log_place end = {v->last_log_index, v->last_log_term};

    if (p != NULL && p->version < WIRE_WITNESS_VERSION) {
        p->witness = (struct witness){.is_known = true, .end = end, .voters = own_witness(n).voters};
    }
    return may_elect(n, v->term, end);
}

bool copied_heeds(void *node, const struct raft_message *m)
{
    struct node *n = node;

    switch (is_copy(n) ? (int)m->type : 0) {
        case RAFT_APPEND_ENTRIES: return copied_trusts_term(n, m->append_entries.term);
        case RAFT_INSTALL_SNAPSHOT: return copied_trusts_term(n, m->install_snapshot.term);
        case RAFT_REQUEST_VOTE: return may_vote(n, peers_find(n->peers, (uint32_t)m->server_id), &m->request_vote);
        case RAFT_REQUEST_VOTE_RESULT: return may_elect(n, m->request_vote_result.term, place(n, n->raft.last_stored));
        case RAFT_TIMEOUT_NOW: return may_elect(n, m->timeout_now.term, place(n, n->raft.last_stored));
        default: return true;
    }
}

/* That includes what is not committed yet, because the leader may still count an acknowledgement from before. */
bool copied_has_log_of(const struct node *n, uint32_t leader)
{
    const struct peer *p = peers_find(n->peers, leader);

    return !is_copy(n) || p == NULL ||
           (n->raft.last_stored >= n->replay_to && !is_later(p->witness.end, place(n, n->raft.last_stored)));
}

void copied_hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct witness *w = &peers_find(n->peers, from)->witness;
    struct wire_blob ids = m->witness.voters;

    *w = (struct witness){.is_known = true, .is_copy = m->witness.is_copy, .end = {m->witness.index, m->witness.term}};
    for (size_t at = 0; at + 4 <= ids.len && w->voters.n < PEERS_MAX; at += 4) {
        memcpy(w->voters.ids[w->voters.n++], ids.data + at, 4);
    }
}

/* Each new link gets one WITNESS. More follow while either end is a copy. */
static void copied_tick(struct node *n)
{
    for (struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        if (p->link != NULL && p->version >= WIRE_WITNESS_VERSION && uv_now(n->loop) >= p->testify_at &&
            (p->testify_at == 0 || p->knows_copy || p->witness.is_copy)) {
            struct witness w = own_witness(n);
            struct wire_blob voters = {(const uint8_t *)w.voters.ids, 4 * w.voters.n};
            struct wire_msg m = {.type = MSG_WITNESS, .witness = {w.end.index, w.end.term, w.is_copy, voters}};

            p->knows_copy = w.is_copy;
            p->testify_at = uv_now(n->loop) + TELL_MS;
            (void)peers_send(n->peers, p->id, &m); /* else on its next link */
        }
    }
}

const struct module copied_module = {.tick = copied_tick, .hear[MSG_WITNESS] = copied_hear};
