/* Whose connection is it (daemon/base/owner_of.c)? Both ways to ask the kernel say the same, of
 * IPv4 and IPv6, and nothing of a connection that is not there. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <arpa/inet.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "daemon/base/owner_of.h"

static unsigned tables_read;

/* The linker sends both names of fopen() here. */
FILE *__real_fopen(const char *path, const char *mode);
FILE *__wrap_fopen(const char *path, const char *mode);
FILE *__wrap_fopen64(const char *path, const char *mode) __attribute__((alias("__wrap_fopen")));

FILE *__wrap_fopen(const char *path, const char *mode)
{
    tables_read += strncmp(path, "/proc/net/tcp", 13) == 0;
    return __real_fopen(path, mode);
}

struct pair
{
    int client, server, listener;
    struct sockaddr_storage from, to;
};

static void connect_pair(struct pair *p, int family)
{
    struct sockaddr_storage at = {.ss_family = (sa_family_t)family};
    socklen_t n = sizeof at, m = sizeof p->from, k = sizeof p->to;

    if (family == AF_INET) {
        ((struct sockaddr_in *)&at)->sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    } else {
        ((struct sockaddr_in6 *)&at)->sin6_addr = in6addr_loopback;
    }
    p->listener = socket(family, SOCK_STREAM, 0);
    assert_int_equal(bind(p->listener, (struct sockaddr *)&at,
                          family == AF_INET ? sizeof(struct sockaddr_in)
                                            : sizeof(struct sockaddr_in6)),
                     0);
    assert_int_equal(listen(p->listener, 1), 0);
    assert_int_equal(getsockname(p->listener, (struct sockaddr *)&at, &n), 0);
    p->client = socket(family, SOCK_STREAM, 0);
    assert_int_equal(connect(p->client, (struct sockaddr *)&at, n), 0);
    p->server = accept(p->listener, (struct sockaddr *)&p->from, &m);
    assert_true(p->server >= 0);
    assert_int_equal(getsockname(p->server, (struct sockaddr *)&p->to, &k), 0);
}

static void close_pair(const struct pair *p)
{
    close(p->client);
    close(p->server);
    close(p->listener);
}

static void check_family(int family)
{
    uid_t owner = (uid_t)-1;
    struct pair p;

    connect_pair(&p, family);
    assert_true(connection_is_local(&p.from, &p.to));
    assert_true(owner_by_table(&p.from, &p.to, &owner));
    assert_int_equal(owner, geteuid());
    owner = (uid_t)-1;
    assert_true(connection_owner(&p.from, &p.to, &owner));
    assert_int_equal(owner, geteuid());
    ((struct sockaddr_in *)&p.from)->sin_port = htons(1); /* nobody's; IPv6 has it there, too */
    assert_false(owner_by_table(&p.from, &p.to, &owner));
    assert_false(owner_by_netlink(&p.from, &p.to, &owner));
    close_pair(&p);
}

static void test_ipv4(void **state)
{
    (void)state;
    check_family(AF_INET);
}

static void test_ipv6(void **state)
{
    int fd = socket(AF_INET6, SOCK_STREAM, 0);
    struct sockaddr_in6 at = {.sin6_family = AF_INET6, .sin6_addr = IN6ADDR_LOOPBACK_INIT};
    bool there = fd >= 0 && bind(fd, (struct sockaddr *)&at, sizeof at) == 0;

    (void)state;
    close(fd);
    if (!there) {
        skip(); /* this machine has none */
    }
    check_family(AF_INET6);
}

/* The kernel calls root the owner of a socket that is closed: whoever asks and is gone at once
 * would be taken for root. */
static void test_closed_at_once(void **state)
{
    uid_t owner = (uid_t)-1;
    struct pair p;

    (void)state;
    connect_pair(&p, AF_INET);
    assert_int_equal(write(p.client, "x", 1), 1);
    close(p.client);
    assert_false(owner_by_table(&p.from, &p.to, &owner));
    assert_false(owner_by_netlink(&p.from, &p.to, &owner));
    assert_false(connection_owner(&p.from, &p.to, &owner));
    p.client = dup(p.server);
    close_pair(&p);
}

/* After a flood, hundreds of closed connections wait to be looked up, and all others behind them. */
static void test_closed_connections_cost_no_table(void **state)
{
    uid_t owner;
    struct pair p;
    bool has_netlink;

    (void)state;
    connect_pair(&p, AF_INET);
    has_netlink = owner_by_netlink(&p.from, &p.to, &owner);
    close_pair(&p);
    if (!has_netlink) {
        skip();
    }
    tables_read = 0;
    assert_false(connection_owner(&p.from, &p.to, &owner));
    assert_int_equal(tables_read, 0);
    assert_false(owner_by_table(&p.from, &p.to, &owner));
    assert_int_equal(tables_read, 1);
}

static void test_another_machine(void **state)
{
    struct sockaddr_in from = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(0xc0000201)};
    struct sockaddr_in to = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(0x0a000002)};
    struct sockaddr_storage a = {0}, b = {0};

    (void)state;
    memcpy(&a, &from, sizeof from);
    memcpy(&b, &to, sizeof to);
    assert_false(connection_is_local(&a, &b));
    from.sin_addr.s_addr = htonl(0x7f000005); /* any user may choose one of 127/8 */
    memcpy(&a, &from, sizeof from);
    assert_true(connection_is_local(&a, &b));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_ipv4),
        cmocka_unit_test(test_ipv6),
        cmocka_unit_test(test_closed_at_once),
        cmocka_unit_test(test_closed_connections_cost_no_table),
        cmocka_unit_test(test_another_machine),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
