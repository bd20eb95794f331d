/* Text of others on a terminal: it is shown, and does nothing.
 *
 * Terminals obey control characters: C0 (U+0000 to U+001F), DEL, and C1 (U+0080 to U+009F). Marks
 * for the direction of writing, and U+2028 and U+2029, change how the text around them reads. What
 * is not UTF-8 may be any of these in another encoding. All other characters are left alone. */
#ifndef FLOTILLA_PLAIN_TEXT_H
#define FLOTILLA_PLAIN_TEXT_H

#include <stddef.h>

/* Put `instead` in the place of each such character; s gets shorter at most. Returns its length. */
size_t plain_text(char *s, char instead);

/* The text as one word for a shell, quoted if need be. Returns out, which has SHELL_BYTES(its length). */
#define SHELL_BYTES(length) (4 * (length) + 3)
char *shell_quote(const char *text, char *out);

#endif
