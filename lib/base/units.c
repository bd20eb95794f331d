/* See units.h. */
#include "lib/base/units.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdckdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define BLANKS " \t"

static const struct unit
{
    uint64_t factors[UNITS_BYTES + 1]; /* by enum units; 0: it is not of that kind */
    bool is_printed[UNITS_BYTES + 1];
    const char *names[6]; /* the first is printed */
} units[] = {
    {{0, 0, 0, 1ull << 40}, {0}, {"T", "TB", "TiB"}},
    {{0, 0, 0, 1 << 30}, {[UNITS_BYTES] = true}, {"G", "GB", "GiB"}},
    {{0, 0, 0, 1 << 20}, {[UNITS_BYTES] = true}, {"M", "MB", "MiB"}},
    {{0, 0, 0, 1 << 10}, {[UNITS_BYTES] = true}, {"K", "KB", "KiB"}},
    {{0, 0, 0, 1}, {0}, {"B", "byte", "bytes"}},
    {{0, 604800000, 604800}, {0}, {"w", "week", "weeks"}},
    {{0, 86400000, 86400}, {[UNITS_SECONDS] = true}, {"d", "day", "days"}},
    {{0, 3600000, 3600}, {false, true, true}, {"h", "hr", "hrs", "hour", "hours"}},
    {{0, 60000, 60}, {[UNITS_MS] = true}, {"m", "min", "mins", "minute", "minutes"}},
    {{0, 1000, 1}, {false, true, true}, {"s", "sec", "secs", "second", "seconds"}},
    {{0, 1}, {[UNITS_MS] = true}, {"ms", "msec", "millisecond", "milliseconds"}},
};
#define UNITS_END (units + sizeof units / sizeof *units)

/* A number, or the article in "an hour". Returns what follows; nullptr: there is neither. */
static const char *take_count(const char *s, uint64_t *count)
{
    char *end;

    if (strncasecmp(s, "a ", 2) == 0 || strncasecmp(s, "an ", 3) == 0) {
        *count = 1;
        return isalpha((unsigned char)s[2 + strspn(s + 2, BLANKS)]) ? s + 2 : nullptr;
    }
    *count = strtoull(s, &end, 10);
    return isdigit((unsigned char)*s) ? end : nullptr;
}

/* Of the n letters at word; 0: they are no unit of this kind. */
static uint64_t factor_of(enum units kind, const char *word, size_t n)
{
    for (const struct unit *u = units; u < UNITS_END; u++) {
        for (const char *const *name = u->names; u->factors[kind] != 0 && *name != nullptr; name++) {
            if (strlen(*name) == n && strncasecmp(*name, word, n) == 0) {
                return u->factors[kind];
            }
        }
    }
    return 0;
}

bool units_parse(enum units kind, const char *text, struct amount *out)
{
    const char *s = text + strspn(text, BLANKS);
    bool has_clock = false;
    struct amount a = {0};

    for (bool is_first = true; is_first || *s != '\0'; is_first = false) {
        uint64_t count, factor;
        size_t n = 0;

        s = is_first || kind != UNITS_BYTES ? take_count(s, &count) : nullptr;
        if (s == nullptr) {
            return false;
        }
        for (s += strspn(s, BLANKS); isalpha((unsigned char)s[n]); n++) {
        }
        a.is_bare = is_first && *s == '\0';
        factor = a.is_bare ? 1 : factor_of(kind, s, n);
        a.months = n == 1 && tolower((unsigned char)*s) == 'm' ? count : a.months;
        if (factor == 0) {
            return false;
        }
        a.n = ckd_mul(&count, count, factor) || ckd_add(&count, count, a.n) ? UINT64_MAX : count;
        has_clock |= tolower((unsigned char)*s) == 'h' || tolower((unsigned char)*s) == 's';
        s += n + strspn(s + n, BLANKS);
    }
    a.months = has_clock || kind != UNITS_SECONDS ? 0 : a.months;
    *out = a;
    return true;
}

bool units_are_unclear(enum units kind, const char *text, char why[UNITS_TEXT_BYTES])
{
    static const char *const examples[][2] = {[UNITS_MS] = {"s", "ms"}, {"d", "s"}, {"M", "B"}};
    struct amount a;

    if (kind == UNITS_NONE || !units_parse(kind, text, &a) || a.n == 0) {
        return false;
    }
    if (a.is_bare) {
        snprintf(why, UNITS_TEXT_BYTES, "%" PRIu64 " needs a unit, such as %" PRIu64 "%s or %" PRIu64 "%s", a.n, a.n,
                 examples[kind][0], a.n, examples[kind][1]);
    } else if (a.months != 0) {
        snprintf(why, UNITS_TEXT_BYTES, "%" PRIu64 "m may mean minutes or months: write %" PRIu64 "min or %" PRIu64 "d",
                 a.months, a.months, 30 * a.months);
    }
    return a.is_bare || a.months != 0;
}

const char *units_print(enum units kind, uint64_t n, char out[UNITS_TEXT_BYTES])
{
    const struct unit *u = units;

    while (u < UNITS_END && (n == 0 || !u->is_printed[kind] || n % u->factors[kind] != 0)) {
        u++;
    }
    snprintf(out, UNITS_TEXT_BYTES, "%" PRIu64 "%s", u < UNITS_END ? n / u->factors[kind] : n,
             u < UNITS_END ? u->names[0] : "");
    return out;
}
