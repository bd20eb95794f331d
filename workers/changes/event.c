/* See event.h. */
#include "workers/changes/event.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/event_ends.h"

#define PART_BYTES (64u << 10)

/* Set in the count of a transaction's changes from the first one that an earlier release lists differently. That
 * release and this one then refuse each other's cursors, instead of resuming at a wrong row. */
#define REVISED (1ull << 48)

enum op { OP_CREATE, OP_UPDATE, OP_DELETE, OP_SCHEMA, N_OPS };

struct tally
{
    char *table; /* owned */
    int64_t n[N_OPS];
};

struct writer
{
    struct output *out;
    const struct changes_query *query;
    char head[EVENT_END_BYTES]; /* of each event; with FORM_FIELDS, of each line */
    uint64_t n_changes;   /* so far, including those that the consumer has already */
    struct buf tallies;   /* for a summary */
    struct unknown_tables *unknown;
    const struct differ *differ;
    const struct change *change;
    bool has_new_schema;
};

/* ---- Around the changes -------------------------------------------------------------------- */

static uint64_t event_bytes(const struct writer *w)
{
    return w->out->place.n_bytes + w->out->n_pending;
}

/* Write what the form has between two values. */
static void put(struct writer *w, const char *in_json, const char *in_fields)
{
    output_text(w->out, w->query->form == FORM_FIELDS ? in_fields : in_json);
}

/* text has no tab and no newline. */
static void put_member(struct writer *w, const char *name, const char *text)
{
    if (text[0] != '\0') {
        put(w, name, "\t");
        (w->query->form == FORM_FIELDS ? output_text : output_name)(w->out, text);
    }
}

static void put_author(struct writer *w)
{
    const struct author *a = &w->change->author;
    char by[AUTHOR_TEXT_BYTES];

    if (a->by[0] != '\0' && w->out->place.kind != PLACE_IN_SNAPSHOT) {
        put_member(w, ",\"by\":", author_text(a, w->change->origin, by));
        put_member(w, ",\"label\":", a->label);
    }
}

static void end_change(struct writer *w)
{
    if (w->query->form == FORM_FIELDS) {
        put_author(w);
    }
    put(w, "}", "\n");
}

static void end_event(struct writer *w, enum changes_place_kind kind, uint64_t n_changes)
{
    const struct changes_place next = {kind, w->out->place.life, w->out->place.at, n_changes, 0};
    char tail[EVENT_END_BYTES];

    if (w->query->form != FORM_FIELDS && event_bytes(w) > 0) {
        event_tail(w->query, &next, tail);
        output_text(w->out, "]");
        if (!w->has_new_schema && differ_new_schema_version(w->differ) != 0) {
            output_text(w->out, ",\"schema_version\":");
            output_integer(w->out, differ_new_schema_version(w->differ));
        }
        put_author(w);
        output_text(w->out, tail);
    }
    output_arrive(w->out, &next);
}

/* ---- Summaries ----------------------------------------------------------------------------- */

static int count(struct writer *w, enum op op, const char *table)
{
    struct tally *all = (void *)w->tallies.data, added = {0};

    for (size_t i = w->tallies.len / sizeof *all; i-- > 0;) {
        if (strcmp(all[i].table, table) == 0) {
            all[i].n[op]++;
            return FLO_OK;
        }
    }
    added.table = strdup(table);
    added.n[op] = 1;
    if (added.table == NULL || buf_append(&w->tallies, &added, sizeof added) != FLO_OK) {
        free(added.table);
        w->out->rc = FLO_NOMEM;
    }
    return w->out->rc;
}

static void put_tally(struct writer *w, const struct tally *t)
{
    static const char *const members[N_OPS] = {",\"created\":", ",\"updated\":", ",\"deleted\":", ",\"schema\":"};

    output_text(w->out, event_bytes(w) == 0 ? w->head : ",");
    output_text(w->out, "{\"table\":");
    output_name(w->out, t->table);
    for (unsigned op = 0; op < N_OPS; op++) {
        output_text(w->out, members[op]);
        output_integer(w->out, t->n[op]);
    }
    output_text(w->out, "}");
}

/* ---- Changes ------------------------------------------------------------------------------- */

/* False: the consumer has this change already. A part ends only when another change follows, so the
 * last part is never empty. */
static bool begin_change(struct writer *w, enum op op, const char *table, bool is_revised)
{
    static const char *const ops[N_OPS] = {"c", "u", "d", "schema"};

    if (event_bytes(w) >= PART_BYTES) {
        end_event(w, w->out->place.kind, w->n_changes);
    }
    if (is_revised && w->n_changes < w->out->place.n_changes && w->out->place.n_changes < REVISED) {
        w->out->rc = FLO_MISMATCH;
    }
    w->n_changes |= is_revised ? REVISED : 0;
    if (w->n_changes++ < w->out->place.n_changes) {
        return false;
    }
    put(w, event_bytes(w) == 0 ? w->head : ",", w->head);
    put(w, "{\"op\":\"", "");
    output_text(w->out, ops[op]);
    put(w, "\",\"table\":", "\t");
    if (w->query->form == FORM_FIELDS) {
        output_hex(w->out, (const uint8_t *)table, strlen(table));
    } else {
        output_name(w->out, table);
    }
    put(w, "", "\t");
    return true;
}

/* chosen: the indexes of n columns; NULL: the first n. */
static void put_columns(struct writer *w, const struct row_shape *shape, const struct row_value *row,
                        const unsigned *chosen, unsigned n)
{
    if (row == NULL) {
        put(w, "null", "");
        return;
    }
    output_text(w->out, "{");
    for (unsigned i = 0; i < n; i++) {
        unsigned column = chosen != NULL ? chosen[i] : i;

        output_text(w->out, i > 0 ? "," : "");
        output_name(w->out, shape->columns[column]);
        output_text(w->out, ":");
        output_value(w->out, &row[column]);
    }
    output_text(w->out, "}");
}

static void put_key(struct writer *w, const struct row_change *c)
{
    char digits[24];

    if (c->shape->has_hidden_rowid && w->query->form == FORM_FIELDS) {
        snprintf(digits, sizeof digits, "%" PRId64, c->rowid);
        output_text(w->out, digits);
    } else if (c->shape->has_hidden_rowid) {
        output_text(w->out, ",\"rowid\":");
        output_integer(w->out, c->rowid);
    }
    put(w, ",\"key\":", "\t");
    if (c->shape->n_key > 0) {
        put_columns(w, c->shape, c->after != NULL ? c->after : c->before, c->shape->key, c->shape->n_key);
    } else {
        output_text(w->out, "{\"rowid\":");
        output_integer(w->out, c->rowid);
        output_text(w->out, "}");
    }
}

static int on_row(void *data, const struct row_change *c)
{
    enum op op = c->before == NULL ? OP_CREATE : c->after == NULL ? OP_DELETE : OP_UPDATE;
    const char *unsure = NULL;
    struct writer *w = data;

    if (w->query->form & FORM_SUMMARY) {
        return count(w, op, c->shape->table);
    }
    for (unsigned i = 0; i < c->shape->n_columns; i++) {
        if ((c->before != NULL && c->before[i].is_unsure) || (c->after != NULL && c->after[i].is_unsure)) {
            unsure = c->shape->columns[i];
        }
    }
    if (begin_change(w, op, c->shape->table, !query_has_table(w->query, c->shape->table) || (unsure && op == OP_UPDATE))) {
        put_key(w, c);
        put(w, ",\"before\":", "\t");
        put_columns(w, c->shape, c->before, NULL, c->shape->n_columns);
        put(w, ",\"after\":", "\t");
        put_columns(w, c->shape, c->after, NULL, c->shape->n_columns);
        if (unsure != NULL && w->query->form != FORM_FIELDS) {
            output_text(w->out, ",\"unsure\":");
            output_name(w->out, unsure);
        }
        end_change(w);
    }
    return w->out->rc;
}

static void put_sql(struct writer *w, const char *sql)
{
    if (sql != NULL) {
        output_name(w->out, sql);
    } else {
        put(w, "null", "");
    }
}

static bool is_in_filter(void *data, const char *table)
{
    const struct writer *w = data;

    return table != NULL && query_has_table(w->query, table);
}

/* In SQL, a filter must not change the result of the WHERE clause that it comes from. */
static bool keeps_copy(const struct changes_query *q)
{
    return q->form != FORM_FIELDS;
}

static int on_schema(void *data, const struct schema_change *c)
{
    struct writer *w = data;
    bool is_named = is_in_filter(w, c->table) || is_in_filter(w, c->old_name);

    w->has_new_schema = true;
    unknown_tables_update(w->unknown, c, w->out);
    if (!is_named && !(keeps_copy(w->query) && (is_in_filter(w, c->owner) || is_in_filter(w, c->old_owner)))) {
        return FLO_OK;
    }
    if (w->query->form & FORM_SUMMARY) {
        return count(w, OP_SCHEMA, c->table);
    }
    if (begin_change(w, OP_SCHEMA, c->table, c->is_relisted || !is_named)) {
        put(w, ",\"type\":", "\t{\"type\":");
        output_name(w->out, c->type);
        output_text(w->out, ",\"name\":");
        output_name(w->out, c->name);
        if (c->old_name != NULL) {
            output_text(w->out, ",\"old_name\":");
            output_name(w->out, c->old_name);
        }
        output_text(w->out, c->is_reset ? ",\"reset\":true" : "");
        put(w, ",\"before\":", "}\t");
        put_sql(w, c->before);
        put(w, ",\"after\":", "\t");
        put_sql(w, c->after);
        end_change(w);
    }
    return w->out->rc;
}

int event_write_all(struct output *o, const struct changes_query *q, struct differ *differ,
                    const struct versions_step *step, const struct changes_place *from,
                    struct unknown_tables *unknown)
{
    struct writer w = {.out = o, .query = q, .unknown = unknown, .differ = differ, .change = &step->change,
                       .has_new_schema = step->before.n_pages == 0};
    const struct differ_sink sink = {&w, is_in_filter, on_schema, on_row, keeps_copy(q)};
    int rc;

    o->place = *from;
    o->place.n_bytes = 0;
    o->skip_bytes = from->n_bytes;
    event_head(q->form, from, step->change.before.position.txid + 1, w.head);
    buf_init(&w.tallies, SIZE_MAX);
    rc = differ_step(differ, &step->before, &step->after, step->written, step->n_written, &sink);
    for (size_t at = 0; at < w.tallies.len; at += sizeof(struct tally)) {
        struct tally *t = (void *)(w.tallies.data + at);

        if (rc == FLO_OK) {
            put_tally(&w, t);
        }
        free(t->table);
    }
    buf_close(&w.tallies);
    if (rc != FLO_OK) {
        return rc;
    }
    if (from->n_changes > 0 && w.n_changes <= from->n_changes) {
        return FLO_MISMATCH;
    }
    if (event_bytes(&w) == 0 && (q->tables_bytes == 0 || from->kind == PLACE_IN_SNAPSHOT)) {
        put(&w, w.head, "");
    }
    end_event(&w, PLACE_AFTER, 0);
    return o->rc;
}
