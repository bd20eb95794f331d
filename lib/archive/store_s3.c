/* An archive in a bucket; see store.h. */
#include <curl/curl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/archive/s3_answer.h"
#include "lib/archive/s3_request.h"
#include "lib/base/error.h"
#include "lib/history/io.h"

#define PART_BYTES (32u << 20) /* a longer file goes in parts */
#define PARTS_MAX 10000
#define PAGES_MAX 100000 /* of a listing */
#define QUERY_BYTES (3 * S3_ENCODED_BYTES + 128)

/* With a slash at its end, or empty. Returns its length. */
static size_t prefix_of(const struct store *s, const struct store_key *key,
                        char out[STORE_PATH_BYTES])
{
    int n = snprintf(out, STORE_PATH_BYTES, "%s%s", s->url.path, s->url.path[0] != '\0' ? "/" : "");

    if (key->line != NULL) {
        n += snprintf(out + n, STORE_PATH_BYTES - (size_t)n, "%s/", key->line);
    }
    if (key->line != NULL && key->level != LEVEL_NONE) {
        n += snprintf(out + n, STORE_PATH_BYTES - (size_t)n, key->is_foreign ? "ltx/%u/" : "%04x/",
                      (unsigned)key->level);
    }
    return (size_t)n;
}

static const char *object_of(const struct store *s, const struct store_key *key,
                             char out[STORE_PATH_BYTES])
{
    size_t n = prefix_of(s, key, out);

    snprintf(out + n, STORE_PATH_BYTES - n, "%s", key->name);
    return out;
}

static const char *describe(const struct store *s, const struct store_key *key,
                            char out[STORE_PATH_BYTES])
{
    char object[STORE_PATH_BYTES];

    return s3_describe(s, object_of(s, key, object), out);
}

/* For requests whose answer has no body that matters. */
static int ask(struct store *s, struct s3_request *r)
{
    int rc = s3_perform(s, r);

    buf_close(&r->body);
    return rc;
}

/* s3_perform has checked the whole answer, so `found` sees nothing of a try that has failed. */
static int ask_and_parse(struct store *s, struct s3_request *r, store_found *found, void *data,
                         struct s3_answer *out)
{
    int rc = s3_perform(s, r);

    if (rc == FLO_OK) {
        rc = s3_answer_parse(r->body.data, r->body.len, found, data, out);
    }
    buf_close(&r->body);
    return rc == FLO_NOMEM ? fail_with(s->why, rc, "%s", flo_strerror(rc)) : rc;
}

/* ---- Reading ------------------------------------------------------------------------------- */

struct listing
{
    char prefix[STORE_PATH_BYTES];
    size_t n;
    bool wants_folders;
    store_found *found;
    void *data;
};

static int take_key(void *data, const char *key, uint64_t bytes)
{
    const struct listing *l = data;
    char name[S3_TEXT_BYTES];
    size_t n;

    /* Some servers list the folder itself. */
    if (strncmp(key, l->prefix, l->n) != 0 || key[l->n] == '\0') {
        return FLO_OK;
    }
    n = strcspn(key + l->n, "/");
    snprintf(name, sizeof name, "%.*s", (int)n, key + l->n);
    return (key[l->n + n] == '/') == l->wants_folders ? l->found(l->data, name, bytes) : FLO_OK;
}

static int list(struct store *s, const struct store_key *key, store_found *found, void *data)
{
    struct listing l = {.wants_folders = key->line == NULL, .found = found, .data = data};
    char query[QUERY_BYTES], object[STORE_PATH_BYTES];
    char next[S3_ENCODED_BYTES], prefix[S3_ENCODED_BYTES], after[S3_ENCODED_BYTES];
    struct s3_answer a = {.is_truncated = true};
    int rc = FLO_OK;

    l.n = prefix_of(s, key, l.prefix);
    s3_encode(l.prefix, false, prefix);
    for (unsigned page = 0; rc == FLO_OK && a.is_truncated; page++) {
        struct s3_request r = {
            .method = "GET", .expects = S3_LISTING, .object = "", .query = query};
        char token[sizeof a.next];

        s3_encode(page == 0 && key->name[0] != '\0' ? object_of(s, key, object) : "", false, after);
        snprintf(query, sizeof query, "%s%s%sdelimiter=%%2F&list-type=2&prefix=%s%s%s",
                 page > 0 ? "continuation-token=" : "", s3_encode(a.next, false, next),
                 page > 0 ? "&" : "", prefix, after[0] != '\0' ? "&start-after=" : "", after);
        memcpy(token, a.next, sizeof token);
        rc = ask_and_parse(s, &r, take_key, &l, &a);
        if (rc == FLO_OK && a.is_truncated && (strcmp(a.next, token) == 0 || page == PAGES_MAX)) {
            rc = fail_with(s->why, FLO_IO,
                           "%s: the listing does not end: does the server support ListObjectsV2?",
                           s3_describe(s, l.prefix, object));
        }
    }
    return rc;
}

static int peek(struct store *s, const struct store_key *key, void *bytes, size_t *n)
{
    char object[STORE_PATH_BYTES];
    struct s3_request r = {
        .method = "GET", .expects = S3_FILE, .object = object_of(s, key, object), .peek_bytes = *n};
    int rc = s3_perform(s, &r);

    *n = rc != FLO_OK ? 0 : r.body.len < *n ? r.body.len : *n;
    if (*n > 0) {
        memcpy(bytes, r.body.data, *n);
    }
    buf_close(&r.body);
    return r.status == 416 ? FLO_OK : rc; /* it is empty */
}

static int get(struct store *s, const struct store_key *key, int *fd)
{
    char object[STORE_PATH_BYTES];
    struct s3_request r = {.method = "GET",
                           .expects = S3_FILE,
                           .object = object_of(s, key, object),
                           .to_fd = open_temporary(s->temporary)};
    int rc = r.to_fd >= 0 ? ask(s, &r) : fail_at(s->why, s->temporary);

    if (rc == FLO_OK) {
        *fd = r.to_fd;
    } else if (r.to_fd >= 0) {
        close(r.to_fd);
    }
    return rc;
}

/* ---- Writing ------------------------------------------------------------------------------- */

/* Writes what completes the upload. */
static int put_parts(struct store *s, const struct s3_request *whole, const char *upload, FILE *xml)
{
    uint64_t size = whole->n / PARTS_MAX < PART_BYTES ? PART_BYTES : whole->n / PARTS_MAX + 1;
    char query[QUERY_BYTES];
    int rc = FLO_OK;

    fputs("<CompleteMultipartUpload>", xml);
    for (unsigned i = 0; i * size < whole->n && rc == FLO_OK; i++) {
        struct s3_request r = {.method = "PUT",
                               .expects = S3_PART_STORED,
                               .object = whole->object,
                               .query = query,
                               .from_fd = whole->from_fd,
                               .offset = i * size};

        r.n = whole->n - r.offset < size ? whole->n - r.offset : size;
        snprintf(query, sizeof query, "partNumber=%u&%s", i + 1, upload);
        rc = ask(s, &r);
        fprintf(xml, "<Part><PartNumber>%u</PartNumber><ETag>%s</ETag></Part>", i + 1, r.etag);
    }
    fputs("</CompleteMultipartUpload>", xml);
    return rc;
}

static int put_in_parts(struct store *s, const struct s3_request *whole)
{
    struct s3_request r = {.method = "POST",
                           .expects = S3_UPLOAD_BEGUN,
                           .object = whole->object,
                           .query = "uploads=",
                           .header = whole->header};
    char upload[S3_ENCODED_BYTES + 16], encoded[S3_ENCODED_BYTES], why[sizeof s->why], *text = NULL;
    struct s3_answer a;
    size_t n;
    FILE *xml;
    int rc = ask_and_parse(s, &r, NULL, NULL, &a);

    if (rc != FLO_OK) {
        return rc;
    }
    snprintf(upload, sizeof upload, "uploadId=%s", s3_encode(a.upload, false, encoded));
    xml = open_memstream(&text, &n);
    rc = xml != NULL ? put_parts(s, whole, upload, xml) : FLO_OK;
    if (xml == NULL || fclose(xml) != 0) {
        rc = fail_with(s->why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    }
    if (rc == FLO_OK) {
        rc = ask(s, &(struct s3_request){.method = "POST",
                                         .expects = S3_UPLOAD_COMPLETED,
                                         .object = whole->object,
                                         .query = upload,
                                         .text = text});
    }
    free(text);
    if (rc != FLO_OK) { /* or the parts are paid for; the first failure is the one to tell */
        memcpy(why, s->why, sizeof why);
        (void)ask(
            s, &(struct s3_request){.method = "DELETE", .object = whole->object, .query = upload});
        memcpy(s->why, why, sizeof why);
    }
    return rc;
}

static int put_if_new(struct store *s, const struct store_key *key, struct s3_request *r)
{
    char where[STORE_PATH_BYTES], byte;
    bool exists;
    int rc;

    r->only_if_new = true;
    rc = ask(s, r);
    exists = r->status == 412 || r->status == 409; /* 409: another writer is creating it */
    if (rc == FLO_IO && (r->status == 501 || r->status == 400)) {
        /* The server has no conditional writes. */
        rc = peek(s, key, &byte, &(size_t){1});
        exists = rc == FLO_OK || rc == FLO_CORRUPT;
        if (rc == FLO_NOTFOUND) {
            r->only_if_new = false;
            rc = ask(s, r);
        }
    }
    return exists ? fail_with(s->why, FLO_EXISTS, "%s exists", describe(s, key, where)) : rc;
}

static int put_object(struct store *s, const struct store_key *key, int fd, int64_t time_us,
                      bool only_if_new)
{
    char object[STORE_PATH_BYTES], header[S3_HEADER_BYTES], time[MOMENT_TIME_BYTES];
    struct s3_request r = {
        .method = "PUT", .object = object_of(s, key, object), .header = header, .from_fd = fd};
    struct stat st;

    if (fstat(fd, &st) != 0) {
        return fail_at(s->why, s->temporary);
    }
    r.n = (uint64_t)st.st_size;
    snprintf(header, sizeof header, "x-amz-meta-litestream-timestamp: %s",
             moment_exact_time(time_us, time));
    if (only_if_new) {
        return put_if_new(s, key, &r);
    }
    return r.n > PART_BYTES ? put_in_parts(s, &r) : ask(s, &r);
}

static int put(struct store *s, const struct store_key *key, int fd, int64_t time_us)
{
    return put_object(s, key, fd, time_us, false);
}

static int create(struct store *s, const struct store_key *key, int fd, int64_t time_us)
{
    return put_object(s, key, fd, time_us, true);
}

static int prepare_nothing(struct store *s, bool may_make)
{
    (void)s;
    (void)may_make;
    return FLO_OK;
}

static int remove_object(struct store *s, const struct store_key *key)
{
    char object[STORE_PATH_BYTES];
    int rc = ask(s, &(struct s3_request){.method = "DELETE", .object = object_of(s, key, object)});

    return rc == FLO_NOTFOUND ? FLO_OK : rc;
}

static void close_connection(struct store *s)
{
    curl_easy_cleanup(s->curl);
    s->curl = NULL;
}

const struct store_methods store_s3 = {
    .prepare = prepare_nothing,
    .list = list,
    .peek = peek,
    .get = get,
    .put = put,
    .create = create,
    .remove = remove_object,
    .describe = describe,
    .close = close_connection,
};
