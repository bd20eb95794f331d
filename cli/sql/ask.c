/* One request for SQL, and its outcome: done, certainly not, or unknown. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/databases.h"
#include "cli/sql/sql.h"

#define ANSWER_MS 20000L /* more than a node needs beyond a statement's own time */
#define UNASKED_MS 10000L
#define SLOW_MS 2000
#define RETRIES 10 /* with their pauses, they end before a stream expires */
#define RETRY_PAUSE_MS 250
/* Only a new connection proves that a node which has gone did not get the request. */
#define KEEP_WRITE_MS 5
#define KEEP_READ_MS 100
#define UNKNOWN "the outcome is unknown, and it may still be written: repeat it only with a unique key"

/* One request on its way from node to node. */
struct asking
{
    struct sql_request *r;
    char *body;
    unsigned tries;
    bool is_kept;     /* it continues a stream that one node keeps */
    bool reads;       /* whatever becomes of its answer, nothing was written */
    uint64_t slow_ms; /* when to say that it takes long; 0: never */
};

bool sql_is_kept(const char *baton)
{
    return baton != NULL && strncmp(baton, "0.", 2) != 0;
}

bool sql_was_put_off(json_t *answer)
{
    const char *code = json_text(answer, "error.code", "");

    return strcmp(code, "overloaded") == 0 || strcmp(code, "starting") == 0;
}

/* It was not done for a reason that only this node has. */
static bool another_may(const struct sql *s, const struct fetch *f)
{
    static const char *const codes[] = {"overloaded", "worker_down", "no_history", "history_damaged",
                                        "disk_hangs"};

    for (size_t i = 0; f->code >= 400 && i < sizeof codes / sizeof codes[0]; i++) {
        if (strcmp(json_text(f->json, "error.code", ""), codes[i]) == 0) {
            return true;
        }
    }
    /* Each node builds the past on its own disk, which may be full or failing. */
    return s->moment[0] != '\0' && (f->code == 500 || f->code == 503);
}

static void forget_outcome(struct sql_request *r)
{
    json_decref(r->answer);
    free(r->why);
    r->answer = NULL;
    r->why = NULL;
}

/* A proxy may answer 502 in JSON, or send a request twice and pass on the second answer. */
static bool leaves_doubt(const struct sql_request *r, const struct fetch *f)
{
    return f->code == 502 || f->code >= 504 || sql_failed_with(r, "baton_reused");
}

/* The exit code, and the reason. */
static int judge(struct asking *a, const struct fetch *f)
{
    bool certain = f->unsent || a->reads;

    forget_outcome(a->r);
    a->r->answer = json_incref(f->json);
    if (f->code == 200 && f->json != NULL) {
        return CLI_OK;
    }
    if (f->code == 0 || f->code == 200) {
        a->r->why = format("%s: %s%s", f->base, f->code == 0 ? f->error : "its answer is not JSON",
                           certain ? "" : "; " UNKNOWN);
        return certain ? CLI_UNREACHABLE : CLI_TIMEOUT;
    }
    if (json_at(f->json, "error.message") == NULL) { /* a proxy's own answer */
        certain = certain || f->code < 500;
        a->r->why = format("%s answers with HTTP status %ld%s", f->base, f->code, certain ? "" : "; " UNKNOWN);
        return certain ? CLI_REFUSED : CLI_TIMEOUT;
    }
    if (f->code == 504 && a->reads) { /* the node does not know that it could not commit */
        a->r->why = format("%s: the node or process that ran this was lost", f->base);
        return CLI_REFUSED;
    }
    a->r->why = with_local_option(json_text(f->json, "error.message", "no reason given"));
    return leaves_doubt(a->r, f) && !a->reads ? CLI_TIMEOUT : CLI_REFUSED;
}

static int interrupted(struct asking *a)
{
    forget_outcome(a->r);
    a->r->why = format("interrupted%s", a->reads ? "" : "; if this writes, " UNKNOWN);
    return a->reads ? CLI_REFUSED : CLI_TIMEOUT;
}

static bool is_from_proxy(const struct fetch *f)
{
    return f->code >= 502 && json_at(f->json, "error.message") == NULL;
}

/* Each address is asked once. A single one may be a load balancer's, so it is asked again while a
 * node stops or starts. */
static bool may_ask_again(const struct sql *s, const struct asking *a, const struct fetch *f)
{
    const char *code = json_text(f->json, "error.code", "");

    if (a->is_kept) {
        return sql_was_put_off(f->json) && a->tries < RETRIES;
    }
    if (strcmp(code, "shutting_down") == 0 || strcmp(code, "starting") == 0 || (a->reads && is_from_proxy(f))) {
        return a->tries < (s->t.n == 1 ? RETRIES : s->t.n);
    }
    return (another_may(s, f) || (f->code == 0 && (f->unsent || a->reads)) ||
            (a->reads && strcmp(code, "no_leader") == 0)) && a->tries < s->t.n;
}

/* True: that node has answered, or may have done it. */
static bool ask_one(struct sql *s, struct asking *a, int *rc)
{
    char *at = url_encode(a->is_kept ? "" : s->moment);
    char *rest = format("/sql?timeout=%u%s%s%s%s", s->timeout_s, at[0] != '\0' ? "&at=" : "", at,
                        s->is_local ? "&level=local" : s->needs_latest ? "&level=linearizable" : "",
                        json_object_get(a->r->body, "baton") != NULL ? "&stream" : "");
    char *path = database_route(s->database, rest);
    bool done = true;
    struct fetch f;

    fetch_init(&f, s->t.http[s->at], path);
    f.post = f.verbatim = true;
    f.data = a->body;
    f.slow_ms = a->slow_ms;
    f.keep_ms = a->reads ? KEEP_READ_MS : KEEP_WRITE_MS;
    if (!fetch_all_unless(&f, 1, a->r->unasked ? UNASKED_MS : s->timeout_s * 1000L + ANSWER_MS,
                          a->r->unasked ? -1 : s->interrupt)) {
        *rc = interrupted(a);
    } else {
        a->tries++;
        done = !may_ask_again(s, a, &f);
        /* If an extra try reaches nobody, the refusal before it stands. */
        if (a->is_kept || a->tries <= s->t.n || f.code != 0 || !(f.unsent || a->reads)) {
            *rc = judge(a, &f);
        }
    }
    a->slow_ms = f.slow_ms;
    fetch_close(&f);
    free(path);
    free(rest);
    free(at);
    return done;
}

/* "now", or a time that the leader's clock has not reached, would be another moment for each
 * statement. */
static void keep_moment(struct sql *s, json_t *answer)
{
    const char *time = json_text(answer, "at.time", "");
    char text[MOMENT_TIME_BYTES];
    struct moment_wanted w;

    if (s->has_told_moment || moment_parse(time, INT64_MAX / 2, &w) != NULL) {
        return;
    }
    s->has_told_moment = true;
    if (strspn(s->moment, "0123456789") != strlen(s->moment)) {
        snprintf(s->moment, sizeof s->moment, "%s", time);
    }
    if (isatty(STDERR_FILENO)) {
        say(stderr, "%s as it was after transaction %s (%s)\n", s->database,
            json_text(answer, "at.txid", "?"),
            moment_time(w.time_us, text));
    }
}

/* A baton stays with the node that gave it. If that node is away, so is the stream. */
int sql_ask(struct sql *s, struct sql_request *r)
{
    struct asking a = {.r = r, .body = json_dumps(r->body, JSON_COMPACT),
                       .is_kept = sql_is_kept(json_text(r->body, "baton", NULL)),
                       .reads = r->harmless || s->moment[0] != '\0',
                       .slow_ms = !r->unasked && isatty(STDERR_FILENO) ? now_ms() + SLOW_MS : 0};
    int rc = CLI_USAGE;

    if (a.body == NULL) {
        r->why = format("the statement is not UTF-8");
        return rc;
    }
    while (!ask_one(s, &a, &rc)) {
        if (a.is_kept || a.tries >= s->t.n) {
            sleep_ms(RETRY_PAUSE_MS);
        }
        if (!a.is_kept) {
            s->at = (s->at + 1) % s->t.n;
        }
    }
    if (rc == CLI_OK) {
        keep_moment(s, r->answer);
    }
    free(a.body);
    return rc;
}

bool sql_failed_with(const struct sql_request *r, const char *code)
{
    return strcmp(json_text(r->answer, "error.code", ""), code) == 0;
}

void sql_complain(const struct sql_request *r, const char *place)
{
    const char *commit = json_text(r->answer, "error.commit", json_text(r->answer, "commit", ""));

    if (r->why != NULL) {
        complain("%s%s", place, r->why);
    }
    if (commit[0] != '\0' && sql_failed_with(r, "unknown_outcome")) {
        complain("to find out, run SELECT flotilla_committed('%s'): 1 means "
                 "committed, 0 means not committed",
                 commit);
    }
}

void sql_request_close(struct sql_request *r)
{
    json_decref(r->body);
    forget_outcome(r);
}

json_t *sql_rows(json_t *answer)
{
    return json_object_get(json_array_get(json_object_get(answer, "results"), 0), "rows");
}
