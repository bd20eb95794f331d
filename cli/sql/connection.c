/* The connection that a node runs our statements on (workers/sql/script.h).
 *
 * While it has a transaction, temporary tables, options or unsent rows, one node keeps it, and it
 * needs signs of life. At other times its baton holds all its state, and it outlives any node. */
#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/sql/sql.h"

#define KEEP_ALIVE_MS 2000 /* a node waits 5 s */

/* ---- Requests -------------------------------------------------------------------------------- */

static void set_text(char **place, const char *text)
{
    free(*place);
    *place = text != NULL ? format("%s", text) : NULL;
}

/* A person at the prompt can begin a transaction again. But after the loss of a temporary table, the
 * next statement could reach a real table of that name. */
static void lose(struct sql *s)
{
    struct sql_connection *c = &s->connection;

    if (c->has_settings || !s->prompts) {
        c->state = SQL_GONE;
    } else if (c->state == SQL_OPEN) {
        c->state = SQL_ROLLED_BACK;
    }
    set_text(&c->baton, NULL);
}

static void follow(struct sql *s, const struct sql_request *r, int rc)
{
    struct sql_connection *c = &s->connection;
    const char *baton = json_text(r->answer, "baton", NULL);

    c->answered_ms = now_ms();
    c->is_in_doubt = rc == CLI_TIMEOUT || (c->is_in_doubt && c->state == SQL_ROLLED_BACK);
    if (baton == NULL && rc != CLI_OK) {
        if (c->baton != NULL && !sql_was_put_off(r->answer)) {
            lose(s);
        }
        return;
    }
    set_text(&c->baton, sql_is_kept(baton) ? baton : NULL);
    if (c->baton == NULL && baton != NULL && s->moment[0] == '\0') {
        set_text(&c->counters, baton);
    }
    c->yields = json_flag(r->answer, "yields");
    c->has_settings = c->baton != NULL && json_flag(r->answer, "settings");
    if (c->state != SQL_ROLLED_BACK) {
        c->state = json_flag(r->answer, "transaction") ? SQL_OPEN : SQL_IDLE;
    }
}

static int ask(struct sql *s, struct sql_request *r)
{
    int rc = sql_ask(s, r);

    if (rc == CLI_OK && json_object_get(r->answer, "error") != NULL) {
        r->why = format("%s", json_text(r->answer, "error.message", "no reason given"));
        return sql_failed_with(r, "unknown_outcome") ? CLI_TIMEOUT : CLI_REFUSED;
    }
    return rc;
}

/* The baton comes first: a node finds it there without parsing the rest. */
int sql_exchange(struct sql *s, json_t *steps, const char *pending, struct sql_request *r)
{
    struct sql_connection *c = &s->connection;
    int rc;

    r->body = must(json_pack("{s:s?, s:o, s:s*}", "baton", c->baton != NULL ? c->baton : c->counters,
                             "script", steps, "pending", pending));
    if (c->state == SQL_GONE) {
        return CLI_REFUSED;
    }
    rc = ask(s, r);
    follow(s, r, rc);
    return rc;
}

/* ---- Ends ------------------------------------------------------------------------------------ */

static void tell_refusal(const struct sql *s)
{
    if (s->prompts && s->depth == 0) {
        complain("statements are refused until you type ROLLBACK; this keeps the rest of the "
                 "transaction from running on its own");
    }
}

void sql_refuse_rest(struct sql *s)
{
    if (s->connection.state == SQL_IDLE) {
        s->connection.state = SQL_ROLLED_BACK;
        tell_refusal(s);
    }
}

void sql_tell_loss(const struct sql *s, enum sql_state before)
{
    const struct sql_connection *c = &s->connection;

    if (c->state < SQL_ROLLED_BACK || c->state == before) {
        return;
    }
    if (before == SQL_OPEN && !c->is_in_doubt) {
        complain("the transaction was rolled back: nothing since its BEGIN was written");
    }
    if (c->state == SQL_GONE) {
        complain("the connection is lost%s, so nothing more is run",
                 c->has_settings ? " with its temporary tables and PRAGMAs" : "");
    } else {
        tell_refusal(s);
    }
}

/* If the node cannot be told, the stream expires there, to the same effect. */
void sql_rollback(struct sql *s)
{
    struct sql_request r = {.harmless = true, .unasked = true};
    struct sql_connection *c = &s->connection;

    if (c->state == SQL_OPEN && sql_exchange(s, json_pack("[s]", "ROLLBACK"), NULL, &r) != CLI_OK) {
        lose(s);
        if (c->state == SQL_GONE) {
            sql_tell_loss(s, SQL_IDLE);
        }
    }
    if (c->state == SQL_ROLLED_BACK) {
        c->state = SQL_IDLE;
    }
    sql_request_close(&r);
}

void sql_connection_close(struct sql *s)
{
    struct sql_request r = {.harmless = true, .unasked = true};

    fclose(s->out); /* sql_flush has already reported any write error */
    if (s->connection.baton != NULL) {
        r.body = json_pack("{s:s, s:s, s:b}", "baton", s->connection.baton, "sql", "", "close", true);
        (void)sql_ask(s, &r); /* or it expires */
    }
    sql_request_close(&r);
    free(s->connection.baton);
    free(s->connection.counters);
}

/* ---- Waiting --------------------------------------------------------------------------------- */

static int keep_alive(struct sql *s)
{
    struct sql_request r = {.harmless = true, .unasked = true};
    enum sql_state before = s->connection.state;
    int rc = sql_exchange(s, json_array(), s->connection.is_printing ? "hold" : NULL, &r);

    if (s->connection.baton != NULL) {
        rc = CLI_OK;
    } else if (rc != CLI_OK) {
        fputs(s->in_line ? "\n" : "", stderr);
        sql_complain(&r, "");
        sql_tell_loss(s, before);
    }
    sql_request_close(&r);
    return rc;
}

bool sql_is_interrupted(const struct sql *s)
{
    return poll(&(struct pollfd){.fd = s->interrupt, .events = POLLIN}, 1, 0) > 0;
}

int sql_wait(struct sql *s, int fd, short events)
{
    struct pollfd p[] = {{.fd = fd, .events = events}, {.fd = s->interrupt, .events = POLLIN}};
    const struct sql_connection *c = &s->connection;
    int rc = CLI_OK;

    fflush(stdout);
    while (rc == CLI_OK) {
        int64_t due_ms = (int64_t)(c->answered_ms + KEEP_ALIVE_MS - now_ms());
        int n;

        if (c->baton != NULL && due_ms <= 0) {
            rc = keep_alive(s);
            continue;
        }
        n = poll(p, 2, c->baton != NULL ? (int)due_ms : -1);
        if (n > 0) {
            return p[1].revents != 0 ? CLI_REFUSED : CLI_OK;
        }
        if (n < 0 && errno != EINTR) {
            complain("cannot wait for input or output: %s", strerror(errno));
            return CLI_REFUSED;
        }
    }
    return rc;
}

/* A pipe that has room takes PIPE_BUF bytes without blocking. */
static ssize_t write_out(void *cookie, const char *bytes, size_t n)
{
    struct sql *s = cookie;

    for (size_t at = 0; at < n && s->out_rc == CLI_OK;) {
        ssize_t written = 0;

        s->out_rc = sql_wait(s, STDOUT_FILENO, POLLOUT);
        if (s->out_rc == CLI_OK) {
            written = write(STDOUT_FILENO, bytes + at, n - at < PIPE_BUF ? n - at : PIPE_BUF);
        }
        if (written < 0 && errno != EINTR && errno != EAGAIN) {
            complain("cannot write to stdout: %s", strerror(errno));
            s->out_rc = CLI_REFUSED;
        }
        at += written > 0 ? (size_t)written : 0;
    }
    return (ssize_t)n;
}

int sql_flush(struct sql *s)
{
    int rc;

    fflush(s->out);
    rc = s->out_rc;
    s->out_rc = CLI_OK;
    return rc;
}

void sql_connection_init(struct sql *s)
{
    s->connection = (struct sql_connection){0};
    s->out = must(fopencookie(s, "w", (cookie_io_functions_t){.write = write_out}));
    s->to_terminal = isatty(STDOUT_FILENO);
}
