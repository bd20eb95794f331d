/* The client side of guest links (ext/guest/leader_link.h) against a node that lies.
 *
 * THE FAKE NODE is a process with a listening socket. Of each connection it
 * reads the hello and sends what the test wrote into shared memory: an answer,
 * then a greeting, then one piece of bytes after each message that comes, as
 * long as there are pieces; then it hangs up, or only reads. It counts the
 * messages by type. Where it is silent or hangs up is up to the pieces. A test
 * may have it be two nodes, of which one leads and the other one says so.
 *
 * The last test sends damaged bytes; it prints its seed, TEST_SEED=n
 * replays. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <arpa/inet.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/wire/handshake.h"
#include "lib/wire/pages.h"
#include "ext/guest/leader_link.h"
#include "tests/unit/kind.h"
#include "tests/unit/seed.h"

#define SELF 1
#define NODE 2
#define SILENT 4 /* accepts, and says nothing: a stopped process */
#define LEADER 5 /* the fake node under another number and address */
#define IDENTITY UINT64_C(0x1122)
#define PIECES 4
#define PIECE_MAX (64u << 10)
#define TYPES 256
/* For what is answered: the fake node may be slow to get its turn. Only a test
 * of silence has a short time, and that must pass. */
#define PATIENCE_MS 10000

/* ---------------------------- fixture ---------------------------- */

struct fake
{
    uint8_t answer[ANSWER_BYTES];
    size_t answer_n;
    uint8_t piece[PIECES][PIECE_MAX]; /* 0: the greeting */
    size_t piece_n[PIECES];
    unsigned n_pieces;
    bool hang_up;
    bool redirects; /* NODE does not lead: LEADER does */
    struct hello hello; /* what came */
    atomic_int count[TYPES];
    atomic_int connections;
};

static struct fake *fake;
static pid_t pid;
static char dir[] = "/tmp/flo-guest-XXXXXX";
static char address[32], leader_address[32], silent_address[32];
static int silent_fd;
static struct leader_link g;

static void put(int fd, const uint8_t *bytes, size_t n)
{
    (void)!send(fd, bytes, n, MSG_NOSIGNAL);
}

static void serve_one(int fd)
{
    uint8_t hello[HELLO_BYTES];
    static uint8_t in[WIRE_BODY_MAX + WIRE_HEADER];
    size_t len = 0;
    unsigned next = 1;
    ssize_t got;

    if (recv(fd, hello, sizeof hello, MSG_WAITALL) != sizeof hello) {
        return;
    }
    handshake_decode_hello(hello, &fake->hello);
    put(fd, fake->answer, fake->answer_n);
    if (fake->redirects && fake->hello.to == NODE) {
        put(fd, fake->piece[PIECES - 1], fake->piece_n[PIECES - 1]);
        return;
    }
    put(fd, fake->piece[0], fake->piece_n[0]);
    while ((got = recv(fd, in + len, sizeof in - len, 0)) > 0) {
        struct wire_msg m;
        size_t used;
        len += (size_t)got;
        while (wire_decode(in, len, &m, &used) == FLO_OK && used > 0) {
            fake->count[m.type]++;
            len -= used;
            memmove(in, in + used, len);
            if (next < fake->n_pieces && m.type != MSG_HOLDER) {
                put(fd, fake->piece[next], fake->piece_n[next]);
                next++;
            }
            if (next >= fake->n_pieces && fake->hang_up) {
                return;
            }
        }
    }
}

static void serve(int listener)
{
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    for (;;) {
        int fd = accept(listener, NULL, NULL);
        fake->connections++;
        serve_one(fd);
        close(fd);
    }
}

static int listen_somewhere(unsigned *port)
{
    struct sockaddr_in a = {.sin_family = AF_INET};
    socklen_t n = sizeof a;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    a.sin_addr.s_addr = htonl(INADDR_ANY); /* all of 127.0.0.0/8 */
    assert_int_equal(bind(fd, (struct sockaddr *)&a, n), 0);
    assert_int_equal(listen(fd, 16), 0);
    getsockname(fd, (struct sockaddr *)&a, &n);
    *port = ntohs(a.sin_port);
    return fd;
}

/* Who the directory knows; with others: SILENT and LEADER, too. */
static void write_peers_at(bool others, const char *leader)
{
    char peers[512];
    size_t at;

    at = (size_t)snprintf(peers, sizeof peers,
                          "1 %016x 2 0 127.0.0.1:1\n2 %016x 3 0 %s\n"
                          "3 0000000000000009 4 1 127.0.0.1:1\n",
                          77, (unsigned)IDENTITY, address);
    if (others) {
        snprintf(peers + at, sizeof peers - at,
                 "%d 0000000000000004 5 0 %s\n%d %016x 6 0 %s\n", SILENT,
                 silent_address, LEADER, (unsigned)IDENTITY, leader);
    }
    assert_int_equal(dirfile_write(dir, PEERS_FILE, peers), FLO_OK);
}

static void write_peers(bool others)
{
    write_peers_at(others, leader_address);
}

static int group_setup(void **state)
{
    const struct identity_file self = {
        .cluster = "test", .node = SELF, .identity = 77, .joined = true};
    char text[IDENTITY_FILE_BYTES];
    unsigned port;
    int listener;

    (void)state;
    fake = mmap(NULL, sizeof *fake, PROT_READ | PROT_WRITE,
                MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    assert_true(fake != MAP_FAILED);
    listener = listen_somewhere(&port);
    snprintf(address, sizeof address, "127.0.0.1:%u", port);
    snprintf(leader_address, sizeof leader_address, "127.0.0.2:%u", port);
    silent_fd = listen_somewhere(&port);
    snprintf(silent_address, sizeof silent_address, "127.0.0.3:%u", port);
    pid = fork();
    if (pid == 0) {
        serve(listener);
    }
    close(listener);
    assert_non_null(mkdtemp(dir));
    identity_print(&self, text);
    assert_int_equal(dirfile_write(dir, IDENTITY_FILE, text), FLO_OK);
    write_peers(false);
    return 0;
}

static int group_teardown(void **state)
{
    char command[64];

    (void)state;
    kill(pid, SIGKILL);
    waitpid(pid, NULL, 0);
    close(silent_fd);
    munmap(fake, sizeof *fake);
    snprintf(command, sizeof command, "rm -r %s", dir);
    return system(command);
}

/* ---------------------------- helpers ---------------------------- */

static void say(unsigned piece, const struct wire_msg *m)
{
    struct buf b;

    buf_init(&b, PIECE_MAX);
    assert_int_equal(wire_encode(&b, m), FLO_OK);
    assert_true(fake->piece_n[piece] + b.len <= PIECE_MAX);
    memcpy(fake->piece[piece] + fake->piece_n[piece], b.data, b.len);
    fake->piece_n[piece] += b.len;
    fake->n_pieces = piece + 1 > fake->n_pieces ? piece + 1 : fake->n_pieces;
    buf_close(&b);
}

static void say_bytes(unsigned piece, const void *bytes, size_t n)
{
    memcpy(fake->piece[piece], bytes, n);
    fake->piece_n[piece] = n;
    fake->n_pieces = piece + 1;
}

static void say_result(unsigned piece, uint64_t request, int code,
                       const char *text)
{
    struct wire_msg m = {.type = MSG_RESULT, .request = request};

    m.result.code = (uint32_t)code;
    m.result.txid = code != FLO_NOTLEADER                 ? 7
                    : strcmp(text, address) == 0          ? NODE
                    : strcmp(text, leader_address) == 0   ? LEADER
                                                          : 9;
    snprintf(m.result.text, sizeof m.result.text, "%s", text);
    say(piece, &m);
}

static void say_grant(unsigned piece, uint64_t request)
{
    struct wire_msg m = {.type = MSG_PEER_GRANT, .request = request};

    m.peer_grant.term = 3;
    m.peer_grant.grant = 4;
    m.peer_grant.txid = 5;
    m.peer_grant.checksum = 6;
    say(piece, &m);
}

static void say_welcome(uint32_t node, const char *cluster)
{
    struct wire_msg m = {.type = MSG_WELCOME};

    m.welcome.node_id = node;
    snprintf(m.welcome.cluster, sizeof m.welcome.cluster, "%s", cluster);
    fake->piece_n[0] = 0;
    say(0, &m);
}

static void answer_with(uint16_t version, int code, uint64_t identity)
{
    const struct answer a = {
        .version = version, .code = (uint16_t)code, .identity = identity};

    handshake_encode_answer(&a, fake->answer);
    fake->answer_n = ANSWER_BYTES;
}

static void open_guest(void)
{
    leader_link_init(&g, dir);
    assert_int_equal(g.connect_ms, GUEST_CONNECT_MS);
    g.connect_ms = PATIENCE_MS;
    g.grace_ms = PATIENCE_MS;
}

/* A node that leads, and says nothing to requests yet. */
static int setup(void **state)
{
    (void)state;
    memset(fake->piece_n, 0, sizeof fake->piece_n);
    memset(fake->count, 0, sizeof fake->count);
    fake->n_pieces = 0;
    fake->hang_up = false;
    fake->redirects = false;
    answer_with(HANDSHAKE_VERSION, FLO_OK, IDENTITY);
    say_welcome(NODE, "test");
    open_guest();
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    leader_link_close(&g);
    return 0;
}

static int connect_now(void)
{
    return leader_link_connect(&g, uptime_ms());
}

static int ignore_entry(void *arg, struct wire_blob record)
{
    ++*(int *)arg;
    (void)record;
    return FLO_OK;
}

static int refuse_entry(void *arg, struct wire_blob record)
{
    (void)arg;
    (void)record;
    return FLO_MISMATCH;
}

static int lock(uint32_t timeout_ms, link_entry_cb *cb,
                struct leader_grant *grant)
{
    int n = 0;

    return leader_link_lock(&g, "app", timeout_ms, 1, uptime_ms() + timeout_ms, cb,
                            &n, grant);
}

/* How many the silent node was asked by since the last look. */
static int asked_in_vain(void)
{
    struct pollfd p = {.fd = silent_fd, .events = POLLIN};
    int n = 0;

    for (; poll(&p, 1, 0) > 0; n++) {
        close(accept(silent_fd, NULL, NULL));
    }
    return n;
}

/* Wait for the fake to have taken so many connections, 5 s at most: one that
 * the client has given up may still wait for it. */
static int connections_after(int n)
{
    for (int i = 0; i < 500 && fake->connections < n; i++) {
        sleep_ms(10);
    }
    return fake->connections;
}

/* Wait for the fake to have counted so many: false after 5 s. */
static bool comes(enum wire_type type, int n)
{
    for (int i = 0; i < 500 && fake->count[type] < n; i++) {
        sleep_ms(10);
    }
    return fake->count[type] == n;
}

static struct buf record_of(const char *text)
{
    struct buf b;

    buf_init(&b, 64);
    buf_append(&b, text, strlen(text));
    return b;
}

static int propose(size_t n, int patience_ms)
{
    const struct leader_grant grant = {.term = 3, .grant = 4};
    struct buf records[3] = {record_of("one"), record_of("two"),
                             record_of("three")};
    uint64_t txid = 0;
    int rc = leader_link_propose(&g, &grant, records, n, uptime_ms() + patience_ms,
                                 &txid);

    for (int i = 0; i < 3; i++) {
        buf_close(&records[i]);
    }
    assert_true(rc != FLO_OK || txid == 7);
    return rc;
}

/* ----------------------------- tests ----------------------------- */

/* The hello is that of the directory's node; only live members are known. */
static void says_who_it_is(void **state)
{
    (void)state;
    assert_int_equal(connect_now(), FLO_OK);
    assert_int_equal(fake->hello.kind, HANDSHAKE_GUEST);
    assert_int_equal(fake->hello.sender, SELF);
    assert_int_equal(fake->hello.to, NODE);
    assert_int_equal(fake->hello.identity, 77);
    assert_true(fake->hello.cluster == handshake_cluster("test"));
    assert_int_equal(g.n_members, 2);
    assert_int_equal(g.leader, NODE);
}

/* An open link stays; one that the node has closed is noticed before it is
 * used. */
static void notices_a_closed_link(void **state)
{
    int before = fake->connections;
    int reached = 0;
    uint64_t txid;

    (void)state;
    say_result(1, 1, FLO_OK, "");
    fake->hang_up = true;
    assert_int_equal(connect_now(), FLO_OK);
    assert_int_equal(connect_now(), FLO_OK);
    assert_int_equal(fake->connections, before + 1);
    assert_int_equal(leader_link_read(&g, "app", 1, uptime_ms() + PATIENCE_MS,
                                      ignore_entry, &reached, &txid),
                     FLO_OK);
    assert_int_equal(txid, 7);
    frames_wait(g.frames.fd, POLLIN, uptime_ms() + PATIENCE_MS);
    assert_int_equal(connect_now(), FLO_OK);
    assert_int_equal(fake->connections, before + 2);
}

struct lie
{
    const char *name;
    void (*tell)(void);
    int rc;
};

/* Says less than is waited for. */
static void fall_silent(void)
{
    g.connect_ms = GUEST_CONNECT_MS;
    g.grace_ms = GUEST_GRACE_MS;
}

static void tell_nothing(void)
{
    fall_silent();
    fake->answer_n = 0;
    fake->piece_n[0] = 0;
}

static void tell_half_an_answer(void)
{
    fall_silent();
    fake->answer_n = 7;
    fake->piece_n[0] = 0;
}

static void tell_garbage(void)
{
    memset(fake->answer, 'x', sizeof fake->answer);
}

static void tell_other_identity(void)
{
    answer_with(HANDSHAKE_VERSION, FLO_OK, IDENTITY + 1);
}

static void tell_refusal(void)
{
    answer_with(HANDSHAKE_VERSION, FLO_IDENTITY, IDENTITY);
}

static void tell_version(void)
{
    answer_with(HANDSHAKE_VERSION + 1, FLO_OK, IDENTITY);
}

static void tell_busy(void)
{
    answer_with(HANDSHAKE_VERSION, FLO_BUSY, IDENTITY);
}

static void tell_other_node(void)
{
    say_welcome(NODE + 1, "test");
}

static void tell_other_cluster(void)
{
    say_welcome(NODE, "other");
}

static void tell_no_greeting(void)
{
    fall_silent();
    fake->piece_n[0] = 0;
}

static void tell_half_a_greeting(void)
{
    fall_silent();
    fake->piece_n[0] -= 1;
}

static void tell_ok(void)
{
    fake->piece_n[0] = 0;
    say_result(0, 0, FLO_OK, "");
}

static void tell_itself(void)
{
    fake->piece_n[0] = 0;
    say_result(0, 0, FLO_NOTLEADER, address);
}

static void tell_stranger(void)
{
    fake->piece_n[0] = 0;
    say_result(0, 0, FLO_NOTLEADER, "127.0.0.8:1");
}

/* Whatever a node answers instead, it is not taken for the leader, each member
 * is asked once, and only silence costs time, which GUEST_CONNECT_MS ends. */
static void lies_at_the_door(void **state)
{
    static const struct lie lies[] = {
        {"nothing", tell_nothing, FLO_NOLEADER},
        {"half an answer", tell_half_an_answer, FLO_NOLEADER},
        {"garbage", tell_garbage, FLO_NOLEADER},
        {"other identity", tell_other_identity, FLO_NOLEADER},
        {"refusal", tell_refusal, FLO_IDENTITY},
        {"version", tell_version, FLO_VERSION},
        {"busy", tell_busy, FLO_NOLEADER},
        {"other node", tell_other_node, FLO_NOLEADER},
        {"other cluster", tell_other_cluster, FLO_NOLEADER},
        {"no greeting", tell_no_greeting, FLO_NOLEADER},
        {"half a greeting", tell_half_a_greeting, FLO_NOLEADER},
        {"ok", tell_ok, FLO_NOLEADER},
        {"itself", tell_itself, FLO_NOLEADER},
        {"stranger", tell_stranger, FLO_NOLEADER},
    };

    for (size_t i = 0; i < sizeof lies / sizeof lies[0]; i++) {
        int64_t started, took;
        int before, asked, rc;

        setup(state);
        lies[i].tell();
        before = fake->connections;
        started = uptime_ms();
        rc = connect_now();
        took = uptime_ms() - started;
        asked = connections_after(before + 1) - before;
        if (rc != lies[i].rc || took >= PATIENCE_MS || asked != 1 ||
            g.frames.fd >= 0) {
            fail_msg("%s: rc %d, %d connections, %d ms", lies[i].name, rc,
                     asked, (int)took);
        }
        leader_link_close(&g);
    }
    setup(state);
}

/* Until the deadline it goes on asking. */
static void waits_for_a_leader_in_time(void **state)
{
    int64_t started = uptime_ms();

    (void)state;
    tell_busy();
    assert_int_equal(leader_link_connect(&g, started + 300), FLO_NOLEADER);
    assert_in_range(uptime_ms() - started, 300, PATIENCE_MS - 1);
}

/* Who does not lead but knows the leader is believed: it is asked next, and a
 * node that hangs is not waited for on the way. */
static void goes_where_it_is_sent(void **state)
{
    int before = fake->connections;

    (void)state;
    asked_in_vain();
    write_peers(true);
    say_result(PIECES - 1, 0, FLO_NOTLEADER, leader_address);
    say_welcome(LEADER, "test");
    fake->redirects = true;
    g.leader = NODE; /* the first to be asked */
    assert_int_equal(connect_now(), FLO_OK);
    assert_int_equal(asked_in_vain(), 0);
    assert_int_equal(g.leader, LEADER);
    assert_int_equal(fake->connections, before + 2);
    write_peers(false);
}

/* So it does where the files do not know the leader, or have an older address;
 * and it does not have to be told twice. */
static void believes_what_it_is_told(void **state)
{
    int before = fake->connections;

    (void)state;
    say_result(PIECES - 1, 0, FLO_NOTLEADER, leader_address);
    say_welcome(LEADER, "test");
    fake->redirects = true;
    for (int i = 0; i < 2; i++) {
        if (i == 1) {
            leader_link_close(&g);
            open_guest();
            write_peers_at(true, "127.0.0.9:1"); /* where nobody is */
        }
        g.leader = NODE;
        assert_int_equal(connect_now(), FLO_OK);
        assert_int_equal(g.leader, LEADER);
        assert_int_equal(fake->connections, before + 2 + 3 * i);
        leader_link_disconnect(&g);
        assert_int_equal(connect_now(), FLO_OK);
        assert_int_equal(fake->connections, before + 3 + 3 * i);
    }
    write_peers(false);
}

/* A node that hangs costs connect_ms, once, and the next one is asked; another
 * host comes before this one's. The next one has to greet in that time, too. */
static void a_hanging_node_in_time(void **state)
{
    int before = fake->connections;
    int64_t started;

    (void)state;
    asked_in_vain();
    write_peers(true);
    say_welcome(LEADER, "test");
    g.leader = SILENT;
    g.connect_ms = 1000;
    started = uptime_ms();
    assert_int_equal(connect_now(), FLO_OK);
    assert_in_range(uptime_ms() - started, 1000, 1999);
    assert_int_equal(asked_in_vain(), 1);
    assert_int_equal(g.leader, LEADER); /* on 127.0.0.2 */
    assert_int_equal(fake->connections, before + 1);
    write_peers(false);
}

/* A listener whose queue is full stands for a distant machine: no answer comes to a connection's first packet. */
static void waits_longer_for_a_distant_node_in_time(void **state)
{
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    unsigned port;
    int listener = listen_somewhere(&port), first = socket(AF_INET, SOCK_STREAM, 0);
    char peers[128];

    (void)state;
    at.sin_port = htons((uint16_t)port);
    assert_int_equal(listen(listener, 0), 0);
    assert_int_equal(connect(first, (struct sockaddr *)&at, sizeof at), 0);
    snprintf(peers, sizeof peers, "2 %016x 3 0 127.0.0.1:%u\n", (unsigned)IDENTITY, port);
    assert_int_equal(dirfile_write(dir, PEERS_FILE, peers), FLO_OK);
    g.connect_ms = GUEST_CONNECT_MS;
    for (int searched = 0; searched <= 4000; searched += 4000) {
        int64_t started = uptime_ms(), expected = searched == 0 ? GUEST_CONNECT_MS : GUEST_DIAL_MS;

        g.searching_since = started - searched;
        assert_int_equal(connect_now(), FLO_NOLEADER);
        assert_in_range(uptime_ms() - started, expected, expected + 290);
    }
    close(first);
    close(listener);
    write_peers(false);
}

/* What is no answer to a lock closes the link, and no grant comes of it. */
static void lies_about_the_lock(void **state)
{
    struct leader_grant grant = {.grant = 99};
    uint8_t ones[64];

    memset(ones, 0xff, sizeof ones);
    for (int i = 0; i < 5; i++) {
        int rc;
        setup(state);
        switch (i) {
            case 0: say_bytes(1, ones, sizeof ones); break;
            case 1: say_grant(1, 2); break; /* of another request */
            case 2: say_result(1, 1, FLO_OK, ""); break;
            case 3: say(1, &(struct wire_msg){.type = MSG_WELCOME,
                                              .request = 1}); break;
            default: fake->n_pieces = 2; fake->hang_up = true; break;
        }
        assert_int_equal(connect_now(), FLO_OK);
        rc = lock(PATIENCE_MS, ignore_entry, &grant);
        assert_int_equal(rc, i == 0   ? FLO_VERSION
                             : i == 4 ? FLO_IO
                                      : FLO_PROTOCOL);
        assert_int_equal(g.frames.fd, -1);
        assert_int_equal(grant.grant, 99);
        leader_link_close(&g);
    }
    setup(state);
}

/* The records come before the grant; news of no concern do no harm. */
static void lock_and_entries(void **state)
{
    struct wire_msg entry = {.type = MSG_ENTRY};
    struct wire_msg revoked = {.type = MSG_REVOKED};
    struct leader_grant grant;
    int n = 0;

    (void)state;
    entry.entry.record = (struct wire_blob){(const uint8_t *)"r", 1};
    say(1, &entry);
    say(1, &revoked);
    say(1, &entry);
    say_grant(1, 1);
    assert_int_equal(connect_now(), FLO_OK);
    assert_int_equal(leader_link_lock(&g, "app", PATIENCE_MS, 1,
                                      uptime_ms() + PATIENCE_MS, ignore_entry, &n,
                                      &grant),
                     FLO_OK);
    assert_int_equal(n, 2);
    assert_int_equal(grant.term, 3);
    assert_int_equal(grant.grant, 4);
    assert_int_equal(grant.txid, 5);
    assert_int_equal(grant.checksum, 6);
}

/* A grant whose records cannot be used goes back. */
static void a_record_is_not_taken(void **state)
{
    struct wire_msg entry = {.type = MSG_ENTRY};
    struct leader_grant grant = {.grant = 99};

    (void)state;
    say(1, &entry);
    say_grant(1, 1);
    assert_int_equal(connect_now(), FLO_OK);
    assert_int_equal(lock(PATIENCE_MS, refuse_entry, &grant), FLO_MISMATCH);
    assert_int_equal(grant.grant, 99);
    assert_true(comes(MSG_PEER_RELEASE, 1));
}

/* A wait that is over is cancelled; the grant that crosses the CANCEL is
 * taken. */
static void a_grant_crosses_the_cancel(void **state)
{
    struct leader_grant grant;

    (void)state;
    fake->n_pieces = 2; /* to the lock: nothing */
    say_grant(2, 1);
    assert_int_equal(connect_now(), FLO_OK);
    assert_int_equal(lock(50, ignore_entry, &grant), FLO_OK);
    assert_int_equal(grant.grant, 4);
    assert_int_equal(fake->count[MSG_CANCEL], 1);
    assert_int_equal(fake->count[MSG_PEER_RELEASE], 0);
}

/* Cancelled, and no answer to that either: the link goes, with what it may have
 * been granted. */
static void no_answer_to_the_cancel(void **state)
{
    struct leader_grant grant;
    int64_t started;

    (void)state;
    assert_int_equal(connect_now(), FLO_OK);
    g.grace_ms = GUEST_GRACE_MS;
    started = uptime_ms();
    assert_int_equal(lock(50, ignore_entry, &grant), FLO_TIMEOUT);
    assert_true(uptime_ms() - started >= 50 + GUEST_GRACE_MS);
    assert_int_equal(g.frames.fd, -1);
}

static bool interrupt(void *arg)
{
    return ++*(int *)arg >= 2;
}

/* A wait ends when it is interrupted, and keeps nothing. */
static void interrupted(void **state)
{
    struct leader_grant grant = {.grant = 99};
    int asked = 0;

    (void)state;
    fake->n_pieces = 2;
    say_grant(2, 1);
    assert_int_equal(connect_now(), FLO_OK);
    g.interrupted = interrupt;
    g.interrupted_arg = &asked;
    assert_int_equal(lock(PATIENCE_MS, ignore_entry, &grant), FLO_BUSY);
    assert_int_equal(asked, 2);
    assert_int_equal(grant.grant, 99);
    assert_true(comes(MSG_PEER_RELEASE, 1));
}

/* Unknown only between the last byte and the answer; all of a transaction is
 * sent, and only then. */
static void proposals(void **state)
{
    (void)state;
    fake->n_pieces = 3; /* nothing to the first two records */
    say_result(3, 3, FLO_OK, "");
    assert_int_equal(connect_now(), FLO_OK);
    assert_int_equal(propose(3, PATIENCE_MS), FLO_OK);
    assert_int_equal(fake->count[MSG_PROPOSE], 3);

    assert_int_equal(propose(1, 300), FLO_UNKNOWN); /* no answer */
    assert_int_equal(g.frames.fd, -1);
    assert_int_equal(propose(1, PATIENCE_MS), FLO_LOST); /* not sent at all */

    fake->n_pieces = 2;
    fake->hang_up = true;
    assert_int_equal(connect_now(), FLO_OK);
    /* lost instead of an answer */
    assert_int_equal(propose(1, PATIENCE_MS), FLO_UNKNOWN);
}

/* What the leader says is certain, and who leads now is asked first. */
static void proposal_refused(void **state)
{
    (void)state;
    say_result(1, 1, FLO_LOST, "");
    assert_int_equal(connect_now(), FLO_OK);
    assert_int_equal(propose(1, PATIENCE_MS), FLO_LOST);
    assert_true(g.frames.fd >= 0);
    leader_link_close(&g);

    setup(state);
    say_result(1, 1, FLO_NOTLEADER, address);
    assert_int_equal(connect_now(), FLO_OK);
    g.leader = 0;
    assert_int_equal(propose(1, PATIENCE_MS), FLO_NOTLEADER);
    assert_int_equal(g.frames.fd, -1);
    assert_int_equal(g.leader, NODE);
}

/* ---- Resync ---- */

static int n_pages_seen;

static int count_page(void *arg, uint32_t page_size, uint32_t pgno,
                      const uint8_t *image)
{
    (void)arg;
    (void)pgno;
    assert_int_equal(image[page_size - 1], 'p');
    n_pages_seen++;
    return FLO_OK;
}

static void put_image(struct buf *b, uint32_t pgno, uint32_t stored)
{
    uint8_t image[1024];

    memset(image, 'p', sizeof image);
    buf_put_u32(b, pgno);
    buf_put_u32(b, stored);
    buf_append(b, image, stored < sizeof image ? stored : sizeof image);
}

static void say_pages(const struct buf *b, uint32_t page_size, uint32_t n)
{
    struct wire_msg m = {.type = MSG_PAGES, .request = 1};

    m.pages.page_size = page_size;
    m.pages.n_images = n;
    m.pages.pages = (struct wire_blob){b->data, (uint32_t)b->len};
    say(1, &m);
}

static void say_end(uint32_t page_size, uint32_t n_pages, uint64_t sent)
{
    struct wire_msg m = {.type = MSG_RESYNC_END, .request = 1};

    m.resync_end.txid = 9;
    m.resync_end.checksum = 10;
    m.resync_end.n_pages = n_pages;
    m.resync_end.page_size = page_size;
    m.resync_end.sent_pages = sent;
    say(1, &m);
}

static int resync(struct link_resync_end *end)
{
    assert_int_equal(connect_now(), FLO_OK);
    n_pages_seen = 0;
    return leader_link_resync(&g, "app", 512, 0, NULL, uptime_ms() + PATIENCE_MS,
                              count_page, NULL, end);
}

static void resync_pages(void **state)
{
    uint8_t image[512], scratch[1024];
    struct link_resync_end end;
    struct buf b;

    (void)state;
    memset(image, 'p', sizeof image);
    assert_true(pages_scratch(sizeof image) <= sizeof scratch);
    buf_init(&b, PIECE_MAX);
    put_image(&b, 1, 512);
    assert_int_equal(pages_put(&b, 2, image, 512, scratch), FLO_OK);
    assert_true(b.len < 2 * 512); /* compressed */
    put_image(&b, 3, 512);
    say_pages(&b, 512, 3);
    say_end(512, 3, 3);
    assert_int_equal(resync(&end), FLO_OK);
    assert_int_equal(n_pages_seen, 3);
    assert_int_equal(end.txid, 9);
    assert_int_equal(end.n_pages, 3);
    assert_true(comes(MSG_PAGES_ACK, 1));
    assert_true(g.frames.fd >= 0);
    buf_close(&b);
}

/* Pages that cannot be right end it, with its link. */
static void lies_about_pages(void **state)
{
    for (int i = 0; i < 9; i++) {
        struct link_resync_end end = {.txid = 99};
        uint32_t size = i == 4 ? 500 : 512, n = i == 5 ? 1 : 2;
        uint32_t last = i == 6 ? 2 : 3;
        uint64_t sent = i == 7 ? 3 : n;
        struct buf b;

        setup(state);
        buf_init(&b, PIECE_MAX);
        put_image(&b, i == 0 ? 3 : 1, size); /* twice the same */
        put_image(&b, 3, i == 1 ? 100 : i == 2 ? 1024 : i == 3 ? 5000 : size);
        say_pages(&b, size, n);
        say_end(i == 8 ? 1024 : size, last, sent);
        /* 100 bytes are not raw, and no block of a page either. */
        assert_int_equal(resync(&end), i == 1 ? FLO_CORRUPT : FLO_PROTOCOL);
        assert_int_equal(g.frames.fd, -1);
        assert_int_equal(end.txid, 99);
        buf_close(&b);
        leader_link_close(&g);
    }
    setup(state);
}

/* Right bytes with some damaged: whatever comes of it, it ends in time, and
 * with a code that says so. */
static void damaged_in_time(void **state)
{
    unsigned seed = test_seed();
    int ok = 0, bad = 0;

    srand(seed);
    for (int i = 0; i < 300; i++) {
        struct wire_msg entry = {.type = MSG_ENTRY};
        struct leader_grant grant;
        int64_t started = uptime_ms();
        unsigned piece, at;
        int rc;

        setup(state);
        fall_silent(); /* to be told a greater length is to wait for the rest */
        entry.entry.record = (struct wire_blob){(const uint8_t *)"record", 6};
        say(1, &entry);
        say_grant(1, 1);
        fake->hang_up = true;
        piece = (unsigned)rand() % 2;
        at = (unsigned)rand() % (unsigned)fake->piece_n[piece];
        fake->piece[piece][at] ^= (uint8_t)(1 << rand() % 8);
        rc = connect_now();
        rc = rc != FLO_OK ? rc : lock(20, ignore_entry, &grant);
        assert_true(uptime_ms() - started < 2000);
        assert_string_not_equal(flo_strerror(rc), flo_strerror(-1));
        ok += rc == FLO_OK;
        bad += rc != FLO_OK;
        leader_link_close(&g);
    }
    assert_true(ok > 0 && bad > 0); /* a checksum may be damaged, too */
    setup(state);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(says_who_it_is),
        TEST(notices_a_closed_link),
        TEST(lies_at_the_door),
        TEST(waits_for_a_leader_in_time),
        TEST(goes_where_it_is_sent),
        TEST(a_hanging_node_in_time),
        TEST(waits_longer_for_a_distant_node_in_time),
        TEST(believes_what_it_is_told),
        TEST(lies_about_the_lock),
        TEST(lock_and_entries),
        TEST(a_record_is_not_taken),
        TEST(a_grant_crosses_the_cancel),
        TEST(no_answer_to_the_cancel),
        TEST(interrupted),
        TEST(proposals),
        TEST(proposal_refused),
        TEST(resync_pages),
        TEST(lies_about_pages),
        TEST(damaged_in_time),
    };

    choose_by_kind();
    return cmocka_run_group_tests(tests, group_setup, group_teardown);
}
