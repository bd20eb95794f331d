/* The spool; see undo.h. Of each row it keeps the first before-image and the last after-image.
 *
 * undo_rows gives each row its id:
 *
 *   tab, key      the table's number, and the stream's key: an integer, or else JSON
 *   digest        of the before-image, if only a rowid identifies it
 *   deleted_at    the last transaction of the mistake that deleted it, or 0
 *   is_replaced   a later one gave its key to a new row
 *   unsure        a column whose value in the before-image the history does not know
 *   mask          see merge.c */
#include <stdlib.h>

#include "cli/undo/undo.h"

void undo_spool_begin(struct undo *u)
{
    undo_exec(u, "CREATE TEMP TABLE undo_rows(id INTEGER PRIMARY KEY, tab, key, digest, deleted_at, "
                 "is_replaced DEFAULT 0, unsure, mask, UNIQUE (tab, key));"
                 "CREATE INDEX temp.undo_digests ON undo_rows(digest, tab) WHERE digest NOT NULL;"
                 "CREATE TEMP TABLE undo_links(link INT, image INT, id INT, PRIMARY KEY (link, image, id)) WITHOUT ROWID;"
                 "CREATE INDEX temp.undo_links_by_row ON undo_links(id);"
                 "CREATE TEMP TABLE undo_skipped(id INTEGER PRIMARY KEY);"
                 "CREATE TEMP TABLE undo_schema(type, name COLLATE NOCASE, tbl_name COLLATE NOCASE, rootpage, sql, "
                 "stem, is_virtual, uses_rowid, UNIQUE (name, type), UNIQUE (tbl_name, name, type), UNIQUE (stem, name, type), "
                 "UNIQUE (is_virtual, name, type), UNIQUE (uses_rowid, name, type))");
}

const char *undo_spool_definition(struct undo *u, const struct undo_table *t, enum image image)
{
    return undo_text(u, "CREATE TEMP TABLE %s(id INTEGER PRIMARY KEY, %s)", t->spool[image],
                     undo_list(u, &t->stored, "$s", ", "));
}

void undo_spool_table(struct undo *u, struct undo_table *t)
{
    for (enum image image = BEFORE; image <= AFTER; image++) {
        t->spool[image] = undo_text(u, "undo_%lld_%s", t->number, image == BEFORE ? "before" : "after");
        t->insert_sql[image] = undo_text(u, "INSERT INTO temp.%s VALUES (?, %s)", t->spool[image],
                                         undo_list(u, &t->stored, "?", ", "));
        t->delete_sql[image] = undo_text(u, "DELETE FROM temp.%s WHERE id = ?", t->spool[image]);
        undo_exec(u, undo_spool_definition(u, t, image));
    }
    t->set_rowid_sql[BEFORE] = undo_text(u, "UPDATE temp.%s SET c0 = ?2 WHERE id = ?1 AND c0 = "
                                            "(SELECT c0 FROM temp.%s WHERE id = ?1)", t->spool[BEFORE], t->spool[AFTER]);
    t->set_rowid_sql[AFTER] = undo_text(u, "UPDATE temp.%s SET c0 = ?2 WHERE id = ?1", t->spool[AFTER]);
}

/* As ?9. Only the rowid tells apart rows with NULL in their key. */
static void bind_key(struct undo *u, const char *sql, const struct undo_change *c)
{
    json_t *key = json_object_get(c->json, "key"), *v = json_object_iter_value(json_object_iter(key)), *values;
    const char *name;
    char *text;

    if (json_object_size(key) == 1 && json_is_integer(v)) {
        undo_bind(u, sql, 9, v);
        return;
    }
    values = must(json_array());
    json_object_foreach(key, name, v) {
        json_array_append(values, v);
        if (json_is_null(v)) {
            json_array_append(values, json_object_get(c->json, "rowid"));
        }
    }
    text = must(json_dumps(values, JSON_COMPACT));
    json_decref(values);
    undo_bind(u, sql, 9, v = must(json_string_nocheck(text)));
    json_decref(v);
    free(text);
}

bool undo_lacks_key(const struct undo_table *t, const struct undo_change *c)
{
    json_t *key = json_object_get(c->json, "key"), *v;
    const char *name;

    json_object_foreach(key, name, v) {
        if (json_is_null(v)) {
            return true;
        }
    }
    return t->is_keyless || undo_has_only_rowid(t);
}

long long undo_find_row(struct undo *u, const struct undo_table *t, const struct undo_change *c)
{
    static const char sql[] = "SELECT id FROM undo_rows WHERE tab = ? AND key = ?9";

    bind_key(u, sql, c);
    return undo_call(u, sql, "i", t->number);
}

static void add_image(struct undo *u, struct undo_table *t, long long id, const struct undo_change *c,
                      enum image image)
{
    if (c->images[image] == NULL) {
        return;
    }
    for (unsigned i = 0; i < t->stored.n; i++) {
        json_t *v = i == 0 && t->has_hidden_rowid ? json_object_get(c->json, "rowid")
                                                  : json_object_get(c->images[image], t->stored.of[i].name);

        undo_bind(u, t->insert_sql[image], i + 2, v);
        t->has_real_zero |= json_is_real(v) && json_real_value(v) == 0;
    }
    undo_call(u, t->insert_sql[image], "i", id);
}

void undo_spool_change(struct undo *u, struct undo_table *t, const struct undo_change *c)
{
    long long id, deleted_at = c->images[AFTER] == NULL ? c->txid : 0;
    static const char add[] = "INSERT OR IGNORE INTO undo_rows(tab, digest, deleted_at, unsure, key) VALUES (?, nullif(?, 0), ?, ?, ?9)";
    const char *unsure = json_string_value(json_object_get(c->json, "unsure"));

    t->has_unsure_values |= unsure != NULL;
    t->may_have_unchanged_rows |= json_equal(c->images[BEFORE], c->images[AFTER]);
    bind_key(u, add, c);
    if (undo_call(u, add, "iiit", t->number, undo_lacks_key(t, c) ? undo_row_digest(t, c->images[BEFORE]) : 0,
                  deleted_at, unsure) > 0) {
        id = sqlite3_last_insert_rowid(u->db);
        add_image(u, t, id, c, BEFORE);
    } else {
        t->may_have_unchanged_rows = true;
        id = undo_find_row(u, t, c);
        undo_call(u, t->delete_sql[AFTER], "i", id);
        undo_call(u, "UPDATE undo_rows SET is_replaced = is_replaced OR deleted_at NOT IN (0, ?), deleted_at = ? "
                     "WHERE id = ?", "iii", c->txid, deleted_at, id);
    }
    add_image(u, t, id, c, AFTER);
    if (u->args->skip_conflicts) {
        undo_link_moved(u, t, id, c);
    }
}

long long undo_count(struct undo *u)
{
    long long n = 0;

    for (struct undo_table *t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t)) {
            t->n_rows[BEFORE] = undo_number(undo_query(u, "SELECT count(*) FROM temp.%s", t->spool[BEFORE]));
            t->n_rows[AFTER] = undo_number(undo_query(u, "SELECT count(*) FROM temp.%s", t->spool[AFTER]));
            t->n_updated = undo_number(undo_query(u, "SELECT count(*) FROM temp.%s JOIN temp.%s USING (id)",
                                                  t->spool[BEFORE], t->spool[AFTER]));
            n += t->n_rows[BEFORE] + t->n_rows[AFTER] - t->n_updated;
        }
    }
    return n;
}
