/* Which statements go together, and the stream that a node keeps for them (doc/http-sql.md).
 *
 *            BEGIN          typed, 1 MiB, a command, a pause         the stream ends
 *     NONE --------> HELD ------------------------------------> OPEN ---------------> LOST
 *                     |  the node has no streams
 *                     +--------------------------> KEPT
 *
 * COMMIT and ROLLBACK lead from each state back to NONE. From HELD and KEPT, COMMIT sends all
 * statements as one request, which any node can take. A transaction that a SAVEPOINT begins goes
 * from NONE to OPEN.
 *
 * LOST exists because input does not stop when a transaction does: the rest of a pasted
 * transaction would otherwise commit statement by statement. */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/sql/sql.h"

#define PIECE_BYTES (1u << 20)
#define PAUSE_MS 500       /* without input after a SELECT: its writer may be waiting for the rows */
#define KEEP_ALIVE_MS 2000 /* a node waits 5 s */

void sql_transaction_init(struct sql *s)
{
    s->tx = (struct sql_transaction){0};
    buf_init(&s->tx.held, SQL_TEXT_MAX);
}

/* ---- The stream ------------------------------------------------------------------------------ */

/* Ask, and take the next baton. Returns the exit code without a complaint. *open says whether the
 * node has a transaction now. */
static int exchange(struct sql *s, struct sql_request *r, bool *open)
{
    struct sql_transaction *tx = &s->tx;
    const char *baton;
    json_t *told;
    int rc;

    r->baton = tx->baton;
    r->on_stream = s->moment[0] == '\0' && (r->on_stream || tx->baton != NULL);
    rc = sql_ask(s, r);
    tx->answered_ms = now_ms();
    told = rc == CLI_OK ? r->answer : json_object_get(r->answer, "error");
    baton = json_text(told, "baton", NULL);
    if (rc == CLI_USAGE || (baton == NULL && sql_failed_with(r, "overloaded"))) {
        *open = tx->state == SQL_OPEN; /* the request has not reached the stream */
        return rc;
    }
    if (strcmp(json_text(r->answer, "error.field", ""), "stream") == 0) {
        free(r->why);
        r->why = format("%s has led to a node of an older release, which cannot go on with a "
                        "transaction; ask one node directly", s->t.http[s->at]);
    }
    *open = baton != NULL && json_flag(told, "transaction");
    free(tx->baton);
    tx->baton = baton != NULL ? format("%s", baton) : NULL;
    r->baton = NULL;
    return rc;
}

static void note_settings(struct sql_transaction *tx, int rc)
{
    if (rc != CLI_OK && tx->baton == NULL && tx->has_settings) {
        complain("temporary tables and what PRAGMAs have set are gone");
    }
    if (tx->state != SQL_OPEN) {
        tx->has_settings = tx->baton != NULL;
    }
}

void sql_lose(struct sql *s)
{
    buf_close(&s->tx.held);
    s->tx.state = SQL_LOST;
    if (s->prompts && s->depth == 0) {
        complain("so that no part of the transaction runs alone, statements are refused until you "
                 "type ROLLBACK;");
    }
}

/* Ask, and follow what becomes of the transaction. An error that leaves it and the stream as they
 * were is told only if loud. */
static int follow(struct sql *s, struct sql_request *r, bool loud)
{
    struct sql_transaction *tx = &s->tx;
    bool had_stream = tx->baton != NULL, open, lost;
    int rc = exchange(s, r, &open);

    lost = tx->state == SQL_OPEN && !open && (rc != CLI_OK || r->harmless);
    if (loud || lost || (rc != CLI_OK && had_stream && tx->baton == NULL)) {
        fflush(stdout);
        fputs(s->in_line ? "\n" : "", stderr);
        sql_complain(r);
    }
    if (lost && rc != CLI_TIMEOUT) {
        complain("the transaction was rolled back: nothing since its BEGIN was written");
        rc = rc == CLI_OK ? CLI_REFUSED : rc;
    }
    if (open && tx->state != SQL_LOST) {
        tx->state = SQL_OPEN;
    } else if (lost && sql_verb(r->text) != SQL_COMMIT) {
        sql_lose(s);
    } else if (tx->state == SQL_OPEN) {
        tx->state = SQL_NONE;
    }
    note_settings(tx, rc);
    return rc;
}

int sql_send(struct sql *s, struct sql_request *r)
{
    return follow(s, r, true);
}

int sql_try(struct sql *s, struct sql_request *r)
{
    return follow(s, r, false);
}

/* If the node cannot be told, the stream expires there, to the same effect. */
void sql_rollback(struct sql *s)
{
    struct sql_request r = {.text = "ROLLBACK", .harmless = true, .unasked = true};
    struct sql_transaction *tx = &s->tx;
    bool open = false;
    int rc = tx->state == SQL_OPEN ? exchange(s, &r, &open) : CLI_OK;

    if (open) {
        free(tx->baton);
        tx->baton = NULL;
    }
    tx->state = SQL_NONE;
    buf_close(&tx->held);
    note_settings(tx, rc);
    sql_request_close(&r);
}

void sql_transaction_close(struct sql *s)
{
    struct sql_request r = {.text = "", .closes = true, .harmless = true, .unasked = true};
    bool open;

    if (s->tx.baton != NULL) {
        (void)exchange(s, &r, &open); /* or it expires */
    }
    sql_request_close(&r);
    buf_close(&s->tx.held);
    free(s->tx.baton);
    free(s->tx.begin);
}

/* ---- Statements ------------------------------------------------------------------------------ */

/* Send the user's statements, and show what comes of them. */
static int show(struct sql *s, struct sql_request r, bool counted)
{
    uint64_t begun_ms = now_ms();
    int rc = sql_send(s, &r);
    uint64_t took_ms = now_ms() - begun_ms;

    if (rc == CLI_OK) {
        sql_print(s, r.answer, stdout);
    }
    if (rc == CLI_OK && counted && isatty(STDOUT_FILENO)) {
        sql_print_changes(r.text, r.answer, stdout);
    }
    if (s->timer) {
        printf("Run Time: real %.3f\n", (double)took_ms / 1000);
    }
    sql_request_close(&r);
    return rc;
}

int sql_run(struct sql *s, const char *text)
{
    return show(s, (struct sql_request){.text = text}, true);
}

static int send_held(struct sql *s, bool typed)
{
    bool any = s->tx.held.len > 0;
    char *text = (char *)buf_detach(&s->tx.held);
    struct sql_request r = {.text = text, .harmless = s->tx.state == SQL_OPEN};
    int rc = any ? show(s, r, typed) : CLI_OK;

    free(text);
    return rc;
}

/* BEGIN goes alone, so that a refusal can only mean a node without streams. */
static int open_transaction(struct sql *s)
{
    struct sql_request r = {.text = s->tx.begin, .on_stream = true, .harmless = true};
    bool had_stream = s->tx.baton != NULL;
    int rc = sql_try(s, &r);

    if (!had_stream && sql_failed_with(&r, "not_allowed")) {
        s->tx.state = SQL_KEPT;
        rc = CLI_OK;
        if (s->prompts) {
            say(stdout, "%s is of an older release: statements are kept, and show their rows at "
                        "COMMIT\n", s->t.http[s->at]);
        }
    } else if (s->tx.state != SQL_OPEN) {
        if (!had_stream || s->tx.baton != NULL) { /* else it was told with the stream's end */
            sql_complain(&r);
        }
        sql_lose(s);
        rc = rc == CLI_OK ? CLI_REFUSED : rc;
    }
    sql_request_close(&r);
    return rc;
}

/* The past does not change, so its statements need no transaction to agree with each other. */
static int flush(struct sql *s, bool typed)
{
    bool past = s->moment[0] != '\0';
    int rc = s->tx.state == SQL_HELD && !past ? open_transaction(s) : CLI_OK;

    return rc == CLI_OK && s->tx.state != SQL_KEPT ? send_held(s, typed) : rc;
}

int sql_flush(struct sql *s)
{
    return flush(s, false);
}

static bool returns_rows(const char *text)
{
    const char *word = sql_skip(text);

    return sql_is(word, "SELECT") || sql_is(word, "VALUES") || sql_is(word, "WITH") ||
           sql_is(word, "PRAGMA") || sql_is(word, "EXPLAIN") || strcasestr(word, "RETURNING") != NULL;
}

static int hold(struct sql *s, const char *text, bool typed)
{
    struct sql_transaction *tx = &s->tx;
    size_t n = strlen(text);
    int rc = tx->held.len > 0 && tx->held.len + n > PIECE_BYTES ? sql_flush(s) : CLI_OK;

    if (rc == CLI_OK && tx->state == SQL_KEPT && tx->held.len + n >= SQL_TEXT_MAX) {
        complain("on a node of an older release, all between BEGIN and COMMIT may have 4 MiB; "
                 "'%s import' takes whole databases", cli_program);
        sql_lose(s);
        return CLI_REFUSED;
    }
    tx->has_question = (tx->held.len > 0 && tx->has_question) || returns_rows(text);
    rc = rc == CLI_OK ? sql_append(&tx->held, text, n) : rc;
    return rc == CLI_OK && typed ? flush(s, true) : rc;
}

/* What may commit goes alone: then no other request has an unknown outcome. */
static int commit(struct sql *s, const char *text, bool typed)
{
    struct sql_transaction *tx = &s->tx;
    int rc = tx->baton != NULL ? sql_flush(s) : CLI_OK;

    if (rc == CLI_OK && tx->state == SQL_OPEN) {
        return show(s, (struct sql_request){.text = text}, false);
    }
    if (rc == CLI_OK) {
        tx->state = SQL_NONE;
        rc = send_held(s, typed);
    }
    return rc;
}

/* From a file, only what can leave something behind for later statements asks for a stream. */
static int outside(struct sql *s, const char *text, enum sql_verb verb, bool typed)
{
    const char *word = sql_skip(text);
    bool lasts = verb == SQL_SAVEPOINT || sql_is(word, "PRAGMA") ||
                 (sql_is(word, "CREATE") && strcasestr(word, "temp") != NULL);
    int rc;

    if (verb == SQL_BEGIN) {
        free(s->tx.begin);
        s->tx.begin = format("%s", text);
        s->tx.state = SQL_HELD;
        return typed ? sql_flush(s) : CLI_OK;
    }
    rc = show(s, (struct sql_request){.text = text, .on_stream = typed || lasts}, typed);
    if (rc != CLI_OK && verb == SQL_SAVEPOINT) {
        sql_lose(s);
    }
    return rc;
}

int sql_statement(struct sql *s, const char *text, bool typed)
{
    enum sql_verb verb = sql_verb(text);

    if (s->tx.state == SQL_NONE) {
        return outside(s, text, verb, typed);
    }
    if (verb == SQL_ROLLBACK) {
        int rc = s->tx.state == SQL_OPEN ? sql_flush(s) : CLI_OK;

        sql_rollback(s);
        return rc;
    }
    if (s->tx.state == SQL_LOST && verb == SQL_COMMIT) {
        complain("nothing was committed: the transaction had been rolled back");
        sql_rollback(s);
        return CLI_REFUSED;
    }
    if (s->tx.state == SQL_LOST) {
        complain("not run: the transaction was rolled back; type ROLLBACK; to go on");
        return CLI_REFUSED;
    }
    if (verb == SQL_COMMIT || (verb == SQL_RELEASE && s->tx.state == SQL_OPEN)) {
        return commit(s, text, typed);
    }
    return hold(s, text, typed);
}

/* ---- Waiting for input ----------------------------------------------------------------------- */

static int keep_alive(struct sql *s)
{
    struct sql_request r = {.text = "", .harmless = true, .unasked = true};
    enum sql_state before = s->tx.state;
    int rc;

    if (before == SQL_OPEN && s->tx.held.len > 0) {
        return sql_flush(s);
    }
    rc = sql_try(s, &r);
    sql_request_close(&r);
    return s->tx.baton != NULL && s->tx.state == before ? CLI_OK : rc;
}

int sql_wait(struct sql *s, int fd)
{
    struct pollfd p[] = {{.fd = fd, .events = POLLIN}, {.fd = s->interrupt, .events = POLLIN}};
    struct sql_transaction *tx = &s->tx;
    int rc = CLI_OK;

    while (rc == CLI_OK) {
        int64_t due_ms = (int64_t)(tx->answered_ms + KEEP_ALIVE_MS - now_ms());
        bool holds = tx->held.len > 0 && tx->has_question && tx->state != SQL_KEPT;
        int n;

        if (tx->baton != NULL && due_ms <= 0) {
            rc = keep_alive(s);
            continue;
        }
        fflush(stdout);
        n = poll(p, 2, holds ? PAUSE_MS : tx->baton != NULL ? (int)due_ms : -1);
        if (n > 0) {
            return p[1].revents != 0 ? CLI_REFUSED : CLI_OK;
        }
        if (n < 0 && errno != EINTR) {
            complain("cannot wait for input: %s", strerror(errno));
            return CLI_REFUSED;
        }
        rc = n == 0 && holds ? sql_flush(s) : CLI_OK;
    }
    return rc;
}
