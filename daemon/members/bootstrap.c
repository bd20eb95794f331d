/* See bootstrap.h. All that is known of the others comes over the peer links: there is one only
 * between nodes that do not know each other by another directory, and over it each reports its
 * term, which is above 1 as soon as its cluster has had a leader. */
#include "daemon/members/bootstrap.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/members/peers.h"
#include "daemon/raft/raft_guard.h"

#define FIRST_SAID_MS 3000
#define SAID_AGAIN_MS 60000

/* raft's addresses are labels, the nodes' numbers: where one is reached is for members.h. */
int bootstrap_members(const struct settings *s, struct raft_configuration *conf)
{
    char label[16];
    int rv = 0;

    raft_configuration_init(conf);
    for (unsigned i = 0; i < s->n_members && rv == 0; i++) {
        snprintf(label, sizeof label, "%u", s->members[i].id);
        rv = raft_configuration_add(conf, s->members[i].id, label, RAFT_VOTER);
    }
    return rv == 0 ? FLO_OK : FLO_NOMEM;
}

bool bootstrap_at_once(const struct settings *s)
{
    return !s->join && (s->n_members == 1 || s->new_cluster);
}

static int bootstrap_start(struct node *n)
{
    *n->bootstrap = (struct bootstrap){.node = n,
                                       .waiting = !n->settings.join && !n->joined && raft_last_index(&n->raft) == 0,
                                       .say_at = uv_now(n->loop) + FIRST_SAID_MS};
    return FLO_OK;
}

static const struct peer *heard_of(const struct bootstrap *f, uint32_t id)
{
    const struct peer *peer = peers_find(f->node->peers, id);

    return peer != NULL && peer->link != NULL && peer->link->any_in ? peer : NULL;
}

bool bootstrap_waits(const struct bootstrap *f, char *missing, size_t size)
{
    const struct settings *s = &f->node->settings;
    size_t at = 0;

    missing[0] = '\0';
    for (unsigned i = 0; f->waiting && i < s->n_members; i++) {
        const struct member *m = &s->members[i];
        if (m->id != s->id && heard_of(f, m->id) == NULL && at < size) {
            at += (size_t)snprintf(missing + at, size - at, "%s%u=%s", at > 0 ? " " : "", m->id,
                                   m->address);
        }
    }
    return at > 0;
}

/* One that is alone needs no election. */
static bool has_led(const struct peer *peer)
{
    return peer->term > 1 || peer->index > 1 || peer->ready_term != 0;
}

static bool others_are_new(const struct bootstrap *f)
{
    const struct settings *s = &f->node->settings;

    for (unsigned i = 0; i < s->n_members; i++) {
        const struct peer *peer = heard_of(f, s->members[i].id);
        if (s->members[i].id != s->id && (peer == NULL || has_led(peer))) {
            return false;
        }
    }
    return true;
}

static void found(struct bootstrap *f)
{
    struct raft_configuration conf;

    if (bootstrap_members(&f->node->settings, &conf) == FLO_OK &&
        raft_guard_found(f->node->guard, &conf) == FLO_OK) {
        log_info("cluster_founded", "members=%u", f->node->settings.n_members);
        f->waiting = false;
    }
    raft_configuration_close(&conf);
}

static void say_who_is_missing(struct bootstrap *f, uint64_t now)
{
    char missing[sizeof f->said];

    if (!f->node->refusals.of_directory && bootstrap_waits(f, missing, sizeof missing) &&
        (strcmp(missing, f->said) != 0 || now >= f->say_at + SAID_AGAIN_MS)) {
        memcpy(f->said, missing, sizeof missing);
        f->say_at = now;
        log_warn("members_missing",
                 "missing=%s hint=\"a new cluster begins when all members are there; to begin "
                 "without these, and only if they never had data: --new-cluster\"",
                 log_quote(missing));
    }
}

static void bootstrap_tick(struct node *n)
{
    struct bootstrap *f = n->bootstrap;
    uint64_t now = uv_now(n->loop);

    if (!f->waiting) {
        return;
    }
    if (raft_last_index(&n->raft) > 0) {
        f->waiting = false; /* there is a leader, and this is its log */
    } else if (others_are_new(f)) {
        found(f);
    } else if (now >= f->say_at) {
        say_who_is_missing(f, now);
    }
}

const struct module bootstrap_module = {
    MODULE_STATE(bootstrap), .start[START_LOG] = bootstrap_start, .tick = bootstrap_tick};
