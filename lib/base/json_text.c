/* See json_text.h. */
#include "lib/base/json_text.h"

#include <string.h>

size_t json_text_plain(const char *text, size_t n)
{
    size_t i = 0;

    for (uint8_t v __attribute__((vector_size(16))); n - i >= sizeof v; i += sizeof v) {
        memcpy(&v, text + i, sizeof v);
        uint64_t stops __attribute__((vector_size(16))) = (typeof(stops))((v < ' ') | (v > '~') | (v == '"') | (v == '\\'));

        if ((stops[0] | stops[1]) != 0) {
            break;
        }
    }
    while (i < n && text[i] >= ' ' && text[i] <= '~' && text[i] != '"' && text[i] != '\\') {
        i++;
    }
    return i;
}

const char *json_text_digits(int64_t v, char room[JSON_DIGITS_BYTES])
{
    char *p = room + JSON_DIGITS_BYTES - 1;

    *p = '\0';
    for (uint64_t left = v < 0 ? -(uint64_t)v : (uint64_t)v; left > 0 || *p == '\0'; left /= 10) {
        *--p = (char)('0' + left % 10);
    }
    p[-1] = '-';
    return p - (v < 0);
}
