/* See health.h. Each tick makes this node's report, sends it if it has changed, and judges the
 * members by all reports. */
#include "daemon/members/health.h"

#include <stdio.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/members/encryption.h"
#include "daemon/members/handover.h"
#include "daemon/members/presence.h"
#include "daemon/members/voters.h"
#include "daemon/raft/backend.h"
#include "daemon/raft/raft_guard.h"

#define SELF PEERS_MAX
#define TICK_MS_MAX 250 /* in a longer gap this process did not run, which is nobody else's fault */
#define CUT_MS 1500     /* when a node starts or ends, the others notice at different moments */
#define MUTE_MS (4 * PEER_IDLE_MS)

static uint64_t limit_ms(const struct health *h)
{
    uint64_t ms = 3 * (uint64_t)h->node->settings.election_ms;

    return ms > SICK_MS ? ms : SICK_MS;
}

static bool has(const struct id_list *l, uint32_t id)
{
    for (unsigned i = 0; i < l->n; i++) {
        if (load_u32(l->ids[i]) == id) {
            return true;
        }
    }
    return false;
}

static void add(struct id_list *l, uint32_t id)
{
    store_u32(l->ids[l->n++], id);
}

/* ---- This node's report -------------------------------------------------------------------- */

static void look_at_disk(struct health *h)
{
    struct node *n = h->node;
    struct store *store = &n->backend->store;
    uint64_t probing = disk_probe_tick(&h->probe, n->guard->committed);
    enum disk_pace pace = disk_watch_look(&h->disk, store_writing(store), probing, h->clock, limit_ms(h));

    if (pace == DISK_HANGS && !n->disk_hangs) {
        log_error("disk_hangs", "dir=%s ms=%llu hint=%s", log_quote(n->settings.dir),
                  (unsigned long long)limit_ms(h),
                  log_quote("a write does not finish, so this node is out of service until the disk "
                            "answers; see dmesg"));
    } else if (pace != DISK_HANGS && n->disk_hangs) {
        log_info("disk_answers", "dir=%s", log_quote(n->settings.dir));
    }
    n->disk_is_full = store->was_full;
    n->disk_is_busy = store->avoids_aio = pace >= DISK_BUSY;
    n->disk_hangs = h->own.disk_hangs = pace == DISK_HANGS;
    h->own.disk_is_slow = pace >= DISK_SLOW;
}

/* A spare is sent nothing, and a member without room has said why it stores nothing. The peer link
 * counts too, because large transactions travel on it. */
static bool is_behind(struct health *h, const struct peer *p, struct follower_watch *w)
{
    struct node *n = h->node;
    uint64_t contact = raft_guard_last_contact(n->guard, p->id);
    /* On a thin line the peer link comes and goes while Raft's stream lasts. That is no recovery. */
    bool is_there = p->link != NULL || (w->is_behind && (uv_hrtime() - contact) / 1000000 < limit_ms(h));
    raft_index stored;

    if (raft_state(&n->raft) != RAFT_LEADER || !is_there || p->no_room ||
        voters_role(n, p->id) == RAFT_SPARE || raft_match_index(&n->raft, p->id, &stored) != 0) {
        *w = (struct follower_watch){0};
        return false;
    }
    if (p->lack.n_databases > 0 && (p->lack.step == LACK_WRITES || stored >= raft_commit_index(&n->raft))) {
        stored = raft_last_index(&n->raft); /* it holds the rest back on purpose */
    }
    follower_watch_look(w,
                        (struct follower_progress){.sent = raft_last_index(&n->raft),
                                                   .stored = stored,
                                                   .contact = contact},
                        h->clock, limit_ms(h));
    return w->is_behind || p->latency_ms >= (double)limit_ms(h);
}

/* A daemon whose loop waits for the disk cannot say so. The finding outlasts the link. */
static void look_for_silence(struct peer *p)
{
    const struct channel *ch = p->link != NULL && !p->link->closing ? p->link->channel : NULL;

    if (ch != NULL) {
        p->is_mute = uv_now(ch->loop) - ch->heard_at >= MUTE_MS && channel_is_mute(ch, MUTE_MS / 2);
    }
}

static void look_at_members(struct health *h)
{
    struct peers *peers = h->node->peers;

    h->own.linked.n = h->own.behind.n = 0;
    h->node->is_sick = false;
    for (unsigned i = 0; i < peers->n; i++) {
        struct peer *p = &peers->list[i];

        look_for_silence(p);
        if (p->link != NULL) {
            add(&h->own.linked, p->id);
            h->node->is_sick |= h->own.disk_hangs && !p->health.disk_is_slow;
        }
        if (is_behind(h, p, &h->followers[i])) {
            add(&h->own.behind, p->id);
        }
    }
}

/* ---- Messages ------------------------------------------------------------------------------ */

static struct wire_msg message_of(const struct health_report *r)
{
    struct wire_msg m = {.type = MSG_HEALTH};

    m.health.disk_is_slow = r->disk_is_slow;
    m.health.disk_hangs = r->disk_hangs;
    m.health.has_expired = r->has_expired;
    m.health.slow_links = r->slow_links;
    m.health.wants_to_lead = r->wants_to_lead;
    m.health.pid = r->blocker.pid;
    m.health.is_stuck = r->blocker.is_stuck;
    snprintf(m.health.db, sizeof m.health.db, "%s", r->blocker.database);
    m.health.linked = (struct wire_blob){(const uint8_t *)r->linked.ids, 4 * r->linked.n};
    m.health.behind = (struct wire_blob){(const uint8_t *)r->behind.ids, 4 * r->behind.n};
    return m;
}

static void tell(const struct health *h, const struct peer *p)
{
    struct wire_msg m = message_of(&h->own);

    (void)peers_send(h->node->peers, p->id, &m); /* else on its next link */
}

static bool same_ids(const struct id_list *a, const struct id_list *b)
{
    return a->n == b->n && memcmp(a->ids, b->ids, a->n * sizeof *a->ids) == 0;
}

static bool same_report(const struct health_report *a, const struct health_report *b)
{
    return a->disk_is_slow == b->disk_is_slow && a->disk_hangs == b->disk_hangs &&
           a->has_expired == b->has_expired && a->blocker.pid == b->blocker.pid &&
           a->blocker.is_stuck == b->blocker.is_stuck && a->slow_links == b->slow_links &&
           a->wants_to_lead == b->wants_to_lead &&
           strcmp(a->blocker.database, b->blocker.database) == 0 &&
           same_ids(&a->linked, &b->linked) && same_ids(&a->behind, &b->behind);
}

static void health_greet(struct node *n, uint32_t id)
{
    struct health *h = n->health;
    struct peer *p = peers_find(n->peers, id);

    p->health = (struct health_report){0};
    tell(h, p);
}

static bool read_ids(struct wire_blob blob, struct id_list *out)
{
    if (blob.len % 4 != 0 || blob.len > sizeof out->ids) {
        return false;
    }
    for (size_t at = 0; at < blob.len; at += 4) {
        add(out, load_u32(blob.data + at));
    }
    return true;
}

static void health_hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct peer *p = peers_find(n->peers, from);
    struct health_report r = {.is_known = true,
                              .disk_is_slow = m->health.disk_is_slow != 0,
                              .disk_hangs = m->health.disk_hangs != 0,
                              .has_expired = m->health.has_expired != 0,
                              .slow_links = m->health.slow_links,
                              .wants_to_lead = m->health.wants_to_lead != 0,
                              .blocker = {.pid = m->health.pid, .is_stuck = m->health.is_stuck != 0}};

    snprintf(r.blocker.database, sizeof r.blocker.database, "%.*s", DB_NAME_MAX, m->health.db);
    if (read_ids(m->health.linked, &r.linked) && read_ids(m->health.behind, &r.behind)) {
        p->health = r;
    } else {
        peers_cut(n->peers, from);
    }
}

/* ---- Judging ------------------------------------------------------------------------------- */

/* NULL: nothing current is known from that member. */
static const struct health_report *report_of(const struct health *h, uint32_t id)
{
    const struct peer *p = peers_find(h->node->peers, id);

    if (id == h->node->settings.id) {
        return &h->own;
    }
    return p != NULL && p->link != NULL && p->health.is_known ? &p->health : NULL;
}

static bool others_hear(const struct health *h, uint32_t id)
{
    const struct peers *peers = h->node->peers;

    for (unsigned i = 0; i < peers->n; i++) {
        const struct health_report *r = report_of(h, peers->list[i].id);

        if (r != NULL && has(&r->linked, id)) {
            return true;
        }
    }
    return false;
}

static enum ailment ailment_of(const struct health *h, uint32_t id)
{
    const struct health_report *r = report_of(h, id), *leader = report_of(h, h->node->view.id);
    const struct peer *p = peers_find(h->node->peers, id);

    if (r != NULL && r->disk_hangs) {
        return AILMENT_DISK_HANGS;
    }
    if (p != NULL && p->is_mute && !others_hear(h, id)) {
        return AILMENT_SILENT;
    }
    if (leader != NULL && has(&leader->behind, id) && voters_connected(h->node, id)) {
        return r != NULL && r->disk_is_slow ? AILMENT_DISK_SLOW : AILMENT_BEHIND;
    }
    return r != NULL && r->has_expired ? AILMENT_CERTIFICATE : AILMENT_NONE;
}

static uint32_t id_at(const struct health *h, unsigned place)
{
    return place == SELF ? h->node->settings.id : h->node->peers->list[place].id;
}

static bool misses(const struct health *h, uint32_t id, uint32_t other)
{
    const struct health_report *r = report_of(h, id);

    return r != NULL && !has(&r->linked, other) &&
           (voters_connected(h->node, other) || others_hear(h, other));
}

static void look_at_link(struct health *h, unsigned a, unsigned b)
{
    uint32_t one = id_at(h, a), other = id_at(h, b);

    if (voters_role(h->node, one) < 0 || voters_role(h->node, other) < 0 ||
        !(misses(h, one, other) || misses(h, other, one))) {
        h->cut_since[a][b] = 0;
    } else if (h->cut_since[a][b] == 0) {
        h->cut_since[a][b] = h->clock;
    }
}

static void judge_members(struct health *h)
{
    struct peers *peers = h->node->peers;

    for (unsigned a = 0; a < peers->n; a++) {
        struct peer *p = &peers->list[a];
        enum ailment ailment = ailment_of(h, p->id);

        if (ailment != p->ailment && ailment != AILMENT_NONE) {
            log_warn("peer_sick", "peer=%u cause=%s hint=%s", p->id, ailment_name(ailment),
                     log_quote("run 'flotilla status' for details"));
        }
        p->ailment = ailment;
        look_at_link(h, a, SELF);
        for (unsigned b = a + 1; b < peers->n; b++) {
            look_at_link(h, a, b);
        }
    }
}

/* ---- Elections ----------------------------------------------------------------------------- */

static bool majority_needs_slow_disk(const struct health *h)
{
    const struct raft_configuration *c = &h->node->raft.configuration;
    unsigned voters = 0, there = 0, slow = 0;

    for (unsigned i = 0; i < c->n; i++) {
        uint32_t id = (uint32_t)c->servers[i].id;
        const struct health_report *r = report_of(h, id);

        if (c->servers[i].role == RAFT_VOTER) {
            voters++;
            there += voters_connected(h->node, id);
            slow += r != NULL && r->disk_is_slow;
        }
    }
    return there > voters / 2 && there - slow <= voters / 2;
}

/* A vote may have to wait for one other write. Disks that are not slow are taken to be like this one. */
bool health_awaits_votes(const struct health *h)
{
    const struct store *s = &h->node->backend->store;
    uint64_t write_ms = s->voted_at - s->voting_since;

    if (s->n_votes > 0) {
        return true;
    }
    if (majority_needs_slow_disk(h)) {
        write_ms = SICK_MS;
    } else if (write_ms > DISK_SLOW_MS) {
        write_ms = DISK_SLOW_MS;
    }
    return uv_now(h->node->loop) < s->voted_at + 2 * write_ms;
}

/* ---- Entry points -------------------------------------------------------------------------- */

static void health_tick(struct node *n)
{
    struct health *h = n->health;
    struct health_report before = h->own;
    uint64_t gap_ms = uv_now(n->loop) - h->ticked_at;
    struct encryption_status encryption;

    h->ticked_at += gap_ms;
    h->clock += gap_ms < TICK_MS_MAX ? gap_ms : TICK_MS_MAX;
    look_at_disk(h);
    look_at_members(h);
    encryption_status(n, &encryption);
    h->own.has_expired = encryption.has_expired;
    h->own.slow_links = n->slow_links;
    h->own.wants_to_lead = n->wants_to_lead;
    h->own.blocker = n->hooks->blocker(n);
    if (!same_report(&before, &h->own)) {
        for (unsigned i = 0; i < n->peers->n; i++) {
            tell(h, &n->peers->list[i]);
        }
    }
    judge_members(h);
    presence_update(n);
    if (n->disk_hangs && voters_can_elect(n)) { /* this node cannot store a vote */
        (void)handover_begin(n, HANDOVER_DISK_HANGS, ANY_PEER); /* else it is tried again */
    }
}

static bool is_cut(const struct health *h, uint32_t one, uint32_t other)
{
    struct peers *peers = h->node->peers;
    const struct peer *p = peers_find(peers, one), *q = peers_find(peers, other);
    ptrdiff_t a = p != NULL ? p - peers->list : SELF, b = q != NULL ? q - peers->list : SELF;
    uint64_t since = a == b ? 0 : h->cut_since[a < b ? a : b][a < b ? b : a];

    return since != 0 && h->clock - since >= CUT_MS;
}

void health_status(const struct health *h, struct node_status *s)
{
    for (unsigned i = 0; i < s->n_members; i++) {
        struct member_status *m = &s->members[i];
        const struct health_report *r = report_of(h, m->id);

        m->ailment = ailment_of(h, m->id);
        if ((ailment_stops_storing(m->ailment) || m->troubles.n_stuck > 0) && m->health == DB_HEALTHY) {
            m->health = DB_LAGGING;
        }
        if (r != NULL) {
            m->blocker = r->blocker;
        }
        for (unsigned k = 0; k < s->n_members; k++) {
            m->cut_from |= (unsigned)is_cut(h, m->id, s->members[k].id) << k;
        }
    }
}

static int health_start(struct node *n)
{
    struct health *h = n->health;

    *h = (struct health){.node = n, .clock = 1, .ticked_at = uv_now(n->loop)};
    return disk_probe_start(&h->probe, n) == FLO_OK ? FLO_OK : node_fail_thread(n, "disk probe's thread");
}

static void health_close(struct node *n)
{
    struct health *h = n->health;

    disk_probe_close(&h->probe);
}

static void peer_down(struct node *n, uint32_t)
{
    presence_update(n);
}

const struct module health_module = {
    MODULE_STATE(health), .start[START_THREADS] = health_start, .stop[STOP_THREADS] = health_close,
    .tick = health_tick, .greet_late = health_greet, .peer_down = peer_down, .hear[MSG_HEALTH] = health_hear};
