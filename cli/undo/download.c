/* Downloading the mistake into the spool; see undo.h. All tables are read even with --table, because a
 * full-text index has to follow its table. */
#include <stdlib.h>
#include <string.h>

#include "cli/changes/show.h"
#include "cli/undo/undo.h"

bool undo_parse_range(const char *text, uint64_t *first, uint64_t *last)
{
    const char *dots = strstr(text, "..");
    char *start = format("%.*s", dots != NULL ? (int)(dots - text) : -1, text);
    bool ok = txid_parse(start, first) && txid_parse(dots != NULL ? dots + 2 : text, last);

    free(start);
    return ok && *first > 0 && *first <= *last;
}

/* ---- Tables -------------------------------------------------------------------------------- */

static bool is_sqlites(const char *table)
{
    return sqlite3_strnicmp(table, "sqlite_", sizeof "sqlite_" - 1) == 0;
}

/* An application that fills a full-text table itself usually joins on the rowid, unless it stores an id. */
static bool is_rowid_used(struct undo *u, const struct undo_table *t)
{
    return (t->kind == KIND_DOCUMENTS &&
            !undo_schema_mentions(u, t->target, "type = 'trigger' OR sql LIKE '%UNINDEXED%'")) ||
           undo_schema_mentions(u, t->target, "uses_rowid = 1");
}

static struct undo_table *add_table(struct undo *u, const char *name, const char *old_name, long long txid)
{
    struct undo_table *t = must(calloc(1, sizeof *t));

    t->name = t->target = undo_text(u, "%s", name);
    t->number = u->last_table != NULL ? u->last_table->number + 1 : 1;
    *(u->last_table != NULL ? &u->last_table->next : &u->tables) = t;
    u->last_table = t;
    undo_map_put(&u->tables_by_name, t->name, t);
    if (is_sqlites(name)) {
        t->kind = strcmp(name, "sqlite_sequence") == 0 ? KIND_SEQUENCE : KIND_DERIVED;
        undo_read_columns(u, t);
    } else if (!undo_describe_shadow(u, t)) {
        t->kind = undo_includes(u, name) ? KIND_ORDINARY : KIND_EXCLUDED;
    }
    if (t->kind == KIND_ORDINARY) {
        undo_compare_schema(u, name, undo_follow_table(u, t, old_name, txid) ? old_name : NULL);
        undo_read_columns(u, t);
        undo_find_computed(u, t);
    }
    if (undo_writes(t) || t->kind == KIND_SEQUENCE) {
        t->is_rowid_used = is_rowid_used(u, t);
        t->is_keyless = !t->is_rowid_used && (t->kind == KIND_DOCUMENTS || undo_has_only_rowid(t));
        undo_spool_table(u, t);
    }
    return t;
}

static void check_table_flags(struct undo *u)
{
    for (unsigned i = 0; i < u->args->n_tables; i++) {
        const char *name = undo_chosen_table(u, i);
        const char *its_triggers = undo_text(u, "type = 'trigger' AND tbl_name = %Q COLLATE NOCASE", name);

        if (undo_number(undo_query(u, "SELECT count(*) FROM main.sqlite_schema WHERE type = 'table' "
                                      "AND name = %Q COLLATE NOCASE", name)) == 0) {
            undo_refuse(u, "no such table: %s; check the spelling after --table", name);
        }
        for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
            if (t->kind == KIND_EXCLUDED && t->owner != NULL && undo_schema_mentions(u, t->owner, its_triggers)) {
                undo_refuse(u, "the triggers of %s fill %s, which would no longer match it: add --table %s", name,
                            t->owner, t->owner);
            }
        }
    }
}

/* ---- Events -------------------------------------------------------------------------------- */

static void take_change(struct undo *u, struct undo_change *c)
{
    const char *old_name = json_text(c->json, "table", ""), *present = undo_present_name(u, old_name, c->txid);
    const char *name = present != NULL ? present : old_name;
    struct undo_table *t = undo_find_table(u, name);

    if (strcmp(json_text(c->json, "op", ""), "schema") == 0) {
        const char *type = json_text(c->json, "type", "?");

        if (!is_sqlites(name) && undo_includes(u, name) && (u->args->n_tables == 0 || strcmp(type, "index") != 0)) {
            undo_refuse(u, "transaction %lld changed the schema (%s %s), and only rows can be undone. %s--table chooses "
                           "other tables, and backup.md shows how to get a dropped table back", c->txid, type,
                        json_text(c->json, "name", "?"),
                        u->first < u->last ? "Undo the transactions after it first, and then those before it. " : "");
        }
        return;
    }
    if (present == NULL && !is_sqlites(name) && undo_includes(u, name)) {
        undo_refuse(u, "table %s has been dropped since: choose other tables with --table, or " UNDO_BY_HAND, name);
    }
    if (t == NULL) {
        t = add_table(u, name, old_name, c->txid);
    }
    if (t->kind == KIND_SETTINGS && strcmp(json_text(c->json, "key.k", ""), "version") != 0) {
        undo_refuse(u, "the virtual table %s cannot be undone: transaction %lld changed its settings", t->owner, c->txid);
    }
    t->growth += (c->images[AFTER] != NULL) - (c->images[BEFORE] != NULL);
    if (t->spool[BEFORE] != NULL) {
        undo_translate(u, c);
        undo_spool_change(u, t, c);
    }
}

static int take_rows(void *data, json_t *event, const char *line)
{
    unsigned long long txid = txid_at(event, "txid"), first = txid_at(event, "first_txid");
    json_t *changes = json_at(event, "changes");
    struct undo *u = data;

    (void)line;
    if (first != 0 && (first < u->first || txid > u->last)) {
        u->earlier_txid = first < u->first ? first - 1 : u->first - 1;
        undo_refuse(u, "an older release committed transactions %llu to %llu together, so their rows cannot be told "
                       "apart: include all of %llu..%llu, or none", first, txid, first, txid);
    }
    for (size_t i = 0; i < json_array_size(changes) && u->rc == CLI_OK; i++) {
        struct undo_change c = undo_change_of(event, json_array_get(changes, i));

        take_change(u, &c);
    }
    if (u->rc == CLI_OK && (txid < u->last || json_flag(event, "more"))) {
        return CONSUMER_GO_ON;
    }
    free(u->time);
    u->time = format_event_time(event);
    return u->rc == CLI_OK ? CONSUMER_GO_ON : u->rc;
}

/* A snapshot begins with the schema. Its rows are not needed. */
static int take_schema(void *data, json_t *event, const char *line)
{
    json_t *changes = json_at(event, "changes"), *change;
    struct undo *u = data;
    size_t i;

    (void)line;
    json_array_foreach(changes, i, change) {
        const char *type = json_text(change, "type", ""), *table = json_text(change, "table", "");

        if (strcmp(json_text(change, "op", ""), "schema") != 0) {
            return CLI_OK;
        }
        if (strcmp(type, "table") == 0 || strcmp(type, "trigger") == 0) {
            json_t *events = undo_map_get(&u->old_schema, table);

            if (events == NULL) {
                json_array_append_new(u->pool, events = must(json_array()));
                undo_map_put(&u->old_schema, table, events);
            }
            json_array_append(events, change);
        }
    }
    return json_flag(event, "more") ? CONSUMER_GO_ON : CLI_OK;
}

void undo_download(struct undo *u)
{
    struct consumer c = u->history;

    c.data = u;
    c.mode = "snapshot";
    c.on_event = take_schema;
    consumer_set_range(&c, u->last, u->last);
    if (u->rc == CLI_OK) {
        u->rc = consumer_read(&c);
    }
    c.mode = NULL;
    c.on_event = take_rows;
    consumer_set_range(&c, u->first - 1, u->last);
    undo_exec(u, "BEGIN");
    undo_spool_begin(u);
    undo_copy_schema(u);
    if (u->rc == CLI_OK) {
        u->rc = consumer_read(&c);
    }
    if (u->time == NULL) {
        undo_refuse(u, "the node has not sent all of %s: run this again", undo_subject(u));
    }
    check_table_flags(u);
    for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t) && t->may_have_unchanged_rows) {
            undo_find_mistaken_columns(u, t, "1");
        }
    }
    if (undo_count(u) == 0) {
        undo_refuse(u, "%s changed no rows%s", undo_subject(u),
                    u->args->n_tables > 0 ? " of those tables" : ", other than those that SQLite maintains");
    }
    undo_find_references(u);
    undo_remember_schema(u);
    undo_exec(u, "COMMIT");
}
