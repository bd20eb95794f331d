/* Where a node is reached: "host:port" or "[v6]:port". */
#ifndef FLOTILLA_ADDRESS_H
#define FLOTILLA_ADDRESS_H

#define ADDRESS_MAX 255

/* Split it; host and port (in decimal, 1 to 65535, without leading zeros) get
 * ADDRESS_MAX + 1 bytes each. FLO_INVALID. */
int address_split(const char *address, char *host, char *port);

/* Does it lead to this machine only? What follows the host, a port and a path, does not
 * matter. */
bool address_is_loopback(const char *address);

struct addrinfo;

/* Is `at` a loopback address of a host that is not written as one? Debian gives a machine's own name
 * 127.0.1.1. why says so, or is "". */
#define ADDRESS_WHY_BYTES 400
bool address_hides(const char *host, const struct addrinfo *at, char why[ADDRESS_WHY_BYTES]);

#endif
