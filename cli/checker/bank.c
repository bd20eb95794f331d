/* Accounts whose total never changes.
 *
 * Kind "bank", with "f":
 *
 *   "open"      "total": integer, "negative": may a balance be negative? (false
 *               when left out). Exactly one in a history: what the test set up
 *   "transfer"  "from", "to", "amount": for the reader of a report; not judged
 *   "read"      "balances": {ACCOUNT: integer, …}, all of them in one
 *               transaction
 *
 * A transfer moves money inside one transaction, so whatever the outcomes and
 * the order, each read must add up to the total; a read that does not has seen
 * half a transaction (read skew), or one was applied in part or on top of what
 * another overwrote (lost update). The test is Jepsen's "bank". Local reads are
 * judged alike: an old state has the same total. */
#include <inttypes.h>
#include <limits.h>

#include "lib/base/error.h"
#include "cli/checker/check.h"

static const char *const functions[] = {"open", "transfer", "read", NULL};
enum { OPEN, TRANSFER, READ };

/* The sum, or false if a balance is no integer or the sum is too large. */
static bool sum_balances(json_t *balances, long long *sum, long long *least)
{
    const char *account;
    json_t *b;

    *sum = 0;
    *least = LLONG_MAX;
    json_object_foreach(balances, account, b)
    {
        if (!json_is_integer(b) ||
            __builtin_add_overflow(*sum, json_integer_value(b), sum)) {
            return false;
        }
        *least = json_integer_value(b) < *least ? json_integer_value(b)
                                                : *least;
    }
    return json_is_object(balances);
}

static int check_read(const struct history *h, struct verdict *v,
                      const struct operation *op,
                      const struct operation *open)
{
    long long total =
        json_integer_value(json_object_get(open->fields, "total"));
    long long sum, least;

    if (!sum_balances(json_object_get(op->fields, "balances"), &sum, &least)) {
        return verdict_malformed(v, h, op,
                                 "\"balances\" must be an object of integers");
    }
    if (sum != total) {
        verdict_op(v, h, op, "wrong total",
                   "the balances add up to %lld instead of %lld", sum, total);
    }
    if (least < 0 && !operation_flag(open, "negative")) {
        verdict_op(v, h, op, "negative balance",
                   "a balance is %lld, though no transfer may overdraw", least);
    }
    return FLO_OK;
}

/* Which operation is "open"; every operation must have an "f". */
static int find_open(const struct history *h, struct verdict *v,
                     const struct operation **open, size_t *n_reads)
{
    for (size_t i = 0; i < h->n; i++) {
        const struct operation *op = &h->ops[i];
        int f = operation_is(op, "bank") ? operation_function(op, functions)
                                         : TRANSFER;

        if (f < 0 ||
            (f == OPEN &&
             (*open != NULL ||
              !json_is_integer(json_object_get(op->fields, "total"))))) {
            return verdict_malformed(v, h, op,
                                     "a bank operation is one \"open\" with "
                                     "an integer \"total\", or \"transfer\", "
                                     "or \"read\"");
        }
        *open = f == OPEN ? op : *open;
        *n_reads += f == READ && op->outcome == OUTCOME_OK;
        v->n_judged += operation_is(op, "bank");
    }
    return FLO_OK;
}

int check_bank(const struct history *h, struct verdict *v)
{
    const struct operation *open = NULL;
    size_t n_reads = 0;
    int rc;

    verdict_init(v, "bank");
    rc = find_open(h, v, &open, &n_reads);
    if (rc != FLO_OK) {
        return rc;
    }
    if (open == NULL || n_reads == 0) {
        verdict_undecided(v, "the bank was %s",
                          open == NULL ? "never opened" : "never read");
        return FLO_OK;
    }
    for (size_t i = 0; i < h->n && rc == FLO_OK; i++) {
        const struct operation *op = &h->ops[i];

        if (operation_is(op, "bank") && op->outcome == OUTCOME_OK &&
            operation_function(op, functions) == READ) {
            rc = check_read(h, v, op, open);
        }
    }
    return rc;
}
