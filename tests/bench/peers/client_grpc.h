/* One connection to a gRPC server, by libnghttp2. (libcurl 7.88 cannot use an
 * HTTP/2 connection again after an answer with trailers, which gRPC's have.) */
#ifndef FLOTILLA_BENCH_PEERS_CLIENT_GRPC_H
#define FLOTILLA_BENCH_PEERS_CLIENT_GRPC_H

#include <nghttp2/nghttp2.h>

#include "tests/bench/peers/client.h"

struct grpc
{
    int fd;
    nghttp2_session *session;
    char authority[128]; /* HOST:PORT */
    struct text request, answer; /* messages with their five bytes before them */
    size_t sent; /* of the request */
    bool ended; /* the answer */
    int status; /* gRPC's; -1: none came */
};

void *grpc_open(const char *target);
/* Sends the request and waits for the answer. DONE when there is one, whatever
 * its status. */
enum outcome grpc_ask(struct grpc *g, const char *path);
int grpc_fd(void *connection);
void grpc_close(void *connection);

#endif
