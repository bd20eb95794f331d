/* Moments as text; see moment.h. */
#include "lib/base/moment.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "lib/base/moment_date.h"
#include "lib/base/units.h"

#define DIGITS "0123456789"
#define WHITE_SPACE " \t\n\v\f\r"

/* ---- Ages ---------------------------------------------------------------------------------- */

static bool parse_age(const char *s, int64_t now_us, int64_t *time_us)
{
    char span[MOMENT_TEXT_MAX + 1];
    size_t n = strlen(s);
    struct amount age;

    if (strcasecmp(s, "now") == 0) {
        *time_us = INT64_MAX;
        return true;
    }
    snprintf(span, sizeof span, "%.*s", (int)(n > 4 && strcasecmp(s + n - 4, " ago") == 0 ? n - 4 : n), s);
    if (!units_parse(UNITS_SECONDS, span, &age) || age.is_bare) {
        return false;
    }
    *time_us = age.n < (uint64_t)(now_us / SECOND_US) ? now_us - (int64_t)age.n * SECOND_US : 0;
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
