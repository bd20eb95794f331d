/* Who belongs to the cluster; see members.h. */
#include "daemon/members/members.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/wire/address.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "daemon/base/fair.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/members/identity.h"
#include "daemon/members/peers.h"
#include "daemon/members/voters.h"

/* ---- The table -------------------------------------------------------------------- */

static struct known_member *find(const struct members *m, uint32_t id)
{
    for (unsigned i = 0; i < m->n; i++) {
        if (m->list[i].rec.id == id) {
            return (struct known_member *)&m->list[i];
        }
    }
    return NULL;
}

/* Room for one more: the one that was removed first goes. */
static struct known_member *make_room(struct members *m)
{
    struct known_member *oldest = NULL;

    if (m->n < MEMBERS_KNOWN_MAX) {
        return &m->list[m->n++];
    }
    for (unsigned i = 0; i < m->n; i++) {
        struct known_member *k = &m->list[i];
        if (k->rec.removed && (oldest == NULL || k->index < oldest->index)) {
            oldest = k;
        }
    }
    return oldest; /* NULL: that many live ones cannot be, see MEMBERS_MAX */
}

static struct known_member *find_or_add(struct members *m, uint32_t id)
{
    struct known_member *k = find(m, id);

    if (k == NULL) {
        k = make_room(m);
        if (k != NULL) {
            *k = (struct known_member){.rec.id = id};
            snprintf(k->label, sizeof k->label, "%u", (uint16_t)id);
        }
    }
    return k;
}

const struct known_member *members_known(const struct members *m, uint32_t id)
{
    return find(m, id);
}

const struct known_member *members_live(const struct members *m, uint32_t id)
{
    const struct known_member *k = find(m, id);

    return k != NULL && !k->rec.removed ? k : NULL;
}

/* "": they have none of its own. */
static const char *address_in_settings(const struct settings *s, uint32_t id)
{
    for (unsigned i = 0; i < s->n_members; i++) {
        if (s->members[i].id == id && !s->members[i].shared) {
            return s->members[i].address;
        }
    }
    return "";
}

const char *members_address(const struct members *m, uint32_t id, unsigned attempt)
{
    const struct known_member *k = members_live(m, id);
    const struct settings *s = &m->node->settings;
    const char *shared = settings_shared_name(s), *last, *said;

    if (k == NULL || (shared != NULL && strcmp(k->rec.address, shared) == 0)) {
        return NULL;
    }
    last = k->reached[0] != '\0' ? k->reached : k->claimed;
    said = k->claimed[0] != '\0' || k->is_setting_outdated ? k->claimed : address_in_settings(s, id);
    if (address_is_unknown(k->rec.address)) {
        return said[0] != '\0' ? said : NULL;
    }
    switch (k->is_relocated ? 1 : attempt % 3) {
        case 0:
            return last[0] != '\0' ? last : k->rec.address;
        case 1:
            return said[0] != '\0' ? said : k->rec.address;
        default:
            return k->rec.address;
    }
}

bool members_are_relocated(const struct members *m)
{
    const struct known_member *self = find(m, m->node->settings.id);

    return self != NULL && self->is_relocated;
}

void members_have_stayed(struct members *m)
{
    for (unsigned i = 0; i < m->n; i++) {
        m->list[i].is_relocated = m->list[i].may_have_moved = false;
    }
}

void members_found(struct members *m, uint32_t id, const char *address)
{
    const struct known_member *k = find(m, id);
    bool has_stayed = k != NULL && k->may_have_moved;

    for (unsigned i = 0; k != NULL && strcmp(k->rec.address, address) == 0 && i < m->n; i++) {
        m->list[i].is_relocated &= m->list[i].rec.id == m->node->settings.id;
        m->list[i].may_have_moved &= !has_stayed;
    }
}

void members_reached(struct members *m, uint32_t id, const char *address)
{
    struct known_member *k = find(m, id);

    if (k != NULL) {
        snprintf(k->reached, sizeof k->reached, "%.*s", MEMBER_ADDRESS_MAX, address);
        k->former[0] = '\0';
        k->may_have_moved &= strcmp(k->rec.address, address) == 0; /* else members_found decides */
    }
}

const struct known_member *members_named(const struct members *m,
                                         const char *name)
{
    char number[16];

    for (unsigned i = 0; i < m->n; i++) {
        const struct known_member *k = &m->list[i];
        snprintf(number, sizeof number, "%" PRIu32, k->rec.id);
        if (!k->rec.removed && (strcmp(k->rec.address, name) == 0 ||
                                strcmp(number, name) == 0)) {
            return k;
        }
    }
    return NULL;
}

bool members_formed(const struct members *m)
{
    const struct known_member *self = find(m, m->node->settings.id);

    return self != NULL && self->index > 0;
}

/* ---- The file --------------------------------------------------------------------- */

#define SAVE_AGAIN_MS 1000

struct save_job
{
    struct job job;
    struct node *n;
    bool join; /* this node has just become a member, and has a log now */
    bool joined, saved;
    char text[PEERS_FILE_BYTES];
};

static void save_run(struct job *job)
{
    struct save_job *j = (struct save_job *)job;

    j->joined = !j->join || identity_joined(j->n) == FLO_OK;
    j->saved = dirfile_write(j->n->settings.dir, PEERS_FILE, j->text) == FLO_OK;
}

/* One line when it begins to fail, and one when it works again. */
static void save_done(struct job *job)
{
    struct save_job *j = (struct save_job *)job;
    struct members *m = j->n->members;
    bool failing = !j->joined || !j->saved;

    j->n->must_join |= !j->joined;
    m->n_saving--;
    if (failing) {
        m->save_at = uv_now(j->n->loop) + SAVE_AGAIN_MS;
    }
    if (failing && !m->save_failing) {
        log_warn("peers_not_saved", "hint=%s",
                 log_quote("is the disk full? until the peers file is written, a wiped member may "
                           "not be recognised after a restart"));
    } else if (!failing && m->save_failing) {
        log_info("peers_saved", "file=%s", PEERS_FILE);
    }
    m->save_failing = failing;
    free(j);
}

static void save(struct members *m)
{
    const struct known_member *self = find(m, m->node->settings.id);
    struct save_job *j = NULL;
    size_t at = 0;

    m->save_at = 1; /* at the next tick, if not now: this node is starting */
    if (m->node->background_running) {
        j = calloc(1, sizeof *j);
    }
    if (j == NULL) {
        return;
    }
    j->job.run = save_run;
    j->job.done = save_done;
    j->n = m->node;
    j->join = m->node->must_join && self != NULL && self->index > 0;
    m->node->must_join &= !j->join;
    for (unsigned i = 0; i < m->n; i++) {
        const struct known_member *k = &m->list[i];
        if (k->rec.identity != 0) {
            struct peer_line line = {.rec = k->rec, .index = k->index};

            memcpy(line.ip, k->ip, sizeof line.ip);
            at += (size_t)peers_print_line(&line, j->text + at,
                                           sizeof j->text - at);
        }
    }
    m->save_at = 0;
    m->n_saving++;
    worker_post(&m->node->background, &j->job);
}

void members_resolved(struct members *m, uint32_t id, const char *ip)
{
    struct known_member *k = find(m, id);

    if (k != NULL && strcmp(k->ip, ip) != 0) {
        snprintf(k->ip, sizeof k->ip, "%s", ip);
        save(m);
    }
}

/* Writes the file again if it could not be written, or not yet. */
static void members_tick(struct node *n)
{
    struct members *m = n->members;

    if (m->save_at != 0 && m->n_saving == 0 &&
        uv_now(n->loop) >= m->save_at) {
        save(m);
    }
}

static void load(struct members *m)
{
    struct peer_line lines[MEMBERS_KNOWN_MAX];
    char text[PEERS_FILE_BYTES];
    unsigned n = 0, skipped = 0;
    int rc = dirfile_read(m->node->settings.dir, PEERS_FILE, text, sizeof text);

    if (rc == FLO_NOTFOUND) {
        return;
    }
    if (rc == FLO_OK) {
        n = peers_parse(text, lines, &skipped);
    }
    for (unsigned i = 0; i < n; i++) {
        struct known_member *k = find_or_add(m, lines[i].rec.id);
        if (k != NULL) {
            k->rec = lines[i].rec;
            k->index = lines[i].index;
            memcpy(k->ip, lines[i].ip, sizeof k->ip);
        }
    }
    m->gaps = rc != FLO_OK || skipped > 0;
    if (m->gaps) {
        log_error("peers_unreadable", "lines=%u reason=%s hint=%s", skipped,
                  log_quote(rc != FLO_OK ? flo_strerror(rc) : "damaged, or from a later release"),
                  log_quote("the peers file is being rebuilt from raft's log. Until this node has "
                            "replayed the log, do not start a member that lost its directory: the "
                            "loss would go unnoticed"));
    }
}

static bool is_alone(const struct members *m)
{
    for (const struct known_member *k = m->list; k < m->list + m->n; k++) {
        if (k->rec.id == m->node->settings.id ? k->index == 0 : !k->rec.removed) {
            return false;
        }
    }
    return true;
}

static void find_relocated(struct members *m)
{
    const struct settings *s = &m->node->settings;

    if (is_alone(m)) { /* no member calls it back, so it must look for its original itself */
        find(m, s->id)->is_relocated = true;
        return;
    }
    for (unsigned i = 0; i < s->n_members; i++) {
        struct known_member *k = find(m, s->members[i].id);

        if (k == NULL || k->rec.removed || k->index == 0) {
            continue;
        }
        if (s->members[i].shared || strcmp(s->members[i].address, k->rec.address) == 0) {
            members_have_stayed(m);
            return;
        }
        k->is_relocated = members_formed(m);
    }
    for (unsigned i = 0; i < m->n; i++) {
        m->list[i].may_have_moved = members_are_relocated(m) && !m->list[i].rec.removed;
    }
}

int members_init(struct node *n)
{
    struct members *m = n->members;
    const struct settings *s = &n->settings;

    *m = (struct members){.node = n};
    for (unsigned i = 0; i < s->n_members; i++) {
        struct known_member *k = find_or_add(m, s->members[i].id);
        snprintf(k->rec.address, sizeof k->rec.address, "%.*s",
                 MEMBER_ADDRESS_MAX, k->rec.id == s->id ? node_address(n) : s->members[i].address);
    }
    load(m);
    find_relocated(m);
    if (find(m, s->id)->rec.identity == 0) {
        find(m, s->id)->rec.identity = n->identity;
    }
    return FLO_OK;
}

/* ---- Judging ---------------------------------------------------------------------- */

/* Without certificates, anybody can knock with one made-up identity after the other. */
static int refuse(struct known_member *k, uint64_t identity, uint64_t now)
{
    if (k->refused == identity || now < k->quiet_until) {
        return FLO_IDENTITY; /* said already */
    }
    k->refused = identity;
    k->quiet_until = now + FAIR_LOG_MS;
    if (k->rec.removed) {
        log_warn("member_removed", "peer=%" PRIu32 " hint=%s", k->rec.id,
                 log_quote("a removed node is trying to connect: stop it, or add it with an empty "
                           "directory: flotilla member add"));
    } else {
        log_error("member_wiped", "peer=%" PRIu32 " hint=%s", k->rec.id,
                  log_quote("that node came back with a different directory, so it "
                            "has lost data that it acknowledged and does not "
                            "count. Unless it was replaced while this node was away, "
                            "readmit it with: flotilla member replace"));
    }
    return FLO_IDENTITY;
}

/* A leader counts what its followers acknowledge, so it believes nobody before
 * the log has told everybody. A node whose file has lost somebody would never hear
 * the log from him. */
static int first_sight(struct members *m, struct known_member *k,
                       uint64_t identity)
{
    if ((members_formed(m) && !m->gaps) || raft_state(&m->node->raft) == RAFT_LEADER) {
        k->knocking = identity;
        return FLO_BUSY;
    }
    k->rec.identity = identity;
    save(m);
    return FLO_OK;
}

/* An address in the log changes only once the leader has reached the member at another: moved.c. */
static void discovered(struct members *m, struct known_member *k, const char *address)
{
    snprintf(k->claimed, sizeof k->claimed, "%.*s", MEMBER_ADDRESS_MAX, address);
    if (strcmp(k->reached, k->claimed) != 0) {
        k->reached[0] = '\0';
    }
    if (k->index == 0) {
        memcpy(k->rec.address, k->claimed, sizeof k->claimed);
    }
    peers_sync(m->node->peers);
}

static bool has_moved_along(const struct known_member *k, const struct hello *h)
{
    bool may_say = address_is_unknown(k->rec.address) || (k->may_have_moved && (h->flags & HELLO_RELOCATED) != 0);

    return may_say && h->identity == k->rec.identity && strcmp(k->claimed, h->address) != 0;
}

/* A copy under another DNS name calls the addresses in its log too, but it greets only those of its own name.
 * A hello without a run is a greeting. */
void members_heard_of(struct members *m, const struct hello *h)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];
    const char *address = h->address;
    struct known_member *k = find(m, h->sender);

    if (address_split(address, host, port) != FLO_OK) {
        return;
    }
    if (k != NULL && has_moved_along(k, h)) {
        k->is_relocated = true;
        discovered(m, k, address);
    }
    if (k != NULL) {
        if (settings_shared_name(&m->node->settings) != NULL && (h->run == 0 || k->index == 0) &&
            strcmp(k->claimed, address) != 0) {
            discovered(m, k, address);
        }
        return;
    }
    k = m->gaps && voters_role(m->node, h->sender) >= 0 ? find_or_add(m, h->sender) : NULL;
    if (k != NULL) {
        snprintf(k->rec.address, sizeof k->rec.address, "%.*s", MEMBER_ADDRESS_MAX, address);
        peers_sync(m->node->peers);
    }
}

int members_check(struct members *m, uint32_t id, uint64_t identity)
{
    struct known_member *k = find(m, id);

    if (k == NULL || identity == 0) {
        return FLO_IDENTITY;
    }
    if (k->rec.identity == 0 && !k->rec.removed) {
        return first_sight(m, k, identity);
    }
    if (k->rec.removed || k->rec.identity != identity) {
        return refuse(k, identity, uv_now(m->node->loop));
    }
    return FLO_OK;
}

int members_know(const struct members *m, uint32_t id, uint64_t identity)
{
    const struct known_member *k = members_live(m, id);

    if (k != NULL && k->rec.identity == 0) {
        return FLO_BUSY;
    }
    return k != NULL && k->rec.identity == identity ? FLO_OK : FLO_IDENTITY;
}

bool members_admit(const struct members *m, uint32_t id, const char *accepted,
                   const char **label)
{
    const struct known_member *k = members_live(m, id);
    uint64_t identity = 0;

    if (k == NULL || sscanf(accepted, "%*u %" SCNx64, &identity) != 1 ||
        identity != k->rec.identity) {
        return false;
    }
    *label = k->label;
    return true;
}

/* ---- The log ---------------------------------------------------------------------- */

/* No leader removes or replaces itself. So if its log says that, the record is about an earlier machine with its
 * number, and a later record follows. A new node that believed the first would refuse the rest of the log. */
static bool predates_leader(const struct members *m, const struct member_record *rec)
{
    const struct known_member *k = find(m, rec->id);
    const char *label;
    raft_id leader = 0;

    if (k == NULL || k->index != 0 || k->rec.identity == 0 || !m->node->raft_started ||
        rec->id == m->node->settings.id) {
        return false;
    }
    raft_leader(&m->node->raft, &leader, &label);
    return leader == rec->id && rec->identity != k->rec.identity;
}

static void learn(struct members *m, const struct member_record *rec,
                  uint64_t index)
{
    struct known_member *k = find_or_add(m, rec->id);

    if (k == NULL || k->index > index) {
        return; /* the file has something newer; the log comes to it */
    }
    if (strcmp(k->rec.address, rec->address) != 0 && k->reached[0] != '\0' &&
        strcmp(k->reached, rec->address) != 0) {
        memcpy(k->former, k->reached, sizeof k->former); /* moved.c checks which address is newer */
        k->reached[0] = '\0';
    }
    if (strcmp(k->rec.address, rec->address) != 0) {
        k->is_setting_outdated |= k->index != 0 && m->node->replayed &&
                                  strcmp(k->rec.address, address_in_settings(&m->node->settings, rec->id)) == 0;
        k->is_relocated = false;
        if (settings_shared_name(&m->node->settings) == NULL) {
            k->claimed[0] = '\0';
        }
    }
    k->is_relocated &= !rec->removed;
    k->rec = *rec;
    k->index = index;
    k->refused = 0;
    k->quiet_until = 0;
    k->knocking = 0;
}

void members_applied(struct members *m, const struct member_record *rec,
                     uint64_t index)
{
    const struct known_member *before = find(m, rec->id);
    bool replaced = before != NULL && before->index <= index && before->rec.identity != 0 &&
                    before->rec.identity != rec->identity;

    if (predates_leader(m, rec)) {
        return;
    }
    learn(m, rec, index);
    if (replaced) {
        peers_cut(m->node->peers, rec->id); /* that was the old one's link */
    }
    if (replaced || rec->removed) {
        m->node->hooks->member_left(m->node, rec->id);
    }
    log_info(rec->removed ? "member_gone" : "member",
             "id=%" PRIu32 " addr=%s index=%" PRIu64, rec->id,
             log_quote(rec->address), index);
    save(m);
    peers_sync(m->node->peers);
}

int members_encode(const struct members *m, struct buf *out)
{
    size_t at = out->len;
    uint32_t count = 0;
    int rc = buf_put_u64(out, 0);

    for (unsigned i = 0; i < m->n && rc == FLO_OK; i++) {
        if (m->list[i].index > 0) {
            rc = buf_put_u64(out, m->list[i].index);
            rc = rc != FLO_OK ? rc : member_encode(out, &m->list[i].rec);
            count++;
        }
    }
    if (rc == FLO_OK) {
        store_u32(out->data + at, count);
    }
    return rc;
}

bool members_decode(struct members *m, struct cursor *c)
{
    uint32_t count = cursor_u32(c);
    uint32_t zero = cursor_u32(c);

    if (c->bad || zero != 0 || count > MEMBERS_KNOWN_MAX) {
        return false;
    }
    for (uint32_t i = 0; i < count; i++) {
        uint64_t index = cursor_u64(c);
        struct member_record rec;
        if (index == 0 || member_decode(c, &rec) != FLO_OK) {
            return false;
        }
        if (!predates_leader(m, &rec)) {
            learn(m, &rec, index);
        }
    }
    save(m);
    peers_sync(m->node->peers);
    return true;
}

const struct module members_module = {
    MODULE_STATE(members), .start[START_MEMBERS] = members_init, .tick = members_tick};
