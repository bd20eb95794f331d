/* flotilla sql: SQL on a node's database over HTTP, from wherever that can be reached.
 *
 *   an argument     all its statements as one transaction; or a command, such as .tables
 *   a terminal      a prompt (prompt.c)
 *   anything else   statements and commands from standard input, until the first that fails */
#include <locale.h>
#include <malloc.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/at.h"
#include "cli/base/databases.h"
#include "cli/base/login.h"
#include "cli/sql/sql.h"
#include "lib/wire/wire.h"

#define TIMEOUT_DEFAULT_S 30

#define READY_MS 2000

static const char usage[] =
    "usage: flotilla sql DATABASE [STATEMENTS] [--at MOMENT] [--node N]\n"
    "                [--timeout SECONDS] [--dir D | --nodes HOST:PORT,…]\n"
    "                [--local] [-o MODE]\n"
    "\n"
    "Read and write a replicated database, over any node's HTTP port. Without\n"
    "STATEMENTS it is a prompt, or reads them from standard input until one fails:\n"
    "\n"
    "  flotilla sql app 'SELECT * FROM note'\n"
    "  flotilla sql app -o csv 'SELECT * FROM note' > note.csv\n"
    "  flotilla sql app < changes.sql\n"
    "  sqlite3 old.db .dump | flotilla sql app\n"
    "  flotilla sql app .tables\n"
    "  flotilla sql app '.import note.csv note'\n"
    "\n"
    "STATEMENTS, with semicolons between them, are one transaction: all are done, or\n"
    "none. At the prompt and in a file, each statement is its own transaction unless\n"
    "it is between BEGIN and COMMIT. Type .help for a list of the dot commands.\n"
    "\n"
    "  --at MOMENT        read it as it was then: 5120 (a transaction), '10 minutes\n"
    "                     ago', 'yesterday 14:00' or '2026-12-22 09:41:07' (UTC)\n"
    "  --node N           ask that node (default: the first that answers)\n"
    "  --local            read what the node has, even without a majority\n"
    "  --timeout SECONDS  time limit for each statement (default 30)\n"
    "  -o, --output MODE  table (default), box, line, list, tabs, csv, json, or\n"
    "                     spreadsheet: CSV in which no text becomes a formula\n"
    "\n"
    "Exit code 0 when done; 1 if refused, or an error in SQL: that transaction was\n"
    "not written; 3 if no node answers; 4 if the outcome is unknown.\n";

/* Only the one with that number stays. */
static int choose_node(struct targets *t, unsigned node)
{
    struct fetch f[MEMBERS_MAX];
    int at, rc = CLI_OK;

    targets_ask(t, "/status", f);
    at = targets_place(f, t->n, node);
    if (at < 0) {
        rc = targets_complain(t, f) == t->n ? CLI_USAGE : CLI_UNREACHABLE;
        complain("node %u is not among the nodes that answered", node);
    }
    targets_forget(t, f);
    if (at > 0) {
        char *first = t->http[0];

        t->http[0] = t->http[at];
        t->http[at] = first;
    }
    while (at >= 0 && t->n > 1) {
        free(t->http[--t->n]);
    }
    return rc;
}

/* A node that is sick or cut off would let the statement wait, and a write cannot be repeated on
 * another. If none is ready, the first one says why. The answer also names the node's socket, before a
 * long statement could be cut off on the port. */
static unsigned first_ready(const struct targets *t)
{
    for (unsigned i = 0; i < t->n && (t->n > 1 || login_authorities() == NULL); i++) {
        struct fetch f;
        bool is_ready;

        fetch_init(&f, t->http[i], "/readyz");
        f.keep_ms = 1; /* for the first statement */
        (void)fetch_all_unless(&f, 1, READY_MS, -1);
        is_ready = f.code != 0 && f.code != 503;
        fetch_close(&f);
        if (is_ready) {
            return i;
        }
    }
    return 0;
}

static int show_answer(struct sql *s, const char *text, json_t *results)
{
    long long changed = -1;
    json_t *result;
    size_t i;

    json_array_foreach(results, i, result) {
        if (sql_print(s, result) != CLI_OK) {
            return CLI_REFUSED;
        }
        while (*(text = sql_skip(text)) == ';') { /* an empty statement has no result */
            text++;
        }
        if (json_object_get(result, "changes") != NULL && sql_changes_rows(text)) {
            changed = (changed > 0 ? changed : 0) + json_number(result, "changes", 0);
        }
        text += sql_first(text);
    }
    sql_print_changes(s, changed);
    return CLI_OK;
}

/* The same transaction on the connection, where rows come in pages. */
static int run_in_pages(struct sql *s, const char *text)
{
    struct sql_batch b = {0};

    sql_batch_add(&b, "BEGIN", 0);
    for (size_t n; *(text = sql_skip(text)) != '\0'; text += n) {
        char *statement;

        if (sql_verb(text) >= VERB_BEGIN && sql_verb(text) <= VERB_ROLLBACK) {
            complain("the argument is one transaction: leave out BEGIN, COMMIT and ROLLBACK");
            sql_batch_clear(&b);
            return CLI_REFUSED;
        }
        n = sql_first(text) > 0 ? sql_first(text) : strlen(text);
        statement = must(strndup(text, n));
        if (*text != ';') {
            sql_batch_add(&b, statement, 0);
            b.may_commit = b.may_commit || !sql_only_reads(statement);
        }
        free(statement);
    }
    sql_batch_add(&b, "COMMIT", 0);
    return sql_batch_send(s, &b);
}

/* As one request, which shares its commit with others. */
static int run_statements(struct sql *s, const char *text)
{
    struct sql_request r = {.body = json_pack("{s:s}", "sql", text), .harmless = sql_only_reads(text)};
    int rc = sql_ask(s, &r);

    if (rc == CLI_OK) {
        rc = show_answer(s, text, json_object_get(r.answer, "results"));
    } else if (sql_failed_with(&r, "result_too_large")) {
        rc = run_in_pages(s, text);
    } else {
        sql_complain(&r, "");
    }
    sql_request_close(&r);
    return rc;
}

/* Whether there is such a database is told before anything is typed. */
static int run_prompt(struct sql *s)
{
    struct sql_request r = {.body = json_pack("{s:s}", "sql", "SELECT 1"), .harmless = true};
    int rc = sql_ask(s, &r);

    sql_complain(&r, "");
    sql_request_close(&r);
    return rc == CLI_OK ? sql_prompt(s) : rc;
}

/* An argument that begins with a command, after any comments, is read as a file would be. */
static int run_script(struct sql *s, const char *argument)
{
    int rc = argument != NULL ? sql_input_text(s, argument) : sql_input_file(s, NULL);

    if (s->connection.state == SQL_OPEN) {
        complain(rc == CLI_OK ? "there was no COMMIT after BEGIN: nothing since then was written"
                              : "the transaction was rolled back: nothing since its BEGIN was written");
        s->has_failed = true;
    }
    return rc == CLI_OK && s->has_failed ? CLI_REFUSED : rc;
}

static int run_input(struct sql *s, const char *argument)
{
    int rc;

    setlocale(LC_CTYPE, "C.UTF-8"); /* what a node takes and sends, whatever the terminal is set to */
    mallopt(M_MXFAST, 0); /* a page of rows is many small things, which are freed together and needed again at once */
    mallopt(M_TOP_PAD, 16 << 20);
    sql_connection_init(s);
    if (argument != NULL && !sql_is_command(sql_skip(argument))) {
        rc = run_statements(s, argument);
    } else if (argument == NULL && isatty(STDIN_FILENO)) {
        rc = run_prompt(s);
    } else {
        rc = run_script(s, argument);
    }
    sql_connection_close(s);
    return rc;
}

static int run(struct sql *s, const struct args *a)
{
    int rc = targets_find(&s->t, a);

    if (rc == CLI_OK && a->node != 0) {
        rc = choose_node(&s->t, a->node);
    }
    if (rc == CLI_OK) {
        s->database = a->words[0];
        s->is_local = a->local;
        s->at = first_ready(&s->t);
        rc = run_input(s, a->words[1]);
    }
    targets_close(&s->t);
    return rc;
}

/* SQL that begins with a comment looks like an option, unless a blank stands before it. */
static char **without_false_option(int argc, char **argv)
{
    static char *sql; /* it lives as long as the command */

    for (int i = 1; i < argc && sql == NULL; i++) {
        if (strncmp(argv[i], "--", 2) == 0 && (argv[i][2] == ' ' || strchr(argv[i], '\n') != NULL)) {
            argv[i] = sql = format(" %s", argv[i]);
        }
    }
    return argv;
}

int cmd_sql(int argc, char **argv)
{
    struct sql s = {.timeout_s = TIMEOUT_DEFAULT_S, .bail = true, .interrupt = -1};
    const char *wrong;
    struct args a;
    int rc = args_parse(&a, argc, without_false_option(argc, argv),
                        ARG_ONE_WORD | ARG_MAY_WORD | ARG_NODE | ARG_TIMEOUT | ARG_WHERE |
                            ARG_DATABASE | ARG_OUTPUT | ARG_FORM | ARG_AT | ARG_LOCAL,
                        "sql", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    if (args_timeout(&a, "sql", &s.timeout_s) != CLI_OK) {
        return CLI_USAGE;
    }
    if (s.timeout_s > SQL_TIMEOUT_MAX_S) {
        complain("sql: --timeout must be at most an hour");
        return CLI_USAGE;
    }
    if (!databases_check_text("sql", a.words[0])) {
        return CLI_USAGE;
    }
    wrong = at_resolve(&a);
    if (wrong != NULL) {
        complain("sql: %s", wrong);
        return CLI_USAGE;
    }
    snprintf(s.moment, sizeof s.moment, "%s", a.at != NULL ? a.at : "");
    if (!sql_set_mode(&s.style, a.form != NULL ? a.form : "table")) {
        complain("sql: bad value in --output: the modes are " SQL_MODES);
        return CLI_USAGE;
    }
    return run(&s, &a);
}
