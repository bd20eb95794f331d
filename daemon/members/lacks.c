/* See lacks.h. */
#include "daemon/members/lacks.h"

#include <stdio.h>

#include "daemon/base/module.h"
#include "daemon/members/peers.h"
#include "daemon/members/voters.h"

static void tell(struct node *n, const struct peer *p)
{
    const struct lack *l = &n->lack;
    struct wire_msg m = {
        .type = MSG_LACK,
        .lack = {.n_databases = l->n_databases, .step = (uint8_t)l->step, .percent = l->percent, .bytes = l->bytes}};

    snprintf(m.lack.db, sizeof m.lack.db, "%s", l->database);
    (void)peers_send(n->peers, p->id, &m); /* else on its next link */
}

void lacks_set(struct node *n, const struct lack *lack)
{
    const struct lack *old = &n->lack;

    if (old->n_databases == lack->n_databases && old->step == lack->step && old->percent == lack->percent &&
        old->bytes == lack->bytes && strcmp(old->database, lack->database) == 0) {
        return;
    }
    if (old->n_databases == 0) {
        n->lacks_since = node_clock(n);
    }
    n->lack = *lack;
    for (unsigned i = 0; i < n->peers->n; i++) {
        tell(n, &n->peers->list[i]);
    }
}

/* The member's last report stands until it sends a new one. */
static void lacks_greet(struct node *n, uint32_t id)
{
    tell(n, peers_find(n->peers, id));
}

static void lacks_hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct lack *l = &peers_find(n->peers, from)->lack;

    *l = (struct lack){.n_databases = m->lack.n_databases,
                       .step = m->lack.step < LACK_STEPS ? m->lack.step : LACK_WAITS,
                       .percent = m->lack.percent,
                       .bytes = m->lack.bytes};
    snprintf(l->database, sizeof l->database, "%.*s", DB_NAME_MAX, m->lack.db);
}

const char *lacks_text(const struct node *n, uint32_t id, char out[LACK_TEXT_BYTES])
{
    return lack_text(id == n->settings.id ? &n->lack : &peers_find(n->peers, id)->lack, out);
}

const char *lacks_why_writes_wait(const struct node *n, wire_str out)
{
    uint32_t id = voters_awaited(n);
    char lack[LACK_TEXT_BYTES];

    if (id == 0) {
        return NULL;
    }
    snprintf(out, sizeof(wire_str), "writes wait for node %u, which %.200s", id, lacks_text(n, id, lack));
    return out;
}

const struct module lacks_module = {.greet = lacks_greet, .hear[MSG_LACK] = lacks_hear};
