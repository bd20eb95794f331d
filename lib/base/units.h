/* Durations and sizes as people write them: "1h30m", "30 days", "an hour", "1GB", "512 MiB".
 *
 * A size is a whole number and a unit; K, KB and KiB all mean 1024 bytes. A duration is one or more of these pairs.
 * Case and blanks do not matter. */
#ifndef FLOTILLA_UNITS_H
#define FLOTILLA_UNITS_H

#include <stdint.h>

#define UNITS_TEXT_BYTES 128

/* What the result counts. UNITS_NONE takes only a number. */
enum units { UNITS_NONE, UNITS_MS, UNITS_SECONDS, UNITS_BYTES };

struct amount
{
    uint64_t n;
    bool is_bare;    /* a number without a unit */
    uint64_t months; /* for UNITS_SECONDS: the number before an "m" without hours or seconds beside it, or 0 */
};

/* False, and out is unchanged, if the text has another form. What exceeds 64 bits gives UINT64_MAX. */
bool units_parse(enum units kind, const char *text, struct amount *out);

/* True if the text parses, is not 0, and has no unit or may mean months. why says what to write. */
bool units_are_unclear(enum units kind, const char *text, char why[UNITS_TEXT_BYTES]);

/* With the largest unit that divides n, among those that are clear and that 0.5.0 reads too. Returns out. */
const char *units_print(enum units kind, uint64_t n, char out[UNITS_TEXT_BYTES]);

#endif
