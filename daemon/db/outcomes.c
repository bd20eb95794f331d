/* See outcomes.h. */
#include "daemon/db/outcomes.h"

#include <stdlib.h>

#define FIRST_SIZE 4

static void put(struct outcomes *o, struct outcome new)
{
    struct outcome *place = &o->of[new.txid % o->size];

    if (new.txid >= place->txid) {
        *place = new;
    }
}

static void resize(struct outcomes *o, uint32_t size)
{
    struct outcomes new = {.of = calloc(size, sizeof *o->of), .size = size};

    if (new.of == NULL) {
        return;
    }
    for (uint32_t i = 0; i < o->size; i++) {
        put(&new, o->of[i]);
    }
    free(o->of);
    *o = new;
}

void outcomes_note(struct outcomes *o, uint64_t txid, uint64_t commit_id)
{
    uint64_t there = o->size > 0 ? o->of[txid % o->size].txid : 0;

    if (txid == 0) {
        return;
    }
    if (o->size == 0 || (there != 0 && there != txid && o->size < DB_OUTCOMES)) {
        resize(o, o->size > 0 ? 2 * o->size : FIRST_SIZE);
    }
    if (o->size > 0) {
        put(o, (struct outcome){txid, commit_id});
    }
}

const struct outcome *outcomes_find(const struct outcomes *o, uint64_t txid)
{
    const struct outcome *found = o->size > 0 ? &o->of[txid % o->size] : NULL;

    return txid != 0 && found != NULL && found->txid == txid ? found : NULL;
}

void outcomes_shrink(struct outcomes *o, uint32_t n)
{
    if (o->size > n) {
        resize(o, n);
    }
}

void outcomes_close(struct outcomes *o)
{
    free(o->of);
    *o = (struct outcomes){0};
}
