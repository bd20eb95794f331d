/* Durations and sizes (lib/base/units.h): the input is what somebody typed.
 *
 *  - what is printed of an amount reads back the same, and is clear if it has a unit
 *  - a duration is the same in seconds and in milliseconds
 *  - a number alone is unclear, unless it is 0 */
#include <string.h>

#include "lib/base/units.h"
#include "tests/fuzz/fuzz.h"

static void check(enum units kind, const char *text)
{
    char printed[UNITS_TEXT_BYTES], why[UNITS_TEXT_BYTES];
    struct amount a, again;

    if (!units_parse(kind, text, &a)) {
        REQUIRE(!units_are_unclear(kind, text, why));
        return;
    }
    REQUIRE(!a.is_bare || units_are_unclear(kind, text, why) == (a.n != 0));
    REQUIRE(units_parse(kind, units_print(kind, a.n, printed), &again) && again.n == a.n);
    REQUIRE(!units_are_unclear(kind, printed, why) || (kind == UNITS_BYTES && a.n % 1024 != 0));
    if (kind == UNITS_SECONDS && !a.is_bare && a.n <= UINT64_MAX / 1000) {
        REQUIRE(units_parse(UNITS_MS, text, &again) && again.n == 1000 * a.n);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    char *text = strndup(n > 0 ? (const char *)data : "", n);

    REQUIRE(text != nullptr);
    check(UNITS_MS, text);
    check(UNITS_SECONDS, text);
    check(UNITS_BYTES, text);
    free(text);
    return 0;
}
