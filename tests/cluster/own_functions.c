/* An application's extension, for test_newer_sqlite.py. It replaces lower() and NOCASE with ones that know the
 * letters of Latin-1, and adds fold(). */
#include <sqlite3ext.h>
#include <stddef.h>

SQLITE_EXTENSION_INIT1

static int folded_at(const unsigned char *text, int i)
{
    int c = text[i];

    return (c >= 'A' && c <= 'Z') || (i > 0 && text[i - 1] == 0xc3 && c < 0x9f) ? c + 0x20 : c;
}

static void fold(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    unsigned char *text = (unsigned char *)sqlite3_mprintf("%s", sqlite3_value_text(v[n - 1]));

    for (int i = 0; text != NULL && text[i] != '\0'; i++) {
        text[i] = (unsigned char)folded_at(text, i);
    }
    sqlite3_result_text(ctx, (char *)text, -1, sqlite3_free);
}

static int compare(void *data, int a_bytes, const void *a, int b_bytes, const void *b)
{
    (void)data;
    for (int i = 0; i < a_bytes && i < b_bytes; i++) {
        if (folded_at(a, i) != folded_at(b, i)) {
            return folded_at(a, i) - folded_at(b, i);
        }
    }
    return a_bytes - b_bytes;
}

int sqlite3_extension_init(sqlite3 *db, char **error, const sqlite3_api_routines *api);

int sqlite3_extension_init(sqlite3 *db, char **error, const sqlite3_api_routines *api)
{
    const int flags = SQLITE_UTF8 | SQLITE_DETERMINISTIC | SQLITE_INNOCUOUS;

    (void)error;
    SQLITE_EXTENSION_INIT2(api);
    return sqlite3_create_function(db, "lower", 1, flags, NULL, fold, NULL, NULL) ||
           sqlite3_create_function(db, "fold", 1, flags, NULL, fold, NULL, NULL) ||
           sqlite3_create_collation(db, "NOCASE", SQLITE_UTF8, NULL, compare);
}
