/* The file flotilla.id.home (lib/directory/home_record.h), and the file peers (lib/directory/nodefile.h).
 *
 *  - a record that was cut short says nothing
 *  - only the exact mark keeps a daemon from starting
 *  - a member that was read is read the same after it is written */
#include <string.h>

#include "lib/directory/home_record.h"
#include "lib/directory/nodefile.h"
#include "tests/fuzz/fuzz.h"

static void check_peers(const uint8_t *data, size_t n)
{
    static struct peer_line lines[MEMBERS_KNOWN_MAX], again[MEMBERS_KNOWN_MAX];
    char text[512] = "";

    memcpy(text, data, n < sizeof text ? n : sizeof text - 1);
    if (peers_parse(text, lines, NULL) > 0) {
        peers_print_line(lines, text, sizeof text);
        REQUIRE(peers_parse(text, again, NULL) == 1);
        REQUIRE(strcmp(lines->rec.address, again->rec.address) == 0 && strcmp(lines->ip, again->ip) == 0);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    char text[128] = "";
    enum home_state state;

    memcpy(text, data, n < sizeof text ? n : sizeof text - 1);
    state = home_record_judge("/", text);
    REQUIRE(strchr(text, '\n') != NULL || state == (text[0] == '\0' ? HOME_COPY : HOME_UNKNOWN));
    REQUIRE((state == HOME_FORKING) == (strcmp(text, "forking\n") == 0));
    check_peers(data, n);
    return 0;
}
