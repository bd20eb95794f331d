/* Scripts on nodes of older releases, which a cluster has during an upgrade.
 *
 * The release before scripts has streams, which take the statements as one text. The one before
 * that takes only whole transactions. Both forget last_insert_rowid() and changes() between
 * transactions, so a statement that would get a wrong number is refused. */
#include <stdlib.h>
#include <string.h>

#include <sqlite3.h>

#include "cli/sql/sql.h"

static const char *step_at(json_t *steps, size_t i)
{
    return json_string_value(json_array_get(steps, i));
}

/* Nothing is sent, so the answer says that the connection is as it was. */
static int refuse(const struct sql *s, struct sql_request *r, const char *what)
{
    const struct sql_connection *c = &s->connection;

    json_decref(r->answer);
    free(r->why);
    r->answer = json_pack("{s:s?, s:b, s:b}", "baton", c->baton, "transaction", c->state == SQL_OPEN,
                          "settings", c->has_settings);
    r->why = format("%s runs an older release, which cannot %s; ask a newer node, or upgrade it",
                    s->t.http[s->at], what);
    return CLI_REFUSED;
}

/* Takes the members of the new body over, and adds the steps from..to. */
static int ask_with(struct sql *s, struct sql_request *r, json_t *members, size_t from, size_t to)
{
    struct sql_request older = {.body = members, .harmless = r->harmless, .unasked = r->unasked};
    struct buf text;
    int rc;

    buf_init(&text, SIZE_MAX);
    sql_append(&text, "", 0);
    for (size_t i = from; i < to; i++) {
        const char *step = step_at(json_object_get(r->body, "script"), i);

        sql_append(&text, step, strlen(step));
        sql_append(&text, ";", 1);
    }
    json_object_set_new(members, "sql", json_string((char *)text.data));
    buf_close(&text);
    rc = sql_ask(s, &older);
    json_decref(members);
    older.body = json_incref(r->body);
    sql_request_close(r);
    *r = older;
    return rc;
}

static int ask_without_stream(struct sql *s, struct sql_request *r, json_t *steps)
{
    size_t n = json_array_size(steps);
    bool is_single = n == 1 && sql_verb(step_at(steps, 0)) == VERB_OTHER;
    bool is_whole = n >= 2 && sql_verb(step_at(steps, 0)) == VERB_BEGIN &&
                    sql_verb(step_at(steps, n - 1)) == VERB_COMMIT;
    int rc;

    if (s->connection.baton != NULL || !(is_single || is_whole)) {
        return refuse(s, r, "keep a connection: it takes whole transactions of up to 4 MiB from a file");
    }
    for (size_t i = 0; i < n; i++) {
        const char *word = sql_skip(step_at(steps, i));

        if (sql_is(word, "CREATE TEMP") || sql_is(word, "CREATE TEMPORARY")) {
            return refuse(s, r, "keep a temporary table");
        }
    }
    rc = ask_with(s, r, json_object(), is_whole, n - is_whole);
    for (int i = 0; is_whole && i < 2; i++) { /* for BEGIN and COMMIT */
        json_array_append_new(json_object_get(r->answer, "results"), json_object());
    }
    return rc;
}

int sql_ask_older(struct sql *s, struct sql_request *r)
{
    struct sql_connection *c = &s->connection;
    json_t *steps = json_object_get(r->body, "script");
    bool writes = false, has_settings = c->has_settings;
    const char *field;
    int rc;

    for (size_t i = 0; i < json_array_size(steps); i++) {
        const char *step = step_at(steps, i);

        if (step == NULL) {
            return refuse(s, r, "take a statement over 4 MiB, or this part of a dump");
        }
        writes = writes || sql_changes_rows(step);
        has_settings = has_settings || sql_is(step, "PRAGMA") || sql_is(step, "CREATE");
    }
    rc = ask_with(s, r, json_pack("{s:O}", "baton", json_object_get(r->body, "baton")), 0,
                  json_array_size(steps));
    field = json_text(r->answer, "error.field", "");
    if (strcmp(field, "stream") == 0 || strcmp(field, "baton") == 0) {
        rc = ask_without_stream(s, r, steps);
    }
    json_object_update(r->answer, json_object_get(r->answer, "error")); /* its baton is there */
    json_object_set_new(r->answer, "settings", json_boolean(has_settings));
    c->is_older = json_text(r->answer, "baton", NULL) != NULL;
    c->lost_counters = c->lost_counters || (!c->is_older && (writes || c->baton != NULL));
    return rc;
}

bool sql_needs_lost_counters(struct sql_connection *c, json_t *steps)
{
    for (size_t i = 0; c->lost_counters && i < json_array_size(steps); i++) {
        const char *step = step_at(steps, i) != NULL ? step_at(steps, i) : "";

        if (strcasestr(step, "last_insert_rowid()") != NULL || strcasestr(step, "changes()") != NULL) {
            return true;
        }
        c->lost_counters = !sql_changes_rows(step);
    }
    return false;
}
