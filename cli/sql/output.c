/* Results in each mode, page by page. table.c has the modes that line values up. */
#include <stdlib.h>
#include <string.h>

#include "cli/sql/sheet.h"

/* ---- Separated values ------------------------------------------------------------------------ */

/* A spreadsheet would compute it, in quotes or not. */
static bool is_formula(const char *text)
{
    return strspn(text, "\t\r") > 0 || strspn(text + strspn(text, " \t\r\n"), "=+-@") > 0;
}

static void print_quoted(const char *before, const char *text, FILE *f)
{
    fprintf(f, "\"%s", before);
    for (const char *quote; (quote = strchr(text, '"')) != NULL; text = quote + 1) {
        fwrite(text, 1, (size_t)(quote - text), f);
        fputs("\"\"", f);
    }
    fprintf(f, "%s\"", text);
}

/* CSV is RFC 4180. A text is also in quotes if .import would take it for another value, or a blank row. */
static void print_field(const struct sql *s, json_t *v, bool is_name)
{
    const struct sql_style *style = &s->style;
    bool is_number = json_is_number(v) || json_object_get(v, "integer") != NULL, is_text = false;
    char *text = style->mode == SQL_CSV || (style->mode == SQL_SPREADSHEET && is_number) ? cell_text(v, &is_text) : sql_value(v);
    bool misleads = is_text && !is_name && (cell_type(text) != CELL_TEXT || strcmp(text, style->null) == 0);
    char *visible = text != NULL && s->to_terminal ? sql_visible(text, true) : NULL;
    const char *shown = visible != NULL ? visible : text;

    if (text == NULL) {
        fputs(style->null, s->out);
    } else if (style->mode == SQL_SPREADSHEET && !is_number) {
        print_quoted(is_formula(text) ? "'" : "", shown, s->out);
    } else if (style->mode == SQL_CSV && (misleads || shown[strspn(shown, " \t")] == '\0' ||
                                          strpbrk(shown, "\"\r\n") != NULL || strstr(shown, style->separator) != NULL)) {
        print_quoted("", shown, s->out);
    } else {
        fputs(shown, s->out);
    }
    free(visible);
    free(text);
}

static void print_record(const struct sql *s, json_t *values, bool is_header)
{
    json_t *v;
    size_t i;

    json_array_foreach(values, i, v) {
        fputs(i > 0 ? s->style.separator : "", s->out);
        print_field(s, v, is_header);
    }
    fputs(s->style.row_end, s->out);
}

static void print_separated(struct sql *s, json_t *page, struct sql_printing *p)
{
    json_t *rows = json_object_get(page, "rows"), *row;
    bool is_csv = s->style.mode == SQL_CSV || s->style.mode == SQL_SPREADSHEET;
    size_t i;

    if (s->style.mode == SQL_SPREADSHEET && !s->style.has_bom && !s->to_terminal) {
        fputs(SQL_BOM, s->out); /* without it, Excel does not read UTF-8 */
        s->style.has_bom = true;
    }
    if (s->style.headers && (is_csv ? p->pages == 0 : p->rows == 0 && json_array_size(rows) > 0)) {
        print_record(s, json_object_get(page, "columns"), true);
    }
    json_array_foreach(rows, i, row) {
        print_record(s, row, false);
    }
}

/* ---- JSON ------------------------------------------------------------------------------------ */

/* Numbers as sqlite3 -json has them: infinity is 1e999. */
static void print_json_value(json_t *v, FILE *f)
{
    const char *real = json_string_value(json_object_get(v, "real"));
    char *text = json_is_real(v) ? sql_format("%!.20g", json_real_value(v)) : sql_value(v);

    if (real != NULL) {
        fputs(real[0] == '-' ? "-1e999" : "1e999", f);
    } else if (text == NULL) {
        fputs("null", f);
    } else if (json_is_number(v) || json_object_get(v, "integer") != NULL) {
        fputs(text, f);
    } else {
        sql_print_string(text, f);
    }
    free(text);
}

static void print_as_json(struct sql *s, json_t *page, struct sql_printing *p)
{
    json_t *rows = json_object_get(page, "rows"), *columns = json_object_get(page, "columns");
    json_t *row, *column;
    FILE *f = s->out;
    size_t i, j;

    fputs(p->pages == 0 ? "[" : "", f);
    json_array_foreach(rows, i, row) {
        fputs(p->rows + i > 0 ? ",\n{" : "{", f);
        json_array_foreach(columns, j, column) {
            char *name = must(sql_value(column));

            fputs(j > 0 ? "," : "", f);
            sql_print_string(name, f);
            fputc(':', f);
            print_json_value(json_array_get(row, j), f);
            free(name);
        }
        fputc('}', f);
    }
    fputs(json_flag(page, "more") ? "" : "]\n", f);
}

/* ---- Modes ----------------------------------------------------------------------------------- */

static const struct mode
{
    const char *name;
    void (*print)(struct sql *s, json_t *page, struct sql_printing *p);
    bool headers;
    const char *null;
    const char *separator, *row_end; /* NULL: they stay */
} modes[] = {
    [SQL_TABLE] = {"table", sql_print_table, true, "NULL", NULL, NULL},
    [SQL_BOX] = {"box", sql_print_table, true, "", NULL, NULL},
    [SQL_LINE] = {"line", sql_print_lines, false, "", NULL, NULL},
    [SQL_LIST] = {"list", print_separated, false, "", "|", "\n"},
    [SQL_TABS] = {"tabs", print_separated, false, "", "\t", "\n"},
    [SQL_CSV] = {"csv", print_separated, true, "", ",", "\r\n"},
    [SQL_SPREADSHEET] = {"spreadsheet", print_separated, true, "", ",", "\r\n"},
    [SQL_JSON] = {"json", print_as_json, false, "", NULL, NULL},
};

const char *sql_mode_name(enum sql_mode mode)
{
    return modes[mode].name;
}

bool sql_set_mode(struct sql_style *style, const char *name)
{
    const struct mode *m = modes;

    while (strcmp(m->name, name) != 0) {
        if (++m == modes + COUNT(modes)) {
            return false;
        }
    }
    style->mode = (enum sql_mode)(m - modes);
    if (!style->chose_headers) {
        style->headers = m->headers;
    }
    if (!style->chose_null) {
        snprintf(style->null, sizeof style->null, "%s", m->null);
    }
    if (m->separator != NULL) {
        snprintf(style->separator, sizeof style->separator, "%s", m->separator);
        snprintf(style->row_end, sizeof style->row_end, "%s", m->row_end);
        style->chose_separator = style->mode == SQL_TABS;
    }
    return true;
}

void sql_printing_close(struct sql_printing *p)
{
    json_decref(p->held);
    free(p->widths);
    *p = (struct sql_printing){0};
}

void sql_print_page(struct sql *s, json_t *page, struct sql_printing *p)
{
    modes[s->style.mode].print(s, page, p);
    p->pages++;
    p->rows += json_array_size(json_object_get(page, "rows"));
    if (!json_flag(page, "more")) {
        sql_printing_close(p);
    }
}

int sql_print(struct sql *s, json_t *result)
{
    struct sql_printing p = {0};

    if (json_array_size(json_object_get(result, "columns")) > 0) {
        sql_print_page(s, result, &p);
    }
    sql_printing_close(&p);
    return sql_flush(s);
}

void sql_print_changes(const struct sql *s, long long rows)
{
    if (rows >= 0 && s->to_terminal) {
        printf("%lld row%s changed\n", rows, rows == 1 ? "" : "s");
    }
}
