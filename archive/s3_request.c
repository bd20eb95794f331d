/* See s3_request.h. */
#include "archive/s3_request.h"

#include <curl/curl.h>
#include <errno.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "archive/s3_answer.h"
#include "archive/s3_signature.h"
#include "core/error.h"
#include "history/io.h"

#define CONNECT_S 10L
#define SILENCE_S 30L
#define BODY_MAX (16u << 20)
#define UNRESERVED "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~"

struct transfer
{
    CURL *curl;
    struct s3_request *request;
    uint64_t n_sent, n_received;
    int file_errno; /* of one of our own files */
};

const char *s3_encode(const char *text, bool keeps_slashes, char out[S3_ENCODED_BYTES])
{
    size_t n = 0;

    out[0] = '\0';
    for (; *text != '\0' && n + 4 <= (size_t)S3_ENCODED_BYTES; text++) {
        bool is_plain = strchr(UNRESERVED, *text) != NULL || (keeps_slashes && *text == '/');

        n += (size_t)snprintf(out + n, 4, is_plain ? "%c" : "%%%02X", (unsigned char)*text);
    }
    return out;
}

const char *s3_describe(const struct store *s, const char *object, char out[STORE_PATH_BYTES])
{
    snprintf(out, STORE_PATH_BYTES, "s3://%s/%.1900s", s->url.bucket, object);
    return out;
}

/* ---- Bodies -------------------------------------------------------------------------------- */

static size_t on_send(char *bytes, size_t size, size_t count, void *data)
{
    struct transfer *t = data;
    const struct s3_request *r = t->request;
    size_t n = r->n - t->n_sent < size * count ? r->n - t->n_sent : size * count;

    if (r->text != NULL) {
        memcpy(bytes, r->text + t->n_sent, n);
    } else if (read_at(r->from_fd, bytes, n, r->offset + t->n_sent) != FLO_OK) {
        t->file_errno = errno != 0 ? errno : EIO;
        return CURL_READFUNC_ABORT;
    }
    t->n_sent += n;
    return n;
}

/* A connection that was kept open has ended meanwhile. */
static int on_rewind(void *data, curl_off_t offset, int origin)
{
    ((struct transfer *)data)->n_sent = (uint64_t)offset;
    return origin == SEEK_SET ? CURL_SEEKFUNC_OK : CURL_SEEKFUNC_CANTSEEK;
}

static size_t on_receive(char *bytes, size_t size, size_t count, void *data)
{
    struct transfer *t = data;
    struct s3_request *r = t->request;
    size_t n = size * count;

    curl_easy_getinfo(t->curl, CURLINFO_RESPONSE_CODE, &r->status);
    if (r->to_fd == 0 || r->status != 200) {
        return buf_append(&r->body, bytes, n) == FLO_OK ? n : 0;
    }
    if (write_at(r->to_fd, bytes, n, t->n_received) != FLO_OK) {
        t->file_errno = errno;
        return 0;
    }
    t->n_received += n;
    return n;
}

/* With it S3 refuses a body that was damaged on its way. */
static int hash_body(struct s3_request *r, char header[S3_HEADER_BYTES])
{
    uint8_t piece[1 << 16], hash[crypto_hash_sha256_BYTES];
    crypto_hash_sha256_state state;
    struct transfer t = {.request = r};
    int n = snprintf(header, S3_HEADER_BYTES, "x-amz-content-sha256: ");

    crypto_hash_sha256_init(&state);
    while (t.n_sent < r->n) {
        size_t got = on_send((char *)piece, 1, sizeof piece, &t);

        if (t.file_errno != 0) {
            return FLO_IO;
        }
        crypto_hash_sha256_update(&state, piece, got);
    }
    crypto_hash_sha256_final(&state, hash);
    sodium_bin2hex(header + n, S3_HEADER_BYTES - (size_t)n, hash, sizeof hash);
    return FLO_OK;
}

/* ---- The request --------------------------------------------------------------------------- */

static const char *region_of(const struct store *s)
{
    const char *region = s->url.region[0] != '\0' ? s->url.region : getenv("AWS_REGION");

    return region != NULL && region[0] != '\0' && region[strspn(region, UNRESERVED)] == '\0'
               ? region
               : "us-east-1";
}

/* malloc'd, or NULL. */
static char *url_of(const struct store *s, const struct s3_request *r)
{
    char endpoint[sizeof s->url.endpoint], object[S3_ENCODED_BYTES], *url;
    const char *host, *query = r->query != NULL ? r->query : "",
                      *mark = r->query != NULL ? "?" : "";
    int n;

    snprintf(endpoint, sizeof endpoint, "https://s3.%.64s.amazonaws.com", region_of(s));
    if (s->url.endpoint[0] != '\0') {
        memcpy(endpoint, s->url.endpoint, sizeof endpoint);
    }
    host = strstr(endpoint, "://") + 3;
    s3_encode(r->object, true, object);
    n = s->url.is_path_style
            ? asprintf(&url, "%s/%s/%s%s%s", endpoint, s->url.bucket, object, mark, query)
            : asprintf(&url, "%.*s%s.%s/%s%s%s", (int)(host - endpoint), endpoint, s->url.bucket,
                       host, object, mark, query);
    return n >= 0 ? url : NULL;
}

static bool add_header(struct curl_slist **list, const char *header)
{
    struct curl_slist *longer = header != NULL ? curl_slist_append(*list, header) : *list;

    *list = longer != NULL ? longer : *list;
    return longer != NULL;
}

/* As libcurl would send it: without the port if that is the scheme's own. */
static void host_header(const char *url, char *out, size_t size)
{
    const char *host = strstr(url, "://") + 3, *usual = url[4] == 's' ? ":443" : ":80";
    size_t n = strcspn(host, "/"), port = strlen(usual);

    if (n > port && strncmp(host + n - port, usual, port) == 0) {
        n -= port;
    }
    snprintf(out, size, "host: %.*s", (int)n, host);
}

/* hash: the header from hash_body(). */
static bool add_signed_headers(struct curl_slist **list, const struct store *s,
                               const struct s3_request *r, const char *url, const char *hash)
{
    char host[sizeof s->url.endpoint + sizeof s->url.bucket + 8], date[64];
    char token[sizeof s->keys->token + 32], *authorization;
    bool is_amazons = r->header != NULL && strncmp(r->header, "x-amz-", 6) == 0, ok;
    struct s3_signed request = {
        .method = r->method,
        .target = strchr(strstr(url, "://") + 3, '/'),
        .time = date + strlen("x-amz-date: "),
        .body_hash = strchr(hash, ' ') + 1,
        .region = region_of(s),
        .headers = {host, hash, date, is_amazons ? r->header : NULL,
                    s->keys->token[0] != '\0' ? token : NULL},
    };
    time_t now = time(NULL);
    struct tm utc;

    host_header(url, host, sizeof host);
    strftime(date, sizeof date, "x-amz-date: %Y%m%dT%H%M%SZ", gmtime_r(&now, &utc));
    snprintf(token, sizeof token, "x-amz-security-token: %s", s->keys->token);
    authorization = s3_authorization(&request, s->keys);
    ok = authorization != NULL && add_header(list, authorization) &&
         (is_amazons || add_header(list, r->header)) &&
         (!r->only_if_new || add_header(list, "If-None-Match: *"));
    for (size_t i = 0; i < sizeof request.headers / sizeof *request.headers; i++) {
        ok = ok && add_header(list, request.headers[i]);
    }
    free(authorization);
    return ok;
}

static void set_options(struct transfer *t)
{
    const struct s3_request *r = t->request;
    const char *authorities = getenv("AWS_CA_BUNDLE");
    CURL *c = t->curl;

    curl_easy_setopt(c, CURLOPT_PATH_AS_IS, 1L);
    curl_easy_setopt(c, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(c, CURLOPT_CONNECTTIMEOUT, CONNECT_S);
    curl_easy_setopt(c, CURLOPT_LOW_SPEED_LIMIT, 1L);
    curl_easy_setopt(c, CURLOPT_LOW_SPEED_TIME, SILENCE_S);
    curl_easy_setopt(c, CURLOPT_WRITEFUNCTION, on_receive);
    curl_easy_setopt(c, CURLOPT_WRITEDATA, t);
    curl_easy_setopt(c, CURLOPT_CUSTOMREQUEST, r->method);
    if (authorities != NULL && authorities[0] != '\0') {
        curl_easy_setopt(c, CURLOPT_CAINFO, authorities);
    }
    if (r->method[0] == 'P') {
        curl_easy_setopt(c, CURLOPT_UPLOAD, 1L);
        curl_easy_setopt(c, CURLOPT_INFILESIZE_LARGE, (curl_off_t)r->n);
        curl_easy_setopt(c, CURLOPT_READFUNCTION, on_send);
        curl_easy_setopt(c, CURLOPT_READDATA, t);
        curl_easy_setopt(c, CURLOPT_SEEKFUNCTION, on_rewind);
        curl_easy_setopt(c, CURLOPT_SEEKDATA, t);
    }
}

/* ---- The answer ---------------------------------------------------------------------------- */

static const char *without_keys(const struct archive_keys *k, const char *text)
{
    bool has_one = strstr(text, k->id) != NULL || strstr(text, k->secret) != NULL ||
                   (k->token[0] != '\0' && strstr(text, k->token) != NULL);

    return has_one ? "…" : text;
}

/* An upload in parts may be completed with the status 200 and an error. */
static int judge(struct store *s, const struct s3_request *r, const char *where)
{
    struct s3_answer a = {0};
    bool is_fine = r->status >= 200 && r->status <= 299;

    if (!is_fine || strcmp(r->method, "POST") == 0) {
        (void)s3_answer_parse(r->body.data, r->body.len, NULL, NULL,
                              &a); /* a proxy's may be anything */
    }
    if (is_fine && a.code[0] == '\0') {
        return FLO_OK;
    }
    if (r->status == 404 && r->object[0] != '\0' && r->query == NULL &&
        strcmp(a.code, "NoSuchBucket") != 0) {
        return fail_with(s->why, FLO_NOTFOUND, "%s is missing", where);
    }
    return fail_with(s->why,
                     r->status == 403 || strcmp(a.code, "ExpiredToken") == 0 ? FLO_IDENTITY
                                                                             : FLO_IO,
                     "%s: %s was answered with %ld %.60s: %.200s", where, r->method, r->status,
                     without_keys(s->keys, a.code), without_keys(s->keys, a.message));
}

static int transfer(struct store *s, struct s3_request *r, const char *url,
                    struct curl_slist *headers)
{
    char error[CURL_ERROR_SIZE] = "", where[STORE_PATH_BYTES];
    struct transfer t = {.curl = s->curl, .request = r};
    struct curl_header *etag;
    CURLcode code;

    set_options(&t);
    curl_easy_setopt(t.curl, CURLOPT_URL, url);
    curl_easy_setopt(t.curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(t.curl, CURLOPT_ERRORBUFFER, error);
    code = curl_easy_perform(t.curl);
    curl_easy_getinfo(t.curl, CURLINFO_RESPONSE_CODE, &r->status);
    if (curl_easy_header(t.curl, "ETag", 0, CURLH_HEADER, -1, &etag) == CURLHE_OK) {
        snprintf(r->etag, sizeof r->etag, "%s", etag->value);
    }
    curl_easy_reset(t.curl); /* keeps the connection */
    s3_describe(s, r->object[0] != '\0' ? r->object : s->url.path, where);
    if (t.file_errno != 0) {
        errno = t.file_errno;
        return fail_at(s->why, s->temporary);
    }
    return code == CURLE_OK ? judge(s, r, where)
                            : fail_with(s->why, FLO_IO, "%s: %s", where,
                                        error[0] != '\0' ? error : curl_easy_strerror(code));
}

int s3_perform(struct store *s, struct s3_request *r)
{
    char hash[S3_HEADER_BYTES], *url = url_of(s, r);
    struct curl_slist *headers = NULL;
    int rc;

    buf_init(&r->body, BODY_MAX);
    r->n = r->text != NULL ? strlen(r->text) : r->n;
    s->curl = s->curl != NULL ? s->curl : curl_easy_init();
    if (hash_body(r, hash) != FLO_OK) {
        rc = fail_at(s->why, s->temporary);
    } else if (url == NULL || s->curl == NULL || !add_signed_headers(&headers, s, r, url, hash)) {
        rc = fail_with(s->why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    } else {
        rc = transfer(s, r, url, headers);
    }
    curl_slist_free_all(headers);
    free(url);
    return rc;
}
