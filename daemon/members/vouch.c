/* See vouch.h. */
#include "daemon/members/vouch.h"

#include "core/error.h"
#include "daemon/base/node.h"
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

void vouch_hear(struct node *n, const struct wire_msg *m)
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
