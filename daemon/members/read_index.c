/* See read_index.h. It is the question of a linearizable read.
 *
 * Failure modes: no leader, or one of the past, or no majority: it is asked again. */
#include "daemon/members/read_index.h"

#include "lib/base/error.h"
#include "daemon/base/module.h"

static void answered(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct read_index *c = r->data;

    (void)rc;
    if (m != NULL && m->type == MSG_READ_INDEX_IS) {
        c->index = m->read_index_is.index;
        c->since = c->asked_at;
        c->term = r->term;
    }
}

bool read_index_after(struct read_index *c, uint64_t after, uint64_t *index)
{
    struct wire_msg m = {.type = MSG_READ_INDEX};
    uint64_t now = uv_now(c->node->loop);

    if (c->term != c->node->view.term) { /* a leader of another history names an index that may never come */
        c->since = 0;
    }
    if (c->since <= after && c->question.number == 0 && now > after && c->node->view.id != 0) {
        c->asked_at = now;
        c->question = (struct peer_request){.data = c, .cb = answered};
        peers_ask_leader(c->node->peers, &c->question, &m);
    }
    if (c->since <= after) {
        return false;
    }
    *index = c->index;
    return true;
}

bool read_index_is_applied(struct read_index *c, uint64_t after, uint64_t *index)
{
    return (*index != 0 || read_index_after(c, after, index)) && raft_last_applied(&c->node->raft) >= *index;
}

int read_index_init(struct node *n)
{
    *n->read_index = (struct read_index){.node = n};
    return FLO_OK;
}

const struct module read_index_module = {MODULE_STATE(read_index), .start[START_STATE] = read_index_init};
