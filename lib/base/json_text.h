/* The commonest values of SQL as text: printable ASCII, and integers. An export has millions of them. */
#ifndef FLOTILLA_JSON_TEXT_H
#define FLOTILLA_JSON_TEXT_H

#include <stddef.h>
#include <stdint.h>

#define JSON_DIGITS_BYTES 21

/* How many of the first n bytes are printable ASCII, without quotes and backslashes. */
size_t json_text_plain(const char *text, size_t n);

/* v in decimal, somewhere in room. */
const char *json_text_digits(int64_t v, char room[JSON_DIGITS_BYTES]);

#endif
