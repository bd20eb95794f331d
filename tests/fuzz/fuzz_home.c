/* The file flotilla.id.home (core/home_record.h).
 *
 *  - a record that was cut short says nothing
 *  - only the exact mark keeps a daemon from starting */
#include <string.h>

#include "core/home_record.h"
#include "tests/fuzz/fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    char text[128] = "";
    enum home_state state;

    memcpy(text, data, n < sizeof text ? n : sizeof text - 1);
    state = home_record_judge("/", text);
    REQUIRE(state == HOME_UNKNOWN || strchr(text, '\n') != NULL);
    REQUIRE((state == HOME_FORKING) == (strcmp(text, "forking\n") == 0));
    return 0;
}
