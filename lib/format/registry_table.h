/* A sorted table of keys with values, each with the index of the log entry that set it.
 *
 * Its text, in manifests and in REGISTRY_FILE, has a line for each key:
 *
 *   INDEX <tab> KEY <tab> VALUE <line feed>
 *
 * It is valid if and only if INDEX is a decimal number, KEY and VALUE are not empty, within their limits and without
 * control characters, and the keys ascend strictly.
 *
 * A change is such a line, too. Its INDEX is the one that the key must have, or 0 if it must be absent, and an
 * empty VALUE removes the key. */
#ifndef FLOTILLA_REGISTRY_TABLE_H
#define FLOTILLA_REGISTRY_TABLE_H

#include <stddef.h>
#include <stdint.h>

#include "lib/base/buf.h"

/* No release lets a database's name begin with "flotilla.pem", so this file cannot collide with one. */
#define REGISTRY_FILE "flotilla.pem.registry"

#define REGISTRY_KEY_MAX 511
#define REGISTRY_VALUE_MAX 2047
#define REGISTRY_LINE_BYTES (REGISTRY_KEY_MAX + REGISTRY_VALUE_MAX + 24)
#define REGISTRY_BYTES_MAX (32u << 20) /* of the text */

struct registry_entry
{
    uint64_t index;
    const char *value; /* behind the key */
    char key[];
};

/* All zeros: empty. */
struct registry_table
{
    struct registry_entry **of; /* owned, like the entries */
    size_t n;
    size_t bytes; /* of the text, at most */
};

struct registry_line
{
    uint64_t index;
    char key[REGISTRY_KEY_MAX + 1], value[REGISTRY_VALUE_MAX + 1];
};

/* Read the next line, whose value may be empty. False: it is not valid. */
bool registry_line_parse(struct cursor *c, struct registry_line *out);

const struct registry_entry *registry_table_find(const struct registry_table *t, const char *key);

/* Walk the keys that begin with the prefix. *at starts as 0. NULL: there are no more. */
const struct registry_entry *registry_table_next(const struct registry_table *t, const char *prefix, size_t *at);

/* An empty value removes the key. FLO_NOMEM, FLO_TOOBIG: the table is unchanged. */
int registry_table_set(struct registry_table *t, const char *key, const char *value, uint64_t index);

/* Appends the text, with a NUL behind the buffer's end. */
int registry_table_print(const struct registry_table *t, struct buf *out);

/* Into an empty table, which the caller closes also after an error. FLO_CORRUPT, FLO_NOMEM. */
int registry_table_parse(struct registry_table *t, struct cursor text);

/* The same from REGISTRY_FILE in a directory. Also FLO_NOTFOUND, and FLO_IO with errno. */
int registry_table_read(struct registry_table *t, const char *dir);

void registry_table_close(struct registry_table *t);

#endif
