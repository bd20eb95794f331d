/* What is told of undecided databases; see undecided.h. Each node knows what the others'
 * copies hash to; size and time are its own copy's, so all nodes' answers are put together. */
#include "cli/status/undecided.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/databases.h"
#include "cli/base/targets.h"

static bool is_undecided(json_t *database)
{
    return json_is_object(json_at(database, "undecided"));
}

bool undecided_any(json_t *status)
{
    json_t *list = json_at(status, "databases");

    for (size_t i = 0; i < json_array_size(list); i++) {
        if (is_undecided(json_array_get(list, i))) {
            return true;
        }
    }
    return false;
}

/* ---- One group of copies that are the same -------------------------------------------- */

struct group
{
    const char *checksum;
    long long first; /* of its nodes that can be told so */
    char *nodes;     /* "1, 2"; owned */
    long long size, lacks;
    const char *modified; /* the latest */
};

/* What node id says of its own copy. */
static json_t *own_copy(const struct fetch *f, unsigned n, long long id,
                        const char *name)
{
    int at = targets_place(f, n, id);

    return at >= 0 ? json_database(f[at].json, name) : NULL;
}

static void add_node(struct group *g, long long id, json_t *own)
{
    const char *modified = json_text(own, "undecided.modified_at", "");
    char *longer = g->nodes == NULL ? format("%lld", id)
                                    : format("%s, %lld", g->nodes, id);

    free(g->nodes);
    g->nodes = longer;
    g->first = g->first == 0 && is_undecided(own) ? id : g->first;
    g->size = json_number(own, "size_bytes", g->size);
    g->lacks = json_number(own, "undecided.lacks_transactions", g->lacks);
    g->modified = strcmp(modified, g->modified) > 0 ? modified : g->modified;
}

/* All that are as copy i, unless that was in an earlier group. */
static bool collect(struct group *g, json_t *copies, size_t i,
                    const struct fetch *f, unsigned n, const char *name)
{
    *g = (struct group){
        .checksum = json_text(json_array_get(copies, i), "checksum", ""),
        .modified = ""};
    for (size_t k = 0; k < json_array_size(copies) && g->checksum[0] != '\0'; k++) {
        json_t *c = json_array_get(copies, k);
        long long id = json_number(c, "node", 0);

        if (strcmp(json_text(c, "checksum", ""), g->checksum) != 0) {
            continue;
        }
        if (k < i) {
            return false;
        }
        add_node(g, id, own_copy(f, n, id, name));
    }
    return g->nodes != NULL;
}

/* ---- The table ---------------------------------------------------------------------- */

static void add_row(struct table *t, const struct group *g, const char *name,
                    const struct args *a)
{
    char *size = format_bytes((uint64_t)g->size);
    char *cluster = args_where(a), exact[DB_ARGUMENT_BYTES];
    const char *word = db_name_is_plain(name) ? name : db_argument(name, exact);

    table_cell(t, COLOUR_NONE, "%s", g->nodes);
    table_cell(t, COLOUR_NONE, "%s", size);
    table_cell(t, COLOUR_NONE, "%s", g->modified);
    if (g->lacks > 0) {
        table_cell(t, COLOUR_BAD, "%lld transactions", g->lacks);
    } else {
        table_cell(t, COLOUR_NONE, "%s", "");
    }
    table_cell(t, COLOUR_NONE, "%s", g->checksum);
    if (g->first != 0) {
        table_cell(t, COLOUR_WARN, "%s resync --from %lld %s%s", cli_program,
                   g->first, word, cluster);
    } else {
        table_cell(t, COLOUR_NONE, "add one of these nodes to --nodes");
    }
    free(cluster);
    free(size);
}

static void show_others(json_t *copies)
{
    for (size_t i = 0; i < json_array_size(copies); i++) {
        json_t *c = json_array_get(copies, i);
        const char *state = json_text(c, "state", "");

        if (strcmp(state, "unknown") == 0) {
            printf("Node %lld is unreachable. Start it first if you can: its copy "
                   "may be unchanged.\n",
                   json_number(c, "node", 0));
        } else if (strcmp(state, "unreadable") == 0) {
            printf("Node %lld has no copy that could be used.\n",
                   json_number(c, "node", 0));
        }
    }
}

static void show_database(json_t *database, const struct fetch *f, unsigned n,
                          const struct args *a)
{
    static const char *const headers[] = {"NODES", "SIZE",     "WRITTEN",
                                          "LACKS", "CHECKSUM", "IF IT IS RIGHT"};
    const char *name = json_text(database, "name", "?");
    json_t *copies = json_at(database, "undecided.copies");
    struct table t;
    struct group g;

    printf("\n"
           "%s was changed while the nodes were down, and no node has the original. Writes are\n"
           "refused until you choose the right copy; the others are set aside.\n\n",
           name);
    table_init(&t, 6, headers);
    for (size_t i = 0; i < json_array_size(copies); i++) {
        if (collect(&g, copies, i, f, n, name)) {
            add_row(&t, &g, name, a);
        }
        free(g.nodes);
    }
    table_print(&t, stdout);
    table_close(&t);
    show_others(copies);
}

/* Has an earlier node named it? */
static bool was_shown(const struct fetch *f, unsigned i, const char *name)
{
    for (unsigned k = 0; k < i; k++) {
        if (is_undecided(json_database(f[k].json, name))) {
            return true;
        }
    }
    return false;
}

void undecided_show(const struct fetch *f, unsigned n, const struct args *a)
{
    for (unsigned i = 0; i < n; i++) {
        json_t *list = json_at(f[i].json, "databases");

        for (size_t k = 0; k < json_array_size(list); k++) {
            json_t *d = json_array_get(list, k);

            if (is_undecided(d) && !was_shown(f, i, json_text(d, "name", ""))) {
                show_database(d, f, n, a);
            }
        }
    }
}
