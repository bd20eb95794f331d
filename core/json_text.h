/* JSON as text, for SQL's requests and answers, which have megabytes of it. jansson goes through them a byte at a time.
 * These functions take the common cases in runs, and leave all others to jansson, which also words every error. */
#ifndef FLOTILLA_JSON_TEXT_H
#define FLOTILLA_JSON_TEXT_H

#include <jansson.h>
#include <stdint.h>

#define JSON_DIGITS_BYTES 21

/* How many of the first n bytes are printable ASCII, without quotes and backslashes. */
size_t json_text_plain(const char *text, size_t n);

/* v in decimal, somewhere in room. */
const char *json_text_digits(int64_t v, char room[JSON_DIGITS_BYTES]);

/* As json_loadb. */
json_t *json_text_read(const char *text, size_t n, size_t flags, json_error_t *error);

#endif
