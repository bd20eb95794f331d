/* Whose connection is it? See owner_of.h.
 *
 * Asked by netlink (sock_diag(7)), for the one connection. Where that is not to be had, as in
 * some containers, /proc/net/tcp has the same for all of them. Reading that table takes tens of
 * milliseconds on a busy machine. */
#include "daemon/base/owner_of.h"

#include <arpa/inet.h>
#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/time.h>
#include <unistd.h>

/* An address as 16 bytes, of which IPv4 uses the first four, and a port. */
struct end
{
    int family;
    uint32_t ip[4];
    uint16_t port; /* in network order */
};

static struct end end_of(const struct sockaddr_storage *a)
{
    struct end e = {.family = a->ss_family};

    if (a->ss_family == AF_INET) {
        const struct sockaddr_in *in = (const struct sockaddr_in *)a;
        e.ip[0] = in->sin_addr.s_addr;
        e.port = in->sin_port;
    } else {
        const struct sockaddr_in6 *in = (const struct sockaddr_in6 *)a;
        memcpy(e.ip, &in->sin6_addr, sizeof e.ip);
        e.port = in->sin6_port;
    }
    return e;
}

/* IPv4 on a socket of IPv6: its other end is one of IPv4. */
static struct end plain_end(const struct sockaddr_storage *a)
{
    struct end e = end_of(a);

    if (e.family == AF_INET6 && IN6_IS_ADDR_V4MAPPED((struct in6_addr *)e.ip)) {
        e = (struct end){.family = AF_INET, .ip = {e.ip[3]}, .port = e.port};
    }
    return e;
}

bool connection_end_is_loopback(const struct sockaddr_storage *end)
{
    struct end e;

    if (end->ss_family != AF_INET && end->ss_family != AF_INET6) {
        return false;
    }
    e = plain_end(end);
    return e.family == AF_INET ? ntohl(e.ip[0]) >> 24 == IN_LOOPBACKNET
                               : IN6_IS_ADDR_LOOPBACK((struct in6_addr *)e.ip);
}

bool connection_is_local(const struct sockaddr_storage *from, const struct sockaddr_storage *to)
{
    struct end a, b;

    if (from->ss_family != AF_INET && from->ss_family != AF_INET6) {
        return false;
    }
    a = plain_end(from);
    b = plain_end(to);
    return connection_end_is_loopback(from) || connection_end_is_loopback(to) ||
           (a.family == b.family && memcmp(a.ip, b.ip, sizeof a.ip) == 0);
}

/* ---- Asking the kernel ------------------------------------------------------------------------ */

/* Netlink says ENOENT both for a connection that is gone and on a kernel that cannot look one
 * up. Once it has found one, its word is final. */
static atomic_bool netlink_works;

struct question
{
    struct nlmsghdr head;
    struct inet_diag_req_v2 what;
};

/* Once a process has closed its socket, the kernel names root as the owner, whoever it was. Such
 * a socket no longer has an inode. */
static bool read_answer(int fd, uid_t *owner)
{
    union
    {
        struct nlmsghdr head;
        char bytes[4096];
    } answer;
    ssize_t n = recv(fd, &answer, sizeof answer, 0);
    const struct inet_diag_msg *m = NLMSG_DATA(&answer.head);

    if (n < (ssize_t)NLMSG_LENGTH(sizeof *m) || answer.head.nlmsg_type != SOCK_DIAG_BY_FAMILY) {
        return false;
    }
    netlink_works = true;
    *owner = m->idiag_uid;
    return m->idiag_inode != 0;
}

bool owner_by_netlink(const struct sockaddr_storage *from, const struct sockaddr_storage *to,
                      uid_t *owner)
{
    struct end a = plain_end(from), b = plain_end(to);
    struct question q = {
        .head = {.nlmsg_len = sizeof q, .nlmsg_type = SOCK_DIAG_BY_FAMILY,
                 .nlmsg_flags = NLM_F_REQUEST},
        .what = {.sdiag_family = (uint8_t)a.family, .sdiag_protocol = IPPROTO_TCP,
                 .idiag_states = ~0u}};
    struct sockaddr_nl kernel = {.nl_family = AF_NETLINK};
    struct timeval limit = {.tv_sec = 1};
    int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    bool found;

    if (fd < 0) {
        return false;
    }
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
    memcpy(q.what.id.idiag_src, a.ip, sizeof a.ip);
    memcpy(q.what.id.idiag_dst, b.ip, sizeof b.ip);
    q.what.id.idiag_sport = a.port;
    q.what.id.idiag_dport = b.port;
    q.what.id.idiag_cookie[0] = q.what.id.idiag_cookie[1] = INET_DIAG_NOCOOKIE;
    found = sendto(fd, &q, sizeof q, 0, (struct sockaddr *)&kernel, sizeof kernel) ==
                sizeof q &&
            read_answer(fd, owner);
    close(fd);
    return found;
}

/* "0100007F:1CE9", as the kernel prints it. */
static void print_end(const struct end *e, char out[48])
{
    int n = 0;

    for (int i = 0; i < (e->family == AF_INET ? 1 : 4); i++) {
        n += snprintf(out + n, 48 - (size_t)n, "%08X", e->ip[i]);
    }
    snprintf(out + n, 48 - (size_t)n, ":%04X", ntohs(e->port));
}

bool owner_by_table(const struct sockaddr_storage *from, const struct sockaddr_storage *to,
                    uid_t *owner)
{
    struct end from_end = plain_end(from), to_end = plain_end(to);
    FILE *f = fopen(from_end.family == AF_INET ? "/proc/net/tcp" : "/proc/net/tcp6", "re");
    char line[512], a[48], b[48], seen_a[48], seen_b[48];
    bool found = false;
    unsigned uid;
    unsigned long inode = 0;

    if (f == NULL) {
        return false;
    }
    print_end(&from_end, a);
    print_end(&to_end, b);
    while (!found && fgets(line, sizeof line, f) != NULL) {
        found = sscanf(line, " %*d: %47s %47s %*x %*x:%*x %*x:%*x %*x %u %*u %lu", seen_a,
                       seen_b, &uid, &inode) == 4 &&
                strcmp(a, seen_a) == 0 && strcmp(b, seen_b) == 0;
    }
    fclose(f);
    if (found) {
        *owner = uid;
    }
    return found && inode != 0;
}

bool connection_owner(const struct sockaddr_storage *from, const struct sockaddr_storage *to,
                      uid_t *owner)
{
    return owner_by_netlink(from, to, owner) ||
           (!netlink_works && owner_by_table(from, to, owner));
}
