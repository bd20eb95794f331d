/* Making a cut visible in HTTP/1.0, which nginx speaks to its upstream by default.
 *
 * There, a body of unknown length ends when the connection is closed, so a cut would look like its end. Until
 * such a body is complete, its connection therefore ends with a TCP reset, even if the daemon is killed.
 * nginx ignores a reset under TLS, so consumers also check their cursor (doc/reference/changes.md). */
#ifndef FLOTILLA_HTTP_RESET_H
#define FLOTILLA_HTTP_RESET_H

#include <sys/types.h>

struct http_request;

/* Before such a body is queued. It does nothing for HTTP/1.1, whose chunks show the end. */
void reset_arm(const struct http_request *req);

/* The two ends of the body. Each returns what its reader has to return to MHD. */
ssize_t reset_finish_body(const struct http_request *req);
ssize_t reset_cut_body(const struct http_request *req);

/* Call it before shutdown(), which would send an orderly end. */
void reset_if_armed(int fd);

#endif
