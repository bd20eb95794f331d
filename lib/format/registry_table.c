/* See registry_table.h. */
#include "lib/format/registry_table.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"

#define LINE_OVERHEAD (REGISTRY_LINE_BYTES - REGISTRY_KEY_MAX - REGISTRY_VALUE_MAX)

/* Copies what stands before the next control character, which must be `end`. */
static bool take_field(struct cursor *c, uint8_t end, char *out, size_t max)
{
    size_t n = 0;

    while (n < c->n && n < max && c->p[n] >= ' ') {
        out[n] = (char)c->p[n];
        n++;
    }
    out[n] = '\0';
    return n < c->n && c->p[n] == end && cursor_bytes(c, n + 1) != nullptr;
}

bool registry_line_parse(struct cursor *c, struct registry_line *out)
{
    char number[20];

    if (!take_field(c, '\t', number, sizeof number - 1) || number[0] == '\0' ||
        number[strspn(number, "0123456789")] != '\0') {
        return false;
    }
    out->index = strtoull(number, nullptr, 10);
    return take_field(c, '\t', out->key, REGISTRY_KEY_MAX) && out->key[0] != '\0' &&
           take_field(c, '\n', out->value, REGISTRY_VALUE_MAX);
}

/* The place of the first key that is not below this one. */
static size_t seek(const struct registry_table *t, const char *key)
{
    size_t low = 0, high = t->n;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (strcmp(t->of[middle]->key, key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

const struct registry_entry *registry_table_find(const struct registry_table *t, const char *key)
{
    size_t at = seek(t, key);

    return at < t->n && strcmp(t->of[at]->key, key) == 0 ? t->of[at] : nullptr;
}

const struct registry_entry *registry_table_next(const struct registry_table *t, const char *prefix, size_t *at)
{
    size_t i = *at != 0 ? *at : seek(t, prefix);

    *at = i + 1;
    return i < t->n && strncmp(t->of[i]->key, prefix, strlen(prefix)) == 0 ? t->of[i] : nullptr;
}

static size_t line_bytes(const char *key, const char *value)
{
    return value[0] != '\0' ? strlen(key) + strlen(value) + LINE_OVERHEAD : 0;
}

int registry_table_set(struct registry_table *t, const char *key, const char *value, uint64_t index)
{
    const struct registry_entry *old = registry_table_find(t, key);
    size_t at = seek(t, key), key_size = strlen(key) + 1;
    size_t bytes = t->bytes + line_bytes(key, value) - (old != nullptr ? line_bytes(key, old->value) : 0);
    struct registry_entry *e = nullptr;

    if (bytes > REGISTRY_BYTES_MAX) {
        return FLO_TOOBIG;
    }
    if (value[0] != '\0') {
        struct registry_entry **of = (struct registry_entry **)reallocarray((void *)t->of, (t->n | 63) + 1, sizeof *of);

        t->of = of != nullptr ? of : t->of;
        e = of != nullptr ? malloc(sizeof *e + key_size + strlen(value) + 1) : nullptr;
        if (e == nullptr) {
            return FLO_NOMEM;
        }
        e->index = index;
        memcpy(e->key, key, key_size);
        e->value = memcpy(e->key + key_size, value, strlen(value) + 1);
    }
    if (old != nullptr) {
        free(t->of[at]);
        memmove((void *)(t->of + at), (void *)(t->of + at + 1), (--t->n - at) * sizeof *t->of);
    }
    if (e != nullptr) {
        memmove((void *)(t->of + at + 1), (void *)(t->of + at), (t->n++ - at) * sizeof *t->of);
        t->of[at] = e;
    }
    t->bytes = bytes;
    return FLO_OK;
}

int registry_table_print(const struct registry_table *t, struct buf *out)
{
    int rc = buf_reserve(out, t->bytes + 1);

    for (size_t i = 0; i < t->n && rc == FLO_OK; i++) {
        const struct registry_entry *e = t->of[i];

        out->len += (size_t)sprintf((char *)out->data + out->len, "%" PRIu64 "\t%s\t%s\n", e->index, e->key, e->value);
    }
    if (rc == FLO_OK) {
        out->data[out->len] = '\0';
    }
    return rc;
}

int registry_table_parse(struct registry_table *t, struct cursor text)
{
    struct registry_line line;
    int rc = FLO_OK;

    while (text.n > 0 && rc == FLO_OK) {
        if (!registry_line_parse(&text, &line) || line.value[0] == '\0' || seek(t, line.key) != t->n) {
            return FLO_CORRUPT;
        }
        rc = registry_table_set(t, line.key, line.value, line.index);
    }
    return rc == FLO_TOOBIG ? FLO_CORRUPT : rc;
}

int registry_table_read(struct registry_table *t, const char *dir)
{
    char *text = malloc(REGISTRY_BYTES_MAX + 1); /* only the pages that the file fills are ever touched */
    int rc = text != nullptr ? dirfile_read(dir, REGISTRY_FILE, text, REGISTRY_BYTES_MAX + 1) : FLO_NOMEM;

    if (rc == FLO_OK) {
        rc = registry_table_parse(t, cursor_of(text, strlen(text)));
    }
    free(text);
    return rc == FLO_TOOBIG ? FLO_CORRUPT : rc;
}

void registry_table_close(struct registry_table *t)
{
    for (size_t i = 0; i < t->n; i++) {
        free(t->of[i]);
    }
    free((void *)t->of);
    *t = (struct registry_table){};
}
