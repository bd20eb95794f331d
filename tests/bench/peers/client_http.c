#include "tests/bench/peers/client_http.h"

#include <stdio.h>
#include <string.h>

#include "tests/bench/harness.h"

static size_t body_cb(char *data, size_t size, size_t n, void *arg)
{
    struct http *h = arg;

    text_add(&h->answer, data, size * n);
    return size * n;
}

void *http_open(const char *target, const char *header)
{
    struct http *h = calloc(1, sizeof *h);

    if (h == NULL || (h->curl = curl_easy_init()) == NULL) {
        harness_die(target, "out of memory");
    }
    snprintf(h->base, sizeof h->base, "%s", target);
    h->headers = curl_slist_append(NULL, header);
    h->headers = curl_slist_append(h->headers, "Expect:"); /* no 100-continue */
    curl_easy_setopt(h->curl, CURLOPT_WRITEFUNCTION, body_cb);
    curl_easy_setopt(h->curl, CURLOPT_WRITEDATA, h);
    curl_easy_setopt(h->curl, CURLOPT_HTTPHEADER, h->headers);
    curl_easy_setopt(h->curl, CURLOPT_PROXY, "");
    curl_easy_setopt(h->curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(h->curl, CURLOPT_TCP_NODELAY, 1L);
    curl_easy_setopt(h->curl, CURLOPT_TIMEOUT_MS, (long)settings.request_ms);
    return h;
}

enum outcome http_ask(struct http *h, const char *method, const char *path)
{
    char url[384];
    CURLcode rc;

    snprintf(url, sizeof url, "%s%s", h->base, path);
    text_clear(&h->answer);
    text_add(&h->answer, "", 0);
    h->status = 0;
    curl_easy_setopt(h->curl, CURLOPT_URL, url);
    if (method != NULL) {
        curl_easy_setopt(h->curl, CURLOPT_POSTFIELDS, h->request.base);
        curl_easy_setopt(h->curl, CURLOPT_POSTFIELDSIZE, (long)h->request.len);
        curl_easy_setopt(h->curl, CURLOPT_CUSTOMREQUEST, method);
    } else {
        curl_easy_setopt(h->curl, CURLOPT_HTTPGET, 1L);
    }
    rc = curl_easy_perform(h->curl);
    curl_easy_getinfo(h->curl, CURLINFO_RESPONSE_CODE, &h->status);
    if (rc == CURLE_OK) {
        return DONE;
    }
    return client_failure(rc == CURLE_COULDNT_CONNECT ? MOVED : UNKNOWN,
                          "%s: %s", url, curl_easy_strerror(rc));
}

bool http_says(const struct http *h, const char *text)
{
    return strstr(h->answer.base, text) != NULL;
}

int http_fd(void *connection)
{
    struct http *h = connection;
    curl_socket_t fd = CURL_SOCKET_BAD;

    curl_easy_getinfo(h->curl, CURLINFO_ACTIVESOCKET, &fd);
    return fd == CURL_SOCKET_BAD ? -1 : (int)fd;
}

void http_close(void *connection)
{
    struct http *h = connection;

    curl_easy_cleanup(h->curl);
    curl_slist_free_all(h->headers);
    free(h->request.base);
    free(h->answer.base);
    free(h);
}
