/* The stream of changes, across failures of nodes; see consumer.h. */
#include "cli/changes/consumer.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "cli/base/databases.h"
#include "cli/base/local_socket.h"
#include "cli/base/login.h"
#include "lib/base/buf.h"
#include "lib/base/error.h"

#define SILENCE_MS 25000 /* two heartbeats are missing */
#define FOLLOWER_SILENCE_MS 5000
#define AGAIN_MS 250
#define LINE_BYTES_MAX UINT32_MAX /* SQLite's largest row, before and after, in hexadecimal */

/* How a request has ended. In a round over all nodes, the highest one counts. */
enum ending { END_NONE, END_UNREACHABLE, END_REFUSED, END_INTERRUPTED, END_DONE };

struct request
{
    struct consumer *consumer;
    CURL *curl;
    struct buf line;
    long status;
    uint64_t heard_at;
    curl_off_t n_sent;
    bool needs_socket; /* see fetch.h */
    bool has_worked; /* an event or a heartbeat has come */
    enum ending ending;
    int rc; /* with END_DONE */
    char why[FETCH_ERROR_BYTES];
};

bool txid_parse(const char *text, uint64_t *txid)
{
    size_t n = strspn(text, "0123456789");

    if (n == 0 || n > 18 || text[n] != '\0') {
        return false;
    }
    *txid = strtoull(text, NULL, 10);
    return true;
}

uint64_t txid_at(json_t *v, const char *path)
{
    return strtoull(json_text(v, path, "0"), NULL, 10);
}

void consumer_set_range(struct consumer *c, uint64_t from, uint64_t to)
{
    snprintf(c->from, sizeof c->from, "%" PRIu64, from);
    snprintf(c->to, sizeof c->to, "%" PRIu64, to);
}

/* ---- One request --------------------------------------------------------------------------- */

static void end(struct request *r, enum ending ending, const char *why)
{
    r->ending = ending;
    snprintf(r->why, sizeof r->why, "%s", why);
}

static void take_error(struct request *r, json_t *answer)
{
    static const char *const transient[] = {"no_leader", "overloaded", "disk_hangs", "shutting_down",
                                            "disk_full", "not_yet"};
    const char *code = json_text(answer, "error.code", ""), *advice = login_advice(code);

    r->consumer->is_denied |= r->status == 401 || r->status == 403 || strcmp(code, "gone") == 0;
    r->ending = r->status > 500 ? END_INTERRUPTED : END_REFUSED;
    for (size_t i = 0; i < sizeof transient / sizeof *transient; i++) {
        if (strcmp(code, transient[i]) == 0) {
            r->ending = END_INTERRUPTED;
        }
    }
    snprintf(r->why, sizeof r->why, "%s%s%s",
             json_text(answer, "error.message", "the answer is not a stream of changes"),
             advice != NULL ? "; " : "", advice != NULL ? advice : "");
}

/* True for the empty last event that the header X-Flotilla-Confirm-End asks for. */
static bool only_confirms_end(const struct consumer *c, json_t *event)
{
    return c->n_tables > 0 && strcmp(json_text(event, "txid", "?"), c->to) == 0 && !json_flag(event, "snapshot") &&
           json_array_size(json_at(event, "changes")) + json_array_size(json_at(event, "tables")) == 0 &&
           json_at(event, "unknown_tables") == NULL;
}

/* r->line has an event, or all of an error. */
static void take_line(struct request *r)
{
    json_t *event = json_loadb((char *)r->line.data, r->line.len, 0, NULL);
    const char *cursor = json_text(event, "cursor", "");
    struct consumer *c = r->consumer;

    if (r->status != 200 || (c->make_request != NULL ? event != NULL : cursor[0] == '\0') ||
        strlen(cursor) >= sizeof c->from) {
        take_error(r, event);
    } else {
        r->line.data[r->line.len - 1] = '\0';
        r->has_worked |= strncmp((char *)r->line.data, "database ", 9) != 0; /* a mere greeting */
        c->is_denied = false;
        r->rc = only_confirms_end(c, event) ? CONSUMER_GO_ON : c->on_event(c->data, event, (char *)r->line.data);
        if (r->rc != CONSUMER_GO_ON) {
            r->ending = END_DONE;
        }
        snprintf(c->from, sizeof c->from, "%s", cursor);
    }
    json_decref(event);
    r->line.len = 0;
}

static size_t on_data(char *data, size_t size, size_t n, void *arg)
{
    struct request *r = arg;
    char *limit = data + size * n;

    curl_easy_getinfo(r->curl, CURLINFO_RESPONSE_CODE, &r->status);
    while (data < limit && r->ending == END_NONE) {
        char *newline = r->status == 200 ? memchr(data, '\n', (size_t)(limit - data)) : NULL;
        char *next = newline != NULL ? newline + 1 : limit;

        if (r->status == 200 && r->line.len == 0 && *data == ' ') {
            r->has_worked = true;
            next = data + 1;
        } else if (buf_append(&r->line, data, (size_t)(next - data)) != FLO_OK) {
            end(r, END_REFUSED, "a row is too large for this machine's memory");
        } else if (newline != NULL) {
            take_line(r);
        }
        data = next;
    }
    r->heard_at = now_ms(); /* only now: waiting for a slow reader of stdout is not the node's silence */
    return r->ending == END_NONE ? size * n : 0;
}

static int on_tick(void *arg, curl_off_t to_get, curl_off_t got, curl_off_t to_send, curl_off_t sent)
{
    struct request *r = arg;
    const struct consumer *c = r->consumer;
    uint64_t now = now_ms(), silent_ms = sent > r->n_sent ? 0 : now - r->heard_at;

    (void)to_get, (void)got;
    if (r->ending == END_NONE && c->on_tick != NULL &&
        (r->rc = c->on_tick(c->data, sent < to_send && r->status == 0)) != CONSUMER_GO_ON) {
        r->ending = END_DONE;
    }
    r->n_sent = sent;
    r->heard_at = now_ms() - silent_ms; /* without the time of that call */
    if (r->ending == END_NONE && silent_ms > (c->on_tick != NULL ? FOLLOWER_SILENCE_MS : SILENCE_MS)) {
        end(r, END_INTERRUPTED, "the node has stopped answering");
    }
    return r->ending != END_NONE;
}

/* value is NULL for an argument that has none. */
static void add_argument(char **route, const char *name, const char *value)
{
    char *encoded = url_encode(value != NULL ? value : ""), *shorter = *route;

    *route = format("%s%c%s%s%s", shorter, strchr(shorter, '?') != NULL ? '&' : '?', name,
                    value != NULL ? "=" : "", encoded);
    free(shorter);
    free(encoded);
}

static char *route_of(const struct consumer *c)
{
    char *route = database_route(c->db, c->make_request != NULL ? "/follow" : "/changes");

    if (c->from[0] != '\0') {
        add_argument(&route, "from", c->from);
    }
    if (c->to[0] != '\0') {
        add_argument(&route, "to", c->to);
    }
    if (c->mode != NULL) {
        add_argument(&route, c->mode, NULL);
    }
    for (unsigned i = 0; i < c->n_tables; i++) {
        add_argument(&route, "table", c->tables[i]);
    }
    return route;
}

/* A proxy can end the body of a stream that was cut, so only the cursor tells. */
static bool has_reached_end(const struct request *r)
{
    const struct consumer *c = r->consumer;
    bool awaits_snapshot = c->mode != NULL && strcmp(c->mode, "snapshot") == 0 && strchr(c->from, '-') == NULL;
    bool is_inside = strstr(c->from, "-t") != NULL || strstr(c->from, "-s") != NULL;
    struct curl_header *header;
    uint64_t to;

    if (r->line.len > 0 || c->to[0] == '\0' || c->from[0] == '\0' || awaits_snapshot || is_inside) {
        return false;
    }
    return curl_easy_header(r->curl, "X-Flotilla-To", 0, CURLH_HEADER, -1, &header) == CURLHE_OK &&
           txid_parse(header->value, &to) && strtoull(c->from, NULL, 10) >= to;
}

static void ask_node(struct consumer *c, struct request *r)
{
    static CURL *curl; /* keeps the connection of a stream that was read to its end: a handshake takes longer than a request */
    char error[FETCH_ERROR_BYTES] = "", *route = route_of(c);
    struct curl_slist *headers = must(curl_slist_append(NULL, "X-Flotilla-Confirm-End: yes"));
    struct buf body = {};
    CURLcode code;

    curl = curl != NULL ? curl : must(curl_easy_init());
    *r = (struct request){.consumer = c, .curl = curl, .heard_at = now_ms()};
    buf_init(&r->line, LINE_BYTES_MAX);
    fetch_prepare(r->curl, c->nodes->http[c->node], route, error);
    if (c->make_request != NULL) {
        c->make_request(c->data, &body);
        curl_easy_setopt(r->curl, CURLOPT_POSTFIELDSIZE, (long)body.len);
        curl_easy_setopt(r->curl, CURLOPT_POSTFIELDS, body.data);
    }
    curl_easy_setopt(r->curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(r->curl, CURLOPT_WRITEFUNCTION, on_data);
    curl_easy_setopt(r->curl, CURLOPT_WRITEDATA, r);
    curl_easy_setopt(r->curl, CURLOPT_XFERINFOFUNCTION, on_tick);
    curl_easy_setopt(r->curl, CURLOPT_XFERINFODATA, r);
    curl_easy_setopt(r->curl, CURLOPT_NOPROGRESS, 0L);
    curl_easy_setopt(r->curl, CURLOPT_MAXAGE_CONN, 1L); /* a new one shows a node that hangs sooner */
    code = curl_easy_perform(r->curl);
    curl_easy_getinfo(r->curl, CURLINFO_RESPONSE_CODE, &r->status);
    if (r->ending != END_NONE) {
        /* A callback has ended the request. */
    } else if (code != CURLE_OK) {
        fetch_explain(r->curl, code, error);
        end(r, r->status == 0 ? END_UNREACHABLE : END_INTERRUPTED, error);
    } else if (r->status != 200) {
        take_line(r);
    } else if (!has_reached_end(r)) {
        end(r, END_INTERRUPTED, "the stream has ended early");
    } else {
        r->ending = END_DONE;
        r->rc = CLI_OK;
    }
    r->needs_socket = r->status == 401 && local_socket_learn(r->curl, c->nodes->http[c->node]);
    curl_easy_reset(r->curl);
    curl_slist_free_all(headers);
    buf_close(&r->line);
    buf_close(&body);
    free(route);
}

/* ---- All nodes ----------------------------------------------------------------------------- */

/* Nodes that fail for the same reason are named once. */
static int give_up(const struct consumer *c, const struct request *last, enum ending ending)
{
    for (unsigned i = 0; i < c->nodes->n; i++) {
        if (i == 0 || strcmp(last[i].why, last[i - 1].why) != 0) {
            complain("%s: %s", c->nodes->http[i], last[i].why);
        }
    }
    if (ending == END_UNREACHABLE) {
        targets_blame_source(c->nodes);
    }
    return ending == END_REFUSED ? CLI_REFUSED : CLI_UNREACHABLE;
}

int consumer_read(struct consumer *c)
{
    struct request last[MEMBERS_MAX];
    uint64_t worked_at = now_ms();
    bool has_begun = false;

    for (;; sleep_ms(AGAIN_MS)) {
        enum ending ending = END_NONE;

        for (unsigned i = 0; i < c->nodes->n; i++) {
            struct request *r = &last[c->node];

            ask_node(c, r);
            if (r->needs_socket) {
                ask_node(c, r);
            }
            if (r->ending == END_DONE) {
                return r->rc;
            }
            if (r->has_worked) {
                has_begun = true;
                worked_at = now_ms();
            }
            if (r->ending > ending) {
                ending = r->ending;
            }
            c->node = (c->node + 1) % c->nodes->n;
        }
        if (ending == END_REFUSED || (ending == END_UNREACHABLE && !has_begun) ||
            now_ms() - worked_at > 1000 * (uint64_t)c->timeout_s) {
            return give_up(c, last, ending);
        }
    }
}

static int note_txid(void *txid, json_t *event, const char *line)
{
    (void)line;
    *(uint64_t *)txid = txid_at(event, "txid");
    return CONSUMER_GO_ON;
}

int consumer_ask_newest(struct consumer *c, uint64_t *txid)
{
    struct consumer now = {.nodes = c->nodes, .db = c->db, .to = "now", .timeout_s = c->timeout_s,
                           .on_event = note_txid, .data = txid};
    int rc = consumer_read(&now);

    c->node = now.node;
    return rc;
}
