/* See setting_file.h. */
#include "lib/base/setting_file.h"

#include <ctype.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define ALNUM "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
#define NAME_BYTES ALNUM "_-*"

static size_t length_of_string(const char *s)
{
    size_t n = 1;

    while (s[n] != '\0' && s[n] != '"') {
        n += s[n] == '\\' && s[n + 1] != '\0' ? 2 : 1;
    }
    return n + (s[n] == '"');
}

/* Of the comment, string, name or number at s, or 1. */
static size_t length_of_piece(const char *s)
{
    if (s[0] == '#' || strncmp(s, "//", 2) == 0) {
        return strcspn(s, "\n");
    }
    if (strncmp(s, "/*", 2) == 0) {
        const char *end = strstr(s + 2, "*/");

        return end != nullptr ? (size_t)(end + 2 - s) : strlen(s);
    }
    if (s[0] == '"') {
        return length_of_string(s);
    }
    if (isdigit((unsigned char)s[0])) {
        return strspn(s, "0123456789abcdefABCDEFxXL.");
    }
    return isalpha((unsigned char)s[0]) ? strspn(s, NAME_BYTES) : 1;
}

static void put_piece(FILE *out, const char *s, size_t n)
{
    bool hex = s[0] == '0' && tolower((unsigned char)s[1]) == 'x';
    unsigned long long v = 0;
    char *end = nullptr;

    if (isdigit((unsigned char)s[0])) {
        v = strtoull(s, &end, hex ? 16 : 10);
    }
    if (end == s + n && v > INT32_MAX) {
        fprintf(out, "%lldL", v < INT64_MAX ? (long long)v : (long long)INT64_MAX);
    } else {
        fwrite(s, 1, n, out);
    }
}

/* Of a value at s that ends its statement and is neither a number, true nor false; else 0. */
static size_t length_of_words(const char *s)
{
    size_t n = isalnum((unsigned char)s[0]) ? strspn(s, ALNUM "., \t") : 0;
    char *end;

    if (strchr(";#\n", s[n]) == nullptr && strncmp(s + n, "//", 2) != 0 && strncmp(s + n, "/*", 2) != 0) {
        return 0;
    }
    while (n > 0 && !isalnum((unsigned char)s[n - 1])) {
        n--;
    }
    (void)strtoull(s, &end, tolower((unsigned char)s[n > 0]) == 'x' ? 16 : 10);
    return end + strspn(end, "L") >= s + n || (n == 4 && strncasecmp(s, "true", n) == 0) ||
                   (n == 5 && strncasecmp(s, "false", n) == 0) ? 0 : n;
}

size_t setting_file_put(FILE *out, const char *text, bool is_included)
{
    size_t gap = text[0] == '=' || text[0] == ':' ? 1 + strspn(text + 1, " \t") : 0;
    size_t n = gap > 0 && !is_included ? length_of_words(text + gap) : 0;

    if (n > 0) {
        fprintf(out, "=\"%.*s\"", (int)n, text + gap);
        return gap + n;
    }
    n = length_of_piece(text);
    put_piece(out, text, n);
    return n;
}
