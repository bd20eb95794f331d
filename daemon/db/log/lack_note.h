/* What a node must remember about pages that its log only names: the file raft/lacking.
 *
 *   committed INDEX TERM INDEX TERM   two entries that are committed; zeros for none
 *   lacks NAME                        for each database that lacks pages, or else one line:
 *   lacks                             any database may lack pages
 *
 * It is valid if and only if lack_note_print() gives the same text. */
#ifndef FLOTILLA_LACK_NOTE_H
#define FLOTILLA_LACK_NOTE_H

#include "lib/base/db_name.h"
#include "lib/base/position.h"

#define LACK_NOTE_NAMES 32
#define LACK_NOTE_BYTES (128 + LACK_NOTE_NAMES * (sizeof "lacks " + DB_NAME_MAX))

struct lack_note
{
    struct log_place stored, coming; /* the first is in the log; the second may not have reached it */
    bool lacks_any;
    unsigned n;
    char names[LACK_NOTE_NAMES][DB_NAME_MAX + 1];
};

/* In both, NULL means all databases. */
void lack_note_add(struct lack_note *note, const char *name);
bool lack_note_has(const struct lack_note *note, const char *name);

void lack_note_print(const struct lack_note *note, char out[LACK_NOTE_BYTES]);

/* False: it is not valid, and out is untouched. */
bool lack_note_parse(const char *text, struct lack_note *out);

#endif
