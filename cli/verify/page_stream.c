/* Streams of page hashes from several nodes; see page_stream.h.
 *
 *   - all requests start together; nothing is compared before the last node has
 *     said that it is at the position
 *   - a node that is too far ahead of the others is paused, and goes on when
 *     the slowest one has caught up
 *   - the first failure ends all of them: the nodes close their views */
#include "cli/verify/page_stream.h"

#include <curl/curl.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "cli/base/cli.h"
#include "cli/base/databases.h"
#include "cli/base/fetch.h"
#include "cli/base/progress.h"

#define STALL_S 30L
#define WAIT_MS 100

struct stream
{
    struct streams *all;
    unsigned i;
    CURL *curl;
    struct stream_answer *answer;
    const char *http;
    char error[FETCH_ERROR_BYTES];
    char refusal[1024]; /* the body of an error */
    size_t refusal_n;
    bool answered, paused, done;
};

struct streams
{
    unsigned n;
    bool whole;
    bool comparing; /* all have answered */
    bool failed;
    struct page_compare *cmp;
    struct stream s[MEMBERS_MAX];
};

static void failed(struct stream *s, const char *why)
{
    s->all->failed = true;
    if (s->answer->error[0] == '\0') {
        snprintf(s->answer->error, sizeof s->answer->error, "%s", why);
    }
}

/* ---- What a node sends --------------------------------------------------- */

static bool header_is(const char *line, const char *name, const char **value)
{
    size_t n = strlen(name);

    if (strncasecmp(line, name, n) != 0 || line[n] != ':') {
        return false;
    }
    *value = line + n + 1;
    return true;
}

static size_t on_header(char *line, size_t size, size_t n, void *arg)
{
    struct stream *s = arg;
    struct stream_answer *a = s->answer;
    char text[256];
    const char *v;

    n *= size;
    snprintf(text, sizeof text, "%.*s", (int)n, line);
    if (header_is(text, "X-Flotilla-Txid", &v)) {
        a->txid = strtoull(v, NULL, 10);
    } else if (header_is(text, "X-Flotilla-Checksum", &v)) {
        a->checksum = strtoull(v, NULL, 16);
    } else if (header_is(text, "X-Flotilla-Page-Size", &v)) {
        a->page_size = (uint32_t)strtoul(v, NULL, 10);
    } else if (header_is(text, "Content-Length", &v)) {
        a->bytes = strtoull(v, NULL, 10);
    } else if (strcmp(text, "\r\n") == 0) {
        curl_easy_getinfo(s->curl, CURLINFO_RESPONSE_CODE, &a->code);
        s->answered = true;
    }
    return n;
}

static size_t keep_refusal(struct stream *s, const char *data, size_t n)
{
    size_t room = sizeof s->refusal - s->refusal_n;

    memcpy(s->refusal + s->refusal_n, data, n < room ? n : room);
    s->refusal_n += n < room ? n : room;
    return n;
}

static size_t on_data(char *data, size_t size, size_t n, void *arg)
{
    struct stream *s = arg;
    struct streams *all = s->all;

    n *= size;
    if (s->answer->code != 200) {
        return keep_refusal(s, data, n);
    }
    if (!all->comparing || !compare_has_room(all->cmp, s->i, n)) {
        s->paused = true;
        return CURL_WRITEFUNC_PAUSE;
    }
    if (!compare_feed(all->cmp, s->i, data, n)) {
        failed(s, "it sent an invalid page hash");
        return 0;
    }
    return n;
}

/* ---- Requests ------------------------------------------------------------ */

static void prepare(struct stream *s, const char *path)
{
    CURL *c = s->curl = must(curl_easy_init());

    fetch_prepare(c, s->http, path, s->error);
    curl_easy_setopt(c, CURLOPT_PRIVATE, s);
    curl_easy_setopt(c, CURLOPT_NOBODY, s->all->whole ? 0L : 1L);
    curl_easy_setopt(c, CURLOPT_LOW_SPEED_LIMIT, 1L);
    curl_easy_setopt(c, CURLOPT_LOW_SPEED_TIME, STALL_S);
    curl_easy_setopt(c, CURLOPT_HEADERFUNCTION, on_header);
    curl_easy_setopt(c, CURLOPT_HEADERDATA, s);
    curl_easy_setopt(c, CURLOPT_WRITEFUNCTION, on_data);
    curl_easy_setopt(c, CURLOPT_WRITEDATA, s);
}

/* For an answer to HEAD, which has no text of its own. */
static const char *usual_reason(long code)
{
    return code == 409   ? "it is already past that transaction"
           : code == 401 || code == 403 ? "use sudo, or a token that may read"
           : code == 404 ? "it does not have the database"
           : code == 503 ? "it did not reach that transaction in time, or is busy"
                         : "no reason given";
}

static void explain_refusal(struct stream *s)
{
    json_t *body = json_loadb(s->refusal, s->refusal_n, 0, NULL);
    char *why = format("HTTP %ld: %s", s->answer->code,
                       json_text(body, "error.message",
                                 usual_reason(s->answer->code)));

    failed(s, why);
    free(why);
    json_decref(body);
}

static void ended(struct stream *s, CURLcode rc)
{
    s->done = true;
    if (rc != CURLE_OK) {
        fetch_explain(s->curl, rc, s->error);
        failed(s, s->error);
    } else if (s->answer->code != 200) {
        explain_refusal(s);
    } else if (s->all->comparing && !compare_complete(s->all->cmp, s->i)) {
        failed(s, "its answer ended too early");
    }
}

static void collect_ended(CURLM *multi)
{
    CURLMsg *msg;
    int left;

    while ((msg = curl_multi_info_read(multi, &left)) != NULL) {
        struct stream *s = NULL;

        curl_easy_getinfo(msg->easy_handle, CURLINFO_PRIVATE, &s);
        if (msg->msg == CURLMSG_DONE) {
            ended(s, msg->data.result);
        }
    }
}

/* ---- The way through ----------------------------------------------------- */

static bool all_done(const struct streams *all)
{
    for (unsigned i = 0; i < all->n; i++) {
        if (!all->s[i].done) {
            return false;
        }
    }
    return true;
}

/* Have all said yes? A refusal ends everything when its body has come. */
static bool all_answered(const struct streams *all)
{
    for (unsigned i = 0; i < all->n; i++) {
        if (!all->s[i].answered || all->s[i].answer->code != 200) {
            return false;
        }
    }
    return true;
}

/* All are at the position. */
static void begin_comparing(struct streams *all, uint64_t txid)
{
    uint32_t n_pages[MEMBERS_MAX];

    for (unsigned i = 0; i < all->n; i++) {
        const struct stream_answer *a = all->s[i].answer;

        if (a->txid != txid || a->bytes / COMPARE_LINE > UINT32_MAX ||
            a->bytes % COMPARE_LINE != 0) {
            failed(&all->s[i], "its answer is not for that transaction");
            return;
        }
        n_pages[i] = (uint32_t)(a->bytes / COMPARE_LINE);
    }
    if (all->whole) {
        compare_init(all->cmp, all->n, n_pages);
        all->comparing = true;
    }
}

static void resume(struct streams *all)
{
    for (unsigned i = 0; i < all->n; i++) {
        struct stream *s = &all->s[i];

        if (s->paused && all->comparing &&
            compare_has_room(all->cmp, i, CURL_MAX_WRITE_SIZE)) {
            s->paused = false;
            curl_easy_pause(s->curl, CURLPAUSE_CONT);
        }
    }
}

static void tell(const struct streams *all, struct progress *p)
{
    const struct stream_answer *a = all->s[0].answer;

    if (all->comparing) {
        progress_tell(p, (uint64_t)all->cmp->n_compared * a->page_size,
                      a->bytes / COMPARE_LINE * a->page_size);
    }
}

static void say_late(struct streams *all)
{
    all->failed = true;
    for (unsigned i = 0; i < all->n; i++) {
        if (!all->s[i].answered) {
            failed(&all->s[i], "no answer in time");
        }
    }
}

static void run(struct streams *all, CURLM *multi, uint64_t txid)
{
    uint64_t deadline = now_ms() + STREAM_ANSWER_MS;
    bool begun = false;
    struct progress p;
    int running;

    progress_begin(&p, "comparing pages");
    while (!all_done(all)) {
        curl_multi_perform(multi, &running);
        collect_ended(multi);
        if (!begun && all_answered(all)) {
            begun = true;
            begin_comparing(all, txid);
        }
        if (!begun && now_ms() > deadline) {
            say_late(all);
        }
        if (all->failed) {
            break;
        }
        resume(all);
        tell(all, &p);
        if (!all_done(all)) {
            curl_multi_poll(multi, NULL, 0, WAIT_MS, NULL);
        }
    }
    progress_end(&p);
}

bool stream_compare(CURLM *multi, char *const *http, unsigned n, const char *db,
                    uint64_t txid, bool whole, struct page_compare *cmp,
                    struct stream_answer *answers)
{
    struct streams all = {.n = n, .whole = whole, .cmp = cmp};
    char rest[40];

    snprintf(rest, sizeof rest, "/pages?at=%llu", (unsigned long long)txid);
    for (unsigned i = 0; i < n; i++) {
        struct stream *s = &all.s[i];
        char *path = database_route(db, rest);

        answers[i] = (struct stream_answer){0};
        s->all = &all;
        s->i = i;
        s->answer = &answers[i];
        s->http = http[i];
        prepare(s, path);
        free(path);
        curl_multi_add_handle(multi, s->curl);
    }
    run(&all, multi, txid);
    for (unsigned i = 0; i < n; i++) {
        curl_multi_remove_handle(multi, all.s[i].curl);
        curl_easy_cleanup(all.s[i].curl);
    }
    if (all.failed && all.comparing) {
        compare_close(cmp);
    }
    return !all.failed;
}
