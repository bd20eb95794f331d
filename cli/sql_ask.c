/* One request for SQL, and its outcome: done, certainly not, or unknown. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/databases.h"
#include "cli/sql.h"

#define ANSWER_MS 20000L /* more than a node needs beyond a statement's own time */

static char *body_of(const char *text)
{
    json_t *v = json_pack("{s:s}", "sql", text);
    char *body = v != NULL ? json_dumps(v, JSON_COMPACT) : NULL;

    json_decref(v);
    return body;
}

/* One statement that certainly reads: whatever becomes of its answer, it can be asked again. */
static bool only_reads(const char *text)
{
    static const char *const writing[] = {"INSERT", "UPDATE", "DELETE", "REPLACE"};
    const char *word = sql_skip(text);
    size_t n = sql_first(text);
    bool reads = sql_is(word, "SELECT") || sql_is(word, "VALUES") || sql_is(word, "EXPLAIN") ||
                 sql_is(word, "WITH");

    for (size_t i = 0; i < 4 && sql_is(word, "WITH"); i++) {
        reads = reads && strcasestr(text, writing[i]) == NULL;
    }
    return reads && (n == 0 || *sql_skip(text + n) == '\0');
}

/* It was not done for a reason that only this node has. */
static bool another_may(const struct fetch *f)
{
    static const char *const codes[] = {"shutting_down", "overloaded", "worker_down", "no_history",
                                        "history_damaged"};

    for (size_t i = 0; f->code >= 400 && i < sizeof codes / sizeof codes[0]; i++) {
        if (strcmp(json_text(f->json, "error.code", ""), codes[i]) == 0) {
            return true;
        }
    }
    return false;
}

static int unknown(const struct fetch *f)
{
    const char *commit = json_text(f->json, "error.commit", "");

    if (commit[0] != '\0') {
        complain("ask for it with SELECT flotilla_committed('%s'): 1 is committed, 0 certainly not",
                 commit);
    }
    return CLI_TIMEOUT;
}

/* The exit code, after a complaint. */
static int judge(const struct fetch *f, const char *http, bool reads)
{
    if (f->code == 200 && f->json != NULL) {
        return CLI_OK;
    }
    if (f->code == 0 || f->code == 200) {
        complain("%s: %s%s", http, f->code == 0 ? f->error : "its answer is no JSON",
                 f->unsent || reads ? ""
                                    : "; the outcome is unknown: look before you write it again");
        return f->unsent || reads ? CLI_UNREACHABLE : CLI_TIMEOUT;
    }
    complain("%s", json_text(f->json, "error.message", "no reason given"));
    return f->code == 504 ? unknown(f) : CLI_REFUSED;
}

static int interrupted(bool reads)
{
    complain(reads ? "interrupted"
                   : "interrupted; if this writes, the outcome is unknown: look before you write it "
                     "again");
    return reads ? CLI_REFUSED : CLI_TIMEOUT;
}

/* True: that node has answered, or may have done it. */
static bool ask_one(struct sql *s, const char *body, bool reads, bool last, struct fetch *f, int *rc)
{
    char *at = url_encode(s->moment);
    char *rest = format("/sql?timeout=%u%s%s", s->timeout_s, at[0] != '\0' ? "&at=" : "", at);
    char *path = database_route(s->database, rest);

    free(at);
    free(rest);
    fetch_init(f, s->t.http[s->at], path);
    free(path);
    f->post = f->verbatim = true;
    f->data = body;
    if (!fetch_all_unless(f, 1, s->timeout_s * 1000L + ANSWER_MS, s->interrupt)) {
        *rc = interrupted(reads);
        return true;
    }
    if (!last && (another_may(f) || (f->code == 0 && (f->unsent || reads)))) {
        return false;
    }
    *rc = judge(f, s->t.http[s->at], reads);
    return true;
}

/* An age would be another moment for each statement. */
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

int sql_ask(struct sql *s, const char *text, json_t **answer)
{
    char *body = body_of(text);
    bool reads = only_reads(text) || s->moment[0] != '\0', done = false;
    int rc = CLI_USAGE;

    *answer = NULL;
    if (body == NULL) {
        complain("the statement is no UTF-8");
        return rc;
    }
    for (unsigned left = s->t.n; !done; left--) {
        struct fetch f;

        done = ask_one(s, body, reads, left == 1, &f, &rc);
        if (done && rc == CLI_OK) {
            *answer = json_incref(f.json);
            keep_moment(s, f.json);
        } else if (!done) {
            s->at = (s->at + 1) % s->t.n;
        }
        fetch_close(&f);
    }
    free(body);
    return rc;
}

int sql_run(struct sql *s, const char *text)
{
    json_t *answer;
    int rc = sql_ask(s, text, &answer);

    if (rc == CLI_OK) {
        sql_print(s, answer, stdout);
    }
    json_decref(answer);
    return rc;
}
