/* Connections to the HTTP port before anybody has said who he is (daemon/http/arrivals.c): what
 * is silent makes room, who speaks gets through, and a list of users that does not answer holds
 * nobody up who does not need it.
 *
 * Whose a connection is, and who is in the group, is said here instead of by the system. Addresses
 * from REMOTE on stand for other machines. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <arpa/inet.h>
#include <netinet/in.h>
#include <poll.h>
#include <semaphore.h>
#include <string.h>
#include <unistd.h>

#include "daemon/base/credentials.h"
#include "daemon/base/descriptors.h"
#include "daemon/base/owner_of.h"
#include "daemon/http/arrivals.h"

#define LIMIT_MS 10000
#define STRANGER 1234
#define REMOTE (INADDR_LOOPBACK + 0x10000)

static uv_loop_t loop;
static uv_timer_t ticker;
static struct arrivals *arrivals;
static struct sockaddr_in address;
static struct pass certificate;
static struct credentials credentials = {.dir = "/tmp", .pass = &certificate};
static unsigned n_taken, n_trusted;
static bool closed;

/* ---- The system --------------------------------------------------------------------------- */

static bool is_strangers[65536]; /* by port */
static sem_t list_answers;
static _Atomic bool kernel_is_slow;
static uint64_t stopped_at_ms; /* 0: the clock runs. Timers keep the real time */

uint64_t uv_now(const uv_loop_t *l)
{
    (void)l;
    return stopped_at_ms != 0 ? stopped_at_ms : uv_hrtime() / 1000000;
}

bool connection_is_local(const struct sockaddr_storage *from, const struct sockaddr_storage *to)
{
    (void)to;
    return ntohl(((const struct sockaddr_in *)from)->sin_addr.s_addr) < REMOTE;
}

bool connection_owner(const struct sockaddr_storage *from, const struct sockaddr_storage *to,
                      uid_t *owner)
{
    (void)to;
    while (kernel_is_slow) {
        usleep(1000);
    }
    *owner = is_strangers[ntohs(((const struct sockaddr_in *)from)->sin_port)] ? STRANGER : 0;
    return true;
}

bool user_is_ours(uid_t id)
{
    return id == 0;
}

void user_find_groups(struct user *u)
{
    assert_int_equal(u->id, STRANGER);
    sem_wait(&list_answers);
}

/* ---- Both ends ------------------------------------------------------------------------------ */

static void take(void *data, const struct caller *c)
{
    (void)data;
    n_taken++;
    n_trusted += c->known && user_is_ours(c->user.id);
    close(c->fd);
}

static void on_tick(uv_timer_t *timer)
{
    (void)timer;
}

static int set_up(void **state)
{
    static const struct arrivals_calls calls = {.take = take};
    socklen_t n = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);

    (void)state;
    n_taken = n_trusted = 0;
    stopped_at_ms = 0;
    closed = false;
    memset(is_strangers, 0, sizeof is_strangers);
    sem_init(&list_answers, 0, 0);
    address = (struct sockaddr_in){.sin_family = AF_INET,
                                   .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    uv_loop_init(&loop);
    uv_timer_init(&loop, &ticker);
    uv_timer_start(&ticker, on_tick, 2, 2);
    if (bind(fd, (struct sockaddr *)&address, n) != 0 || listen(fd, 2 * ARRIVALS_MAX) != 0 ||
        getsockname(fd, (struct sockaddr *)&address, &n) != 0) {
        return -1;
    }
    arrivals = arrivals_start(&loop, fd, &credentials, &calls);
    return arrivals != NULL ? 0 : -1;
}

static void on_closed(void *data)
{
    (void)data;
    closed = true;
}

static int tear_down(void **state)
{
    (void)state;
    kernel_is_slow = false;
    arrivals_close(arrivals, on_closed, NULL);
    uv_close((uv_handle_t *)&ticker, NULL);
    uv_run(&loop, UV_RUN_DEFAULT);
    sem_destroy(&list_answers);
    return closed ? uv_loop_close(&loop) : -1;
}

/* says: its first byte; 0: it is silent. */
static int client_at(uint32_t ip, char says, bool stranger)
{
    struct sockaddr_in own = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(ip)};
    socklen_t n = sizeof own;
    int fd = socket(AF_INET, SOCK_STREAM, 0);

    assert_int_equal(bind(fd, (struct sockaddr *)&own, n), 0);
    assert_int_equal(connect(fd, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&own, &n), 0);
    is_strangers[ntohs(own.sin_port)] = stranger;
    if (says != 0) {
        assert_int_equal(write(fd, &says, 1), 1);
    }
    return fd;
}

static int client(char says, bool stranger)
{
    return client_at(INADDR_LOOPBACK, says, stranger);
}

static void wait_for(const unsigned *n, unsigned want)
{
    uint64_t start = uv_hrtime();

    while (*n < want) {
        uv_run(&loop, UV_RUN_ONCE);
        assert_true(uv_hrtime() - start < LIMIT_MS * 1000000ull);
    }
}

static bool is_closed(int fd)
{
    return poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, 0) == 1; /* the node's end sends nothing */
}

static void wait_until_closed(int fd)
{
    uint64_t start = uv_hrtime();

    while (!is_closed(fd)) {
        uv_run(&loop, UV_RUN_ONCE);
        assert_true(uv_hrtime() - start < LIMIT_MS * 1000000ULL);
    }
}

/* ---- What holds ------------------------------------------------------------------------------- */

static void test_many_at_once(void **state)
{
    int fd[200];

    (void)state;
    for (unsigned i = 0; i < 200; i++) {
        fd[i] = client('G', false);
    }
    wait_for(&n_taken, 200);
    assert_int_equal(n_trusted, 200);
    for (unsigned i = 0; i < 200; i++) {
        close(fd[i]);
    }
}

static void test_the_oldest_silent_one_makes_room(void **state)
{
    int fd[ARRIVALS_MAX + 3], last;

    (void)state;
    for (unsigned i = 0; i < ARRIVALS_MAX + 3; i++) {
        fd[i] = client(0, false);
    }
    last = client('G', false);
    wait_for(&n_taken, 1);
    for (unsigned i = 0; i < ARRIVALS_MAX + 3; i++) {
        assert_int_equal(is_closed(fd[i]), i < 4); /* the last one was silent for a moment, too */
        close(fd[i]);
    }
    close(last);
}

static void test_an_address_pushes_out_only_its_own(void **state)
{
    int slow = client_at(REMOTE, 0, false), fd[ARRIVALS_MAX + 1];

    (void)state;
    for (unsigned i = 0; i <= ARRIVALS_MAX; i++) {
        fd[i] = client_at(REMOTE + 1 + i % 3, i == ARRIVALS_MAX ? 'G' : 0, false);
    }
    wait_for(&n_taken, 1);
    assert_int_equal(write(slow, "G", 1), 1);
    wait_for(&n_taken, 2);
    for (unsigned i = 0; i <= ARRIVALS_MAX; i++) {
        close(fd[i]);
    }
    close(slow);
}

static void test_handshakes_over_the_rate_wait_and_hold_up_no_other(void **state)
{
    enum { N = 3 * ARRIVALS_TLS_PER_S };
    uint64_t start = uv_hrtime();
    int fd[N], other;

    (void)state;
    for (unsigned i = 0; i < N; i++) {
        fd[i] = client_at(REMOTE, 0x16, false);
    }
    other = client(0x16, false);
    wait_for(&n_trusted, 1);
    assert_true(n_taken < N);
    wait_for(&n_taken, N + 1);
    assert_true(uv_hrtime() - start > 1000000000U);
    for (unsigned i = 0; i < N; i++) {
        close(fd[i]);
    }
    close(other);
}

/* Each leap of the clock lets only one second's handshakes begin, as on a machine that is far too busy. */
static void test_a_handshake_may_wait_longer_than_a_silent_connection(void **state)
{
    enum { N = 4 * ARRIVALS_TLS_PER_S };
    int fd[N], silent = client_at(REMOTE, 0, false), plain;

    (void)state;
    stopped_at_ms = uv_now(&loop);
    for (unsigned i = 0; i < N; i++) {
        fd[i] = client_at(REMOTE, 0x16, false);
    }
    plain = client('G', false);
    wait_for(&n_trusted, 1); /* so all before it have arrived */
    stopped_at_ms += ARRIVALS_TURN_MS;
    wait_until_closed(silent);
    assert_false(is_closed(fd[N - 1]));
    stopped_at_ms++;
    wait_until_closed(fd[N - 1]);
    assert_true(n_taken < N);
    for (unsigned i = 0; i < N; i++) {
        close(fd[i]);
    }
    close(silent);
    close(plain);
}

static void test_a_local_connection_may_wait_as_long_for_its_user_to_be_found(void **state)
{
    int fd[4];

    (void)state;
    stopped_at_ms = uv_now(&loop);
    kernel_is_slow = true;
    fd[0] = client_at(REMOTE, 0, false);
    fd[1] = client('G', false);
    fd[2] = client('G', false);
    fd[3] = client_at(REMOTE, 'G', false);
    wait_for(&n_taken, 1);
    stopped_at_ms += ARRIVALS_TURN_MS;
    wait_until_closed(fd[0]);
    kernel_is_slow = false;
    wait_for(&n_trusted, 2);
    for (unsigned i = 0; i < 4; i++) {
        close(fd[i]);
    }
}

static void test_no_answer_from_the_list_of_users(void **state)
{
    int fd[100], mine;

    (void)state;
    for (unsigned i = 0; i < 100; i++) {
        fd[i] = client('G', true);
    }
    mine = client('G', false);
    wait_for(&n_taken, 1);
    assert_int_equal(n_trusted, 1);
    close(mine);
    for (unsigned i = 0; i < 100; i++) {
        sem_post(&list_answers);
    }
    wait_for(&n_taken, 101);
    assert_int_equal(n_trusted, 1);
    for (unsigned i = 0; i < 100; i++) {
        close(fd[i]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_many_at_once, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_the_oldest_silent_one_makes_room, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_an_address_pushes_out_only_its_own, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_handshakes_over_the_rate_wait_and_hold_up_no_other, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_a_handshake_may_wait_longer_than_a_silent_connection, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_a_local_connection_may_wait_as_long_for_its_user_to_be_found, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_no_answer_from_the_list_of_users, set_up, tear_down),
    };

    descriptors_raise(&(struct settings){0});
    return cmocka_run_group_tests(tests, NULL, NULL);
}
