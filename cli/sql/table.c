/* The modes that line values up: table, box and line. Control characters are escaped. */
#include <stdlib.h>

#include "cli/sql/sql.h"

#define HELD_PAGES 16 /* these decide the columns' widths; a wider value in a later one sticks out */
#define NAME_WIDTH_LEAST 5 /* in the mode line, as in the sqlite3 shell */

static char *cell_of(const struct sql *s, json_t *v)
{
    char *text = sql_value(v);
    char *shown = sql_visible(text != NULL ? text : s->style.null, s->style.mode == SQL_LINE);

    free(text);
    return shown;
}

static void widen(const struct sql *s, json_t *v, int *width)
{
    char *cell = cell_of(s, v);
    int needed = sql_width(cell);

    *width = needed > *width ? needed : *width;
    free(cell);
}

static void print_rule(const struct sql *s, const int *widths, size_t n, const char *left, const char *middle,
                       const char *right)
{
    if (s->style.mode != SQL_BOX) {
        return;
    }
    for (size_t i = 0; i < n; i++) {
        fputs(i == 0 ? left : middle, s->out);
        for (int j = 0; j < widths[i] + 2; j++) {
            fputs("─", s->out);
        }
    }
    fprintf(s->out, "%s\n", right);
}

static void print_row(const struct sql *s, const int *widths, size_t n, json_t *row, bool is_header)
{
    for (size_t i = 0; i < n; i++) {
        char *cell = cell_of(s, json_array_get(row, i));
        int width = sql_width(cell), room = widths[i] > width ? widths[i] - width : 0;
        int before = is_header ? room / 2 : 0;

        if (s->style.mode == SQL_BOX) {
            fprintf(s->out, "│ %*s%s%*s ", before, "", cell, room - before, "");
        } else {
            fprintf(s->out, "%s%*s", cell, i + 1 < n ? room + 2 : 0, "");
        }
        free(cell);
    }
    fputs(s->style.mode == SQL_BOX ? "│\n" : "\n", s->out);
}

static void begin_table(const struct sql *s, json_t *columns, struct sql_printing *p)
{
    size_t n = json_array_size(columns);

    p->widths = must(calloc(n, sizeof *p->widths));
    for (size_t i = 0; i < n; i++) {
        if (s->style.headers) {
            widen(s, json_array_get(columns, i), &p->widths[i]);
        }
        for (size_t j = 0; j < json_array_size(p->held); j++) {
            widen(s, json_array_get(json_array_get(p->held, j), i), &p->widths[i]);
        }
    }
    p->columns = n;
    print_rule(s, p->widths, n, "┌", "┬", "┐");
    if (s->style.headers) {
        print_row(s, p->widths, n, columns, true);
        print_rule(s, p->widths, n, "├", "┼", "┤");
    }
}

void sql_print_table(struct sql *s, json_t *page, struct sql_printing *p)
{
    bool more = json_flag(page, "more");
    json_t *row;
    size_t i;

    if (p->held == NULL) {
        p->held = must(json_array());
    }
    json_array_extend(p->held, json_object_get(page, "rows"));
    if (p->widths == NULL) {
        if ((more && p->pages < HELD_PAGES) || (s->style.mode == SQL_BOX && json_array_size(p->held) == 0)) {
            return;
        }
        begin_table(s, json_object_get(page, "columns"), p);
    }
    json_array_foreach(p->held, i, row) {
        print_row(s, p->widths, p->columns, row, false);
    }
    json_array_clear(p->held);
    if (!more) {
        print_rule(s, p->widths, p->columns, "└", "┴", "┘");
    }
}

void sql_print_lines(struct sql *s, json_t *page, struct sql_printing *p)
{
    json_t *rows = json_object_get(page, "rows"), *columns = json_object_get(page, "columns");
    json_t *row, *column;
    int width = NAME_WIDTH_LEAST;
    size_t i, j;

    json_array_foreach(columns, j, column) {
        widen(s, column, &width);
    }
    json_array_foreach(rows, i, row) {
        fputs(p->rows + i > 0 ? "\n" : "", s->out);
        json_array_foreach(columns, j, column) {
            char *name = cell_of(s, column), *cell = cell_of(s, json_array_get(row, j));

            fprintf(s->out, "%*s%s = %s\n", width - sql_width(name), "", name, cell);
            free(cell);
            free(name);
        }
    }
}
