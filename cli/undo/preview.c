/* What an undo will do, and what it leaves, for people; see undo.h. */
#include <stdlib.h>

#include "cli/changes/show.h"
#include "cli/undo/undo.h"

const char *undo_subject(struct undo *u)
{
    unsigned long long first = u->first, last = u->last;

    return first == last ? undo_text(u, "transaction %llu", last) : undo_text(u, "transactions %llu to %llu", first, last);
}

json_t *undo_summary(const struct undo *u)
{
    json_t *tables = must(json_array());

    for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t) && t->n_rows[BEFORE] + t->n_rows[AFTER] > 0) {
            json_array_append_new(tables, must(json_pack("{s:s, s:I, s:I, s:I}", "table", t->target,
                                                         "created", t->n_rows[BEFORE] - t->n_updated,
                                                         "updated", t->n_updated,
                                                         "deleted", t->n_rows[AFTER] - t->n_updated)));
        }
    }
    return tables;
}

/* As in the stream: an object, or null. */
static json_t *read_image(struct undo *u, const char *images, const char *id, const struct undo_columns *columns)
{
    sqlite3_stmt *row = undo_prepare(u, u->label, undo_text(u, "SELECT * FROM temp.%s WHERE id = %s", images, id));
    json_t *image = row != NULL && sqlite3_step(row) == SQLITE_ROW ? must(json_object()) : json_null();

    for (unsigned i = 0; i < columns->n && json_is_object(image); i++) {
        json_object_set_new_nocheck(image, columns->of[i].name, undo_value_of(row, 1 + (int)columns->of[i].place));
    }
    if (sqlite3_finalize(row) != SQLITE_OK) {
        undo_fail(u, "the temporary file");
    }
    return image;
}

static void show_row(struct undo *u, FILE *f, const struct undo_table *t, const char *id)
{
    const struct undo_columns shown = {t->stored.of + t->has_hidden_rowid, t->stored.n - t->has_hidden_rowid};
    json_t *now = read_image(u, t->spool[AFTER], id, &shown);
    json_t *change = must(json_pack("{s:s, s:o, s:o, s:o}", "table", t->name, "key",
                                    read_image(u, t->spool[json_is_null(now) ? BEFORE : AFTER], id, &t->key),
                                    "before", now, "after", read_image(u, t->spool[BEFORE], id, &shown)));

    show_change(f, change);
    json_decref(change);
}

void undo_show_total(const struct undo *u, FILE *f, const char *heading)
{
    json_t *tables = undo_summary(u);
    size_t n_more = 0;

    while (json_array_size(tables) > UNDO_ROWS_SHOWN + (n_more == 0)) {
        n_more += json_array_remove(tables, json_array_size(tables) - 1) == 0;
    }
    char *summary = format_summary(tables);

    say(f, n_more > 0 ? "%s: %s; and %zu more tables\n" : "%s: %s\n", heading, summary, n_more);
    free(summary);
    json_decref(tables);
}

void undo_preview(struct undo *u, FILE *f)
{
    unsigned n = 0;

    say(f, "Undoing %s of %s (%s UTC) makes these changes:\n", undo_subject(u), u->label, u->time);
    for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
        json_t *ids = undo_writes(t) ? undo_query(u, "SELECT id FROM temp.%s UNION SELECT id FROM temp.%s ORDER BY 1 "
                                                     "LIMIT %d", t->spool[BEFORE], t->spool[AFTER], UNDO_ROWS_SHOWN + 1)
                                     : NULL;

        for (size_t i = 0; i < json_array_size(ids) && n++ < UNDO_ROWS_SHOWN; i++) {
            show_row(u, f, t, undo_cell(json_array_get(ids, i), 0));
        }
    }
    undo_show_total(u, f, n > UNDO_ROWS_SHOWN ? "  …\nIn all" : "In all");
}

void undo_show_skipped(struct undo *u, FILE *f, size_t most)
{
    size_t n = json_object_size(u->conflicts);
    const char *id;
    json_t *reason;

    if (n > 0) {
        say(f, "Skipped because of conflicts: %zu row%s\n", n, n == 1 ? "" : "s");
    }
    json_object_foreach(u->conflicts, id, reason) {
        if (most-- == 0) {
            say(f, "  …\n");
            break;
        }
        say(f, "  %s\n", json_string_value(reason));
    }
}

void undo_show_notes(struct undo *u)
{
    const char *excluded = NULL;

    for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
        if (t->kind == KIND_EXCLUDED && t->owner == NULL) {
            excluded = excluded != NULL ? undo_text(u, "%s, %s", excluded, t->name) : t->name;
        }
        for (unsigned i = 0; i < t->written.n; i++) {
            const char *name = t->written.of[i].name, *value = json_text(json_object_get(t->added, name), "assumed", NULL);

            if (value != NULL) {
                complain("note: rows that come back to %s are assumed to have %s = %s: that column is newer", t->target, name, value);
            }
        }
        if (t->n_renumbered > 0) {
            complain("note: rows of %s get new rowids, because later rows have taken theirs", t->target);
        }
        if (t->has_skipped_rows && t->may_have_moved_rows) {
            complain("note: if the mistake changed both keys and other values in %s, a skipped row can be missing or "
                     "present twice: check the list", t->target);
        }
        if (t->has_skipped_rows && undo_schema_mentions(u, t->target, "type = 'trigger'")) {
            complain("note: rows of %s are skipped, but rows that triggers changed with them may be undone: check "
                     "counters and full-text tables afterwards", t->target);
        }
    }
    if (excluded != NULL) {
        complain("note: the changes to these tables stay: %s", excluded);
    }
}
