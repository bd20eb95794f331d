/* What a node says of itself: fills status.h's plain data from the parts. */
#include "daemon/clients/node_status.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/credentials.h"
#include "daemon/base/module.h"
#include "daemon/clients/db_status.h"
#include "daemon/clients/drain.h"
#include "daemon/clients/session.h"
#include "daemon/config/config.h"
#include "daemon/db/schema_check.h"
#include "daemon/history/history.h"
#include "daemon/writers/lease.h"
#include "daemon/db/files/local_scan.h"
#include "daemon/db/files/new_files.h"
#include "daemon/db/db.h"
#include "daemon/db/log/gate.h"
#include "daemon/db/upkeep.h"
#include "daemon/sql/service.h"
#include "daemon/leader/client_links.h"
#include "daemon/leader/membership.h"
#include "daemon/members/encryption.h"
#include "daemon/leader/leader.h"
#include "daemon/members/health.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/members/removal.h"
#include "daemon/members/standing.h"
#include "daemon/members/troubles.h"
#include "daemon/members/voters.h"
#include "daemon/programs/programs.h"
#include "daemon/raft/raft_guard.h"
#include "daemon/status/notices.h"

#define LAGGING_ENTRIES 64

/* "host:port" → "host:port+1": where HTTP listens by default. */
static void http_of(const char *address, char *out, size_t n)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];

    out[0] = '\0';
    if (address_split(address, host, port) == FLO_OK) {
        snprintf(out, n, strchr(host, ':') != NULL ? "[%s]:%d" : "%s:%d", host,
                 atoi(port) + 1);
    }
}

/* "none": known, but not in raft's configuration (yet, or any more). */
static const char *role_of(const struct node *n, uint32_t id)
{
    int role = voters_role(n, id);

    return role >= 0 ? raft_role_name(role)
           : n->raft_started && n->raft.configuration.n > 0 ? "none"
                                                            : "unknown";
}

/* The worst of its databases, and lagging when raft itself is behind. */
static enum db_health health_of(const struct peer *p, uint64_t lag)
{
    enum db_health worst = p->n_behind > 0 ? DB_DESYNCED : lag > LAGGING_ENTRIES ? DB_LAGGING : DB_HEALTHY;

    for (unsigned i = 0; i < p->n_dbs; i++) {
        if (p->dbs[i].health > worst) {
            worst = p->dbs[i].health;
        }
    }
    return worst;
}

static int fill_peer(struct node *n, const struct peer *p, const struct node_status *s,
                     struct member_status *m)
{
    uint64_t last = raft_last_index(&n->raft);
    uint64_t contact = raft_guard_last_contact(n->guard, p->id);
    raft_index match;

    m->connected = p->link != NULL;
    m->last_seen_ms = m->connected ? 0 : p->last_seen_ms;
    memcpy(m->version, p->program, sizeof m->version);
    m->encrypted = encryption_with(n, p->id);
    m->applied_index = p->index;
    m->lag = last > p->index ? last - p->index : 0;
    m->health = m->connected ? health_of(p, m->lag) : DB_UNKNOWN;
    m->last_replicated_index = p->index;
    if (raft_state(&n->raft) == RAFT_LEADER &&
        raft_match_index(&n->raft, p->id, &match) == 0) {
        m->last_replicated_index = match;
    }
    m->last_contact_ms =
        contact != 0 ? (uv_hrtime() - contact) / 1000000 : UINT64_MAX;
    m->last_latency_ms = p->latency_ms;
    m->consecutive_failures = p->failures;
    m->lame_duck = p->lame_duck;
    m->free_bytes = p->free_bytes;
    if (m->connected && p->reported_at != 0) {
        m->no_room = p->no_room;
        m->lack = p->lack;
        m->reports_lack = true;
        m->troubles = p->troubles;
        m->rollback = p->extent.rollback;
        m->disk_low = p->troubles.disk_is_low;
        m->disk_roomy = disk_is_roomy(p->free_bytes, peer_min_free_bytes(p, &n->settings));
        m->leader_term = p->leader_term;
    }
    for (struct peer_request *r = n->peers->requests; r != NULL; r = r->next) {
        m->pending_count += r->to == p->id;
    }
    return db_status_of_peer(n, p, s, m);
}

static enum db_health own_health(const struct node_status *s)
{
    enum db_health worst = s->summary.behind > 0 ? DB_DESYNCED : DB_HEALTHY;

    for (unsigned i = 0; i < s->n_databases; i++) {
        if (s->databases[i].verdict.health > worst && !s->databases[i].is_unchecked) {
            worst = s->databases[i].verdict.health;
        }
    }
    return worst;
}

static int fill_member(struct node *n, const struct member_record *from,
                       struct node_status *s, struct member_status *m)
{
    m->id = from->id;
    m->identity = from->identity;
    snprintf(m->address, sizeof m->address, "%s", from->address);
    http_of(from->address, m->http, sizeof m->http);
    m->self = from->id == n->settings.id;
    m->leader = from->id == s->leader_id;
    m->role = role_of(n, from->id);
    m->votes = voters_role(n, from->id) == RAFT_VOTER;
    if (!m->self) {
        const struct peer *peer = peers_find(n->peers, from->id);
        return peer != NULL ? fill_peer(n, peer, s, m) : FLO_OK;
    }
    m->connected = true;
    snprintf(m->version, sizeof m->version, "%s", s->version);
    m->lame_duck = n->lame_duck;
    m->health = own_health(s);
    m->lack = n->lack;
    m->reports_lack = true;
    m->last_replicated_index = raft_last_index(&n->raft);
    m->applied_index = s->last_applied;
    m->lag = s->last_index - s->last_applied;
    m->last_contact_ms = 0;
    m->last_latency_ms = 0;
    m->free_bytes = s->free_bytes;
    m->no_room = s->no_room;
    m->disk_low = s->disk_low;
    m->disk_roomy = disk_is_roomy(s->free_bytes, n->settings.min_free_bytes);
    m->troubles = n->troubles;
    m->leader_term = n->view.ready ? n->view.term : 0;
    return FLO_OK;
}

static void fill_raft(struct node *n, struct node_status *s)
{
    const struct known_member *leader;

    s->raft_state = raft_state_name((int)raft_state(&n->raft));
    s->leader_id = (uint32_t)raft_guard_leader(n->guard);
    leader = members_live(n->members, s->leader_id);
    if (leader != NULL) {
        snprintf(s->leader_address, sizeof s->leader_address, "%s",
                 leader->rec.address);
        http_of(leader->rec.address, s->leader_http, sizeof s->leader_http);
    }
    s->leader_ready = n->view.ready && n->view.id == s->leader_id;
    s->is_leader = n->view.ready && n->view.id == n->settings.id;
    s->term = raft_current_term(&n->raft);
    s->commit_index = raft_commit_index(&n->raft);
    s->last_applied = raft_last_applied(&n->raft);
    s->last_index = raft_last_index(&n->raft);
}

static void fill_change(const struct membership *m, struct node_status *s)
{
    struct member_change_status *c = &s->change;

    c->any = m->active || m->finished;
    c->running = m->active;
    c->verb = member_verb_name(m->order.verb);
    c->id = m->order.id;
    snprintf(c->address, sizeof c->address, "%s", m->order.address);
    c->step = m->active ? m->step : "";
    c->rc = m->active ? FLO_OK : m->rc;
    snprintf(c->text, sizeof c->text, "%s", m->active ? m->step : m->text);
}

static void fill_lame_duck(const struct node *n, struct lame_duck_status *s)
{
    s->on = n->lame_duck;
    s->number = n->drain->phase;
    s->phase = drain_phase_name(n->drain->phase);
    s->since_ms = n->drain->since_ms;
    s->exits = n->exits;
    s->leaving = n->drain->phase == DRAIN_LETTING_GO ? sessions_leaving(n) : 0;
}

static void blame_dns(const struct node *n, struct node_status *s)
{
    for (const struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        if (!p->gone && p->link == NULL) {
            transport_name_trouble(n->transport, p->address, s->notices[NOTICE_DNS], STATUS_ERROR_BYTES);
        }
    }
}

/* At each tick: tell the members if this node's troubles have changed. */
static void node_report_troubles(struct node *n)
{
    const struct pass *pass = n->credentials->pass;
    struct troubles t = {.is_known = true,
                         .min_free_bytes = n->settings.min_free_bytes,
                         .disk_is_low = n->upkeep->disk_low,
                         .shortage = n->shortage,
                         .authority = pass != NULL ? pass->fingerprints[0] : 0,
                         .other_authority = pass != NULL ? pass->fingerprints[1] : 0};

    db_status_find_stuck(n, &t);
    t.n_set_aside = new_files_lost_commits(n->new_files, t.set_aside);
    troubles_set(n, &t);
}

int node_status_get(struct node *n, struct node_status *s)
{
    int rc;

    gate_report(n);
    node_report_troubles(n);
    memset(s, 0, sizeof *s);
    s->version = FLOTILLA_VERSION;
    s->cluster = n->settings.cluster;
    s->id = n->settings.id;
    snprintf(s->address, sizeof s->address, "%s", node_address(n));
    s->started_ms = n->started_ms;
    s->uptime_ms = uv_now(n->loop) - n->started_at;
    s->free_bytes = n->upkeep->free_bytes;
    s->disk_low = n->upkeep->disk_low;
    s->log_is_over = upkeep_log_is_over(n->upkeep);
    s->n_clients = sessions_count(n);
    s->n_guests = n->client_links->n;
    s->live = !n->closing;
    s->has_replayed = n->replayed;
    s->disk_hangs = n->disk_hangs;
    s->disk_fails = n->shortage == SHORTAGE_DISK_FAILS;
    s->shortage = n->shortage;
    s->start_shortage = shortage_is_of_processes(n->shortage) ? n->shortage : n->start_shortage;
    s->no_room = !upkeep_takes_entries(n->upkeep);
    s->lack = n->lack;
    s->standing = standing_of(n, s->standing_text, sizeof s->standing_text);
    if (s->standing != STANDING_TOO_NEW && standing_too_old(n) != 0) {
        snprintf(s->notices[NOTICE_MEMBER_TOO_OLD], STATUS_ERROR_BYTES, "node %u", standing_too_old(n));
    }
    s->resync = n->resync_stats;
    s->counters = n->counters;
    if (n->kv != NULL) {
        kv_status_get(n->kv, &s->kv);
    }
    history_status(n->history, s);
    config_status(n, s);
    blame_dns(n, s);
    notice_set(s, NOTICE_LOOPBACK, n->transport->is_cut_off ? n->transport->hidden : "");
    notice_set(s, NOTICE_CLOCK, n->credentials->too_early);
    removal_status(n, s);
    upkeep_wal_status(n->upkeep, s);
    fill_lame_duck(n, &s->lame_duck);
    leases_status(n, &s->buffer);
    s->preferred = n->leader->prefer.unmet;
    s->why_not_preferred = n->leader->prefer.why;
    s->pipeline = n->settings.pipeline;
    s->is_contended = contention_is_high(&n->contention, node_clock(n));
    encryption_status(n, &s->encryption);
    s->raft_state = "unavailable";
    if (n->raft_started) {
        fill_raft(n, s);
    }
    rc = db_status_summarise(n, s);
    s->n_files = new_files_status(n->new_files, s->files);
    local_scan_status(&s->local_files);
    schema_check_status(n->catalog, &s->sqlite);
    for (unsigned i = 0; rc == FLO_OK && i < n->members->n; i++) {
        const struct member_record *rec = &n->members->list[i].rec;
        if (!rec->removed && s->n_members < STATUS_MEMBERS_MAX) {
            rc = fill_member(n, rec, s, &s->members[s->n_members++]);
        }
    }
    health_status(n->health, s);
    fill_change(n->membership, s);
    s->format = voters_format(n);
    if (rc == FLO_OK) {
        rc = programs_status(n, s);
    }
    if (rc != FLO_OK) {
        node_status_close(s);
        return rc;
    }
    judge_node(s, &s->verdict);
    return FLO_OK;
}

static bool resyncing(const struct peer *p)
{
    for (unsigned i = 0; i < p->n_dbs; i++) {
        if (p->dbs[i].health == DB_DESYNCED) {
            return true;
        }
    }
    return false;
}

int node_force_resync(struct node *n, const char *target, char *text,
                      size_t text_n)
{
    const struct known_member *member = members_named(n->members, target);
    struct wire_msg m = {.type = MSG_RESYNC_ORDER};
    struct peer *peer;

    if (!n->view.ready || n->view.id != n->settings.id) {
        snprintf(text, text_n, "this node does not lead; ask node %u",
                 n->view.id);
        return FLO_NOTLEADER;
    }
    if (member == NULL) {
        snprintf(text, text_n, "no member has that address or number");
        return FLO_NOTFOUND;
    }
    if (member->rec.id == n->settings.id) {
        snprintf(text, text_n, "that is the leader, and only a follower can be resynced");
        return FLO_INVALID;
    }
    peer = peers_find(n->peers, member->rec.id);
    if (peer == NULL || peer->link == NULL) {
        snprintf(text, text_n, "node %u is not connected", member->rec.id);
        return FLO_NOLEADER;
    }
    snprintf(m.resync_order.reason, sizeof m.resync_order.reason, "forced");
    /* The follower skips databases that it knows no source for, so our report goes first. */
    peers_announce(n->peers);
    if (resyncing(peer)) {
        /* It may wait for its next attempt, after a failure. */
        (void)peers_send(n->peers, member->rec.id, &m);
        snprintf(text, text_n, "node %u is being repaired already; any pending retry starts now",
                 member->rec.id);
        return FLO_BUSY;
    }
    snprintf(text, text_n, "resync of node %u started", member->rec.id);
    return peers_send(n->peers, member->rec.id, &m);
}

const struct module node_status_module = {.tick = node_report_troubles};
