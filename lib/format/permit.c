/* See permit.h. */
#define _GNU_SOURCE
#include "lib/format/permit.h"

#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#define PATIENCE_S 10

/* One byte, with one descriptor. */
struct answer
{
    struct msghdr header;
    struct iovec data;
    alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
    char byte;
};

static void answer_init(struct answer *a)
{
    *a = (struct answer){
        .header = {.msg_iov = &a->data, .msg_iovlen = 1, .msg_control = a->control, .msg_controllen = sizeof a->control},
        .data = {&a->byte, 1}};
}

void permit_send(int connection, int permit)
{
    struct cmsghdr rights = {.cmsg_len = CMSG_LEN(sizeof permit), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
    struct answer a;

    answer_init(&a);
    memcpy(a.control, &rights, sizeof rights);
    memcpy(a.control + CMSG_LEN(0), &permit, sizeof permit);
    (void)sendmsg(connection, &a.header, MSG_DONTWAIT | MSG_NOSIGNAL);
}

static int receive(int connection)
{
    struct answer a;
    int permit = -1;
    ssize_t n;

    answer_init(&a);
    do {
        n = recvmsg(connection, &a.header, MSG_CMSG_CLOEXEC);
    } while (n < 0 && errno == EINTR);
    if (n == 1 && a.header.msg_controllen >= CMSG_LEN(sizeof permit)) {
        memcpy(&permit, a.control + CMSG_LEN(0), sizeof permit);
    }
    return permit;
}

static bool connect_through_signals(int connection, const struct sockaddr_un *address, socklen_t n)
{
    int rc;

    do {
        rc = connect(connection, (const struct sockaddr *)address, n);
    } while (rc != 0 && errno == EINTR);
    return rc == 0;
}

/* Any user can take the name once the supervisor is gone. */
static bool connect_to_root(int connection, const char *name)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    struct timeval patience = {.tv_sec = PATIENCE_S};
    struct ucred peer;
    size_t n = strnlen(name, sizeof address.sun_path - 1);
    socklen_t n_address = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + 1 + n), n_peer = sizeof peer;

    memcpy(address.sun_path + 1, name, n);
    return setsockopt(connection, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience) == 0 &&
           setsockopt(connection, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience) == 0 &&
           connect_through_signals(connection, &address, n_address) &&
           getsockopt(connection, SOL_SOCKET, SO_PEERCRED, &peer, &n_peer) == 0 && peer.uid == 0;
}

int permit_open(const char *path)
{
    const char *name = getenv(PERMIT_SOCKET_VARIABLE);
    int permit = open(path, O_RDWR | O_CLOEXEC), connection;

    if (permit >= 0 || name == NULL) {
        return permit;
    }
    connection = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connection < 0) {
        return -1;
    }
    if (connect_to_root(connection, name)) {
        permit = receive(connection);
    }
    close(connection);
    return permit;
}
