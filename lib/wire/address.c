/* Addresses as people write them; see address.h. */
#include "lib/wire/address.h"

#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "lib/base/error.h"

/* No host's name has them, and files and logs keep addresses in words. */
static bool has_blanks(const char *text)
{
    while ((unsigned char)*text > ' ' && *text != 0x7f) {
        text++;
    }
    return *text != '\0';
}

/* Digits only; 0: no port. */
static unsigned parse_port(const char *text)
{
    unsigned n = 0;

    for (; *text >= '0' && *text <= '9' && n <= 65535; text++) {
        n = n * 10 + (unsigned)(*text - '0');
    }
    return *text == '\0' && n <= 65535 ? n : 0;
}

int address_split(const char *address, char *host, char *port)
{
    const char *colon = strrchr(address, ':');
    const char *start = address;
    const char *end = colon;

    if (colon == NULL || colon - address > ADDRESS_MAX ||
        parse_port(colon + 1) == 0 || has_blanks(address)) {
        return FLO_INVALID;
    }
    if (address[0] == '[') {
        if (colon[-1] != ']') {
            return FLO_INVALID;
        }
        start++;
        end--;
        if (memchr(start, ']', (size_t)(end - start)) != NULL) {
            return FLO_INVALID;
        }
    } else if (strpbrk(start, ":[]") != colon) {
        return FLO_INVALID; /* IPv6 needs its brackets */
    }
    if (end <= start) {
        return FLO_INVALID;
    }
    memcpy(host, start, (size_t)(end - start));
    host[end - start] = '\0';
    snprintf(port, ADDRESS_MAX + 1, "%u", parse_port(colon + 1));
    return FLO_OK;
}

bool address_is_loopback(const char *address)
{
    const char *const names[] = {"localhost", "[::1]"};
    const char *end = address + strspn(address, "0123456789.");

    if (strncmp(address, "127.", 4) == 0 && strchr(":/", *end) != NULL) { /* or the end */
        return true; /* no name, as 127.example.com */
    }
    for (unsigned i = 0; i < 2; i++) {
        size_t n = strlen(names[i]);

        if (strncasecmp(address, names[i], n) == 0 && strchr(":/", address[n]) != NULL) {
            return true;
        }
    }
    return false;
}

bool address_hides(const char *host, const struct addrinfo *at, char why[ADDRESS_WHY_BYTES])
{
    char number[NI_MAXHOST];

    why[0] = '\0';
    return !address_is_loopback(host) && strchr(host, ':') == nullptr &&
           getnameinfo(at->ai_addr, at->ai_addrlen, number, sizeof number, nullptr, 0, NI_NUMERICHOST) == 0 &&
           (address_is_loopback(number) || strcmp(number, "::1") == 0) &&
           snprintf(why, ADDRESS_WHY_BYTES, "on this machine %.255s means %.46s, which others cannot reach", host, number) > 0;
}
