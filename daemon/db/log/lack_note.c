/* See lack_note.h. */
#include "daemon/db/log/lack_note.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define LACKS "\nlacks "

bool lack_note_has(const struct lack_note *note, const char *name)
{
    for (unsigned i = 0; name != NULL && i < note->n; i++) {
        if (strcmp(note->names[i], name) == 0) {
            return true;
        }
    }
    return note->lacks_any;
}

void lack_note_add(struct lack_note *note, const char *name)
{
    if (lack_note_has(note, name)) {
        return;
    }
    if (name != NULL && note->n < LACK_NOTE_NAMES) {
        snprintf(note->names[note->n++], sizeof note->names[0], "%s", name);
    } else {
        note->lacks_any = true;
        note->n = 0;
    }
}

void lack_note_print(const struct lack_note *note, char out[LACK_NOTE_BYTES])
{
    out += sprintf(out, "committed %" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64 "\n%s", note->stored.index,
                   note->stored.term, note->coming.index, note->coming.term, note->lacks_any ? "lacks\n" : "");
    for (unsigned i = 0; i < note->n; i++) {
        out += sprintf(out, "lacks %s\n", note->names[i]);
    }
}

bool lack_note_parse(const char *text, struct lack_note *out)
{
    struct lack_note note = {.lacks_any = strstr(text, "\nlacks\n") != NULL};
    char name[DB_NAME_MAX + 1], again[LACK_NOTE_BYTES];

    if (sscanf(text, "committed %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64, &note.stored.index,
               &note.stored.term, &note.coming.index, &note.coming.term) != 4) {
        return false;
    }
    for (const char *at = strstr(text, LACKS); at != NULL; at = strstr(at, LACKS)) {
        at += strlen(LACKS);
        snprintf(name, sizeof name, "%.*s", (int)strcspn(at, "\n"), at);
        if (!db_name_valid(name)) {
            return false;
        }
        lack_note_add(&note, name);
    }
    lack_note_print(&note, again);
    if (strcmp(text, again) != 0) {
        return false;
    }
    *out = note;
    return true;
}
