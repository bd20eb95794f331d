/* Raft's start and end, and the parts that its guard (raft/raft_guard.h) asks and tells. */
#include <stdio.h>

#include "lib/base/error.h"
#include "daemon/base/manual.h"
#include "daemon/base/module.h"
#include "daemon/changes/consumers.h"
#include "daemon/db/db.h"
#include "daemon/db/log/gate.h"
#include "daemon/db/log/log_tail.h"
#include "daemon/db/read_lease.h"
#include "daemon/db/upkeep.h"
#include "daemon/fsm.h"
#include "daemon/history/history.h"
#include "daemon/host.h"
#include "daemon/http/relay.h"
#include "daemon/members/bootstrap.h"
#include "daemon/members/copied.h"
#include "daemon/members/early_commit.h"
#include "daemon/members/health.h"
#include "daemon/members/identity.h"
#include "daemon/members/log_divergence.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/members/proposal.h"
#include "daemon/raft/backend.h"
#include "daemon/raft/begin.h"
#include "daemon/raft/raft_guard.h"
#include "daemon/recover_db.h"
#include "daemon/writers/lease.h"

static void raft_moved(void *data)
{
    node_changed(data);
    proposals_go_on(data);
    leases_go_on(data);
}

static bool admit(void *data, raft_id id, const char *accepted,
                  const char **label)
{
    struct node *n = data;

    return members_admit(n->members, (uint32_t)id, accepted, label);
}

static bool has_room(void *data)
{
    const struct node *n = data;

    return upkeep_takes_entries(n->upkeep) || upkeep_takes_last_entries(n->upkeep);
}

static bool may_store(void *data, const struct raft_arrival *arrival)
{
    const struct node *n = data;

    return gate_admits_entry(n->gate, arrival);
}

static bool may_install(void *data, const struct raft_install_snapshot *s)
{
    struct node *n = data;
    struct lineage terms;

    fsm_lineage(s, &terms);
    return log_divergence_admits(n->log_divergence, &terms) &&
           gate_admits_manifest(n->gate, s->last_index, fsm_shared_index(n, s));
}

static bool is_voting(void *data)
{
    const struct node *n = data;

    return health_awaits_votes(n->health);
}

static void contradicted(void *data)
{
    const struct node *n = data;

    log_divergence_contradicted(n->log_divergence);
}

static void before_snapshot(void *data)
{
    struct node *n = data;

    history_sync(n->history);
    upkeep_before_snapshot(n->upkeep);
}

static void before_waiting(void *data)
{
    struct node *n = data;

    early_commit_step(n);
    read_lease_step(n->read_lease);
    if (n->lack.n_databases == 0 && !n->closing) {
        gate_report(n); /* a new lack does not wait for the tick */
    }
    relay_deliver_held(n);
    consumers_step(n);
    streams_flush(&n->backend->streams);
    peers_flush(n->peers);
    store_write(&n->backend->store);
    host_look_for_work(n);
}

/* One after another, so that they do not split the votes. */
static unsigned election_turn(const struct node *n, uint32_t lost)
{
    const struct raft_configuration *c = &n->raft.configuration;
    unsigned turn = 0;

    for (unsigned i = 0; i < c->n; i++) {
        turn += c->servers[i].role == RAFT_VOTER && c->servers[i].id != lost &&
                c->servers[i].id < n->settings.id;
    }
    return turn;
}

static void peer_down(struct node *n, uint32_t id)
{
    if (n->raft_started && !n->closing && !n->lame_duck) {
        raft_guard_lost(n->guard, id, election_turn(n, id));
    }
}

static void close_guard(struct node *n)
{
    raft_guard_close(n->guard);
}

const struct module guard_module = {MODULE_STATE(guard), .stop[STOP_LAST] = close_guard, .peer_down = peer_down};

/* Of the entries that are here. */
static uint32_t newest_format(const struct journal_content *c)
{
    uint32_t newest = 1;

    for (size_t i = 0; i < c->n; i++) {
        const struct raft_buffer *b = &c->entries[i].buf;
        uint32_t format = entry_format(b->base, b->len);

        newest = format > newest ? format : newest;
    }
    return newest;
}

/* From there on the log has as much as the rings keep. */
static uint64_t recent_from(const struct journal_content *c)
{
    size_t bytes = 0, i = c->n;

    while (i > 0 && bytes + c->entries[i - 1].buf.len <= DB_RING_BYTES) {
        bytes += c->entries[--i].buf.len;
    }
    return c->first + i;
}

/* Without a log, it gets its configuration from the leader, or by bootstrap.h. */
static int open_log(struct node *n)
{
    const struct settings *s = &n->settings;
    struct raft_configuration conf;
    char dir[600];
    int rc;

    snprintf(dir, sizeof dir, "%s/raft", s->dir);
    if (journal_is_disowned(dir)) {
        salvage_disowned(n, dir);
    }
    rc = bootstrap_members(s, &conf);
    if (rc == FLO_OK) {
        rc = backend_open(n->backend, n->loop, dir, n->transport,
                          bootstrap_at_once(s) ? &conf : NULL, fsm_covers);
        n->recent_from = recent_from(&n->backend->content);
        n->log_format = newest_format(&n->backend->content);
        upkeep_log_found(n->upkeep, &n->backend->content);
    }
    raft_configuration_close(&conf);
    if (rc == FLO_OK) {
        rc = log_tail_read(n, &n->backend->content);
    }
    if (rc == FLO_CORRUPT) {
        snprintf(n->errmsg, sizeof n->errmsg,
                 "%.100s: %.240s; keep this directory, and read %.100s",
                 dir, n->backend->store.journal.errmsg, manual_page("guides/troubleshooting.md"));
    } else if (rc != FLO_OK) {
        node_fail(n, rc, dir, rc == FLO_NOMEM ? "out of memory" : n->backend->store.journal.errmsg);
    }
    return rc;
}

static int raft_failed(struct node *n, int rv)
{
    int rc = rv == RAFT_NOMEM ? FLO_NOMEM : rv == RAFT_IOERR || rv == RAFT_NOSPACE ? FLO_IO : FLO_CORRUPT;

    return node_fail(n, rc, "raft", raft_errmsg(&n->raft));
}

static int start_raft(struct node *n)
{
    const struct settings *s = &n->settings;
    struct raft_guard_hooks hooks = {.data = n,
                                     .admit = admit,
                                     .heeds = copied_heeds,
                                     .has_room = has_room,
                                     .may_store = may_store,
                                     .may_install = may_install,
                                     .is_voting = is_voting,
                                     .contradicted = contradicted,
                                     .changed = raft_moved,
                                     .before_snapshot = before_snapshot,
                                     .before_waiting = before_waiting};
    struct raft_io *io = &n->backend->io;
    char label[16];
    int rc = open_log(n);

    if (rc != FLO_OK) {
        return rc;
    }
    if (raft_guard_init(n->guard, n->loop, &n->raft, io, s->heartbeat_ms, &hooks) != FLO_OK) {
        return node_fail(n, FLO_NOMEM, "raft", "out of memory");
    }
    fsm_init(n);
    snprintf(label, sizeof label, "%u", s->id);
    rc = raft_init(&n->raft, io, &n->fsm, s->id, label);
    if (rc != 0) {
        return raft_failed(n, rc);
    }
    n->raft.data = n->backend->data = n;
    n->backend->ticked = host_raft_ticked;
    raft_guard_configure(n->guard, s->election_ms);
    n->start_index = n->gate->counted_index = UINT64_MAX; /* starting may apply entries */
    rc = raft_start(&n->raft);
    if (rc != 0) {
        return raft_failed(n, rc);
    }
    raft_guard_started(n->guard);
    return FLO_OK;
}

static int begin(struct node *n)
{
    n->raft_started = true;
    n->start_index = raft_last_index(&n->raft);
    if (raft_last_index(&n->raft) == 0) {
        n->must_join = true; /* waits to be added; members.c sees when it was */
        return 0;
    }
    return identity_joined(n);
}

/* libraft has freed its lists of members, but left the pointers. A background job that ends later reads those lists. */
static void raft_closed(struct raft *r)
{
    struct node *n = r->data;

    raft_configuration_init(&r->configuration);
    raft_configuration_init(&r->configuration_committed);
    n->raft_closed = true;
}

static void stop(struct node *n)
{
    raft_close(&n->raft, raft_closed);
}

const struct module raft_module = {
    MODULE_STATE(backend), .start[START_RAFT] = start_raft, .start[START_LOG] = begin, .stop[STOP_SERVICES] = stop};
