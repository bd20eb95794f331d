/* Paths and the databases that they name; see http_path.h. */
#include "daemon/http/http_path.h"

#include <string.h>

#include "daemon/http/visible.h"

static const char libsql_prefix[] = "/_libsql/";

/* If the first *n bytes of text have that end, shortens *n by it. */
static bool cut_end(const char *text, size_t *n, const char *end)
{
    size_t n_end = strlen(end);

    if (*n < n_end || memcmp(text + *n - n_end, end, n_end) != 0) {
        return false;
    }
    *n -= n_end;
    return true;
}

/* The database is the first n bytes of p->rest, named as for `flotilla create`. */
static void take_name(struct http_path *p, size_t n)
{
    p->name[0] = p->typed[0] = '\0';
    if (n >= sizeof p->typed) {
        return;
    }
    memcpy(p->typed, p->rest, n);
    p->typed[n] = '\0';
    if (db_name_of_text(p->typed, p->name) != NULL) {
        p->name[0] = '\0';
    }
}

/* The same, but any existing database that the text may mean comes first. Returns true if there is one. */
static bool resolve(const struct http_request *req, struct http_path *p, size_t n)
{
    const struct db_row *row;

    take_name(p, n);
    row = p->typed[0] != '\0' ? visible_resolve(req, p->typed) : NULL;
    if (row != NULL) {
        memcpy(p->name, row->name, strlen(row->name) + 1);
    }
    return row != NULL;
}

/* NAME/LEVEL[/db]. Its meaning never depends on which databases exist. */
static void read_base(struct http_path *p, size_t n)
{
    (void)cut_end(p->rest, &n, "/db");
    p->migrates = cut_end(p->rest, &n, "/migration");
    p->level = p->migrates || cut_end(p->rest, &n, "/linearizable") ? READ_LINEARIZABLE
               : cut_end(p->rest, &n, "/fresh")                     ? READ_FRESH
               : cut_end(p->rest, &n, "/local")                     ? READ_LOCAL
                                                                    : READ_AS_NODE;
    if (p->level != READ_AS_NODE) {
        take_name(p, n);
    }
}

/* NAME[/linearizable] */
static void resolve_released_base(const struct http_request *req, struct http_path *p, size_t n)
{
    size_t shorter = n;
    bool whole_exists = resolve(req, p, n);

    if (!cut_end(p->rest, &shorter, "/linearizable")) {
        return;
    }
    p->level = READ_LINEARIZABLE;
    if (resolve(req, p, shorter)) {
        p->is_ambiguous = whole_exists;
    } else if (whole_exists) {
        (void)resolve(req, p, n);
    }
}

bool http_path_match(const struct http_request *req, const char *pattern, const char *path,
                     struct http_path *out)
{
    size_t fixed = strcspn(pattern, "*"), n;
    bool has_base = strncmp(pattern + fixed, "*/v", 3) == 0;
    bool has_level = has_base && strncmp(path, libsql_prefix, strlen(libsql_prefix)) == 0;

    if (!has_level && strncmp(pattern, path, fixed) != 0) {
        return false;
    }
    *out = (struct http_path){.rest = path + (has_level ? strlen(libsql_prefix) : fixed)};
    n = strlen(out->rest);
    if (pattern[fixed] == '\0') {
        return n == 0 || (fixed > 1 && pattern[fixed - 1] == '/');
    }
    if (!cut_end(out->rest, &n, pattern + fixed + 1) || n == 0) {
        return false;
    }
    if (!has_base) {
        (void)resolve(req, out, n);
        return true;
    }
    (void)cut_end(out->rest, &n, "/"); /* some clients add a slash to the final one */
    if (has_level) {
        read_base(out, n);
    } else {
        resolve_released_base(req, out, n);
    }
    return true;
}

enum sql_op http_path_op(const char *path)
{
    size_t n = strlen(path);

    if (cut_end(path, &n, "/sql")) {
        return SQL_QUERY;
    }
    if (cut_end(path, &n, "/v2/pipeline") || cut_end(path, &n, "/v3/pipeline")) {
        return SQL_PIPELINE;
    }
    return cut_end(path, &n, "/v3/cursor") ? SQL_CURSOR : 0;
}

bool http_path_has_nul(const char *url)
{
    return memmem(url, strcspn(url, "?"), "%00", 3) != NULL;
}

const char *http_path_of_target(const char *target)
{
    const char *path;

    if (strncasecmp(target, "http://", 7) != 0 && strncasecmp(target, "https://", 8) != 0) {
        return target;
    }
    path = strchr(strchr(target, '/') + 2, '/');
    return path != NULL ? path : "/";
}
