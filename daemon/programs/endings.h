/* How often each singleton has ended by itself on each node, since it last ran steadily on any.
 *
 * A runner cannot keep this count, because exit code 0 ends the runner too. So the leader keeps it in
 * memory, and copies it to the other nodes. Plain data, empty when zeroed. */
#ifndef FLOTILLA_ENDINGS_H
#define FLOTILLA_ENDINGS_H

#include "lib/base/buf.h"
#include "lib/format/program.h"

#define ENDINGS_MAX 1024

struct ending_count
{
    char name[PROGRAM_NAME_MAX + 1];
    uint32_t node, times;
};

struct endings
{
    unsigned n;
    struct ending_count of[ENDINGS_MAX];
};

uint32_t endings_get(const struct endings *e, const char *name, uint32_t node);

/* The same, but 0 for a single ending, which does not count against a node. */
uint32_t endings_repeated(const struct endings *e, const char *name, uint32_t node);

/* A full table drops its oldest entry. */
void endings_set(struct endings *e, const char *name, uint32_t node, uint32_t times);
void endings_clear(struct endings *e, const char *name);

/* The list of an ENDINGS message (lib/wire/wire.h). False: no memory; the list has ended or is damaged. */
bool endings_encode(const struct endings *e, struct buf *out);
bool endings_decode_next(struct cursor *c, struct ending_count *out);

#endif
