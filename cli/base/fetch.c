/* HTTP requests to nodes through libcurl's multi interface; see fetch.h. */
#include "cli/base/fetch.h"

#include <errno.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "cli/base/local_socket.h"
#include "cli/base/login.h"
#include "lib/wire/handshake.h"
#include "lib/base/plain_text.h"

void fetch_prepare(CURL *c, const char *base, const char *path, char *error)
{
    size_t n = strlen(base);
    char *url;

    while (n > 0 && base[n - 1] == '/') {
        n--;
    }
    url = format("%s%.*s%s", login_prepare(c, base), (int)n, base, path);
    curl_easy_setopt(c, CURLOPT_URL, url);
    curl_easy_setopt(c, CURLOPT_NOPROXY, "*");
    curl_easy_setopt(c, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(c, CURLOPT_PROTOCOLS_STR, "http,https");
    curl_easy_setopt(c, CURLOPT_CONNECTTIMEOUT_MS, FETCH_CONNECT_MS);
    curl_easy_setopt(c, CURLOPT_ERRORBUFFER, error);
    curl_easy_setopt(c, CURLOPT_USERAGENT, "flotilla");
    free(url);
}

void fetch_explain(CURL *c, CURLcode rc, char *error)
{
    long os_error = 0;
    char *better;

    curl_easy_getinfo(c, CURLINFO_OS_ERRNO, &os_error);
    if (rc == CURLE_COULDNT_CONNECT && os_error != 0) {
        /* "Connection refused" says more than curl's "Couldn't connect to server". A node that stops removes its socket. */
        snprintf(error, FETCH_ERROR_BYTES, "%s", strerror(os_error == ENOENT ? ECONNREFUSED : (int)os_error));
    } else if (rc == CURLE_COULDNT_RESOLVE_HOST || strncmp(error, "Resolving timed out", 19) == 0) {
        snprintf(error + strlen(error), FETCH_ERROR_BYTES - strlen(error), "; check this machine's DNS");
    } else if (error[0] == '\0') {
        snprintf(error, FETCH_ERROR_BYTES, "%s", curl_easy_strerror(rc));
    }
    better = login_explain(rc, error);
    if (better != NULL) {
        snprintf(error, FETCH_ERROR_BYTES, "%s", better);
    }
    free(better);
}

void fetch_init(struct fetch *f, const char *base, const char *path)
{
    *f = (struct fetch){.base = format("%s", base), .path = format("%s", path)};
    f->body = must(strdup(""));
}

void fetch_add_header(struct fetch *f, const char *name, const char *value)
{
    char *encoded = url_encode(value), *line = format("%s: %s", name, encoded);

    f->headers = must(curl_slist_append(f->headers, line));
    free(line);
    free(encoded);
}

void fetch_close(struct fetch *f)
{
    curl_slist_free_all(f->headers);
    free(f->base);
    free(f->path);
    free(f->body);
    json_decref(f->json);
    *f = (struct fetch){0};
}

static size_t on_data(char *data, size_t size, size_t n, void *arg)
{
    struct fetch *f = arg;

    n *= size;
    if (n > FETCH_BYTES_MAX - f->n) {
        return 0; /* curl ends the transfer with an error */
    }
    f->body = must(realloc(f->body, f->n + n + 1));
    memcpy(f->body + f->n, data, n);
    f->n += n;
    f->body[f->n] = '\0';
    return n;
}

static CURLM *kept; /* with the connection of fetch.keep_ms */
static curl_socket_t kept_socket;
static uint64_t kept_since_ms;

/* If a connection that was used before ends without an answer, curl sends the request again, on a new one. */
static int unless_sent_cb(void *c, curl_socket_t, curlsocktype)
{
    long sent = 0;

    curl_easy_getinfo(c, CURLINFO_REQUEST_SIZE, &sent);
    return sent == 0 ? CURL_SOCKOPT_OK : CURL_SOCKOPT_ERROR;
}

static CURL *prepare(struct fetch *f, long limit_ms)
{
    CURL *c = must(curl_easy_init());

    fetch_prepare(c, f->base, f->path, f->error);
    curl_easy_setopt(c, CURLOPT_PRIVATE, f);
    curl_easy_setopt(c, CURLOPT_TIMEOUT_MS, limit_ms);
    curl_easy_setopt(c, CURLOPT_WRITEFUNCTION, on_data);
    curl_easy_setopt(c, CURLOPT_WRITEDATA, f);
    if (f->keep_ms != 0) {
        curl_easy_setopt(c, CURLOPT_SOCKOPTFUNCTION, unless_sent_cb);
        curl_easy_setopt(c, CURLOPT_SOCKOPTDATA, c);
    }
    if (f->unverified) {
        curl_easy_setopt(c, CURLOPT_XOAUTH2_BEARER, NULL);
        curl_easy_setopt(c, CURLOPT_SSL_VERIFYPEER, 0L);
        curl_easy_setopt(c, CURLOPT_SSL_VERIFYHOST, 0L);
    }
    if (f->post) {
        curl_easy_setopt(c, CURLOPT_POSTFIELDS, f->data != NULL ? f->data : "");
    }
    curl_easy_setopt(c, CURLOPT_HTTPHEADER, f->headers);
    if (f->method != NULL) {
        curl_easy_setopt(c, CURLOPT_CUSTOMREQUEST, f->method);
    }
    return c;
}

/* Takes v over. No string of it does anything to a terminal, wherever it is shown. */
static json_t *made_plain(json_t *v)
{
    json_t *plain = json_is_object(v) ? must(json_object()) : v, *x;
    const char *key;
    size_t i;

    if (json_is_string(v)) {
        char *text = format("%s", json_string_value(v));

        plain_text(text, '?');
        json_string_set(v, text);
        free(text);
    }
    json_array_foreach(v, i, x)
    {
        json_array_set_new(v, i, made_plain(json_incref(x)));
    }
    json_object_foreach(v, key, x)
    {
        char *name = format("%s", key);

        plain_text(name, '?');
        json_object_set_new(plain, name, made_plain(json_incref(x)));
        free(name);
    }
    if (plain != v) {
        json_decref(v);
    }
    return plain;
}

/* A node whose certificate was accepted asks for ours only on its members' port. In plain text
 * that port would have refused the request with these words, and the address. */
static void refuse_as_members_port(struct fetch *f)
{
    f->code = 400;
    f->json = must(json_pack("{s:{s:s, s:s}}", "error", "code", "members_port", "message",
                             "this port is for the members of the cluster; the node's HTTP is "
                             "usually one port above"));
}

static void add_advice(json_t *error)
{
    const char *advice = login_advice(json_text(error, "code", ""));

    if (advice != NULL) {
        json_object_set_new(error, "message", json_sprintf("%s; %s", json_text(error, "message", "refused"), advice));
    }
}

/* A node from before 0.5.0 lacks routes and fields, and the errors that follow would not name that cause. */
static void warn_if_too_old(const struct fetch *f)
{
    static atomic_bool has_warned;

    if (strcmp(f->path, "/status") == 0 && json_at(f->json, "format") != NULL && json_at(f->json, "well") == NULL &&
        !atomic_exchange(&has_warned, true)) {
        complain("%s runs a release that is too old for this command: use that release's, or " HANDSHAKE_UPGRADE, f->base);
    }
}

static void finish(CURL *c, CURLcode rc)
{
    struct fetch *f = NULL;
    long sent = 0;

    curl_easy_getinfo(c, CURLINFO_PRIVATE, &f);
    curl_easy_getinfo(c, CURLINFO_REQUEST_SIZE, &sent);
    f->unsent = rc != CURLE_OK && sent == 0;
    f->lacks_rights = rc == CURLE_ABORTED_BY_CALLBACK;
    f->timed_out = rc == CURLE_OPERATION_TIMEDOUT;
    if (rc == CURLE_RECV_ERROR && strstr(f->error, "certificate required") != NULL) {
        refuse_as_members_port(f);
        return;
    }
    if (f->keep_ms != 0 && rc == CURLE_OK) {
        curl_easy_getinfo(c, CURLINFO_ACTIVESOCKET, &kept_socket);
        kept_since_ms = now_ms();
    } else if (f->keep_ms != 0 && sent > 0 && (rc == CURLE_COULDNT_CONNECT || rc == CURLE_ABORTED_BY_CALLBACK)) {
        snprintf(f->error, sizeof f->error, "the connection ended without an answer"); /* see unless_sent_cb */
        return;
    }
    if (rc != CURLE_OK) {
        fetch_explain(c, rc, f->error);
        return;
    }
    curl_easy_getinfo(c, CURLINFO_RESPONSE_CODE, &f->code);
    f->needs_socket = local_socket_learn(c, f->base) && f->code == 401;
    f->lacks_rights = f->code == 401 || f->code == 403;
    f->json = json_loadb(f->body, f->n, JSON_REJECT_DUPLICATES, NULL);
    add_advice(json_at(f->json, "error"));
    warn_if_too_old(f);
    if (!f->verbatim) {
        f->json = made_plain(f->json);
    }
}

/* How long one wait may last; the requests' own limits end them. */
#define WAIT_MS 1000

/* Returns how long the next wait may last. */
static int tell_slow(struct fetch *f, unsigned n)
{
    uint64_t now = now_ms(), wait_ms = WAIT_MS;

    for (unsigned i = 0; i < n; i++) {
        if (f[i].slow_ms != 0 && f[i].slow_ms <= now) {
            say(stderr, "no answer from %s yet; Ctrl-C stops waiting\n", f[i].base);
            f[i].slow_ms = 0;
        } else if (f[i].slow_ms != 0 && f[i].slow_ms - now < wait_ms) {
            wait_ms = f[i].slow_ms - now;
        }
    }
    return (int)wait_ms;
}

/* False: something else is to be read. */
static bool wait_any(CURLM *multi, int fd, int wait_ms)
{
    struct curl_waitfd other = {.fd = fd, .events = CURL_WAIT_POLLIN};

    curl_multi_poll(multi, &other, fd >= 0 ? 1 : 0, wait_ms, NULL);
    return fd < 0 || other.revents == 0;
}

static long total_ms = FETCH_TOTAL_MS;

void fetch_give_up_after(unsigned seconds)
{
    total_ms = 1000L * seconds;
}

void fetch_all(struct fetch *f, unsigned n)
{
    fetch_all_unless(f, n, total_ms, -1);
}

/* curl takes a connection for alive if the end of its TLS waits to be read. */
static CURLM *kept_multi(unsigned keep_ms)
{
    if (now_ms() - kept_since_ms > keep_ms || poll(&(struct pollfd){.fd = kept_socket, .events = POLLIN}, 1, 0) != 0) {
        curl_multi_cleanup(kept);
        kept = must(curl_multi_init());
        curl_multi_setopt(kept, CURLMOPT_MAXCONNECTS, 1L);
    }
    kept_since_ms = 0;
    return kept;
}

static bool run_all(struct fetch *f, unsigned n, long limit_ms, int fd)
{
    bool go_on = true, keeps = n == 1 && f->keep_ms != 0;
    CURLM *multi = keeps ? kept_multi(f->keep_ms) : must(curl_multi_init());
    CURL **easy = must(calloc(n > 0 ? n : 1, sizeof *easy));
    CURLMsg *msg;
    int running = 1, left;

    for (unsigned i = 0; i < n; i++) {
        easy[i] = prepare(&f[i], limit_ms);
        curl_multi_add_handle(multi, easy[i]);
    }
    while (go_on && curl_multi_perform(multi, &running) == CURLM_OK &&
           running > 0) {
        go_on = wait_any(multi, fd, tell_slow(f, n));
    }
    while ((msg = curl_multi_info_read(multi, &left)) != NULL) {
        if (msg->msg == CURLMSG_DONE) {
            finish(msg->easy_handle, msg->data.result);
        }
    }
    for (unsigned i = 0; i < n; i++) {
        curl_multi_remove_handle(multi, easy[i]);
        curl_easy_cleanup(easy[i]);
    }
    curl_multi_cleanup(keeps ? nullptr : multi);
    free(easy);
    return go_on;
}

bool fetch_all_unless(struct fetch *f, unsigned n, long limit_ms, int fd)
{
    bool go_on = run_all(f, n, limit_ms, fd);

    for (unsigned i = 0; go_on && i < n; i++) {
        if (f[i].needs_socket) {
            json_decref(f[i].json);
            f[i].json = NULL;
            f[i].code = 0;
            f[i].body[f[i].n = 0] = '\0';
            go_on = run_all(&f[i], 1, limit_ms, fd);
        }
    }
    return go_on;
}

char *url_encode(const char *s)
{
    char *out = must(malloc(3 * strlen(s) + 1));
    char *p = out;

    for (; *s != '\0'; s++) {
        if (strchr("0123456789abcdefghijklmnopqrstuvwxyz"
                   "ABCDEFGHIJKLMNOPQRSTUVWXYZ.:-_[]",
                   *s) != NULL) {
            *p++ = *s;
        } else {
            p += sprintf(p, "%%%02x", (unsigned char)*s);
        }
    }
    *p = '\0';
    return out;
}

size_t json_ascii(void)
{
    return isatty(STDOUT_FILENO) ? JSON_ENSURE_ASCII : 0;
}

void print_json(json_t *v)
{
    json_dumpf(v, stdout, JSON_DUMP_FLAGS);
    putchar('\n');
    json_decref(v);
}

json_t *json_at(json_t *v, const char *path)
{
    while (v != NULL && path[0] != '\0') {
        size_t n = strcspn(path, ".");
        char key[64];

        snprintf(key, sizeof key, "%.*s", (int)n, path);
        v = json_object_get(v, key);
        path += n + (path[n] == '.');
    }
    return v;
}

const char *json_text(json_t *v, const char *path, const char *otherwise)
{
    const char *s = json_string_value(json_at(v, path));

    return s != NULL ? s : otherwise;
}

long long json_number(json_t *v, const char *path, long long otherwise)
{
    json_t *x = json_at(v, path);

    return json_is_integer(x) ? json_integer_value(x) : otherwise;
}

bool json_flag(json_t *v, const char *path)
{
    return json_is_true(json_at(v, path));
}
