/* A consumer's cursor, and the frames of a stream of changes: the input is taken as both.
 *
 *  - a cursor is accepted only if it is the very text that its place gives
 *  - frames encode to the same bytes
 *  - whatever frames a backlog is given, in any order, it answers with whole frames at the wanted txid */
#include <string.h>

#include "lib/base/error.h"
#include "daemon/changes/backlog.h"
#include "lib/worker/query.h"
#include "tests/fuzz/fuzz.h"

static void as_cursor(const uint8_t *data, size_t n)
{
    static const struct changes_query query;
    char *text = strndup((const char *)data, n), again[QUERY_CURSOR_BYTES];
    struct changes_place p;

    REQUIRE(text != NULL);
    if (query_parse_place(&query, text, &p) == NULL && p.life != 0) {
        uint8_t stored[CHANGES_PLACE_BYTES];
        struct cursor c = cursor_of(stored, sizeof stored);

        changes_place_store(stored, &p);
        p = changes_place_load(&c);
        REQUIRE(!c.bad && strcmp(query_cursor(&query, &p, again), text) == 0);
    }
    free(text);
}

static void as_frames(const uint8_t *data, size_t n)
{
    struct cursor c = cursor_of(data, n), found;
    struct changes_frame f, first;
    struct backlog b;

    backlog_init(&b, &(struct changes_place){.at.position.txid = CHANGES_ENDLESS});
    while (backlog_wants_more(&b) && changes_frame_next(&c, &f) == FLO_OK) {
        REQUIRE(backlog_add(&b, &f) == FLO_OK);
        REQUIRE(b.frames.len == n - c.n && memcmp(b.frames.data, data, b.frames.len) == 0);
        if (backlog_find(&b, &f.place, &found) == BACKLOG_HAS) {
            REQUIRE(changes_frame_next(&found, &first) == FLO_OK);
            REQUIRE(first.place.at.position.txid == f.place.at.position.txid);
        }
    }
    backlog_close(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    as_cursor(data, n);
    as_frames(data, n);
    return 0;
}
