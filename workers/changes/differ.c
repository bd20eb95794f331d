/* The steps of one transaction. page_map.h finds the pages that can differ, rows.h compares their rows,
 * and schema.h tells which old table is which new one. */
#include "workers/changes/differ.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "workers/changes/rows.h"
#include "lib/btree/schema.h"
#include "lib/base/error.h"
#include "lib/history/io.h"

struct differ
{
    struct side sides[2];
    struct page_map map;
    struct tree catalog; /* sqlite_schema's own tree; its root is 0 until there is a database */
    struct schema schema;
    struct page_cache caches[2];
};

struct differ *differ_new(const char *folder, char *why)
{
    struct differ *d = calloc(1, sizeof *d);

    if (d != NULL) {
        d->sides[AFTER].cache = &d->caches[0];
        d->sides[AFTER].folder = folder;
        d->sides[AFTER].why = why;
        page_map_init(&d->map, d->sides);
    }
    return d;
}

void differ_free(struct differ *d)
{
    if (d != NULL) {
        schema_close(&d->schema);
        page_map_close(&d->map);
        free(d);
    }
}

/* ---- Finding the changed pages ---- */

static int start(struct differ *d)
{
    int rc = side_begin(&d->sides[BEFORE]);

    schema_close(&d->schema);
    page_map_close(&d->map);
    page_map_init(&d->map, d->sides);
    d->catalog = (struct tree){.root = d->sides[BEFORE].source.n_pages > 0, .mapped = CHAINS_ALL};
    if (rc == FLO_OK) {
        rc = page_map_begin(&d->map);
    }
    if (rc == FLO_OK) {
        rc = page_map_add(&d->map, &d->catalog);
    }
    if (rc == FLO_OK) {
        rc = schema_read(&d->schema, &d->sides[BEFORE]);
    }
    for (size_t i = 0; rc == FLO_OK && i < d->schema.n; i++) {
        rc = page_map_add(&d->map, &d->schema.objects[i].tree);
    }
    return rc;
}

static bool is_wanted(const struct object *table, const struct differ_sink *sink)
{
    return sink->wants_rows(sink->data, table->name) ||
           (sink->keeps_copy && table->owner != NULL && sink->wants_rows(sink->data, table->owner));
}

/* The cheap search comes first. With a new schema, the sink knows tables by their twins' names. */
static int find_suspects(struct differ *d, bool has_new_schema, const struct differ_sink *sink)
{
    int rc = FLO_OK;

    for (size_t i = 0; rc == FLO_OK && d->map.n_suspects > 0 && i < d->schema.n; i++) {
        rc = page_map_search(&d->map, &d->schema.objects[i].tree, CHAINS_SOME);
    }
    for (size_t i = 0; rc == FLO_OK && d->map.n_suspects > 0 && i < d->schema.n; i++) {
        struct object *a = &d->schema.objects[i], *b = has_new_schema ? a->twin : a;

        if (a->tree.root != 0 && a->tree.mapped != CHAINS_ALL && b != NULL && is_wanted(b, sink)) {
            rc = page_map_search(&d->map, &a->tree, CHAINS_ALL);
        }
    }
    return rc;
}

static int note_change(void *has_changed, const struct row_change *change)
{
    (void)change;
    *(bool *)has_changed = true;
    return FLO_OK;
}

/* The schema cookie would not do: a restore or PRAGMA writable_schema can leave it as it was. */
static int check_schema(struct differ *d, bool *has_changed)
{
    struct differ_sink sink = {.data = has_changed, .row = note_change};
    struct tree before = d->catalog;

    *has_changed = d->sides[BEFORE].encoding != d->sides[AFTER].encoding;
    d->catalog.root = d->sides[AFTER].source.n_pages > 0;
    int rc = page_map_compare(&d->map, before, &d->catalog);

    return rc == FLO_OK ? rows_report(&d->map, &schema_layout, &sink) : rc;
}

/* ---- Tables whose names have changed ---- */

/* Tables with different SQL have been parsed. */
static bool has_other_column_names(const struct object *a, const struct object *b)
{
    if (strcmp(a->sql, b->sql) == 0) {
        return false;
    }
    for (unsigned i = 0; i < a->layout->shape.n_columns; i++) {
        if (strcmp(a->layout->names[i], b->layout->names[i]) != 0) {
            return true;
        }
    }
    return false;
}

static int stop_at_old_row(void *is_found, const struct row_change *change)
{
    *(bool *)is_found = change->before != NULL;
    return change->before != NULL ? FLO_EXISTS : FLO_OK;
}

/* Pages cannot tell a renamed column from one that was moved or replaced. That matters only if an old row has
 * changed, since its values would get the new names. The map can compare a table only once, so all is read. */
static int relist_if_rows_differ(struct differ *d, struct object *table)
{
    const struct differ_sink sink = {.data = &table->is_relisted, .row = stop_at_old_row};
    int rc = btree_walk(&d->sides[BEFORE], table->twin->tree.root, NULL, NULL, &d->map.spans[BEFORE]);

    if (rc == FLO_OK) {
        rc = btree_walk(&d->sides[AFTER], table->tree.root, NULL, NULL, &d->map.spans[AFTER]);
    }
    if (rc == FLO_OK) {
        rc = rows_report(&d->map, table->layout, &sink);
    }
    return table->is_relisted ? FLO_OK : rc;
}

/* True if the table was renamed, and another one has taken its name. With equal SQL, no event would tell of that.
 * VACUUM moves tables too, but counts as one statement. */
static bool has_left_name(const struct differ *d, const struct schema *next, const struct object *old)
{
    for (size_t i = 0; i < next->n && old->rowid != old->twin->rowid; i++) {
        if (next->objects[i].rowid == old->rowid && next->objects[i].tree.root == old->tree.root) {
            return d->sides[AFTER].schema_version - d->sides[BEFORE].schema_version > 1;
        }
    }
    return false;
}

static int find_relisted(struct differ *d, struct schema *next, const struct differ_sink *sink)
{
    int rc = FLO_OK;

    for (size_t i = 0; rc == FLO_OK && i < next->n; i++) {
        struct object *b = &next->objects[i];

        if (b->twin == NULL || b->tree.root == 0 || b->is_reset || !is_wanted(b, sink)) {
            continue;
        }
        if ((sink->keeps_copy && !is_wanted(b->twin, sink)) || has_left_name(d, next, b->twin)) {
            b->is_relisted = true;
        } else if (has_other_column_names(b->twin, b)) {
            rc = relist_if_rows_differ(d, b);
        }
        b->is_reset = b->is_relisted;
    }
    return rc;
}

/* ---- Reporting ---- */

static int report_pragma(const char *name, int before, int after, const struct differ_sink *sink)
{
    char sql[2][48];
    struct schema_change change = {
        .type = "pragma", .name = name, .table = "", .before = sql[BEFORE], .after = sql[AFTER]};

    if (before == after) {
        return FLO_OK;
    }
    snprintf(sql[BEFORE], sizeof *sql, "PRAGMA %s = %d", name, before);
    snprintf(sql[AFTER], sizeof *sql, "PRAGMA %s = %d", name, after);
    return sink->schema(sink->data, &change);
}

static int report_pragmas(const struct differ *d, const struct differ_sink *sink)
{
    const struct side *a = &d->sides[BEFORE], *b = &d->sides[AFTER];
    int rc = report_pragma("user_version", a->user_version, b->user_version, sink);

    if (rc != FLO_OK) {
        return rc;
    }
    return report_pragma("application_id", a->application_id, b->application_id, sink);
}

static int report_table(struct differ *d, struct tree before, struct object *table,
                        const struct differ_sink *sink)
{
    int rc = page_map_compare(&d->map, before, &table->tree);

    if (rc != FLO_OK || d->map.spans[BEFORE].len + d->map.spans[AFTER].len == 0 || !is_wanted(table, sink)) {
        return rc;
    }
    rc = schema_need_layout(table, &d->sides[AFTER]);
    return rc == FLO_OK ? rows_report(&d->map, table->layout, sink) : rc;
}

static int report_with_same_schema(struct differ *d, const struct differ_sink *sink)
{
    int rc = find_suspects(d, false, sink);

    if (rc == FLO_OK) {
        rc = report_pragmas(d, sink);
    }
    for (size_t i = 0; rc == FLO_OK && i < d->schema.n; i++) {
        struct object *o = &d->schema.objects[i];

        if (page_map_is_hot(&d->map, o->tree.root)) {
            rc = report_table(d, o->tree, o, sink);
        }
    }
    return rc;
}

static int report_with_new_schema(struct differ *d, const struct differ_sink *sink)
{
    struct schema next;
    int rc = schema_read(&next, &d->sides[AFTER]);

    if (rc == FLO_OK) {
        rc = schema_pair(&d->schema, &next, d->sides);
    }
    if (rc == FLO_OK) {
        rc = find_suspects(d, true, sink);
    }
    if (rc == FLO_OK) {
        rc = find_relisted(d, &next, sink);
    }
    if (rc == FLO_OK) {
        rc = schema_report(&d->schema, &next, sink);
    }
    if (rc == FLO_OK) {
        rc = report_pragmas(d, sink);
    }
    for (size_t i = 0; rc == FLO_OK && i < next.n; i++) {
        struct object *b = &next.objects[i];

        rc = report_table(d, b->twin != NULL && !b->is_reset ? b->twin->tree : (struct tree){0}, b, sink);
    }
    for (size_t i = 0; rc == FLO_OK && i < d->schema.n; i++) {
        const struct object *a = &d->schema.objects[i];

        if (a->twin == NULL || a->twin->is_reset) { /* its pages leave the map */
            rc = page_map_compare(&d->map, a->tree, &(struct tree){0});
        }
    }
    schema_close(&d->schema);
    d->schema = next;
    return rc;
}

int differ_step(struct differ *d, const struct page_source *before, const struct page_source *after,
                const uint32_t *written, size_t n_written, const struct differ_sink *sink)
{
    bool is_first = d->catalog.root == 0 || before->n_pages == 0, has_new_schema = false;

    assert(is_first || before->page_size == d->sides[AFTER].source.page_size);
    d->sides[BEFORE] = d->sides[AFTER];
    d->sides[BEFORE].source = *before;
    d->sides[AFTER].source = *after;
    d->sides[AFTER].cache = d->sides[BEFORE].cache == &d->caches[0] ? &d->caches[1] : &d->caches[0];
    int rc = is_first ? start(d) : page_map_begin(&d->map);

    if (rc == FLO_OK) {
        rc = side_begin(&d->sides[AFTER]);
    }
    if (rc == FLO_OK) {
        rc = page_map_mark(&d->map, written, n_written);
    }
    if (rc == FLO_OK) {
        rc = check_schema(d, &has_new_schema);
    }
    if (rc == FLO_OK) {
        rc = has_new_schema ? report_with_new_schema(d, sink) : report_with_same_schema(d, sink);
    }
    page_map_end(&d->map);
    if (rc == FLO_NOMEM) {
        return fail_with(d->sides[AFTER].why, rc, "out of memory while reading a transaction's rows");
    }
    return rc;
}

uint32_t differ_new_schema_version(const struct differ *d)
{
    return d->sides[AFTER].schema_version != d->sides[BEFORE].schema_version ? d->sides[AFTER].schema_version : 0;
}

int differ_list_schema(struct differ *d, const struct page_source *source, const struct differ_sink *sink)
{
    struct side side = d->sides[AFTER];
    struct schema schema = {0};

    assert(d->catalog.root == 0);
    side.source = *source;
    int rc = side_begin(&side);

    if (rc == FLO_OK) {
        rc = schema_read(&schema, &side);
    }
    if (rc == FLO_OK) {
        rc = schema_report(&(struct schema){0}, &schema, sink);
    }
    schema_close(&schema);
    return rc == FLO_NOMEM ? fail_with(side.why, rc, "out of memory while reading the schema") : rc;
}
