/* The file raft/lacking (daemon/db/log/lack_note.h).
 *
 *  - a note that is accepted has valid names, each once
 *  - after any database is added, it is still accepted, and has lost none */
#include <string.h>

#include "daemon/db/log/lack_note.h"
#include "tests/fuzz/fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    char text[LACK_NOTE_BYTES];
    struct lack_note note, more, again;

    n = n < sizeof text ? n : sizeof text - 1;
    memcpy(text, data, n);
    text[n] = '\0';
    if (!lack_note_parse(text, &note)) {
        return 0;
    }
    more = note;
    lack_note_add(&more, "one-more");
    lack_note_print(&more, text);
    REQUIRE(lack_note_parse(text, &again) && lack_note_has(&again, "one-more"));
    REQUIRE(again.stored.index == note.stored.index && again.coming.term == note.coming.term);
    REQUIRE(again.lacks_any || !note.lacks_any);
    for (unsigned i = 0; i < note.n; i++) {
        REQUIRE(db_name_valid(note.names[i]) && lack_note_has(&again, note.names[i]));
        REQUIRE(i == 0 || strcmp(note.names[i], note.names[0]) != 0);
    }
    return 0;
}
