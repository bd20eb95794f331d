/* See read_lease.h. */
#include "daemon/db/read_lease.h"

#include <errno.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"

#define RENEW_MS 40
#define PUBLISH_MS 20 /* for a replica, before its readers wait instead of the writer */

/* ---- Slots ------------------------------------------------------------------------------- */

static _Atomic uint64_t *slot_of(const struct read_lease *l, const char *db)
{
    return l->is_wanted && l->page != NULL ? read_page_find(l->page, read_page_key(db)) : NULL;
}

void read_lease_shut(struct read_lease *l, const char *db)
{
    _Atomic uint64_t *slot = db != NULL ? slot_of(l, db) : NULL;

    if (slot != NULL) {
        *slot = 0;
    }
    for (unsigned row = 0; db == NULL && l->page != NULL && row < READ_PAGE_ROWS; row++) {
        for (unsigned i = 0; i < READ_PAGE_ROW; i++) {
            if (l->page->slots[row][i] != 0) { /* a store would make the kernel write the page */
                l->page->slots[row][i] = 0;
            }
        }
    }
}

static struct awaited_txn *awaited_at(struct read_lease *l, unsigned i)
{
    return &l->awaited[(l->first + i) % READ_LEASE_AWAITED];
}

/* The index is that of the entry which Raft is applying, or applies next. */
static void await(struct read_lease *l, const char *db, _Atomic uint64_t *slot, uint64_t txid, bool opens)
{
    uint64_t index = raft_last_applied(&l->node->raft) + 1, serial = *slot & ~(uint64_t)READ_SLOT_OPEN;
    struct awaited_txn *a = l->n_awaited > 0 ? awaited_at(l, l->n_awaited - 1) : NULL;

    if (a != NULL && a->serial == serial && a->index == index) {
        a->txid = txid;
    } else if (l->n_awaited == READ_LEASE_AWAITED) {
        *slot = 0;
    } else {
        a = awaited_at(l, l->n_awaited++);
        *a = (struct awaited_txn){
            .slot = slot, .serial = serial, .txid = txid, .index = index, .since = node_clock(l->node), .opens = opens};
        snprintf(a->db, sizeof a->db, "%s", db);
    }
}

static bool has_published(const struct db_row *row, uint64_t txid)
{
    if (row == NULL || row->db == NULL) {
        return row != NULL && row->files == ROW_GOOD && row->fsm.txid >= txid;
    }
    return row->db->state == DB_IS_GOOD && !row->db->files.displaced && row->db->applied.txid >= txid;
}

/* Later transactions than the reader's may have been reached without this replica, so the slot waits for those. */
void read_lease_open(struct read_lease *l, const char *db)
{
    const struct db_row *row = catalog_find(l->node->catalog, db);
    uint64_t key = read_page_key(db);
    _Atomic uint64_t *slots;
    unsigned i = 0;

    if (!l->is_wanted || l->page == NULL || !has_published(row, 0) || slot_of(l, db) != NULL) {
        return;
    }
    slots = l->page->slots[read_page_row(key)];
    while (i < READ_PAGE_ROW && slots[i] != 0) {
        i++;
    }
    l->serial += 2;
    i = i < READ_PAGE_ROW ? i : l->serial / 2u % READ_PAGE_ROW;
    slots[i] = key | l->serial;
    await(l, db, &slots[i], row->db != NULL ? row->db->fsm.txid : row->fsm.txid, true);
}

void read_lease_applies(struct read_lease *l, const struct record *rec)
{
    _Atomic uint64_t *slot = slot_of(l, rec->db);

    if (slot != NULL && rec->kind == RECORD_TRANSACTION && rec->n_fragments == 1 && rec->parcel_bytes == 0) {
        await(l, rec->db, slot, rec->txid, false);
    } else if (slot != NULL) {
        *slot = 0;
    }
}

static uint64_t reach(struct read_lease *l)
{
    for (; l->n_awaited > 0; l->n_awaited--, l->first = (l->first + 1) % READ_LEASE_AWAITED) {
        const struct awaited_txn *a = awaited_at(l, 0);

        if ((*a->slot & ~(uint64_t)READ_SLOT_OPEN) != a->serial) {
            continue;
        }
        if (has_published(catalog_find(l->node->catalog, a->db), a->txid)) {
            if (a->opens) {
                *a->slot |= READ_SLOT_OPEN;
            }
        } else if (node_clock(l->node) - a->since >= PUBLISH_MS) {
            *a->slot = 0;
        } else {
            return a->index - 1;
        }
    }
    return raft_last_applied(&l->node->raft);
}

/* ---- The lease --------------------------------------------------------------------------- */

static void show(struct read_lease *l, uint64_t until)
{
    if (l->page != NULL && until != l->until) {
        l->page->until = (int64_t)until;
    }
    l->until = until;
    l->granted_until = 0;
}

static bool leader_grants(const struct node *n)
{
    const struct peer *leader = peers_find(n->peers, n->view.id);

    return n->view.ready && (leader == NULL || leader->version >= WIRE_READERS_VERSION);
}

static void tell(struct read_lease *l, uint64_t index, bool gives_back)
{
    struct wire_msg m = {.type = MSG_REACHED, .reached = {index, gives_back}};

    l->told = index;
    if (leader_grants(l->node)) {
        peers_send(l->node->peers, l->node->view.id, &m);
    }
}

static void end(struct read_lease *l)
{
    peers_forget(l->node->peers, &l->ask);
    show(l, 0);
}

void read_lease_step(struct read_lease *l)
{
    uint64_t index = l->is_wanted ? reach(l) : 0;

    if (l->granted_until != 0 && index >= l->granted_index) {
        show(l, l->granted_until > l->until ? l->granted_until : l->until);
    }
    if (index > l->told) {
        tell(l, index, false);
    }
}

static void answered(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct read_lease *l = r->data;

    (void)rc;
    if (m != NULL && m->type == MSG_READ_LEASE && m->read_lease.ms > 0) {
        l->granted_index = m->read_lease.index;
        l->granted_until = l->asked_at + WIRE_DESPITE_DRIFT((uint64_t)m->read_lease.ms);
        read_lease_step(l);
    } else if (m != NULL && m->type == MSG_READ_LEASE) {
        end(l);
        tell(l, l->told, true);
    }
}

static void ask(struct read_lease *l)
{
    struct wire_msg m = {.type = MSG_ASK_LEASE, .ask_lease.term = l->term};
    uint64_t now = node_clock(l->node);

    if (l->ask.number == 0 && now - l->asked_at >= RENEW_MS && now >= l->granted_until && leader_grants(l->node)) {
        m.ask_lease.reached = reach(l);
        l->asked_at = now;
        l->ask = (struct peer_request){.data = l, .cb = answered};
        peers_ask_leader(l->node->peers, &l->ask, &m);
    }
}

bool read_lease_want(struct read_lease *l)
{
    l->is_wanted = !l->node->closing;
    l->read_at = node_clock(l->node);
    if (l->is_wanted && node_now_ms() >= l->until) {
        ask(l);
    }
    return node_now_ms() < l->until;
}

/* A new leader stops waiting for earlier leases once all members follow it (daemon/leader/leader_takeover.c). */
void read_lease_follow(struct read_lease *l)
{
    if (l->term != l->node->view.term) {
        l->term = l->node->view.term;
        l->told = 0;
        end(l);
    }
}

static void give_back(struct read_lease *l)
{
    if (l->is_wanted) {
        end(l);
        tell(l, l->told, true);
        read_lease_shut(l, NULL);
        l->is_wanted = false;
        l->n_awaited = 0;
    }
}

static void read_lease_tick(struct node *n)
{
    struct read_lease *l = n->read_lease;
    bool is_local = n->settings.read == READ_LOCAL;

    if (l->page != NULL && l->page->is_local != is_local) {
        l->page->is_local = is_local;
    }
    if (l->is_wanted && (node_clock(n) - l->read_at < READ_LINGER_MS || read_page_is_wanted(l->fd))) {
        ask(l);
    } else {
        give_back(l);
    }
}

static int read_lease_start(struct node *n)
{
    struct read_lease *l = n->read_lease;

    *l = (struct read_lease){.node = n, .serial = (uint16_t)(n->run >> 8 << 1)};
    l->page = read_page_take(n->settings.dir, &l->fd);
    if (l->page == NULL) {
        log_warn("reads_not_shared", "reason=%s hint=%s", log_quote(strerror(errno)),
                 log_quote("reads are slower until the node is restarted with a writable " READ_PAGE_FILE));
    }
    read_lease_shut(l, NULL);
    read_lease_tick(n);
    return FLO_OK;
}

static void read_lease_close(struct node *n)
{
    struct read_lease *l = n->read_lease;

    give_back(l);
    if (l->page != NULL) {
        munmap(l->page, sizeof *l->page);
    }
    if (l->fd >= 0) {
        close(l->fd);
    }
    l->page = NULL;
    l->fd = -1;
}

static bool is_busy(const struct node *n)
{
    return n->read_lease->is_wanted;
}

const struct module read_lease_module = {
    MODULE_STATE(read_lease), .start[START_LINKS] = read_lease_start, .stop[STOP_WORK] = read_lease_close,
    .tick = read_lease_tick, .is_busy = is_busy};
