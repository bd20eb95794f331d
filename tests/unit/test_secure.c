/* Connections between nodes that encrypt (daemon/transport/tls.h) and those of guests
 * (lib/wire/secure.h): who gets in, who does not, and what both sides are told.
 *
 * Two transports on one loop, as in test_transport.c; GnuTLS and libsodium are real. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <arpa/inet.h>
#include <netinet/in.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/wire/frames.h"
#include "lib/wire/handshake.h"
#include "lib/directory/nodefile.h"
#include "lib/wire/secure.h"
#include "daemon/base/credentials.h"
#include "lib/worker/log.h"
#include "daemon/transport/tls.h"
#include "daemon/transport/transport_impl.h"
#include "lib/trust/issue.h"
#include "lib/trust/signature.h"

#define LIMIT_MS 10000

static uv_loop_t loop;
static uv_timer_t ticker;
static char *ours, *theirs; /* authorities of two clusters of one name */

struct side
{
    struct transport t;
    struct credentials credentials;
    char address[64];
    unsigned n_accepted, n_guests;
    struct channel *accepted;
    bool closed;
};
static struct side a, b;

static struct outcome
{
    unsigned n;
    int status;
    struct channel *channel;
} outcome;

static struct transport_connect request;

/* ---- Two sides -------------------------------------------------------------------------------- */

static int check_identity(void *data, uint32_t id, uint64_t identity)
{
    (void)data;
    return identity == id * 1000u ? FLO_OK : FLO_IDENTITY;
}

static void accepted(void *data, uint32_t id, struct channel *channel, uint16_t version)
{
    struct side *s = data;

    (void)id;
    (void)version;
    assert_null(s->accepted);
    s->accepted = channel;
    s->n_accepted++;
}

static int check_guest(void *data, uint32_t id)
{
    (void)data;
    (void)id;
    return FLO_OK;
}

static void guest_accepted(void *data, uint32_t id, struct channel *channel, uint16_t version,
                           const struct guest_scope *scope)
{
    assert_false(scope->of_group);
    accepted(data, id, channel, version);
    ((struct side *)data)->n_guests++;
}

static void pick_address(struct side *s)
{
    struct sockaddr_in address = {.sin_family = AF_INET};
    socklen_t n = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM, 0);

    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    assert_int_equal(bind(fd, (struct sockaddr *)&address, n), 0);
    getsockname(fd, (struct sockaddr *)&address, &n);
    close(fd);
    snprintf(s->address, sizeof s->address, "127.0.0.1:%u", ntohs(address.sin_port));
}

static void side_start(struct side *s, uint32_t id)
{
    struct transport_hooks hooks = {.data = s,
                                    .check_identity = check_identity,
                                    .peer_accepted = accepted,
                                    .check_guest = check_guest,
                                    .guest_accepted = guest_accepted};

    memset(s, 0, sizeof *s);
    pick_address(s);
    assert_int_equal(transport_init(&s->t, &loop, id, "shop", id * 1000u, s->address, s->address,
                                    &hooks),
                     FLO_OK);
    snprintf(s->credentials.dir, sizeof s->credentials.dir, "/tmp/flo-secure-XXXXXX");
    assert_non_null(mkdtemp(s->credentials.dir));
    strcpy(s->credentials.cluster, "shop");
    s->credentials.node = id;
    s->credentials.identity = id * 1000u;
    s->t.credentials = &s->credentials;
}

static void write_bundle(const struct side *s, const char *text)
{
    char path[DIRFILE_PATH_BYTES];

    assert_int_equal(dirfile_write(s->credentials.dir, BUNDLE_FILE, text), FLO_OK);
    dirfile_path(s->credentials.dir, BUNDLE_FILE, path);
    assert_int_equal(chmod(path, 0600), 0);
}

/* Give it a certificate for that node, which is valid for some days; 0: for long. */
static void certify_for(struct side *s, const char *authority, uint32_t node, bool tls_only,
                        unsigned days)
{
    const struct issue_node what = {.node = node, .days = days};
    char why[BUNDLE_WHY_BYTES] = "", *text;

    assert_int_equal(issue_bundle(authority, &what, &text, why), FLO_OK);
    write_bundle(s, text);
    issue_forget(text);
    s->credentials.node = node;
    pass_drop(s->credentials.pass); /* of an earlier one */
    s->credentials.pass = NULL;
    assert_int_equal(credentials_open(&s->credentials, tls_only, why), FLO_OK);
    assert_int_equal(s->credentials.tls_only, tls_only);
}

static void certify(struct side *s, const char *authority, uint32_t node, bool tls_only)
{
    certify_for(s, authority, node, tls_only, 0);
}

static void on_tick(uv_timer_t *timer)
{
    (void)timer;
}

static int set_up(void **state)
{
    (void)state;
    memset(&outcome, 0, sizeof outcome);
    memset(&request, 0, sizeof request);
    uv_loop_init(&loop);
    uv_timer_init(&loop, &ticker);
    uv_timer_start(&ticker, on_tick, 2, 2);
    side_start(&a, 1);
    assert_int_equal(transport_bind(&a.t), FLO_OK);
    side_start(&b, 2);
    return 0;
}

static void on_side_closed(void *data)
{
    ((struct side *)data)->closed = true;
}

static void side_end(struct side *s)
{
    static const char *const files[] = {BUNDLE_FILE, GUEST_KEY_FILE, GROUP_TOKEN_FILE, TLS_ONLY_FILE, NODE_KEY_FILE};
    char path[DIRFILE_PATH_BYTES];

    if (s->accepted != NULL) {
        channel_close(s->accepted, NULL);
    }
    transport_close(&s->t, on_side_closed, s);
    pass_drop(s->credentials.pass);
    for (unsigned i = 0; i < sizeof files / sizeof files[0]; i++) {
        dirfile_path(s->credentials.dir, files[i], path);
        unlink(path);
    }
    assert_int_equal(rmdir(s->credentials.dir), 0);
}

static int tear_down(void **state)
{
    (void)state;
    if (outcome.channel != NULL) {
        channel_close(outcome.channel, NULL);
    }
    side_end(&a);
    side_end(&b);
    uv_close((uv_handle_t *)&ticker, NULL);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_true(a.closed && b.closed);
    return uv_loop_close(&loop);
}

/* ---- What they do ------------------------------------------------------------------------------ */

static void wait_for(const unsigned *n, unsigned want)
{
    uint64_t start = uv_hrtime();

    while (*n < want) {
        uv_run(&loop, UV_RUN_ONCE);
        assert_true(uv_hrtime() - start < LIMIT_MS * 1000000ull);
    }
}

static void connected(struct transport_connect *req, struct channel *channel, int status)
{
    (void)req;
    outcome = (struct outcome){.n = 1, .status = status, .channel = channel};
}

/* b connects to a. */
static int connect_to_a(void)
{
    request.cb = connected;
    outcome.n = 0;
    assert_int_equal(transport_connect(&b.t, &request, 1, a.address), FLO_OK);
    wait_for(&outcome.n, 1);
    return outcome.status;
}

static uint8_t received[(1 << 20) + 1];
static unsigned n_received;

static void to_received(struct channel *ch, uv_buf_t *buf)
{
    (void)ch;
    *buf = uv_buf_init((char *)received + n_received, (unsigned)(sizeof received - n_received));
}

static void count_received(struct channel *ch, ssize_t n)
{
    (void)ch;
    assert_true(n >= 0);
    n_received += (unsigned)n;
}

static void write_done(struct channel_write *w, int status)
{
    assert_int_equal(status, 0);
    *(unsigned *)w->data += 1;
}

/* Pieces of all sizes, as raft's messages have them; they arrive whole and in order. */
static void assert_carries(struct channel *from, struct channel *to)
{
    static uint8_t sent[1 << 20];
    struct channel_write w = {.done = write_done};
    uv_buf_t bufs[] = {uv_buf_init((char *)sent, 100), uv_buf_init((char *)sent + 100, 0),
                       uv_buf_init((char *)sent + 100, 16384), uv_buf_init((char *)sent + 16484, 1),
                       uv_buf_init((char *)sent + 16485, sizeof sent - 16485)};
    unsigned done = 0;

    randombytes_buf(sent, sizeof sent);
    n_received = 0;
    w.data = &done;
    channel_read(to, to_received, count_received);
    if (channel_write(from, &w, bufs, 5) == FLO_OK) {
        done = 1;
    }
    wait_for(&n_received, sizeof sent);
    wait_for(&done, 1);
    assert_memory_equal(received, sent, sizeof sent);
    channel_pause(to);
}

/* b connects to a; both have a line in the log, each from its own view. */
static void assert_refused(const char *here, const char *there)
{
    char path[] = "/tmp/flo-secure-log-XXXXXX", text[8192];
    int log = mkstemp(path), stderr_was = dup(STDERR_FILENO), rc;
    uint64_t start = uv_hrtime();
    ssize_t n;

    assert_true(log >= 0 && stderr_was >= 0);
    a.t.impl->notes = b.t.impl->notes = (struct notes){0}; /* or the next line is due in 10 s */
    dup2(log, STDERR_FILENO);
    rc = connect_to_a();
    do { /* until the other side has heard of it */
        uv_run(&loop, UV_RUN_ONCE);
        n = pread(log, text, sizeof text - 1, 0);
        text[n > 0 ? n : 0] = '\0';
    } while ((strstr(text, here) == NULL || strstr(text, there) == NULL) &&
             uv_hrtime() - start < LIMIT_MS * 1000000ull);
    dup2(stderr_was, STDERR_FILENO);
    close(stderr_was);
    close(log);
    unlink(path);
    assert_int_equal(rc, FLO_IDENTITY);
    assert_int_equal(a.n_accepted, 0);
    if (strstr(text, here) == NULL || strstr(text, there) == NULL) {
        fail_msg("not both of \"%s\" and \"%s\" in:\n%s", here, there, text);
    }
}

/* ---- Nodes ---------------------------------------------------------------------------------------- */

static void test_both_have_certificates(void **state)
{
    (void)state;
    certify(&a, ours, 1, true);
    certify(&b, ours, 2, true);
    assert_int_equal(connect_to_a(), FLO_OK);
    wait_for(&a.n_accepted, 1);
    assert_non_null(outcome.channel->seal);
    assert_non_null(a.accepted->seal);
    assert_carries(outcome.channel, a.accepted);
    assert_carries(a.accepted, outcome.channel);
}

/* It ends the connection, and nothing else. */
static void test_no_memory_to_encrypt(void **state)
{
    static char bytes[1 << 20];
    uv_buf_t bufs[] = {uv_buf_init(bytes, 100), uv_buf_init(bytes, sizeof bytes)};
    struct channel_write w = {.done = write_done};

    (void)state;
    certify(&a, ours, 1, true);
    certify(&b, ours, 2, true);
    assert_int_equal(connect_to_a(), FLO_OK);
    outcome.channel->out.max = 10000;
    assert_int_equal(channel_write(outcome.channel, &w, bufs, 2), FLO_IDENTITY);
}

/* One encryption is enough. */
static void test_a_guest_inside_of_tls(void **state)
{
    (void)state;
    certify(&a, ours, 1, true);
    certify(&b, ours, 2, true);
    request.kind = HANDSHAKE_SECURE_GUEST;
    assert_int_equal(connect_to_a(), FLO_PROTOCOL);
}

/* What stood in the way is gone: the file itself is as it was. */
static void test_certificate_that_could_not_be_taken(void **state)
{
    char path[DIRFILE_PATH_BYTES];
    struct credentials *c = &a.credentials;
    const struct issue_node what = {.node = 1};
    char why[BUNDLE_WHY_BYTES], *text;
    uint64_t start = uv_hrtime();

    (void)state;
    dirfile_path(c->dir, GUEST_KEY_FILE, path);
    assert_int_equal(mkdir(path, 0700), 0);
    credentials_watch(c, &loop);
    assert_int_equal(issue_bundle(ours, &what, &text, why), FLO_OK);
    write_bundle(&a, text);
    issue_forget(text);
    while (c->pass == NULL) {
        if (c->why[0] != '\0') {
            rmdir(path);
        }
        uv_run(&loop, UV_RUN_ONCE);
        assert_true(uv_hrtime() - start < LIMIT_MS * 1000000ull);
    }
    uv_close((uv_handle_t *)&c->timer, NULL);
}

/* While a cluster moves, a node with a certificate and one without get along, whoever connects. */
static void test_one_has_a_certificate(void **state)
{
    (void)state;
    certify(&a, ours, 1, false);
    assert_int_equal(connect_to_a(), FLO_OK);
    wait_for(&a.n_accepted, 1);
    assert_null(a.accepted->seal);
    assert_carries(outcome.channel, a.accepted);
}

static void test_the_other_has_a_certificate(void **state)
{
    (void)state;
    certify(&b, ours, 2, false);
    assert_int_equal(connect_to_a(), FLO_OK);
    wait_for(&a.n_accepted, 1);
    assert_null(a.accepted->seal);
    assert_carries(outcome.channel, a.accepted);
}

/* Somebody between the two cannot talk them out of it, although neither insists yet. */
static void test_never_openly_again(void **state)
{
    (void)state;
    certify(&a, ours, 1, false);
    certify(&b, ours, 2, false);
    assert_int_equal(connect_to_a(), FLO_OK);
    wait_for(&a.n_accepted, 1);
    assert_non_null(a.accepted->seal);
    channel_close(outcome.channel, NULL);
    pass_drop(b.credentials.pass);
    b.credentials.pass = NULL;
    assert_int_equal(connect_to_a(), FLO_OPENLY);
    certify(&b, ours, 2, false);
    pass_drop(a.credentials.pass);
    a.credentials.pass = NULL;
    assert_int_equal(connect_to_a(), FLO_IDENTITY);
}

/* More than may begin in a second are closed; they come again, and do not go on openly. */
static void test_many_handshakes(void **state)
{
    (void)state;
    certify(&a, ours, 1, false);
    certify(&b, ours, 2, false);
    a.t.impl->tls_rate = (struct fair_rate){.spent = 1e6, .at = uv_now(&loop)};
    assert_int_equal(connect_to_a(), FLO_BUSY);
    a.t.impl->tls_rate = (struct fair_rate){0};
    assert_int_equal(connect_to_a(), FLO_OK);
    wait_for(&a.n_accepted, 1);
}

/* ---- Guests ---------------------------------------------------------------------------------------- */

/* Whoever sits between lets the handshake pass, and puts a message of his own behind it. */
static void test_openly_behind_the_handshake(void **state)
{
    const struct wire_msg forged = {.type = MSG_RESULT, .request = 1};
    struct buf bytes;
    struct frames f;
    struct wire_msg got;
    const uint8_t *handshake;
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
    buf_init(&bytes, 1000);
    assert_int_equal(buf_append(&bytes, "0123456789", 10), FLO_OK);
    assert_int_equal(wire_encode(&bytes, &forged), FLO_OK);
    assert_int_equal(write(fds[1], bytes.data, bytes.len), (ssize_t)bytes.len);
    frames_init(&f);
    frames_attach(&f, fds[0]);
    assert_int_equal(frames_read(&f, 10, &handshake, uptime_ms()), FLO_OK);
    frames_encrypt(&f, calloc(1, sizeof(struct secure)));
    assert_int_equal(frames_next(&f, &got, uptime_ms()), FLO_TIMEOUT);
    frames_close(&f);
    buf_close(&bytes);
    close(fds[1]);
}

/* ---- Who stays outside ------------------------------------------------------------------------------ */

static void test_nobody_without_one(void **state)
{
    (void)state;
    certify(&a, ours, 1, true);
    assert_int_equal(connect_to_a(), FLO_OPENLY);
    certify(&b, ours, 2, true);
    pass_drop(a.credentials.pass);
    a.credentials.pass = NULL;
    a.credentials.tls_only = false;
    assert_int_equal(connect_to_a(), FLO_IDENTITY);
    assert_int_equal(a.n_accepted, 0);
}

static void test_strangers_certificates(void **state)
{
    (void)state;
    certify(&a, ours, 1, true);
    certify(&b, theirs, 2, true);
    assert_refused("event=peer_refused_us peer=1", "signed for another cluster");
    certify(&b, ours, 3, true); /* a member's, but not this one's */
    assert_refused("event=peer_refused_us peer=1", "event=peer_refused peer=2");
}

static void test_not_who_we_look_for(void **state)
{
    (void)state;
    certify(&a, ours, 3, true);
    certify(&b, ours, 2, true);
    assert_refused("reason=\"its certificate belongs to another node\"",
                   "reason=\"it says that this node's certificate belongs to another node\"");
}

static time_t in_two_days(time_t *t)
{
    struct timespec now;

    clock_gettime(CLOCK_REALTIME, &now);
    now.tv_sec += 2 * 86400;
    if (t != NULL) {
        *t = now.tv_sec;
    }
    return now.tv_sec;
}

/* Of whoever connects, and of whoever is connected to. */
static void test_expired_certificates(void **state)
{
    (void)state;
    gnutls_global_set_time_function(in_two_days);
    certify(&a, ours, 1, true);
    certify_for(&b, ours, 2, true, 1);
    assert_refused("peer=2 addr=127.0.0.1 reason=\"its certificate has expired\"",
                   "reason=\"it says that this node's certificate has expired");
    certify_for(&a, ours, 1, true, 1);
    certify(&b, ours, 2, true);
    assert_refused("reason=\"its certificate has expired\"",
                   "reason=\"it says that this node's certificate has expired");
    gnutls_global_set_time_function(time);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_both_have_certificates, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_no_memory_to_encrypt, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_a_guest_inside_of_tls, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_certificate_that_could_not_be_taken, set_up, tear_down),
        cmocka_unit_test(test_openly_behind_the_handshake),
        cmocka_unit_test_setup_teardown(test_one_has_a_certificate, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_the_other_has_a_certificate, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_never_openly_again, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_many_handshakes, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_nobody_without_one, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_strangers_certificates, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_not_who_we_look_for, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_expired_certificates, set_up, tear_down),
    };
    char why[BUNDLE_WHY_BYTES];
    int failed;

    if (sodium_init() < 0 || issue_authority("shop", &ours, why) != FLO_OK ||
        issue_authority("shop", &theirs, why) != FLO_OK) {
        return 1;
    }
    log_init(1, LOG_WARN);
    failed = cmocka_run_group_tests(tests, NULL, NULL);
    issue_forget(ours);
    issue_forget(theirs);
    return failed;
}
