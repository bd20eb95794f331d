/* What has happened to the mistake's rows since; see undo.h. Present values cannot tell: a row that was changed
 * and changed back holds its owner's choice, not the mistake's.
 *
 *   undo_writes   each later write to a column of such a row, with a digest of the value that it replaced.
 *                 Creating and deleting a row write all its columns
 *   undo_twins    how many more rows there are now that equal a before-image without a key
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

/* For verify.c. */
static void see_index_entries(struct undo_table *t, const struct undo_change *c, bool is_ours)
{
    for (unsigned k = 0; k < t->n_indexes; k++) {
        struct undo_index *index = &t->indexes[k];

        for (unsigned i = 0; i < index->inputs.n; i++) {
            if (undo_sets_column(c, index->inputs.of[i].name)) {
                index->has_new_entries = true;
                t->is_verified &= !is_ours;
            }
        }
    }
}

/* REPLACE and undo can give a row another rowid. If that is in use, the row is in conflict instead. */
static void follow_rowid(struct undo *u, const struct undo_table *t, long long id, const struct undo_change *c)
{
    for (enum image image = BEFORE; image <= AFTER && t->has_hidden_rowid && !t->is_rowid_used; image++) {
        undo_bind(u, t->set_rowid_sql[image], 2, json_object_get(c->json, "rowid"));
        undo_call(u, t->set_rowid_sql[image], "i", id);
    }
}

static void see_row(struct undo *u, struct undo_table *t, const struct undo_change *c)
{
    long long id = undo_find_row(u, t, c);

    see_index_entries(t, c, id != 0);
    undo_see_fill(t, c);
    if (undo_lacks_key(t, c)) {
        count_twin(u, t, c->images[AFTER], 1);
        count_twin(u, t, c->images[BEFORE], -1);
    }
    if (id == 0) {
        return;
    }
    if (c->images[BEFORE] == NULL) {
        follow_rowid(u, t, id, c);
    }
    if (c->is_repair) {
        u->repaired_at = c->txid;
        t->is_verified = false; /* a skipped row may be back in */
    }
    for (unsigned i = t->has_hidden_rowid; i < t->stored.n && !c->is_relisted; i++) {
        if (c->txid != undo_added_at(t, t->stored.of[i].name)) {
            record_write(u, id, &t->stored.of[i], c);
        }
    }
}

/* ---- The stream ---------------------------------------------------------------------------- */

/* True if the table was created in that transaction, and has proved to be the copy of an older one. */
static bool is_copy(const struct undo *u, const struct undo_change *c)
{
    const struct undo_migration *m = json_is_null(json_at(c->json, "before")) ? u->migrations : NULL;

    while (m != NULL && (m->arrived_at != c->txid || m->successors == NULL ||
                         strcmp(m->name, json_text(c->json, "name", "")) != 0)) {
        m = m->earlier;
    }
    return m != NULL;
}

static void see_change(struct reading *r, struct undo_change *c)
{
    struct undo *u = r->u;
    const char *name = undo_present_name(u, json_text(c->json, "table", ""), c->txid);
    struct undo_table *t = undo_find_table(u, name);

    if (name == NULL) {
        return;
    }
    if (strcmp(json_text(c->json, "op", ""), "schema") == 0) {
        if (undo_is_of_table(c->json) && (uint64_t)c->txid > u->migrations_read_to &&
            json_is_string(json_at(c->json, "before"))) {
            undo_refuse(u, "the schema has changed meanwhile: run the undo again");
        }
        if (json_flag(c->json, "reset") || is_copy(u, c)) {
            json_object_set_new(r->altered_at, name, must(json_integer(c->txid)));
        }
        return;
    }
    undo_translate(u, c);
    c->is_relisted = json_integer_value(json_object_get(r->altered_at, name)) == c->txid;
    if (undo_writes(t) && (uint64_t)c->txid > u->last) {
        see_row(u, t, c);
    }
    if (undo_map_get(&u->watched_by_name, name) != NULL) {
        undo_see_id(u, name, c);
    }
    for (size_t i = 0; i < u->n_references; i++) {
        if (u->references[i].moves != NULL && sqlite3_stricmp(u->references[i].parent, name) == 0) {
            undo_see_parent(u, &u->references[i], c);
        }
        if (sqlite3_stricmp(u->references[i].child.name, name) == 0) {
            undo_see_child(&u->references[i], c);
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

void undo_read_history(struct undo *u, struct consumer *c, uint64_t from, uint64_t to)
{
    consumer_set_range(c, from, to);
    if (u->rc == CLI_OK && from < to && (u->rc = consumer_read(c)) != CLI_OK) {
        complain("to find conflicts, undo needs the whole history since %s", undo_subject(u));
    }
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
    undo_exec(u, "SAVEPOINT reading");
    undo_read_history(u, &c, from, tables->n > 0 ? to : from);
    undo_exec(u, "RELEASE reading");
    json_decref(r.altered_at);
    free(names);
}

static void add_name(struct undo_columns *tables, const char *name)
{
    if (tables->n * sizeof "&table=" <= FILTER_BYTES_MAX && /* else all are read anyway */
        undo_find_column(tables, name) == NULL) {
        undo_add_column(tables, (struct undo_column){.name = name});
    }
}

/* Under all the names that it has had. */
static void add_table(struct undo *u, struct undo_columns *tables, const char *name, bool only_changed)
{
    if (only_changed && undo_find_table(u, name) == NULL) {
        return;
    }
    add_name(tables, name);
    for (struct undo_migration *m = u->migrations; m != NULL; m = m->earlier) {
        if (sqlite3_stricmp(undo_present_name(u, m->name, m->arrived_at), name) == 0) {
            undo_compare_successor(u, m, m->hides_rows);
            add_name(tables, m->old_name);
        }
    }
}

static void add_relatives(struct undo *u, struct undo_columns *tables, bool only_changed)
{
    for (unsigned i = 0; i < u->watched.n; i++) {
        add_table(u, tables, u->watched.of[i].name, only_changed);
    }
    for (size_t i = 0; i < u->n_references; i++) {
        if (u->references[i].moves != NULL) {
            add_table(u, tables, u->references[i].parent, only_changed);
        }
        if (u->references[i].watches_children) {
            add_table(u, tables, u->references[i].child.name, only_changed);
        }
    }
}

void undo_read_since(struct undo *u, uint64_t txid)
{
    struct undo_columns tables = {0};

    if (u->read_to == 0) {
        undo_exec(u, "SAVEPOINT watching; CREATE TEMP TABLE undo_writes(id INTEGER, place, txid, was);"
                     "CREATE INDEX temp.undo_writes_by_row ON undo_writes(id, place, txid);"
                     "CREATE TEMP TABLE undo_twins(tab, digest, n, PRIMARY KEY (tab, digest)) WITHOUT ROWID");
        undo_watch_parents(u);
        undo_watch_ids(u);
        undo_exec(u, "RELEASE watching"); /* each commit walks through all cached pages */
        add_relatives(u, &tables, true);
        read_range(u, &tables, u->first - 1, u->last); /* a key can also be reused within the mistake */
        u->read_to = u->last;
    }
    add_relatives(u, &tables, false);
    for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t)) {
            add_table(u, &tables, t->name, false);
        }
    }
    if (txid > u->read_to) {
        read_range(u, &tables, u->read_to, txid);
        u->read_to = txid;
    }
    free(tables.of);
}
