/* See standing.h. */
#include "daemon/members/standing.h"

#include <stdio.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/manual.h"
#include "daemon/base/module.h"
#include "daemon/members/bootstrap.h"
#include "daemon/members/copied.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/transport/transport.h"

#define MISPLACED_MS 10000    /* a member that still thinks so says it again sooner */
#define TOO_OLD_MS 10000      /* a member that still runs is refused again sooner */
#define OUT_OF_TOUCH_MS 10000 /* longer than an election */

static void explain_misplaced(const struct node *n, char *text, size_t size)
{
    if (n->refusals.is_copy) {
        snprintf(text, size, "%s", STANDING_OF_COPY);
    } else {
        snprintf(text, size, "node %u does not reach this daemon at the address that it has for node %u: check DNS and "
                 "firewalls. If the node has moved, see 'flotilla member address'; if this is a copy, 'flotilla fork'",
                 n->refusals.misplaced_by, n->settings.id);
    }
}

bool standing_may_write(const struct node *n)
{
    return n->refusals.former_peer == 0 && !(n->refusals.is_copy && members_are_relocated(n->members));
}

uint32_t standing_too_old(const struct node *n)
{
    for (const struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        if (p->link == NULL && uv_now(n->loop) < p->too_old_until) {
            return p->id;
        }
    }
    return 0;
}

enum standing standing_of(const struct node *n, char *text, size_t size)
{
    struct testimony t = n->raft_started && n->view.id == 0 ? copied_testimony(n) : (struct testimony){0};
    char missing[300];

    if (n->refusals.former_peer != 0) {
        snprintf(text, size, "node %u knows this node from another cluster, so it takes no writes: is its disk mounted? "
                 "Restart it on its own directory. If this cluster is meant to be new, stop the old members first",
                 n->refusals.former_peer);
        return STANDING_SECOND_CLUSTER;
    }
    if (!standing_may_write(n) || (uv_now(n->loop) < n->refusals.misplaced_until && !n->view.ready)) {
        explain_misplaced(n, text, size);
        return STANDING_MISPLACED;
    }
    if (n->refusals.of_directory && !n->view.ready && members_formed(n->members)) {
        snprintf(text, size, "the members refuse this directory: the node was removed or replaced, or they have "
                 "missed that it joined. Keep the directory, which may have the latest commits");
        return STANDING_DISOWNED;
    }
    if (n->refusals.of_directory && !n->view.ready) {
        snprintf(text, size,
                 "the members refuse this directory: the node was removed, or the directory is new "
                 "under an old number (flotilla member replace %u); if most members lost their "
                 "directories, see %s",
                 n->settings.id, manual_page("guides/troubleshooting.md"));
        return STANDING_REFUSED;
    }
    if (n->view.id == 0 && standing_too_old(n) != 0) {
        snprintf(text, size, "node %u runs a release that is too old: " HANDSHAKE_UPGRADE, standing_too_old(n));
        return STANDING_TOO_NEW;
    }
    if (n->view.id == 0 && n->settings.join && !members_formed(n->members)) {
        snprintf(text, size, "waiting to be added: flotilla member add %u=%.100s", n->settings.id, node_address(n));
        return STANDING_NOT_ADDED;
    }
    if (bootstrap_waits(n->bootstrap, missing, sizeof missing)) {
        snprintf(text, size, "a new cluster needs all its members to start; missing: %s", missing);
        return STANDING_FOUNDING;
    }
    if (t.waiting != 0) {
        snprintf(text, size, "node %u runs on a copy of its directory, which may lack commits, so "
                 "it does not vote without node %u. Start or reconnect the missing nodes. If they are lost for good, "
                 "use --recover: see 'No majority' in troubleshooting.md", t.waiting, t.missing);
        return STANDING_COPY_WAITS;
    }
    text[0] = '\0';
    return STANDING_MEMBER;
}

const char *standing_why_no_leader(const struct node *n, wire_str text, const char *otherwise)
{
    enum standing s = standing_of(n, text, sizeof(wire_str));

    return s == STANDING_SECOND_CLUSTER || s == STANDING_MISPLACED || s == STANDING_TOO_NEW || s == STANDING_COPY_WAITS
               ? text : otherwise;
}

void standing_accepted(struct node *n, uint32_t by)
{
    if (by == n->refusals.misplaced_by || (n->refusals.misplaced_by == 0 && !members_are_relocated(n->members))) {
        n->refusals.is_copy = false;
        n->refusals.misplaced_until = 0;
    }
}

void standing_refused(struct node *n, uint32_t by, int rc)
{
    struct refusals *r = &n->refusals;
    bool is_news = uv_now(n->loop) >= r->misplaced_until || (rc == FLO_DUPLICATE && !r->is_copy);
    struct peer *p = peers_find(n->peers, by);
    wire_str text;

    if (rc == FLO_VERSION) {
        if (p != NULL) {
            p->too_old_until = uv_now(n->loop) + TOO_OLD_MS;
        }
        return;
    }
    if (rc == FLO_IDENTITY) {
        r->of_directory = true;
        return;
    }
    r->is_copy |= rc == FLO_DUPLICATE;
    n->was_copied |= r->is_copy;
    r->misplaced_by = by;
    r->misplaced_until = uv_now(n->loop) + MISPLACED_MS;
    if (is_news) {
        explain_misplaced(n, text, sizeof text);
        log_warn("misplaced", "peer=%u hint=%s", by, log_quote(text));
    }
}

/* A node that waits to be added calls too, but it has met nobody, and has nothing to say to raft. */
void standing_called(struct node *n, const struct hello *h)
{
    bool knows_us = h->kind == HANDSHAKE_RAFT || (h->flags & HELLO_HAS_MET) != 0;
    wire_str text;

    if (knows_us && n->members->n == 1 && n->raft.configuration.n == 1 && !n->settings.join &&
        n->refusals.former_peer == 0) {
        n->refusals.former_peer = h->sender;
        standing_of(n, text, sizeof text);
        log_error("second_cluster", "peer=%u addr=%s hint=%s", h->sender, log_quote(h->address), log_quote(text));
        node_changed(n);
    }
}

/* Copies can form a majority and log their own addresses. One that has met its original does not claim to have
 * moved, or it would be believed while the original is down. */
static void standing_tick(struct node *n)
{
    const struct known_member *self = members_live(n->members, n->settings.id);
    struct transport *t = n->transport;
    bool is_logged = self != NULL && self->index > 0 && !n->refusals.is_copy && !address_is_unknown(self->rec.address) &&
                     !members_are_relocated(n->members) && settings_shared_name(&n->settings) == NULL;

    snprintf(t->logged_address, sizeof t->logged_address, "%s", is_logged ? self->rec.address : "");
    t->is_out_of_touch = !n->view.ready && (!n->replayed || uv_now(n->loop) - n->led_until > OUT_OF_TOUCH_MS);
}

const struct module standing_module = {.tick = standing_tick};
