/* Invariants, after each event of a daemon and at the end.
 *
 * The model is what the cluster may never take back: the entry at each raft
 * index that some node holds for committed, and the position (txid, checksum)
 * that it led to. To add an invariant: state it above a function of one node,
 * call it from check_node, and break it once by hand. It reports with broken(),
 * which ends the process at once, so that no later event hides the failure.
 *
 * What applications see is judged by a counter: every transaction of write.c
 * adds 1 to meta.n and folds its number into meta.h, so n says which
 * position was seen and h whether it is that one's content. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/format/entry.h"
#include "lib/base/error.h"
#include "daemon/db/db.h"
#include "daemon/db/db_facts.h"
#include "daemon/leader/leader.h"
#include "daemon/writers/lease_impl.h"
#include "tests/sim/programs.h"

void __real_fsm_init(struct node *n);
void __wrap_fsm_init(struct node *n);
void __real_lockq_release(struct lockq *q, uint64_t grant, uint64_t now);
void __wrap_lockq_release(struct lockq *q, uint64_t grant, uint64_t now);

static struct log_view committed[SIM_INDEXES]; /* by index; term 0: not yet */
static uint64_t committed_in[SIM_INDEXES];     /* the term of the first node that knew it */
static uint64_t committed_max;
static node_set committed_voters;
static uint64_t checksums[SIM_TXIDS];
static bool known[SIM_TXIDS];
static uint64_t txid_max;
static uint64_t seen_h[SIM_TXIDS]; /* by n; 0: nobody saw it */
static uint64_t offset;        /* txid of n = 0 */
static struct
{
    uint64_t term;
    int node;
} leaders[SIM_INDEXES];
static unsigned n_leaders;
static struct
{
    uint64_t commit; /* checked up to here */
    uint64_t term;   /* of the last leadership seen */
    uint64_t fsm;    /* txid */
    uint64_t n;      /* that a plain reader saw */
} nodes_seen[SIM_NODES_MAX];

static const char *dbname = "app";

/* ---- Raft ----------------------------------------------------------------------- */

/* Raft paper, figure 3: election safety. */
static void note_leader(int node, uint64_t term)
{
    for (unsigned k = 0; k < n_leaders; k++) {
        if (leaders[k].term == term && leaders[k].node != node) {
            broken("nodes %d and %d lead in term %llu", leaders[k].node, node,
                   (unsigned long long)term);
        }
    }
    if (n_leaders == SIM_INDEXES) {
        broken("%u leaders", n_leaders);
    }
    leaders[n_leaders].term = term;
    leaders[n_leaders++].node = node;
}

static void check_leader(int i, struct raft *r)
{
    uint64_t term = raft_current_term(r);

    if (raft_state(r) != RAFT_LEADER || nodes_seen[i].term == term) {
        return;
    }
    nodes_seen[i].term = term;
    count(leader_elected);
    note_leader(i + 1, term);
    /* Leader completeness: all that was committed in earlier terms is in its log. A late vote can
     * still make it the leader of a term that is over. */
    for (uint64_t k = raft_log_first(i); k <= committed_max; k++) {
        struct log_view v;
        if (committed[k].term != 0 && committed_in[k] <= term &&
            (!raft_log_entry(i, k, &v) || v.term != committed[k].term ||
             v.hash != committed[k].hash)) {
            broken("node %d leads in term %llu without the committed entry "
                   "%llu of term %llu", i + 1, (unsigned long long)term,
                   (unsigned long long)k,
                   (unsigned long long)committed[k].term);
        }
    }
}

/* When the first node takes an entry for committed, a majority of the voters has it on disk. During
 * a change, those may be the old voters or the new ones. */
static void check_durable(int i, uint64_t index, uint64_t term)
{
    const struct node *n = nodes[i].node;
    bool is_changing = n->raft.configuration_uncommitted_index != 0;
    node_set copies = 0;

    for (int k = 0; k < (int)sim.n; k++) {
        struct log_view v;

        copies |= (node_set)(copy_has_forgotten(k, index) ||
                             (raft_log_stored(k, index) && (!raft_log_entry(k, index, &v) || v.term == term))) << k;
    }
    if (term > 1 && !is_majority(copies, raft_voters(&n->raft.configuration)) &&
        !(is_changing && is_majority(copies, committed_voters))) {
        broken("node %d commits entry %llu, which no majority of the voters has on disk", i + 1,
               (unsigned long long)index);
    }
}

/* State machine safety: what is committed at an index never changes. */
static void check_commit(int i, struct raft *r)
{
    uint64_t upto = raft_commit_index(r);

    for (uint64_t k = nodes_seen[i].commit + 1; k <= upto; k++) {
        struct log_view v;
        if (k >= SIM_INDEXES) {
            broken("the model is full");
        }
        if (!raft_log_entry(i, k, &v)) {
            if (k >= raft_log_first(i)) {
                broken("node %d holds entry %llu for committed and does not "
                       "have it", i + 1, (unsigned long long)k);
            }
            continue;
        }
        if (committed[k].term == 0) {
            check_durable(i, k, v.term);
            committed[k] = v;
            committed_in[k] = raft_current_term(r);
            if (v.voters != 0) {
                committed_voters = v.voters;
                rebuild_voters_committed(v.voters);
            }
        } else if (committed[k].term != v.term ||
                   committed[k].type != v.type || committed[k].hash != v.hash) {
            broken("entry %llu was committed in term %llu, and node %d "
                   "commits another one of term %llu", (unsigned long long)k,
                   (unsigned long long)committed[k].term, i + 1,
                   (unsigned long long)v.term);
        }
    }
    if (upto > nodes_seen[i].commit) {
        nodes_seen[i].commit = upto;
    }
    if (upto > committed_max) {
        committed_max = upto;
    }
}

bool check_is_quorum(node_set some)
{
    struct log_view v;

    for (int i = 0; i < (int)sim.n; i++) {
        for (uint64_t k = committed_max + 1; raft_log_entry(i, k, &v); k++) {
            if (v.voters != 0 && !is_majority(some, v.voters)) {
                return false;
            }
        }
    }
    return is_majority(some, committed_voters);
}

/* Guard G14: no entry leaves libraft's memory before it is counted as stored. */
static void check_stored(int i, const struct raft *r)
{
    if (!r->snapshot.installing && r->last_stored + 1 < raft_log_first(i)) {
        broken("node %d's log begins at %llu, and libraft counts what is stored "
               "up to %llu", i + 1, (unsigned long long)raft_log_first(i),
               (unsigned long long)r->last_stored);
    }
}

/* ---- Positions -------------------------------------------------------------------- */

static void check_position(int i, struct position p, const char *whose)
{
    if (p.txid >= SIM_TXIDS) {
        broken("the model is full");
    }
    if (!known[p.txid]) {
        broken("node %d: its %s is at %llu, which nobody committed", i + 1,
               whose, (unsigned long long)p.txid);
    }
    if (checksums[p.txid] != p.checksum) {
        broken("node %d: its %s at %llu has another checksum than it was "
               "committed with", i + 1, whose, (unsigned long long)p.txid);
    }
}

/* One chain: equal on all nodes at equal txid, and without gaps. */
static void committed_position(int i, struct position p)
{
    if (p.txid >= SIM_TXIDS) {
        broken("the model is full");
    }
    if (!known[p.txid]) {
        if (p.txid > txid_max + 1) {
            broken("node %d: txid %llu comes after %llu", i + 1,
                   (unsigned long long)p.txid, (unsigned long long)txid_max);
        }
        known[p.txid] = true;
        checksums[p.txid] = p.checksum;
        txid_max = p.txid > txid_max ? p.txid : txid_max;
    }
    check_position(i, p, "log");
}

/* An entry may hold several transactions. It has taken node i's log from `from` to `to`. */
static void committed_between(int i, const struct raft_buffer *buf, uint64_t from, uint64_t to)
{
    struct record rec;
    struct cursor c;
    const void *bytes;
    size_t n;

    if (to <= from + 1 || entry_open(buf->base, buf->len, &c) != FLO_OK) {
        return;
    }
    sim.counters[COUNT_group_committed] += !known[to];
    while (entry_next(&c, &bytes, &n) == FLO_OK && record_decode(bytes, n, &rec) == FLO_OK) {
        if (rec.kind == RECORD_TRANSACTION && rec.txid > from && rec.txid < to) {
            committed_position(i, (struct position){rec.txid, rec.after});
        }
    }
}

static int (*real_apply)(struct raft_fsm *, const struct raft_buffer *,
                         void **);

/* To look at it must not wake it. One that is asleep is shown as it would be when open. */
struct db *db_seen(struct node *n)
{
    static struct db asleep;
    struct db_row *row = catalog_find(n->catalog, dbname);

    if (row == NULL || row->db != NULL) {
        return row != NULL ? row->db : NULL;
    }
    asleep = (struct db){.node = n,
                         .row = row,
                         .fsm = row->fsm,
                         .applied = row->fsm,
                         .state = row->files == ROW_GOOD ? DB_IS_GOOD : DB_IS_OPENING};
    return &asleep;
}

static int checked_apply(struct raft_fsm *fsm, const struct raft_buffer *buf,
                         void **result)
{
    struct node *n = fsm->data;
    int i = (int)n->settings.id - 1;
    uint64_t index = raft_last_applied(&n->raft) + 1;
    struct db *db = db_seen(n);
    uint64_t before = db != NULL ? db->fsm.txid : 0;
    int rv;

    if (committed[index].term != 0 &&
        committed[index].hash != XXH3_64bits(buf->base, buf->len)) {
        broken("node %d applies another entry %llu than was committed", i + 1,
               (unsigned long long)index);
    }
    leases_check_entry(n, index, buf);
    rebuild_entry_applied(index, buf);
    rv = real_apply(fsm, buf, result);
    db = db_seen(n);
    if (db != NULL) {
        committed_between(i, buf, before, db->fsm.txid);
        committed_position(i, db->fsm);
    }
    return rv;
}

void __wrap_fsm_init(struct node *n)
{
    __real_fsm_init(n);
    real_apply = n->fsm.apply;
    n->fsm.apply = checked_apply;
}

/* A replica that serves readers is where the chain was at some time. */
static void check_replica(int i, struct node *n)
{
    struct db *db = db_seen(n);

    if (db == NULL) {
        return;
    }
    if (db->fsm.txid < nodes_seen[i].fsm) {
        broken("node %d: its log went back from %llu to %llu", i + 1,
               (unsigned long long)nodes_seen[i].fsm,
               (unsigned long long)db->fsm.txid);
    }
    nodes_seen[i].fsm = db->fsm.txid;
    if (db->fsm.txid != 0) {
        check_position(i, db->fsm, "log");
    }
    if (db->state == DB_IS_GOOD && db->applied.txid != 0 && n->replayed) {
        check_position(i, db->applied, "replica");
    }
}

/* ---- Grants ------------------------------------------------------------------------- */

/* One valid grant per database and term, and one transaction that has it. */
static void check_grants(int i, struct node *leader)
{
    struct db *db = db_seen(leader);
    unsigned holders = 0;

    if (db == NULL || db->lockq.holder == 0 ||
        leader->leader->ready_term != raft_current_term(&leader->raft)) {
        return;
    }
    for (unsigned k = 0; k < sim.n; k++) {
        if (nodes[k].daemon == NULL) {
            continue;
        }
        for (struct db *d = nodes[k].node->dbs; d != NULL; d = d->next) {
            holders += strcmp(d->name, dbname) == 0 && d->lease != NULL &&
                       d->lease->lock.number == db->lockq.holder &&
                       d->lease->lock.term == leader->leader->ready_term;
        }
    }
    if (holders > 1) {
        broken("node %d leads, and %u transactions have its grant", i + 1,
               holders);
    }
    shortcuts_check(db);
}

/* A grant is not given back while a transaction of another node relies on it.
 * (One that was proposed does not: raft decides about it. One of the leader's
 * own node gives its grant back by a call, and forgets it after that. A client that
 * claims it from a stopped daemon gets the same number.) */
void __wrap_lockq_release(struct lockq *q, uint64_t grant, uint64_t now)
{
    struct db *db = q->data;

    for (unsigned k = 0; k < sim.n && q->holder == grant && !is_guest(q->holder_node); k++) {
        if (nodes[k].daemon == NULL || nodes[k].node == db->node) {
            continue;
        }
        for (struct db *d = nodes[k].node->dbs; d != NULL; d = d->next) {
            struct lease *l = d->lease;

            if (l != NULL && strcmp(d->name, db->name) == 0 && l->lock.number == grant && !l->lock.spent &&
                l->lock.term == db->node->leader->ready_term && l->state == LEASE_LENT &&
                !l->loan.shared && l->holders != NULL && lease_rules(l)->state <= COMMIT_WRITTEN) {
                broken("node %u takes the lock from a transaction of node %u "
                       "that has it", db->node->settings.id, k + 1);
            }
        }
    }
    __real_lockq_release(q, grant, now);
}

void check_node(int i)
{
    struct node *n = nodes[i].node;

    if (n == NULL || !n->raft_started) {
        return;
    }
    check_leader(i, &n->raft);
    check_commit(i, &n->raft);
    check_stored(i, &n->raft);
    check_replica(i, n);
    lives_check_node(i);
    if (raft_state(&n->raft) == RAFT_LEADER) {
        check_grants(i, n);
    }
}

void check_restarted(int i, bool power_loss)
{
    nodes_seen[i].commit = 0;
    nodes_seen[i].fsm = 0;
    nodes_seen[i].term = 0;
    if (power_loss) {
        nodes_seen[i].n = 0;
    }
}

/* ---- What applications see ------------------------------------------------------------ */

uint64_t check_newest_txid(void)
{
    return txid_max;
}

void check_offset(uint64_t txid)
{
    offset = txid;
}

uint64_t check_offset_get(void)
{
    return offset;
}

/* Acknowledged: some node has applied it from its log. */
void check_acknowledged(uint64_t n)
{
    if (shelves_txid_of(n) > txid_max) {
        broken("write %llu was acknowledged and is committed nowhere",
               (unsigned long long)n);
    }
    rebuild_acknowledged(shelves_txid_of(n));
}

/* n and h are of one committed state; on one node n does not go back. */
void check_seen(int i, uint64_t n, uint64_t h, bool plain)
{
    if (shelves_txid_of(n) > txid_max) {
        broken("node %d: a reader sees %llu, which is not committed", i + 1,
               (unsigned long long)n);
    }
    if (seen_h[n] == 0) {
        seen_h[n] = h;
    } else if (seen_h[n] != h) {
        broken("node %d: a reader sees another content at %llu than others",
               i + 1, (unsigned long long)n);
    }
    if (plain) {
        if (n < nodes_seen[i].n) {
            broken("node %d: a reader saw %llu, and now %llu", i + 1,
                   (unsigned long long)nodes_seen[i].n,
                   (unsigned long long)n);
        }
        nodes_seen[i].n = n;
    }
}

static sqlite3 *open_plain(int i)
{
    char path[160];
    sqlite3 *db = NULL;
    int on = 1;

    snprintf(path, sizeof path, "%s/%s.db", nodes[i].dir, dbname);
    if (sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, "flotilla-files") !=
        SQLITE_OK) {
        sqlite3_close(db);
        return NULL;
    }
    (void)sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
    (void)sqlite3_file_control(db, "main", SQLITE_FCNTL_PERSIST_WAL, &on);
    return db;
}

static int query_u64(sqlite3 *db, const char *sql, uint64_t *a, uint64_t *b)
{
    sqlite3_stmt *s = NULL;
    int rc = sqlite3_prepare_v2(db, sql, -1, &s, NULL);

    if (rc == SQLITE_OK) {
        rc = sqlite3_step(s);
    }
    if (rc == SQLITE_ROW) {
        *a = (uint64_t)sqlite3_column_int64(s, 0);
        *b = (uint64_t)sqlite3_column_int64(s, 1);
    }
    sqlite3_finalize(s);
    return rc;
}

/* Is the file to be trusted? Without a daemon at work it is, as clients leave it. */
static bool is_readable(int i, bool *unattended)
{
    struct node *n = nodes[i].node;
    const struct db *app;

    *unattended = n == NULL || n->lame_duck;
    if (*unattended) {
        return !nodes[i].unpowered;
    }
    app = n->replayed ? db_seen(n) : NULL;
    return app != NULL && app->state == DB_IS_GOOD;
}

/* A program that knows nothing of us looks at node i's file. */
void plain_read(int i)
{
    static struct proc *observer;
    struct proc *cur = sim.cur;
    uint64_t n, h, total, none;
    bool unattended;
    sqlite3 *db;

    if (!is_readable(i, &unattended)) {
        return;
    }
    if (observer == NULL) {
        observer = proc_new(i, false);
    }
    sim.cur = observer;
    db = open_plain(i);
    if (db != NULL && sqlite3_exec(db, "BEGIN", NULL, NULL, NULL) == SQLITE_OK &&
        query_u64(db, "SELECT n, h FROM meta", &n, &h) == SQLITE_ROW) {
        count(read_plain);
        sim.counters[COUNT_read_plain_without_daemon] += unattended;
        check_seen(i, n, h, true);
        if (query_u64(db, "SELECT sum(amount), 0 FROM bank", &total, &none) ==
                SQLITE_ROW &&
            total != 2000) {
            broken("node %d: the bank has %llu at %llu", i + 1,
                   (unsigned long long)total, (unsigned long long)n);
        }
    }
    sqlite3_close(db);
    sim.cur = cur;
}

/* ---- The end ---------------------------------------------------------------------------- */

bool check_converged(char *why, size_t size)
{
    struct position p = {txid_max, checksums[txid_max]};

    if (leader_now() < 0) {
        snprintf(why, size, "no leader");
        return false;
    }
    for (unsigned i = 0; i < sim.n; i++) {
        struct db *db = nodes[i].daemon == NULL
                            ? NULL
                            : db_seen(nodes[i].node);
        if (node_is_gone(i)) {
            continue;
        }
        if (db == NULL || db->state != DB_IS_GOOD) {
            snprintf(why, size, "node %u: replica %s (%s)", i + 1,
                     db == NULL ? "not there" : judge_replica(db_facts(db)).state,
                     db == NULL ? "" : db->why);
            return false;
        }
        if (!position_equal(db->fsm, p) || !position_equal(db->applied, p)) {
            snprintf(why, size, "node %u: log at %llu, replica at %llu, the cluster "
                     "at %llu", i + 1, (unsigned long long)db->fsm.txid,
                     (unsigned long long)db->applied.txid,
                     (unsigned long long)p.txid);
            return false;
        }
    }
    return true;
}

static void check_rows(int i, sqlite3 *db)
{
    bool *there = calloc(INTENTS_MAX, sizeof *there);
    sqlite3_stmt *s;
    uint64_t n = 0, h = 1;

    if (sqlite3_prepare_v2(db, "SELECT id, n FROM list ORDER BY n", -1, &s,
                           NULL) != SQLITE_OK) {
        broken("node %d: %s", i + 1, sqlite3_errmsg(db));
    }
    while (sqlite3_step(s) == SQLITE_ROW) {
        uint64_t id = (uint64_t)sqlite3_column_int64(s, 0);
        if ((uint64_t)sqlite3_column_int64(s, 1) != ++n || id >= n_intents) {
            broken("node %d: the list has a gap at %llu", i + 1,
                   (unsigned long long)n);
        }
        h = mix(h, id) >> 1;
        if (intents[id].fate == FATE_NOT || intents[id].fate == FATE_NONE) {
            broken("node %d: write %llu was refused and is there", i + 1,
                   (unsigned long long)id);
        }
        if (intents[id].fate == FATE_OK && intents[id].n != n) {
            broken("node %d: write %llu is in another place", i + 1,
                   (unsigned long long)id);
        }
        if (seen_h[n] != 0 && seen_h[n] != h) {
            broken("node %d: readers saw at %llu what was not committed",
                   i + 1, (unsigned long long)n);
        }
        there[id] = true;
    }
    sqlite3_finalize(s);
    for (unsigned id = 0; id < n_intents; id++) {
        if (intents[id].fate == FATE_OK && !there[id]) {
            broken("node %d: write %u was acknowledged and is not there",
                   i + 1, id);
        }
    }
    free(there);
    check_seen(i, n, h, false);
}

/* As a coroutine: the node may be restarting its WAL, and goes on while this waits for it. */
static void check_file(void *arg)
{
    unsigned i = (unsigned)sim.cur->node;
    uint64_t total = 0, none;
    char text[64] = "";
    sqlite3_stmt *s = NULL;
    sqlite3 *db = open_plain((int)i);

    if (db == NULL) {
        broken("node %u: its file cannot be opened", i + 1);
    }
    check_rows((int)i, db);
    shelves_check_final(db);
    if (query_u64(db, "SELECT sum(amount), 0 FROM bank", &total, &none) != SQLITE_ROW ||
        total != 2000) {
        broken("node %u: the bank has %llu", i + 1, (unsigned long long)total);
    }
    if (sqlite3_prepare_v2(db, "PRAGMA integrity_check", -1, &s, NULL) == SQLITE_OK &&
        sqlite3_step(s) == SQLITE_ROW) {
        snprintf(text, sizeof text, "%s", sqlite3_column_text(s, 0));
    }
    if (strcmp(text, "ok") != 0) {
        broken("node %u: integrity_check: %s", i + 1, text);
    }
    sqlite3_finalize(s);
    sqlite3_close(db);
    *(bool *)arg = true;
}

void check_final(void)
{
    side_check_final();
    for (unsigned i = 0; i < sim.n; i++) {
        bool done = false;

        if (node_is_gone(i)) {
            continue;
        }
        coro_start(proc_new((int)i, false), 0, check_file, &done);
        while (!done) {
            run_until(sim.now + 10000);
        }
    }
}
