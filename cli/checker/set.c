/* Nothing lost, nothing invented: a set to which clients add.
 *
 * Kind "set", with "f":
 *
 *   "add"   "value": an integer; added once in a history
 *   "read"  "values": [integer, …]; "final": true if it is one after which all
 *           acknowledged adds must be there (one per node, say)
 *
 * In the spirit of Jepsen's "set-full". For each read and each element:
 *
 *   lost        acknowledged before a final read that does not show it
 *   stale       the same of a read that is not final
 *   unexpected  shown, but no add of it that may have happened began before the
 *               read ended (never tried, failed, or tried later)
 *   duplicate   shown twice
 *
 * Unknown adds may be there or not. Local reads may be stale, unless they are
 * final: a node that has caught up shows all. Without a final read the
 * verdict is undecided. Cost: O(reads × adds), as each read holds all. */
#include <inttypes.h>
#include <stdlib.h>

#include "lib/base/error.h"
#include "cli/checker/check.h"
#include "lib/base/mem.h"

static const char *const functions[] = {"add", "read", NULL};
enum { ADD, READ };

#define SHOWN_MAX 20u /* elements named in one finding */

struct element
{
    int64_t value;
    const struct operation *op;
};

struct set
{
    struct element *elements; /* by value */
    size_t n;
    size_t *shown; /* the number of the last read that showed it */
    size_t n_reads, n_final;
};

static int by_value(const void *x, const void *y)
{
    const struct element *p = x, *q = y;

    return (p->value > q->value) - (p->value < q->value);
}

/* ---- Input -------------------------------------------------------------- */

static bool all_integers(const json_t *values)
{
    for (size_t i = 0; i < json_array_size(values); i++) {
        if (!json_is_integer(json_array_get(values, i))) {
            return false;
        }
    }
    return json_is_array(values);
}

static int take(const struct history *h, struct verdict *v, struct set *s,
                const struct operation *op)
{
    json_t *value = json_object_get(op->fields, "value");
    int f = operation_function(op, functions);

    if (f == ADD && json_is_integer(value)) {
        s->elements[s->n++] = (struct element){json_integer_value(value), op};
        return FLO_OK;
    }
    if (f == READ && op->outcome != OUTCOME_OK) {
        return FLO_OK;
    }
    if (f == READ && all_integers(json_object_get(op->fields, "values"))) {
        s->n_final += operation_flag(op, "final");
        return FLO_OK;
    }
    return verdict_malformed(v, h, op,
                             "a set operation is \"f\": add with an integer "
                             "\"value\", or read with integers in \"values\"");
}

static int take_all(const struct history *h, struct verdict *v, struct set *s)
{
    int rc = FLO_OK;

    for (size_t i = 0; i < h->n && rc == FLO_OK; i++) {
        if (operation_is(&h->ops[i], "set")) {
            v->n_judged++;
            rc = take(h, v, s, &h->ops[i]);
        }
    }
    if (rc == FLO_OK && s->n > 0) {
        qsort(s->elements, s->n, sizeof *s->elements, by_value);
    }
    for (size_t i = 1; rc == FLO_OK && i < s->n; i++) {
        if (s->elements[i].value == s->elements[i - 1].value) {
            rc = verdict_malformed(v, h, s->elements[i].op,
                                   "%" PRId64 " is added twice in the "
                                   "history; values must be unique",
                                   s->elements[i].value);
        }
    }
    return rc;
}

/* ---- One read ----------------------------------------------------------- */

/* Elements of one read that share an anomaly: one finding. */
struct group
{
    const char *anomaly;
    size_t n;
    char *text;
    size_t size;
    FILE *f;
};

static void group_add(struct group *g, int64_t value)
{
    if (g->f == NULL) {
        g->f = must(open_memstream(&g->text, &g->size));
    }
    if (g->n++ < SHOWN_MAX) {
        fprintf(g->f, " %" PRId64, value);
    }
}

static void group_report(const struct history *h, struct verdict *v,
                         const struct operation *read, struct group *g)
{
    if (g->f == NULL) {
        return;
    }
    fclose(g->f);
    verdict_op(v, h, read, g->anomaly, "%s:%s%s (%zu in all), in the read",
               g->anomaly, g->text, g->n > SHOWN_MAX ? " ..." : "", g->n);
    free(g->text);
}

/* The index of an element that may be in the set by then, or SIZE_MAX. */
static size_t find(const struct set *s, int64_t value, int64_t by)
{
    struct element wanted = {.value = value};
    const struct element *e =
        s->n == 0 ? NULL
                  : bsearch(&wanted, s->elements, s->n, sizeof wanted,
                            by_value);

    return e == NULL || e->op->outcome == OUTCOME_FAILED ||
                   e->op->start_ns > by
               ? SIZE_MAX
               : (size_t)(e - s->elements);
}

static void check_read(const struct history *h, struct verdict *v,
                       struct set *s, const struct operation *read)
{
    const json_t *values = json_object_get(read->fields, "values");
    bool final = operation_flag(read, "final");
    struct group missing = {.anomaly = final ? "lost" : "stale"};
    struct group unexpected = {.anomaly = "unexpected"};
    struct group duplicate = {.anomaly = "duplicate"};

    s->n_reads++;
    for (size_t i = 0; i < json_array_size(values); i++) {
        int64_t value = json_integer_value(json_array_get(values, i));
        size_t e = find(s, value, read->end_ns);

        if (e == SIZE_MAX) {
            group_add(&unexpected, value);
        } else if (s->shown[e] == s->n_reads) {
            group_add(&duplicate, value);
        } else {
            s->shown[e] = s->n_reads;
        }
    }
    for (size_t i = 0; i < s->n && (final || !read->local || read->fresh); i++) {
        if (s->shown[i] != s->n_reads &&
            s->elements[i].op->end_ns < read->start_ns &&
            s->elements[i].op->outcome == OUTCOME_OK) {
            group_add(&missing, s->elements[i].value);
        }
    }
    group_report(h, v, read, &missing);
    group_report(h, v, read, &unexpected);
    group_report(h, v, read, &duplicate);
}

int check_set(const struct history *h, struct verdict *v)
{
    struct set s = {0};
    int rc;

    verdict_init(v, "set");
    s.elements = mem_zero(h->n, sizeof *s.elements);
    rc = take_all(h, v, &s);
    s.shown = mem_zero(s.n, sizeof *s.shown);
    for (size_t i = 0; i < h->n && rc == FLO_OK; i++) {
        const struct operation *op = &h->ops[i];

        if (operation_is(op, "set") && op->outcome == OUTCOME_OK &&
            operation_function(op, functions) == READ) {
            check_read(h, v, &s, op);
        }
    }
    if (rc == FLO_OK && s.n_final == 0) {
        verdict_undecided(v, "the set has no final read");
    }
    free(s.elements);
    free(s.shown);
    return rc;
}
