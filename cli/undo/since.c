/* What has happened to the mistake's rows since; see undo.h. Present values cannot tell: a row that was changed
 * and changed back holds its owner's choice, not the mistake's.
 *
 *   undo_writes   each later write to a column of such a row, with a digest of the value that it replaced.
 *                 Creating and deleting a row write all its columns
 *   undo_twins    how many rows have been created since that equal a before-image of a keyless table
 *
 * A repair that brings a replaced value back cancels that write and those after it, so mistakes can be undone
 * one by one, the newest first. */
#include <stdlib.h>
#include <string.h>

#include "cli/undo/undo.h"

#define FILTER_BYTES_MAX 1024 /* of names in a request; with more, all tables are read */

struct reading
{
    struct undo *u;
    json_t *altered_at; /* for each table, the last transaction that altered it */
};

/* ---- One change ---------------------------------------------------------------------------- */

static void record_write(struct undo *u, long long id, const struct undo_column *column, const struct undo_change *c)
{
    long long was = undo_digest(json_object_get(c->images[BEFORE], column->name)), place = column->place;
    long long is = undo_digest(json_object_get(c->images[AFTER], column->name));

    /* REPLACE deletes and creates a row, which cancels out for the columns that it keeps. */
    if (was == is ||
        undo_call(u, "DELETE FROM undo_writes WHERE id = ?1 AND place = ?2 AND (txid, rowid) >= "
                     "(SELECT txid, rowid FROM undo_writes WHERE id = ?1 AND place = ?2 AND was = ?3 AND txid >= ?4 "
                     "ORDER BY txid DESC LIMIT 1)", "iiii", id, place, is, c->is_repair ? 0 : c->txid) > 0) {
        return;
    }
    undo_call(u, "INSERT INTO undo_writes VALUES (?, ?, ?, ?)", "iiii", id, place, c->txid, was);
}

static void count_twin(struct undo *u, const struct undo_table *t, json_t *row, long long n)
{
    undo_call(u, "INSERT INTO undo_twins SELECT ?1, ?2, ?3 WHERE EXISTS (SELECT 1 FROM undo_rows WHERE tab = ?1 "
                 "AND digest = ?2) ON CONFLICT DO UPDATE SET n = n + ?3", "iii", t->number, undo_row_digest(t, row), n);
}

static bool is_beyond_ascii(const char *text)
{
    while (text != NULL && *text != '\0' && (*text & 0x80) == 0) {
        text++;
    }
    return text != NULL && *text != '\0';
}

/* True if verify.c has to look at the indexes again. In other rows, only the order of text matters. */
static bool outdates_verdict(const struct undo_table *t, const struct undo_change *c, bool is_ours)
{
    for (unsigned k = 0; k < t->n_indexes; k++) {
        for (unsigned i = 0; i < t->indexes[k].inputs.n; i++) {
            const struct undo_column *input = &t->indexes[k].inputs.of[i];
            json_t *value = json_object_get(c->images[AFTER], input->name);
            bool is_ordered = sqlite3_stricmp(input->collation, "NOCASE") == 0;

            if (!json_equal(value, json_object_get(c->images[BEFORE], input->name)) &&
                (is_ours || (is_ordered && is_beyond_ascii(json_string_value(value))))) {
                return true;
            }
        }
    }
    return is_ours && c->is_repair; /* a skipped row may be back in */
}

static void see_row(struct undo *u, struct undo_table *t, const struct undo_change *c)
{
    long long id = undo_find_row(u, t, c);

    t->is_verified &= !outdates_verdict(t, c, id != 0);
    if (id != 0 && t->has_hidden_rowid && c->images[BEFORE] == NULL) { /* REPLACE and undo can change a rowid */
        undo_bind(u, t->set_rowid_sql, 2, json_object_get(c->json, "rowid"));
        undo_call(u, t->set_rowid_sql, "i", id);
    }
    if (c->is_relisted) {
        return;
    }
    if (id != 0 && c->is_repair) {
        u->repaired_at = c->txid;
    }
    for (unsigned i = t->has_hidden_rowid; id != 0 && i < t->stored.n; i++) {
        record_write(u, id, &t->stored.of[i], c);
    }
    if (t->is_keyless && (c->is_repair || c->images[BEFORE] == NULL)) {
        count_twin(u, t, c->images[AFTER], 1);
        count_twin(u, t, c->images[BEFORE], -1);
    }
}

/* ---- The stream ---------------------------------------------------------------------------- */

static void see_change(struct reading *r, struct undo_change *c)
{
    const char *name = json_text(c->json, "table", "");
    struct undo *u = r->u;
    struct undo_table *t = undo_find_table(u, name);

    if (strcmp(json_text(c->json, "op", ""), "schema") == 0) {
        if (json_flag(c->json, "reset")) {
            json_object_set_new(r->altered_at, name, must(json_integer(c->txid)));
        }
        return;
    }
    c->is_relisted = json_integer_value(json_object_get(r->altered_at, name)) == c->txid;
    if (undo_writes(t) && (uint64_t)c->txid > u->last) {
        see_row(u, t, c);
    }
    for (size_t i = 0; i < u->n_references; i++) {
        if (u->references[i].moves != NULL && sqlite3_stricmp(u->references[i].parent, name) == 0) {
            undo_see_parent(u, &u->references[i], c);
        }
    }
}

static int see_event(void *data, json_t *event, const char *line)
{
    json_t *changes = json_at(event, "changes");
    struct reading *r = data;

    (void)line;
    for (size_t i = 0; i < json_array_size(changes) && r->u->rc == CLI_OK; i++) {
        struct undo_change c = undo_change_of(event, json_array_get(changes, i));

        see_change(r, &c);
    }
    return r->u->rc == CLI_OK ? CONSUMER_GO_ON : r->u->rc;
}

static void read_range(struct undo *u, const struct undo_columns *tables, uint64_t from, uint64_t to)
{
    const char **names = must(calloc(tables->n + 1, sizeof *names));
    struct reading r = {u, must(json_object())};
    struct consumer c = u->history;
    size_t n_bytes = 0;

    for (unsigned i = 0; i < tables->n; i++) {
        names[i] = tables->of[i].name;
        n_bytes += strlen(names[i]) + sizeof "&table=";
    }
    c.tables = names;
    c.n_tables = n_bytes <= FILTER_BYTES_MAX ? tables->n : 0;
    c.on_event = see_event;
    c.data = &r;
    consumer_set_range(&c, from, to);
    undo_exec(u, "SAVEPOINT reading");
    if (u->rc == CLI_OK && tables->n > 0 && from < to && (u->rc = consumer_read(&c)) != CLI_OK) {
        complain("to find conflicts, undo needs the whole history since %s", undo_subject(u));
    }
    undo_exec(u, "RELEASE reading");
    json_decref(r.altered_at);
    free(names);
}

static void add_parents(struct undo *u, struct undo_columns *tables, bool only_changed)
{
    for (size_t i = 0; i < u->n_references; i++) {
        const struct undo_reference *r = &u->references[i];

        if (r->moves != NULL && undo_find_column(tables, r->parent) == NULL &&
            (!only_changed || undo_find_table(u, r->parent) != NULL)) {
            undo_add_column(tables, (struct undo_column){.name = r->parent});
        }
    }
}

void undo_read_since(struct undo *u, uint64_t txid)
{
    struct undo_columns tables = {0};

    if (u->read_to == 0) {
        undo_exec(u, "CREATE TEMP TABLE undo_writes(id INTEGER, place, txid, was);"
                     "CREATE INDEX temp.undo_writes_by_row ON undo_writes(id, place, txid);"
                     "CREATE TEMP TABLE undo_twins(tab, digest, n, PRIMARY KEY (tab, digest)) WITHOUT ROWID");
        undo_watch_parents(u);
        add_parents(u, &tables, true);
        read_range(u, &tables, u->first - 1, u->last); /* a key can also be reused within the mistake */
        u->read_to = u->last;
    }
    add_parents(u, &tables, false);
    for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t) && undo_find_column(&tables, t->name) == NULL) {
            undo_add_column(&tables, (struct undo_column){.name = t->name});
        }
    }
    if (txid > u->read_to) {
        read_range(u, &tables, u->read_to, txid);
        u->read_to = txid;
    }
    free(tables.of);
}
