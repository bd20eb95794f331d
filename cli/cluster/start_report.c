/* How `cluster start` tells what it did; see start.h. */
#include "cli/cluster/start.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/process.h"

#define ASK_MS 2000L /* they are on this machine: one that hangs is not well */

/* In plain text, as there is no login_find(): nothing secret is asked, and the answers must not
 * depend on a token or an authority that the environment has for another cluster. */
void start_fetch(const struct start *s, struct fetch *f, const char *path,
                 long limit_ms)
{
    for (unsigned i = 1; i <= s->l.nodes; i++) {
        char *http = layout_http(&s->l, i);

        fetch_init(&f[i], http, path);
        free(http);
    }
    fetch_all_unless(f + 1, s->l.nodes, limit_ms, -1);
}

void start_fetch_close(const struct start *s, struct fetch *f)
{
    for (unsigned i = 1; i <= s->l.nodes; i++) {
        fetch_close(&f[i]);
    }
}

/* ---- What went well ------------------------------------------------------ */

static void show_table(const struct start *s, const struct fetch *f)
{
    static const char *const headers[] = {"NODE", "DIRECTORY", "ADDRESS",
                                          "HTTP", "ROLE"};
    struct table t;

    table_init(&t, 5, headers);
    for (unsigned i = 1; i <= s->l.nodes; i++) {
        char *dir = layout_node_dir(&s->l, i);
        char *address = layout_address(&s->l, i);
        char *http = layout_http(&s->l, i);

        table_cell(&t, COLOUR_NONE, "%u", i);
        table_cell(&t, COLOUR_NONE, "%s", dir);
        table_cell(&t, COLOUR_NONE, "%s", address);
        table_cell(&t, COLOUR_NONE, "%s", http);
        table_cell(&t, COLOUR_NONE, "%s",
                   json_text(f[i].json, "raft_state", "unknown"));
        free(dir);
        free(address);
        free(http);
    }
    table_print(&t, stdout);
    table_close(&t);
}

static void show_json(const struct start *s, const struct fetch *f)
{
    json_t *nodes = must(json_array()), *doc;
    char *extension = find_extension();

    for (unsigned i = 1; i <= s->l.nodes; i++) {
        char *dir = layout_node_dir(&s->l, i);
        char *address = layout_address(&s->l, i);
        char *http = layout_http(&s->l, i);

        json_array_append_new(
            nodes, must(json_pack("{s:I, s:s, s:s, s:s, s:s, s:I}", "id",
                                  (json_int_t)i, "directory", dir, "address",
                                  address, "http", http, "role",
                                  json_text(f[i].json, "raft_state", "unknown"),
                                  "pid", (json_int_t)s->node[i].pid)));
        free(dir);
        free(address);
        free(http);
    }
    doc = must(json_pack("{s:s, s:s, s:o}", "directory", s->l.dir, "extension",
                         extension, "nodes", nodes));
    json_dumpf(doc, stdout, JSON_DUMP_FLAGS);
    putchar('\n');
    json_decref(doc);
    free(extension);
}

void start_show_nodes(const struct start *s, bool json)
{
    struct fetch f[MEMBERS_MAX + 1];

    start_fetch(s, f, "/status", ASK_MS);
    (json ? show_json : show_table)(s, f);
    start_fetch_close(s, f);
}

/* As the shell and sqlite3's dot commands take it. */
static char *quoted(const char *path)
{
    return strpbrk(path, " ;&|$()<>*?#\"\\") != NULL ? format("'%s'", path)
                                                   : format("%s", path);
}

void start_show_next(const struct start *s, const struct args *a)
{
    char *library = find_extension();
    char *extension = quoted(library);
    char *file = format("%s/node1/app.db", s->l.dir);
    char *first = quoted(file);
    char *dir = quoted(a->dir != NULL ? a->dir : "");
    const char *option = a->dir != NULL ? " --dir " : "";
    char *socket_file = layout_file(&s->l, 1, HTTP_SOCKET_FILE), *socket = quoted(socket_file);
    char *shell = find_in_path("sqlite3");

    if (shell == NULL) {
        say(stdout, "\nThe examples below need the sqlite3 shell, which is not installed (the package is\n"
            "sqlite3 or sqlite). Flotilla's own prompt works without it:\n\n"
            "  %s create app%s%s\n"
            "  %s sql app%s%s\n", cli_program, option, dir, cli_program, option, dir);
    }
    free(shell);
    say(stdout, "\nWrite on one node:\n\n"
        "  sqlite3 %s\n"
        "  .load %s\n"
        "  CREATE TABLE t(x); INSERT INTO t VALUES('hello');\n",
        first, extension);
    free(file);
    free(first);
    file = format("%s/node%u/app.db", s->l.dir, s->l.nodes > 1 ? 2 : 1);
    first = quoted(file);
    say(stdout, "\nRead %s, look at the cluster, and stop it:\n\n"
        "  sqlite3 %s 'SELECT * FROM t'\n"
        "  curl --unix-socket %s http://localhost/_raft/health\n"
        "  %s status%s%s\n"
        "  %s cluster stop%s%s\n"
        "\nIn a browser: http://127.0.0.1:%u/\n"
        "The page asks for a token: %s token monitor browser%s%s\n",
        s->l.nodes > 1 ? "on another" : "it back", first,
        socket, cli_program, option, dir, cli_program,
        option, dir, layout_port(&s->l, 1) + 1, cli_program, option, dir);
    free(socket);
    free(socket_file);
    free(file);
    free(first);
    free(library);
    free(extension);
    free(dir);
}

/* ---- What did not -------------------------------------------------------- */

/* The last lines that node i has written since it was started. */
void start_show_log(const struct start *s, unsigned i)
{
    char *dir = layout_node_dir(&s->l, i);

    daemon_show_log(dir, s->node[i].log_from);
    free(dir);
}

void start_say_why_not_ready(const struct start *s)
{
    struct fetch f[MEMBERS_MAX + 1];

    complain("not ready after %u s; the nodes are left running:",
             s->timeout_s);
    start_fetch(s, f, "/status", ASK_MS);
    for (unsigned i = 1; i <= s->l.nodes; i++) {
        const char *why = f[i].code == 0 ? f[i].error
                                         : json_text(f[i].json, "ready_reason",
                                                     "no reason given");

        if (f[i].code != 0 && json_flag(f[i].json, "ready")) {
            continue;
        }
        complain("node %u: %s", i, why[0] != '\0' ? why : "starting");
        start_show_log(s, i);
    }
    start_fetch_close(s, f);
    complain("see '%s status --dir %s', and flotillad.log of each node",
             cli_program, s->l.dir);
}

void start_say_what_runs(const struct start *s)
{
    char *list = must(strdup("")), *dir = quoted(s->l.dir);
    unsigned n = 0;

    for (unsigned i = 1; i <= s->l.nodes; i++) {
        if (s->node[i].pid != 0) {
            char *longer = format("%s%s%u", list, n++ > 0 ? ", " : "", i);

            free(list);
            list = longer;
        }
    }
    complain("node%s %s of %u run%s%s; fix the error above, then '%s cluster start --dir %s' starts the "
             "rest", n == 1 ? "" : "s", list, s->l.nodes, n == 1 ? "s" : "",
             s->fresh ? ", and a new cluster waits for all" : "", cli_program, dir);
    free(list);
    free(dir);
}
