/* Things with names, in the order of strcmp: found in logarithmic time, and listed from any name
 * on. Each item is a struct that begins with its name, a `const char *`. The list owns none of
 * them. Zeroed, it is empty. */
#ifndef FLOTILLA_NAME_LIST_H
#define FLOTILLA_NAME_LIST_H

#include <stddef.h>

struct name_list
{
    void **items; /* the array is owned */
    size_t n, room;
};

/* The place of the first item whose name is not before this one; l->n if there is none. */
size_t name_list_seek(const struct name_list *l, const char *name);

/* The item, or NULL. */
void *name_list_find(const struct name_list *l, const char *name);

/* No item has its name yet. False: out of memory. */
bool name_list_add(struct name_list *l, void *item);

/* It is in the list. */
void name_list_remove(struct name_list *l, const void *item);

/* For items that are one block of memory each: frees them, and empties the list. */
void name_list_free(struct name_list *l);

#endif
