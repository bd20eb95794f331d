/* Which stored columns go into the values that SQLite computes when it writes a row: STORED columns, and the
 * entries of some indexes. A name that occurs in an expression counts as an input. The columns of a foreign key
 * belong together, too. */
#include <stdlib.h>
#include <string.h>

#include "cli/undo/undo.h"
#include "lib/dialect/term.h"

struct definition
{
    struct undo_table *table;
    const char *sql;
    json_t *columns; /* name, and "VIRTUAL", "STORED" or "" */
};

static const char *cell_of(json_t *rows, size_t row, size_t column)
{
    const char *text = undo_cell(json_array_get(rows, row), column);

    return text != NULL ? text : "";
}

static void add_input(const struct definition *d, const char *name, const char *collation, struct undo_columns *list)
{
    const struct undo_column *c = undo_find_column(&d->table->stored, name);

    if (c != NULL) {
        undo_add_column(list, (struct undo_column){c->name, collation, c->place});
    }
}

/* A VIRTUAL column stands for its own inputs. */
static void add_inputs(const struct definition *d, struct term expression, const char *collation,
                       struct undo_columns *list)
{
    size_t n = json_array_size(d->columns), n_pending = 0;
    struct term *pending = must(calloc(n + 1, sizeof *pending));
    bool *is_seen = must(calloc(n + 1, sizeof *is_seen));

    for (pending[n_pending++] = expression; n_pending > 0;) {
        struct term term = pending[--n_pending];

        for (unsigned i = 0; i < n; i++) {
            if (is_seen[i] || !term_mentions(term, cell_of(d->columns, i, 0))) {
                continue;
            }
            is_seen[i] = true;
            add_input(d, cell_of(d->columns, i, 0), collation, list);
            if (strcmp(cell_of(d->columns, i, 1), "VIRTUAL") == 0) {
                pending[n_pending++] = term_at(d->sql, i);
            }
        }
    }
    free(pending);
    free(is_seen);
}

static struct undo_columns *add_group(struct undo_table *t)
{
    t->groups = must(realloc(t->groups, (t->n_groups + 1) * sizeof *t->groups));
    t->groups[t->n_groups] = (struct undo_columns){0};
    return &t->groups[t->n_groups++];
}

/* A partial index proves nothing about the rows that it lacks, so all its inputs are one group. */
static void read_index(struct undo *u, const struct definition *d, struct undo_index *index)
{
    json_t *terms = undo_query(u, "SELECT cid, coll FROM pragma_index_xinfo(%Q, 'main') WHERE key", index->name);

    for (unsigned i = 0; i < json_array_size(terms); i++) {
        long cid = strtol(cell_of(terms, i, 0), NULL, 10);
        const char *collation = cell_of(terms, i, 1);

        if (cid >= 0 && strcmp(cell_of(d->columns, (size_t)cid, 1), "VIRTUAL") != 0) {
            add_input(d, cell_of(d->columns, (size_t)cid, 0), collation, &index->inputs);
        } else {
            struct term term = cid >= 0 ? term_at(d->sql, (unsigned)cid) : term_at(index->sql, i);

            add_inputs(d, term, collation, &index->inputs);
            add_inputs(d, term, collation, add_group(d->table));
        }
    }
    if (index->is_partial) {
        struct undo_columns *group = add_group(d->table);

        add_inputs(d, term_tail(index->sql), "BINARY", &index->inputs);
        for (unsigned i = 0; i < index->inputs.n && index->is_computed; i++) {
            undo_add_column(group, index->inputs.of[i]);
        }
    }
}

static void read_foreign_keys(struct undo *u, const struct definition *d)
{
    json_t *columns = undo_query(u, "SELECT seq, \"from\" FROM pragma_foreign_key_list(%Q, 'main')", d->table->name);
    struct undo_columns *group = NULL;

    for (size_t i = 0; i < json_array_size(columns); i++) {
        if (group == NULL || strcmp(cell_of(columns, i, 0), "0") == 0) {
            group = add_group(d->table);
        }
        add_input(d, cell_of(columns, i, 1), "BINARY", group);
    }
}

void undo_find_computed(struct undo *u, struct undo_table *t)
{
    const struct definition d = {
        t, undo_first(undo_query(u, "SELECT sql FROM undo_schema WHERE type = 'table' AND name = %Q", t->name)),
        undo_query(u, "SELECT name, CASE hidden WHEN 2 THEN 'VIRTUAL' WHEN 3 THEN 'STORED' END "
                      "FROM pragma_table_xinfo(%Q, 'main')", t->name)};
    json_t *indexes = undo_query(u, "SELECT name, (SELECT sql FROM undo_schema WHERE type = 'index' "
                                    "AND name = l.name), partial FROM pragma_index_list(%Q, 'main') l", t->name);

    for (unsigned i = 0; i < json_array_size(d.columns); i++) {
        if (strcmp(cell_of(d.columns, i, 1), "STORED") == 0) {
            add_inputs(&d, term_at(d.sql, i), "BINARY", add_group(t));
        }
    }
    read_foreign_keys(u, &d);
    t->indexes = must(calloc(json_array_size(indexes) + 1, sizeof *t->indexes));
    for (size_t i = 0; i < json_array_size(indexes); i++) {
        unsigned dialect = dialect_of_index(u->db, cell_of(indexes, i, 0));
        bool is_partial = strcmp(cell_of(indexes, i, 2), "1") == 0;

        if (is_partial && strpbrk(term_tail(cell_of(indexes, i, 1)).start, "+-*/%") != NULL) {
            dialect |= INDEX_COMPUTED; /* the result may be a real, whose text differs between versions */
        }
        if (dialect != 0 || is_partial) {
            t->indexes[t->n_indexes] = (struct undo_index){.name = cell_of(indexes, i, 0),
                                                           .sql = cell_of(indexes, i, 1),
                                                           .is_computed = (dialect & INDEX_COMPUTED) != 0,
                                                           .is_partial = is_partial};
            read_index(u, &d, &t->indexes[t->n_indexes++]);
        }
    }
}
