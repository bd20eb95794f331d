/* Messages (lib/wire/wire.h): the input is what arrived on a connection.
 *
 *  - what decodes lies within the input, encodes to the same bytes but for the version,
 *    and decodes again
 *  - each proper beginning of a message asks for more and takes nothing
 *  - what is refused is refused as FLO_PROTOCOL or FLO_VERSION */
#include <string.h>

#include "lib/base/error.h"
#include "lib/wire/wire.h"
#include "daemon/changes/pull.c" /* NOLINT(bugprone-suspicious-include): read_request() is its own */
#include "tests/fuzz/fuzz.h"

static void check_beginnings(const uint8_t *data, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        struct wire_msg m;
        size_t used = SIZE_MAX;
        REQUIRE(wire_decode(data, i, &m, &used) == FLO_OK && used == 0);
    }
}

static void check_encodes_to(const struct wire_msg *m, const uint8_t *data,
                             size_t n)
{
    struct buf out;

    buf_init(&out, WIRE_HEADER + WIRE_BODY_MAX);
    REQUIRE(wire_encode(&out, m) == FLO_OK);
    wire_set_version(out.data, wire_get_version(data));
    REQUIRE(out.len == n && memcmp(out.data, data, n) == 0);
    buf_close(&out);
}

/* A request for changes is refused, or its query has exactly the tables that it names. */
static void check_changes(const struct wire_msg *m)
{
    struct wire_blob tables = m->changes.tables;
    struct consumer c = {0};

    if (read_request(&c, m) == NULL) {
        REQUIRE(c.query.tables_bytes == tables.len);
        REQUIRE(tables.len == 0 || memcmp(c.query.tables, tables.data, tables.len) == 0);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct wire_msg m, again;
    size_t used = SIZE_MAX, used_again = SIZE_MAX;
    int rc = wire_decode(data, n, &m, &used);

    if (rc != FLO_OK) {
        REQUIRE(rc == FLO_PROTOCOL || rc == FLO_VERSION);
        return 0;
    }
    REQUIRE(used == 0 || (used >= WIRE_HEADER && used <= n));
    if (used == 0) {
        return 0;
    }
    check_encodes_to(&m, data, used);
    check_beginnings(data, used);
    REQUIRE(wire_decode(data, used, &again, &used_again) == FLO_OK);
    REQUIRE(used_again == used && again.type == m.type &&
            again.request == m.request);
    check_encodes_to(&again, data, used);
    REQUIRE(strcmp(wire_name(m.type), "?") != 0);
    if (m.type == MSG_CHANGES) {
        check_changes(&m);
    }
    return 0;
}
