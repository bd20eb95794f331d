/* See confirmation.h. */
#include "daemon/members/confirmation.h"

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/members/copied.h"
#include "daemon/members/peers.h"

static int start(struct node *n)
{
    n->confirmation->at = node_now_ms();
    return FLO_OK;
}

/* Who has voted for another leader knows of its term, on disk before the vote. */
static void confirm(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct wire_msg answer = {.type = MSG_RESULT, .request = m->request};
    bool led = n->raft_started && raft_current_term(&n->raft) <= m->confirm_term.term &&
               copied_trusts_term(n, m->confirm_term.term);

    answer.result.code = (uint32_t)(led ? FLO_OK : FLO_NOTLEADER);
    if (led) {
        answer.result.txid = confirmation_give(n->confirmation, m->confirm_term.term, raft_current_term(&n->raft),
                                               node_now_ms());
    }
    peers_send(n->peers, from, &answer);
}

const struct module confirmation_module = {
    MODULE_STATE(confirmation), .start[START_STATE] = start, .hear[MSG_CONFIRM_TERM] = confirm};
