/* Which arguments a route takes.
 *
 * Ignoring an argument would send other data, or drop another database, than the caller meant:
 * "/_backup?at=1h", or a "?" in a name that was not encoded. So the routes below refuse what they
 * would not use. Routes that only show the node's status ignore it, because monitors add arguments
 * of their own. /api/kv does its own checks, on values with lengths. */
#include <string.h>

#include "daemon/http/http_routes.h"

#define NAMES_MAX 4

/* The first rule that fits applies. */
static const struct rule
{
    const char *pattern;          /* as in the table of routes */
    const char *method;           /* NULL: any */
    const char *names[NAMES_MAX]; /* with "=": it needs a value */
} rules[] = {
    {"/_db/*/backup", NULL, {"at="}},
    {"/_db/*/pages", NULL, {"at="}},
    {"/_db/*/history", NULL, {"at=", "count="}},
    {"/_db/*/sql", NULL, {"at", "level", "timeout", "stream"}},
    {"/_db/*/v2/pipeline", NULL, {"level", "timeout", "stream"}},
    {"/_db/*/v3/pipeline", NULL, {"level", "timeout", "stream"}},
    {"/_db/*/v3/cursor", NULL, {"level", "timeout", "stream"}},
    {"/_db/*", NULL, {NULL}},
    {"/_db", "DELETE", {"match="}},
    {"/_db", NULL, {"match=", "name=", "after"}},
    {"/_backup", NULL, {"match="}},
    {"/_dropped", NULL, {NULL}},
    {"/_raft/force-resync", NULL, {"target", "from", "db"}},
    {"/_raft/members/", NULL, {"id", "address", "standby", "force"}},
    {"/_raft/transfer", NULL, {"to="}},
    {"/_raft/lame-duck", NULL, {"off", "grace_ms=", "duration_ms="}},
    {"/_raft/require-encryption", NULL, {NULL}},
};

struct check
{
    const struct rule *rule;
    const char *values[NAMES_MAX]; /* seen so far */
    const char *name, *problem;    /* of the last argument */
};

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
        if (earlier != NULL && strcmp(earlier, k->values[i]) != 0) {
            return "it is there twice, with different values: give it once";
        }
        return NULL;
    }
    return "this request has no such argument; flotillad(8) lists those of each route";
}

static enum MHD_Result on_argument(void *cls, enum MHD_ValueKind kind, const char *name,
                                   size_t name_n, const char *value, size_t value_n)
{
    struct check *k = cls;

    (void)kind;
    k->name = name;
    if (strlen(name) != name_n || (value != NULL && strlen(value) != value_n)) {
        k->problem = "it contains %00, which no name or value has: remove that";
    } else if (name_n + value_n > 0 && strcmp(name, "_") != 0) { /* "_" only defeats caches */
        k->problem = take(k, name, value);
    }
    return k->problem == NULL ? MHD_YES : MHD_NO;
}

const char *http_arguments_problem(struct MHD_Connection *c, const char *pattern, const char *method,
                                   const char **name)
{
    for (size_t i = 0; i < sizeof rules / sizeof rules[0]; i++) {
        struct check k = {.rule = &rules[i]};

        if (strcmp(k.rule->pattern, pattern) == 0 &&
            (k.rule->method == NULL || strcmp(k.rule->method, method) == 0)) {
            MHD_get_connection_values_n(c, MHD_GET_ARGUMENT_KIND, on_argument, &k);
            *name = k.name;
            return k.problem;
        }
    }
    return NULL;
}
