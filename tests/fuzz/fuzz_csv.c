/* CSV for .import (cli/sql/csv.h): the input is a file.
 *
 *  - a field lies inside what it consumes, and only the end of the input consumes nothing
 *  - a beginning of the input gives "partial" or what the whole input gives, so it does not matter
 *    how a pipe cuts it
 *  - any bytes, written as a field in quotes, are read back as they were */
#include <string.h>

#include "cli/sql/csv.h"
#include "tests/fuzz/fuzz.h"

#define CUTS_MAX 64 /* for each field */

static struct csv_form form;

/* Each beginning is a copy, so that the sanitizer sees a read beyond it. */
static void check_beginnings(const char *p, size_t n, enum csv_result whole, struct csv_field f)
{
    for (size_t cut = 1; cut <= n && cut <= CUTS_MAX; cut++) {
        char *copy = malloc(cut);
        struct csv_field g;
        enum csv_result result;

        REQUIRE(copy != NULL);
        memcpy(copy, p, cut);
        result = csv_field(form, copy, cut, false, &g);
        REQUIRE(result == CSV_PARTIAL || result == whole);
        REQUIRE(result != CSV_FIELD ||
                (g.n == f.n && g.consumed == f.consumed && g.last == f.last));
        free(copy);
    }
}

static void check_round_trip(const char *p, size_t n)
{
    char *text = malloc(2 * n + 2), *value = malloc(2 * n + 1);
    struct csv_field f;
    size_t length = 0;

    REQUIRE(text != NULL && value != NULL);
    text[length++] = '"';
    for (size_t i = 0; i < n; i++) {
        if (p[i] == '"') {
            text[length++] = '"';
        }
        text[length++] = p[i];
    }
    text[length++] = '"';
    REQUIRE(csv_field(form, text, length, true, &f) == CSV_FIELD && f.last && f.consumed == length);
    REQUIRE(csv_value(&f, value) == n && (n == 0 || memcmp(value, p, n) == 0));
    free(value);
    free(text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    const char *p = (const char *)data;

    form = (struct csv_form){0};
    REQUIRE(csv_guess(&form, p, n, true, n % 4) != ',' && form.separator != 0 && form.row_end != 0);
    check_round_trip(p, n);
    while (n > 0) {
        struct csv_field f = {0};
        enum csv_result result = csv_field(form, p, n, true, &f);

        REQUIRE(result != CSV_PARTIAL);
        check_beginnings(p, n, result, f);
        if (result != CSV_FIELD) {
            break;
        }
        REQUIRE(f.consumed > 0 && f.consumed <= n && f.text >= p && f.text + f.n <= p + f.consumed);
        p += f.consumed;
        n -= f.consumed;
    }
    return 0;
}
