/* The guards around libraft.
 *
 * Two fixtures. The first is a fake: a struct raft that was never initialised
 * but for the fields the guard looks at, over a raft_io whose functions record
 * their calls and complete when the test says so. The second is the real
 * thing: three nodes in one process, their journals in temporary directories, our
 * transport on the loopback, one event loop.
 *
 * Fault model of the fake: any call can fail at once or later; callbacks come
 * in any order the test likes; the loop turns only when told to. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <arpa/inet.h>
#include <fcntl.h>
#include <malloc.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/raft/backend.h"
#include "daemon/raft/raft_guard_impl.h"
#include "daemon/transport/transport.h"

/* ======================= fixture: the fake ======================= */

#define SENT_MAX 128

static struct fake
{
    uv_loop_t loop;
    uv_idle_t alive; /* keeps the loop turning */
    struct raft raft;
    struct raft_io io;
    struct raft_guard guard;
    raft_io_tick_cb tick; /* the guard's, as io.start got them */
    raft_io_recv_cb recv;
    unsigned n_inner;   /* calls that reached the inner io */
    struct raft_message sent[SENT_MAX];
    struct raft_io_send *send_reqs[SENT_MAX];
    raft_io_send_cb send_cbs[SENT_MAX];
    unsigned n_sent;
    struct raft_io_append *append_req;
    raft_io_append_cb append_cb;
    struct raft_io_snapshot_put *put_req;
    raft_io_snapshot_put_cb put_cb;
    bool inner_closed;
    /* what reached raft's side */
    unsigned n_ticks, n_received, n_changed, n_before, n_contradicted;
    unsigned n_received_entries;
    raft_index received_prev, received_last;
    unsigned window; /* while raft had the last message */
    raft_index match; /* what raft says that any follower has acknowledged */
    unsigned heartbeat_in_tick;
    raft_time mark_in_tick;
    raft_time later; /* ms since the start */
    bool disrupts; /* the last message, if it is a RequestVote */
    enum raft_message_type received;
    char received_address[64];
    unsigned n_done;
    int last_status;
    bool closed_before_done;
    bool go_at_once;
} fake;

static int fake_start(struct raft_io *io, unsigned msecs, raft_io_tick_cb tick,
                      raft_io_recv_cb recv)
{
    (void)io;
    (void)msecs;
    fake.tick = tick;
    fake.recv = recv;
    return 0;
}

static int fake_send(struct raft_io *io, struct raft_io_send *req,
                     const struct raft_message *message, raft_io_send_cb cb)
{
    (void)io;
    assert_true(fake.n_sent < SENT_MAX);
    fake.sent[fake.n_sent] = *message;
    fake.send_reqs[fake.n_sent] = req;
    fake.send_cbs[fake.n_sent++] = cb;
    return 0;
}

static int fake_append(struct raft_io *io, struct raft_io_append *req,
                       const struct raft_entry entries[], unsigned n,
                       raft_io_append_cb cb)
{
    (void)io;
    (void)entries;
    (void)n;
    fake.n_inner++;
    fake.append_req = req;
    fake.append_cb = cb;
    return 0;
}

static int fake_put(struct raft_io *io, unsigned trailing,
                    struct raft_io_snapshot_put *req,
                    const struct raft_snapshot *snapshot,
                    raft_io_snapshot_put_cb cb)
{
    (void)io;
    (void)trailing;
    (void)snapshot;
    fake.n_inner++;
    fake.put_req = req;
    fake.put_cb = cb;
    return 0;
}

static void fake_close(struct raft_io *io, raft_io_close_cb cb)
{
    (void)io;
    (void)cb;
    fake.inner_closed = true;
}

static raft_time fake_time(struct raft_io *io)
{
    (void)io;
    return 100000 + fake.later;
}

static void raft_tick(struct raft_io *io)
{
    (void)io;
    fake.n_ticks++;
    fake.heartbeat_in_tick = fake.raft.heartbeat_timeout;
    fake.mark_in_tick = fake.raft.election_timer_start;
    if (fake.raft.state == RAFT_LEADER) {
        fake.raft.election_timer_start = 100000; /* as raft does */
    }
}

static void raft_recv(struct raft_io *io, struct raft_message *message)
{
    (void)io;
    fake.n_received++;
    fake.window = fake.raft.max_inflight_entries;
    fake.received = message->type;
    fake.disrupts = message->type == RAFT_REQUEST_VOTE &&
                    message->request_vote.disrupt_leader;
    snprintf(fake.received_address, sizeof fake.received_address, "%s",
             message->server_address);
    if (message->type == RAFT_APPEND_ENTRIES) {
        fake.n_received_entries = message->append_entries.n_entries;
        fake.received_prev = message->append_entries.prev_log_index;
    }
    if (message->type == RAFT_APPEND_ENTRIES_RESULT) {
        fake.received_last = message->append_entries_result.last_log_index;
    }
    if (message->type == RAFT_INSTALL_SNAPSHOT) {
        raft_configuration_close(&message->install_snapshot.conf);
        raft_free(message->install_snapshot.data.base);
    }
}

static void on_changed(void *data)
{
    (void)data;
    fake.n_changed++;
}

static void on_before_snapshot(void *data)
{
    (void)data;
    fake.n_before++;
    if (fake.go_at_once) {
        raft_guard_snapshot_go(&fake.guard);
    }
}

static void on_idle(uv_idle_t *idle)
{
    (void)idle;
}

static int fake_setup(void **state)
{
    struct raft_guard_hooks hooks = {.changed = on_changed,
                                     .before_snapshot = on_before_snapshot};
    struct raft_io *io = &fake.io;

    (void)state;
    memset(&fake, 0, sizeof fake);
    uv_loop_init(&fake.loop);
    uv_idle_init(&fake.loop, &fake.alive);
    uv_idle_start(&fake.alive, on_idle);
    io->version = 1;
    io->start = fake_start;
    io->send = fake_send;
    io->append = fake_append;
    io->snapshot_put = fake_put;
    io->close = fake_close;
    io->time = fake_time;
    fake.raft.legacy.requests[0] = fake.raft.legacy.requests;
    fake.raft.legacy.requests[1] = fake.raft.legacy.requests;
    fake.raft.state = RAFT_FOLLOWER;
    fake.raft.id = 1;
    fake.raft.heartbeat_timeout = 50;
    fake.raft.election_timeout = 500;
    raft_configuration_init(&fake.raft.configuration);
    raft_configuration_add(&fake.raft.configuration, 1, "a:1", RAFT_VOTER);
    raft_configuration_add(&fake.raft.configuration, 2, "b:1", RAFT_VOTER);
    assert_int_equal(raft_guard_init(&fake.guard, &fake.loop, &fake.raft, io,
                                     50, &hooks),
                     0);
    io->start(io, 50, raft_tick, raft_recv);
    return 0;
}

static int fake_teardown(void **state)
{
    (void)state;
    raft_guard_close(&fake.guard);
    raft_guard_close(&fake.guard); /* idempotent */
    raft_configuration_close(&fake.raft.configuration);
    uv_close((uv_handle_t *)&fake.alive, NULL);
    uv_run(&fake.loop, UV_RUN_DEFAULT);
    return uv_loop_close(&fake.loop);
}

/* ---------------------------- helpers ---------------------------- */

static void turn(void)
{
    uv_run(&fake.loop, UV_RUN_NOWAIT);
}

static void on_done(int status)
{
    fake.n_done++;
    fake.last_status = status;
    fake.closed_before_done = fake.inner_closed;
}

static void send_done(struct raft_io_send *req, int status)
{
    (void)req;
    on_done(status);
}

static void append_done(struct raft_io_append *req, int status)
{
    (void)req;
    on_done(status);
}

static struct raft_io_snapshot_put put_req;
static struct raft_snapshot put_snapshot;

static void put_done(struct raft_io_snapshot_put *req, int status)
{
    (void)req;
    on_done(status);
}

static struct raft_message append_message(raft_index commit, size_t bytes,
                                          struct raft_entry *entry)
{
    struct raft_message m;

    memset(&m, 0, sizeof m);
    memset(entry, 0, sizeof *entry);
    entry->buf.len = bytes;
    m.type = RAFT_APPEND_ENTRIES;
    m.server_id = 2;
    m.server_address = "b:1";
    m.append_entries.entries = entry;
    m.append_entries.n_entries = 1;
    m.append_entries.prev_log_index = commit;
    m.append_entries.leader_commit = commit;
    return m;
}

static struct raft_message install_message(raft_index index, raft_term term)
{
    struct raft_message m;

    memset(&m, 0, sizeof m);
    m.type = RAFT_INSTALL_SNAPSHOT;
    m.server_id = 2;
    m.install_snapshot.last_index = index;
    m.install_snapshot.last_term = term;
    raft_configuration_init(&m.install_snapshot.conf);
    raft_configuration_add(&m.install_snapshot.conf, 1, "a:1", RAFT_VOTER);
    m.install_snapshot.data.base = raft_malloc(8);
    m.install_snapshot.data.len = 8;
    return m;
}

/* Receive one from an address that does not outlive the call. */
static void receive_install(raft_index index)
{
    char address[16];
    struct raft_message m = install_message(index, 1);

    snprintf(address, sizeof address, "b:%llu", index);
    m.server_address = address;
    fake.recv(&fake.io, &m);
    memset(address, 'x', sizeof address - 1);
}

static void contact(raft_id id)
{
    struct raft_message m;

    memset(&m, 0, sizeof m);
    m.type = RAFT_APPEND_ENTRIES_RESULT;
    m.server_id = id;
    m.server_address = "b:1";
    fake.recv(&fake.io, &m);
}

/* ---------------------------- tests: G18 ---------------------------- */

static void on_contradicted(void *data)
{
    (void)data;
    fake.n_contradicted++;
}

/* Entries 11 to 30 are in the log, of term 5, and committed up to 20. Those before were of term 3,
 * as is known from the manifest, but for the first five. */
static void have_a_log(void)
{
    static struct raft_trail trail = {.size = 2, .back = 1, .offset = 10};

    trail.records = realloc(trail.records, 2 * sizeof *trail.records);
    trail.records[0].index = 30;
    trail.records[0].term = 5;
    fake.raft.trail = trail;
    fake.raft.commit_index = 20;
    fake.raft.current_term = 8;
    assert_true(lineage_add(&fake.guard.lineage, 5, 0));
    assert_true(lineage_add(&fake.guard.lineage, 10, 3));
    fake.guard.hooks.contradicted = on_contradicted;
}

/* Raft is not told of what contradicts committed entries; all else is raft's business. */
static void leaders_of_another_history_are_not_heard(void **state)
{
    static const struct
    {
        raft_index prev;
        raft_term prev_term, next_term, of;
        bool heard;
    } cases[] = {
        {0, 0, 3, 8, true},   {4, 9, 9, 8, true},   {7, 3, 3, 8, true},   {7, 4, 4, 8, false},
        {10, 3, 5, 8, true},  {10, 3, 7, 8, false}, {20, 5, 7, 8, true},  {20, 7, 7, 8, false},
        {19, 5, 7, 9, false}, {25, 7, 7, 8, true},  {31, 8, 8, 8, true},  {20, 7, 7, 6, true},
    };
    struct raft_entry entry;

    (void)state;
    have_a_log();
    for (unsigned i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct raft_message m = append_message(cases[i].prev, 8, &entry);
        unsigned received = fake.n_received, contradicted = fake.n_contradicted;
        struct raft_entry *owned = raft_malloc(sizeof *owned);

        entry.term = cases[i].next_term;
        entry.batch = raft_malloc(8);
        *owned = entry;
        m.append_entries.entries = owned; /* who drops it frees it */
        m.append_entries.prev_log_term = cases[i].prev_term;
        m.append_entries.term = cases[i].of;
        fake.recv(&fake.io, &m);
        assert_int_equal(fake.n_received - received, cases[i].heard);
        assert_int_equal(fake.n_contradicted - contradicted, !cases[i].heard);
        if (cases[i].heard) {
            raft_free(entry.batch);
            raft_free(owned);
        }
    }
}

static void snapshots_of_another_history_are_not_installed(void **state)
{
    struct raft_message m = install_message(15, 7);

    (void)state;
    have_a_log();
    m.server_address = "b:1";
    m.install_snapshot.term = 8;
    fake.recv(&fake.io, &m);
    assert_int_equal(fake.n_received, 0);
    assert_int_equal(fake.n_contradicted, 1);
}

/* Of a log that has had more terms than are kept, the newest are known. */
static void the_newest_terms_are_known(void **state)
{
    struct lineage l = {0};
    const struct raft r = {0};

    (void)state;
    for (unsigned i = 1; i <= 2 * LINEAGE_MAX; i++) {
        assert_true(lineage_add(&l, 10 * i, i));
        assert_false(lineage_add(&l, 10 * i, i + 1));
        assert_true(lineage_add(&l, 10 * i + 1, i));
    }
    assert_int_equal(l.n, LINEAGE_MAX);
    assert_int_equal(lineage_term(&l, &r, 20 * LINEAGE_MAX + 2), 0);
    for (unsigned i = 1; i <= 2 * LINEAGE_MAX; i++) {
        uint64_t known = i > LINEAGE_MAX + 1 ? i : 0;
        assert_int_equal(lineage_term(&l, &r, 10 * i), known);
        assert_int_equal(lineage_term(&l, &r, 10 * i + 1), known);
    }
}

/* ---------------------------- tests: G1 ---------------------------- */

static bool admit_only_b1(void *data, raft_id id, const char *accepted,
                          const char **label)
{
    (void)data;
    (void)id;
    *label = "b";
    return strcmp(accepted, "b:1") == 0;
}

/* Who was removed, or replaced, since its connection was accepted, is not heard;
 * raft is told a label for all others. */
static void messages_of_strangers_are_dropped(void **state)
{
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES_RESULT,
                             .server_id = 2,
                             .server_address = "b:2"};

    (void)state;
    fake.guard.hooks.admit = admit_only_b1;
    fake.recv(&fake.io, &m);
    assert_int_equal(fake.n_received, 0);
    receive_install(5); /* freed with what it owns: the sanitizer would tell */
    assert_int_equal(fake.n_received, 0);
    contact(2);
    assert_int_equal(fake.n_received, 1);
    assert_string_equal(fake.received_address, "b");
}

/* Entries of these types ('d'ata, 'c'hange) in one message: how many does raft
 * get? */
static unsigned receive_append(const char *types)
{
    struct raft_entry entries[8] = {0};
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
                             .server_id = 2,
                             .server_address = "b:1"};

    m.append_entries.entries = entries;
    m.append_entries.n_entries = (unsigned)strlen(types);
    for (unsigned i = 0; types[i] != '\0'; i++) {
        entries[i].type = types[i] == 'c' ? RAFT_CHANGE : RAFT_COMMAND;
    }
    fake.recv(&fake.io, &m);
    return fake.n_received_entries;
}

/* G13: a change of the configuration is the first entry that raft gets. */
static void append_is_cut_before_a_change(void **state)
{
    (void)state;
    assert_int_equal(receive_append(""), 0);
    assert_int_equal(receive_append("ddd"), 3);
    assert_int_equal(receive_append("cdd"), 3);
    assert_int_equal(receive_append("dcd"), 1);
    assert_int_equal(receive_append("ddcdc"), 2);
    assert_int_equal(receive_append("cdcd"), 2);
}

/* InstallSnapshot waits while a local snapshot is taken; the newest one is
 * delivered when that has ended, with an address that is still good. */
static void install_waits_for_local_snapshot(void **state)
{
    (void)state;
    fake.io.snapshot_put(&fake.io, 10, &put_req, &put_snapshot, put_done);
    assert_true(raft_guard_taking_snapshot(&fake.guard));
    receive_install(100);
    receive_install(200);
    contact(2); /* other messages pass */
    turn();
    assert_int_equal(fake.n_received, 1);
    raft_guard_snapshot_go(&fake.guard);
    turn();
    assert_int_equal(fake.n_received, 1);
    fake.put_cb(fake.put_req, 0);
    assert_int_equal(fake.n_done, 1);
    assert_int_equal(fake.n_received, 1); /* not from within raft's callback */
    turn();
    assert_int_equal(fake.n_received, 2);
    assert_int_equal(fake.received, RAFT_INSTALL_SNAPSHOT);
    assert_string_equal(fake.received_address, "b:200");
}

/* Otherwise it passes; but raft, busy installing one, would ignore and leak
 * another: ASAN sees it. */
static void install_passes_otherwise(void **state)
{
    (void)state;
    receive_install(100);
    assert_int_equal(fake.n_received, 1);
    fake.raft.snapshot.installing = true;
    receive_install(200);
    turn();
    assert_int_equal(fake.n_received, 1);
}

/* A follower that is given a snapshot gets no announcements until it accepts
 * something: raft would answer each rejection with another snapshot. */
static void installing_peer_is_spared_announcements(void **state)
{
    struct raft_message m = install_message(9, 1);
    static struct raft_io_send req;

    (void)state;
    fake.raft.state = RAFT_LEADER;
    contact(2);
    m.server_address = "b:1";
    fake.io.send(&fake.io, &req, &m, send_done);
    fake.raft.commit_index = 5;
    turn();
    assert_int_equal(fake.n_ticks, 0);
    contact(2); /* accepted */
    fake.raft.commit_index = 6;
    turn();
    assert_int_equal(fake.n_ticks, 1);
    fake.send_cbs[0](fake.send_reqs[0], 0);
    raft_configuration_close(&m.install_snapshot.conf);
    raft_free(m.install_snapshot.data.base);
}

/* G21: raft rejects a stale message by its previous index, and 0 would mean success. */
static void stale_messages_acknowledge_nothing(void **state)
{
    (void)state;
    fake.raft.current_term = 9;
    receive_install(100);
    assert_int_equal(fake.received, RAFT_APPEND_ENTRIES);
    assert_int_not_equal(fake.received_prev, 0);
}

/* In place of libraft's, whose record of the followers is private. */
int raft_match_index(const struct raft *r, raft_id id, raft_index *index)
{
    (void)id;
    *index = r == &fake.raft ? fake.match : 0;
    return 0;
}

/* G26: raft hears no acknowledgement below an earlier one, and rejections as they are. */
static void acknowledgements_never_go_back(void **state)
{
    struct raft_message answer = {.type = RAFT_APPEND_ENTRIES_RESULT, .server_id = 2, .server_address = "b:1"};

    (void)state;
    fake.match = 7;
    answer.append_entries_result.rejected = 7;
    fake.recv(&fake.io, &answer);
    assert_int_equal(fake.received_last, 0);
    answer.append_entries_result.rejected = 0;
    fake.recv(&fake.io, &answer);
    assert_int_equal(fake.received_last, 7);
}

/* A held message dies with the guard; ASAN sees a leak. */
static void install_held_at_close(void **state)
{
    (void)state;
    fake.io.snapshot_put(&fake.io, 10, &put_req, &put_snapshot, put_done);
    receive_install(100);
    fake.raft.legacy.closing = true;
    fake.io.close(&fake.io, NULL);
    turn();
    assert_int_equal(fake.n_received, 0);
}

static struct raft_io_append append_req;

static void cancelled_append_at_close(void **state)
{
    (void)state;
    fake.io.append(&fake.io, &append_req, NULL, 0, append_done);
    fake.raft.legacy.closing = true;
    fake.io.close(&fake.io, NULL);
    fake.append_cb(fake.append_req, RAFT_CANCELED);
    assert_int_equal(fake.last_status, RAFT_CANCELED);
}

/* ---------------------- tests: the snapshot gate ---------------------- */

static void local_snapshot_waits_for_go(void **state)
{
    (void)state;
    fake.io.snapshot_put(&fake.io, 10, &put_req, &put_snapshot, put_done);
    assert_int_equal(fake.n_before, 1);
    assert_int_equal(fake.n_inner, 0);
    raft_guard_snapshot_go(&fake.guard);
    raft_guard_snapshot_go(&fake.guard); /* no-op */
    assert_int_equal(fake.n_inner, 1);
    fake.put_cb(fake.put_req, 0);
    assert_int_equal(fake.last_status, 0);
    assert_false(raft_guard_taking_snapshot(&fake.guard));
}

static void go_from_within_the_hook(void **state)
{
    (void)state;
    fake.go_at_once = true;
    fake.io.snapshot_put(&fake.io, 10, &put_req, &put_snapshot, put_done);
    assert_int_equal(fake.n_inner, 1);
    fake.put_cb(fake.put_req, 0);
}

static void installed_snapshot_does_not_wait(void **state)
{
    (void)state;
    fake.io.snapshot_put(&fake.io, 0, &put_req, &put_snapshot, put_done);
    assert_int_equal(fake.n_before, 0);
    assert_int_equal(fake.n_inner, 1);
    assert_false(raft_guard_taking_snapshot(&fake.guard));
    fake.put_cb(fake.put_req, 0);
}

/* A waiting put is cancelled before the inner io closes; a late go is a no-op. */
static void close_cancels_waiting_snapshot(void **state)
{
    (void)state;
    fake.io.snapshot_put(&fake.io, 10, &put_req, &put_snapshot, put_done);
    fake.raft.legacy.closing = true;
    fake.io.close(&fake.io, NULL);
    assert_int_equal(fake.n_done, 1);
    assert_int_equal(fake.last_status, RAFT_CANCELED);
    assert_false(fake.closed_before_done);
    assert_true(fake.inner_closed);
    raft_guard_snapshot_go(&fake.guard);
    assert_int_equal(fake.n_inner, 0);
}

/* One that finishes while closing is reported as cancelled: raft would leak an
 * installed one. */
static void snapshot_finished_while_closing(void **state)
{
    (void)state;
    fake.io.snapshot_put(&fake.io, 0, &put_req, &put_snapshot, put_done);
    fake.raft.legacy.closing = true;
    fake.io.close(&fake.io, NULL);
    fake.put_cb(fake.put_req, 0);
    assert_int_equal(fake.last_status, RAFT_CANCELED);
}

/* ---------------------------- tests: G5 ---------------------------- */

/* A peer that does not read costs at most the bound plus one message; what is
 * dropped is released exactly once, and it goes on when there is room. */
static void slow_peer_is_bounded(void **state)
{
    static struct raft_io_send reqs[64];
    struct raft_entry entry;
    struct raft_message m = append_message(1, 1 << 20, &entry);
    unsigned i;

    (void)state;
    for (i = 0; i < 64; i++) {
        m.append_entries.prev_log_index = i;
        assert_int_equal(fake.io.send(&fake.io, &reqs[i], &m, send_done), 0);
    }
    assert_int_equal(fake.n_sent, 16);
    assert_int_equal(fake.n_done, 48);
    assert_int_equal(fake.last_status, RAFT_NOCONNECTION);
    m.server_id = 3; /* others are not concerned */
    fake.io.send(&fake.io, &reqs[0], &m, send_done);
    assert_int_equal(fake.n_sent, 17);
    for (i = 0; i < 17; i++) {
        fake.send_cbs[i](fake.send_reqs[i], 0);
    }
    assert_int_equal(fake.n_done, 65);
    m.server_id = 2;
    m.append_entries.prev_log_index = 64;
    fake.io.send(&fake.io, &reqs[0], &m, send_done);
    assert_int_equal(fake.n_sent, 18);
    fake.send_cbs[17](fake.send_reqs[17], RAFT_NOCONNECTION);
}

/* Sends the message, and ends that with this status. Returns how many entries were handed on. */
static unsigned entries_sent(const struct raft_message *m, int status)
{
    static struct raft_io_send req;
    unsigned i = fake.n_sent;

    assert_int_equal(fake.io.send(&fake.io, &req, m, send_done), 0);
    assert_int_equal(fake.n_sent, i + 1);
    fake.send_cbs[i](fake.send_reqs[i], status);
    return fake.sent[i].append_entries.n_entries;
}

/* Entries on their way to a follower are sent again only after a rejection or a broken stream.
 * test_inflight.c has the details. */
static void entries_under_way_are_not_repeated(void **state)
{
    struct raft_message rejection = {.type = RAFT_APPEND_ENTRIES_RESULT,
                                     .server_id = 2,
                                     .server_address = "b:1"};
    struct raft_entry entry;
    struct raft_message m = append_message(5, 8, &entry);

    (void)state;
    rejection.append_entries_result.rejected = 5;
    assert_int_equal(entries_sent(&m, 0), 1);
    fake.later = 3600000;
    assert_int_equal(entries_sent(&m, 0), 0);
    fake.recv(&fake.io, &rejection);
    assert_int_equal(entries_sent(&m, 0), 1);
    assert_int_equal(entries_sent(&m, RAFT_NOCONNECTION), 0);
    assert_int_equal(entries_sent(&m, 0), 1);
    m.server_id = 3;
    assert_int_equal(entries_sent(&m, 0), 1);
}

/* A follower that acknowledges small entries gets many at once. One that is silent does not. */
static void window_follows_the_size_of_entries(void **state)
{
    static const struct { size_t bytes; unsigned least, most; } cases[] = {
        {200, 2048, 2048}, {40000, 90, 110}, {1 << 20, 32, 32}};
    struct raft_message answer = {.type = RAFT_APPEND_ENTRIES_RESULT, .server_id = 2, .server_address = "b:1"};

    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        struct raft_entry entry;
        struct raft_message m = append_message(1, cases[i].bytes, &entry);

        m.append_entries.prev_log_index = i;
        assert_int_equal(entries_sent(&m, 0), 1);
        fake.recv(&fake.io, &answer);
        assert_in_range(fake.window, cases[i].least, cases[i].most);
        assert_int_equal(fake.raft.max_inflight_entries, 32);
    }
}

/* ---------------------------- tests: G8 ---------------------------- */

/* Every tick of a leader is a heartbeat; a follower's is left alone. */
static void leader_tick_is_a_heartbeat(void **state)
{
    (void)state;
    fake.tick(&fake.io);
    assert_int_equal(fake.heartbeat_in_tick, 50);
    fake.raft.state = RAFT_LEADER;
    fake.tick(&fake.io);
    assert_int_equal(fake.heartbeat_in_tick, 0);
    assert_int_equal(fake.raft.heartbeat_timeout, 50);
    assert_int_equal(fake.n_changed, 2);
}

/* A commit is announced before the loop sleeps, once, and only to leaders'
 * followers that are there and were not told by an entry. The announcement
 * leaves the mark since when followers must have answered. */
static void commit_is_announced_once(void **state)
{
    static struct raft_io_send req;
    struct raft_entry entry;
    struct raft_message m = append_message(5, 8, &entry);

    (void)state;
    fake.raft.state = RAFT_LEADER;
    fake.raft.election_timer_start = 99990;
    fake.raft.commit_index = 4;
    turn();
    assert_int_equal(fake.n_ticks, 0); /* nobody is there */
    contact(2);
    fake.raft.commit_index = 5;
    turn();
    turn();
    assert_int_equal(fake.n_ticks, 1);
    assert_int_equal(fake.heartbeat_in_tick, 0);
    assert_int_equal(fake.mark_in_tick, 100000 - 375);
    assert_int_equal(fake.raft.election_timer_start, 99990);

    fake.io.send(&fake.io, &req, &m, send_done); /* tells it 5 */
    raft_guard_announce(&fake.guard);
    turn();
    assert_int_equal(fake.n_ticks, 1);
    fake.raft.commit_index = 6;
    turn();
    assert_int_equal(fake.n_ticks, 2);
    raft_guard_announce(&fake.guard); /* it was not told by our fake */
    assert_int_equal(fake.n_ticks, 2);
    turn();
    assert_int_equal(fake.n_ticks, 3);
    fake.send_cbs[0](fake.send_reqs[0], 0);
}

/* It goes along with an entry that is about to follow; if none does, a moment later alone. */
static void commit_waits_for_an_entry(void **state)
{
    uint64_t start = uv_hrtime(), at;
    unsigned before;

    (void)state;
    fake.raft.state = RAFT_LEADER;
    contact(2);
    do { /* until a turn takes less than the clock's next millisecond */
        fake.raft.commit_index++;
        before = fake.n_ticks;
        uv_update_time(&fake.loop);
        at = uv_now(&fake.loop);
        raft_guard_entry_follows(&fake.guard);
        turn();
    } while (uv_now(&fake.loop) != at);
    assert_int_equal(fake.n_ticks, before);
    while (fake.n_ticks == before) {
        turn();
        assert_true(uv_hrtime() - start < 10 * 1000000000ull);
    }
    fake.raft.commit_index++;
    raft_guard_entry_follows(&fake.guard);
    raft_guard_announce(&fake.guard); /* somebody else waits for it */
    turn();
    assert_int_equal(fake.n_ticks, before + 2);
}

/* Somebody stands for election: is the leader that is known here in the way? */
static bool candidate_is_heard(void)
{
    struct raft_message m;

    memset(&m, 0, sizeof m);
    m.type = RAFT_REQUEST_VOTE;
    m.server_id = 3;
    m.server_address = "c:1";
    fake.recv(&fake.io, &m);
    return fake.disrupts;
}

static bool stands_after(raft_time ms)
{
    fake.raft.election_timer_start = 99000;
    fake.later = ms;
    fake.tick(&fake.io);
    return fake.mark_in_tick == 0;
}

/* G15: the connection with the leader was closed, and nothing comes from it any more:
 * nobody waits for an election timeout. One that is heard of is not given up, but for
 * what it had sent before. */
static void who_lost_its_leader_stands_at_once(void **state)
{
    (void)state;
    fake.raft.current_term = 2;
    fake.raft.follower_state.current_leader.id = 2;
    raft_guard_lost(&fake.guard, 3, 0);
    assert_false(candidate_is_heard());
    assert_false(stands_after(1000));
    for (unsigned turn = 0; turn < 2; turn++) {
        fake.later = 0;
        raft_guard_lost(&fake.guard, 2, turn);
        contact(2);
        assert_true(candidate_is_heard());
        assert_false(stands_after(99 + 100 * turn));
        assert_true(stands_after(100 + 100 * turn));
    }
    fake.later = 0;
    raft_guard_lost(&fake.guard, 2, 0);
    fake.later = 50;
    contact(2);
    assert_false(candidate_is_heard());
    assert_false(stands_after(1000));
}

static bool pre_vote_counts_after(raft_time ms)
{
    struct raft_message ask = {.type = RAFT_REQUEST_VOTE, .request_vote.pre_vote = true};
    struct raft_message answer = {.type = RAFT_REQUEST_VOTE_RESULT,
                                  .request_vote_result = {.pre_vote = true, .vote_granted = true}};

    guard_open_pre_vote(&fake.guard, &ask);
    answer.request_vote_result.term = ask.request_vote.term;
    fake.later += ms;
    guard_date_term(&fake.guard, &answer);
    assert_int_equal(answer.request_vote_result.term, fake.raft.current_term);
    return answer.request_vote_result.vote_granted;
}

/* G20 */
static void old_pre_votes_do_not_count(void **state)
{
    (void)state;
    assert_true(pre_vote_counts_after(fake.raft.election_timeout));
    assert_false(pre_vote_counts_after(fake.raft.election_timeout + 1));
}

static void last_contact(void **state)
{
    uint64_t before = uv_hrtime();

    (void)state;
    assert_int_equal(raft_guard_last_contact(&fake.guard, 2), 0);
    contact(2);
    assert_true(raft_guard_last_contact(&fake.guard, 2) >= before);
    assert_int_equal(raft_guard_last_contact(&fake.guard, 3), 0);
    assert_int_equal(raft_guard_last_contact(&fake.guard, 0), 0);
}

/* ======================= fixture: three nodes ======================= */

#define NODES 3
#define LIMIT_MS 30000
#define APPLIED_MAX 4096

/* Long enough that no pause of this process and no slow disk moves the leader
 * where a test does not want it. Nobody waits for it: see elect(). */
#define ELECTION_MS 3000

struct node
{
    uint32_t id;
    char dir[64];
    char address[32];
    struct transport transport;
    struct backend backend;
    struct raft_fsm fsm;
    struct raft raft;
    struct raft_guard guard;
    bool up;
    /* The state machine: a sum that depends on the order of the entries. */
    uint64_t applied, sum;
    uint64_t applied_ns[APPLIED_MAX]; /* when entry n was applied */
    unsigned n_restored, n_snapshots;
    bool hold_snapshots, snapshot_waits;
};

static uv_loop_t loop;
static uv_timer_t ticker; /* the loop turns at least this often */
static struct node nodes[NODES];
static char base[] = "/tmp/test_raft_guard.XXXXXX";
static unsigned heartbeat_ms, threshold, trailing;
static uint64_t n_proposed;

static int fsm_apply(struct raft_fsm *fsm, const struct raft_buffer *buf,
                     void **result)
{
    struct node *n = fsm->data;
    uint64_t value;

    memcpy(&value, buf->base, sizeof value);
    n->sum = n->sum * 31 + value;
    n->applied++;
    if (value < APPLIED_MAX) {
        n->applied_ns[value] = uv_hrtime();
    }
    *result = NULL;
    return 0;
}

static int fsm_snapshot(struct raft_fsm *fsm, struct raft_buffer *bufs[],
                        unsigned *n_bufs)
{
    struct node *n = fsm->data;
    uint64_t *content;

    if (raft_last_applied(&n->raft) != raft_commit_index(&n->raft)) {
        return RAFT_BUSY;
    }
    *bufs = raft_malloc(sizeof **bufs);
    content = raft_malloc(16);
    content[0] = n->applied;
    content[1] = n->sum;
    (*bufs)[0].base = content;
    (*bufs)[0].len = 16;
    *n_bufs = 1;
    n->n_snapshots++;
    return 0;
}

static int fsm_restore(struct raft_fsm *fsm, struct raft_buffer *buf)
{
    struct node *n = fsm->data;
    const uint64_t *content = buf->base;

    assert_int_equal(buf->len, 16);
    n->applied = content[0];
    n->sum = content[1];
    n->n_restored++;
    raft_free(buf->base);
    return 0;
}

static const char *address_of(void *data, uint32_t id, unsigned attempt)
{
    (void)data;
    (void)attempt;
    return nodes[id - 1].address;
}

static int allow_all(void *data, uint32_t id, uint64_t identity)
{
    (void)data;
    return identity == id * 1000u ? FLO_OK : FLO_IDENTITY;
}

static void no_peers(void *data, uint32_t id, struct channel *channel,
                     uint16_t version)
{
    (void)data;
    (void)id;
    (void)version;
    channel_close(channel, NULL);
}

static void node_before_snapshot(void *data)
{
    struct node *n = data;

    n->snapshot_waits = n->hold_snapshots;
    if (!n->hold_snapshots) {
        raft_guard_snapshot_go(&n->guard);
    }
}

static void node_before_waiting(void *data)
{
    struct node *n = data;

    streams_flush(&n->backend.streams);
    store_write(&n->backend.store);
}

static void node_start(struct node *n)
{
    struct transport_hooks th = {
        .data = n, .check_identity = allow_all, .peer_accepted = no_peers,
        .address_of = address_of};
    struct raft_guard_hooks gh = {.data = n,
                                  .before_snapshot = node_before_snapshot,
                                  .before_waiting = node_before_waiting};
    struct raft_configuration conf;

    n->applied = n->sum = 0;
    n->n_restored = n->n_snapshots = 0;
    n->fsm.version = 1;
    n->fsm.data = n;
    n->fsm.apply = fsm_apply;
    n->fsm.snapshot = fsm_snapshot;
    n->fsm.restore = fsm_restore;
    assert_int_equal(transport_init(&n->transport, &loop, n->id, "test",
                                    n->id * 1000u, n->address, n->address,
                                    &th),
                     FLO_OK);
    assert_int_equal(transport_bind(&n->transport), FLO_OK);
    raft_configuration_init(&conf);
    for (int i = 0; i < NODES; i++) {
        raft_configuration_add(&conf, nodes[i].id, nodes[i].address, RAFT_VOTER);
    }
    assert_int_equal(backend_open(&n->backend, &loop, n->dir, &n->transport, &conf, NULL),
                     FLO_OK);
    raft_configuration_close(&conf);
    assert_int_equal(raft_guard_init(&n->guard, &loop, &n->raft, &n->backend.io,
                                     heartbeat_ms, &gh),
                     FLO_OK);
    assert_int_equal(
        raft_init(&n->raft, &n->backend.io, &n->fsm, n->id, n->address), 0);
    raft_guard_configure(&n->guard, ELECTION_MS);
    raft_set_snapshot_threshold(&n->raft, threshold);
    raft_set_snapshot_trailing(&n->raft, trailing);
    assert_int_equal(raft_start(&n->raft), 0);
    n->up = true;
}

static void on_tick(uv_timer_t *timer)
{
    (void)timer;
}

static void on_node_closed(struct raft *raft)
{
    struct node *n = (struct node *)((char *)raft - offsetof(struct node, raft));

    raft_guard_close(&n->guard);
    n->up = false;
}

/* ---------------------------- helpers ---------------------------- */

/* Turn the loop until the condition holds; a wait that takes longer than the
 * limit fails the test. */
static void wait_until(bool (*holds)(void *), void *arg)
{
    uint64_t start = uv_hrtime();

    while (!holds(arg)) {
        uv_run(&loop, UV_RUN_ONCE);
        if (uv_hrtime() - start > LIMIT_MS * 1000000ull) {
            fail_msg("waited longer than %d ms", LIMIT_MS);
        }
    }
}

static bool node_is_down(void *arg)
{
    return !((struct node *)arg)->up;
}

static void node_stop(struct node *n)
{
    raft_close(&n->raft, on_node_closed);
    wait_until(node_is_down, n);
}

static struct node *leader(void)
{
    struct node *best = NULL;
    int i;

    for (i = 0; i < NODES; i++) {
        struct node *n = &nodes[i];
        if (n->up && raft_state(&n->raft) == RAFT_LEADER &&
            (best == NULL || raft_current_term(&n->raft) >
                                 raft_current_term(&best->raft))) {
            best = n;
        }
    }
    return best;
}

static bool has_leader(void *arg)
{
    (void)arg;
    return leader() != NULL;
}

static struct node *wait_for_leader(void)
{
    wait_until(has_leader, NULL);
    return leader();
}

/* The first election, or that after a restart of all, without the wait: who has
 * the longest log finds with its next tick that the time is over. */
static struct node *elect(void)
{
    struct node *best = NULL;
    int i;

    for (i = 0; i < NODES; i++) {
        struct node *n = &nodes[i];
        if (n->up && (best == NULL || raft_last_index(&n->raft) >
                                          raft_last_index(&best->raft))) {
            best = n;
        }
    }
    best->raft.election_timer_start = 0;
    return wait_for_leader();
}

static void set_election_timeout(unsigned ms)
{
    int i;

    for (i = 0; i < NODES; i++) {
        if (nodes[i].up) {
            raft_set_election_timeout(&nodes[i].raft, ms);
        }
    }
}

/* All nodes that are up have applied everything that was proposed. */
static bool all_applied(void *arg)
{
    int i;

    (void)arg;
    for (i = 0; i < NODES; i++) {
        if (nodes[i].up && nodes[i].applied < n_proposed) {
            return false;
        }
    }
    return true;
}

static void assert_same_state(void)
{
    int i;

    for (i = 1; i < NODES; i++) {
        assert_int_equal(nodes[i].applied, nodes[0].applied);
        assert_int_equal(nodes[i].sum, nodes[0].sum);
    }
}

struct proposal
{
    struct raft_guard_apply req;
    int rc; /* -1: no callback yet */
    unsigned n_cb;
    uint64_t at_ns, done_ns;
};

static void on_applied(struct raft_guard_apply *req, int rc)
{
    struct proposal *p = req->data;

    p->rc = rc;
    p->n_cb++;
    p->done_ns = uv_hrtime();
}

static void *make_entry(size_t n, uint64_t value)
{
    char *entry = calloc(1, n);

    memcpy(entry, &value, sizeof value);
    return entry;
}

static int propose(struct node *n, struct proposal *p)
{
    int rc;

    memset(p, 0, sizeof *p);
    p->req.data = p;
    p->rc = -1;
    p->at_ns = uv_hrtime();
    rc = raft_guard_apply(&n->guard, &p->req, make_entry(64, n_proposed), 64,
                          on_applied);
    if (rc == FLO_OK) {
        n_proposed++;
    }
    return rc;
}

static bool is_answered(void *arg)
{
    return ((struct proposal *)arg)->rc != -1;
}

/* One after the other, each waiting for its commit. */
static void propose_many(struct node *n, unsigned count)
{
    struct proposal p;

    while (count-- > 0) {
        assert_int_equal(propose(n, &p), FLO_OK);
        wait_until(is_answered, &p);
        assert_int_equal(p.rc, FLO_OK);
    }
}

static void start_cluster(unsigned heartbeat)
{
    int i;

    heartbeat_ms = heartbeat;
    for (i = 0; i < NODES; i++) {
        node_start(&nodes[i]);
    }
}

static int cluster_setup(void **state)
{
    static unsigned round;
    int i;

    (void)state;
    if (round++ == 0 && mkdtemp(base) == NULL) {
        return 1;
    }
    memset(nodes, 0, sizeof nodes);
    n_proposed = 0;
    threshold = 1024;
    trailing = 1024;
    uv_loop_init(&loop);
    uv_timer_init(&loop, &ticker);
    uv_timer_start(&ticker, on_tick, 5, 5);
    for (i = 0; i < NODES; i++) {
        struct node *n = &nodes[i];
        n->id = (uint32_t)i + 1;
        snprintf(n->dir, sizeof n->dir, "%s/%u-%u", base, round, n->id);
        /* An address of this process's own: no port of it is anybody else's. */
        snprintf(n->address, sizeof n->address, "127.%d.%d.%d:%u", 128 + (getpid() >> 16),
                 getpid() >> 8 & 255, getpid() & 255, 9000 + 10 * round + n->id);
        if (mkdir(n->dir, 0700) != 0) {
            return 1;
        }
    }
    return 0;
}

static int cluster_teardown(void **state)
{
    int i;

    (void)state;
    for (i = 0; i < NODES; i++) {
        if (nodes[i].up) {
            node_stop(&nodes[i]);
        }
    }
    uv_close((uv_handle_t *)&ticker, NULL);
    uv_run(&loop, UV_RUN_DEFAULT);
    return uv_loop_close(&loop);
}

/* ---------------------------- tests ---------------------------- */

static void elect_and_apply(void **state)
{
    static struct proposal many[200];
    struct node *l;
    int i;

    (void)state;
    start_cluster(50);
    l = elect();
    propose_many(l, 100);
    for (i = 0; i < 200; i++) {
        assert_int_equal(propose(l, &many[i]), FLO_OK);
    }
    for (i = 0; i < 200; i++) {
        wait_until(is_answered, &many[i]);
        assert_int_equal(many[i].rc, FLO_OK);
    }
    wait_until(all_applied, NULL);
    assert_int_equal(nodes[0].applied, 300);
    assert_same_state();
    for (i = 0; i < NODES; i++) {
        if (&nodes[i] != l) {
            assert_int_not_equal(
                raft_guard_last_contact(&l->guard, nodes[i].id), 0);
        }
    }
}

/* The window is bounded, and refused entries are freed in every case. */
static void window_and_refusals(void **state)
{
    static struct proposal many[GUARD_WINDOW_COUNT + 1];
    struct node *l;
    struct proposal p;
    int i;

    (void)state;
    start_cluster(50);
    assert_int_equal(propose(&nodes[0], &p), FLO_NOTLEADER);
    l = elect();
    for (i = 0; i < NODES; i++) {
        if (&nodes[i] != l) {
            assert_int_equal(propose(&nodes[i], &p), FLO_NOTLEADER);
        }
    }
    for (i = 0; i < GUARD_WINDOW_COUNT; i++) {
        assert_int_equal(propose(l, &many[i]), FLO_OK);
    }
    assert_int_equal(propose(l, &many[i]), FLO_BUSY);
    for (i = 0; i < GUARD_WINDOW_COUNT; i++) {
        wait_until(is_answered, &many[i]);
        assert_int_equal(many[i].rc, FLO_OK);
    }
    assert_int_equal(l->guard.apply_count, 0);
    assert_int_equal(l->guard.apply_bytes, 0);
    assert_int_equal(propose(l, &p), FLO_OK);
    wait_until(is_answered, &p);
    assert_int_equal(raft_guard_apply(&l->guard, &p.req,
                                      malloc(GUARD_WINDOW_BYTES + 8),
                                      GUARD_WINDOW_BYTES + 8, on_applied),
                     FLO_BUSY);
}

#define SLOW_NS 200000000u

static bool ms_passed(void *arg)
{
    return uv_hrtime() >= *(uint64_t *)arg;
}

static uint64_t slowest_apply(uint64_t n)
{
    uint64_t slowest = 0;
    int i;

    for (i = 0; i < NODES; i++) {
        if (nodes[i].applied_ns[n] > slowest) {
            slowest = nodes[i].applied_ns[n];
        }
    }
    return slowest;
}

/* With a heartbeat of 500 ms, isolated entries commit and are applied on every
 * node long before the next heartbeat: followers are told at once, and none of
 * them falls back to probing. Two at a time, so that the second announcement
 * comes before the first is answered.
 *
 * A disk or this process may stop for a while in a few rounds; without the
 * guard it is a third of them, or more, that wait for the heartbeat. */
static void announce_beats_the_heartbeat(void **state)
{
    struct node *l;
    struct proposal a, b;
    uint64_t until;
    unsigned i, slow = 0;

    (void)state;
    start_cluster(500);
    l = elect();
    propose_many(l, 1);
    for (i = 0; i < 40; i++) {
        until = uv_hrtime() + (1 + i * 7 % 130) * 1000000ull;
        wait_until(ms_passed, &until);
        assert_int_equal(propose(l, &a), FLO_OK);
        wait_until(is_answered, &a);
        assert_int_equal(propose(l, &b), FLO_OK);
        wait_until(is_answered, &b);
        wait_until(all_applied, NULL);
        slow += b.done_ns - a.at_ns >= SLOW_NS ||
                slowest_apply(n_proposed - 1) - b.at_ns >= SLOW_NS;
    }
    print_message("%u slow rounds of %u\n", slow, i);
    assert_true(slow <= 5);
    assert_true(leader() == l);
}

/* Closing the leader ends what it has under way as unknown, refuses more, and
 * another node takes over with everything that was committed. */
static void leader_closes(void **state)
{
    struct proposal pending, late;
    struct node *l;
    struct node *next;
    uint64_t committed;

    (void)state;
    start_cluster(50);
    l = elect();
    propose_many(l, 20);
    committed = n_proposed;
    assert_int_equal(propose(l, &pending), FLO_OK);
    raft_close(&l->raft, on_node_closed);
    assert_int_equal(pending.rc, FLO_UNKNOWN);
    assert_int_equal(propose(l, &late), FLO_SHUTDOWN);
    wait_until(node_is_down, l);
    n_proposed = committed;
    set_election_timeout(300); /* for this election alone */
    next = wait_for_leader();
    set_election_timeout(ELECTION_MS);
    assert_ptr_not_equal(next, l);
    propose_many(next, 20);
    wait_until(all_applied, NULL);
    assert_true(next->applied >= 40);
}

/* A follower that was away for longer than the log is kept gets a snapshot and
 * ends up with the same state; so does everybody after a restart of all. */
static void lagging_follower_gets_a_snapshot(void **state)
{
    struct node *l;
    struct node *away;
    int i;

    (void)state;
    threshold = 20;
    trailing = 5;
    start_cluster(50);
    l = elect();
    away = &nodes[l->id % NODES];
    propose_many(l, 10);
    node_stop(away);
    while (l->n_snapshots <= 3) {
        propose_many(l, 50);
        assert_true(n_proposed < APPLIED_MAX);
    }
    node_start(away);
    wait_until(all_applied, NULL);
    assert_true(away->n_restored > 0);
    assert_same_state();
    propose_many(wait_for_leader(), 50);
    wait_until(all_applied, NULL);
    for (i = 0; i < NODES; i++) {
        if (&nodes[i] != away) {
            node_stop(&nodes[i]);
        }
    }
    node_stop(away);
    for (i = 0; i < NODES; i++) {
        node_start(&nodes[i]);
    }
    propose_many(elect(), 5);
    wait_until(all_applied, NULL);
    assert_int_equal(nodes[0].applied, n_proposed);
    assert_same_state();
}

/* One is due every so many entries, but not before the last one is written. */
static void propose_until_snapshot_waits(struct node *n)
{
    while (!n->snapshot_waits) {
        propose_many(n, 1);
        assert_true(n_proposed < APPLIED_MAX);
    }
}

/* Commits go on while a snapshot waits for the replica, and a node that is
 * closed then closes cleanly. */
static void close_while_snapshot_waits(void **state)
{
    struct node *l;

    (void)state;
    threshold = 20;
    trailing = 5;
    start_cluster(50);
    l = elect();
    l->hold_snapshots = true;
    propose_until_snapshot_waits(l);
    propose_many(l, 40);
    assert_true(raft_guard_taking_snapshot(&l->guard));
    raft_guard_snapshot_go(&l->guard);
    l->snapshot_waits = false;
    propose_until_snapshot_waits(l);
    node_stop(l);
}

/* The rest of the process: transports may close with streams open on both
 * sides, in any order. */
static void restart_all(void **state)
{
    int round, i;

    (void)state;
    start_cluster(50);
    for (round = 0; round < 3; round++) {
        propose_many(elect(), 10);
        for (i = 0; i < NODES; i++) {
            raft_close(&nodes[(i + round) % NODES].raft, on_node_closed);
        }
        for (i = 0; i < NODES; i++) {
            wait_until(node_is_down, &nodes[i]);
        }
        for (i = 0; i < NODES; i++) {
            node_start(&nodes[i]);
        }
    }
    n_proposed = 30;
    propose_many(elect(), 1);
    wait_until(all_applied, NULL);
    assert_int_equal(nodes[0].applied, 31);
    assert_same_state();
}

static int remove_base(void **state)
{
    char command[64];

    (void)state;
    snprintf(command, sizeof command, "rm -rf %s", base);
    return system(command);
}

int main(void)
{
#define FAKE(f) cmocka_unit_test_setup_teardown(f, fake_setup, fake_teardown)
#define REAL(f) \
    cmocka_unit_test_setup_teardown(f, cluster_setup, cluster_teardown)
    const struct CMUnitTest tests[] = {
        FAKE(messages_of_strangers_are_dropped),
        FAKE(append_is_cut_before_a_change),
        FAKE(leaders_of_another_history_are_not_heard),
        FAKE(snapshots_of_another_history_are_not_installed),
        FAKE(the_newest_terms_are_known),
        FAKE(install_waits_for_local_snapshot),
        FAKE(install_passes_otherwise),
        FAKE(install_held_at_close),
        FAKE(stale_messages_acknowledge_nothing),
        FAKE(acknowledgements_never_go_back),
        FAKE(installing_peer_is_spared_announcements),
        FAKE(cancelled_append_at_close),
        FAKE(local_snapshot_waits_for_go),
        FAKE(go_from_within_the_hook),
        FAKE(installed_snapshot_does_not_wait),
        FAKE(close_cancels_waiting_snapshot),
        FAKE(snapshot_finished_while_closing),
        FAKE(slow_peer_is_bounded),
        FAKE(entries_under_way_are_not_repeated),
        FAKE(window_follows_the_size_of_entries),
        FAKE(leader_tick_is_a_heartbeat),
        FAKE(who_lost_its_leader_stands_at_once),
        FAKE(commit_is_announced_once),
        FAKE(commit_waits_for_an_entry),
        FAKE(old_pre_votes_do_not_count),
        FAKE(last_contact),
        REAL(elect_and_apply),
        REAL(window_and_refusals),
        REAL(announce_beats_the_heartbeat),
        REAL(leader_closes),
        REAL(lagging_follower_gets_a_snapshot),
        REAL(close_while_snapshot_waits),
        REAL(restart_all),
    };
    return cmocka_run_group_tests(tests, NULL, remove_base);
}
