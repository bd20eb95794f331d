/* One signed request to S3. It has 10 s to connect, and fails after 30 s without a byte.
 * Redirections are not followed. */
#ifndef FLOTILLA_ARCHIVE_S3_REQUEST_H
#define FLOTILLA_ARCHIVE_S3_REQUEST_H

#include "archive/store.h"
#include "core/buf.h"

#define S3_ENCODED_BYTES (3 * STORE_PATH_BYTES)
#define S3_HEADER_BYTES 160

struct s3_request
{
    const char *method;
    const char *object; /* "": the bucket */
    const char *query;  /* encoded, in the order of the names, each with its "="; or NULL */
    const char *header; /* one more, or NULL; if it is "x-amz-meta-...", in lower case */
    bool only_if_new;   /* If-None-Match */

    /* What is sent: this text, or else a part of a file. */
    const char *text;
    int from_fd;
    uint64_t offset, n;

    int to_fd; /* not 0: gets the body, unless that is an error's */

    long status;
    struct buf body; /* the caller's to close */
    char etag[S3_HEADER_BYTES];
};

/* Errors are those of store.h. */
int s3_perform(struct store *s, struct s3_request *r);

/* Percent-encode as the signature wants it. Returns out. */
const char *s3_encode(const char *text, bool keeps_slashes, char out[S3_ENCODED_BYTES]);

/* "s3://bucket/object" */
const char *s3_describe(const struct store *s, const char *object, char out[STORE_PATH_BYTES]);

#endif
