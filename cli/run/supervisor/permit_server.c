/* See permit_server.h. */
#include "cli/run/supervisor/permit_server.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/format/permit.h"
#include "cli/run/descendants.h"

#define AGAIN_MS 50

static int listener, permit;

static void *serve(void *unused)
{
    for (;;) {
        int connection = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
        struct ucred peer;
        socklen_t n = sizeof peer;

        if (connection < 0) {
            sleep_ms(AGAIN_MS);
            continue;
        }
        if (getsockopt(connection, SOL_SOCKET, SO_PEERCRED, &peer, &n) == 0 && descendants_include(peer.pid)) {
            permit_send(connection, permit);
        }
        close(connection);
    }
    return unused;
}

/* Given no name, the kernel chooses a free one of five hex digits. Returns 0 or an errno. */
static int begin_to_listen(void)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    socklen_t n = sizeof address;

    listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (listener < 0 || bind(listener, (struct sockaddr *)&address, sizeof address.sun_family) != 0 ||
        listen(listener, SOMAXCONN) != 0 || getsockname(listener, (struct sockaddr *)&address, &n) != 0 ||
        setenv(PERMIT_SOCKET_VARIABLE, address.sun_path + 1, 1) != 0) {
        return errno;
    }
    return 0;
}

void permit_server_start(int permit_fd)
{
    pthread_t thread;
    int rc;

    unsetenv(PERMIT_SOCKET_VARIABLE); /* an outer runner has another lease */
    if (geteuid() != 0) {
        return;
    }
    permit = permit_fd;
    rc = begin_to_listen();
    if (rc == 0) {
        rc = pthread_create(&thread, NULL, serve, NULL);
    }
    if (rc != 0) {
        close(listener);
        complain("cannot serve processes that change their user: %s; start 'flotilla run' as that user", strerror(rc));
    }
}
