/* See vouch.h. */
#include "daemon/members/vouch.h"

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"

#define RECORD_BYTES 256

void vouch_to(struct node *n, uint32_t id)
{
    const struct known_member *leader = members_live(n->members, n->view.id);
    struct wire_msg m = {.type = MSG_VOUCH};
    struct buf record;

    if (!n->view.ready || leader == NULL || id == n->view.id || peers_find(n->peers, id) == NULL) {
        return;
    }
    buf_init(&record, RECORD_BYTES);
    if (member_encode(&record, &leader->rec) == FLO_OK) {
        m.vouch.index = leader->index;
        m.vouch.record = (struct wire_blob){record.data, (uint32_t)record.len};
        (void)peers_send(n->peers, id, &m); /* else on its next link */
    }
    buf_close(&record);
}

void vouch_to_all(struct node *n)
{
    for (unsigned i = 0; i < n->peers->n; i++) {
        vouch_to(n, n->peers->list[i].id);
    }
}

static void vouch_hear(struct node *n, uint32_t, const struct wire_msg *m)
{
    struct cursor c = cursor_of(m->vouch.record.data, m->vouch.record.len);
    const struct known_member *k;
    struct member_record rec;

    if (member_decode(&c, &rec) != FLO_OK || rec.removed || rec.id == n->settings.id) {
        return;
    }
    k = members_known(n->members, rec.id);
    if (m->vouch.index > (k != NULL ? k->index : 0)) {
        members_applied(n->members, &rec, m->vouch.index);
    }
}

bool vouch_present(void *data, uint8_t record[PRESENTED_BYTES])
{
    const struct node *n = data;
    const struct known_member *self = members_live(n->members, n->settings.id);
    bool has_record = self != NULL && self->index > 0 && self->rec.identity == n->identity && !n->refusals.is_copy;
    struct buf out;

    buf_init(&out, PRESENTED_BYTES);
    has_record = has_record && buf_put_u64(&out, self->index) == FLO_OK && member_encode(&out, &self->rec) == FLO_OK;
    if (has_record) {
        memset(record, 0, PRESENTED_BYTES);
        memcpy(record, out.data, out.len);
    }
    buf_close(&out);
    return has_record;
}

/* A node that leads or has a leader learns of members from the log, and so is safe from a copy of its cluster. */
int vouch_presented(void *data, const struct hello *h, const uint8_t record[PRESENTED_BYTES])
{
    struct node *n = data;
    const struct known_member *k = members_known(n->members, h->sender);
    struct cursor c = cursor_of(record, PRESENTED_BYTES);
    uint64_t index = cursor_u64(&c);
    struct member_record rec;

    if (member_decode(&c, &rec) != FLO_OK || rec.removed || rec.id != h->sender || rec.identity != h->identity) {
        return FLO_PROTOCOL;
    }
    if (members_know(n->members, rec.id, rec.identity) == FLO_OK || index <= (k != NULL ? k->index : 0) ||
        index <= raft_last_applied(&n->raft)) {
        return FLO_OK;
    }
    if (!n->transport->is_out_of_touch || raft_state(&n->raft) == RAFT_LEADER) {
        return FLO_BUSY;
    }
    members_applied(n->members, &rec, index);
    return FLO_OK;
}

const struct module vouch_module = {.greet = vouch_to, .hear[MSG_VOUCH] = vouch_hear};
