/* See unistr.h. The escapes are \\, \XXXX, \uXXXX, \+XXXXXX and \UXXXXXXXX. */
#include "workers/sql/unistr.h"

#include <ctype.h>
#include <stdint.h>
#include <stdlib.h>

/* p is behind a backslash. Returns the end of the escape, or NULL if it is invalid. */
static const char *read_escape(const char *p, uint32_t *c)
{
    int n = *p == 'U' ? 8 : *p == '+' ? 6 : 4;
    char digits[9] = "";

    if (*p == '\\') {
        *c = '\\';
        return p + 1;
    }
    p += *p == 'u' || n > 4;
    for (int i = 0; i < n; i++) {
        if (!isxdigit((unsigned char)p[i])) {
            return NULL;
        }
        digits[i] = p[i];
    }
    *c = (uint32_t)strtoul(digits, NULL, 16);
    return *c <= 0x10ffff ? p + n : NULL;
}

static char *put_utf8(char *to, uint32_t c)
{
    static const uint8_t lead[] = {0, 0xc0, 0xe0, 0xf0};
    int more = (c >= 0x80) + (c >= 0x800) + (c >= 0x10000);

    *to++ = (char)(lead[more] | c >> 6 * more);
    while (more-- > 0) {
        *to++ = (char)(0x80 | (c >> 6 * more & 0x3f));
    }
    return to;
}

static void unistr(sqlite3_context *ctx, int argc, sqlite3_value **argv)
{
    const char *p = (const char *)sqlite3_value_text(argv[0]);
    size_t n = (size_t)sqlite3_value_bytes(argv[0]);
    char *text, *to;
    uint32_t c;

    (void)argc;
    if (p == NULL) {
        return;
    }
    text = to = sqlite3_malloc64(n + 1); /* no character is longer than its escape */
    if (text == NULL) {
        sqlite3_result_error_nomem(ctx);
        return;
    }
    for (const char *end = p + n; p < end;) {
        if (*p != '\\') {
            *to++ = *p++;
        } else if ((p = read_escape(p + 1, &c)) != NULL) {
            to = put_utf8(to, c);
        } else {
            sqlite3_free(text);
            sqlite3_result_error(ctx, "invalid Unicode escape", -1);
            return;
        }
    }
    sqlite3_result_text64(ctx, text, (size_t)(to - text), sqlite3_free, SQLITE_UTF8);
}

/* DIRECTONLY: applications on this node lack the function, so the schema must not depend on it. */
int sql_add_unistr(sqlite3 *db)
{
    if (sqlite3_libversion_number() >= 3050000) {
        return SQLITE_OK;
    }
    return sqlite3_create_function(db, "unistr", 1, SQLITE_UTF8 | SQLITE_DIRECTONLY, NULL, unistr, NULL,
                                   NULL);
}
