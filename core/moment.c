/* Moments as text; see moment.h. */
#include "core/moment.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "core/moment_date.h"

#define DIGITS "0123456789"
#define WHITE_SPACE " \t\n\v\f\r"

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
    n -= n > 2 && tolower((unsigned char)word[n - 1]) == 's'; /* the plural; "ms" is none */
    for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
        for (size_t k = 0; k < 3; k++) {
            if (strlen(units[i].names[k]) == n && strncasecmp(units[i].names[k], word, n) == 0) {
                return units[i].seconds;
            }
        }
    }
    return 0;
}

/* A number, or the article in "an hour ago". -1: neither. */
static int64_t take_count(const char **s)
{
    const char *word = *s;
    size_t n = strspn(word, DIGITS);

    if (strncasecmp(word, "a ", 2) == 0 || strncasecmp(word, "an ", 3) == 0) {
        *s = skip_blanks(word + 2);
        return 1;
    }
    *s = skip_blanks(word + n);
    return n >= 1 && n <= 9 ? strtoll(word, NULL, 10) : -1;
}

static bool parse_age(const char *s, int64_t now_us, int64_t *time_us)
{
    int64_t seconds = 0;

    if (strcasecmp(s, "now") == 0) {
        *time_us = INT64_MAX;
        return true;
    }
    do {
        int64_t count = take_count(&s), unit = take_unit(&s);

        if (count < 0 || unit == 0) {
            return false;
        }
        seconds += count * unit;
        s = skip_blanks(s);
    } while (*s != '\0' && strcasecmp(s, "ago") != 0);
    *time_us = seconds < now_us / SECOND_US ? now_us - seconds * SECOND_US : 0;
    return true;
}

/* ---- All of it ----------------------------------------------------------------------------- */

/* False if the text is too long even without the white space around it. */
static bool trim(const char *text, char out[MOMENT_TEXT_MAX + 1])
{
    size_t n;

    text += strspn(text, WHITE_SPACE);
    n = strlen(text);
    while (n > 0 && strchr(WHITE_SPACE, text[n - 1]) != NULL) {
        n--;
    }
    if (n > MOMENT_TEXT_MAX) {
        return false;
    }
    memcpy(out, text, n);
    out[n] = '\0';
    return true;
}

const char *moment_parse(const char *text, int64_t now_us, struct moment_wanted *out)
{
    struct moment_wanted w = {.now_us = now_us};
    char s[MOMENT_TEXT_MAX + 1] = "";
    const char *why = NULL;

    if (!trim(text, s) || s[0] == '\0') {
        return MOMENT_FORMS;
    }
    w.by_txid = s[strspn(s, DIGITS)] == '\0';
    if (w.by_txid) {
        errno = 0;
        w.txid = strtoull(s, NULL, 10);
        why = errno != 0 ? MOMENT_FORMS : NULL;
    } else if (!parse_age(s, now_us, &w.time_us)) {
        why = moment_parse_date(s, now_us, &w.time_us);
    }
    if (why == NULL) {
        *out = w;
    }
    return why;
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

    snprintf(out + n, MOMENT_TIME_BYTES - n, ".%06d UTC", (int)(time_us % SECOND_US));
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
