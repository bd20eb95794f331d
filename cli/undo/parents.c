/* A foreign key that holds may still point at the wrong row: SQLite gives a deleted account's id to the next
 * account. So the history of the parents' keys is followed from the start of the mistake.
 *
 * A reference's table of moves has the keys that are not with their first owner:
 *
 *   key, c0, c1 …   a digest of the key, and its values
 *   deleted_at      the transaction that deleted the owner; 0: it has another key; NULL: no row was seen to leave
 *   reused_at       the last one that gave the key to another row, or 0
 *
 * A second table has digests by which a first owner is recognised when it comes back. */
#include "cli/undo/undo.h"

enum { REMEMBER, LEAVE, RETURN, REUSE };
enum { FIRST_VALUE = 4 }; /* among the parameters of LEAVE and REUSE */

static bool restores_children(struct undo *u, const struct undo_reference *r)
{
    const struct undo_table *child = undo_find_table(u, r->child.name);

    return undo_writes(child) && child->n_rows[BEFORE] > 0;
}

static bool may_swap_parents(struct undo *u, const struct undo_reference *r)
{
    const struct undo_table *parent = undo_find_table(u, r->parent);

    if (!undo_writes(parent) || parent->n_rows[BEFORE] == 0 || parent->n_rows[AFTER] == 0) {
        return false;
    }
    /* Within one transaction, a primary key always stays with its row. */
    return u->first < u->last || r->to.n != parent->key.n || undo_find_column(&parent->key, r->to.of[0].name) == NULL;
}

void undo_watch_parents(struct undo *u)
{
    for (size_t i = 0; i < u->n_references; i++) {
        struct undo_reference *r = &u->references[i];
        const char *values = undo_list(u, &r->to, "?", ", ");

        if (!restores_children(u, r) && !may_swap_parents(u, r)) {
            continue;
        }
        r->watches_children = may_swap_parents(u, r);
        r->moves = undo_text(u, "temp.undo_moves_%d", (int)i);
        undo_exec(u, undo_text(u, "CREATE TABLE %s(key INTEGER PRIMARY KEY, deleted_at, reused_at, %s);"
                                  "CREATE TABLE %s_owners(key, digest, PRIMARY KEY (key, digest)) WITHOUT ROWID",
                               r->moves, undo_list(u, &r->to, "$s", ", "), r->moves));
        r->move_sql[REMEMBER] = undo_text(u, "INSERT OR IGNORE INTO %s_owners SELECT ?1, ?2 "
                                             "WHERE NOT EXISTS (SELECT 1 FROM %s WHERE key = ?1)", r->moves, r->moves);
        r->move_sql[LEAVE] = undo_text(u, "INSERT OR IGNORE INTO %s VALUES (?, ?, ?, %s)", r->moves, values);
        r->move_sql[RETURN] = undo_text(u, "DELETE FROM %s WHERE key = ?1 AND (deleted_at = ?3 OR EXISTS "
                                           "(SELECT 1 FROM %s_owners WHERE key = ?1 AND digest = ?2))", r->moves, r->moves);
        r->move_sql[REUSE] = undo_text(u, "INSERT INTO %s SELECT ?1, NULL, ?3, %s WHERE ?2 OR EXISTS "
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

/* How an arriving row can show that it is the first owner: an updated row by its primary key, and a created row
 * by its values. SQLite chooses integers itself, so with such a key equal values count only in a repair. */
static long long proof_of(const struct undo_change *c, json_t *key)
{
    bool may_be_rowid = json_array_size(key) == 1 && json_is_integer(json_array_get(key, 0));

    if (c->images[BEFORE] != NULL) {
        return undo_digest(json_object_get(c->json, "key"));
    }
    return c->is_repair || !may_be_rowid ? undo_digest(c->images[AFTER]) : 0;
}

/* REPLACE deletes and creates a row in one transaction, and that is the same row, too. */
static void arrive(struct undo *u, const struct undo_reference *r, const struct undo_change *c, json_t *key)
{
    long long is_new = !c->is_repair && !c->is_relisted; /* even if no row was seen to leave */
    long long created_at = c->images[BEFORE] == NULL ? c->txid : -1;

    if (undo_call(u, r->move_sql[RETURN], "iii", undo_digest(key), proof_of(c, key), created_at) == 0) {
        bind_key(u, r->move_sql[REUSE], key);
        undo_call(u, r->move_sql[REUSE], "iii", undo_digest(key), is_new, c->txid);
    }
}

static void leave(struct undo *u, const struct undo_reference *r, const struct undo_change *c, json_t *key)
{
    if (c->images[AFTER] != NULL) {
        undo_call(u, r->move_sql[REMEMBER], "ii", undo_digest(key), proof_of(c, key));
    }
    bind_key(u, r->move_sql[LEAVE], key);
    undo_call(u, r->move_sql[LEAVE], "iii", undo_digest(key), c->images[AFTER] == NULL ? c->txid : 0, 0LL);
}

void undo_see_parent(struct undo *u, const struct undo_reference *r, const struct undo_change *c)
{
    json_t *before = key_in(r, c, BEFORE), *after = key_in(r, c, AFTER);

    if (before != NULL) { /* a repair can bring back any version */
        undo_call(u, r->move_sql[REMEMBER], "ii", undo_digest(before), undo_digest(c->images[BEFORE]));
    }
    if (before != NULL && !json_equal(before, after)) {
        leave(u, r, c, before);
    }
    if (after != NULL && !json_equal(before, after)) {
        arrive(u, r, c, after);
    }
    json_decref(before);
    json_decref(after);
}

void undo_see_child(struct undo_reference *r, const struct undo_change *c)
{
    for (unsigned i = 0; i < r->from.n; i++) {
        r->has_new_children |= undo_sets_column(c, r->from.of[i].name);
    }
}

/* ---- Conflicts ----------------------------------------------------------------------------- */

/* A condition: `m` is a row that the undo leaves alone. */
static const char *stays(struct undo *u, const struct undo_table *t)
{
    return undo_writes(t) ? undo_text(u, "iif(%s, 0, 1)", undo_is_among(u, t, t->spool[AFTER])) : "1";
}

/* A condition: the spooled child `s` has chosen its parent since the mistake. */
static const char *has_chosen(struct undo *u, const struct undo_reference *r, const struct undo_table *child)
{
    return undo_text(u, "EXISTS (SELECT 1 FROM undo_writes w JOIN temp.%s USING (id) "
                        "WHERE w.id = s.id AND w.place IN (%s))",
                     child->spool[AFTER], undo_list_spooled(u, child, &r->from, "$p"));
}

/* The keys that another row will still have after the undo, among the moves that meet the condition. */
static const char *select_reused(struct undo *u, const struct undo_reference *r, const char *condition)
{
    const char *to = undo_list(u, &r->to, "m.$n", ", ");
    const char *moves = undo_text(u, "SELECT %s FROM %s WHERE %s", undo_list(u, &r->to, "$s", ", "), r->moves, condition);

    return undo_text(u, "SELECT %s FROM main.\"%w\" m WHERE (%s) IN (%s AND reused_at > 0) "
                        "AND (%s OR (%s) IN (%s AND reused_at > %llu))", to, r->parent, to, moves,
                     stays(u, undo_find_table(u, r->parent)), to, moves, (unsigned long long)u->last);
}

/* Old children must not go to a new parent. A child that has that parent already is in conflict only if its old
 * one was seen to leave. */
static void collect_children(struct undo *u, const struct undo_reference *r)
{
    const struct undo_table *child = undo_find_table(u, r->child.name);
    const char *from = undo_list_spooled(u, child, &r->from, "+s.$s COLLATE $c");

    if (from == NULL) { /* a VIRTUAL generated column: any child may be affected */
        undo_collect(u, child->name, undo_text(u, "SELECT NULL, '%q refers to %q by a generated column, and a key of that "
                                                  "table has been reused' FROM (%s) LIMIT 1",
                                               child->name, r->parent, select_reused(u, r, "deleted_at NOT NULL")));
        return;
    }
    undo_collect(u, child->name, undo_text(u,
        "SELECT s.id, %s || ' cannot come back: its row in %q is gone, and another one has that key now' FROM temp.%s s "
        "WHERE (%s) IN (%s) AND NOT %s AND ((%s) IN (%s) OR (%s) IS NOT (SELECT %s FROM temp.%s s2 WHERE s2.id = s.id))",
        undo_row_name(u, child, "s.$s"), r->parent, child->spool[BEFORE], from, select_reused(u, r, "1"),
        has_chosen(u, r, child), from, select_reused(u, r, "deleted_at NOT NULL"), from,
        undo_list_spooled(u, child, &r->from, "s2.$s"), child->spool[AFTER]));
}

/* Nor must new children go to an old parent. */
static void collect_parents(struct undo *u, const struct undo_reference *r)
{
    const struct undo_table *child = undo_find_table(u, r->child.name), *parent = undo_find_table(u, r->parent);
    const char *old_key = undo_list_spooled(u, parent, &r->to, "+s.$s COLLATE $c");
    const char *key = undo_list(u, &r->to, "p.$n", ", "), *is_new = "1";

    if (old_key == NULL) {
        return;
    }
    if (undo_writes(child)) {
        const char *undone = undo_text(u, "%s s WHERE NOT %s", child->spool[AFTER], has_chosen(u, r, child));

        is_new = undo_text(u, "iif(%s, 0, 1)", undo_is_among(u, child, undone));
    }
    undo_collect(u, parent->name, undo_text(u,
        "SELECT s.id, %s || ' cannot come back: rows of %q refer to the row that has its key now' FROM temp.%s s "
        "WHERE (%s) IN (SELECT %s FROM main.\"%w\" p WHERE (%s) IN (SELECT %s FROM %s WHERE reused_at BETWEEN 1 AND %llu) "
        "AND (%s) IN (SELECT %s FROM main.\"%w\" m WHERE %s))",
        undo_row_name(u, parent, "s.$s"), r->child.name, parent->spool[BEFORE], old_key, key, r->parent, key,
        undo_list(u, &r->to, "$s", ", "), r->moves, (unsigned long long)u->last, key,
        undo_list(u, &r->from, "+m.$n", ", "), r->child.name, is_new));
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
        if (r->has_new_children && may_swap_parents(u, r)) {
            collect_parents(u, r);
        }
    }
    undo_collect_guesses(u);
}
