/* See presence.h. */
#include "daemon/members/presence.h"

#include <stdio.h>

#include "daemon/base/module.h"
#include "daemon/members/peers.h"
#include "daemon/members/voters.h"

/* Changes that a starting node replays from the log are not news. */
static void note_membership(struct node *n, struct peer *p)
{
    bool is_member = !p->gone && voters_role(n, p->id) >= 0;

    if (n->peers->knows_members && is_member != p->was_member) {
        events_add(&n->events, wall_ms(), is_member ? EVENT_NODE_JOINED : EVENT_NODE_REMOVED, NULL,
                   is_member ? "node %u joined the cluster" : "node %u was removed from the cluster", p->id);
    }
    p->was_member = is_member;
}

/* A link counts once a report has come over it: a node that refuses this one connects and hangs up. */
static void note_link(struct node *n, struct peer *p)
{
    bool is_present = p->link != NULL && p->reported_at >= p->linked_at;

    if (is_present == p->is_present) {
        return;
    }
    if (p->was_member && !is_present) {
        events_add(&n->events, wall_ms(), EVENT_NODE_LOST, NULL, "node %u stopped answering", p->id);
    } else if (p->was_member && (p->last_seen_ms != 0 || p->linked_at - n->started_at > PEER_SILENCE_MS)) {
        events_add(&n->events, wall_ms(), EVENT_NODE_CONNECTED, NULL,
                   p->last_seen_ms != 0 ? "node %u answers again" : "node %u answers", p->id);
    }
    p->is_present = is_present;
    p->last_seen_ms = is_present ? 0 : wall_ms() - (int64_t)(uv_now(n->loop) - p->reported_at);
}

void presence_update(struct node *n)
{
    if (!n->raft_started || n->closing) {
        return;
    }
    for (unsigned i = 0; i < n->peers->n; i++) {
        note_membership(n, &n->peers->list[i]);
        note_link(n, &n->peers->list[i]);
    }
    n->peers->knows_members = n->replayed;
}

static void note_version(struct node *n, uint32_t from, const char *version)
{
    struct peer *p = peers_find(n->peers, from);

    snprintf(p->program, sizeof p->program, "%.*s", (int)sizeof p->program - 1, version);
}

static void presence_hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    note_version(n, from, m->program.version);
}

static void presence_greet(struct node *n, uint32_t id)
{
    struct wire_msg m = {.type = MSG_PROGRAM};

    note_version(n, id, "");
    snprintf(m.program.version, sizeof m.program.version, "%s", FLOTILLA_VERSION);
    (void)peers_send(n->peers, id, &m); /* else on its next link */
}

const struct module presence_module = {.greet = presence_greet, .hear[MSG_PROGRAM] = presence_hear};
