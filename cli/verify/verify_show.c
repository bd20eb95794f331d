/* The result of verify_nodes as text: a table, then the pages that differ and what to do. */
#include <stdlib.h>
#include <string.h>

#include "cli/base/databases.h"
#include "cli/base/fetch.h"
#include "cli/verify/verify_nodes.h"

#define SHOWN_MAX 256 /* of more, the table has only those that are not identical */

static char *ids_text(json_t *nodes)
{
    char *text = must(strdup(""));

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        char *longer = format("%s%s%lld", text, i > 0 ? "," : "",
                              json_number(json_array_get(nodes, i), "id", 0));

        free(text);
        text = longer;
    }
    return text;
}

static void add_row(struct table *t, json_t *d)
{
    json_t *nodes = json_at(d, "nodes");
    const char *result = json_text(d, "result", "?");
    bool good = strcmp(result, "identical") == 0;
    char *ids = ids_text(nodes);

    table_cell(t, COLOUR_NONE, "%s", json_text(d, "name", "?"));
    table_cell(t, COLOUR_NONE, "%s", ids);
    table_cell(t, COLOUR_NONE, "%s", json_text(d, "txid", "?"));
    table_cell(t, COLOUR_NONE, "%s",
               json_text(json_array_get(nodes, 0), "checksum", "?"));
    if (json_flag(d, "pages_read")) {
        table_cell(t, COLOUR_NONE, "%lld pages", json_number(d, "pages", 0));
    } else {
        table_cell(t, COLOUR_NONE, "positions");
    }
    table_cell(t, good ? COLOUR_GOOD : COLOUR_BAD, "%s",
               strcmp(result, "timed_out") == 0 ? "timed out" : result);
    if (json_number(d, "differing_pages", 0) > 0) {
        table_cell(t, COLOUR_NONE, "differing pages: %lld",
                   json_number(d, "differing_pages", 0));
    } else {
        table_cell(t, COLOUR_NONE, "%s", json_text(d, "note", ""));
    }
    free(ids);
}

/* The nodes whose text is this one: "nodes 1, 3"; malloc'd. */
static char *those_with(json_t *hashes, const char *value)
{
    char *text = must(strdup(""));
    const char *id;
    json_t *x;
    unsigned n = 0;

    json_object_foreach(hashes, id, x)
    {
        if (strcmp(json_string_value(x), value) == 0) {
            char *longer = format("%s%s%s", text, n > 0 ? ", " : "", id);

            free(text);
            text = longer;
            n++;
        }
    }
    value = n > 1 ? "nodes" : "node";
    id = text;
    text = format("%s %s", value, id);
    free((char *)id);
    return text;
}

/* "app page 114: node 2: 9f…; nodes 1, 3: 5d…" */
static void show_difference(const char *name, json_t *x)
{
    json_t *hashes = json_at(x, "hashes");
    json_t *told = must(json_object());
    const char *separator = ":", *id;
    json_t *value;

    printf("%s page %lld", name, json_number(x, "page", 0));
    json_object_foreach(hashes, id, value)
    {
        const char *text = json_string_value(value);
        char *who;

        if (json_object_get(told, text) != NULL) {
            continue;
        }
        who = those_with(hashes, text);
        printf("%s %s: %s", separator, who, text);
        separator = ";";
        free(who);
        json_object_set_new(told, text, json_true());
    }
    putchar('\n');
    json_decref(told);
}

static bool is_corrupt(json_t *node)
{
    const char *sum = json_text(node, "pages_checksum", NULL);

    return sum != NULL && strcmp(sum, json_text(node, "checksum", "")) != 0;
}

/* Whose pages are not those of its position, and what to do about it. */
static void show_culprits(const char *name, json_t *d)
{
    json_t *nodes = json_at(d, "nodes");
    bool all = true;

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        all = all && is_corrupt(json_array_get(nodes, i));
    }
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        json_t *n = json_array_get(nodes, i);
        const char *sum = json_text(n, "pages_checksum", NULL);
        long long id = json_number(n, "id", 0);

        if (!is_corrupt(n)) {
            continue;
        }
        printf("%s: node %lld does not hold what was written: its checksum is %s instead of %s; ",
               name, id, sum, json_text(n, "checksum", "?"));
        if (all) {
            printf("no node compared is intact: see '%s restore --help'\n", cli_program);
        } else {
            printf("the node now repairs it: verify again, and check its disk\n");
        }
    }
}

/* Prints what the nodes themselves have found. False: no node has reported a corrupt page. */
static bool show_reported(const char *name, json_t *d)
{
    json_t *nodes = json_at(d, "nodes");
    bool any = false;

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        if (json_number(json_array_get(nodes, i), "unrepaired_page", 0) != 0) {
            printf("%s: a corrupt page has not been repaired: '%s status' says what to do\n", name, cli_program);
            return true;
        }
    }
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        json_t *n = json_array_get(nodes, i);

        if (json_flag(n, "found_corrupt_page")) {
            printf("%s: node %lld found a corrupt page during the comparison; its log names the page. Verify "
                   "again, and check its disk\n", name, json_number(n, "id", 0));
            any = true;
        }
    }
    return any;
}

static void show_details(json_t *d)
{
    const char *name = json_text(d, "name", "?");
    json_t *list = json_at(d, "differences");
    long long n = json_number(d, "differing_pages", 0);
    long long shown = (long long)json_array_size(list);

    for (size_t i = 0; i < json_array_size(list); i++) {
        show_difference(name, json_array_get(list, i));
    }
    if (n > shown) {
        printf("%s: and %lld more pages\n", name, n - shown);
    }
    show_culprits(name, d);
    if (strcmp(json_text(d, "result", ""), "differ") == 0 && !show_reported(name, d) && !json_flag(d, "pages_read")) {
        printf("%s: different checksums for the same transaction; %s\n", name,
               json_text(d, "note", NULL) == NULL ? "--pages says which pages" : "the pages could not be compared");
    }
}

void verify_nodes_show(json_t *databases)
{
    static const char *const headers[] = {"DATABASE", "NODES",  "TXID",
                                          "CHECKSUM", "COMPARED", "RESULT",
                                          "NOTE"};
    size_t n = json_array_size(databases), n_hidden = 0;
    struct table t;

    if (n == 0) {
        printf("there is no database yet\n");
        return;
    }
    table_init(&t, 7, headers);
    for (size_t i = 0; i < n; i++) {
        json_t *d = json_array_get(databases, i);

        if (n > SHOWN_MAX && strcmp(json_text(d, "result", ""), "identical") == 0) {
            n_hidden++;
        } else {
            add_row(&t, d);
        }
    }
    if (n_hidden < n) {
        table_print(&t, stdout);
    }
    table_close(&t);
    if (n_hidden > 0) {
        printf("%zu of %zu databases are identical on all nodes\n", n_hidden, n);
    }
    for (size_t i = 0; i < json_array_size(databases); i++) {
        show_details(json_array_get(databases, i));
    }
}
