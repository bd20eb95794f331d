/* Exactly once: a counter to which clients add.
 *
 * Kind "counter", with "f":
 *
 *   "add"   "value": integer, may be negative
 *   "read"  "value": what was read; "final": true if it came after all
 *           clients had ended
 *
 * At 0 before the first operation. In the spirit of Jepsen's "counter": at any
 * moment the counter is the sum of the adds that took effect. For a read,
 *
 *   certain    acknowledged, ended before the read began
 *   possible   began before the read ended: acknowledged or unknown
 *
 * and the value lies between the sum of the certain ones plus the possible ones
 * that lower it, and the sum of the certain ones plus those
 * that raise it. An add that was applied
 * twice, or lost, leaves the interval when nothing uncertain can hide it. A
 * local read may miss adds that are certain: all that began are possible.
 * Failed adds never count. Without a final read the verdict is undecided.
 *
 * The interval is tight when all adds are equal; else it contains sums that no
 * set of adds has. Cost: O(n log n). */
#include <inttypes.h>
#include <stdlib.h>

#include "lib/base/error.h"
#include "cli/checker/check.h"
#include "lib/base/mem.h"

static const char *const functions[] = {"add", "read", NULL};
enum { ADD, READ };

/* With at most HISTORY_OPS_MAX operations no sum overflows. */
#define VALUE_MAX (INT64_C(1) << 40)

struct sums
{
    const struct operation **starts; /* adds, by start */
    const struct operation **ends;   /* acknowledged adds, by end */
    int64_t *lowering; /* of the first i of starts: those below 0 */
    int64_t *raising;  /* those above 0 */
    int64_t *certain_lowering, *certain_raising; /* likewise, of ends */
    size_t n_starts, n_ends;
};

static int64_t value_of(const struct operation *op)
{
    return json_integer_value(json_object_get(op->fields, "value"));
}

static int by_end(const void *x, const void *y)
{
    const struct operation *p = *(const struct operation *const *)x;
    const struct operation *q = *(const struct operation *const *)y;

    return (p->end_ns > q->end_ns) - (p->end_ns < q->end_ns);
}

static void sums_init(struct sums *s, const struct history *h)
{
    *s = (struct sums){0};
    s->starts = mem_zero(h->n, sizeof *s->starts);
    s->ends = mem_zero(h->n, sizeof *s->ends);
    s->lowering = mem_zero(h->n + 1, sizeof *s->lowering);
    s->raising = mem_zero(h->n + 1, sizeof *s->raising);
    s->certain_lowering = mem_zero(h->n + 1, sizeof *s->lowering);
    s->certain_raising = mem_zero(h->n + 1, sizeof *s->raising);
    for (size_t i = 0; i < h->n; i++) {
        const struct operation *op = &h->ops[i];

        if (!operation_is(op, "counter") ||
            operation_function(op, functions) != ADD ||
            op->outcome == OUTCOME_FAILED) {
            continue;
        }
        s->starts[s->n_starts++] = op;
        if (op->outcome == OUTCOME_OK) {
            s->ends[s->n_ends++] = op;
        }
    }
    if (s->n_ends > 0) {
        qsort(s->ends, s->n_ends, sizeof(*s->ends), by_end);
    }
}

static void add_up(const struct operation **ops, size_t n, int64_t *lowering,
                   int64_t *raising)
{
    for (size_t i = 0; i < n; i++) {
        int64_t value = value_of(ops[i]);

        lowering[i + 1] = lowering[i] + (value < 0 ? value : 0);
        raising[i + 1] = raising[i] + (value > 0 ? value : 0);
    }
}

static void sums_close(struct sums *s)
{
    free(s->starts);
    free(s->ends);
    free(s->lowering);
    free(s->raising);
    free(s->certain_lowering);
    free(s->certain_raising);
}

static size_t ended_before(const struct sums *s, int64_t at)
{
    size_t low = 0, high = s->n_ends;

    while (low < high) {
        size_t middle = (low + high) / 2;

        if (s->ends[middle]->end_ns < at) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static size_t began_by(const struct sums *s, int64_t at)
{
    size_t low = 0, high = s->n_starts;

    while (low < high) {
        size_t middle = (low + high) / 2;

        if (s->starts[middle]->start_ns <= at) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static void check_read(const struct history *h, struct verdict *v,
                       const struct sums *s, const struct operation *op)
{
    size_t certain = op->local && !op->fresh ? 0 : ended_before(s, op->start_ns);
    size_t began = began_by(s, op->end_ns);
    int64_t lowering = s->lowering[began] + s->certain_raising[certain];
    int64_t raising = s->raising[began] + s->certain_lowering[certain];
    int64_t value = value_of(op);

    if (value >= lowering && value <= raising) {
        return;
    }
    verdict_op(v, h, op, value < lowering ? "too low" : "too high",
               "%s%" PRId64 " was read; with %zu adds certain and %zu begun it "
               "must be from %" PRId64 " to %" PRId64,
               operation_flag(op, "final") ? "in the end " : "", value,
               certain, began, lowering, raising);
}

static int check_fields(const struct history *h, struct verdict *v,
                        bool *final_read)
{
    for (size_t i = 0; i < h->n; i++) {
        const struct operation *op = &h->ops[i];
        json_t *value = json_object_get(op->fields, "value");
        int f;

        if (!operation_is(op, "counter")) {
            continue;
        }
        f = operation_function(op, functions);
        if (f < 0 || ((f == ADD || op->outcome == OUTCOME_OK) &&
                      (!json_is_integer(value) || value_of(op) > VALUE_MAX ||
                       value_of(op) < -VALUE_MAX))) {
            return verdict_malformed(v, h, op,
                                     "a counter operation is \"f\": add or "
                                     "read, with an integer \"value\" of at "
                                     "most 2^40");
        }
        v->n_judged++;
        *final_read |= f == READ && op->outcome == OUTCOME_OK &&
                       operation_flag(op, "final");
    }
    return FLO_OK;
}

int check_counter(const struct history *h, struct verdict *v)
{
    bool final_read = false;
    struct sums s;
    int rc;

    verdict_init(v, "counter");
    rc = check_fields(h, v, &final_read);
    if (rc != FLO_OK) {
        return rc;
    }
    sums_init(&s, h);
    add_up(s.starts, s.n_starts, s.lowering, s.raising);
    add_up(s.ends, s.n_ends, s.certain_lowering, s.certain_raising);
    for (size_t i = 0; i < h->n; i++) {
        const struct operation *op = &h->ops[i];

        if (operation_is(op, "counter") && op->outcome == OUTCOME_OK &&
            operation_function(op, functions) == READ) {
            check_read(h, v, &s, op);
        }
    }
    if (!final_read) {
        verdict_undecided(v, "the counter has no final read");
    }
    sums_close(&s);
    return FLO_OK;
}
