/* Moments as text; see moment.h. */
#include "core/moment.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#define DIGITS "0123456789"
#define CLOCKS_DIFFER_US (60 * SECOND_US) /* a client's may be ahead of the node's */

static const char forms[] = "a moment is a transaction's number (5120), an age ('10 minutes ago') "
                            "or a time in UTC ('2026-12-22 09:41:07')";

static const char *skip_blanks(const char *s)
{
    return s + strspn(s, " ");
}

/* ---- Ages ---------------------------------------------------------------------------------- */

/* The seconds of the unit that *s begins with; 0: it is none. */
static int64_t take_unit(const char **s)
{
    static const struct
    {
        const char *names[3];
        int64_t seconds;
    } units[] = {{{"s", "sec", "second"}, 1},
                 {{"m", "min", "minute"}, 60},
                 {{"h", "hr", "hour"}, 3600},
                 {{"d", "day", "day"}, 86400},
                 {{"w", "week", "week"}, 604800}};
    const char *word = *s;
    size_t n = 0;

    while (isalpha((unsigned char)word[n])) {
        n++;
    }
    *s += n;
    n -= n > 3 && tolower((unsigned char)word[n - 1]) == 's'; /* the plural; "ms" is none */
    for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
        for (size_t k = 0; k < 3; k++) {
            if (strlen(units[i].names[k]) == n && strncasecmp(units[i].names[k], word, n) == 0) {
                return units[i].seconds;
            }
        }
    }
    return 0;
}

static bool parse_age(const char *s, int64_t now_us, int64_t *time_us)
{
    int64_t seconds = 0;

    if (strcasecmp(s, "now") == 0) {
        *time_us = INT64_MAX;
        return true;
    }
    do {
        size_t n = strspn(s, DIGITS);
        int64_t count = n >= 1 && n <= 9 ? strtoll(s, NULL, 10) : -1, unit;

        s = skip_blanks(s + n);
        unit = take_unit(&s);
        if (count < 0 || unit == 0) {
            return false;
        }
        seconds += count * unit;
        s = skip_blanks(s);
    } while (*s != '\0' && strcasecmp(s, "ago") != 0);
    *time_us = seconds < now_us / SECOND_US ? now_us - seconds * SECOND_US : 0;
    return true;
}

/* ---- Times --------------------------------------------------------------------------------- */

/* Exactly n digits, behind one of the signs in `after` unless that is empty. -1: they are not
 * there, and *s stays. */
static int take_number(const char **s, const char *after, size_t n)
{
    const char *p = *s;
    int value = 0;

    if (after[0] != '\0' && (*p == '\0' || strchr(after, *p++) == NULL)) {
        return -1;
    }
    if (strspn(p, DIGITS) < n) {
        return -1;
    }
    for (size_t i = 0; i < n; i++) {
        value = value * 10 + (*p++ - '0');
    }
    *s = p;
    return value;
}

static int64_t take_fraction(const char **s)
{
    int64_t us = 0, worth = SECOND_US;

    if (**s == '.' && isdigit((unsigned char)(*s)[1])) {
        for (++*s; isdigit((unsigned char)**s); ++*s) {
            worth /= 10;
            us += (**s - '0') * worth;
        }
    }
    return us;
}

/* All that is left of the text. */
static bool parse_zone(const char *s, int64_t *east_s)
{
    int sign = *s == '-' ? -1 : 1, hours, minutes;

    *east_s = 0;
    if (*s == '\0' || strcasecmp(s, "Z") == 0 || strcasecmp(s, "UTC") == 0) {
        return true;
    }
    hours = take_number(&s, "+-", 2);
    minutes = *s == '\0' ? 0 : take_number(&s, *s == ':' ? ":" : "", 2);
    *east_s = (int64_t)sign * (hours * 3600 + minutes * 60);
    return *s == '\0' && hours >= 0 && hours <= 23 && minutes >= 0 && minutes <= 59;
}

static bool parse_time(const char *s, int64_t *time_us)
{
    struct tm tm = {0}, normal;
    int64_t fraction_us = 0, east_s, seconds;

    tm.tm_year = take_number(&s, "", 4) - 1900;
    tm.tm_mon = take_number(&s, "-", 2) - 1;
    tm.tm_mday = take_number(&s, "-", 2);
    tm.tm_hour = take_number(&s, " Tt", 2);
    tm.tm_min = take_number(&s, ":", 2);
    if (*s == ':') {
        tm.tm_sec = take_number(&s, ":", 2);
        fraction_us = take_fraction(&s);
    }
    normal = tm;
    seconds = timegm(&normal); /* makes February 30 a day in March */
    if (tm.tm_year < 70 || normal.tm_mon != tm.tm_mon || normal.tm_mday != tm.tm_mday ||
        normal.tm_hour != tm.tm_hour || normal.tm_min != tm.tm_min || normal.tm_sec != tm.tm_sec ||
        !parse_zone(skip_blanks(s), &east_s) || seconds < east_s) {
        return false;
    }
    *time_us = (seconds - east_s) * SECOND_US + fraction_us;
    return true;
}

/* ---- All of it ----------------------------------------------------------------------------- */

const char *moment_parse(const char *text, int64_t now_us, struct moment_wanted *out)
{
    struct moment_wanted w = {.by_txid = text[0] != '\0' && text[strspn(text, DIGITS)] == '\0'};

    if (strlen(text) > MOMENT_TEXT_MAX) {
        return forms;
    }
    if (w.by_txid) {
        errno = 0;
        w.txid = strtoull(text, NULL, 10);
        if (errno != 0) {
            return forms;
        }
    } else if (parse_time(text, &w.time_us)) {
        if (w.time_us > now_us + CLOCKS_DIFFER_US) {
            return "that time is in the future: a time without an offset such as +01:00 is in UTC";
        }
    } else if (!parse_age(text, now_us, &w.time_us)) {
        return forms;
    }
    *out = w;
    return NULL;
}

static size_t print_time(int64_t time_us, char between, char out[MOMENT_TIME_BYTES])
{
    time_t seconds = (time_t)(time_us / SECOND_US);
    struct tm tm = {0};
    size_t n;

    gmtime_r(&seconds, &tm);
    n = strftime(out, MOMENT_TIME_BYTES - 12, "%Y-%m-%d %H:%M:%S", &tm);
    if (n > 9) {
        out[n - 9] = between;
    }
    return n;
}

const char *moment_time(int64_t time_us, char out[MOMENT_TIME_BYTES])
{
    size_t n = print_time(time_us, ' ', out);

    snprintf(out + n, MOMENT_TIME_BYTES - n, " UTC");
    return out;
}

const char *moment_exact_time(int64_t time_us, char out[MOMENT_TIME_BYTES])
{
    size_t n = print_time(time_us, 'T', out);

    snprintf(out + n, MOMENT_TIME_BYTES - n, ".%06dZ", (int)(time_us % SECOND_US));
    return out;
}

const char *moment_span(int64_t span_us, char out[MOMENT_TIME_BYTES])
{
    long long s = span_us > 0 ? span_us / SECOND_US : 0;

    if (s < 120) {
        snprintf(out, MOMENT_TIME_BYTES, "%lld s", s);
    } else if (s < 2 * 3600) {
        snprintf(out, MOMENT_TIME_BYTES, "%lld min", s / 60);
    } else if (s < 3 * 86400) {
        snprintf(out, MOMENT_TIME_BYTES, "%lld h", s / 3600);
    } else {
        snprintf(out, MOMENT_TIME_BYTES, "%lld d", s / 86400);
    }
    return out;
}
