/* Which user of this machine has opened a connection? The kernel knows. */
#ifndef FLOTILLA_OWNER_OF_H
#define FLOTILLA_OWNER_OF_H

#include <sys/socket.h>
#include <sys/types.h>

bool connection_end_is_loopback(const struct sockaddr_storage *end);

/* Do both ends belong to this machine? */
bool connection_is_local(const struct sockaddr_storage *from, const struct sockaddr_storage *to);

/* The user at `from`, of a connection that is local. False: it is not known. May take
 * milliseconds: not on the loop. */
bool connection_owner(const struct sockaddr_storage *from, const struct sockaddr_storage *to,
                      uid_t *owner);

/* The two ways in which it is found: the second where the first is not to be had. */
bool owner_by_netlink(const struct sockaddr_storage *from, const struct sockaddr_storage *to,
                      uid_t *owner);
bool owner_by_table(const struct sockaddr_storage *from, const struct sockaddr_storage *to,
                    uid_t *owner);

#endif
