/* How many HTTP connections may stay open, and whose. Each is of one of three kinds:
 *
 *   a stranger's   it has shown no right to anything yet. Counted by address
 *   idle           it has, but is not busy. Counted by caller
 *   busy           it has a request for a database under way, which may last. Shared by daemon/base/share.h
 *
 * The first two give way to newcomers, and busy ones cannot take all places. So a new connection is always
 * heard, and health checks, status and orders, which are answered at once, never wait. */
#ifndef FLOTILLA_HTTP_PLACES_H
#define FLOTILLA_HTTP_PLACES_H

#include "daemon/base/share.h"

#define PLACES_FOR_STRANGERS 512
#define PLACES_BUSY 512      /* both fewer if the process has few descriptors */
#define PLACES_FOR_ADMINS 32 /* more that may be busy */
#define PLACES_IDLE 128      /* more for those that are idle, which also get what the busy ones leave */
#define PLACES_MAX (PLACES_FOR_STRANGERS + PLACES_BUSY + PLACES_IDLE)

/* Zeroed, it is not taken. The owner sets seat.data and seat.rank. */
struct place
{
    struct fair_seat seat;    /* first */
    struct fair_seats *among; /* NULL: not taken */
    struct claim claim;
};

/* Zeroed, all are free. */
struct places
{
    struct fair_seats strangers, idle, busy;
};

void place_take(struct places *all, struct place *p, struct source address);
void place_leave(struct place *p);

/* A request has shown who the caller is. True: the connection was a stranger's until now. */
bool place_identify(struct places *all, struct place *p, struct claim claim);

/* That request is for a database. False: its caller or database has its share already. */
bool place_begin(struct places *all, struct place *p, bool is_admin);

/* A request has ended, of whatever kind. */
void place_end(struct places *all, struct place *p);

/* The seat.data of a connection that has to give way; NULL: there is room for all. */
void *places_surplus(const struct places *all);

#endif
