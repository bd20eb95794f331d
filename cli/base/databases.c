/* See databases.h. A list that is longer than any node makes is in the order of its names. */
#include "cli/base/databases.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/cli.h"

#define UNSORTED_MAX 256
#define PAGES_MAX 10000 /* a node's 400,000 take 1600 */

static const char *name_of(json_t *database)
{
    return json_text(database, "name", "");
}

size_t databases_total(json_t *status)
{
    return (size_t)json_number(status, "database_summary.total",
                               (long long)json_array_size(json_at(status, "databases")));
}

bool databases_are_left_out(json_t *status)
{
    return json_number(status, "database_summary.listed", 0) <
           json_number(status, "database_summary.total", 0);
}

/* ---- The list ------------------------------------------------------------------------------ */

/* Where it is, or belongs. */
static size_t place_in(json_t *list, const char *name)
{
    size_t low = 0, high = json_array_size(list);

    if (high <= UNSORTED_MAX) {
        while (low < high && strcmp(name_of(json_array_get(list, low)), name) != 0) {
            low++;
        }
        return low;
    }
    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (strcmp(name_of(json_array_get(list, middle)), name) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

json_t *json_database(json_t *status, const char *name)
{
    json_t *list = json_at(status, "databases");
    json_t *found = json_array_get(list, place_in(list, name));

    return found != NULL && strcmp(name_of(found), name) == 0 ? found : NULL;
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(name_of(*(json_t *const *)a), name_of(*(json_t *const *)b));
}

static void sort(json_t *list)
{
    size_t n = json_array_size(list);
    json_t **items = must(calloc(n + 1, sizeof(json_t *)));

    for (size_t i = 0; i < n; i++) {
        items[i] = json_incref(json_array_get(list, i));
    }
    qsort(items, n, sizeof(json_t *), compare_names);
    for (size_t i = 0; i < n; i++) {
        json_array_set_new(list, i, items[i]);
    }
    free(items);
}

/* ---- Fetching ------------------------------------------------------------------------------ */

/* What commands need of it: all of 100,000 databases, from each node, would take gigabytes. */
static json_t *essentials(json_t *database)
{
    static const char *const keys[] = {"name",  "file",      "txid",  "checksum",   "state",
                                       "pages", "page_size", "created", "size_bytes"};
    json_t *less;

    if (json_flag(database, "open")) {
        return json_incref(database);
    }
    less = must(json_object());
    for (size_t i = 0; i < sizeof keys / sizeof keys[0]; i++) {
        json_object_set(less, keys[i], json_object_get(database, keys[i]));
    }
    return less;
}

/* The answer to GET /_db?QUERY, the caller's; NULL after a complaint, unless it was to be confirmed. query is freed. */
static json_t *fetch_page(const char *http, char *query, bool confirmed)
{
    char *path = format("/_db?%s&level=%s", query, confirmed ? "linearizable" : "local");
    json_t *page = NULL;
    struct fetch f;

    fetch_init(&f, http, path);
    fetch_all(&f, 1);
    if (f.code == 200 && json_is_array(json_at(f.json, "databases"))) {
        page = json_incref(f.json);
    } else if (!confirmed) {
        complain("%s does not list its databases: %s", http,
                 f.code == 0 ? f.error : json_text(f.json, "error.message", "the answer is not a node's"));
    }
    fetch_close(&f);
    free(path);
    free(query);
    return page;
}

bool databases_fetch(const struct fetch *f, bool confirmed)
{
    json_t *all = must(json_array()), *page = NULL;
    char *after = format("%s", "");
    bool ok = true;

    for (unsigned i = 0; ok && after != NULL && i < PAGES_MAX; i++) {
        json_t *list;

        page = fetch_page(f->base, format("after=%s", after), confirmed);
        /* A node of 0.5.0 ignores the level, and does not say "current". */
        ok = page != NULL && (!confirmed || json_flag(page, "current") || !json_is_false(json_at(f->json, "ready")));
        list = json_at(page, "databases");
        for (size_t k = 0; k < json_array_size(list); k++) {
            json_array_append_new(all, essentials(json_array_get(list, k)));
        }
        free(after);
        after = json_is_string(json_at(page, "next")) ? url_encode(json_text(page, "next", "")) : NULL;
        json_decref(page);
    }
    free(after);
    sort(all);
    ok = ok && json_object_set(f->json, "databases", all) == 0;
    json_decref(all);
    return ok;
}

bool databases_complete(const struct fetch *f, unsigned n)
{
    bool ok = true;

    for (unsigned i = 0; ok && i < n; i++) {
        ok = !databases_are_left_out(f[i].json) || databases_fetch(&f[i], false);
    }
    return ok;
}

void databases_instead_of_status(struct fetch *f, unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        if (strcmp(json_text(f[i].json, "error.code", ""), "token_limited") == 0 && databases_fetch(&f[i], false)) {
            json_object_del(f[i].json, "error");
            f[i].code = 200;
        }
    }
}

static void refresh(const struct fetch *f, const char *typed)
{
    char *encoded = url_encode(typed);
    json_t *page = fetch_page(f->base, format("name=%s", encoded), false);
    json_t *list = json_at(f->json, "databases");
    json_t *found = json_array_get(json_at(page, "databases"), 0);
    const char *name = found != NULL ? name_of(found) : typed;
    size_t at = place_in(list, name);

    if (page != NULL && json_database(f->json, name) != NULL) {
        json_array_remove(list, at);
    }
    if (found != NULL) {
        json_array_insert(list, at, found);
    }
    if (json_array_size(list) == UNSORTED_MAX + 1) {
        sort(list);
    }
    json_decref(page);
    free(encoded);
}

/* ---- Names --------------------------------------------------------------------------------- */

bool database_key(json_t *database, char key[DB_NAME_MAX + 1])
{
    return db_name_of_file(json_text(database, "file", ""), key) == NULL;
}

/* A node calls it by its label, unless that is taken. */
json_t *database_with_key(json_t *status, const char *key)
{
    json_t *d = json_database(status, key);
    char its[DB_NAME_MAX + 1];

    d = d != NULL ? d : json_database(status, db_label(key));
    return d != NULL && database_key(d, its) && strcmp(its, key) == 0 ? d : NULL;
}

const char *databases_find(const struct fetch *f, unsigned n, const char *typed)
{
    char keys[DB_MEANINGS][DB_NAME_MAX + 1];
    unsigned n_keys = db_name_meanings(typed, keys);
    json_t *found = NULL;

    for (unsigned i = 0; i < n && n_keys > 0; i++) {
        if (databases_are_left_out(f[i].json)) {
            refresh(&f[i], typed);
        }
    }
    for (unsigned k = 0; k < n_keys; k++) {
        for (unsigned i = 0; i < n && found == NULL; i++) {
            found = database_with_key(f[i].json, keys[k]);
        }
    }
    return found != NULL ? name_of(found) : NULL;
}

bool databases_check_text(const char *command, const char *typed)
{
    char keys[DB_MEANINGS][DB_NAME_MAX + 1];

    if (db_name_meanings(typed, keys) == 0) {
        complain("%s: %s is not a valid database name: %s", command, typed,
                 db_name_of_text(typed, keys[0]));
        return false;
    }
    return true;
}

void databases_complain_of_two(const char *typed, const char *one, const char *other)
{
    char a[DB_ARGUMENT_BYTES], b[DB_ARGUMENT_BYTES];

    complain("%s matches two databases, so nothing was done: use %s or %s",
             typed, db_argument(one, a), db_argument(other, b));
}

char *database_exact(json_t *database)
{
    return format("./%s", json_text(database, "file", ""));
}

char *args_where(const struct args *a)
{
    const char *dir = a->dir != NULL ? a->dir : a->socket;
    char *word, *option;

    if (a->nodes == NULL && dir == NULL) {
        return must(strdup(""));
    }
    word = shell_word(a->nodes != NULL ? a->nodes : dir);
    option = format(" --%s %s", a->nodes != NULL ? "nodes" : "dir", word);
    free(word);
    return option;
}

char *database_argument(const char *key, const struct args *a)
{
    char word[DB_ARGUMENT_BYTES], *where = args_where(a);
    char *words = format("%s%s", db_argument(key, word), where);

    free(where);
    return words;
}

char *database_route(const char *name, const char *rest)
{
    char *encoded = url_encode(name), *route = format("/_db/%s%s", encoded, rest);

    free(encoded);
    return route;
}
