/* See endings.h. */
#include "daemon/programs/endings.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/wire/wire.h"

static unsigned place_of(const struct endings *e, const char *name, uint32_t node)
{
    unsigned i = 0;

    while (i < e->n && (e->of[i].node != node || strcmp(e->of[i].name, name) != 0)) {
        i++;
    }
    return i;
}

static void drop(struct endings *e, unsigned i)
{
    e->n--;
    memmove(e->of + i, e->of + i + 1, (e->n - i) * sizeof *e->of);
}

uint32_t endings_get(const struct endings *e, const char *name, uint32_t node)
{
    unsigned i = place_of(e, name, node);

    return i < e->n ? e->of[i].times : 0;
}

uint32_t endings_repeated(const struct endings *e, const char *name, uint32_t node)
{
    uint32_t times = endings_get(e, name, node);

    return times > 1 ? times : 0;
}

void endings_set(struct endings *e, const char *name, uint32_t node, uint32_t times)
{
    unsigned i = place_of(e, name, node);

    if (i == ENDINGS_MAX) {
        drop(e, 0);
        i--;
    }
    if (i == e->n) {
        e->n++;
    }
    e->of[i] = (struct ending_count){.node = node, .times = times};
    snprintf(e->of[i].name, sizeof e->of[i].name, "%s", name);
}

void endings_clear(struct endings *e, const char *name)
{
    for (unsigned i = e->n; i-- > 0;) {
        if (strcmp(e->of[i].name, name) == 0) {
            drop(e, i);
        }
    }
}

bool endings_encode(const struct endings *e, struct buf *out)
{
    for (const struct ending_count *c = e->of; c < e->of + e->n; c++) {
        if (wire_put_str(out, c->name) != FLO_OK || buf_put_u32(out, c->node) != FLO_OK ||
            buf_put_u32(out, c->times) != FLO_OK) {
            return false;
        }
    }
    return true;
}

bool endings_decode_next(struct cursor *c, struct ending_count *out)
{
    uint32_t node, times;
    wire_str name;

    wire_get_str(c, name);
    node = cursor_u32(c);
    times = cursor_u32(c);
    if (c->bad || !program_name_valid(name)) {
        return false;
    }
    *out = (struct ending_count){.node = node, .times = times};
    memcpy(out->name, name, strlen(name));
    return true;
}
