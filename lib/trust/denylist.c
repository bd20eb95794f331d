/* See denylist.h. */
#include "lib/trust/denylist.h"

#include <assert.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/trust/token.h"

#define ID_CHARS 8

/* ---- Lines ----------------------------------------------------------------------------------- */

static void print_line(const uint8_t secret[SECRET_BYTES], const char *name, char line[DENYLIST_LINE + 1])
{
    static const uint8_t purpose[] = "flotilla denylist";
    uint8_t hash[crypto_generichash_BYTES_MIN];

    crypto_generichash(hash, sizeof hash, purpose, sizeof purpose - 1, secret, SECRET_BYTES);
    snprintf(line, DENYLIST_LINE + 1, "%08x %-32.32s\n", (unsigned)load_u32(hash), name);
}

static int compare(const void *a, const void *b)
{
    return memcmp(a, b, DENYLIST_LINE);
}

static bool is_line(const char *bytes)
{
    char line[DENYLIST_LINE + 1] = "", *name = line + ID_CHARS + 1, *padding;

    memcpy(line, bytes, DENYLIST_LINE);
    padding = name + strcspn(name, " \n");
    if (strspn(line, "0123456789abcdef") != ID_CHARS || line[ID_CHARS] != ' ' ||
        padding + strspn(padding, " ") != line + DENYLIST_LINE - 1 || line[DENYLIST_LINE - 1] != '\n') {
        return false;
    }
    *padding = '\0';
    return token_name_valid(name);
}

static bool is_list(const char *text, size_t bytes)
{
    if (bytes % DENYLIST_LINE != 0 || bytes > DENYLIST_BYTES_MAX) {
        return false;
    }
    for (size_t at = 0; at < bytes; at += DENYLIST_LINE) {
        if (!is_line(text + at) || (at > 0 && compare(text + at - DENYLIST_LINE, text + at) >= 0)) {
            return false;
        }
    }
    return true;
}

static bool has_line(const struct denylist *d, const char *line)
{
    return d->bytes > 0 && bsearch(line, d->text, d->bytes / DENYLIST_LINE, DENYLIST_LINE, compare) != NULL;
}

bool denylist_has(const struct denylist *d, const struct secrets *s, const char *name)
{
    char line[DENYLIST_LINE + 1];

    for (unsigned i = 0; i < s->n && d->bytes > 0; i++) {
        print_line(s->bytes[i], name, line);
        if (has_line(d, line)) {
            return true;
        }
    }
    return false;
}

/* ---- Changes --------------------------------------------------------------------------------- */

static void unite(struct denylist *out, const struct denylist *d, const char *text, size_t bytes)
{
    size_t ours = 0, theirs = 0;

    while (ours < d->bytes || theirs < bytes) {
        int order = ours == d->bytes ? 1 : theirs == bytes ? -1 : compare(d->text + ours, text + theirs);

        memcpy(out->text + out->bytes, order <= 0 ? d->text + ours : text + theirs, DENYLIST_LINE);
        out->bytes += DENYLIST_LINE;
        ours += order <= 0 ? DENYLIST_LINE : 0;
        theirs += order >= 0 ? DENYLIST_LINE : 0;
    }
}

static void drop_other_secrets(struct denylist *d, const struct secrets *s)
{
    char ids[SECRETS_MAX][DENYLIST_LINE + 1];
    size_t kept = 0;

    for (unsigned i = 0; i < s->n; i++) {
        print_line(s->bytes[i], "", ids[i]);
    }
    for (size_t at = 0; at < d->bytes; at += DENYLIST_LINE) {
        for (unsigned i = 0; i < s->n; i++) {
            if (memcmp(d->text + at, ids[i], ID_CHARS) == 0) {
                memmove(d->text + kept, d->text + at, DENYLIST_LINE);
                kept += DENYLIST_LINE;
                break;
            }
        }
    }
    d->bytes = kept;
}

static uint64_t digest_of(const struct denylist *d)
{
    uint8_t hash[crypto_generichash_BYTES_MIN];

    crypto_generichash(hash, sizeof hash, (const uint8_t *)d->text, d->bytes, NULL, 0);
    return load_u64(hash);
}

int denylist_merge(struct denylist *d, const struct secrets *s, const char *text, size_t bytes)
{
    struct denylist both = {0};

    if (bytes == 0 || (bytes == d->bytes && memcmp(text, d->text, bytes) == 0)) {
        return FLO_OK;
    }
    if (!is_list(text, bytes)) {
        return FLO_CORRUPT;
    }
    both.text = malloc(d->bytes + bytes + 1);
    if (both.text == NULL) {
        return FLO_NOMEM;
    }
    unite(&both, d, text, bytes);
    if (both.bytes > DENYLIST_BYTES_MAX && s->n > 0) {
        drop_other_secrets(&both, s);
    }
    if (both.bytes > DENYLIST_BYTES_MAX) {
        denylist_close(&both);
        return FLO_TOOBIG;
    }
    both.text[both.bytes] = '\0';
    both.digest = digest_of(&both);
    denylist_close(d);
    *d = both;
    return FLO_OK;
}

static bool has_room_for(const struct denylist *d, const char *line)
{
    size_t n = 0;

    for (size_t at = 0; at < d->bytes; at += DENYLIST_LINE) {
        n += memcmp(d->text + at, line, ID_CHARS) == 0;
    }
    return n < DENYLIST_NAMES_MAX;
}

int denylist_add(struct denylist *d, const struct secrets *s, const char *name)
{
    char lines[SECRETS_MAX * DENYLIST_LINE + 1];
    size_t n = 0;

    assert(token_name_valid(name));
    for (unsigned i = 0; i < s->n; i++) {
        char *line = lines + n * DENYLIST_LINE;

        print_line(s->bytes[i], name, line);
        if (has_line(d, line)) {
            continue;
        }
        if (!has_room_for(d, line)) {
            return FLO_TOOBIG;
        }
        n++;
    }
    qsort(lines, n, DENYLIST_LINE, compare);
    return denylist_merge(d, s, lines, n * DENYLIST_LINE);
}

void denylist_close(struct denylist *d)
{
    free(d->text);
    *d = (struct denylist){0};
}
