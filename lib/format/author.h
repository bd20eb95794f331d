/* Who has written a transaction. It ends the transaction's last record (entry.h):
 *
 *   by, NUL, label, NUL; padded to 8
 *
 * Both are what a writer says of itself, so they may be any bytes. */
#ifndef FLOTILLA_AUTHOR_H
#define FLOTILLA_AUTHOR_H

#include <stdint.h>

#include "lib/wire/wire.h"

#define AUTHOR_BY_BYTES 48
#define AUTHOR_LABEL_MAX 127
#define AUTHOR_TEXT_BYTES (AUTHOR_BY_BYTES + sizeof "node 4294967295, ")

struct author
{
    char by[AUTHOR_BY_BYTES];         /* "python3, pid 812" or "token shop"; "": not known */
    char label[AUTHOR_LABEL_MAX + 1]; /* from flotilla_label() */
};

/* A worker points it at the caller that this thread writes for. nullptr: the program writes for itself. */
extern thread_local struct author *author_served;

/* program may be "". */
void author_name_process(struct author *a, const char *program, uint32_t pid);

/* Make both strings plain text (lib/base/plain_text.h), whatever they were. */
void author_clean(struct author *a);

/* `by` as users see it, with the node. Returns out. */
const char *author_text(const struct author *a, uint32_t node, char out[AUTHOR_TEXT_BYTES]);

/* Append to an encoded transaction, unless that has an author. After an error it is as it was. */
int author_sign(struct buf *record, const struct author *a);

/* From the `author` of a decoded record, which may be empty. The result is clean. */
struct author author_decode(struct wire_blob bytes);

/* Remove the author from an encoded record, in place. Returns the record's new length. */
uint32_t author_remove(uint8_t *record);

#endif
