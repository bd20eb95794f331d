/* See s3_verdict.h. */
#include "lib/archive/s3_verdict.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "lib/archive/s3_answer.h"
#include "lib/base/error.h"
#include "lib/history/io.h"

static bool begins_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

static bool is_among(const char *code, const char *const *codes)
{
    while (*codes != NULL && strcmp(code, *codes) != 0) {
        codes++;
    }
    return *codes != NULL;
}

/* ---- Success ------------------------------------------------------------------------------- */

/* libcurl has compared the body with Content-Length, but knows nothing of the range. */
static bool has_wanted_range(const struct s3_request *r)
{
    const char *slash = strchr(r->content_range, '/');

    if (r->peek_bytes == 0) {
        return false;
    }
    if (slash == NULL || !isdigit((unsigned char)slash[1])) {
        return true; /* the server does not tell the file's size */
    }
    return begins_with(r->content_range, "bytes 0-") &&
           (r->body.len >= r->peek_bytes || r->body.len == strtoull(slash + 1, NULL, 10));
}

static bool is_as_expected(const struct s3_request *r, const struct s3_answer *a, bool is_whole_xml)
{
    bool is_web_page =
        r->body.len > 0 && r->etag[0] == '\0' && begins_with(r->content_type, "text/html");

    switch (r->expects) {
    case S3_NOTHING:
        return !is_web_page && strcmp(a->root, "Error") != 0;
    case S3_FILE:
        return !is_web_page && (r->status == 200 || (r->status == 206 && has_wanted_range(r)));
    case S3_LISTING:
        return is_whole_xml && strcmp(a->root, "ListBucketResult") == 0 &&
               (!a->is_truncated || a->next[0] != '\0');
    case S3_UPLOAD_BEGUN:
        return is_whole_xml && a->upload[0] != '\0';
    case S3_PART_STORED: /* the ETag goes into XML */
        return r->etag[0] != '\0' && strpbrk(r->etag, "<&") == NULL;
    case S3_UPLOAD_COMPLETED: /* servers differ in how the name ends */
        return is_whole_xml && begins_with(a->root, "CompleteMultipartUpload");
    }
    return false;
}

/* ---- Errors -------------------------------------------------------------------------------- */

static bool refuses_keys(const struct s3_request *r, const char *code)
{
    static const char *const codes[] = {
        "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken",    "InvalidToken",
        "InvalidTokenId",     "TokenRefreshRequired",  "InvalidSecurity", NULL};

    if (r->status == 403 && (code[0] == '\0' || strcmp(code, "AccessDenied") == 0)) {
        /* Buckets for backups often forbid deleting, also to keys that are valid. */
        return strcmp(r->method, "DELETE") != 0;
    }
    return r->status == 401 || is_among(code, codes);
}

static bool is_transient(long status, const char *code)
{
    static const char *const codes[] = {"InternalError", "SlowDown", "RequestTimeout", NULL};

    return (status >= 500 && status != 501) || status == 429 || status == 408 ||
           is_among(code, codes);
}

static const char *without_keys(const struct archive_keys *k, const char *text)
{
    bool has_one = strstr(text, k->id) != NULL || strstr(text, k->secret) != NULL ||
                   (k->token[0] != '\0' && strstr(text, k->token) != NULL);

    return has_one ? "…" : text;
}

int s3_verdict(struct store *s, const struct s3_request *r, const char *where,
               enum s3_failure *failure)
{
    struct s3_answer a;
    bool is_whole_xml = s3_answer_parse(r->body.data, r->body.len, NULL, NULL, &a) == FLO_OK;
    bool is_stored_file = r->expects == S3_FILE && r->etag[0] != '\0'; /* it may have any content */

    *failure = S3_FINAL;
    if (r->status >= 200 && r->status <= 299 && (a.code[0] == '\0' || is_stored_file)) {
        if (is_as_expected(r, &a, is_whole_xml)) {
            return FLO_OK;
        }
        *failure = S3_UNAVAILABLE;
        return fail_with(s->why, FLO_IO,
                         "%s: the answer to %s is incomplete or not from S3: is "
                         "the endpoint right?",
                         where, r->method);
    }
    if (r->status == 404 && r->query == NULL && strcmp(r->method, "PUT") != 0 &&
        strcmp(a.code, "NoSuchBucket") != 0) {
        return fail_with(s->why, FLO_NOTFOUND, "%s is missing", where);
    }
    if (r->expects == S3_FILE && strcmp(a.code, "InvalidObjectState") == 0) {
        return fail_with(s->why, FLO_CORRUPT,
                         "%s cannot be read in its storage class (InvalidObjectState): restore it "
                         "with the provider's tools, and exempt the archive from rules that move "
                         "files to cold storage",
                         where);
    }
    if (is_transient(r->status, a.code)) {
        *failure = S3_TRANSIENT;
    }
    return fail_with(s->why, refuses_keys(r, a.code) ? FLO_IDENTITY : FLO_IO,
                     "%s: %s was answered with %ld %.60s: %.200s", where, r->method, r->status,
                     without_keys(s->keys, a.code), without_keys(s->keys, a.message));
}
