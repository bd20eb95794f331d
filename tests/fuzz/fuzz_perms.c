/* Permissions as text (daemon/db/files/perms_text.h): the input is two of them, with a 0 between.
 *
 *  - a list has its owner first and the others last
 *  - what both allow gives the others no more than either does, and meeting again changes nothing */
#include <string.h>

#include "daemon/db/files/perms_text.h"
#include "tests/fuzz/fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    char *a = strndup(n > 0 ? (const char *)data : "", n), *b;
    perms_text printed[2], both, again;
    struct perms p[2], met;

    REQUIRE(a != nullptr);
    b = strlen(a) < n ? strndup((const char *)data + strlen(a) + 1, n - strlen(a) - 1) : strdup(PERMS_DEFAULT);
    REQUIRE(b != nullptr);
    perms_meet(a, b, both);
    for (int i = 0; i < 2; i++) {
        p[i] = perms_parse(i == 0 ? a : b);
        REQUIRE(p[i].n >= PERMS_PLAIN && p[i].of[0].tag == PERM_OWNER && p[i].of[p[i].n - 1].tag == PERM_OTHER);
        perms_print(&p[i], printed[i]);
    }
    perms_meet(printed[0], printed[1], both);
    perms_meet(both, PERMS_CLOSED, again);
    perms_meet(again, PERMS_CLOSED, printed[0]);
    REQUIRE(strcmp(again, printed[0]) == 0);
    met = perms_parse(both);
    REQUIRE((met.of[met.n - 1].bits & ~(p[0].of[p[0].n - 1].bits & p[1].of[p[1].n - 1].bits)) == 0);
    free(a);
    free(b);
    return 0;
}
