/* The part of moment_parse that reads dates and times of day. */
#ifndef FLOTILLA_MOMENT_DATE_H
#define FLOTILLA_MOMENT_DATE_H

#include "lib/base/moment.h"

#define MOMENT_FORMS                                                                      \
    "a moment is a transaction's number (5120), an age ('10 minutes ago') or a time in UTC " \
    "('2026-12-22 09:41:07', 'yesterday 14:00', @1790000000)"

/* The text has no white space around it. Returns NULL, or what is wrong with it. */
const char *moment_parse_date(const char *text, int64_t now_us, int64_t *time_us);

#endif
