/* The dropped databases in `flotilla history`: the nodes' answers to GET /_dropped, merged.
 *
 * The nodes write times in one fixed format, so these are compared as text. */
#include <stdlib.h>
#include <string.h>

#include "cli/base/databases.h"
#include "cli/backup/history.h"
#include "lib/base/moment.h"
#include "lib/directory/nodefile.h"

/* The last time at which the database is known to have existed. */
static const char *end_of(json_t *entry)
{
    return json_text(entry, "dropped_at", json_text(entry, "last.time", ""));
}

/* Keeps the list sorted, newest first, and for each name the entry that reaches furthest. */
static void merge(json_t *list, json_t *entry)
{
    size_t at = 0;

    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *known = json_array_get(list, i);

        if (json_equal(json_at(known, "file"), json_at(entry, "file"))) {
            if (strcmp(end_of(known), end_of(entry)) >= 0) {
                return;
            }
            json_array_remove(list, i);
            break;
        }
    }
    while (at < json_array_size(list) &&
           strcmp(end_of(json_array_get(list, at)), end_of(entry)) > 0) {
        at++;
    }
    json_array_insert(list, at, entry);
}

/* The command names the time, because each database of a name counts its txids from 1. But a node
 * that missed the drop cannot tell how long its last state lasted, so it is asked for the txid.
 * False: the entry makes no sense. */
static bool add_command(json_t *entry, const struct args *a)
{
    bool saw_drop = json_is_string(json_at(entry, "dropped_at"));
    char key[DB_NAME_MAX + 1], *words, *at;

    if (db_name_of_file(json_text(entry, "file", ""), key) != NULL) {
        return false;
    }
    words = database_argument(key, a);
    at = shell_word(json_text(entry, saw_drop ? "last.time" : "last.txid", "?"));
    json_object_set_new(entry, "restore",
                        json_sprintf("%s restore %s --at %s", cli_program, words, at));
    free(at);
    free(words);
    return true;
}

json_t *history_dropped(const struct fetch *status, unsigned n, const struct args *a)
{
    json_t *list = must(json_array());
    struct fetch f[MEMBERS_MAX];
    bool has_list = false, has_more = false;
    unsigned n_asked = 0;

    for (unsigned i = 0; i < n; i++) {
        if (json_is_object(json_at(status[i].json, "history"))) {
            fetch_init(&f[n_asked++], status[i].base, "/_dropped");
        }
    }
    fetch_all(f, n_asked);
    for (unsigned i = 0; i < n_asked; i++) {
        json_t *entries = json_at(f[i].json, "dropped");

        /* Other roles get 403, which is no trouble. */
        if (f[i].code == 0 || f[i].code >= 500) {
            complain("%s did not list its dropped databases: %s", f[i].base,
                     json_text(f[i].json, "error.message", f[i].error));
        }
        for (size_t k = 0; k < json_array_size(entries); k++) {
            if (add_command(json_array_get(entries, k), a)) {
                merge(list, json_array_get(entries, k));
            }
        }
        has_list = has_list || json_is_array(entries);
        has_more = has_more || json_flag(f[i].json, "more_dropped");
        fetch_close(&f[i]);
    }
    if (!has_list) {
        json_decref(list);
        list = json_null();
    }
    return must(json_pack("{s:o, s:b}", "dropped", list, "more_dropped", has_more));
}

void history_show_dropped(json_t *found)
{
    static const char *const headers[] = {"DROPPED", "AT", "LAST TXID", "TO RESTORE IT"};
    json_t *list = json_at(found, "dropped");
    char time[MOMENT_TIME_BYTES];
    struct table t;

    if (json_array_size(list) == 0) {
        return;
    }
    table_init(&t, sizeof headers / sizeof *headers, headers);
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *entry = json_array_get(list, i);
        struct moment_wanted w;
        bool is_known = moment_parse(json_text(entry, "dropped_at", ""), wall_us(), &w) == NULL;

        table_cell(&t, COLOUR_NONE, "%s", json_text(entry, "name", "?"));
        table_cell(&t, COLOUR_NONE, "%s", is_known ? moment_time(w.time_us, time) : "unknown");
        table_cell(&t, COLOUR_NONE, "%s", json_text(entry, "last.txid", "?"));
        table_cell(&t, COLOUR_NONE, "%s", json_text(entry, "restore", "?"));
    }
    putchar('\n');
    table_print(&t, stdout);
    table_close(&t);
    if (json_flag(found, "more_dropped")) {
        printf("More were dropped before these; '%s history DB' shows any of them.\n", cli_program);
    }
}
