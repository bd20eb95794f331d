/* One signed request to S3. It has 10 s to connect, and fails after 30 s without a byte.
 * Redirections are not followed.
 *
 * A GET or a part of an upload is repeated, with growing pauses, after a failure that may pass;
 * `tries` in s3_request.c says how often. Any request is repeated if the server refuses our time. */
#ifndef FLOTILLA_ARCHIVE_S3_REQUEST_H
#define FLOTILLA_ARCHIVE_S3_REQUEST_H

#include "lib/archive/store.h"
#include "lib/base/buf.h"

#define S3_ENCODED_BYTES (3 * STORE_PATH_BYTES)
#define S3_HEADER_BYTES 160

/* What a successful answer must be. */
enum s3_expected {
    S3_NOTHING,
    S3_FILE,
    S3_LISTING,
    S3_UPLOAD_BEGUN,
    S3_PART_STORED,
    S3_UPLOAD_COMPLETED
};

struct s3_request
{
    const char *method;
    enum s3_expected expects;
    const char *object; /* "": the bucket */
    const char *query;  /* encoded, in the order of the names, each with its "="; or NULL */
    const char *header; /* "x-amz-meta-name: value" with the name in lower case, or NULL */
    bool only_if_new;   /* If-None-Match */

    /* What is sent: this text, or else a part of a file. */
    const char *text;
    int from_fd;
    uint64_t offset, n;

    int to_fd;         /* not 0: gets a file, of which `body` then has only the beginning */
    size_t peek_bytes; /* not 0: only so many bytes of a file are wanted */

    /* The answer. A header that it lacks is "". */
    long status;
    struct buf body; /* the caller's to close */
    char etag[S3_HEADER_BYTES], content_type[S3_HEADER_BYTES], content_range[S3_HEADER_BYTES];
    char date[S3_HEADER_BYTES];
};

/* Errors are those of store.h. */
int s3_perform(struct store *s, struct s3_request *r);

/* Percent-encode as the signature wants it. Returns out. */
const char *s3_encode(const char *text, bool keeps_slashes, char out[S3_ENCODED_BYTES]);

/* "s3://bucket/object" */
const char *s3_describe(const struct store *s, const char *object, char out[STORE_PATH_BYTES]);

#endif
