/* See name_list.h. An array: with 100,000 items, making a place in it takes some 20 µs. */
#include "lib/base/name_list.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

static const char *name_of(const void *item)
{
    return *(const char *const *)item;
}

size_t name_list_seek(const struct name_list *l, const char *name)
{
    size_t low = 0, high = l->n;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (strcmp(name_of(l->items[middle]), name) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

void *name_list_find(const struct name_list *l, const char *name)
{
    size_t at = name_list_seek(l, name);

    return at < l->n && strcmp(name_of(l->items[at]), name) == 0 ? l->items[at] : NULL;
}

bool name_list_add(struct name_list *l, void *item)
{
    size_t at = name_list_seek(l, name_of(item));

    assert(at == l->n || strcmp(name_of(l->items[at]), name_of(item)) != 0);
    if (l->n == l->room) {
        size_t room = 2 * l->room + 16;
        void **items = realloc(l->items, room * sizeof *items);

        if (items == NULL) {
            return false;
        }
        l->items = items;
        l->room = room;
    }
    memmove(l->items + at + 1, l->items + at, (l->n++ - at) * sizeof *l->items);
    l->items[at] = item;
    return true;
}

void name_list_remove(struct name_list *l, const void *item)
{
    size_t at = name_list_seek(l, name_of(item));

    assert(at < l->n && l->items[at] == item);
    memmove(l->items + at, l->items + at + 1, (--l->n - at) * sizeof *l->items);
    if (l->n == 0) {
        name_list_free(l);
    }
}

void name_list_free(struct name_list *l)
{
    for (size_t i = 0; i < l->n; i++) {
        free(l->items[i]);
    }
    free(l->items);
    *l = (struct name_list){0};
}
