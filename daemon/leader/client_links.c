/* Guest links; see client_links.h.
 *
 *  - accepted: a number of its own, and WELCOME if this node leads; while nobody is
 *    known to lead the greeting waits for the news, GREET_MS at most
 *  - a message: its answer is noted as due, then it goes to whom it concerns
 *  - an answer comes back through client_links_send(): due no longer. FLO_NOTLEADER
 *    gets the leader's number and address
 *  - the end of the link, whoever ended it, is told to leader and resync
 *
 * Failure modes: out of memory, or more bytes waiting than allowed: the link is
 * closed, and the guest connects anew. */
#include "daemon/leader/client_links.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/format/entry.h"
#include "lib/base/error.h"
#include "lib/format/author.h"
#include "lib/wire/secure.h"
#include "daemon/base/credentials.h"
#include "daemon/base/descriptors.h"
#include "daemon/base/link.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/resync.h"
#include "daemon/leader/guest_check.h"
#include "daemon/leader/leader.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/members/voters.h"
#include "daemon/programs/programs.h"
#include "daemon/transport/transport.h"
#include "lib/trust/guest_keys.h"

#define NOTE_QUIET_MS 60000
#define LOOK_MS 500
#define STUCK_LOOKS 4
#define HOLDER_ALIVE_MS 10000 /* a guest does not read during its transaction, so ALIVEs pile up */
#define GREET_MS 50 /* a guest waits 100 or 200 (ext/guest/leader_link.h) */

/* What a guest may wait for an answer to. */
enum due { DUE_LOCK, DUE_READ, DUE_RESYNC, DUE_PROPOSAL, DUE_PARCEL, DUE_KINDS };

struct guest_link
{
    struct link link;
    struct client_links *owner;
    struct guest_link *prev, *next;
    uint32_t number;
    uint32_t member;
    struct guest_scope scope;
    struct guest_check check;
    wire_str locked; /* the database of its last PEER_LOCK */
    char permitted[DB_NAME_MAX + 1]; /* the last database that was found in its scope */
    wire_str database; /* these two as in LIFE; "": it has sent none */
    uint64_t life;
    struct holder process; /* as it has introduced itself */
    uint64_t greet_by;  /* uv_now(); 0: it was greeted */
    uint64_t active_at; /* last message, or answer */
    uint64_t due[DUE_KINDS]; /* request numbers; 0: none */
    unsigned n_stuck;        /* consecutive checks that found the link losing packets */
};

static uint64_t now(const struct client_links *g)
{
    return uv_now(g->node->loop);
}

static struct guest_link *find(const struct client_links *g, uint32_t number)
{
    struct guest_link *l = g->list;

    while (l != NULL && l->number != number) {
        l = l->next;
    }
    return l;
}

uint32_t client_links_member(const struct client_links *g, uint32_t number)
{
    const struct guest_link *l = is_guest(number) ? find(g, number) : NULL;

    return !is_guest(number) ? number : l != NULL ? l->member : 0;
}

struct holder client_links_holder(const struct client_links *g, uint32_t number)
{
    const struct guest_link *l = is_guest(number) ? find(g, number) : NULL;
    struct holder h = l != NULL ? l->process : (struct holder){0};

    h.node = client_links_member(g, number);
    h.is_guess = false;
    return h;
}

/* ---- Saying things once -------------------------------------------------- */

static struct guest_note *note_of(struct client_links *g, uint32_t member)
{
    for (unsigned i = 1; i < GUEST_NOTES; i++) {
        struct guest_note *note = &g->notes[i];
        if (note->member == 0 || note->member == member) {
            note->member = member;
            return note;
        }
    }
    return &g->notes[0];
}

static bool is_time(const struct client_links *g, uint64_t *said_at)
{
    if (*said_at != 0 && now(g) - *said_at < NOTE_QUIET_MS) {
        return false;
    }
    *said_at = now(g);
    return true;
}

/* ---- Sending ------------------------------------------------------------- */

/* Say who leads, unless that is this node (and is not served), or unknown, or one
 * that is not reached from here: raft believes in a dead leader for a while. */
static void redirect(struct node *n, struct wire_msg *m)
{
    const struct peer *leader = peers_find(n->peers, n->view.id);
    const struct known_member *k =
        leader != NULL && leader->link != NULL
            ? members_live(n->members, n->view.id)
            : NULL;

    m->result.txid = k != NULL ? k->rec.id : 0;
    snprintf(m->result.text, sizeof m->result.text, "%s",
             k != NULL ? k->rec.address : "");
}

static bool is_answer(enum wire_type type)
{
    return type == MSG_RESULT || type == MSG_PEER_GRANT ||
           type == MSG_RESYNC_END;
}

static void answered(struct guest_link *l, uint64_t request)
{
    for (unsigned i = 0; i < DUE_KINDS; i++) {
        if (l->due[i] == request) {
            l->due[i] = 0;
        }
    }
    l->active_at = now(l->owner);
}

static size_t waiting_bytes(const struct client_links *g)
{
    size_t sum = 0;

    for (const struct guest_link *l = g->list; l != NULL; l = l->next) {
        sum += l->link.out_bytes;
    }
    return sum;
}

static int deliver(struct guest_link *l, const struct wire_msg *m)
{
    struct wire_msg redirected;

    if (m->type == MSG_RESULT && m->result.code == FLO_NOTLEADER) {
        redirected = *m;
        redirect(l->owner->node, &redirected);
        m = &redirected;
    }
    if (l->link.out_bytes > 0 && waiting_bytes(l->owner) > GUESTS_OUT_MAX) {
        link_close(&l->link, FLO_TOOBIG);
    }
    return link_send(&l->link, m);
}

/* Has the guest's database been dropped, and another one been given its name? */
static bool is_outlived(const struct guest_link *l)
{
    const struct db_row *row = catalog_find(l->owner->node->catalog, l->database);

    return row != NULL && row->created_exact && row->created > l->life;
}

/* After FLO_STALE and FLO_NOTLEADER the guest goes on by itself. */
static void note_refused_write(const struct guest_link *l, const struct wire_msg *m)
{
    struct node *n = l->owner->node;
    int rc = m->type == MSG_RESULT ? (int)m->result.code : FLO_OK;

    if (rc != FLO_OK && rc != FLO_STALE && rc != FLO_NOTLEADER && m->request != 0 &&
        (m->request == l->due[DUE_LOCK] || m->request == l->due[DUE_PROPOSAL] || m->request == l->due[DUE_PARCEL])) {
        events_add_write(&n->events, wall_ms(), catalog_find(n->catalog, l->locked) != NULL ? l->locked : NULL, rc,
                         m->result.text);
    }
}

/* The last release's extension takes a record with an author for damaged. */
static int deliver_unsigned(struct guest_link *l, struct wire_msg m)
{
    uint8_t *record = malloc(m.entry.record.len);
    int rc = FLO_NOMEM;

    if (record != NULL) {
        memcpy(record, m.entry.record.data, m.entry.record.len);
        m.entry.record = (struct wire_blob){record, author_remove(record)};
        rc = deliver(l, &m);
    }
    free(record);
    return rc;
}

int client_links_send(struct client_links *g, uint32_t number, const struct wire_msg *m)
{
    struct guest_link *l = find(g, number);

    if (l == NULL) {
        return FLO_NOLEADER;
    }
    if (is_outlived(l)) { /* since it asked. It is refused when it asks again */
        link_close(&l->link, FLO_NOTFOUND);
        return FLO_NOLEADER;
    }
    if (is_answer(m->type)) {
        note_refused_write(l, m);
        answered(l, m->request);
    }
    if (m->type == MSG_PEER_GRANT && l->link.version >= WIRE_JOINT_VERSION && voters_read_joint(g->node)) {
        (void)link_send(&l->link, &(struct wire_msg){.type = MSG_ALL_JOIN}); /* if it fails, so does the grant */
    }
    return m->type == MSG_ENTRY && l->link.version < WIRE_JOINT_VERSION ? deliver_unsigned(l, *m) : deliver(l, m);
}

static void send_result(struct guest_link *l, uint64_t request, int rc,
                        uint64_t txid, const char *text)
{
    struct wire_msg m = {.type = MSG_RESULT, .request = request};

    m.result.code = (uint32_t)rc;
    m.result.txid = txid;
    snprintf(m.result.text, sizeof m.result.text, "%s", text);
    deliver(l, &m);
}

/* A client that has to claim its lock from the next leader has not much time
 * (leader.c): it is told as soon as there is one, rather than to ask again. */
static bool waits_for_news(const struct guest_link *l)
{
    struct node *n = l->owner->node;
    const struct peer *leader = peers_find(n->peers, n->view.id);
    bool ready = leader != NULL ? leader->link != NULL &&
                                      leader->ready_term == n->view.term
                                : n->view.ready;

    return !ready && now(l->owner) < l->greet_by;
}

static void greet(struct guest_link *l)
{
    const struct node *n = l->owner->node;
    struct wire_msg m = {.type = MSG_WELCOME};

    if (waits_for_news(l)) {
        return;
    }
    l->greet_by = 0;
    if (!leader_serves(n->leader)) {
        send_result(l, 0, FLO_NOTLEADER, 0, "");
        return;
    }
    m.welcome.node_id = n->settings.id;
    m.welcome.max_transaction_bytes = n->settings.max_transaction_bytes;
    snprintf(m.welcome.cluster, sizeof m.welcome.cluster, "%s",
             n->settings.cluster);
    deliver(l, &m);
}

/* ---- Receiving ----------------------------------------------------------- */

/* Note that this request's answer is due. False: it was refused. */
static bool is_taken(struct guest_link *l, enum due kind, uint64_t request)
{
    if (request == 0) {
        link_close(&l->link, FLO_PROTOCOL);
        return false;
    }
    if (l->due[kind] != 0 && kind != DUE_PROPOSAL) {
        send_result(l, request, FLO_BUSY, 0, "the previous request is still pending");
        return false;
    }
    l->due[kind] = request;
    return true;
}

static void tell_outcome(struct guest_link *l, const struct wire_msg *m)
{
    const struct db *db = db_find(l->owner->node, m->outcome.db);
    const char *text = db != NULL ? "" : "no such database";
    int rc = FLO_UNKNOWN;

    if (db != NULL && !is_outlived(l)) {
        rc = db_token_outcome(db, m->outcome.txid, m->outcome.commit_id);
    }
    if (rc == FLO_UNKNOWN && !leader_serves(l->owner->node->leader)) {
        rc = FLO_NOTLEADER; /* who leads may know more */
    }
    if (rc == FLO_NOTFOUND && dbs_all_deny(l->owner->node, m->outcome.txid, m->outcome.commit_id)) {
        text = WIRE_ORIGIN_CHECKED;
    }
    send_result(l, m->request, rc, m->outcome.txid, text);
}

/* Several records must all be of one database, or the leader refuses them. */
static const char *database_of_records(struct wire_blob records, struct record *first)
{
    struct cursor c = cursor_of(records.data, records.len);
    const void *bytes;
    size_t n;

    return entry_next(&c, &bytes, &n) == FLO_OK && record_decode(bytes, n, first) == FLO_OK
               ? first->db
               : "";
}

/* NULL: the message is about an earlier one of this link, or shows no content. */
static const char *database_of(const struct wire_msg *m, struct record *first)
{
    switch (m->type) {
        case MSG_PEER_LOCK:
            return m->peer_lock.db;
        case MSG_GUEST_READ:
            return m->guest_read.db;
        case MSG_PROPOSE:
            return database_of_records(m->propose.record, first);
        case MSG_PROPOSE_ALL:
        case MSG_PROPOSE_PART:
            return database_of_records(m->propose_all.records, first);
        case MSG_PARCEL:
            return m->parcel.db;
        case MSG_RESYNC_BEGIN:
            return m->resync_begin.db;
        default:
            return NULL;
    }
}

static int check_scope(struct guest_link *l, const struct wire_msg *m)
{
    struct node *n = l->owner->node;
    struct record first;
    const struct db *db;
    const char *name;
    char tag[ADDRESS_BYTES];

    if (l->scope.database[0] == '\0' && !l->scope.of_group) {
        return FLO_OK;
    }
    name = database_of(m, &first);
    if (name == NULL || (name[0] != '\0' && strcmp(name, l->permitted) == 0)) {
        return FLO_OK;
    }
    secure_database_tag(name, tag);
    if (!db_name_valid(name) ||
        (l->scope.database[0] != '\0' && strcmp(tag, l->scope.database) != 0)) {
        return FLO_INVALID;
    }
    db = db_find(n, name);
    if (db == NULL) {
        return FLO_OK; /* the leader says that it is unknown */
    }
    if (l->scope.of_group && !database_is_for_group(n->settings.dir, name)) {
        return db->state == DB_IS_OPENING ? FLO_BUSY : FLO_INVALID; /* it may have no file yet */
    }
    snprintf(l->permitted, sizeof l->permitted, "%s", db->name);
    return FLO_OK;
}

/* False: it was refused. */
static bool is_admitted(struct guest_link *l, const struct wire_msg *m)
{
    struct record first;
    int rc = check_scope(l, m);

    if (rc != FLO_OK) {
        send_result(l, m->request, rc, 0, "permission denied: this user may not write that database");
        return false;
    }
    if (is_outlived(l) && database_of(m, &first) != NULL) {
        send_result(l, m->request, FLO_NOTFOUND, 0, "the database was dropped, and another one has its name");
        return false;
    }
    return true;
}

static void on_message(struct link *link, const struct wire_msg *m)
{
    struct guest_link *l = link->data;
    struct node *n = l->owner->node;

    l->active_at = now(l->owner);
    if (n->closing || !is_admitted(l, m)) {
        return;
    }
    switch (m->type) {
        case MSG_HOLDER:
            l->process = holder_of_message(m);
            break;
        case MSG_LIFE:
            memcpy(l->database, m->life.db, sizeof l->database);
            l->life = m->life.index;
            break;
        case MSG_PEER_LOCK:
            if (is_taken(l, DUE_LOCK, m->request)) {
                memcpy(l->locked, m->peer_lock.db, sizeof l->locked);
                guest_check_begin(&l->check, n, l->number, l->member, m);
            }
            break;
        case MSG_GUEST_READ:
        case MSG_SEEN:
            if (is_taken(l, DUE_READ, m->request)) {
                leader_handle(n->leader, l->number, m);
            }
            break;
        case MSG_PROPOSE_ALL:
        case MSG_PROPOSE_PART:
            if (is_taken(l, DUE_PROPOSAL, m->request)) {
                leader_handle(n->leader, l->number, m);
            }
            break;
        case MSG_PROPOSE:
            if (!m->propose.last ||
                is_taken(l, DUE_PROPOSAL, m->request)) {
                leader_handle(n->leader, l->number, m);
            }
            break;
        case MSG_CANCEL:
            guest_check_cancel(&l->check, m->cancel.cancelled);
            leader_handle(n->leader, l->number, m);
            break;
        case MSG_PEER_RELEASE:
            leader_handle(n->leader, l->number, m);
            break;
        case MSG_PARCEL:
            l->due[DUE_PARCEL] = m->request;
            leader_take_parcel(n->leader, l->number, m);
            break;
        case MSG_RESYNC_BEGIN:
            if (is_taken(l, DUE_RESYNC, m->request)) {
                resync_handle(n, l->number, m);
            }
            break;
        case MSG_RESYNC_HASHES:
        case MSG_PAGES_ACK:
            resync_handle(n, l->number, m);
            break;
        case MSG_RUNNER:
            programs_hear(n, l->number, l->member, m);
            break;
        case MSG_OUTCOME:
            tell_outcome(l, m);
            break;
        default:
            link_close(link, FLO_PROTOCOL);
    }
}

/* ---- The life of a link -------------------------------------------------- */

static void log_end(const struct guest_link *l, int reason)
{
    switch (reason) {
        case FLO_PROTOCOL:
        case FLO_VERSION:
            l->owner->node->counters.protocol_errors++;
            log_warn("guest_protocol", "member=%u guest=%u reason=%s",
                     l->member, l->number, log_quote(flo_strerror(reason)));
            break;
        case FLO_TOOBIG:
        case FLO_TIMEOUT:
            log_warn("guest_slow", "member=%u guest=%u hint=%s", l->member,
                     l->number,
                     log_quote("the client is not reading its messages; it may reconnect"));
            break;
        default:
            log_debug("guest_left", "member=%u guest=%u reason=%s", l->member,
                      l->number,
                      log_quote(reason == FLO_OK ? "not needed any more"
                                                 : flo_strerror(reason)));
    }
}

static void on_close(struct link *link, int reason)
{
    struct guest_link *l = link->data;
    struct client_links *g = l->owner;

    log_end(l, reason);
    if (l->prev != NULL) {
        l->prev->next = l->next;
    } else {
        g->list = l->next;
    }
    if (l->next != NULL) {
        l->next->prev = l->prev;
    }
    g->n--;
    peers_forget(g->node->peers, &l->check.question);
    leader_drop_node(g->node->leader, l->number);
    resync_peer_down(g->node, l->number);
    free(l);
}

int client_links_check(const struct client_links *g)
{
    if (g->closing) {
        return FLO_SHUTDOWN;
    }
    return g->n < GUESTS_MAX && g->next_number != 0 && !descriptors_are_low("guest")
               ? FLO_OK
               : FLO_BUSY;
}

void client_links_accept(struct client_links *g, uint32_t member, struct channel *channel,
                         uint16_t version, const struct guest_scope *scope)
{
    struct guest_link *l = client_links_check(g) == FLO_OK ? calloc(1, sizeof *l)
                                                     : NULL;

    if (l == NULL) {
        channel_close(channel, NULL);
        return;
    }
    l->owner = g;
    l->member = member;
    l->scope = *scope;
    l->number = g->next_number++;
    l->active_at = now(g);
    l->greet_by = now(g) + GREET_MS;
    l->next = g->list;
    if (l->next != NULL) {
        l->next->prev = l;
    }
    g->list = l;
    g->n++;
    l->link.data = l;
    l->link.out_max = GUEST_OUT_MAX;
    l->link.version = version;
    l->link.on_message = on_message;
    l->link.on_close = on_close;
    link_start(&l->link, channel);
    if (is_time(g, &note_of(g, member)->opened_at)) {
        log_info("guest", "member=%u guest=%u links=%u hint=%s", member,
                 l->number, g->n,
                 log_quote("a client of that node is writing through this one, because its own "
                           "daemon does not answer"));
    }
    greet(l);
}

static bool holds_a_lock(const struct guest_link *l)
{
    for (const struct db *db = l->owner->node->dbs; db != NULL; db = db->next) {
        if (db->lockq.holder != 0 && db->lockq.holder_node == l->number) {
            return true;
        }
    }
    return false;
}

static bool awaits_answer(const struct guest_link *l)
{
    for (unsigned i = 0; i < DUE_KINDS; i++) {
        if (l->due[i] != 0) {
            return true;
        }
    }
    return false;
}

static bool is_idle(const struct guest_link *l)
{
    return !awaits_answer(l) && now(l->owner) - l->active_at >= GUEST_IDLE_MS && !holds_a_lock(l);
}

/* A waiting guest gives up on a silent leader. ALIVE also shows whether a holder's link has
 * died, because its kernel acknowledges them even while the application is busy. */
static void keep_alive(struct guest_link *l)
{
    const struct channel *ch = l->link.channel;
    bool is_sending = ch->heard_at > l->active_at;

    l->n_stuck = channel_is_stuck(ch) ? l->n_stuck + 1 : 0;
    if (l->n_stuck >= STUCK_LOOKS) {
        link_close(&l->link, FLO_TIMEOUT);
    } else if (is_sending || awaits_answer(l) ||
               (now(l->owner) - l->active_at < HOLDER_ALIVE_MS && holds_a_lock(l))) {
        deliver(l, &(struct wire_msg){.type = MSG_ALIVE});
    }
}

/* Made before the node was told to speak to nobody without encryption. */
static bool is_forbidden(const struct guest_link *l)
{
    return l->owner->node->credentials->tls_only && l->link.channel != NULL &&
           l->link.channel->seal == NULL;
}

void client_links_greet(struct client_links *g)
{
    for (struct guest_link *l = g->list; l != NULL; l = l->next) {
        if (l->greet_by != 0) {
            greet(l);
        }
    }
}

/* Close what is idle, and greet who has waited long enough. */
static void client_links_tick(struct node *n)
{
    struct client_links *g = n->client_links;

    client_links_greet(g);
    if (now(g) < g->look_at) {
        return;
    }
    g->look_at = now(g) + LOOK_MS;
    for (struct guest_link *l = g->list; l != NULL; l = l->next) {
        if (is_forbidden(l)) {
            link_close(&l->link, FLO_OPENLY);
        } else if (is_idle(l)) {
            link_close(&l->link, FLO_OK);
        } else if (!l->link.closing && l->greet_by == 0) {
            keep_alive(l);
        }
    }
}

void client_links_cut(struct client_links *g, uint32_t member)
{
    for (struct guest_link *l = g->list; l != NULL; l = l->next) {
        if (l->member == member || member == 0) {
            link_close(&l->link, FLO_IDENTITY);
        }
    }
}

static int client_links_init(struct node *n)
{
    *n->client_links = (struct client_links){.node = n, .next_number = GUEST_FIRST};
    return FLO_OK;
}

static void client_links_close(struct node *n)
{
    struct client_links *g = n->client_links;

    g->closing = true;
    for (struct guest_link *l = g->list; l != NULL; l = l->next) {
        link_close(&l->link, FLO_SHUTDOWN);
    }
}

static bool is_busy(const struct node *n)
{
    return n->client_links->n > 0;
}

const struct module client_links_module = {
    MODULE_STATE(client_links), .start[START_STATE] = client_links_init, .stop[STOP_GUESTS] = client_links_close,
    .tick = client_links_tick, .is_busy = is_busy};
