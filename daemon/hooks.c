/* How the parts of a node reach later ones: struct node_hooks. */
#include "lib/format/entry.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/clients/session.h"
#include "daemon/db/db.h"
#include "daemon/db/log/gate.h"
#include "daemon/db/log/log_tail.h"
#include "daemon/db/read_lease.h"
#include "daemon/db/upkeep.h"
#include "daemon/host.h"
#include "daemon/leader/client_links.h"
#include "daemon/leader/leader.h"
#include "daemon/members/copied.h"
#include "daemon/members/proposal.h"
#include "daemon/members/registry.h"
#include "daemon/members/removal.h"
#include "daemon/members/standing.h"
#include "daemon/members/vouch.h"
#include "daemon/modules.h"
#include "daemon/raft/raft_guard.h"
#include "daemon/writers/lease.h"

/* ---- Who leads -------------------------------------------------------------------- */

/* *applied: at a ready leader, as it last said; its barrier at least. */
static struct leader_view look(struct node *n, uint64_t *applied)
{
    struct leader_view v = {0};
    struct peer *peer;

    v.id = (uint32_t)raft_guard_leader(n->guard);
    v.term = raft_current_term(&n->raft);
    if (v.id == n->settings.id) {
        v.ready = n->leader->ready_term == v.term && n->leader->ready_term != 0 &&
                  !n->leader->doubting && standing_may_write(n);
        *applied = raft_last_applied(&n->raft);
        return v;
    }
    peer = peers_find(n->peers, v.id);
    if (peer != NULL && peer->link != NULL && peer->ready_term == v.term) {
        v.ready = true;
        *applied = peer->index > peer->ready_index ? peer->index
                                                   : peer->ready_index;
    }
    return v;
}

static void replayed(struct node *n)
{
    struct db *next;

    n->replayed = true;
    registry_replayed(n);
    log_tail_close(n);
    log_info("replayed", "index=%llu",
             (unsigned long long)raft_last_applied(&n->raft));
    for (struct db *db = n->dbs; db != NULL; db = next) {
        next = db->next;
        db_replayed(db);
    }
}

static void changed(struct node *n)
{
    struct leader_view v;
    uint64_t applied = 0;
    bool news;

    if (!n->raft_started || n->closing) {
        return;
    }
    leader_changed(n->leader);
    v = look(n, &applied);
    if (v.ready && !n->replayed) {
        /* Until then it does not know what there is. The goal sinks if the cluster has lost commits. */
        n->replay_to = n->replay_to != 0 && n->replay_to < applied ? n->replay_to : applied;
        if (raft_last_applied(&n->raft) >= n->replay_to && copied_has_log_of(n, v.id) &&
            raft_last_applied(&n->raft) <= applied) { /* else see log_divergence.h */
            replayed(n);
        } else {
            v.ready = false;
        }
    }
    if (removal_follow(n)) {
        client_links_cut(n->client_links, 0); /* a removed machine could have made any guest's key */
    }
    if (v.id != n->view.id && v.id != 0) {
        n->counters.leader_changes++;
        log_info("leader", "leader=%u term=%llu", v.id,
                 (unsigned long long)v.term);
    }
    events_see_leader(&n->events, wall_ms(), v.id, n->settings.id);
    if (v.ready) {
        n->refusals.of_directory = false;
    }
    if (n->view.ready && !v.ready) {
        n->led_until = uv_now(n->loop);
    }
    n->counters.elections += v.term != n->view.term;
    news = v.id != n->view.id || v.term != n->view.term ||
           v.ready != n->view.ready;
    n->view = v;
    read_lease_follow(n->read_lease);
    if (news && v.ready) {
        peers_leader_is(n->peers, v.term);
        vouch_to_all(n);
        proposals_kick(n);
        leases_kick(n);
        client_links_greet(n->client_links);
        gate_report(n); /* first, or the members would count this node for a moment */
        peers_announce(n->peers); /* nothing more will be claimed from here */
    }
    sessions_kick(n);
}

static bool is_busy(const struct node *n)
{
    return !n->view.ready;
}

const struct module view_module = {.tick = node_changed, .is_busy = is_busy};

/* ---- Time ------------------------------------------------------------------------------- */

/* No other member stands for election sooner after it last heard of this one. */
static void look_for_stall(struct node *n)
{
    uint64_t still_ms = node_now_ms() - n->alive_at;
    uint64_t ran_ms;

    if (still_ms > n->settings.election_ms / 2) {
        ran_ms = (node_cpu_ns() - n->alive_cpu_ns) / 1000000;
        node_is_alive(n);
        leader_stood_still(n->leader, still_ms, ran_ms);
        leases_stood_still(n);
    }
}

/* ---- Messages ------------------------------------------------------------------------ */

static void peer_message(struct node *n, uint32_t from, const struct wire_msg *m)
{
    if (n->closing || modules_hear(n, from, m)) {
        return;
    }
    struct peer *peer = peers_find(n->peers, from);
    log_warn("peer_protocol", "peer=%u message=%s", from, wire_name(m->type));
    if (peer != NULL && peer->link != NULL) {
        link_close(peer->link, FLO_PROTOCOL);
    }
}

static void peer_down(struct node *n, uint32_t id)
{
    modules_peer_down(n, id);
    changed(n);
}

static void peer_up(struct node *n, uint32_t id)
{
    modules_greet(n, id);
    changed(n);
}

/* ---- Reports ------------------------------------------------------------------ */

#define REPORTED_MAX 2048 /* databases; a message has room for them */

static int put_database(struct buf *b, struct buf *lives, const char *name, struct life life, struct position p,
                        enum db_health health)
{
    int rc = wire_put_str(b, name);

    rc = rc != FLO_OK ? rc : buf_put_u64(lives, life.index);
    rc = rc != FLO_OK ? rc : buf_put_u64(lives, life.term);
    rc = rc != FLO_OK ? rc : buf_put_u64(b, p.txid);
    rc = rc != FLO_OK ? rc : buf_put_u64(b, p.checksum);
    return rc != FLO_OK ? rc : buf_put_u8(b, (uint8_t)health);
}

/* With few databases, all are listed. With many, only the open ones. */
static int put_databases(struct node *n, struct buf *b, struct buf *lives, uint32_t *count)
{
    const struct catalog *c = n->catalog;
    bool all = c->rows.n <= CATALOG_LISTED;
    size_t n_unsure = c->rows.n - c->n_files[ROW_GOOD];
    int rc = FLO_OK;

    *count = 0;
    for (struct db *db = n->dbs; db != NULL && rc == FLO_OK; db = db->next) {
        if ((db_is_dropped(db) && !db_is_leaving(db)) || /* until then others wait: daemon/db/files/drop.h */
            (!all && db_is_unchecked(db))) {
            continue;
        }
        if (*count == REPORTED_MAX) {
            n_unsure += db_health(db) != DB_HEALTHY;
        } else {
            rc = put_database(b, lives, db->name, db_life(db), db->applied, db_health(db));
            ++*count;
        }
    }
    for (size_t i = 0; all && i < c->rows.n && rc == FLO_OK; i++) {
        const struct db_row *row = catalog_at(c, i);

        if (row->db == NULL) {
            rc = put_database(b, lives, row->name, row_life(row), row->fsm,
                              row->files == ROW_GOOD ? DB_HEALTHY : DB_UNKNOWN);
            ++*count;
        }
    }
    rc = rc != FLO_OK || all ? rc : buf_put_u32(b, (uint32_t)n_unsure);
    return rc != FLO_OK || all ? rc : buf_put_u32(b, (uint32_t)c->n_files[ROW_BEHIND]);
}

static int report(struct node *n, struct wire_msg *m, struct buf *databases, struct buf *lives)
{
    int rc = put_databases(n, databases, lives, &m->progress.n_databases);

    m->progress.term = raft_current_term(&n->raft);
    m->progress.index = raft_last_applied(&n->raft);
    m->progress.ready_term = n->leader->ready_term;
    m->progress.leader_term = n->view.ready ? n->view.term : 0;
    m->progress.ready_index = n->leader->ready_index;
    m->progress.free_bytes = n->upkeep->free_bytes;
    m->progress.format = ENTRY_FORMAT;
    m->progress.lame_duck = n->lame_duck;
    m->progress.no_room = !upkeep_takes_entries(n->upkeep);
    m->progress.databases = (struct wire_blob){
        .data = databases->data, .len = (uint32_t)databases->len};
    m->progress_lives.lives = (struct wire_blob){lives->data, (uint32_t)lives->len};
    return rc;
}

static void peer_reported(struct node *n)
{
    changed(n);
    leader_heard(n->leader);
    if (n->drops != NULL) { /* they wait for the members' reports */
        node_tick_soon(n);
    }
}

static bool takes_entries(const struct node *n)
{
    return upkeep_takes_entries(n->upkeep);
}

static int answer_guest(struct node *n, uint32_t to, const struct wire_msg *m)
{
    return client_links_send(n->client_links, to, m);
}

static void member_left(struct node *n, uint32_t id)
{
    client_links_cut(n->client_links, id);
}

static unsigned count_clients(const struct node *n)
{
    return sessions_count(n) + n->client_links->n;
}

/* ---- Databases ---------------------------------------------------------------- */

static void db_opened(struct db *db)
{
    leader_db_init(db->node->leader, db);
}

static void db_closed(struct db *db)
{
    leader_db_close(db);
    lease_db_closed(db);
}

const struct node_hooks host_hooks = {.changed = changed,
                                      .look_for_stall = look_for_stall,
                                      .peer_up = peer_up,
                                      .peer_down = peer_down,
                                      .peer_reported = peer_reported,
                                      .peer_message = peer_message,
                                      .report = report,
                                      .takes_entries = takes_entries,
                                      .answer_guest = answer_guest,
                                      .member_left = member_left,
                                      .blocker = leases_blocker,
                                      .count_clients = count_clients,
                                      .db_opened = db_opened,
                                      .db_closed = db_closed,
                                      .db_applied = lease_applied,
                                      .db_send_back = lease_send_back,
                                      .db_has_clients = lease_has_clients,
                                      .db_is_reserved = lease_is_reserved,
                                      .drained = node_close};
