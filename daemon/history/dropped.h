/* Listing the dropped databases in this node's history: the tracks whose names the catalog lacks.
 *
 * The catalog is the loop's and the disk is the moments thread's, so the two take turns. Each turn
 * is short, and memory is constant, however many tracks there are. Loop thread only. */
#ifndef FLOTILLA_DROPPED_H
#define FLOTILLA_DROPPED_H

#include "lib/history/rewind.h"

#define DROPPED_MAX 100

struct dropped_search;
struct node;

struct dropped
{
    char db[DB_NAME_MAX + 1];
    int64_t written_us;  /* when its track was last written */
    struct stretch last; /* its dropped_us is 0 if this node has missed the drop */
};

struct dropped_list
{
    struct dropped of[DROPPED_MAX]; /* the most recently written first */
    unsigned n;
    bool has_more;
    int rc;
    char why[MOMENT_WHY_BYTES];
};

/* done(data) is called from the loop, later. NULL: the node stops, or has no memory. */
struct dropped_search *dropped_begin(struct node *n, void (*done)(void *data), void *data);

/* NULL until done is called. */
const struct dropped_list *dropped_result(const struct dropped_search *s);

/* The caller is done with it, or does not wait any more. */
void dropped_end(struct dropped_search *s);

#endif
