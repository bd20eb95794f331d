/* See plain_text.h. */
#include "lib/base/plain_text.h"

#include <stdint.h>
#include <string.h>

/* The character at s and its bytes; 0 if that is not UTF-8. A NUL ends every loop. */
static size_t read_character(const char *s, uint32_t *c)
{
    static const uint32_t least[] = {0, 0, 0x80, 0x800, 0x10000};
    uint8_t first = (uint8_t)s[0];
    size_t n = first < 0x80 ? 1 : first >> 5 == 6 ? 2 : first >> 4 == 14 ? 3 : first >> 3 == 30 ? 4 : 0;

    if (n < 2) {
        *c = first;
        return n;
    }
    *c = first & (0x7fu >> n);
    for (size_t i = 1; i < n; i++) {
        if (((uint8_t)s[i] & 0xc0) != 0x80) {
            return 0;
        }
        *c = *c << 6 | ((uint8_t)s[i] & 0x3f);
    }
    return *c >= least[n] && *c <= 0x10ffff && *c >> 11 != 0xd800 >> 11 ? n : 0;
}

static bool does_something(uint32_t c)
{
    return c < 0x20 || (c >= 0x7f && c < 0xa0) || c == 0x061c || c == 0x200e || c == 0x200f ||
           (c >= 0x2028 && c <= 0x202e) || (c >= 0x2066 && c <= 0x2069);
}

size_t plain_text(char *s, char instead)
{
    size_t from = 0, to = 0;

    while (s[from] != '\0') {
        uint32_t c;
        size_t n = read_character(s + from, &c);

        if (n == 0 || does_something(c)) {
            s[to++] = instead;
        } else {
            memmove(s + to, s + from, n);
            to += n;
        }
        from += n == 0 ? 1 : n;
    }
    s[to] = '\0';
    return to;
}

char *shell_quote(const char *text, char *out)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./:,";
    const char *quote = text[0] != '\0' && text[strspn(text, plain)] == '\0' ? "" : "'";
    char *end = stpcpy(out, quote);

    for (; *text != '\0'; text++) {
        end = *text == '\'' ? stpcpy(end, "'\\''") : mempcpy(end, text, 1);
    }
    stpcpy(end, quote);
    return out;
}
