/* See visible.h. */
#include "daemon/http/visible.h"

#include <fnmatch.h>
#include <stdio.h>
#include <string.h>

#include "daemon/base/node.h"
#include "daemon/http/http_routes.h"

const struct db_row *visible_find(const struct http_request *req, const char *name)
{
    return scope_has(&req->token.scope, name) ? catalog_find(req->node->catalog, name) : NULL;
}

const struct db_row *visible_resolve(const struct http_request *req, const char *text)
{
    char names[DB_MEANINGS][DB_NAME_MAX + 1];
    unsigned n = db_name_meanings(text, names);
    const struct db_row *row = NULL;

    for (unsigned i = 0; i < n && row == NULL; i++) {
        row = visible_find(req, names[i]);
    }
    return row;
}

const char *visible_label(const struct http_request *req, const char *name)
{
    return visible_find(req, db_label(name)) == NULL ? db_label(name) : name;
}

/* The place of the first row that is behind `after` and not before `from`. */
static size_t seek(const struct catalog *c, const char *from, const char *after)
{
    size_t at = name_list_seek(&c->rows, strcmp(from, after) > 0 ? from : after);

    return at + (at < c->rows.n && strcmp(catalog_at(c, at)->name, after) == 0);
}

/* The names that a pattern covers begin with its text, or with "./" and its text. Those that begin
 * with "./" interrupt the range of the prefix ".", which resumes at ".0". */
static const struct db_row *first_behind(const struct catalog *c, const struct scope *s, const char *after)
{
    size_t first = c->rows.n;
    struct scope_pattern p;

    for (const char *rest = s->text; scope_next(&rest, &p);) {
        char exact[DB_EXACT_MAX + 1];
        const char *const starts[] = {p.text, exact, ".0"};

        snprintf(exact, sizeof exact, "./%s", p.text);
        for (size_t i = 0; i < sizeof starts / sizeof starts[0]; i++) {
            size_t at = seek(c, starts[i], after);

            if (at < first && scope_has(s, catalog_at(c, at)->name)) {
                first = at;
            }
        }
    }
    return first < c->rows.n ? catalog_at(c, first) : NULL;
}

const struct db_row *visible_next(const struct http_request *req, struct catalog_walk *w)
{
    if (!scope_is_limited(&req->token.scope)) {
        return catalog_next(req->node->catalog, w);
    }
    while (w->looks > 0) {
        const struct db_row *row = first_behind(req->node->catalog, &req->token.scope, w->after);

        w->looks--;
        if (row == NULL) {
            w->is_over = true;
            return NULL;
        }
        snprintf(w->after, sizeof w->after, "%s", row->name);
        if (w->pattern == NULL || fnmatch(w->pattern, db_label(row->name), 0) == 0) {
            return row;
        }
    }
    return NULL;
}
