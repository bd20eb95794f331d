/* A moment in the life of a database, as people name it:
 *
 *   5120                           after this transaction
 *   10 minutes ago, 1h30m, now     an age; the units are seconds, minutes, hours, days and weeks
 *   2026-12-22 09:41:07            a time in UTC. Seconds may be left out, or have a fraction;
 *   2026-12-22T10:41:07+01:00      a T may stand for the blank, and Z, UTC or an offset may follow
 *   2026-12-22                     the start of that day
 *   yesterday 14:00, today 9:05    the day is that of the time's zone
 *   14:00, 2pm                     today, if that is past
 *   @1790000000.25                 seconds since 1970
 *   Tue Dec 22 10:41:07 CET 2026   what date(1) prints in English, also with -R, -I and --rfc-3339
 *
 * Times are microseconds since 1970. Nothing is allocated. Thread-safe. */
#ifndef FLOTILLA_MOMENT_H
#define FLOTILLA_MOMENT_H

#include <stdint.h>

#include "lib/base/position.h"

#define SECOND_US ((int64_t)1000000)
#define MOMENT_TEXT_MAX 64
#define MOMENT_TIME_BYTES 40
#define MOMENT_WHY_BYTES 1024
#define CLOCKS_DIFFER_US (60 * SECOND_US) /* a client's may be ahead of the node's */
#define MOMENT_IN_FUTURE \
    "that time is in the future: a time without an offset such as +01:00 is in UTC"

/* The folder in a node's directory that has its history (lib/history/track.h), and the folder in that
 * one with the files that moment_ask names. */
#define HISTORY_DIRECTORY "flotilla.history"
#define MOMENTS_DIRECTORY HISTORY_DIRECTORY "/moments"

/* What is asked for. */
struct moment_wanted
{
    bool by_txid;
    uint64_t txid;
    int64_t time_us; /* INT64_MAX: the newest that there is */
    int64_t now_us;  /* what moment_parse was given */
};

/* What is found: a position, and when the database came to it. */
struct moment
{
    struct position position;
    int64_t time_us;
};

/* Returns NULL, or what is wrong with the text. A time more than CLOCKS_DIFFER_US in the future is
 * wrong, unless it has exactly six fractional digits: it may then be the time that was shown for a
 * transaction, from a clock that was ahead. The search for the moment has to check that. */
const char *moment_parse(const char *text, int64_t now_us, struct moment_wanted *out);

/* "2026-12-22 09:41:07.250000 UTC", for people; "2026-12-22T09:41:07.250000Z", for programs.
 * moment_parse reads both back exactly. Both return out. */
const char *moment_time(int64_t time_us, char out[MOMENT_TIME_BYTES]);
const char *moment_exact_time(int64_t time_us, char out[MOMENT_TIME_BYTES]);

/* "45 s", "12 min", "23 h", "7 d": rounded down. Returns out. */
const char *moment_span(int64_t span_us, char out[MOMENT_TIME_BYTES]);

#endif
