/* What a stranger writes into two headers of HTTP (daemon/http/access.c). The first byte says
 * which: 0 Authorization, 1 Host. Or 2, a pattern for a token; 3, a member's list of revoked names;
 * 4, the bytes of an invitation; 5, the registry's text.
 *
 *  - a token is good only if it is, byte for byte, what token_make() makes
 *  - a name is taken whole or not at all, never cut to what might be one of the node's */
#include <sodium.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/http/access.h"
#include "daemon/members/tokens.h"
#include "tests/fuzz/fuzz.h"
#include "lib/trust/denylist.h"
#include "lib/trust/invitation.h"
#include "lib/trust/pepper.h"

#define INPUT_MAX 1000

static void check_token(const char *header)
{
    static const struct secrets s = {.n = 1, .bytes = {{7}}};
    char token[TOKEN_BYTES], made[TOKEN_BYTES], user[SIGNATURE_BYTES], signer[NODE_KEY_BYTES];
    struct token t;
    bool is_shown = access_token(header, token, user);

    REQUIRE(!signature_check(user, "any", "", signer) && !signature_check(header, "any", "", signer));
    if (is_shown && token_check(&s, token, 0, &t) == FLO_OK) {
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

/* One pattern stays one, and survives in a token. */
static void check_scope(const char *typed)
{
    static const struct secrets s = {.n = 1, .bytes = {{7}}};
    struct token t = {.role = ROLE_READ, .name = "a"}, read;
    struct scope_pattern p;
    char made[TOKEN_BYTES];
    const char *at = typed;

    (void)scope_next(&at, &p);
    if (scope_add(&t.scope, typed) == NULL) {
        at = t.scope.text;
        REQUIRE(scope_next(&at, &p) && *at == '\0');
        REQUIRE(token_make(&s, &t, made) == FLO_OK && token_check(&s, made, 0, &read) == FLO_OK);
        REQUIRE(strcmp(t.scope.text, read.scope.text) == 0);
    }
}

/* Whatever is merged, the list stays valid and keeps its names. */
static void check_denylist(const char *text, size_t n)
{
    static const struct secrets s = {.n = 1, .bytes = {{7}}};
    struct denylist d = {0}, copy = {0};

    REQUIRE(denylist_add(&d, &s, "lost") == FLO_OK);
    (void)denylist_merge(&d, &s, text, n);
    REQUIRE(denylist_merge(&copy, &s, d.text, strlen(d.text)) == FLO_OK && copy.digest == d.digest);
    REQUIRE(denylist_has(&copy, &s, "lost"));
    denylist_close(&d);
    denylist_close(&copy);
}

/* No invitation is valid without the secret, and its addresses cannot add a path or user to a URL. */
static void check_invitation(const uint8_t *bytes, size_t n)
{
    static const uint8_t secret[SECRET_BYTES] = {7};
    char text[2 * INPUT_MAX] = INVITATION_PREFIX;
    struct invitation i;

    sodium_bin2base64(text + strlen(text), sizeof text - strlen(text), bytes, n,
                      sodium_base64_VARIANT_URLSAFE_NO_PADDING);
    REQUIRE(invitation_check(&i, text, secret, 0) == FLO_IDENTITY);
    if (invitation_parse(&i, text)) {
        REQUIRE(token_name_valid(i.name) && strpbrk(i.addresses, "/@?# \n") == NULL);
    }
}

/* What parses can be printed and parsed again, and any value can be read as a pepper or a token's record. */
static void check_registry(const uint8_t *text, size_t n)
{
    struct registry_table t = {}, copy = {};
    const struct registry_entry *e;
    struct buf printed;

    buf_init(&printed, REGISTRY_BYTES_MAX);
    if (registry_table_parse(&t, cursor_of(text, n)) == FLO_OK) {
        REQUIRE(registry_table_print(&t, &printed) == FLO_OK && printed.len <= t.bytes);
        REQUIRE(registry_table_parse(&copy, cursor_of(printed.data, printed.len)) == FLO_OK && copy.bytes == t.bytes);
        REQUIRE(pepper_in(&t).n <= PEPPER_WORDS);
        for (size_t at = 0; (e = registry_table_next(&t, TOKENS_PREFIX, &at)) != nullptr;) {
            REQUIRE(strchr(token_record_of(e).name, '/') == nullptr && registry_table_find(&copy, e->key)->index == e->index);
        }
    }
    buf_close(&printed);
    registry_table_close(&t);
    registry_table_close(&copy);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    char text[INPUT_MAX + 1];

    if (n < 1 || n > INPUT_MAX || sodium_init() < 0) {
        return 0;
    }
    memcpy(text, data + 1, n - 1);
    text[n - 1] = '\0';
    if (data[0] == 3) {
        check_denylist((const char *)data + 1, n - 1);
    } else if (data[0] == 4) {
        check_invitation(data + 1, n - 1);
    } else if (data[0] == 5) {
        check_registry(data + 1, n - 1);
    } else {
        (data[0] == 0 ? check_token : data[0] == 2 ? check_scope : check_host)(text);
    }
    return 0;
}
