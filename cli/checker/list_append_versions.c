/* The order of each list's elements, and lists that are wrong in themselves. */
#include "cli/checker/list_append_impl.h"

#include <inttypes.h>
#include <stdlib.h>

#include "lib/base/mem.h"

static int64_t element(const struct list_read *r, size_t i)
{
    return json_integer_value(json_array_get(r->list, i));
}

static void find_longest(struct la *a)
{
    for (size_t i = 0; i < a->n_reads; i++) {
        struct key *k = &a->keys[a->reads[i].key];

        if (k->longest == NONE || a->reads[i].n > a->reads[k->longest].n) {
            k->longest = (uint32_t)i;
        }
    }
}

static int by_value(const void *x, const void *y)
{
    int64_t p = *(const int64_t *)x, q = *(const int64_t *)y;

    return (p > q) - (p < q);
}

static void check_duplicates(struct la *a, const struct list_read *r)
{
    int64_t *values = mem_zero(r->n, sizeof *values);

    for (size_t i = 0; i < r->n; i++) {
        values[i] = element(r, i);
    }
    qsort(values, r->n, sizeof *values, by_value);
    for (size_t i = 1; i < r->n; i++) {
        if (values[i] == values[i - 1]) {
            verdict_op(a->v, a->h, a->txns[r->txn].op, "duplicate",
                       "%" PRId64 " is in the list %s twice", values[i],
                       a->keys[r->key].name);
            break;
        }
    }
    free(values);
}

/* What a list shows by itself. Lists that begin another need not be looked at:
 * they show less. */
static void check_elements(struct la *a, const struct list_read *r)
{
    const char *key = a->keys[r->key].name;
    const struct operation *reader = a->txns[r->txn].op;

    check_duplicates(a, r);
    for (size_t i = 0; i < r->n; i++) {
        uint32_t w = la_find_append(a, r->key, element(r, i));
        const struct operation *writer =
            w == NONE ? NULL : a->txns[a->appends[w].txn].op;

        if (writer == NULL) {
            verdict_op(a->v, a->h, reader, "garbage read",
                       "%" PRId64 " in %s was never appended", element(r, i),
                       key);
        } else if (writer->outcome == OUTCOME_FAILED) {
            char *who = history_describe(a->h, writer);

            verdict_op(a->v, a->h, reader, "G1a",
                       "%" PRId64 " in %s was appended by a transaction that "
                       "failed:\n  %s\nand was read by",
                       element(r, i), key, who);
            free(who);
        }
    }
}

static void make_version_order(struct la *a, struct key *k)
{
    const struct list_read *r;

    if (k->longest == NONE) {
        return;
    }
    r = &a->reads[k->longest];
    check_elements(a, r);
    k->n_versions = r->n;
    k->version = mem_zero(r->n, sizeof *k->version);
    for (uint32_t i = 0; i < r->n; i++) {
        uint32_t w = la_find_append(a, r->key, element(r, i));
        struct append *p = w == NONE ? NULL : &a->appends[w];

        k->version[i] = NONE;
        if (p == NULL || a->txns[p->txn].op->outcome == OUTCOME_FAILED) {
            continue;
        }
        k->version[i] = w;
        p->version = i;
        a->txns[p->txn].committed = true; /* an unknown one is known now */
    }
}

/* The last element must be the last that its transaction appended. */
static void check_intermediate(struct la *a, const struct list_read *r)
{
    uint32_t w =
        r->n == 0 ? NONE : la_find_append(a, r->key, element(r, r->n - 1));
    const struct append *p = w == NONE ? NULL : &a->appends[w];
    char *who;

    if (p == NULL || p->txn == r->txn || p->last) {
        return;
    }
    who = history_describe(a->h, a->txns[p->txn].op);
    verdict_op(a->v, a->h, a->txns[r->txn].op, "G1b",
               "%s is read as it was in the middle of a transaction:\n  %s\nby",
               a->keys[r->key].name, who);
    free(who);
}

static void check_order(struct la *a, struct list_read *r)
{
    const struct list_read *longest = &a->reads[a->keys[r->key].longest];
    char *who;

    r->fits = true;
    for (uint32_t i = 0; i < r->n && r->fits; i++) {
        r->fits = element(r, i) == element(longest, i);
    }
    if (r->fits) {
        return;
    }
    check_elements(a, r);
    who = history_describe(a->h, a->txns[longest->txn].op);
    verdict_op(a->v, a->h, a->txns[r->txn].op, "incompatible order",
               "neither of two lists of %s is a prefix of the other:\n  %s",
               a->keys[r->key].name, who);
    free(who);
}

/* Does the list end with what its own transaction appended to the key since its
 * last read of it, and begin with what that read showed? */
static bool internally_consistent(const struct la *a, const struct list_read *r)
{
    const json_t *txn =
        json_object_get(a->txns[r->txn].op->fields, "txn");
    const json_t *key = json_array_get(json_array_get(txn, r->position), 1);
    uint32_t n = r->n;

    for (uint32_t i = r->position; i-- > 0;) {
        const json_t *mop = json_array_get(txn, i);
        const json_t *value = json_array_get(mop, 2);

        if (!json_equal(json_array_get(mop, 1), key) || json_is_null(value)) {
            continue;
        }
        if (json_is_integer(value)) {
            if (n == 0 || element(r, n - 1) != json_integer_value(value)) {
                return false;
            }
            n--;
            continue;
        }
        if (json_array_size(value) != n) {
            return false;
        }
        while (n > 0 &&
               element(r, n - 1) ==
                   json_integer_value(json_array_get(value, n - 1))) {
            n--;
        }
        return n == 0;
    }
    return true;
}

/* The append that element i of a transaction is, or NULL. */
static const struct append *append_at(struct la *a, uint32_t txn, size_t i)
{
    const json_t *mop = json_array_get(
        json_object_get(a->txns[txn].op->fields, "txn"), i);
    json_t *value = json_array_get(mop, 2);
    uint32_t w;

    if (!json_is_integer(value)) {
        return NULL;
    }
    w = la_find_append(a, la_key_of(a, json_array_get(mop, 1)),
                       json_integer_value(value));
    return &a->appends[w];
}

/* The appends of one transaction to one key stand in the version order as it
 * did them; one that nobody read comes after all that were (see the head). */
static void check_own_order(struct la *a, uint32_t txn)
{
    size_t n = json_array_size(
        json_object_get(a->txns[txn].op->fields, "txn"));
    const struct append **own = mem_zero(n, sizeof(*own));
    size_t n_own = 0;

    for (size_t i = 0; i < n; i++) {
        const struct append *p = append_at(a, txn, i);

        for (size_t k = n_own; p != NULL && k-- > 0;) {
            if (own[k]->key != p->key) {
                continue;
            }
            if (own[k]->version > p->version) {
                verdict_op(a->v, a->h, a->txns[txn].op, "internal",
                           "%s has %" PRId64 " without %" PRId64 " before it, although the "
                           "transaction appended that first",
                           a->keys[p->key].name, p->value, own[k]->value);
            }
            break;
        }
        if (p != NULL) {
            own[n_own++] = p;
        }
    }
    free(own);
}

void la_make_versions(struct la *a)
{
    find_longest(a);
    for (size_t i = 0; i < a->n_keys; i++) {
        make_version_order(a, &a->keys[i]);
    }
    for (size_t i = 0; i < a->n_reads; i++) {
        struct list_read *r = &a->reads[i];

        check_order(a, r);
        check_intermediate(a, r);
        if (!internally_consistent(a, r)) {
            verdict_op(a->v, a->h, a->txns[r->txn].op, "internal",
                       "element %u of the transaction contradicts what it did "
                       "before",
                       r->position);
        }
    }
    for (uint32_t i = 0; i < a->n_txns; i++) {
        if (a->txns[i].committed) {
            check_own_order(a, i);
        }
    }
}
