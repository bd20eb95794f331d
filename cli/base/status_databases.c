/* All databases of a cluster; see status_databases.h. Each node tells of its own replicas; the
 * newest transaction of any of them is the database's. */
#include "cli/base/status_databases.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/cli.h"
#include "cli/base/databases.h"

#define NAMES_TOLD 10

static unsigned long long txid_of(json_t *database)
{
    return strtoull(json_text(database, "txid", "0"), NULL, 10);
}

static bool is_answer(const struct fetch *f)
{
    return json_is_array(json_at(f->json, "databases"));
}

/* ---- Names --------------------------------------------------------------- */

static int compare_names(const void *a, const void *b)
{
    return strverscmp(*(const char *const *)a, *(const char *const *)b); /* db2 before db10 */
}

/* Of all nodes' databases, each once, in order. Free the list, not the names. */
static const char **list_names(const struct fetch *f, unsigned n, size_t *n_names)
{
    const char **names = NULL;
    size_t count = 0, once = 0;

    for (unsigned i = 0; i < n; i++) {
        json_t *list = json_at(f[i].json, "databases");

        names = must(realloc(names, (count + json_array_size(list) + 1) * sizeof *names));
        for (size_t k = 0; k < json_array_size(list); k++) {
            names[count++] = json_text(json_array_get(list, k), "name", "?");
        }
    }
    if (count > 0) {
        qsort(names, count, sizeof *names, compare_names);
    }
    for (size_t i = 0; i < count; i++) {
        if (i == 0 || strcmp(names[i], names[once - 1]) != 0) {
            names[once++] = names[i];
        }
    }
    *n_names = once;
    return names;
}

char *status_databases_known(const struct fetch *f, unsigned n)
{
    size_t n_names;
    const char **names = list_names(f, n, &n_names);
    char *text;

    for (unsigned i = 0; i < n; i++) {
        if (databases_are_left_out(f[i].json)) {
            free(names);
            return format("'%s status --databases' lists the %zu that there are", cli_program,
                          databases_total(f[i].json));
        }
    }
    text = n_names > 0 ? format("there %s", n_names == 1 ? "is" : "are") : format("there is none yet");
    for (size_t i = 0; i < n_names && i < NAMES_TOLD; i++) {
        const char *separator = i == 0 ? " " : i + 1 == n_names ? " and " : ", ";
        char *longer = format("%s%s%s", text, separator, names[i]);

        free(text);
        text = longer;
    }
    if (n_names > NAMES_TOLD) {
        char *longer = format("%s and %zu more", text, n_names - NAMES_TOLD);

        free(text);
        text = longer;
    }
    free(names);
    return text;
}

/* ---- One database -------------------------------------------------------- */

/* The replica that is furthest. */
static json_t *newest(const struct fetch *f, unsigned n, const char *name)
{
    json_t *best = NULL;

    for (unsigned i = 0; i < n; i++) {
        json_t *d = json_database(f[i].json, name);

        best = d != NULL && (best == NULL || txid_of(d) > txid_of(best)) ? d : best;
    }
    return best;
}

/* What is wrong with a replica; malloc'd, NULL: nothing. */
static char *problem(json_t *replica, unsigned long long txid)
{
    const char *state = json_text(replica, "state", "?");

    if (replica == NULL) {
        return format("not there yet");
    }
    if (json_is_object(json_at(replica, "undecided"))) {
        return format("undecided");
    }
    if (strcmp(state, "good") != 0) {
        return format("%s", state);
    }
    return txid_of(replica) < txid ? format("%llu behind", txid - txid_of(replica)) : NULL;
}

/* "node 2: 5 behind; node 3: repairing"; malloc'd, "" if all is well. */
static char *problems(const struct fetch *f, unsigned n, const char *name, unsigned long long txid)
{
    char *text = must(strdup(""));

    for (unsigned i = 0; i < n; i++) {
        char *what = is_answer(&f[i]) ? problem(json_database(f[i].json, name), txid) : NULL;
        char *longer;

        if (what != NULL) {
            longer = format("%s%snode %lld: %s", text, text[0] != '\0' ? "; " : "",
                            json_number(f[i].json, "node_id", 0), what);
            free(text);
            free(what);
            text = longer;
        }
    }
    return text;
}

/* ---- All ----------------------------------------------------------------- */

static void add_row(struct table *t, const struct fetch *f, unsigned n, const char *name)
{
    json_t *d = newest(f, n, name);
    char *size = format_bytes((uint64_t)json_number(d, "size_bytes", 0));
    char *wrong = problems(f, n, name, txid_of(d));

    table_cell(t, COLOUR_NONE, "%s", name);
    table_cell(t, COLOUR_NONE, "%s", size);
    table_cell(t, COLOUR_NONE, "%s", json_text(d, "txid", "?"));
    table_cell(t, wrong[0] != '\0' ? COLOUR_WARN : COLOUR_GOOD, "%s",
               wrong[0] != '\0' ? wrong : "good");
    free(wrong);
    free(size);
}

void status_databases_show(const struct fetch *f, unsigned n)
{
    static const char *const headers[] = {"DATABASE", "SIZE", "TXID", "STATE"};
    size_t n_names;
    const char **names = list_names(f, n, &n_names);
    struct table t;

    if (n_names == 0) {
        for (unsigned i = 0; i < n; i++) {
            if (f[i].code == 200) {
                puts("\nthere is no database yet");
                break;
            }
        }
        free(names);
        return;
    }
    table_init(&t, 4, headers);
    for (size_t i = 0; i < n_names; i++) {
        add_row(&t, f, n, names[i]);
    }
    putchar('\n');
    table_print(&t, stdout);
    table_close(&t);
    free(names);
}

static json_t *replicas_json(const struct fetch *f, unsigned n, const char *name)
{
    json_t *list = must(json_array());

    for (unsigned i = 0; i < n; i++) {
        json_t *d = json_database(f[i].json, name);

        if (d != NULL) {
            json_array_append_new(
                list, must(json_pack("{s:I, s:s, s:s}", "id",
                                     (json_int_t)json_number(f[i].json, "node_id", 0), "txid",
                                     json_text(d, "txid", "0"), "state",
                                     json_text(d, "state", "?"))));
        }
    }
    return list;
}

json_t *status_databases_json(const struct fetch *f, unsigned n)
{
    json_t *list = must(json_array());
    size_t n_names;
    const char **names = list_names(f, n, &n_names);

    for (size_t i = 0; i < n_names; i++) {
        json_t *d = newest(f, n, names[i]);
        char *wrong = problems(f, n, names[i], txid_of(d));

        json_array_append_new(
            list, must(json_pack("{s:s, s:I, s:s, s:b, s:o}", "name", names[i], "size_bytes",
                                 (json_int_t)json_number(d, "size_bytes", 0), "txid",
                                 json_text(d, "txid", "0"), "good", wrong[0] == '\0', "nodes",
                                 replicas_json(f, n, names[i]))));
        free(wrong);
    }
    free(names);
    return list;
}
