/* Following tables through the migrations since the mistake began. Each change in the history is translated to the
 * names and columns of today, so the rest of the undo knows only one schema.
 *
 * A migration leads from one table to its successor: the table after ALTER, or the copy that has replaced it. Some
 * tools take several transactions for that. successor.c finds out what became of the columns. */
#include <stdlib.h>
#include <string.h>

#include "cli/undo/undo.h"

struct reading
{
    struct undo *u;
    uint64_t first, last; /* the transactions that changed a schema; 0: none */
    json_t *created;      /* the names of tables that are newer than the mistake */
};

/* ---- Names --------------------------------------------------------------------------------- */

/* The next one of the table that had this name after that transaction. */
static struct undo_migration *next_of(const struct undo *u, const char *name, long long txid)
{
    struct undo_migration *m = name != NULL ? undo_map_get(&u->migrations_by_name, name) : NULL;

    while (m != NULL && m->left_at <= txid) {
        m = m->later;
    }
    return m;
}

const char *undo_present_name(const struct undo *u, const char *name, long long txid)
{
    for (const struct undo_migration *m = next_of(u, name, txid); m != NULL; m = next_of(u, name, m->arrived_at)) {
        name = m->name;
    }
    return name;
}

const char *undo_present_column(const struct undo *u, const char *table, const char *column)
{
    const struct undo_migration *m = next_of(u, table, (long long)u->last);

    for (; m != NULL; m = next_of(u, m->name, m->arrived_at)) {
        column = json_string_value(json_object_get(m->successors, column));
    }
    return column;
}

/* ---- Reading the history ------------------------------------------------------------------- */

static struct undo_migration *last_of(const struct undo *u, const char *name)
{
    struct undo_migration *m = next_of(u, name, 0);

    while (m != NULL && m->later != NULL) {
        m = m->later;
    }
    return m;
}

static struct undo_migration *leave(struct undo *u, const char *name, json_t *change, long long txid)
{
    struct undo_migration *m = must(malloc(sizeof *m)), *last = last_of(u, name);

    *m = (struct undo_migration){.earlier = u->migrations, .old_name = undo_text(u, "%s", name), .left_at = txid,
                                 .old_sql = undo_text(u, "%s", json_text(change, "before", ""))};
    if (last != NULL) {
        last->later = m;
    } else {
        undo_map_put(&u->migrations_by_name, m->old_name, m);
    }
    return u->migrations = m;
}

/* The share of pieces of four bytes that two statements have in common. */
static double likeness_of(const char *a, const char *b)
{
    size_t n_a = strlen(a), n_b = strlen(b), n_shared = 0;

    for (size_t i = 0; i + 4 <= n_a; i++) {
        n_shared += memmem(b, n_b, a + i, 4) != NULL;
    }
    return (double)n_shared / (double)(n_a > n_b ? n_a : n_b);
}

/* The table that a new one may succeed: a dropped one of its name, or else the most similar one that the same transaction
 * has dropped. This only chooses what to compare: the rows have to confirm it. */
static struct undo_migration *find_dropped(const struct undo *u, const char *name, const char *sql, long long txid)
{
    struct undo_migration *m = last_of(u, name), *best = NULL;

    if (m != NULL && m->name == NULL) {
        return m;
    }
    for (m = u->migrations; m != NULL && m->left_at == txid; m = m->earlier) {
        if (m->name == NULL && (best == NULL || likeness_of(m->old_sql, sql) > likeness_of(best->old_sql, sql))) {
            best = m;
        }
    }
    return best;
}

static void see_table(struct reading *r, json_t *change, long long txid)
{
    const char *name = json_text(change, "name", ""), *old_name = json_text(change, "old_name", name);
    bool existed = json_is_string(json_at(change, "before")), exists = json_is_string(json_at(change, "after"));
    bool is_new = !existed || json_object_del(r->created, old_name) == 0;
    bool has_new_name = exists && (!existed || strcmp(name, old_name) != 0);
    struct undo_migration *dropped = is_new && has_new_name ? find_dropped(r->u, name, json_text(change, "after", ""), txid) : NULL;
    struct undo_migration *own = existed ? leave(r->u, old_name, change, txid) : NULL, *m = dropped != NULL ? dropped : own;

    if (exists && is_new && dropped == NULL) {
        json_object_set_new(r->created, name, json_true());
    }
    if (exists && m != NULL) {
        m->name = undo_text(r->u, "%s", name);
        m->arrived_at = txid;
        m->is_guess = m != own && (!existed || strcmp(m->old_name, name) != 0);
        m->hides_rows = json_flag(change, "reset") || (existed && m != own);
    }
}

static int see_event(void *data, json_t *event, const char *line)
{
    struct reading *r = data;
    json_t *change;
    size_t i;

    (void)line;
    json_array_foreach(json_at(event, "tables"), i, change) {
        if (json_number(change, "schema", 0) > 0) {
            r->last = txid_at(event, "txid");
            r->first = r->first != 0 ? r->first : r->last;
        }
    }
    json_array_foreach(json_at(event, "changes"), i, change) {
        if (undo_is_of_table(change)) {
            see_table(r, change, (long long)txid_at(event, "txid"));
        }
    }
    return CONSUMER_GO_ON;
}

/* The summary is much shorter than the rows, and usually shows that there was no migration. */
void undo_read_migrations(struct undo *u, uint64_t newest)
{
    struct reading r = {.u = u, .created = must(json_object())};
    struct consumer c = u->history;

    c.data = &r;
    c.on_event = see_event;
    c.mode = "summary";
    undo_read_history(u, &c, u->first - 1, newest);
    c.mode = NULL;
    undo_read_history(u, &c, r.first - 1, r.last);
    u->migrations_read_to = newest;
    json_decref(r.created);
}

/* ---- Rows ---------------------------------------------------------------------------------- */

/* Of an object whose keys are columns. Takes the old object, and returns a new one. */
static json_t *rename_members(const struct undo_migration *m, json_t *old)
{
    json_t *renamed = must(json_object()), *name;
    const char *old_name;

    json_object_foreach(m->successors, old_name, name) {
        json_object_set_nocheck(renamed, json_string_value(name), json_object_get(old, old_name)); /* skips NULLs */
    }
    json_decref(old);
    return renamed;
}

static void translate_row(const struct undo_migration *m, struct undo_change *c, enum image image)
{
    const char *name;
    json_t *column;

    if (c->images[image] != NULL) {
        c->images[image] = rename_members(m, json_incref(c->images[image]));
        json_object_set_new(c->json, image == BEFORE ? "before" : "after", c->images[image]);
        json_object_foreach(m->added, name, column) {
            json_object_set(c->images[image], name, json_object_get(column, "fill"));
        }
    }
}

/* A column matched by name alone is safe only if the mistake left it unchanged, or deleted a row that had the common value. */
void undo_translate(struct undo *u, struct undo_change *c)
{
    const struct undo_migration *m = next_of(u, json_text(c->json, "table", ""), c->txid);
    const char *name;
    json_t *common;

    for (; m != NULL && m->successors != NULL; m = next_of(u, m->name, m->arrived_at)) {
        json_object_foreach((uint64_t)c->txid <= u->last && c->images[BEFORE] != NULL ? m->unproven : NULL, name, common) {
            if (!json_equal(json_object_get(c->images[BEFORE], name),
                            c->images[AFTER] != NULL ? json_object_get(c->images[AFTER], name) : common)) {
                undo_refuse(u, "the values of %s.%s cannot be told: transaction %lld may have copied that column or given its "
                               "name to another one, and the rows do not show it; " UNDO_BY_HAND, m->old_name, name, m->arrived_at);
            }
        }
        translate_row(m, c, BEFORE);
        translate_row(m, c, AFTER);
    }
}

/* ---- The tables that are written ----------------------------------------------------------- */

long long undo_added_at(const struct undo_table *t, const char *column)
{
    return json_number(json_object_get(t->added, column), "added_at", 0);
}

bool undo_follow_table(struct undo *u, struct undo_table *t, const char *old_name, long long txid)
{
    struct undo_migration *first = next_of(u, old_name, txid);
    const char *name;
    json_t *v;

    for (struct undo_migration *m = first; m != NULL; m = next_of(u, m->name, m->arrived_at)) {
        undo_compare_successor(u, m, true);
        json_object_foreach(m->successors, name, v) {
            if (json_is_null(v) && undo_added_at(t, name) == 0) {
                undo_refuse(u, "the values of %s.%s cannot be told: transaction %lld dropped that column, gave it "
                               "another type or other values, or renamed it where no rows show that; " UNDO_BY_HAND,
                            m->old_name, name, m->arrived_at);
            }
        }
        t->added = rename_members(m, t->added);
        json_object_update(t->added, m->added);
    }
    return first != NULL;
}

void undo_see_fill(const struct undo_table *t, const struct undo_change *c)
{
    const char *name;
    json_t *column;

    json_object_foreach(c->images[BEFORE] != NULL && c->images[AFTER] != NULL ? t->added : NULL, name, column) {
        json_t *fill = json_object_get(column, "fill");
        int n = json_equal(fill, json_object_get(c->images[BEFORE], name)) -
                json_equal(fill, json_object_get(c->images[AFTER], name));

        if (n != 0 && c->txid > undo_added_at(t, name)) {
            json_object_set_new(column, "n_filled", json_integer(json_number(column, "n_filled", 0) + n));
        }
    }
}

/* Why an added column's value cannot be assumed for n_back restored rows, or NULL: too few rows show it, or it was back-filled. */
static const char *doubt_of(struct undo *u, const struct undo_table *t, const char *name, json_t *column, long long n_back)
{
    const char *holders = undo_text(u, "SELECT count(*) FROM main.\"%w\" WHERE \"%w\" IS ?", t->name, name);
    long long n_filled = json_number(column, "n_filled", 0), n_rows = json_number(column, "n_rows", 0);

    if (!json_flag(column, "is_default") && (n_rows < 2 || n_rows < n_back)) {
        return "was added, and neither a DEFAULT nor enough other rows show one value for all";
    }
    undo_bind(u, holders, 1, json_object_get(column, "fill"));
    return n_filled > 1 && n_rows > 0 && n_filled > undo_call(u, holders, "") ? "was added, and then filled in for most rows" : NULL;
}

/* In an added column, a row that is still there keeps the value that it has. */
void undo_adopt_column(struct undo *u, const struct undo_table *t, const struct undo_column *c)
{
    json_t *column = json_object_get(t->added, c->name);

    if (column == NULL) {
        return;
    }
    const char *now = undo_look_up(u, t, undo_text(u, "m.\"%w\"", c->name));
    const char *keeps = undo_text(u, "(SELECT NOT is_replaced FROM temp.%s CROSS JOIN undo_rows USING (id) WHERE id = s.id)",
                                  t->spool[AFTER]);
    json_t *back = undo_query(u, "SELECT count(*), quote(c%u) FROM temp.%s s WHERE %s IS NOT 1", c->place, t->spool[BEFORE], keeps);
    const char *doubt = doubt_of(u, t, c->name, column, undo_number(back));

    json_object_set(column, "assumed", doubt == NULL && undo_number(back) > 0 ? json_array_get(json_array_get(back, 0), 1) : json_null());
    undo_collect(u, t->name, undo_text(u,
        "SELECT s.id, %s || ' cannot come back: its %q cannot be told, since that column %q; %q' FROM temp.%s s "
        "WHERE %d AND %s IS NOT 1", undo_row_name(u, t, "s.$s"), c->name, doubt, UNDO_BY_HAND, t->spool[BEFORE],
        doubt != NULL, keeps));
    undo_query(u, "UPDATE temp.%s AS s SET c%u = %s;"
                  "UPDATE temp.%s AS s SET c%u = (SELECT c%u FROM temp.%s WHERE id = s.id) WHERE %s",
               t->spool[AFTER], c->place, now, t->spool[BEFORE], c->place, c->place, t->spool[AFTER], keeps);
}
