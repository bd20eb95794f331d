/* What the parts of the list-append checker share; its head is in list_append.c.
 *
 *   list_append.c            the operations, and what happens with them
 *   list_append_versions.c   the order of each list's elements
 *   list_append_depend.c     who must come before whom
 *   list_append_cycles.c     who would have to come before himself */
#ifndef FLOTILLA_LIST_APPEND_IMPL_H
#define FLOTILLA_LIST_APPEND_IMPL_H

#include "cli/checker/check.h"
#include "cli/checker/graph.h"

#define NONE UINT32_MAX

enum {
    WW = 1,
    WR = 2,
    RW = 4,
    PROCESS = 8,
    REALTIME = 16
};

struct append
{
    uint32_t key, txn;
    int64_t value;
    uint32_t position; /* of the transaction's operations */
    uint32_t version;  /* index in the version order; NONE: never read */
    bool last;         /* of the transaction's appends to the key */
};

struct list_read
{
    uint32_t key, txn;
    uint32_t position;
    const json_t *list;
    uint32_t n;
    bool fits; /* begins the version order */
};

struct key
{
    char *name;           /* as JSON; owned */
    uint32_t longest;     /* a read; NONE: nobody read the key */
    uint32_t *version;    /* appends, in order; NONE: not one that counts */
    uint32_t n_versions;
    size_t first, end;    /* its appends */
};

struct txn
{
    const struct operation *op;
    bool committed;
    bool local, appends;
    size_t first_read, n_reads;
};

struct la
{
    const struct history *h;
    struct verdict *v;
    json_t *key_map; /* name -> index; JSON objects are hash tables */
    struct key *keys;
    struct txn *txns;
    struct append *appends; /* by key and value, once all are known */
    struct list_read *reads; /* by transaction */
    size_t n_keys, cap_keys, n_txns, cap_txns, n_appends, cap_appends, n_reads,
        cap_reads;
    struct graph g; /* vertices: transactions, then a gap per key */
};

/* The key's index; a new one gets the next. */
uint32_t la_key_of(struct la *a, json_t *key);

/* The append of that value to the key, an index; NONE: there is none. */
uint32_t la_find_append(const struct la *a, uint32_t key, int64_t value);

/* The longest list of each key is its version order; and what lists show by
 * themselves. */
void la_make_versions(struct la *a);

void la_make_graph(struct la *a);
void la_find_cycles(struct la *a);

#endif
