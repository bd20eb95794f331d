/* How the parts of a node reach later ones: struct node_hooks. */
#include "lib/format/entry.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/changes/pull.h"
#include "daemon/clients/session.h"
#include "daemon/db/files/folders.h"
#include "daemon/db/repair/resync.h"
#include "daemon/host.h"
#include "daemon/history/history.h"
#include "daemon/http/relay.h"
#include "daemon/leader/guest_check.h"
#include "daemon/members/copied.h"
#include "daemon/members/early_commit.h"
#include "daemon/members/lacks.h"
#include "daemon/members/presence.h"
#include "daemon/members/proposal.h"
#include "daemon/members/removal.h"
#include "daemon/members/revocation.h"
#include "daemon/members/rollback.h"
#include "daemon/members/standing.h"
#include "daemon/members/troubles.h"
#include "daemon/members/vouch.h"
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
    log_tail_close(n->log_tail);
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

static void learn(struct node *n, const struct wire_msg *m)
{
    struct record rec;
    struct db *db;

    if (record_decode(m->entry.record.data, m->entry.record.len, &rec) !=
            FLO_OK ||
        rec.kind != RECORD_TRANSACTION) {
        return; /* raft brings it as well */
    }
    db = db_find(n, rec.db);
    if (db != NULL && n->replayed && life_allows(m->of, db_life(db))) {
        db_learn(db, &rec, m->entry.record.data, m->entry.record.len);
    }
}

/* A grant that nobody waits for any more. It stays if a lease has that lock: it claimed it
 * twice, as the leader changed, and waits for the second answer only. */
static void return_grant(struct node *n, uint32_t from,
                         const struct wire_msg *grant)
{
    struct wire_msg m = {.type = MSG_PEER_RELEASE};

    if (leases_have(n, grant->peer_grant.grant)) {
        return;
    }
    m.peer_release.term = grant->peer_grant.term;
    m.peer_release.grant = grant->peer_grant.grant;
    peers_send(n->peers, from, &m);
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

static void wanted(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct wire_msg answer = {.type = MSG_RESULT, .request = m->request};
    bool in_use = leases_wanted(n, m->wanted.term, m->wanted.grant, m->request != 0);

    if (m->request != 0) {
        answer.result.code = (uint32_t)(in_use ? FLO_BUSY : FLO_OK);
        peers_send(n->peers, from, &answer);
    }
}

static void hear_holder(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct db *db = db_find(n, m->holder.db);
    struct holder h = holder_of_message(m);

    if (db != NULL && !leader_hear_holder(n->leader, db, from, &h)) {
        lease_hear_holder(db, &h);
    }
}

static void resync_order(struct node *n, uint32_t from,
                         const struct wire_msg *m)
{
    struct wire_msg answer = {.type = MSG_RESULT, .request = m->request};

    resync_force(n, m->resync_order.reason);
    peers_send(n->peers, from, &answer);
}

static void peer_message(struct node *n, uint32_t from, const struct wire_msg *m)
{
    if (n->closing) {
        return;
    }
    switch (m->type) {
        case MSG_CANCEL: /* the request's number tells whether it is for a resync or a lock */
            resync_handle(n, from, m);
            leader_handle(n->leader, from, m);
            break;
        case MSG_PEER_LOCK:
        case MSG_PROPOSE:
        case MSG_PROPOSE_ALL:
        case MSG_PROPOSE_PART:
        case MSG_PEER_RELEASE:
        case MSG_READ_INDEX:
        case MSG_READ_IN_TERM:
        case MSG_NEED:
        case MSG_ASK_LEASE:
        case MSG_REACHED:
        case MSG_SEEN:
            leader_handle(n->leader, from, m);
            break;
        case MSG_UNREAD:
            proposals_hear_unread(n, m);
            break;
        case MSG_CANVASS:
        case MSG_PLEDGE:
            mandate_handle(n->leader, from, m);
            break;
        case MSG_FRESH:
            leases_hear_fresh(n, m->fresh.asked, m->fresh.ms);
            break;
        case MSG_CONFIRM_TERM:
            confirm(n, from, m);
            break;
        case MSG_PEER_GRANT:
            return_grant(n, from, m);
            break;
        case MSG_ENTRY:
            learn(n, m);
            break;
        case MSG_STORED:
            early_commit_hear(n, from, m);
            break;
        case MSG_WANTED:
            wanted(n, from, m);
            break;
        case MSG_HOLDER:
            hear_holder(n, from, m);
            break;
        case MSG_REVOKED:
            leases_revoked(n, m->revoked.term, m->revoked.grant);
            break;
        case MSG_RESYNC_BEGIN:
        case MSG_RESYNC_HASHES:
        case MSG_PAGES:
        case MSG_PAGES_ACK:
            resync_handle(n, from, m);
            break;
        case MSG_RESYNC_ORDER:
            resync_order(n, from, m);
            break;
        case MSG_PARCEL:
        case MSG_PARCEL_OFF:
            parcels_handle(n->parcels, from, m);
            break;
        case MSG_ARCHIVE:
            archiver_hear(&n->history->archiver, from, m);
            break;
        case MSG_HEALTH:
            health_hear(n->health, from, m);
            break;
        case MSG_LACK:
            lacks_hear(n, from, m);
            break;
        case MSG_TROUBLES:
            troubles_hear(n, from, m);
            break;
        case MSG_EXTENT:
            rollback_hear(n, from, m);
            break;
        case MSG_WITNESS:
            copied_hear(n, from, m);
            break;
        case MSG_GUEST_CHECK:
            guest_check_answer(n, from, m);
            break;
        case MSG_PROGRAM:
            presence_hear(n, from, m->program.version);
            break;
        case MSG_VOUCH:
            vouch_hear(n, m);
            break;
        case MSG_RUNNER:
            programs_hear(n, from, from, m);
            break;
        case MSG_ENDINGS:
            programs_hear_endings(n, m);
            break;
        case MSG_RUNNERS:
            programs_hear_runners(n, m);
            break;
        case MSG_DENYLIST:
            revocation_hear(n, from, m);
            break;
        case MSG_REGISTRY:
            registry_hear(n, from, m);
            break;
        case MSG_FOLDER_GONE:
            folders_handle(n, m);
            break;
        case MSG_CHANGES:
            pull_for_member(n, from, m);
            break;
        case MSG_HISTORY:
            peers_find(n->peers, from)->has_partial_history = m->history.is_partial != 0;
            break;
        case MSG_EXCERPT:
            mender_serve(n->history, from, m);
            break;
        case MSG_RELAY:
            relay_message(n, from, m);
            break;
        default: {
            struct peer *peer = peers_find(n->peers, from);
            log_warn("peer_protocol", "peer=%u message=%s", from,
                     wire_name(m->type));
            if (peer != NULL && peer->link != NULL) {
                link_close(peer->link, FLO_PROTOCOL);
            }
        }
    }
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
    presence_update(n);
    if (n->raft_started && !n->closing && !n->lame_duck) {
        raft_guard_lost(n->guard, id, election_turn(n, id));
    }
    leader_drop_node(n->leader, id);
    resync_peer_down(n, id);
    relay_forget(n, id);
    changed(n);
}

static void peer_up(struct node *n, uint32_t id)
{
    lacks_greet(n, id);
    troubles_greet(n, id);
    rollback_greet(n, id);
    presence_greet(n, id, FLOTILLA_VERSION);
    revocation_greet(n, id);
    vouch_to(n, id);
    programs_greet(n);
    health_greet(n->health, id);
    archiver_greet(&n->history->archiver, id);
    history_greet(n->history, id);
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
        if ((db->dropped && !db->leaving) || /* until then others wait: daemon/db/files/drop.h */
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
                                      .db_opened = db_opened,
                                      .db_closed = db_closed,
                                      .db_applied = lease_applied,
                                      .db_send_back = lease_send_back,
                                      .db_has_clients = lease_has_clients,
                                      .db_is_reserved = lease_is_reserved,
                                      .drained = node_close};
