/* Which arguments a route takes.
 *
 * Ignoring an argument would send other data, or drop another database, than the caller meant:
 * "/_backup?at=1h", or a "?" in a name that was not encoded. So the routes below refuse an argument
 * that chooses data if they would not use it. PUT, DELETE, SQL and changes refuse all unknown ones. Elsewhere
 * callers may add their own, to defeat a cache for example. /api/kv does its own checks. */
#include <stdlib.h>
#include <string.h>

#include "daemon/http/http_routes.h"

#define NAMES_MAX 5

/* The first rule that fits applies. */
static const struct rule
{
    const char *pattern;          /* as in the table of routes */
    const char *method;           /* NULL: any */
    const char *names[NAMES_MAX]; /* with "=": it needs a value; with "=*": it may have several */
} rules[] = {
    {"/_db/*/backup", NULL, {"at=", "level="}},
    {"/_db/*/pages", NULL, {"at="}},
    {"/_db/*/history", NULL, {"at=", "count=", "level="}},
    {"/_db/*/changes", NULL, {"from=", "to=", "table=*", "snapshot", "summary"}},
    {"/_db/*/follow", NULL, {NULL}},
    {"/_db/*/top", NULL, {NULL}},
    {"/top", NULL, {NULL}},
    {"/_db/*/sql", NULL, {"at", "level", "timeout", "stream"}},
    {"/_db/*/v2/pipeline", NULL, {"level", "timeout", "stream"}},
    {"/_db/*/v3/pipeline", NULL, {"level", "timeout", "stream"}},
    {"/_db/*/v3/cursor", NULL, {"level", "timeout", "stream"}},
    {"/_db/*", NULL, {NULL}},
    {"/_db", "DELETE", {"match="}},
    {"/_db", NULL, {"match=", "name=", "after", "level="}},
    {"/databases", NULL, {"search", "sort", "after"}},
    {"/_backup", NULL, {"match="}},
    {"/_dropped", NULL, {NULL}},
    {"/_raft/force-resync", NULL, {"target", "from", "db"}},
    {"/_raft/members/", NULL, {"id", "address", "standby", "force"}},
    {"/_raft/join", NULL, {"address=", "identity=", "joined", "replace=", "standby"}},
    {"/_raft/transfer", NULL, {"to="}},
    {"/_raft/lame-duck", NULL, {"off", "grace_ms=", "duration_ms="}},
    {"/_raft/programs/move", NULL, {"name=", "to="}},
    {"/_raft/programs/stop", NULL, {"name="}},
    {"/_raft/programs/start", NULL, {"name="}},
    {"/_raft/programs/forget", NULL, {"name="}},
    {"/_raft/config", "POST", {"name=", "value=", "unset", "check"}},
    {"/_raft/rotation", "POST", {"step=", "to="}},
    {"/_raft/token", NULL, {"name=", "hash=", "secret=", "last_day=", "machines="}},
    {"/_raft/revoke", NULL, {"name"}},
    {"/_raft/purge", NULL, {"db=", "txid=", "after="}},
    {"/_raft/require-encryption", NULL, {NULL}},
    {"/readyz?program", NULL, {"program="}}, /* without it, /readyz takes any argument */
};

struct check
{
    const struct rule *rule;
    bool is_strict;
    const char *values[NAMES_MAX]; /* seen so far */
    const char *name, *problem;    /* of the last argument */
};

static bool chooses_data(const char *name)
{
    static const char *const names[] = {"at", "txid", "match", "name", "db", "database", "id", "node"};

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (strcmp(name, names[i]) == 0) {
            return true;
        }
    }
    return false;
}

static const char *take(struct check *k, const char *name, const char *value)
{
    for (unsigned i = 0; i < NAMES_MAX && k->rule->names[i] != NULL; i++) {
        const char *known = k->rule->names[i], *earlier = k->values[i];
        size_t n = strcspn(known, "=");

        if (strlen(name) != n || memcmp(name, known, n) != 0) {
            continue;
        }
        if (value == NULL && known[n] == '=') {
            return "it has no value: give one, or leave the argument out";
        }
        k->values[i] = value != NULL ? value : "";
        if (earlier != NULL && strchr(known, '*') == NULL && strcmp(earlier, k->values[i]) != 0) {
            return "it is given twice, with different values: give it once";
        }
        return strcmp(name, "level") != 0 || read_level_parse(k->values[i], &(enum read_level){}) ? NULL
                                                                                                  : HTTP_TEXT_LEVELS;
    }
    if (!k->is_strict && !chooses_data(name)) {
        return NULL;
    }
    return "this request has no such argument; flotillad(8) lists each route's arguments";
}

static enum MHD_Result on_argument(void *cls, enum MHD_ValueKind kind, const char *name,
                                   size_t name_n, const char *value, size_t value_n)
{
    struct check *k = cls;

    (void)kind;
    k->name = name;
    if (strlen(name) != name_n || (value != NULL && strlen(value) != value_n)) {
        k->problem = "it must not contain %00";
    } else if (name_n + value_n > 0) {
        k->problem = take(k, name, value);
    }
    return k->problem == NULL ? MHD_YES : MHD_NO;
}

const char *http_arguments_problem(struct MHD_Connection *c, const char *pattern, const char *method,
                                   const char **name)
{
    bool is_strict = strcmp(method, "PUT") == 0 || strcmp(method, "DELETE") == 0 || http_path_op(pattern) != 0 ||
                     strcmp(pattern, "/_db/*/changes") == 0;

    for (size_t i = 0; i < sizeof rules / sizeof rules[0]; i++) {
        struct check k = {.rule = &rules[i], .is_strict = is_strict};

        if (strcmp(k.rule->pattern, pattern) == 0 &&
            (k.rule->method == NULL || strcmp(k.rule->method, method) == 0)) {
            MHD_get_connection_values_n(c, MHD_GET_ARGUMENT_KIND, on_argument, &k);
            *name = k.name;
            return k.problem;
        }
    }
    return NULL;
}

uint32_t http_node_number(const char *v)
{
    char *end;
    unsigned long n;

    if (v == NULL || v[0] < '0' || v[0] > '9' || strlen(v) > 5) {
        return 0;
    }
    n = strtoul(v, &end, 10);
    return *end == '\0' && n <= 65535 ? (uint32_t)n : 0;
}

bool http_is_on(struct MHD_Connection *c, const char *name)
{
    static const char *const noes[] = {"0", "false", "no", "off"};
    const char *value = NULL;
    bool is_on = MHD_lookup_connection_value_n(c, MHD_GET_ARGUMENT_KIND, name, strlen(name), &value, NULL) == MHD_YES;

    for (size_t i = 0; value != NULL && i < sizeof noes / sizeof *noes; i++) {
        is_on = is_on && strcasecmp(value, noes[i]) != 0;
    }
    return is_on;
}
