/* What a node says of its databases. Loop thread only; none is woken for it. */
#ifndef FLOTILLA_DB_STATUS_H
#define FLOTILLA_DB_STATUS_H

#include "daemon/status/status.h"

struct db_row;
struct node;
struct peer;

void db_status_of(const struct node *n, const struct db_row *row, struct db_status *d);

/* On this node. */
bool db_status_is_sick(const struct node *n, const struct db_row *row);

/* Fills t->n_stuck and t->stuck. */
void db_status_find_stuck(const struct node *n, struct troubles *t);

/* Fills s->summary and s->databases: up to CATALOG_LISTED all, else the sick ones and the busiest.
 * That takes no longer with more that are closed. FLO_NOMEM. */
int db_status_summarise(const struct node *n, struct node_status *s);

/* Fills m->databases: what that member has of those in s, and its own sick ones. FLO_NOMEM. */
int db_status_of_peer(const struct node *n, const struct peer *p, const struct node_status *s,
                      struct member_status *m);

#endif
