/* Dates and times of day; moment.h lists the forms.
 *
 * Locales put the same fields in different orders, so each field is recognised by its shape and may
 * come once, anywhere. A second step checks that the fields name exactly one time. Nothing depends
 * on the locale or the time zone of this process: all nodes must read a text alike. */
#include "lib/base/moment_date.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#define DIGITS "0123456789"
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define DAY_S 86400
#define YEAR_10000_S 253402300800
#define EXACT_DIGITS 6 /* of the fraction, in the times that are shown for transactions */

enum field { YEAR, MONTH, DAY, WEEKDAY, DAYS_AGO, HOUR, MINUTE, SECOND, IS_PM, EAST_MIN, N_FIELDS };

struct date
{
    const char *rest; /* of the text */
    const char *why;  /* if reading fails */
    bool has[N_FIELDS];
    int value[N_FIELDS]; /* 0 if absent */
    int64_t fraction_us;
    unsigned n_fraction_digits;
};

/* The names that date(1) prints, which are those of the tz database. */
static const struct
{
    const char *name;
    int east_min;
} zones[] = {{"Z", 0},      {"UTC", 0},    {"GMT", 0},    {"WET", 0},     {"WEST", 60},
             {"BST", 60},   {"CET", 60},   {"CEST", 120}, {"MET", 60},    {"MEST", 120},
             {"EET", 120},  {"EEST", 180}, {"MSK", 180},  {"IDT", 180},   {"WAT", 60},
             {"CAT", 120},  {"SAST", 120}, {"EAT", 180},  {"PKT", 300},   {"WIB", 420},
             {"WITA", 480}, {"WIT", 540},  {"HKT", 480},  {"JST", 540},   {"KST", 540},
             {"AWST", 480}, {"ACST", 570}, {"ACDT", 630}, {"AEST", 600},  {"AEDT", 660},
             {"ChST", 600}, {"NZST", 720}, {"NZDT", 780}, {"NST", -210},  {"NDT", -150},
             {"AST", -240}, {"ADT", -180}, {"EST", -300}, {"EDT", -240},  {"MST", -420},
             {"MDT", -360}, {"PDT", -420}, {"HST", -600}, {"AKST", -540}, {"AKDT", -480},
             {"HDT", -540}, {"SST", -660}};

/* Each message begins with a name that the tz database gives to several zones. */
#define SEVERAL " names several time zones: write the offset instead, such as "
static const char *const ambiguous_zones[] = {
    "CST" SEVERAL "-06:00 (North America), -05:00 (Cuba) or +08:00 (China)",
    "CDT" SEVERAL "-05:00 (North America) or -04:00 (Cuba)",
    "IST" SEVERAL "+05:30 (India), +02:00 (Israel) or +01:00 (Ireland)",
    "PST" SEVERAL "-08:00 (North America) or +08:00 (Philippines)"};

/* ---- Reading the fields -------------------------------------------------------------------- */

/* False if the text has this field twice. */
static bool set(struct date *d, enum field f, int value)
{
    bool is_new = !d->has[f];

    d->has[f] = true;
    d->value[f] = value;
    return is_new;
}

/* Consumes the next character if it is one of these. */
static bool take_sign(struct date *d, const char *signs)
{
    bool is_there = strspn(d->rest, signs) > 0;

    d->rest += is_there;
    return is_there;
}

/* Consumes n digits. -1 if there are fewer. */
static int take_digits(struct date *d, size_t n)
{
    int value = 0;

    if (strspn(d->rest, DIGITS) < n) {
        return -1;
    }
    for (size_t i = 0; i < n; i++) {
        value = value * 10 + (*d->rest++ - '0');
    }
    return value;
}

static bool take_field(struct date *d, enum field f, size_t digits_min, size_t digits_max)
{
    size_t n = strspn(d->rest, DIGITS);

    return n >= digits_min && n <= digits_max && set(d, f, take_digits(d, n));
}

/* `date -Ins` writes a comma. */
static void take_fraction(struct date *d)
{
    int64_t worth = SECOND_US;

    if (strspn(d->rest, ".,") != 1 || strspn(d->rest + 1, DIGITS) == 0) {
        return;
    }
    for (d->rest++; strspn(d->rest, DIGITS) > 0; d->n_fraction_digits++) {
        worth /= 10;
        d->fraction_us += take_digits(d, 1) * worth;
    }
}

/* 9:05, 09:41:07.25 */
static bool take_clock(struct date *d)
{
    if (!take_field(d, HOUR, 1, 2) || !take_sign(d, ":") || !take_field(d, MINUTE, 2, 2)) {
        return false;
    }
    if (take_sign(d, ":")) {
        if (!take_field(d, SECOND, 2, 2)) {
            return false;
        }
        take_fraction(d);
    }
    return true;
}

/* 2026-12-22, 2026/12/22, 2026-12-22T09:41 */
static bool take_iso_date(struct date *d)
{
    return take_field(d, YEAR, 4, 4) && take_sign(d, "-/") && take_field(d, MONTH, 1, 2) &&
           take_sign(d, "-/") && take_field(d, DAY, 1, 2) && (!take_sign(d, "Tt") || take_clock(d));
}

/* +01, +0100, +01:00. Only after a time of day, or 2026-12-22-09:41 would pass for midnight. */
static bool take_offset(struct date *d)
{
    int sign = *d->rest++ == '-' ? -1 : 1, hours = take_digits(d, 2), minutes = 0;

    if (take_sign(d, ":") || strspn(d->rest, DIGITS) > 0) {
        minutes = take_digits(d, 2);
    }
    return d->has[HOUR] && hours >= 0 && hours <= 23 && minutes >= 0 && minutes <= 59 &&
           strspn(d->rest, DIGITS) == 0 && set(d, EAST_MIN, sign * (hours * 60 + minutes));
}

/* What follows a number tells which field it is. */
static bool take_number(struct date *d)
{
    size_t n = strspn(d->rest, DIGITS);
    const char *after = d->rest + n, *word = after + strspn(after, " ");
    bool has_separator = strspn(after, "-/.") > 0;

    if (*after == ':') {
        return take_clock(d);
    }
    if (n == 4) {
        return has_separator ? take_iso_date(d) : take_field(d, YEAR, 4, 4);
    }
    if (has_separator && (*after == '/' || after[1 + strspn(after + 1, DIGITS)] == *after)) {
        d->why = "countries differ in the order of day and month: write the date as "
                 "year-month-day, such as 2026-12-22";
        return false;
    }
    if (strncasecmp(word, "am", 2) == 0 || strncasecmp(word, "pm", 2) == 0) {
        return take_field(d, HOUR, 1, 2);
    }
    return take_field(d, DAY, 1, 2);
}

static bool is_word(const char *word, size_t n, const char *name)
{
    return strlen(name) == n && strncasecmp(word, name, n) == 0;
}

static bool set_zone(struct date *d, const char *word, size_t n)
{
    for (size_t i = 0; i < sizeof zones / sizeof *zones; i++) {
        if (is_word(word, n, zones[i].name)) {
            return set(d, EAST_MIN, zones[i].east_min);
        }
    }
    for (size_t i = 0; i < sizeof ambiguous_zones / sizeof *ambiguous_zones; i++) {
        if (n == 3 && strncasecmp(word, ambiguous_zones[i], n) == 0) {
            d->why = ambiguous_zones[i];
        }
    }
    return false;
}

static bool take_word(struct date *d)
{
    static const struct
    {
        enum field field;
        int first;
        const char *names[13];
    } lists[] = {
        {MONTH, 1, {"January", "February", "March", "April", "May", "June", "July", "August",
                    "September", "October", "November", "December"}},
        {WEEKDAY, 0, {"Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"}},
        {DAYS_AGO, 0, {"today", "yesterday"}},
        {IS_PM, 0, {"am", "pm"}}};
    const char *word = d->rest;
    size_t n = strspn(word, LETTERS);

    d->rest += n;
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) {
        bool may_be_short = n >= 3 && (lists[i].field == MONTH || lists[i].field == WEEKDAY);

        for (int k = 0; lists[i].names[k] != NULL; k++) {
            const char *name = lists[i].names[k];

            if (may_be_short ? strncasecmp(word, name, n) == 0 : is_word(word, n, name)) {
                return set(d, lists[i].field, lists[i].first + k);
            }
        }
    }
    return is_word(word, n, "at") || set_zone(d, word, n);
}

static bool take_fields(struct date *d)
{
    bool ok = true;

    while (ok && *d->rest != '\0') {
        if (strspn(d->rest, DIGITS) > 0) {
            ok = take_number(d);
        } else if (strspn(d->rest, "+-") > 0) {
            ok = take_offset(d);
        } else {
            ok = take_word(d);
        }
        d->rest += strspn(d->rest, " \t,");
    }
    return ok;
}

/* ---- What they mean. These return NULL, or what is wrong ----------------------------------- */

static bool names_a_day(const struct date *d)
{
    return d->has[YEAR] || d->has[MONTH] || d->has[DAY] || d->has[WEEKDAY];
}

/* In days since 1970. */
static const char *find_named_day(const struct date *d, int64_t *day)
{
    const int *v = d->value;
    struct tm tm = {.tm_year = v[YEAR] - 1900, .tm_mon = v[MONTH] - 1, .tm_mday = v[DAY]};

    if (d->has[DAYS_AGO] || (!d->has[MONTH] && !d->has[WEEKDAY])) {
        return MOMENT_FORMS;
    }
    if (!d->has[YEAR] || !d->has[MONTH] || !d->has[DAY]) {
        return "the date is incomplete: give year, month and day, such as '2026-12-22 14:00'";
    }
    *day = timegm(&tm) / DAY_S; /* makes February 30 a day in March */
    if (tm.tm_mon != v[MONTH] - 1 || tm.tm_mday != v[DAY]) {
        return "there is no such date: write it as year-month-day, such as 2026-12-22";
    }
    if (d->has[WEEKDAY] && tm.tm_wday != v[WEEKDAY]) {
        return "that date is on another weekday: correct the date, or leave out the weekday";
    }
    return NULL;
}

static const char *read_calendar(struct date *d, int64_t now_s, int64_t *seconds)
{
    const int *v = d->value;
    int64_t day, hour, east_s;

    if (!take_fields(d)) {
        return d->why;
    }
    east_s = (int64_t)v[EAST_MIN] * 60;
    day = (now_s + east_s) / DAY_S - v[DAYS_AGO];
    if (names_a_day(d)) {
        const char *why = find_named_day(d, &day);

        if (why != NULL) {
            return why;
        }
    } else if (!d->has[HOUR]) {
        return d->has[DAYS_AGO] ? "that is a whole day: add a time ('yesterday 14:00', "
                                  "'today 9:05'), or give an age ('24 hours ago')"
                                : MOMENT_FORMS;
    }
    if (v[HOUR] > 23 || v[MINUTE] > 59 || v[SECOND] > 59 ||
        (d->has[IS_PM] && (v[HOUR] < 1 || v[HOUR] > 12))) {
        return "there is no such time of day: write it as 14:05 or 2:05pm";
    }
    hour = d->has[IS_PM] ? v[HOUR] % 12 + 12 * v[IS_PM] : v[HOUR];
    *seconds = day * DAY_S + (hour * 60 + v[MINUTE]) * 60 + v[SECOND] - east_s;
    if (!names_a_day(d) && !d->has[DAYS_AGO] && *seconds > now_s) {
        return "that time is still to come today: put 'yesterday' before it, or, if it is not in "
               "UTC, add an offset such as +01:00";
    }
    return NULL;
}

static const char *read_epoch(struct date *d, int64_t *seconds)
{
    size_t n = strspn(d->rest, DIGITS);

    *seconds = strtoll(d->rest, NULL, 10);
    d->rest += n;
    take_fraction(d);
    if (n == 0 || *d->rest != '\0' || *seconds >= YEAR_10000_S) {
        return "@ takes the seconds since 1970, such as @1790000000 or @1790000000.25";
    }
    return NULL;
}

const char *moment_parse_date(const char *text, int64_t now_us, int64_t *time_us)
{
    struct date d = {.rest = text, .why = MOMENT_FORMS};
    int64_t seconds = 0, us;
    const char *why = take_sign(&d, "@") ? read_epoch(&d, &seconds)
                                         : read_calendar(&d, now_us / SECOND_US, &seconds);

    if (why != NULL) {
        return why;
    }
    if (seconds < 0 || seconds >= YEAR_10000_S) {
        return "the year must be from 1970 to 9999";
    }
    us = seconds * SECOND_US + d.fraction_us;
    if (us > now_us + CLOCKS_DIFFER_US && d.n_fraction_digits != EXACT_DIGITS) {
        return MOMENT_IN_FUTURE;
    }
    *time_us = us;
    return NULL;
}
