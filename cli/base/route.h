/* Which of its addresses this machine would use to reach another. */
#ifndef FLOTILLA_CLI_ROUTE_H
#define FLOTILLA_CLI_ROUTE_H

#include "lib/wire/address.h"

/* Both ends as numbers, without ports. */
struct route
{
    char from[ADDRESS_MAX + 1], to[ADDRESS_MAX + 1];
};

/* address: HOST:PORT. Nothing is sent there. False: the name is unknown, or there is no route. */
bool route_find(struct route *r, const char *address);

/* Is it an address of this machine? Only a guess: a name may resolve differently the next time. */
bool route_stays_here(const char *address);

#endif
