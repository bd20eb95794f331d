/* Removing a database from the whole cluster; see drop.h. */
#include "daemon/db/files/drop.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/db_damage.h"
#include "daemon/members/read_index.h"
#include "daemon/members/peers.h"
#include "daemon/members/proposal.h"
#include "daemon/members/voters.h"

#define SPREAD_MS 2000

enum drop_state {
    DROP_ASK,
    DROP_LOCK,
    DROP_AGAIN,
    DROP_PROPOSED,
    DROP_INDEX,
    DROP_SPREAD
};

struct drop
{
    struct node *node;
    struct drop *next; /* node's list */
    char name[DB_NAME_MAX + 1];
    enum drop_state state;
    uint64_t deadline; /* of the state's wait; uv_now() */
    struct peer_request ask;
    uint32_t leader_id;
    uint64_t leader_term, grant; /* grant 0: not had */
    uint64_t lent;               /* the caller's own grant, or 0; */
    struct position lent_at;     /* and where it has the database */
    struct buf record;
    struct proposal proposal;
    bool over; /* freed by the next tick: the end of one may bring that of another */
    bool tried; /* a leader may have it, whatever was heard */
    struct life life; /* of the one database that it may remove; index 0: not known */
    bool was_locked;  /* so that database had the name after the order was given */
    uint64_t locked_at; /* uv_now() */
    uint64_t index;
    void *data;
    void (*done)(void *data, int rc, const char *text);
};

static uint64_t now(const struct drop *d)
{
    return uv_now(d->node->loop);
}

static uint32_t ms_left(const struct drop *d)
{
    return d->deadline > now(d) ? (uint32_t)(d->deadline - now(d)) : 0;
}

/* ---- The end --------------------------------------------------------------------- */

/* No-op for a lock that ended with the database. */
static void give_lock_back(struct drop *d)
{
    struct wire_msg m = {.type = MSG_PEER_RELEASE};

    if (d->grant != 0) {
        m.peer_release.term = d->leader_term;
        m.peer_release.grant = d->grant;
        d->grant = 0;
        peers_send(d->node->peers, d->leader_id, &m);
    }
}

void drop_forget(struct drop *d)
{
    peers_forget(d->node->peers, &d->ask);
    proposal_cancel(&d->proposal);
    give_lock_back(d);
    d->over = true;
}

static void end(struct drop *d, int rc, const char *text)
{
    void (*done)(void *data, int rc, const char *text) = d->done;
    void *data = d->data;

    log_info("drop_ended", "db=%s result=%s text=%s", log_db(d->name),
             log_quote(rc == FLO_OK ? "ok" : flo_strerror(rc)), log_quote(text));
    drop_forget(d);
    done(data, rc, text);
}

/* The order cannot go on. That says nothing of an earlier attempt. */
static void give_up(struct drop *d, int rc, const char *text)
{
    if (d->state >= DROP_INDEX) {
        end(d, FLO_OK, "it was removed; each node deletes its files as it catches up");
    } else if (d->tried) {
        end(d, FLO_UNKNOWN, "it may or may not have been removed: check that a majority of nodes is up. A "
                            "retry removes whichever database has the name then");
    } else {
        end(d, rc, text);
    }
}

/* ---- Are they all there? --------------------------------------------------------- */

/* Is it gone there? Somebody may have made the next one of that name already. */
static bool is_gone_from(const struct drop *d, const struct peer *p, bool again)
{
    return p->link != NULL && p->index >= d->index &&
           (again || peer_report_by_name(p, d->name) == NULL);
}

static bool is_gone_here(struct drop *d)
{
    const struct db *db = d->node->dbs;

    while (db != NULL && !(db_is_leaving(db) && strcmp(db->name, d->name) == 0)) {
        db = db->next;
    }
    return db == NULL && raft_last_applied(&d->node->raft) >= d->index;
}

/* The members that are not there yet: " 2, 3", of which *n_away are not connected, or sick. */
static unsigned list_late(const struct drop *d, char *out, size_t size, unsigned *n_away)
{
    const struct peers *peers = d->node->peers;
    bool again = catalog_find(d->node->catalog, d->name) != NULL;
    size_t len = 0;
    unsigned n = 0;

    out[0] = '\0';
    *n_away = 0;
    for (unsigned i = 0; i < peers->n; i++) {
        const struct peer *p = &peers->list[i];
        if (!p->gone && !is_gone_from(d, p, again)) {
            len += (size_t)snprintf(out + len, size - len, "%s%u", n > 0 ? ", " : " ",
                                    p->id);
            len = len < size ? len : size - 1;
            *n_away += !peer_takes_part(p);
            n++;
        }
    }
    return n;
}

static void check_spread(struct drop *d)
{
    char late[100], text[DROP_TEXT];
    unsigned n_away = 0;
    unsigned n = list_late(d, late, sizeof late, &n_away);

    if ((!is_gone_here(d) || n > n_away) && ms_left(d) > 0) {
        return;
    }
    snprintf(text, sizeof text, "%s was removed", catalog_label(d->node->catalog, d->name));
    if (n > 0) {
        snprintf(text, sizeof text,
                 "%s was removed; node%s%s will remove it after catching up",
                 catalog_label(d->node->catalog, d->name), n > 1 ? "s" : "", late);
    }
    end(d, FLO_OK, text);
}

/* ---- Where in the log? ------------------------------------------------------------- */

static void ask_index(struct drop *d)
{
    if (ms_left(d) == 0) { /* nobody tells; but it is in the log */
        give_up(d, FLO_TIMEOUT, "");
    } else if (read_index_after(d->node->read_index, d->deadline - SPREAD_MS, &d->index)) {
        d->state = DROP_SPREAD;
        check_spread(d);
    }
}

/* ---- The record ---------------------------------------------------------------------- */

static void committed(struct drop *d)
{
    d->grant = 0; /* it ended with the database */
    d->state = DROP_INDEX;
    d->deadline = now(d) + SPREAD_MS;
    node_tick_soon(d->node);
}

/* Its database is gone. Without the lock, it may have had that life from a deposed leader, and the user may
 * have meant the successor. */
static void outlived(struct drop *d, struct life successor)
{
    if (successor.index == 0 || d->was_locked) {
        committed(d);
    } else {
        end(d, FLO_UNKNOWN, "a database of that name was removed, but a new one has the name now, and was not: "
                            "look at it before you drop again");
    }
}

static void proposed(struct proposal *p, int rc, uint64_t txid)
{
    struct drop *d = p->data;

    (void)txid;
    if (rc == FLO_OK) {
        committed(d);
    } else if (rc == FLO_LOST) {
        give_lock_back(d);
        d->state = DROP_ASK; /* the lock has ended, perhaps with its leader */
        d->deadline = d->locked_at == 0 ? now(d) + DROP_WAIT_MS : d->deadline;
        d->locked_at = now(d);
    } else if (rc == FLO_UNKNOWN) {
        give_up(d, rc, "");
    } else {
        end(d, rc, "");
    }
}

static struct life life_of(const struct drop *d)
{
    const struct db *db = db_find(d->node, d->name);

    return db != NULL ? db_life(db) : (struct life){0};
}

static void propose(struct drop *d)
{
    struct proposal *p = &d->proposal;

    d->record.len = 0;
    if (record_encode_simple(&d->record, RECORD_DROP, d->name) != FLO_OK) {
        end(d, FLO_NOMEM, "");
        return;
    }
    d->state = DROP_PROPOSED;
    d->tried = true;
    *p = (struct proposal){.node = d->node,
                           .life = d->life,
                           .repeats_by_life = d->grant == 0,
                           .records = &d->record,
                           .n_records = 1,
                           .grant = d->grant,
                           .data = d,
                           .done = proposed};
    proposal_start(p, d->node->settings.commit_timeout_ms);
}

/* The first attempt may have succeeded, and somebody may have used the name again. A leader of the previous
 * release does not check that. */
static void propose_if_same(struct drop *d)
{
    uint64_t index;

    if (ms_left(d) == 0 || d->life.index == 0) {
        give_up(d, FLO_TIMEOUT, "");
    } else if (!read_index_after(d->node->read_index, d->locked_at, &index) ||
               raft_last_applied(&d->node->raft) < index) {
        return;
    } else if (life_of(d).index != 0 && life_matches(life_of(d), d->life)) {
        propose(d);
    } else {
        give_lock_back(d);
        outlived(d, life_of(d));
    }
}

/* ---- The lock -------------------------------------------------------------------------- */

static bool is_damaged(const struct drop *d)
{
    const struct db *db = db_find(d->node, d->name);

    return db != NULL && (db_damage(db) != DB_NOT_DAMAGED || db_awaits_choice(db));
}

/* It has the lock, or needs none. told: the life that the leader has, if it said so. This node may be behind. */
static void go_ahead(struct drop *d, struct life told)
{
    if (!d->tried) {
        d->was_locked = d->grant != 0;
        if (d->lent == 0) {
            d->life = told.index != 0 ? told : life_of(d);
        }
    } else if (told.index == 0 || d->life.index == 0) {
        d->state = DROP_AGAIN;
        d->locked_at = now(d);
        return;
    }
    propose(d);
}

static void lock_told(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct drop *d = r->data;
    struct life told = m != NULL ? m->of : (struct life){0};

    if (m != NULL && m->type == MSG_PEER_GRANT) {
        d->leader_id = r->to;
        d->leader_term = m->peer_grant.term;
        d->grant = m->peer_grant.grant;
        if (d->lent != 0 && (m->peer_grant.txid != d->lent_at.txid ||
                             m->peer_grant.checksum != d->lent_at.checksum)) {
            end(d, FLO_LOST, "another client has written to it meanwhile");
        } else {
            go_ahead(d, told);
        }
        return;
    }
    if (m != NULL && m->type == MSG_RESULT) {
        rc = (int)m->result.code;
    }
    if (rc == FLO_NOTFOUND && d->tried) {
        outlived(d, told);
        return;
    }
    if (rc == FLO_NOTLEADER && (is_damaged(d) || voters_await_pages(d->node))) {
        go_ahead(d, told); /* the leader grants no lock while most replicas differ from the log */
        return;
    }
    switch (rc) {
        case FLO_FULL: /* nobody writes: this makes room */
            go_ahead(d, told);
            break;
        case FLO_NOTLEADER:
        case FLO_NOLEADER:
            d->state = DROP_ASK;
            break;
        case FLO_BUSY:
        case FLO_BUFFER_FULL:
            give_up(d, FLO_BUSY, "a client is writing to it: end its transaction, or try again");
            break;
        case FLO_NOTFOUND:
            end(d, rc, "the cluster has no such database; 'flotilla status --databases' "
                       "lists them");
            break;
        default:
            give_up(d, rc, m != NULL ? m->result.text : "");
    }
}

static void ask_lock(struct drop *d)
{
    const struct db *db = db_find(d->node, d->name);
    struct wire_msg m = {.type = MSG_PEER_LOCK, .of = d->life};
    bool is_purging = db != NULL && db->row->is_purging && !is_damaged(d);

    if (ms_left(d) == 0 && is_purging) {
        give_up(d, FLO_BUSY, "it is being purged, and could not be restored if it were dropped now: try again later");
    } else if (ms_left(d) == 0) {
        give_up(d, FLO_NOLEADER, "no leader: is there a majority of nodes?");
    } else if (d->node->view.ready && !is_purging) {
        strcpy(m.peer_lock.db, d->name);
        m.peer_lock.timeout_ms = ms_left(d);
        m.peer_lock.txid = db != NULL ? db->fsm.txid : 0;
        m.peer_lock.held = d->lent;
        d->state = DROP_LOCK;
        d->ask.data = d;
        d->ask.cb = lock_told;
        peers_ask_leader(d->node->peers, &d->ask, &m);
    }
}

/* ---- From outside ------------------------------------------------------------------------ */

static int check(const struct drop *d, const char **text)
{
    struct node *n = d->node;

    *text = "";
    if (n->refuses && d->lent == 0) {
        *text = "this node is draining: ask another one";
        return FLO_SHUTDOWN;
    }
    if (strcmp(d->name, n->settings.kv) == 0 && !is_damaged(d)) {
        *text = "the key-value API uses this database: start the nodes without --kv first";
        return FLO_INVALID;
    }
    if (!db_name_valid(d->name)) {
        *text = DB_NAME_RULE;
        return FLO_INVALID;
    }
    return FLO_OK;
}

static void step(struct drop *d)
{
    const char *text;
    int rc = d->state == DROP_ASK ? check(d, &text) : FLO_OK;

    if (rc != FLO_OK) {
        give_up(d, rc, text);
    } else if (d->state == DROP_ASK) {
        ask_lock(d);
    } else if (d->state == DROP_AGAIN) {
        propose_if_same(d);
    } else if (d->state == DROP_INDEX) {
        ask_index(d);
    } else if (d->state == DROP_SPREAD) {
        check_spread(d);
    }
}

struct drop *drop_begin(struct node *n, const char *name, void *data,
                        void (*done)(void *data, int rc, const char *text))
{
    struct drop *d = calloc(1, sizeof *d);

    if (d == NULL) {
        return NULL;
    }
    d->node = n;
    snprintf(d->name, sizeof d->name, "%s", strlen(name) <= DB_NAME_MAX ? name : "");
    d->data = data;
    d->done = done;
    d->deadline = uv_now(n->loop) + DROP_WAIT_MS;
    buf_init(&d->record, 4096);
    d->next = n->drops;
    n->drops = d;
    node_tick_soon(n);
    return d;
}

void drop_use_lock(struct drop *d, uint64_t grant, struct position at)
{
    d->lent = grant;
    d->lent_at = at;
    d->life = life_of(d);
}

static void free_those_over(struct node *n)
{
    struct drop **link = &n->drops;

    while (*link != NULL) {
        struct drop *d = *link;
        if (d->over) {
            *link = d->next;
            buf_close(&d->record);
            free(d);
        } else {
            link = &d->next;
        }
    }
}

static void drops_tick(struct node *n)
{
    for (struct drop *d = n->drops; d != NULL; d = d->next) {
        if (!d->over) {
            step(d);
        }
    }
    free_those_over(n);
}

/* The node closes: all are told FLO_SHUTDOWN. */
static void drops_close(struct node *n)
{
    for (struct drop *d = n->drops; d != NULL; d = d->next) {
        if (!d->over) {
            give_up(d, FLO_SHUTDOWN, "this node is stopping: ask another one");
        }
    }
    free_those_over(n);
}

static bool is_busy(const struct node *n)
{
    return n->drops != NULL;
}

const struct module drops_module = {.stop[STOP_WORK] = drops_close, .tick = drops_tick, .is_busy = is_busy};
