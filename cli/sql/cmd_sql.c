/* flotilla sql: SQL on a node's database over HTTP, from wherever that can be reached.
 *
 *   an argument     all its statements as one transaction; or a command, such as .tables
 *   a terminal      a prompt (prompt.c)
 *   anything else   statements and commands from standard input, until the first that fails */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/at.h"
#include "cli/databases.h"
#include "cli/sql/sql.h"
#include "core/wire.h"

#define TIMEOUT_DEFAULT_S 30
#define TIMEOUT_MAX_S 3600

#define READY_MS 2000

static const char usage[] =
    "usage: flotilla sql DATABASE [STATEMENTS] [--at MOMENT] [--node N]\n"
    "                [--timeout SECONDS] [--dir D | --nodes HOST:PORT,…]\n"
    "                [-o table|json|csv]\n"
    "\n"
    "Read and write a replicated database, over any node's HTTP port. Without\n"
    "STATEMENTS it is a prompt, or reads them from standard input until one fails:\n"
    "\n"
    "  flotilla sql app 'SELECT * FROM note'\n"
    "  flotilla sql app -o csv 'SELECT * FROM note' > note.csv\n"
    "  flotilla sql app < changes.sql\n"
    "  flotilla sql app .tables\n"
    "  flotilla sql app '.import note.csv note'\n"
    "\n"
    "STATEMENTS, with semicolons between them, are one transaction: all are done, or\n"
    "none. So are those between BEGIN and COMMIT at the prompt and in a file; others\n"
    "are one each. A result has 7 MiB at most. The command .help lists the others.\n"
    "\n"
    "  --at MOMENT        read it as it was then: 5120 (a transaction), '10 minutes\n"
    "                     ago', 'yesterday 14:00' or '2026-12-22 09:41:07' (UTC)\n"
    "  --node N           ask that node (default: the first that answers)\n"
    "  --timeout SECONDS  a statement that takes longer is ended (default 30)\n"
    "  -o, --output F     table (default), json or csv\n"
    "\n"
    "Exit code 0 when done; 1 if refused, or an error in SQL: nothing was written;\n"
    "3 if no node answers; 4 if nobody knows whether it was written.\n";

/* Only the one with that number stays. */
static int choose_node(struct targets *t, unsigned node)
{
    struct fetch f[MEMBERS_MAX];
    int at, rc = CLI_OK;

    targets_ask(t, "/status", f);
    at = targets_place(f, t->n, node);
    if (at < 0) {
        rc = targets_complain(t, f) == t->n ? CLI_USAGE : CLI_UNREACHABLE;
        complain("node %u is none of those asked", node);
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
 * another. If none is ready, the first one says why. */
static unsigned first_ready(const struct targets *t)
{
    for (unsigned i = 0; i < t->n && t->n > 1; i++) {
        struct fetch f;
        bool is_ready;

        fetch_init(&f, t->http[i], "/readyz");
        (void)fetch_all_unless(&f, 1, READY_MS, -1);
        is_ready = f.code != 0 && f.code != 503;
        fetch_close(&f);
        if (is_ready) {
            return i;
        }
    }
    return 0;
}

/* For nodes of older releases, which do not take NAME.db for NAME by themselves. */
static void find_database(struct sql *s, char name[DB_NAME_MAX + 3])
{
    size_t n = strlen(name);
    struct fetch f[MEMBERS_MAX];
    const char *known;

    if (n > 3 && strcmp(name + n - 3, ".db") == 0 && db_name_is_plain(name)) {
        targets_ask(&s->t, "/status", f);
        known = databases_find(f, s->t.n, name);
        if (known != NULL) {
            snprintf(name, DB_NAME_MAX + 3, "%s", known);
        }
        targets_forget(&s->t, f);
    }
}

/* An argument that begins with a command is read as a file would be. */
static int run_argument(struct sql *s, const char *text)
{
    struct sql_input in;
    int rc;

    if (!sql_is_command(text)) {
        return sql_run(s, text);
    }
    sql_input_init(&in, false);
    rc = sql_input_lines(s, &in, text);
    rc = rc == CLI_OK ? sql_input_end(s, &in) : rc;
    sql_input_close(&in);
    return rc;
}

/* Whether there is such a database is told before anything is typed. */
static int run_prompt(struct sql *s)
{
    struct sql_request r = {.text = "SELECT 1"};
    int rc = sql_send(s, &r);

    sql_request_close(&r);
    return rc == CLI_OK ? sql_prompt(s) : rc;
}

static int run_input(struct sql *s, const char *argument)
{
    int rc;

    sql_transaction_init(s);
    rc = argument != NULL       ? run_argument(s, argument)
         : isatty(STDIN_FILENO) ? run_prompt(s)
                                : sql_input_file(s, NULL);
    if (rc == CLI_OK && !s->prompts && s->tx.state != SQL_NONE) {
        complain("there was no COMMIT after BEGIN: nothing since then was done");
        rc = CLI_REFUSED;
    }
    sql_transaction_close(s);
    return rc;
}

static int run(struct sql *s, const struct args *a)
{
    char name[DB_NAME_MAX + 3];
    int rc = targets_find(&s->t, a);

    if (rc == CLI_OK && a->node != 0) {
        rc = choose_node(&s->t, a->node);
    }
    if (rc == CLI_OK) {
        snprintf(name, sizeof name, "%s", a->words[0]);
        find_database(s, name);
        s->database = name;
        s->at = first_ready(&s->t);
        rc = run_input(s, a->words[1]);
    }
    targets_close(&s->t);
    return rc;
}

int cmd_sql(int argc, char **argv)
{
    struct sql s = {.timeout_s = TIMEOUT_DEFAULT_S, .interrupt = -1};
    const char *wrong;
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_ONE_WORD | ARG_MAY_WORD | ARG_NODE | ARG_TIMEOUT | ARG_WHERE |
                            ARG_DATABASE | ARG_OUTPUT | ARG_CSV | ARG_AT,
                        "sql", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    if (args_timeout(&a, "sql", &s.timeout_s) != CLI_OK) {
        return CLI_USAGE;
    }
    if (s.timeout_s > TIMEOUT_MAX_S) {
        complain("sql: --timeout is an hour at most");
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
    s.format = a.json ? SQL_JSON : a.csv ? SQL_CSV : SQL_TABLE;
    return run(&s, &a);
}
