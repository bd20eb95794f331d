/* See troubles.h. */
#include "daemon/members/troubles.h"

#include <stdio.h>

#include "daemon/base/module.h"
#include "daemon/members/peers.h"

static void tell(struct node *n, const struct peer *p)
{
    const struct troubles *t = &n->troubles;
    struct wire_msg m = {.type = MSG_TROUBLES,
                         .troubles = {.min_free_bytes = t->min_free_bytes,
                                      .disk_is_low = t->disk_is_low,
                                      .shortage = (uint8_t)t->shortage,
                                      .authority = t->authority,
                                      .other_authority = t->other_authority,
                                      .n_stuck = t->n_stuck,
                                      .n_set_aside = t->n_set_aside}};

    memcpy(m.troubles.stuck, t->stuck, sizeof t->stuck);
    memcpy(m.troubles.set_aside, t->set_aside, sizeof t->set_aside);
    if (t->is_known) {
        (void)peers_send(n->peers, p->id, &m); /* else on its next link */
    }
}

static bool are_same(const struct troubles *a, const struct troubles *b)
{
    return a->is_known == b->is_known && a->min_free_bytes == b->min_free_bytes && a->disk_is_low == b->disk_is_low &&
           a->shortage == b->shortage && a->authority == b->authority && a->other_authority == b->other_authority &&
           a->n_stuck == b->n_stuck && strcmp(a->stuck, b->stuck) == 0 && a->n_set_aside == b->n_set_aside &&
           strcmp(a->set_aside, b->set_aside) == 0;
}

void troubles_set(struct node *n, const struct troubles *t)
{
    if (are_same(&n->troubles, t)) {
        return;
    }
    n->troubles = *t;
    for (unsigned i = 0; i < n->peers->n; i++) {
        tell(n, &n->peers->list[i]);
    }
}

static void troubles_greet(struct node *n, uint32_t id)
{
    struct peer *p = peers_find(n->peers, id);

    p->troubles = (struct troubles){0};
    tell(n, p);
}

static void troubles_hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct troubles *t = &peers_find(n->peers, from)->troubles;

    *t = (struct troubles){.is_known = true,
                           .min_free_bytes = m->troubles.min_free_bytes,
                           .disk_is_low = m->troubles.disk_is_low != 0,
                           .shortage = m->troubles.shortage < SHORTAGES ? m->troubles.shortage : SHORTAGE_NONE,
                           .authority = m->troubles.authority,
                           .other_authority = m->troubles.other_authority,
                           .n_stuck = m->troubles.n_stuck,
                           .n_set_aside = m->troubles.n_set_aside};
    memcpy(t->stuck, m->troubles.stuck, sizeof t->stuck);
    memcpy(t->set_aside, m->troubles.set_aside, sizeof t->set_aside);
}

const struct module troubles_module = {.greet = troubles_greet, .hear[MSG_TROUBLES] = troubles_hear};
