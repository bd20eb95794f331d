/* Results as a table, JSON or CSV. What is shown on a terminal cannot move its cursor. */
#include <ctype.h>
#include <limits.h>
#include <locale.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <wchar.h>

#include <sqlite3.h>

#include "cli/sql/sql.h"
#include "core/plain_text.h"

/* ---- Values ---------------------------------------------------------------------------------- */

/* Hexadecimal digits of bytes that are text; NULL: they are none. */
static char *text_of_hex(const char *hex)
{
    size_t n = strlen(hex) / 2;
    char *text = must(calloc(n + 1, 1));
    json_t *v;

    for (size_t i = 0; i < n; i++) {
        const char pair[] = {hex[2 * i], hex[2 * i + 1], '\0'};

        text[i] = (char)strtoul(pair, NULL, 16);
    }
    v = strlen(text) == n ? json_string(text) : NULL;
    if (v == NULL) {
        free(text);
        return NULL;
    }
    json_decref(v);
    return text;
}

static char *value_of_object(json_t *v)
{
    void *member = json_object_iter(v);
    const char *type = member != NULL ? json_object_iter_key(member) : "";
    const char *s = member != NULL ? json_string_value(json_object_iter_value(member)) : NULL;
    char *text;

    if (s == NULL || strcmp(type, "integer") == 0 || strcmp(type, "real") == 0) {
        return format("%s", s != NULL ? s : "?");
    }
    text = text_of_hex(s);
    return text != NULL ? text : format("X'%s'", s);
}

static char *real_text(const char *how, double v)
{
    char text[64];

    sqlite3_snprintf(sizeof text, text, how, v);
    return must(strdup(text));
}

char *sql_value(json_t *v)
{
    switch (v != NULL ? json_typeof(v) : JSON_NULL) {
        case JSON_STRING:
            return must(strdup(json_string_value(v)));
        case JSON_INTEGER:
            return format("%lld", (long long)json_integer_value(v));
        case JSON_REAL:
            return real_text("%!.15g", json_real_value(v));
        case JSON_OBJECT:
            return value_of_object(v);
        default:
            return NULL;
    }
}

/* ---- Characters ------------------------------------------------------------------------------ */

/* The next character of UTF-8, and its bytes; what is none counts as one byte. */
static size_t next_char(const char *p, wchar_t *c)
{
    mbstate_t state = {0};
    size_t n = mbrtowc(c, p, MB_CUR_MAX, &state);

    if (n == 0 || n > MB_CUR_MAX) {
        *c = (unsigned char)*p;
        return 1;
    }
    return n;
}

/* Would a terminal obey this character of n bytes? */
static bool is_obeyed(const char *p, size_t n)
{
    char one[MB_LEN_MAX + 1] = "";

    memcpy(one, p, n);
    plain_text(one, '?');
    return strncmp(one, p, n) != 0;
}

char *sql_visible(const char *text, bool keep_lines)
{
    char *out = must(malloc(6 * strlen(text) + 1)), *to = out;
    wchar_t c;

    for (size_t n; *text != '\0'; text += n) {
        n = next_char(text, &c);
        if (c == '\n' && !keep_lines) {
            to = stpcpy(to, "\\n");
        } else if (c != '\n' && is_obeyed(text, n)) {
            to += sprintf(to, c == '\t' ? "\\t" : c < 0x100 ? "\\x%02x" : "\\u%04x", (unsigned)c);
        } else {
            memcpy(to, text, n);
            to += n;
        }
    }
    *to = '\0';
    return out;
}

/* Columns on the screen. */
static int width_of(const char *text)
{
    int width = 0;
    wchar_t c;

    for (size_t n; *text != '\0'; text += n) {
        n = next_char(text, &c);
        width += wcwidth(c) >= 0 ? wcwidth(c) : 1;
    }
    return width;
}

/* ---- Tables ---------------------------------------------------------------------------------- */

struct cells
{
    size_t columns, n; /* with the names of the columns */
    char **text;
    int *width; /* of each column */
};

static void add_cell(struct cells *c, char *text)
{
    size_t column = c->n % c->columns;
    int width;

    c->text[c->n] = sql_visible(text != NULL ? text : "NULL", false);
    width = width_of(c->text[c->n++]);
    c->width[column] = width > c->width[column] ? width : c->width[column];
    free(text);
}

static void write_cells(const struct cells *c, FILE *f)
{
    for (size_t i = 0; i < c->n; i++) {
        bool last = (i + 1) % c->columns == 0;

        fputs(c->text[i], f);
        if (last) {
            fputc('\n', f);
        } else {
            fprintf(f, "%*s", c->width[i % c->columns] - width_of(c->text[i]) + 2, "");
        }
        free(c->text[i]);
    }
}

static void print_table(json_t *columns, json_t *rows, FILE *f)
{
    struct cells c = {.columns = json_array_size(columns)};
    json_t *row, *v;
    size_t i;

    c.text = must(calloc(c.columns * (json_array_size(rows) + 1), sizeof *c.text));
    c.width = must(calloc(c.columns, sizeof *c.width));
    json_array_foreach(columns, i, v) {
        add_cell(&c, sql_value(v));
    }
    json_array_foreach(rows, i, row) {
        for (size_t j = 0; j < c.columns; j++) {
            add_cell(&c, sql_value(json_array_get(row, j)));
        }
    }
    write_cells(&c, f);
    free(c.text);
    free(c.width);
}

/* ---- CSV ------------------------------------------------------------------------------------- */

/* RFC 4180. NULL is nothing, and an empty text is "". */
static void print_field(char *text, bool first, FILE *f)
{
    char *shown = text != NULL && isatty(fileno(f)) ? sql_visible(text, true) : text;

    fputs(first ? "" : ",", f);
    if (shown != NULL && (shown[0] == '\0' || shown[strcspn(shown, ",\"\r\n")] != '\0')) {
        fputc('"', f);
        for (const char *p = shown; *p != '\0'; p++) {
            fputs(*p == '"' ? "\"" : "", f);
            fputc(*p, f);
        }
        fputc('"', f);
    } else if (shown != NULL) {
        fputs(shown, f);
    }
    if (shown != text) {
        free(shown);
    }
    free(text);
}

static void print_line(json_t *values, FILE *f)
{
    json_t *v;
    size_t i;

    json_array_foreach(values, i, v) {
        print_field(sql_value(v), i == 0, f);
    }
    fputs("\r\n", f);
}

static void print_csv(json_t *columns, json_t *rows, FILE *f)
{
    json_t *row;
    size_t i;

    print_line(columns, f);
    json_array_foreach(rows, i, row) {
        print_line(row, f);
    }
}

/* ---- JSON ------------------------------------------------------------------------------------ */

static void print_string(const char *text, FILE *f)
{
    wchar_t c;

    fputc('"', f);
    for (size_t n; *text != '\0'; text += n) {
        n = next_char(text, &c);
        if (is_obeyed(text, n)) {
            fprintf(f, "\\u%04x", (unsigned)c);
        } else {
            fprintf(f, "%s%.*s", c == '"' || c == '\\' ? "\\" : "", (int)n, text);
        }
    }
    fputc('"', f);
}

/* Numbers as sqlite3 -json has them: infinity is 1e999. */
static void print_json_value(json_t *v, FILE *f)
{
    const char *real = json_string_value(json_object_get(v, "real"));
    char *text = json_is_real(v) ? real_text("%!.20g", json_real_value(v)) : sql_value(v);

    if (real != NULL) {
        fputs(real[0] == '-' ? "-1e999" : "1e999", f);
    } else if (text == NULL) {
        fputs("null", f);
    } else if (json_is_number(v) || json_object_get(v, "integer") != NULL) {
        fputs(text, f);
    } else {
        print_string(text, f);
    }
    free(text);
}

static void print_as_json(json_t *columns, json_t *rows, FILE *f)
{
    json_t *row, *column;
    size_t i, j;

    fputc('[', f);
    json_array_foreach(rows, i, row) {
        fputs(i > 0 ? ",\n{" : "{", f);
        json_array_foreach(columns, j, column) {
            char *name = must(sql_value(column));

            fputs(j > 0 ? "," : "", f);
            print_string(name, f);
            fputc(':', f);
            print_json_value(json_array_get(row, j), f);
            free(name);
        }
        fputc('}', f);
    }
    fputs("]\n", f);
}

void sql_print(const struct sql *s, json_t *answer, FILE *f)
{
    static void (*const print[])(json_t *columns, json_t *rows, FILE *f) = {
        [SQL_TABLE] = print_table, [SQL_JSON] = print_as_json, [SQL_CSV] = print_csv};
    json_t *results = json_object_get(answer, "results"), *result;
    size_t i;

    setlocale(LC_CTYPE, "C.UTF-8"); /* what a node sends, whatever the terminal is set to */
    json_array_foreach(results, i, result) {
        json_t *columns = json_object_get(result, "columns");

        if (json_array_size(columns) > 0) {
            print[s->format](columns, json_object_get(result, "rows"), f);
        }
    }
}

/* ---- Changes --------------------------------------------------------------------------------- */

/* A node counts 0 for CREATE TABLE, too, which is not worth a line. */
static bool changes_rows(const char *word)
{
    return sql_is(word, "INSERT") || sql_is(word, "UPDATE") || sql_is(word, "DELETE") ||
           sql_is(word, "REPLACE") || sql_is(word, "WITH");
}

void sql_print_changes(const char *text, json_t *answer, FILE *f)
{
    json_t *results = json_object_get(answer, "results");
    long long rows = 0;
    bool any = false;
    size_t i = 0, n;

    do {
        const char *word = sql_skip(text);
        json_t *changes = json_object_get(json_array_get(results, i), "changes");

        if (changes != NULL && changes_rows(word)) {
            rows += json_integer_value(changes);
            any = true;
        }
        i += *word != ';'; /* an empty statement has no result */
        n = sql_first(text);
        text += n;
    } while (n > 0);
    if (any) {
        fprintf(f, "%lld row%s changed\n", rows, rows == 1 ? "" : "s");
    }
}
