/* What a stranger writes into two headers of HTTP (daemon/http/access.c). The first byte says
 * which: 0 Authorization, 1 Host.
 *
 *  - a token is good only if it is, byte for byte, what token_make() makes
 *  - a name is taken whole or not at all, never cut to what might be one of the node's */
#include <sodium.h>
#include <string.h>

#include "core/error.h"
#include "daemon/http/access.h"
#include "tests/fuzz/fuzz.h"

#define INPUT_MAX 1000

static void check_token(const char *header)
{
    static const struct secrets s = {.n = 1, .bytes = {{7}}};
    char token[TOKEN_BYTES], made[TOKEN_BYTES];
    struct token t;

    if (access_token(header, token) && token_check(&s, token, 0, &t) == FLO_OK) {
        REQUIRE(token_make(&s, &t, made) == FLO_OK);
        REQUIRE(strcmp(token, made) == 0);
    }
}

static void check_host(const char *header)
{
    char host[256];
    size_t n = strlen(header);

    access_host(header, host, sizeof host);
    REQUIRE(strlen(host) < sizeof host);
    if (strpbrk(header, ":[") == NULL && host[0] != '\0') {
        REQUIRE(strlen(host) == n - (header[n - 1] == '.'));
        REQUIRE(strncmp(host, header, strlen(host)) == 0);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    char text[INPUT_MAX + 1];

    if (n < 1 || n > INPUT_MAX || sodium_init() < 0) {
        return 0;
    }
    memcpy(text, data + 1, n - 1);
    text[n - 1] = '\0';
    (data[0] == 0 ? check_token : check_host)(text);
    return 0;
}
