/* A parcel on its way (daemon/db/parcels/parcel_replicate.h, daemon/db/parcels/parcels.h): real files, and
 * everything around them fake and driven by the test.
 *
 * THE FAKE WORLD. Up to five nodes with one database each; node 1 has a client with a large
 * transaction. A worker is a list of jobs: running one and delivering its completion are two
 * steps. A link is two lists of encoded messages. The scheduler picks one of the steps that are
 * possible now, at random. Time stands still but for ticks. Faults that a test injects: a link
 * is lost, and what is under way on it, too; a node is started anew; a disk has no room, or
 * fails to sync, or loses a part and says so once; while it syncs, the loop goes on. What the
 * fakes check by themselves: who says that he has all of it has synced it; a file is there until
 * the replica was synced.
 *
 * Prints its seed; TEST_SEED=n replays. */
#define _GNU_SOURCE
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/base/link.h"
#include "lib/worker/log.h"
#include "daemon/db/db.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/db/parcels/parcel_replicate.h"
#include "tests/unit/host.h"
#include "daemon/members/peers.h"
#include "tests/unit/fake_worker.h"
#include "tests/unit/seed.h"

#define NODES 5
#define STEPS_MAX 100000
#define TIMEOUT_MS 5000
#define BYTES ((size_t)8000000) /* of the parcel: more than may be under way at once */
#define PIECE (120u << 10)
#define UNDER_WAY (16u * PIECE)
#define TXID 8
#define COMMIT_ID 0x0123456789abcdefu

/* ======== fixture: the fake world ============================================= */

struct message
{
    struct message *next;
    size_t n;
    uint8_t bytes[];
};

struct world
{
    unsigned n; /* nodes, all of them voters */
    struct host host[NODES + 1]; /* by id; 0 is not used */
    struct db db[NODES + 1];
    struct raft_server servers[NODES];
    struct link link;
    struct message *queue[NODES + 1][NODES + 1], *tail[NODES + 1][NODES + 1];
    uint64_t now, numbers;
    uint8_t *content; /* BYTES */
    off_t synced[NODES + 1]; /* so much of the node's parcel */
    bool sync_fails[NODES + 1], loses[NODES + 1], has_deleted[NODES + 1];
    unsigned replica_syncs;
    int replica_sync_rc;
    uint64_t committed; /* the commit id of TXID */
    uint64_t commit_index, remembered; /* the leader's, and what raft/lacking has */
    struct replication *spread;
    unsigned done; /* calls */
    int rc;
    uint64_t done_at, sent; /* bytes in pieces */
    uint64_t sent_at; /* where the last piece belongs */
    unsigned pieces[NODES + 1]; /* sent to that node */
    uint64_t known;   /* to node 1: how much of it node 2 has */
    struct wire_msg answer;   /* the last one */
    unsigned answers, offs;
    struct record proposed; /* the last one */
    unsigned proposals;
    unsigned steps;
    uint32_t hangs; /* this node; 0: none */
};

static struct world *w;
static char root[64]; /* of the nodes' directories */

static struct node *node(uint32_t id)
{
    return &w->host[id].node;
}

static void path_of(uint32_t id, char out[PARCEL_PATH_BYTES])
{
    parcel_path(node(id)->settings.dir, "app", COMMIT_ID, out);
}

static off_t size_at(uint32_t id)
{
    char path[PARCEL_PATH_BYTES];
    struct stat s;

    path_of(id, path);
    return stat(path, &s) == 0 ? s.st_size : -1;
}

/* ---- The system, libuv, log, db, replica ------------------------------------------ */

int __wrap_fdatasync(int fd);
int __wrap_fdatasync(int fd)
{
    char path[PARCEL_PATH_BYTES];
    struct stat s, its;

    assert_int_equal(fstat(fd, &s), 0);
    for (uint32_t id = 1; id <= w->n; id++) {
        path_of(id, path);
        if (stat(path, &its) == 0 && its.st_ino == s.st_ino) {
            while (fake_worker_end(&node(id)->parcels->worker)) {
            }
            if (w->sync_fails[id]) {
                errno = EIO;
                return -1;
            }
            w->synced[id] = s.st_size;
        }
    }
    return 0;
}

/* The first part that is waited for. */
int __wrap_sync_file_range(int fd, off_t at, off_t n, unsigned flags);
int __wrap_sync_file_range(int fd, off_t at, off_t n, unsigned flags)
{
    char path[PARCEL_PATH_BYTES];
    struct stat s, its;

    (void)at;
    (void)n;
    assert_int_equal(fstat(fd, &s), 0);
    for (uint32_t id = 1; id <= w->n; id++) {
        path_of(id, path);
        if (w->loses[id] && (flags & SYNC_FILE_RANGE_WAIT_BEFORE) != 0 && stat(path, &its) == 0 &&
            its.st_ino == s.st_ino) {
            w->loses[id] = false;
            errno = EIO;
            return -1;
        }
    }
    return 0;
}

uint64_t uv_now(const uv_loop_t *loop)
{
    (void)loop;
    return w->now;
}

uint64_t uv_hrtime(void)
{
    return w->now * 1000000;
}

const char *log_quote(const char *s)
{
    return s;
}

void log_event(enum log_level level, const char *event, const char *fmt, ...)
{
    (void)level;
    (void)event;
    (void)fmt;
}

struct db *db_find(struct node *n, const char *name)
{
    return n->dbs != NULL && strcmp(name, "app") == 0 ? n->dbs : NULL;
}

int db_outcome(const struct db *db, uint64_t txid, uint64_t commit_id)
{
    (void)db;
    assert_int_equal(txid, TXID);
    return w->committed == commit_id ? FLO_OK : FLO_NOTFOUND;
}

void upkeep_wrote(struct upkeep *u, size_t bytes)
{
    u->bytes_since_disk += bytes;
}

bool lack_file_knows_committed(struct lack_file *f, uint64_t index)
{
    (void)f;
    return index <= w->remembered;
}

bool read_index_after(struct read_index *c, uint64_t after, uint64_t *index)
{
    (void)c;
    (void)after;
    *index = w->commit_index;
    return true;
}

void replica_guard_release(struct replica_guard *g)
{
    (void)g;
}

void db_pump(struct db *db)
{
    (void)db;
}

int replica_sync(struct replica *r)
{
    const struct db *db = (const struct db *)((char *)r - offsetof(struct db, replica));

    assert_true(size_at(db->node->settings.id) > 0);
    assert_true(db->use.n_readers > 0);
    w->replica_syncs++;
    return w->replica_sync_rc;
}

/* ---- Peers ----------------------------------------------------------------------- */

struct peer *peers_find(struct peers *p, uint32_t id)
{
    for (unsigned i = 0; i < p->n; i++) {
        if (p->list[i].id == id) {
            return &p->list[i];
        }
    }
    return NULL;
}

static void observe(uint32_t from, uint32_t to, const struct wire_msg *m)
{
    if (m->type == MSG_PARCEL) {
        w->pieces[to]++;
        w->sent_at = m->parcel.at;
        w->sent += m->parcel.piece.len;
    } else if (m->type == MSG_PARCEL_OFF) {
        w->offs++;
    } else if (m->type == MSG_RESULT) {
        w->answer = *m;
        w->answers++;
        if (m->result.txid == BYTES && m->result.code != FLO_IO) {
            assert_int_equal(w->synced[from], BYTES);
        }
    }
}

int peers_send(struct peers *p, uint32_t to, const struct wire_msg *m)
{
    uint32_t from = p->node->settings.id;
    const struct peer *peer = peers_find(p, to);
    struct message *msg;
    struct buf b;

    if (peer == NULL || peer->link == NULL) {
        return FLO_NOLEADER;
    }
    observe(from, to, m);
    buf_init(&b, WIRE_BODY_MAX + WIRE_HEADER);
    assert_int_equal(wire_encode(&b, m), FLO_OK);
    msg = malloc(sizeof *msg + b.len);
    *msg = (struct message){.n = b.len};
    memcpy(msg->bytes, b.data, b.len);
    buf_close(&b);
    if (w->queue[from][to] != NULL) {
        w->tail[from][to]->next = msg;
    } else {
        w->queue[from][to] = msg;
    }
    w->tail[from][to] = msg;
    return FLO_OK;
}

void peers_forget(struct peers *p, struct peer_request *r)
{
    struct peer_request **link = &p->requests;

    while (r->number != 0 && *link != r) {
        link = &(*link)->next;
    }
    if (r->number != 0) {
        *link = r->next;
        r->number = 0;
    }
}

static void finish(struct peers *p, struct peer_request *r, const struct wire_msg *m, int rc)
{
    peers_forget(p, r);
    r->cb(r, m, rc);
}

void peers_request(struct peers *p, struct peer_request *r, uint32_t to, struct wire_msg *m)
{
    r->number = ++w->numbers;
    r->to = to;
    r->next = p->requests;
    p->requests = r;
    m->request = r->number;
    if (peers_send(p, to, m) != FLO_OK) {
        finish(p, r, NULL, FLO_NOLEADER);
    }
}

/* The leader does not answer before the test says what it does. */
void peers_ask_leader(struct peers *p, struct peer_request *r, struct wire_msg *m)
{
    assert_int_equal(m->type, MSG_PROPOSE);
    assert_int_equal(record_decode(m->propose.record.data, m->propose.record.len, &w->proposed),
                     FLO_OK);
    assert_true(m->propose.last);
    w->proposals++;
    r->number = 0;
    (void)p;
    r->cb(r, NULL, FLO_NOLEADER);
}

static void deliver(uint32_t from, uint32_t to)
{
    struct message *msg = w->queue[from][to];
    struct peers *p = node(to)->peers;
    struct peer_request *r = p->requests;
    struct wire_msg m;
    size_t used;

    w->queue[from][to] = msg->next;
    assert_int_equal(wire_decode(msg->bytes, msg->n, &m, &used), FLO_OK);
    if (m.type != MSG_RESULT) {
        parcels_handle(node(to)->parcels, from, &m);
    } else {
        while (r != NULL && (r->number != m.request || r->to != from)) {
            r = r->next;
        }
        if (r != NULL) {
            w->known = from == 2 ? m.result.txid : w->known;
            finish(p, r, &m, FLO_OK);
        }
    }
    free(msg);
}

/* ---- Links ------------------------------------------------------------------------- */

static void lose_messages(uint32_t from, uint32_t to)
{
    while (w->queue[from][to] != NULL) {
        struct message *m = w->queue[from][to];

        w->queue[from][to] = m->next;
        free(m);
    }
}

static void cut(uint32_t from, uint32_t to)
{
    struct peers *p = node(from)->peers;
    struct peer_request *r = p->requests;

    lose_messages(from, to);
    peers_find(p, to)->link = NULL;
    while (r != NULL) {
        if (r->to == to) {
            finish(p, r, NULL, FLO_NOLEADER);
            r = p->requests; /* the callback may have changed the list */
        } else {
            r = r->next;
        }
    }
}

static void connect_nodes(uint32_t x, uint32_t y, bool on)
{
    if (on) {
        peers_find(node(x)->peers, y)->link = &w->link;
        peers_find(node(y)->peers, x)->link = &w->link;
    } else {
        cut(x, y);
        cut(y, x);
    }
}

/* ---- The scheduler ------------------------------------------------------------------ */

static void tick(unsigned ms)
{
    w->now += ms;
    for (uint32_t id = 1; id <= w->n; id++) {
        parcels_tick(node(id));
    }
}

/* The kind-th sort of step, of node `id`; false: not possible now. */
static bool try_step(uint32_t id, unsigned kind)
{
    struct node *n = node(id);

    if (id == w->hangs || (kind > 3 && kind - 3 == w->hangs)) {
        return false;
    }
    switch (kind) {
        case 0:
            return fake_worker_run(&n->parcels->worker);
        case 1:
            return fake_worker_end(&n->parcels->worker);
        case 2:
            return fake_worker_run(&n->background);
        case 3:
            return fake_worker_end(&n->background);
        default:
            if (w->queue[id][kind - 3] == NULL) {
                return false;
            }
            deliver(id, kind - 3);
            return true;
    }
}

#define KINDS (4 + NODES)

/* One that is possible; false: none is. */
static bool step_now(void)
{
    unsigned all = w->n * KINDS, first = (unsigned)rand() % all;

    w->steps++;
    for (unsigned i = 0; i < all; i++) {
        unsigned k = (first + i) % all;

        if (try_step(k / KINDS + 1, k % KINDS)) {
            return true;
        }
    }
    return false;
}

static void step(void)
{
    if (rand() % 32 == 0 || !step_now()) {
        tick(20);
    }
}

/* All that needs no time. */
static void settle(void)
{
    while (step_now()) {
    }
}

static void pass(unsigned ms)
{
    for (uint64_t end = w->now + ms; w->now < end;) {
        settle();
        tick(20);
    }
    settle();
}

static void run_until_done(void)
{
    while (w->done == 0) {
        assert_true(w->steps < STEPS_MAX);
        step();
    }
}

/* ---- Its beginning and end ----------------------------------------------------------- */

static void make_node(uint32_t id)
{
    struct node *n = node(id);
    struct db *db = &w->db[id];

    host_connect(&w->host[id]);
    n->settings.id = id;
    n->settings.commit_timeout_ms = TIMEOUT_MS;
    snprintf(n->settings.dir, sizeof n->settings.dir, "%s/%u", root, id);
    assert_int_equal(mkdir(n->settings.dir, 0700), 0);
    n->raft.configuration.servers = w->servers;
    n->raft.configuration.n = w->n;
    n->raft_started = n->replayed = true;
    n->peers->node = n;
    n->guard->raft = &n->raft;
    for (uint32_t other = 1; other <= w->n; other++) {
        if (other != id) {
            n->peers->list[n->peers->n++] =
                (struct peer){.node = n, .id = other, .link = &w->link};
        }
    }
    n->dbs = db;
    strcpy(db->name, "app");
    db->node = n;
    db->state = DB_IS_GOOD;
    db->fsm = db->applied = (struct position){TXID - 1, 0x55};
    db->fsm_pages = 3;
    db->page_size = 4096;
    assert_int_equal(parcels_start(n), FLO_OK);
}

/* An entry of the transaction, and noise: only a replica would look at that. */
static void make_content(void)
{
    struct record head = {.db = "app", .txid = TXID, .before = 0x55, .commit_id = COMMIT_ID,
                          .page_size = 4096, .n_pages = 3};
    struct txn_builder b;

    w->content = malloc(BYTES);
    for (size_t i = 0; i < BYTES; i += 8) {
        uint64_t noise = (uint64_t)rand() * 0x9e3779b97f4a7c15u;

        memcpy(w->content + i, &noise, 8);
    }
    assert_int_equal(txn_builder_init(&b, &head, 1 << 20), FLO_OK);
    assert_int_equal(txn_builder_finish(&b, 0), FLO_OK);
    entry_head(b.records[0].data, b.records[0].len, 1, 1, w->content);
    memcpy(w->content + ENTRY_HEADER, b.records[0].data, b.records[0].len);
    txn_builder_close(&b);
}

static void make_world(unsigned nodes)
{
    w = calloc(1, sizeof *w);
    strcpy(root, "/tmp/flotilla-spread-XXXXXX");
    assert_non_null(mkdtemp(root));
    w->n = nodes;
    w->now = 50000;
    for (unsigned i = 0; i < nodes; i++) {
        w->servers[i] = (struct raft_server){.id = i + 1, .role = RAFT_VOTER};
    }
    for (uint32_t id = 1; id <= nodes; id++) {
        make_node(id);
    }
    make_content();
}

static void stop_node(uint32_t id)
{
    struct parcels *p = node(id)->parcels;

    for (uint32_t other = 1; other <= w->n; other++) {
        if (other != id) {
            connect_nodes(id, other, false);
        }
    }
    parcels_close(p->node);
    while (fake_worker_run(&p->worker) || fake_worker_end(&p->worker)) {
    }
    p->worker.close_cb(&p->worker);
    while (fake_worker_run(&node(id)->background) || fake_worker_end(&node(id)->background)) {
    }
    assert_null(p->list);
    assert_null(p->spreads);
}

static void end_world(void)
{
    char command[80];

    for (uint32_t id = 1; id <= w->n; id++) {
        stop_node(id);
    }
    snprintf(command, sizeof command, "rm -r %s", root);
    assert_int_equal(system(command), 0);
    free(w->content);
    free(w);
}

static int setup(void **state)
{
    (void)state;
    make_world(3);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    end_world();
    return 0;
}

/* ======== helpers ============================================================= */

static bool has_whole(uint32_t id)
{
    char path[PARCEL_PATH_BYTES];
    uint8_t *got;
    bool same;
    FILE *f;

    if (size_at(id) != BYTES) {
        return false;
    }
    path_of(id, path);
    got = malloc(BYTES);
    f = fopen(path, "r");
    same = fread(got, 1, BYTES, f) == BYTES && memcmp(got, w->content, BYTES) == 0;
    fclose(f);
    free(got);
    return same;
}

static void on_done(void *data, int rc)
{
    unsigned have = 0;

    assert_ptr_equal(data, w);
    assert_int_equal(w->done++, 0);
    w->rc = rc;
    w->done_at = w->now;
    for (uint32_t id = 1; id <= w->n; id++) {
        have += w->synced[id] == BYTES && has_whole(id);
    }
    if (rc == FLO_OK && w->committed == 0) {
        assert_true(have > w->n / 2);
    }
}

/* A client of node 1 has written it. */
static void begin(void)
{
    struct record name = {
        .db = "app", .txid = TXID, .commit_id = COMMIT_ID, .parcel_bytes = BYTES};
    struct parcel file = {0};

    assert_int_equal(parcel_create(&file, node(1)->settings.dir, "app", COMMIT_ID), FLO_OK);
    assert_int_equal(parcel_write(&file, w->content, BYTES), FLO_OK);
    parcel_close(&file);
    parcels_note(node(1)->parcels, "app", TXID, COMMIT_ID);
    w->spread = replication_begin(node(1), &name, w, on_done);
    assert_non_null(w->spread);
}

/* A piece from node 1 comes to node 2. */
static void hand(const char *db, uint64_t at, uint64_t bytes, size_t n)
{
    struct wire_msg m = {.type = MSG_PARCEL, .request = 77};

    strcpy(m.parcel.db, db);
    m.parcel.txid = TXID;
    m.parcel.commit_id = COMMIT_ID;
    m.parcel.bytes = bytes;
    m.parcel.at = at;
    m.parcel.piece = (struct wire_blob){.data = w->content + (at < BYTES ? at : 0),
                                        .len = (uint32_t)n};
    parcels_handle(node(2)->parcels, 1, &m);
}

/* The same, and the answer's code. */
static int give(const char *db, uint64_t at, uint64_t bytes, size_t n)
{
    unsigned before = w->answers;

    hand(db, at, bytes, n);
    settle();
    assert_int_equal(w->answers, before + 1);
    assert_int_equal(w->answer.request, 77);
    return (int)w->answer.result.code;
}

static void give_all(void)
{
    for (size_t at = 0; at < BYTES; at += BYTES / 5) {
        assert_int_equal(give("app", at, BYTES, BYTES / 5), FLO_OK);
        assert_int_equal(w->answer.result.txid, at + BYTES / 5);
    }
    assert_true(has_whole(2));
}

/* Raft has committed something as TXID, and it is applied. */
static void decide_all(uint64_t commit_id)
{
    w->committed = commit_id;
    for (uint32_t id = 1; id <= w->n; id++) {
        w->db[id].fsm.txid = w->db[id].applied.txid = TXID;
    }
}

/* ======== tests: a majority ==================================================== */

/* Done as soon as a majority has it on its disks, and not with one less. */
static void test_majority(void **state)
{
    static const unsigned sizes[] = {1, 2, 3, 5};

    (void)state;
    for (unsigned i = 0; i < 4; i++) {
        for (unsigned missing = 0; missing <= 1 && missing < sizes[i]; missing++) {
            unsigned there = sizes[i] / 2 + 1 - missing;

            make_world(sizes[i]);
            for (uint32_t id = there + 1; id <= w->n; id++) {
                connect_nodes(1, id, false);
            }
            begin();
            run_until_done();
            assert_int_equal(w->rc, missing ? FLO_NOLEADER : FLO_OK);
            end_world();
        }
    }
}

static uint32_t the_fastest(void)
{
    while (size_at(2) < (off_t)BYTES / 2 && size_at(3) < (off_t)BYTES / 2) {
        step();
    }
    return size_at(2) > size_at(3) ? 2 : 3;
}

/* COMMIT waits for the fastest members. Once they are known, the others get a piece with each
 * tick, and the rest when it is over. */
static void test_the_fastest_first(void **state)
{
    uint32_t other;
    uint64_t known_at;
    unsigned before;

    (void)state;
    begin();
    other = the_fastest() == 2 ? 3 : 2;
    known_at = w->now;
    before = w->pieces[other];
    run_until_done();
    assert_int_equal(w->rc, FLO_OK);
    assert_in_range(w->pieces[other] - before, 0, UNDER_WAY / PIECE + (w->done_at - known_at) / 20);
    pass(1000);
    assert_true(has_whole(2) && has_whole(3));
}

/* One that was the fastest, and hangs, is not waited for long. */
static void test_the_fastest_hangs(void **state)
{
    uint64_t hung_at;

    (void)state;
    begin();
    w->hangs = the_fastest();
    hung_at = w->now;
    run_until_done();
    assert_int_equal(w->rc, FLO_OK);
    assert_in_range(w->done_at - hung_at, 0, 2000);
    w->hangs = 0;
}

/* What is written already is sent, but it is not done before all is. */
static void test_while_it_is_written(void **state)
{
    struct parcel file = {.txid = TXID, .commit_id = COMMIT_ID};

    (void)state;
    assert_int_equal(parcel_create(&file, node(1)->settings.dir, "app", COMMIT_ID), FLO_OK);
    assert_int_equal(parcel_write(&file, w->content, BYTES / 2), FLO_OK);
    parcels_note(node(1)->parcels, "app", TXID, COMMIT_ID);
    w->spread = replication_begin_early(node(1), "app", &file);
    assert_non_null(w->spread);
    pass(2000);
    assert_int_equal(w->done, 0);
    assert_true(size_at(2) > (off_t)BYTES / 4 && size_at(2) < (off_t)BYTES / 2);
    assert_int_equal(parcel_write(&file, w->content + BYTES / 2, BYTES - BYTES / 2), FLO_OK);
    replication_filled(w->spread, BYTES, w, on_done);
    run_until_done();
    assert_int_equal(w->rc, FLO_OK);
    parcel_close(&file);
}

/* One that does not vote gets it, but does not count. */
static void test_standby(void **state)
{
    (void)state;
    w->servers[2].role = RAFT_STANDBY;
    connect_nodes(1, 2, false);
    begin();
    run_until_done();
    assert_int_equal(w->rc, FLO_NOLEADER);
    assert_true(has_whole(3));
}

/* Who was away gets it later, though a majority was enough. */
static void test_the_others_get_it_too(void **state)
{
    (void)state;
    connect_nodes(1, 3, false);
    begin();
    run_until_done();
    assert_int_equal(w->rc, FLO_OK);
    assert_false(has_whole(3));
    connect_nodes(1, 3, true);
    pass(1000);
    assert_true(has_whole(3));
    assert_false(replication_is_reading(node(1), "app", COMMIT_ID));
}

/* While its files cannot be opened, a database is tried again: sooner, if anything. */
static void test_arrives_before_the_files_are_open(void **state)
{
    struct db *db = &w->db[2];

    (void)state;
    db->state = DB_IS_OPENING;
    db->retry_at = UINT64_MAX;
    begin();
    run_until_done();
    pass(1000);
    assert_true(has_whole(2));
    assert_in_range(db->retry_at, 1, w->now);
}

/* Nobody answers: that is known when nothing has moved for as long as a COMMIT may wait. */
static void test_no_answer(void **state)
{
    uint64_t begun = w->now;

    (void)state;
    connect_nodes(1, 2, false);
    connect_nodes(1, 3, false);
    begin();
    run_until_done();
    assert_int_equal(w->rc, FLO_NOLEADER);
    assert_in_range(w->done_at - begun, TIMEOUT_MS, TIMEOUT_MS + 100);
}

/* No room at the others: told at once, and for that reason. One of them does no harm. */
static void test_full(void **state)
{
    (void)state;
    for (unsigned full = 1; full <= 2; full++) {
        uint64_t begun = w->now;

        for (uint32_t id = 2; id <= 1 + full; id++) {
            node(id)->upkeep->disk_known = true;
            node(id)->upkeep->free_bytes = BYTES - 1;
        }
        begin();
        run_until_done();
        assert_int_equal(w->rc, full == 2 ? FLO_FULL : FLO_OK);
        assert_in_range(w->done_at - begun, 0, TIMEOUT_MS - 1);
        assert_int_equal(size_at(2), -1);
        end_world();
        make_world(3);
    }
}

/* Who cannot sync it does not have it. */
static void test_sync_fails(void **state)
{
    (void)state;
    w->sync_fails[2] = w->sync_fails[3] = true;
    begin();
    run_until_done();
    assert_int_equal(w->rc, FLO_IO);
}

/* The same if the disk has lost a part of it, says so once, and is well again. */
static void test_a_part_is_lost(void **state)
{
    (void)state;
    w->loses[2] = w->loses[3] = true;
    begin();
    run_until_done();
    assert_int_equal(w->rc, FLO_IO);
    assert_false(w->loses[2] || w->loses[3]);
}

/* Nor is that forgotten when the last piece came twice. */
static void test_sync_fails_once(void **state)
{
    (void)state;
    assert_int_equal(give("app", 0, BYTES, BYTES / 2), FLO_OK);
    w->sync_fails[2] = true;
    hand("app", BYTES / 2, BYTES, BYTES / 2);
    hand("app", BYTES / 2, BYTES, BYTES / 2);
    settle();
    assert_int_equal(w->answers, 3);
    assert_int_equal(w->answer.result.code, FLO_STALE);
    assert_int_equal(w->answer.result.txid, 0);
}

/* The sender cannot read it any more. */
static void test_unreadable(void **state)
{
    char path[PARCEL_PATH_BYTES];

    (void)state;
    path_of(1, path);
    begin();
    assert_int_equal(truncate(path, 1000), 0);
    run_until_done();
    assert_int_equal(w->rc, FLO_IO);
    assert_in_range(w->done_at, 50000, 50000 + TIMEOUT_MS - 1);
}

/* ======== tests: links and restarts ============================================= */

/* After a lost link it goes on where it was. */
static void test_resumes(void **state)
{
    uint64_t before;

    (void)state;
    connect_nodes(1, 3, false);
    begin();
    while (w->known < BYTES / 2) {
        step();
    }
    connect_nodes(1, 2, false);
    pass(200);
    connect_nodes(1, 2, true);
    before = w->sent;
    while (w->sent == before) {
        step();
    }
    assert_int_equal(w->sent_at, w->known);
    run_until_done();
    assert_int_equal(w->rc, FLO_OK);
}

/* However often it is lost: what is sent again is what was under way. */
static void test_lost_link(void **state)
{
    (void)state;
    connect_nodes(1, 3, false);
    begin();
    for (unsigned losses = 1; losses <= 5; losses++) {
        for (unsigned steps = (unsigned)rand() % 60; steps > 0; steps--) {
            step();
        }
        connect_nodes(1, 2, false);
        pass(40);
        connect_nodes(1, 2, true);
        assert_in_range(w->sent, 0, BYTES + losses * UNDER_WAY);
    }
    run_until_done();
    assert_int_equal(w->rc, FLO_OK);
    assert_in_range(w->sent, BYTES, BYTES + 5 * UNDER_WAY);
}

/* Only the answers are lost, also the one that it has all: it is asked again, and that is
 * enough. */
static void test_lost_answers(void **state)
{
    uint64_t lost_at;

    (void)state;
    connect_nodes(1, 3, false);
    begin();
    while (!has_whole(2) || w->synced[2] != BYTES) {
        step();
    }
    lost_at = w->now;
    if (w->done == 0) {
        connect_nodes(1, 2, false);
        connect_nodes(1, 2, true);
    }
    run_until_done();
    assert_int_equal(w->rc, FLO_OK);
    assert_in_range(w->done_at - lost_at, 0, 1000);
}

/* A receiver that was started anew gets it from the beginning, once. */
static void test_receiver_restarts(void **state)
{
    (void)state;
    connect_nodes(1, 3, false);
    begin();
    while (size_at(2) < (off_t)BYTES / 2) {
        step();
    }
    stop_node(2);
    assert_int_equal(parcels_start(node(2)), FLO_OK);
    connect_nodes(1, 2, true);
    run_until_done();
    assert_int_equal(w->rc, FLO_OK);
    assert_in_range(w->done_at, 50000, 50000 + TIMEOUT_MS);
    assert_in_range(w->sent, BYTES, 2 * BYTES + 2 * UNDER_WAY);
}

/* ======== tests: an end before its time ========================================== */

/* The client gives up: nobody keeps it, and done is not called. */
static void test_cancelled(void **state)
{
    (void)state;
    begin();
    while (size_at(2) <= 0 || size_at(3) <= 0) {
        step();
    }
    replication_cancel(w->spread);
    assert_int_equal(w->offs, 2);
    pass(1000);
    assert_int_equal(size_at(2), -1);
    assert_int_equal(size_at(3), -1);
    assert_int_equal(w->done, 0);
    assert_null(node(1)->parcels->spreads);
}

/* Nobody waits for it here any more, but it may be committed by another way. */
static void test_left(void **state)
{
    (void)state;
    begin();
    while (size_at(2) <= 0 || size_at(3) <= 0) {
        step();
    }
    replication_leave(w->spread);
    pass(1000);
    assert_int_equal(w->offs, 0);
    assert_true(size_at(2) > 0 && size_at(3) > 0);
    assert_int_equal(w->done, 0);
    assert_null(node(1)->parcels->spreads);
}

/* Node 1 stood still, and its client had another node bring the same transaction, packed in
 * another way. The leader is to tell what came of it, and not whoever does not need it now. */
static void test_brought_by_another(void **state)
{
    (void)state;
    connect_nodes(1, 3, false);
    assert_int_equal(give("app", 0, BYTES + 1000, 1000), FLO_OK);
    begin();
    pass(1000);
    assert_int_equal(w->done, 0);
    decide_all(COMMIT_ID);
    connect_nodes(1, 3, true);
    run_until_done();
    assert_int_equal(w->rc, FLO_OK);
}

/* Only who sends it may say that it is of no use: a client waits for the end. */
static void test_off_from_others(void **state)
{
    struct wire_msg m = {.type = MSG_PARCEL_OFF};

    (void)state;
    begin();
    strcpy(m.parcel_off.db, "app");
    parcels_handle(node(1)->parcels, 2, &m); /* no commit id: of none */
    m.parcel_off.commit_id = COMMIT_ID;
    parcels_handle(node(1)->parcels, 2, &m);
    run_until_done();
    assert_int_equal(w->rc, FLO_OK);
    assert_true(has_whole(1));
}

/* ======== tests: pieces that are wrong ============================================ */

/* What does not come next is not taken, and the sender is told what does. */
static void test_out_of_order(void **state)
{
    (void)state;
    assert_int_equal(give("app", 1000, BYTES, 1000), FLO_STALE); /* the first is missing */
    assert_int_equal(size_at(2), -1);
    assert_int_equal(give("app", 0, BYTES, 1000), FLO_OK);
    assert_int_equal(give("app", 2000, BYTES, 1000), FLO_STALE);
    assert_int_equal(w->answer.result.txid, 1000);
    assert_int_equal(give("app", 500, BYTES, 1000), FLO_STALE);
    assert_int_equal(size_at(2), 1000);
    give_all(); /* from the beginning */
}

/* Nothing is written beyond the end, below another name, or of no length. */
static void test_invalid(void **state)
{
    char command[100];

    (void)state;
    assert_int_equal(give("app", 0, 999, 1000), FLO_INVALID);
    assert_int_equal(give("app", 1000, 999, 1), FLO_INVALID);
    assert_int_equal(give("app", UINT64_MAX, BYTES, 1000), FLO_INVALID);
    assert_int_equal(give("app", 0, BYTES, 0), FLO_INVALID);
    assert_int_equal(give("../app", 0, BYTES, 1000), FLO_INVALID);
    assert_int_equal(give("", 0, BYTES, 1000), FLO_INVALID);
    snprintf(command, sizeof command, "test -z \"$(find %s/2 -type f)\"", root);
    assert_int_equal(system(command), 0);
    assert_int_equal(give("app", 0, BYTES, 1000), FLO_OK);
    assert_int_equal(give("app", 1000, BYTES + 1, 1000), FLO_INVALID); /* it has grown */
    assert_int_equal(size_at(2), 1000);
}

/* One that is whole stays so: raft's log may name it already. */
static void test_piece_of_a_whole_one(void **state)
{
    (void)state;
    give_all();
    assert_int_equal(give("app", 0, BYTES, 1000), FLO_STALE);
    assert_int_equal(w->answer.result.txid, BYTES);
    assert_int_equal(give("app", BYTES / 5, BYTES, 1000), FLO_STALE);
    assert_int_equal(give("app", BYTES, BYTES + 1000, 1000), FLO_INVALID);
    assert_true(has_whole(2));
}

/* ======== tests: what becomes of it =============================================== */

/* It is deleted when the replica has its pages on the disk, and not before. */
static void test_deleted_after_sync(void **state)
{
    (void)state;
    give_all();
    pass(1000);
    assert_true(has_whole(2));
    decide_all(COMMIT_ID);
    w->db[2].applied.txid = TXID - 1;
    pass(3000);
    assert_int_equal(w->replica_syncs, 0);
    assert_true(has_whole(2));
    w->db[2].applied.txid = TXID;
    w->replica_sync_rc = FLO_IO;
    pass(3000);
    assert_in_range(w->replica_syncs, 2, 4); /* it is tried again, but not all the time */
    assert_true(has_whole(2));
    w->replica_sync_rc = FLO_OK;
    pass(2000);
    assert_int_equal(size_at(2), -1);
    assert_int_equal(w->db[2].use.n_readers, 0);
    assert_null(node(2)->parcels->list);
}

/* The node stops while the replica is being synced. */
static void test_stopped_before_it_is_deleted(void **state)
{
    (void)state;
    give_all();
    decide_all(COMMIT_ID);
    while (w->db[2].use.n_readers == 0) {
        tick(20);
    }
    stop_node(2);
    assert_int_equal(w->db[2].use.n_readers, 0);
    assert_int_equal(size_at(2), -1);
    assert_int_equal(parcels_start(node(2)), FLO_OK);
}

/* Pieces still come to a member when the log has decided, and its replica has the transaction
 * from elsewhere: nothing is left of them. */
static void test_late_pieces(void **state)
{
    (void)state;
    begin();
    run_until_done();
    decide_all(COMMIT_ID);
    for (unsigned i = 0; i < 3000; i++) {
        step();
    }
    pass(1000);
    for (uint32_t id = 1; id <= 3; id++) {
        assert_null(node(id)->parcels->list);
        assert_int_equal(size_at(id), -1);
    }
}

/* And one that comes while the parcel is being deleted. */
static void test_piece_while_deleting(void **state)
{
    (void)state;
    give_all();
    decide_all(COMMIT_ID);
    tick(20);
    assert_non_null(node(2)->background.todo_head);
    w->db[2].applied.txid = TXID - 1; /* else it is refused for that */
    hand("app", 0, BYTES, 1000);
    assert_true(fake_worker_run(&node(2)->background) && fake_worker_end(&node(2)->background));
    settle();
    assert_int_equal(w->answer.result.code, FLO_STALE);
    assert_int_equal(size_at(2), -1);
}

/* What was committed is awaited, however long the others have been through with it; what
 * was not, or is in the replica, is not taken any more. */
static void test_pieces_of_no_use(void **state)
{
    (void)state;
    w->committed = COMMIT_ID;
    w->db[2].fsm.txid = TXID;
    assert_int_equal(give("app", 0, BYTES, 1000), FLO_OK);
    w->db[2].applied.txid = TXID;
    assert_int_equal(give("app", 1000, BYTES, 1000), FLO_BUSY);
    w->db[2].applied.txid = TXID - 1;
    w->committed = 5;
    assert_int_equal(give("app", 1000, BYTES, 1000), FLO_BUSY);
    pass(100);
    assert_int_equal(size_at(2), -1);
    assert_int_equal(give("app", 0, BYTES, 1000), FLO_BUSY);
    assert_int_equal(size_at(2), -1);
}

/* Nobody needs what belongs to a database that is gone. */
static void test_dropped(void **state)
{
    (void)state;
    connect_nodes(1, 3, false);
    begin();
    run_until_done();
    node(1)->dbs = NULL;
    pass(100);
    assert_null(node(1)->parcels->spreads);
    assert_int_equal(size_at(1), -1);
}

/* A node that is behind may not have seen the database's CREATE yet. */
static void test_unknown_database(void **state)
{
    (void)state;
    node(2)->dbs = NULL;
    w->commit_index = 5;
    give_all();
    pass(20000);
    assert_true(has_whole(2));
    node(2)->raft.last_applied = 5;
    pass(100);
    assert_int_equal(size_at(2), -1);
}

/* Once the log names it, its sender cannot call it off. It stays until a restart would know that it is committed. */
static void test_named(void **state)
{
    struct record name = {.db = "app", .txid = TXID, .commit_id = COMMIT_ID, .parcel_bytes = BYTES};
    struct parcels *p = node(2)->parcels;

    (void)state;
    assert_false(parcels_has(p, &name));
    give_all();
    assert_true(lineage_add(&node(2)->guard->lineage, 5, 1));
    assert_true(parcels_name(p, &name, (struct log_place){5, 1}));
    parcels_drop(p, "app", COMMIT_ID);
    node(2)->raft.last_applied = 5;
    decide_all(COMMIT_ID);
    w->db[2].applied = w->db[2].fsm;
    pass(2000);
    assert_true(parcels_has(p, &name) && has_whole(2));
    w->remembered = 5;
    pass(100);
    assert_int_equal(size_at(2), -1);
}

/* The leader counts itself for the record, so a majority without it is not enough. */
static void test_leader_is_needed(void **state)
{
    (void)state;
    node(1)->view.id = 3;
    connect_nodes(1, 3, false);
    begin();
    pass(2000);
    assert_true(has_whole(2) && w->done == 0);
    connect_nodes(1, 3, true);
    run_until_done();
    assert_true(w->rc == FLO_OK && has_whole(3));
}

/* Its sender is gone, and the log has not decided: an empty transaction takes its place; and
 * once that is committed, nobody needs the parcel. */
static void test_undecided(void **state)
{
    const struct record *r = &w->proposed;

    (void)state;
    give_all();
    node(2)->view.ready = true;
    pass(9000);
    assert_int_equal(w->proposals, 0); /* it may still come */
    pass(3000);
    assert_in_range(w->proposals, 1, 3);
    assert_true(r->txid == TXID && r->before == 0x55 && r->after == 0x55);
    assert_true(r->n_images == 0 && r->n_pages == 3 && r->parcel_bytes == 0);
    assert_true(r->commit_id != COMMIT_ID && r->commit_id != 0);
    assert_true(has_whole(2));
    decide_all(r->commit_id);
    pass(2000);
    assert_int_equal(size_at(2), -1);
    assert_int_equal(w->replica_syncs, 0); /* nothing of it is in the replica */
}

/* The same of one that was there when the node started; a part of one is deleted. */
static void test_found_at_the_start(void **state)
{
    char path[PARCEL_PATH_BYTES];

    (void)state;
    give_all();
    stop_node(2);
    assert_int_equal(parcels_start(node(2)), FLO_OK);
    node(2)->view.ready = true;
    pass(12000);
    assert_true(has_whole(2));
    assert_true(w->proposals > 0);
    stop_node(2);
    path_of(2, path);
    assert_int_equal(truncate(path, 50), 0);
    assert_int_equal(parcels_start(node(2)), FLO_OK);
    pass(100);
    assert_int_equal(size_at(2), -1);
}

int main(void)
{
    unsigned seed = test_seed();
    const struct CMUnitTest tests[] = {
#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
        cmocka_unit_test(test_majority),
        T(test_the_fastest_first),
        T(test_the_fastest_hangs),
        T(test_while_it_is_written),
        T(test_standby),
        T(test_the_others_get_it_too),
        T(test_arrives_before_the_files_are_open),
        T(test_no_answer),
        T(test_full),
        T(test_sync_fails),
        T(test_a_part_is_lost),
        T(test_sync_fails_once),
        T(test_unreadable),
        T(test_resumes),
        T(test_lost_link),
        T(test_lost_answers),
        T(test_receiver_restarts),
        T(test_cancelled),
        T(test_left),
        T(test_brought_by_another),
        T(test_off_from_others),
        T(test_out_of_order),
        T(test_invalid),
        T(test_piece_of_a_whole_one),
        T(test_deleted_after_sync),
        T(test_stopped_before_it_is_deleted),
        T(test_late_pieces),
        T(test_piece_while_deleting),
        T(test_pieces_of_no_use),
        T(test_dropped),
        T(test_unknown_database),
        T(test_named),
        T(test_leader_is_needed),
        T(test_undecided),
        T(test_found_at_the_start),
#undef T
    };
    int rc;

    srand(seed);
    rc = cmocka_run_group_tests(tests, NULL, NULL);
    printf("seed %u\n", seed);
    return rc;
}
