/* One kept-alive connection to an HTTP server, by libcurl. */
#ifndef FLOTILLA_BENCH_PEERS_CLIENT_HTTP_H
#define FLOTILLA_BENCH_PEERS_CLIENT_HTTP_H

#include <curl/curl.h>

#include "tests/bench/peers/client.h"

struct http
{
    CURL *curl;
    struct curl_slist *headers;
    char base[256]; /* http://[USER:PASSWORD@]HOST:PORT */
    struct text request, answer;
    long status;
};

/* The header is sent with each request. */
void *http_open(const char *target, const char *header);
/* Sends the request text to base + path (GET if method is NULL), and waits for
 * the answer. DONE when there is one, whatever it says. */
enum outcome http_ask(struct http *h, const char *method, const char *path);
/* Whether the last answer contains the text. */
bool http_says(const struct http *h, const char *text);
int http_fd(void *connection);
void http_close(void *connection);

#endif
