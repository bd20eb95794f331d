/* A foreign key that holds may still point at the wrong row: SQLite gives a deleted account's id to the next
 * account. So the history of the parents' keys is followed from the start of the mistake.
 *
 * A reference's table of moves has the keys that are not with their first owner:
 *
 *   key, c0, c1 …   a digest of the key, and its values
 *   owner           a digest of the row that had it at the start, as it left; NULL: no row is known
 *   deleted_at      the transaction that deleted that row, or 0
 *   reused_at       the last one that gave the key to another row, or 0 */
#include "cli/undo/undo.h"

enum { LEAVE, RETURN, REUSE };
enum { FIRST_VALUE = 4 }; /* among the parameters of LEAVE and REUSE */

static bool restores_children(struct undo *u, const struct undo_reference *r)
{
    const struct undo_table *child = undo_find_table(u, r->child.name);

    return undo_writes(child) && child->n_rows[BEFORE] > 0;
}

static bool may_swap_parents(struct undo *u, const struct undo_reference *r)
{
    const struct undo_table *parent = undo_find_table(u, r->parent);

    return u->first < u->last && undo_writes(parent) && parent->n_rows[BEFORE] > 0 && parent->n_rows[AFTER] > 0;
}

void undo_watch_parents(struct undo *u)
{
    for (size_t i = 0; i < u->n_references; i++) {
        struct undo_reference *r = &u->references[i];
        const char *values = undo_list(u, &r->to, "?", ", ");

        if (!restores_children(u, r) && !may_swap_parents(u, r)) {
            continue;
        }
        r->moves = undo_text(u, "temp.undo_moves_%d", (int)i);
        undo_exec(u, undo_text(u, "CREATE TABLE %s(key INTEGER PRIMARY KEY, owner, deleted_at, reused_at, %s)",
                               r->moves, undo_list(u, &r->to, "$s", ", ")));
        r->move_sql[LEAVE] = undo_text(u, "INSERT OR IGNORE INTO %s VALUES (?, ?, ?, 0, %s)", r->moves, values);
        r->move_sql[RETURN] = undo_text(u, "DELETE FROM %s WHERE key = ? AND (owner = ? OR deleted_at = ? "
                                           "OR ? AND reused_at = 0)", r->moves);
        r->move_sql[REUSE] = undo_text(u, "INSERT INTO %s SELECT ?1, NULL, NULL, ?3, %s WHERE ?2 OR EXISTS "
                                          "(SELECT 1 FROM %s WHERE key = ?1) ON CONFLICT DO UPDATE SET reused_at = ?3",
                                       r->moves, values, r->moves);
    }
}

/* ---- Following the history ----------------------------------------------------------------- */

/* An array; NULL if there is no such image. A primary key may have been renamed since. */
static json_t *key_in(const struct undo_reference *r, const struct undo_change *c, enum image image)
{
    json_t *primary = json_object_get(c->json, "key"), *values = c->images[image] != NULL ? must(json_array()) : NULL;
    void *member = json_object_iter(primary);

    for (unsigned i = 0; values != NULL && i < r->to.n; i++, member = json_object_iter_next(primary, member)) {
        json_t *v = json_object_get(c->images[image], r->to.of[i].name);

        if (v == NULL) {
            v = member != NULL ? json_object_iter_value(member) : json_null();
        }
        json_array_append(values, v);
    }
    return values;
}

static void bind_key(struct undo *u, const char *sql, json_t *key)
{
    for (unsigned i = 0; i < json_array_size(key); i++) {
        undo_bind(u, sql, FIRST_VALUE + i, json_array_get(key, i));
    }
}

/* The first owner comes back by REPLACE or a repair. So does an equal row with a key that SQLite cannot have
 * chosen. */
static void arrive(struct undo *u, const struct undo_reference *r, const struct undo_change *c, json_t *key)
{
    bool may_be_rowid = json_array_size(key) == 1 && json_is_integer(json_array_get(key, 0));
    long long row = c->is_repair || !may_be_rowid ? undo_digest(c->images[AFTER]) : 0;
    bool is_new = !c->is_repair && !c->is_relisted; /* even if no row was seen to leave */

    if (undo_call(u, r->move_sql[RETURN], "iiii", undo_digest(key), row, c->images[BEFORE] == NULL ? c->txid : -1,
                  (long long)c->is_repair) == 0) {
        bind_key(u, r->move_sql[REUSE], key);
        undo_call(u, r->move_sql[REUSE], "iii", undo_digest(key), (long long)is_new, c->txid);
    }
}

void undo_see_parent(struct undo *u, const struct undo_reference *r, const struct undo_change *c)
{
    json_t *before = key_in(r, c, BEFORE), *after = key_in(r, c, AFTER);

    if (before != NULL && !json_equal(before, after)) {
        bind_key(u, r->move_sql[LEAVE], before);
        undo_call(u, r->move_sql[LEAVE], "iii", undo_digest(before), undo_digest(c->images[BEFORE]),
                  after == NULL ? c->txid : 0);
    }
    if (after != NULL && !json_equal(before, after)) {
        arrive(u, r, c, after);
    }
    json_decref(before);
    json_decref(after);
}

/* ---- Conflicts ----------------------------------------------------------------------------- */

/* A condition: `m` is a row that the undo leaves alone. */
static const char *stays(struct undo *u, const struct undo_table *t)
{
    return undo_writes(t) ? undo_text(u, "iif(%s, 0, 1)", undo_is_among(u, t, t->spool[AFTER])) : "1";
}

/* Old children must not go to a new parent. A child whose key was written since has chosen its parent. */
static void collect_children(struct undo *u, const struct undo_reference *r)
{
    const struct undo_table *child = undo_find_table(u, r->child.name);
    const char *from = undo_list_spooled(u, child, &r->from, "+s.$s COLLATE $c");
    const char *to = undo_list(u, &r->to, "m.$n", ", ");
    const char *is_reused = undo_text(u, "(%s) IN (SELECT %s FROM %s WHERE reused_at >", to,
                                      undo_list(u, &r->to, "$s", ", "), r->moves);

    if (from == NULL) { /* a VIRTUAL generated column: any child may be affected */
        undo_collect(u, child->name, undo_text(u, "SELECT NULL, '%q refers to %q by a generated column, and a key of "
                                                  "that table has been reused' FROM %s WHERE reused_at AND owner",
                                               child->name, r->parent, r->moves));
        return;
    }
    undo_collect(u, child->name, undo_text(u,
        "SELECT s.id, %s || ' cannot come back: its row in %q is gone, and another one has that key now' "
        "FROM temp.%s s WHERE (%s) IN (SELECT %s FROM main.\"%w\" m WHERE %s 0) AND (%s OR %s %llu))) "
        "AND NOT EXISTS (SELECT 1 FROM undo_writes w JOIN temp.%s USING (id) WHERE w.id = s.id AND w.place IN (%s))",
        undo_row_name(u, child, "s.$s"), r->parent, child->spool[BEFORE], from, to, r->parent, is_reused,
        stays(u, undo_find_table(u, r->parent)), is_reused, (unsigned long long)u->last, child->spool[AFTER],
        undo_list_spooled(u, child, &r->from, "$p")));
}

/* Nor must new children go to an old parent. */
static void collect_parents(struct undo *u, const struct undo_reference *r)
{
    const struct undo_table *parent = undo_find_table(u, r->parent);
    const char *to = undo_list_spooled(u, parent, &r->to, "+s.$s COLLATE $c");

    if (to != NULL) {
        undo_collect(u, parent->name, undo_text(u,
            "SELECT s.id, %s || ' cannot come back: rows of %q refer to the row that has its key now' FROM temp.%s s "
            "WHERE (%s) IN (SELECT %s FROM %s WHERE reused_at BETWEEN 1 AND %llu) "
            "AND (%s) IN (SELECT %s FROM main.\"%w\" m WHERE %s)",
            undo_row_name(u, parent, "s.$s"), r->child.name, parent->spool[BEFORE], to, undo_list(u, &r->to, "$s", ", "),
            r->moves, (unsigned long long)u->last, to, undo_list(u, &r->from, "m.$n", ", "), r->child.name,
            stays(u, undo_find_table(u, r->child.name))));
    }
}

void undo_collect_new_parents(struct undo *u)
{
    for (size_t i = 0; i < u->n_references; i++) {
        const struct undo_reference *r = &u->references[i];

        if (r->moves == NULL || undo_number(undo_query(u, "SELECT max(reused_at) FROM %s", r->moves)) == 0) {
            continue;
        }
        if (restores_children(u, r)) {
            collect_children(u, r);
        }
        if (may_swap_parents(u, r)) {
            collect_parents(u, r);
        }
    }
}
