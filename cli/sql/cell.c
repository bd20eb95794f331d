/* The values in CSV fields; see sheet.h. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "cli/sql/sheet.h"

#define DIGITS "0123456789"

/* SQLite's 15 digits, or as many more as it takes to get v back. It has a point, or is Inf. */
static char *real_text(double v)
{
    char *text = sql_format("%!.15g", v);

    for (int digits = 16; digits <= 17 && strtod(text, nullptr) != v; digits++) {
        char more[32];
        int n = snprintf(more, sizeof more, "%#.*g", digits, v);

        free(text);
        text = format("%s%s", more, more[n - 1] == '.' ? "0" : "");
    }
    return text;
}

char *cell_text(json_t *v, bool *is_text)
{
    const char *blob = json_string_value(json_object_get(v, "blob")), *hex = json_string_value(json_object_get(v, "text"));
    char *text = hex != nullptr ? sql_text_of_hex(hex) : nullptr;

    *is_text = json_is_string(v) || text != nullptr;
    if (hex != nullptr) {
        return text != nullptr ? text : format("CAST(X'%s' AS TEXT)", hex);
    }
    return blob != nullptr ? format("X'%s'", blob) : json_is_real(v) ? real_text(json_real_value(v)) : sql_value(v);
}

enum cell_type cell_type(const char *text)
{
    bool is_cast = strncmp(text, "CAST(", 5) == 0, is_same;
    const char *p = is_cast ? text + 5 : text;
    char *again;

    if (strncmp(p, "X'", 2) == 0) {
        size_t n = strspn(p + 2, DIGITS "abcdefABCDEF");

        is_same = n % 2 == 0 && strcmp(p + 2 + n, is_cast ? "' AS TEXT)" : "'") == 0;
        return !is_same ? CELL_TEXT : is_cast ? CELL_BYTES : CELL_BLOB;
    }
    if (text[strspn(text, DIGITS "+-.eInf")] != '\0' || strpbrk(text, ".I") == nullptr) {
        return strcmp(json_text_digits(strtoll(text, nullptr, 10), (char[JSON_DIGITS_BYTES]){}), text) == 0 ? CELL_NUMBER : CELL_TEXT;
    }
    again = real_text(strtod(text, nullptr));
    is_same = strcmp(again, text) == 0;
    free(again);
    return is_same ? CELL_NUMBER : CELL_TEXT;
}

bool cell_number(const char *text, char decimal, bool may_round, struct buf *to)
{
    size_t sign = text[0] == '-' || text[0] == '+', digits = strspn(text + sign, DIGITS);
    char *plain = must(strdup(text)), *at, *end;

    if (decimal != 0) { /* French spreadsheets put no-break spaces between the thousands */
        plain = sql_replace(sql_replace(plain, "\u00A0", " "), "\u202F", " ");
    }
    const char *p = at = plain + sign + digits;
    bool has_groups = decimal != 0 && digits >= 1 && digits <= 3 && text[sign] != '0' && strspn(p, decimal == ',' ? ". '" : ", '") > 0;

    for (char mark = *p; has_groups && *p == mark && strspn(p + 1, DIGITS) == 3; p += 4) {
        at = (char *)memmove(at, p + 1, 3) + 3;
    }
    memmove(at, p, strlen(p) + 1);
    if (decimal == ',' && (*at == ',' || *at == '.')) {
        *at = *at == ',' ? '.' : ','; /* a point that is left over makes it no number */
    }
    errno = 0;
    long long integer = strtoll(plain, &end, 10);
    bool is_whole = *end == '\0', fits = errno == 0;
    double real = strtod(plain, &end); /* which also takes NaN and hexadecimal numbers */
    bool is_number = end > plain && *end == '\0' && (!is_whole || fits || may_round) &&
                     (plain[strspn(plain, DIGITS "+-.eE")] == '\0' || strcmp(plain + sign, "Inf") == 0 ||
                      strcmp(plain + sign, "Infinity") == 0);

    free(plain);
    if (is_number && to != nullptr) {
        char *literal = is_whole && fits ? format("%lld", integer) : sql_exact_real(real);

        sql_append(to, literal, strlen(literal));
        free(literal);
    }
    return is_number;
}
