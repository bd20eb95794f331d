/* What an answer of S3 means. The status alone does not tell: S3 may send 200 and then fail, a proxy
 * may answer in its place, and 403 has other causes than the keys. */
#ifndef FLOTILLA_ARCHIVE_S3_VERDICT_H
#define FLOTILLA_ARCHIVE_S3_VERDICT_H

#include "lib/archive/s3_request.h"

/* The kind of a failure, which decides how often the request is repeated. */
enum s3_failure {
    S3_FINAL,
    S3_TRANSIENT,   /* overload, an internal error, a broken connection */
    S3_UNAVAILABLE, /* no connection, or no valid answer: the endpoint may be wrong */
    S3_TIMED_OUT
};

/* For a request that has its answer. Returns FLO_OK or an error of store.h, whose reason begins
 * with `where`. Always sets *failure. */
int s3_verdict(struct store *s, const struct s3_request *r, const char *where,
               enum s3_failure *failure);

#endif
