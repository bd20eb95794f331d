/* Strict serializability of transactions that append to lists and read them.
 *
 * Kind "list-append":
 *
 *   "txn": [["append", KEY, VALUE], ["r", KEY, [VALUE, …]], …]
 *
 * in the order in which the transaction did it, at most 1000. Keys are strings
 * or integers, values integers; a value is appended to a key once in a history.
 * A read whose result is not known (null) is ignored, and so are all reads of a
 * transaction that is not "ok". "local" is for transactions that only read.
 *
 * Method: K. Kingsbury and P. Alvaro, "Elle: Inferring Isolation Anomalies from
 * Experimental Observations", PVLDB 14(3), 2020; the names of the anomalies are
 * Adya's ("Weak Consistency", 1999) as used there. A list that was read tells
 * which appends came before it and in which order, so the longest list read of
 * a key is its version order, and dependencies follow from it:
 *
 *   ww  A appended the element before B's
 *   wr  the list that B read ends with A's element
 *   rw  the list that A read ends right before B's element
 *   process   A, then B, by one process on one node
 *   realtime  A had ended before B began; only the edges that do not follow
 *             from others: from those that ended last, as in section 5.1
 *
 * A history is strictly serializable only if no transaction depends on itself.
 * Named by the weakest kinds of edges that close the cycle: G0 (ww), G1c (with
 * wr), G-single (one rw), G2 (more), and these with "-process" or "-realtime".
 * "lost update" is a G-single or G2 of two that changed one key.
 *
 * Beyond cycles, a list can be wrong in itself: "garbage read" (an element that
 * nobody appended), "G1a" (one of a failed transaction), "G1b" (it ends in the
 * middle of another's appends), "duplicate", "incompatible order" (two lists of
 * one key of which neither begins the other), "internal" (a transaction does
 * not see what it itself did or saw, or its appends are not in its order).
 *
 * One inference goes beyond the paper: an append of a committed transaction
 * that no read shows comes after all that were read, so whoever read the
 * longest list precedes it. That is what finds an acknowledged append that was
 * lost. With it, a history without findings has a serial order for certain:
 * any topological order of the graph is one. To keep the edges few, a vertex
 * per key stands between the last element read and those never read (the gap).
 *
 * Unknown outcomes: a transaction took effect if and only if one of its
 * appends was read; one that was not read constrains nothing. It has no end,
 * so nothing comes after it in real time.
 *
 * Nothing is inferred from txids. Cost: O(n log n) and the length of all lists;
 * the search for short cycles is bounded, which only makes them longer. */
#include "cli/checker/list_append_impl.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/mem.h"
#include "lib/base/error.h"

#define MOPS_MAX 1000u

/* ---- Input -------------------------------------------------------------- */

uint32_t la_key_of(struct la *a, json_t *j)
{
    char *name = must(json_dumps(j, JSON_ENCODE_ANY | JSON_COMPACT));
    json_t *known = json_object_get(a->key_map, name);
    uint32_t i = (uint32_t)a->n_keys;

    if (known != NULL) {
        free(name);
        return (uint32_t)json_integer_value(known);
    }
    json_object_set_new(a->key_map, name, must(json_integer(i)));
    a->keys = mem_grow(a->keys, a->n_keys, &a->cap_keys, sizeof *a->keys);
    a->keys[a->n_keys++] = (struct key){.name = name, .longest = NONE};
    return i;
}

static void add_append(struct la *a, uint32_t key, json_int_t value,
                       uint32_t position)
{
    uint32_t txn = (uint32_t)a->n_txns - 1;

    for (size_t i = a->n_appends; i > 0 && a->appends[i - 1].txn == txn; i--) {
        if (a->appends[i - 1].key == key) {
            a->appends[i - 1].last = false;
        }
    }
    a->appends = mem_grow(a->appends, a->n_appends, &a->cap_appends,
                          sizeof *a->appends);
    a->appends[a->n_appends++] = (struct append){.key = key,
                                                 .txn = txn,
                                                 .value = value,
                                                 .position = position,
                                                 .version = NONE,
                                                 .last = true};
}

static bool add_read(struct la *a, uint32_t key, const json_t *list,
                     uint32_t position)
{
    struct txn *t = &a->txns[a->n_txns - 1];

    if (t->op->outcome != OUTCOME_OK || json_is_null(list)) {
        return true;
    }
    if (!json_is_array(list)) {
        return false;
    }
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (!json_is_integer(json_array_get(list, i))) {
            return false;
        }
    }
    a->reads = mem_grow(a->reads, a->n_reads, &a->cap_reads,
                        sizeof *a->reads);
    a->reads[a->n_reads++] = (struct list_read){.key = key,
                                                .txn = (uint32_t)a->n_txns - 1,
                                                .position = position,
                                                .list = list,
                                                .n = (uint32_t)
                                                    json_array_size(list)};
    t->n_reads++;
    return true;
}

/* ["append", key, value] or ["r", key, list] */
static bool add_mop(struct la *a, const json_t *mop, uint32_t position)
{
    const char *f = json_string_value(json_array_get(mop, 0));
    json_t *key = json_array_get(mop, 1), *value = json_array_get(mop, 2);

    if (f == NULL || json_array_size(mop) != 3 ||
        !(json_is_string(key) || json_is_integer(key))) {
        return false;
    }
    if (strcmp(f, "append") == 0 && json_is_integer(value)) {
        add_append(a, la_key_of(a, key), json_integer_value(value), position);
        return true;
    }
    return strcmp(f, "r") == 0 &&
           add_read(a, la_key_of(a, key), value, position);
}

static int add_txn(struct la *a, const struct operation *op)
{
    const json_t *txn = json_object_get(op->fields, "txn");
    size_t n_appends = a->n_appends;

    if (!json_is_array(txn) || json_array_size(txn) > MOPS_MAX) {
        return verdict_malformed(a->v, a->h, op,
                                 "txn must be an array of at most %u",
                                 MOPS_MAX);
    }
    a->txns = mem_grow(a->txns, a->n_txns, &a->cap_txns, sizeof *a->txns);
    a->txns[a->n_txns++] = (struct txn){.op = op,
                                        .committed =
                                            op->outcome == OUTCOME_OK,
                                        .first_read = a->n_reads};
    for (size_t i = 0; i < json_array_size(txn); i++) {
        if (!add_mop(a, json_array_get(txn, i), (uint32_t)i)) {
            return verdict_malformed(
                a->v, a->h, op,
                "element %zu of txn is neither [\"append\", key, integer] "
                "nor [\"r\", key, [integer, ...] or null]",
                i);
        }
    }
    a->txns[a->n_txns - 1].appends = a->n_appends != n_appends;
    a->txns[a->n_txns - 1].local = op->local && a->n_appends == n_appends;
    return FLO_OK;
}

static int by_key_value(const void *x, const void *y)
{
    const struct append *p = x, *q = y;

    if (p->key != q->key) {
        return p->key < q->key ? -1 : 1;
    }
    return (p->value > q->value) - (p->value < q->value);
}

static int sort_appends(struct la *a)
{
    if (a->n_appends > 0) {
        qsort(a->appends, a->n_appends, sizeof *a->appends, by_key_value);
    }
    for (size_t i = 0; i < a->n_appends; i++) {
        struct key *k = &a->keys[a->appends[i].key];

        if (i > 0 && by_key_value(&a->appends[i - 1], &a->appends[i]) == 0) {
            return verdict_malformed(a->v, a->h,
                                     a->txns[a->appends[i].txn].op,
                                     "%" PRId64 " is appended to %s twice in "
                                     "the history; values must be unique",
                                     a->appends[i].value, k->name);
        }
        k->first = k->end == 0 ? i : k->first;
        k->end = i + 1;
    }
    return FLO_OK;
}

uint32_t la_find_append(const struct la *a, uint32_t key, int64_t value)
{
    struct append wanted = {.key = key, .value = value};
    const struct append *p =
        a->n_appends == 0 ? NULL
                          : bsearch(&wanted, a->appends, a->n_appends,
                                    sizeof wanted, by_key_value);

    return p == NULL ? NONE : (uint32_t)(p - a->appends);
}

/* ---- The whole ---------------------------------------------------------- */

static int read_txns(struct la *a)
{
    for (size_t i = 0; i < a->h->n; i++) {
        const struct operation *op = &a->h->ops[i];
        int rc = operation_is(op, "list-append") ? add_txn(a, op) : FLO_OK;

        if (rc != FLO_OK) {
            return rc;
        }
    }
    a->v->n_judged = a->n_txns;
    return sort_appends(a);
}

static void close_all(struct la *a)
{
    for (size_t i = 0; i < a->n_keys; i++) {
        free(a->keys[i].name);
        free(a->keys[i].version);
    }
    json_decref(a->key_map);
    graph_close(&a->g);
    free(a->keys);
    free(a->txns);
    free(a->appends);
    free(a->reads);
}

int check_list_append(const struct history *h, struct verdict *v)
{
    struct la a = {.h = h, .v = v};
    int rc;

    verdict_init(v, "list-append");
    a.key_map = must(json_object());
    rc = read_txns(&a);
    if (rc == FLO_OK && a.n_reads == 0) {
        verdict_undecided(v, "no list-append transaction has read anything");
    } else if (rc == FLO_OK) {
        la_make_versions(&a);
        la_make_graph(&a);
        la_find_cycles(&a);
    }
    close_all(&a);
    return rc;
}
