/* See guest_check.h. */
#include "daemon/leader/guest_check.h"

#include <stdio.h>

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/leader/leader.h"

static void refuse(const struct guest_check *c, uint64_t txid, const char *text)
{
    struct wire_msg m = {.type = MSG_RESULT, .request = c->lock.request, .result = {.code = FLO_BUSY, .txid = txid}};

    snprintf(m.result.text, sizeof m.result.text, "%s", text);
    (void)peers_send(c->node->peers, c->guest, &m); /* the guest may be gone */
}

static void answered(struct peer_request *r, const struct wire_msg *m, int rc)
{
    const struct guest_check *c = r->data;

    if (m != NULL && m->type == MSG_RESULT && m->result.code == FLO_EXISTS) {
        refuse(c, WIRE_OF_COPY, "the client uses a copy of a running node's directory: see 'flotilla fork'");
    } else if (rc != FLO_SHUTDOWN) {
        leader_handle(c->node->leader, c->guest, &c->lock);
    }
}

/* A guest that claims a lock has been given it by the daemon. */
void guest_check_begin(struct guest_check *c, struct node *n, uint32_t guest, uint32_t member,
                       const struct wire_msg *lock)
{
    const struct peer *p = peers_find(n->peers, member);
    bool may_object = p != NULL ? p->link != NULL && !p->lame_duck : member == n->settings.id;
    struct wire_msg m = {.type = MSG_GUEST_CHECK};

    peers_forget(n->peers, &c->question);
    if (lock->peer_lock.held != 0 || !may_object) {
        leader_handle(n->leader, guest, lock);
        return;
    }
    *c = (struct guest_check){.node = n, .guest = guest, .lock = *lock, .question = {.data = c, .cb = answered}};
    memcpy(m.guest_check.db, lock->peer_lock.db, sizeof m.guest_check.db);
    peers_request(n->peers, &c->question, member, &m);
}

void guest_check_cancel(struct guest_check *c, uint64_t request)
{
    if (c->question.number != 0 && c->lock.request == request) {
        peers_forget(c->node->peers, &c->question);
        refuse(c, 0, "the client's own daemon is connected, but does not answer");
    }
}

/* A daemon that has just started may be waiting for a true guest to let go of the files. */
static void guest_check_answer(struct node *n, uint32_t from, const struct wire_msg *m)
{
    const struct db_row *row = catalog_find(n->catalog, m->guest_check.db);
    bool awaits_files = row == NULL || (row->db != NULL && !db_is_waking(row->db) &&
                                        (row->db->state == DB_IS_OPENING || row->db->state == DB_IS_CLOSED));
    struct wire_msg answer = {.type = MSG_RESULT, .request = m->request};

    answer.result.code = n->refuses || awaits_files ? FLO_OK : FLO_EXISTS;
    (void)peers_send(n->peers, from, &answer);
}

const struct module guest_check_module = {.hear[MSG_GUEST_CHECK] = guest_check_answer};
