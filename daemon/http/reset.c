/* See reset.h. Closing a socket that lingers for 0 seconds resets it. These calls fail only if the connection
 * has ended already. */
#include "daemon/http/reset.h"

#include <sys/socket.h>

#include "daemon/http/http_routes.h"

static int socket_of(const struct http_request *req)
{
    const union MHD_ConnectionInfo *info = MHD_get_connection_info(req->c, MHD_CONNECTION_INFO_CONNECTION_FD);

    return info != NULL ? info->connect_fd : -1;
}

static void set_armed(const struct http_request *req, bool is_armed)
{
    const struct linger linger = {.l_onoff = is_armed};

    if (req->close_ends_body) {
        (void)setsockopt(socket_of(req), SOL_SOCKET, SO_LINGER, &linger, sizeof linger);
    }
}

void reset_arm(const struct http_request *req)
{
    set_armed(req, true);
}

ssize_t reset_finish_body(const struct http_request *req)
{
    set_armed(req, false);
    return MHD_CONTENT_READER_END_OF_STREAM;
}

ssize_t reset_cut_body(const struct http_request *req)
{
    reset_if_armed(socket_of(req));
    return MHD_CONTENT_READER_END_WITH_ERROR;
}

/* Connecting to AF_UNSPEC resets the connection, and leaves the descriptor for MHD to close. */
void reset_if_armed(int fd)
{
    const struct sockaddr nowhere = {.sa_family = AF_UNSPEC};
    struct linger linger;
    socklen_t n = sizeof linger;

    if (getsockopt(fd, SOL_SOCKET, SO_LINGER, &linger, &n) == 0 && linger.l_onoff) {
        (void)connect(fd, &nowhere, sizeof nowhere);
    }
}
