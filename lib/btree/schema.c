/* Objects are paired by name, because roots move. Tables that have swapped names therefore appear to
 * have swapped rows, and a consumer never has to rename a table to a name that is taken. */
#include "lib/btree/schema.h"

#include <stdlib.h>
#include <string.h>

#include "lib/btree/record.h"
#include "lib/base/error.h"
#include "lib/base/sql_token.h"
#include "lib/history/io.h"

#define SCHEMA_MIB_MAX 128

enum { TYPE, NAME, TABLE, ROOT, SQL, N_COLUMNS };

static const char *const types[] = {"table", "table", "index", "view", "trigger"};

const struct layout schema_layout = {
    .shape = {.table = "sqlite_schema", .n_columns = N_COLUMNS},
    .columns = (struct column[]){{.field = TYPE}, {.field = NAME}, {.field = TABLE}, {.field = ROOT},
                                 {.field = SQL}},
    .n_fields = N_COLUMNS};

/* ---- Reading ---- */

static char *copy_text(const struct row_value *v)
{
    return strndup(v->n > 0 ? (const char *)v->bytes : "", v->n);
}

static bool is_text(const struct row_value *v, const char *text)
{
    return v->n == strlen(text) && sqlite3_strnicmp((const char *)v->bytes, text, (int)v->n) == 0;
}

static int add_object(struct buf *objects, const struct scan *scan, const struct row_value *row)
{
    struct object blank = {.rowid = scan->cell.rowid};

    while (blank.kind <= OBJECT_TRIGGER && !is_text(&row[TYPE], types[blank.kind])) {
        blank.kind++;
    }
    if (blank.kind > OBJECT_TRIGGER || row[ROOT].n > 0 ||
        (uint64_t)row[ROOT].integer > scan->side->source.n_pages) {
        return side_damaged(scan->side, scan->page.pgno, "has an invalid row of sqlite_schema");
    }
    if (buf_append(objects, &blank, sizeof blank) != FLO_OK) {
        return FLO_NOMEM;
    }
    struct object *o = (struct object *)(objects->data + objects->len) - 1;

    o->name = copy_text(&row[NAME]);
    o->table = copy_text(&row[TABLE]);
    o->sql = copy_text(&row[SQL]);
    if (o->name == NULL || o->table == NULL || o->sql == NULL) {
        return FLO_NOMEM;
    }
    if (o->kind == OBJECT_TABLE) {
        o->tree.root = (uint32_t)row[ROOT].integer;
        o->kind = strncmp(o->name, "sqlite_", 7) == 0 ? OBJECT_SQLITE_TABLE : OBJECT_TABLE;
    }
    return FLO_OK;
}

static int compare_places(const void *x, const void *y)
{
    const struct object *a = x, *b = y;

    if (a->kind != b->kind) {
        return (int)a->kind - (int)b->kind;
    }
    return (a->rowid > b->rowid) - (a->rowid < b->rowid);
}

/* Only a module knows its shadow tables. For one that SQLite does not ship, any NAME_… may be one. */
static bool owns(const struct object *v, const char *table)
{
    static const char *const modules[] = {"fts3", "fts4", "fts5", "fts5vocab", "rtree", "rtree_i32", "geopoly"};
    static const char *const suffixes[] = {"config", "content", "data", "docsize", "idx", "segdir", "segments",
                                           "stat",   "node",    "parent", "rowid"};
    const char *p = v->sql;
    size_t n = strlen(v->name);

    if (sqlite3_strnicmp(table, v->name, (int)n) != 0 || table[n] != '_') {
        return false;
    }
    for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++) {
        if (sqlite3_stricmp(table + n + 1, suffixes[i]) == 0) {
            return true;
        }
    }
    while (*p != '\0' && !sql_is(p, "USING")) {
        p = sql_next(p);
    }
    p = sql_next(p);
    for (size_t i = 0; i < sizeof modules / sizeof *modules; i++) {
        if (sql_is(p + (sql_token_quote(p) != '\0'), modules[i])) {
            return false;
        }
    }
    return true;
}

static void find_owners(struct schema *s)
{
    struct object *end = s->objects + s->n;

    for (const struct object *v = s->objects; v < end && v->kind == OBJECT_TABLE; v++) {
        for (struct object *t = s->objects; v->tree.root == 0 && t < end && t->kind == OBJECT_TABLE; t++) {
            if (t->tree.root != 0 && owns(v, t->name) && (t->owner == NULL || strlen(t->owner) < strlen(v->name))) {
                t->owner = v->name;
            }
        }
    }
}

int schema_read(struct schema *s, const struct side *side)
{
    struct buf spans = {.max = SIZE_MAX}, objects = {.max = SIZE_MAX};
    struct record record = {0};
    struct scan scan;
    uint64_t n_bytes = 0;
    int rc = btree_walk(side, side->source.n_pages > 0, NULL, NULL, &spans);

    if (rc == FLO_OK) {
        rc = scan_first(&scan, side, &spans);
    }
    while (rc == FLO_OK && scan.has_row) {
        n_bytes += scan.cell.n_payload + sizeof(struct object);
        if (n_bytes >> 20 >= SCHEMA_MIB_MAX) {
            rc = fail_with(side->why, FLO_TOOBIG, "changes need a schema of less than %d MiB",
                           SCHEMA_MIB_MAX);
            break;
        }
        rc = record_read(&record, &scan, &schema_layout);
        if (rc == FLO_OK && record.values[SQL].n > 0) {
            rc = add_object(&objects, &scan, record.values);
        }
        if (rc == FLO_OK) {
            rc = scan_next(&scan);
        }
    }
    *s = (struct schema){(struct object *)objects.data, objects.len / sizeof *s->objects};
    if (rc == FLO_OK && s->n > 0) {
        qsort(s->objects, s->n, sizeof *s->objects, compare_places);
        find_owners(s);
    }
    record_close(&record);
    buf_close(&spans);
    return rc;
}

void schema_close(struct schema *s)
{
    for (size_t i = 0; i < s->n; i++) {
        free(s->objects[i].name);
        free(s->objects[i].table);
        free(s->objects[i].sql);
        layout_free(s->objects[i].layout);
    }
    free(s->objects);
    *s = (struct schema){0};
}

int schema_need_layout(struct object *table, const struct side *side)
{
    return table->layout != NULL ? FLO_OK : layout_parse(side, table->name, table->sql, &table->layout);
}

/* ---- Pairing ---- */

static int compare_names(const void *x, const void *y)
{
    const struct object *a = *(void *const *)x, *b = *(void *const *)y;

    return a->kind != b->kind ? (int)a->kind - (int)b->kind : sqlite3_stricmp(a->name, b->name);
}

/* A table that cannot be parsed counts as reset. That is an error only if its rows are wanted. */
static int check_reset(struct object *a, struct object *b, const struct side sides[2], bool *is_reset)
{
    char why[MOMENT_WHY_BYTES];
    struct side before = sides[BEFORE], after = sides[AFTER];

    before.why = after.why = why;
    int rc = schema_need_layout(a, &before);

    if (rc == FLO_OK) {
        rc = schema_need_layout(b, &after);
    }
    *is_reset = rc != FLO_OK || !layout_extends(a->layout, b->layout);
    return rc == FLO_VERSION ? FLO_OK : rc;
}

static int pair_namesakes(struct object *a, struct object *b, const struct side sides[2])
{
    if (a->twin != NULL || strcmp(a->name, b->name) != 0 || strcmp(a->table, b->table) != 0 ||
        (a->tree.root == 0) != (b->tree.root == 0)) {
        return FLO_OK;
    }
    a->twin = b;
    b->twin = a;
    if (b->tree.root == 0) {
        return FLO_OK;
    }
    if (strcmp(a->sql, b->sql) != 0 || sides[BEFORE].encoding != sides[AFTER].encoding) {
        return check_reset(a, b, sides, &b->is_reset);
    }
    if (a->layout != NULL) {
        b->layout = a->layout;
        b->layout->shape.table = b->name;
        a->layout = NULL;
    }
    return FLO_OK;
}

/* RENAME keeps a table's root and its row of sqlite_schema, and quotes the new name. DROP and CREATE
 * can do all that too; the rows are compared in any case, so the changes are still right. */
static int pair_renamed(struct schema *before, struct object *b, const struct side sides[2])
{
    struct object *a = bsearch(b, before->objects, before->n, sizeof *b, compare_places);
    bool is_other;

    if (a == NULL || a->twin != NULL || a->tree.root != b->tree.root ||
        sqlite3_strglob("CREATE TABLE \"*", b->sql) != 0) {
        return FLO_OK;
    }
    int rc = check_reset(a, b, sides, &is_other);

    if (!is_other) {
        a->twin = b;
        b->twin = a;
    }
    return rc;
}

int schema_pair(struct schema *before, struct schema *after, const struct side sides[2])
{
    if (before->n == 0) {
        return FLO_OK;
    }
    void **by_name = calloc(before->n, sizeof *by_name);
    int rc = FLO_OK;

    if (by_name == NULL) {
        return FLO_NOMEM;
    }
    for (size_t i = 0; i < before->n; i++) {
        before->objects[i].twin = NULL;
        by_name[i] = &before->objects[i];
    }
    qsort(by_name, before->n, sizeof *by_name, compare_names);
    for (size_t i = 0; rc == FLO_OK && i < after->n; i++) {
        void *b = &after->objects[i];
        void **a = bsearch(&b, by_name, before->n, sizeof *by_name, compare_names);

        if (a != NULL) {
            rc = pair_namesakes(*a, b, sides);
        }
    }
    for (size_t i = 0; rc == FLO_OK && i < after->n; i++) {
        void *b = &after->objects[i];

        if (after->objects[i].twin == NULL &&
            bsearch(&b, by_name, before->n, sizeof *by_name, compare_names) == NULL) {
            rc = pair_renamed(before, b, sides);
        }
    }
    free(by_name);
    return rc;
}

/* ---- Reporting ---- */

static int report(const struct object *o, struct schema_change change, const struct differ_sink *sink)
{
    change.type = types[o->kind];
    change.name = o->name;
    change.table = o->table;
    change.owner = o->owner;
    return sink->schema(sink->data, &change);
}

int schema_report(const struct schema *before, const struct schema *after,
                  const struct differ_sink *sink)
{
    int rc = FLO_OK;

    for (size_t i = before->n; rc == FLO_OK && i > 0; i--) {
        const struct object *a = &before->objects[i - 1];

        if (a->twin == NULL) {
            rc = report(a, (struct schema_change){.before = a->sql}, sink);
        }
    }
    for (size_t i = 0; rc == FLO_OK && i < after->n; i++) {
        const struct object *b = &after->objects[i], *a = b->twin;

        if (a != NULL && (b->is_reset || strcmp(a->sql, b->sql) != 0)) {
            struct schema_change change = {.before = a->sql, .after = b->sql, .is_reset = b->is_reset};

            change.old_owner = a->owner;
            change.is_relisted = b->is_relisted;
            change.old_name = strcmp(a->name, b->name) != 0 ? a->name : NULL;
            rc = report(b, change, sink);
        }
    }
    for (size_t i = 0; rc == FLO_OK && i < after->n; i++) {
        const struct object *b = &after->objects[i];

        if (b->twin == NULL) {
            rc = report(b, (struct schema_change){.after = b->sql}, sink);
        }
    }
    return rc;
}
