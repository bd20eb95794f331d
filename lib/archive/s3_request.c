/* See s3_request.h. */
#include "lib/archive/s3_request.h"

#include <curl/curl.h>
#include <errno.h>
#include <gnutls/crypto.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "lib/archive/s3_signature.h"
#include "lib/archive/s3_verdict.h"
#include "lib/archive/system_ca.h"
#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/history/io.h"

#define CONNECT_S 10L
#define SILENCE_S 30L
#define BODY_MAX (16u << 20)
#define ERROR_BYTES 4096 /* of a download, enough to recognize an error in its place */
#define MD5_BYTES 16
#define FIRST_PAUSE_MS 100u
#define CLOCK_TOLERANCE_S 60
#define UNRESERVED "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~"

/* The pauses double: they add up to at most 0.7 s for 4 tries, 1.5 s for 5 and 12.7 s for 8. The
 * archiver comes back by itself, and has other databases to send meanwhile. */
static const struct
{
    unsigned reader, writer;
} tries[] = {
    [S3_FINAL] = {1, 1},
    [S3_TRANSIENT] = {8, 4},
    [S3_UNAVAILABLE] = {5, 3},
    [S3_TIMED_OUT] = {3, 1},
};

/* The headers with the checksums of what is sent; md5 may be "". */
struct checksums
{
    char sha256[S3_HEADER_BYTES], md5[S3_HEADER_BYTES];
};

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
    if (r->body.len < ERROR_BYTES && buf_append(&r->body, bytes, n) != FLO_OK) {
        return 0;
    }
    if (write_at(r->to_fd, bytes, n, t->n_received) != FLO_OK) {
        t->file_errno = errno;
        return 0;
    }
    t->n_received += n;
    return n;
}

/* With them S3 refuses a body that was damaged on its way. A bucket with Object Lock demands
 * Content-MD5 too; it is left out where the system's policy forbids MD5. False with errno. */
static bool hash_body(struct s3_request *r, struct checksums *out)
{
    uint8_t piece[1 << 16], hash[crypto_hash_sha256_BYTES];
    char text[2 * sizeof hash + 1];
    crypto_hash_sha256_state sha256;
    gnutls_hash_hd_t md5 = NULL;
    bool has_md5 = strcmp(r->method, "PUT") == 0 && gnutls_hash_init(&md5, GNUTLS_DIG_MD5) == 0;
    struct transfer t = {.request = r};

    crypto_hash_sha256_init(&sha256);
    while (t.n_sent < r->n) {
        size_t got = on_send((char *)piece, 1, sizeof piece, &t);

        if (t.file_errno != 0) {
            break;
        }
        crypto_hash_sha256_update(&sha256, piece, got);
        if (has_md5) {
            (void)gnutls_hash(md5, piece, got); /* the server would refuse a wrong sum */
        }
    }
    crypto_hash_sha256_final(&sha256, hash);
    sodium_bin2hex(text, sizeof text, hash, sizeof hash);
    snprintf(out->sha256, sizeof out->sha256, "x-amz-content-sha256: %s", text);
    out->md5[0] = '\0';
    if (has_md5) {
        gnutls_hash_deinit(md5, hash);
        sodium_bin2base64(text, sizeof text, hash, MD5_BYTES, sodium_base64_VARIANT_ORIGINAL);
        snprintf(out->md5, sizeof out->md5, "content-md5: %s", text);
    }
    errno = t.file_errno;
    return t.file_errno == 0;
}

/* ---- The request --------------------------------------------------------------------------- */

/* malloc'd, or NULL. */
static char *url_of(const struct store *s, const struct s3_request *r)
{
    char endpoint[sizeof s->url.endpoint], object[S3_ENCODED_BYTES], *url;
    const char *host, *query = r->query != NULL ? r->query : "",
                      *mark = r->query != NULL ? "?" : "";
    int n;

    snprintf(endpoint, sizeof endpoint, "https://s3.%.64s.amazonaws.com", s->url.region);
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

static bool add_headers(struct curl_slist **list, const struct store *s, const struct s3_request *r,
                        const char *url, const struct checksums *sums)
{
    char host[sizeof s->url.endpoint + sizeof s->url.bucket + 8], date[64], range[64];
    char token[sizeof s->keys->token + 32], *authorization;
    struct s3_signed request = {
        .method = r->method,
        .target = strchr(strstr(url, "://") + 3, '/'),
        .time = date + strlen("x-amz-date: "),
        .body_hash = strchr(sums->sha256, ' ') + 1,
        .region = s->url.region,
        .headers = {sums->md5[0] != '\0' ? sums->md5 : NULL, host, sums->sha256, date, r->header,
                    s->keys->token[0] != '\0' ? token : NULL},
    };
    time_t now = time(NULL) + s->clock_offset_s;
    struct tm utc;
    bool ok;

    host_header(url, host, sizeof host);
    strftime(date, sizeof date, "x-amz-date: %Y%m%dT%H%M%SZ", gmtime_r(&now, &utc));
    snprintf(token, sizeof token, "x-amz-security-token: %s", s->keys->token);
    snprintf(range, sizeof range, "Range: bytes=0-%zu", r->peek_bytes - 1);
    authorization = s3_authorization(&request, s->keys);
    ok = authorization != NULL && add_header(list, authorization) &&
         (r->peek_bytes == 0 || add_header(list, range)) &&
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
    } else {
        system_ca_use(c);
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

static void copy_header(CURL *curl, const char *name, char out[S3_HEADER_BYTES])
{
    struct curl_header *h;
    bool is_there = curl_easy_header(curl, name, 0, CURLH_HEADER, -1, &h) == CURLHE_OK;

    snprintf(out, S3_HEADER_BYTES, "%s", is_there ? h->value : "");
}

static enum s3_failure failure_of(CURLcode code)
{
    switch (code) {
    case CURLE_SEND_ERROR:
    case CURLE_RECV_ERROR:
    case CURLE_GOT_NOTHING:
    case CURLE_PARTIAL_FILE:
    case CURLE_HTTP2:
    case CURLE_HTTP2_STREAM:
        return S3_TRANSIENT;
    case CURLE_OPERATION_TIMEDOUT:
        return S3_TIMED_OUT;
    case CURLE_PEER_FAILED_VERIFICATION:
    case CURLE_SSL_CACERT_BADFILE:
    case CURLE_WRITE_ERROR:
        return S3_FINAL;
    default:
        return S3_UNAVAILABLE;
    }
}

static int transfer(struct store *s, struct s3_request *r, const char *url,
                    struct curl_slist *headers, enum s3_failure *failure)
{
    char error[CURL_ERROR_SIZE] = "", where[STORE_PATH_BYTES], version[S3_HEADER_BYTES];
    struct transfer t = {.curl = s->curl, .request = r};
    CURLcode code;

    set_options(&t);
    curl_easy_setopt(t.curl, CURLOPT_URL, url);
    curl_easy_setopt(t.curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(t.curl, CURLOPT_ERRORBUFFER, error);
    code = curl_easy_perform(t.curl);
    curl_easy_getinfo(t.curl, CURLINFO_RESPONSE_CODE, &r->status);
    copy_header(t.curl, "ETag", r->etag);
    copy_header(t.curl, "Content-Type", r->content_type);
    copy_header(t.curl, "Content-Range", r->content_range);
    copy_header(t.curl, "Date", r->date);
    copy_header(t.curl, "x-amz-version-id", version);
    s->has_versions |= version[0] != '\0' && strcmp(version, "null") != 0;
    curl_easy_reset(t.curl); /* keeps the connection */
    s3_describe(s, r->object[0] != '\0' ? r->object : s->url.path, where);
    if (t.file_errno != 0) {
        errno = t.file_errno;
        return fail_at(s->why, s->temporary);
    }
    if (code != CURLE_OK) {
        *failure = failure_of(code);
        return fail_with(s->why, FLO_IO, "%s: %s", where,
                         error[0] != '\0' ? error : curl_easy_strerror(code));
    }
    return s3_verdict(s, r, where, failure);
}

/* ---- Tries --------------------------------------------------------------------------------- */

static int try_once(struct store *s, struct s3_request *r, const struct checksums *sums,
                    enum s3_failure *failure)
{
    struct curl_slist *headers = NULL;
    char *url;
    int rc;

    *failure = S3_FINAL;
    r->status = 0;
    r->body.len = 0;
    if (s->keys->command[0] != '\0') {
        if ((rc = archive_keys_renew(s->keys, &s->renewed, s->why)) != FLO_OK) {
            return rc;
        }
        s->keys = &s->renewed;
    }
    url = url_of(s, r);
    if (s->curl == NULL) {
        s->curl = curl_easy_init();
    }
    if (r->to_fd != 0 && ftruncate(r->to_fd, 0) != 0) {
        rc = fail_at(s->why, s->temporary);
    } else if (url == NULL || s->curl == NULL || !add_headers(&headers, s, r, url, sums)) {
        rc = fail_with(s->why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    } else {
        rc = transfer(s, r, url, headers, failure);
    }
    curl_slist_free_all(headers);
    free(url);
    return rc;
}

/* True if the request may have been refused for its time; the next is then signed with the
 * server's. Not all servers say RequestTimeTooSkewed, so this compares the clocks. */
static bool adopt_server_time(struct store *s, const struct s3_request *r)
{
    time_t theirs = r->status >= 400 && r->status <= 403 ? curl_getdate(r->date, NULL) : -1;
    int64_t offset_s = (int64_t)theirs - time(NULL);

    if (theirs < 0 || llabs(offset_s - s->clock_offset_s) <= CLOCK_TOLERANCE_S) {
        return false;
    }
    s->clock_offset_s = offset_s;
    return true;
}

static unsigned tries_allowed(const struct store *s, const struct s3_request *r,
                              enum s3_failure failure)
{
    if (r->expects == S3_PART_STORED) {
        return tries[failure].reader; /* giving up would waste all the parts before it */
    }
    if (strcmp(r->method, "GET") != 0) {
        return 1;
    }
    return s->is_writer ? tries[failure].writer : tries[failure].reader;
}

int s3_perform(struct store *s, struct s3_request *r)
{
    const char *malformed = archive_url_complete(&s->url);
    struct checksums sums;

    buf_init(&r->body, BODY_MAX);
    if (malformed != NULL) {
        return fail_with(s->why, FLO_IO, "%s must be https://HOST or http://HOST:PORT/PATH", malformed);
    }
    if (r->text != NULL) {
        r->n = strlen(r->text);
    }
    if (!hash_body(r, &sums)) {
        return fail_at(s->why, s->temporary);
    }
    for (unsigned n = 1, pause_ms = FIRST_PAUSE_MS;; n++, pause_ms *= 2) {
        enum s3_failure failure;
        int rc = try_once(s, r, &sums, &failure);

        if (adopt_server_time(s, r)) {
            rc = try_once(s, r, &sums, &failure);
        }
        if (rc == FLO_OK || n >= tries_allowed(s, r, failure)) {
            return rc;
        }
        /* Threads that were turned away together must not come back together. */
        sleep_ms(pause_ms - randombytes_uniform(pause_ms / 2));
    }
}
