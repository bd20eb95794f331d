/* Words on the terminal: complaints, sizes, tables. */
#include <assert.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/base/plain_text.h"

const char *cli_program = "flotilla";

thread_local bool cli_quiet;

_Atomic bool cli_shows_progress;

void erase_progress(void)
{
    if (cli_shows_progress) {
        cli_shows_progress = false;
        fputs("\r\033[K", stderr);
        fflush(stderr);
    }
}

void complain(const char *fmt, ...)
{
    char *text;
    va_list ap;

    if (cli_quiet) {
        return;
    }
    va_start(ap, fmt);
    text = format_list(fmt, ap);
    va_end(ap);
    plain_text(text, '?');
    erase_progress();
    fprintf(stderr, "flotilla: %s\n", text);
    free(text);
}

void say(FILE *f, const char *fmt, ...)
{
    char *text, *rest, *line;
    va_list ap;

    va_start(ap, fmt);
    text = format_list(fmt, ap);
    va_end(ap);
    rest = text;
    erase_progress();
    while ((line = strsep(&rest, "\n")) != NULL) {
        plain_text(line, '?');
        fprintf(f, "%s%s", line, rest != NULL ? "\n" : "");
    }
    free(text);
}

bool confirm(const struct args *a, const char *question)
{
    char line[16];

    if (a->yes) {
        return true;
    }
    if (!isatty(STDIN_FILENO)) {
        complain("nothing was changed: add --yes to confirm");
        return false;
    }
    fprintf(stderr, "%s [y/N] ", question);
    if (fgets(line, sizeof line, stdin) == NULL ||
        (strcasecmp(line, "y\n") != 0 && strcasecmp(line, "yes\n") != 0)) {
        complain("nothing was changed");
        return false;
    }
    return true;
}

bool confirm_loss(const char *what, const char *name, const char *nothing)
{
    char line[256];

    fprintf(stderr, " You can undo this only from a backup, or while\n'%s history' "
                    "lists it. Type %s to continue: ", cli_program, what);
    if (fgets(line, sizeof line, stdin) == NULL) {
        line[0] = '\0';
    }
    line[strcspn(line, "\n")] = '\0';
    if (strcmp(line, name) != 0) {
        complain("%s", nothing);
        return false;
    }
    return true;
}

char *shell_word(const char *text)
{
    return shell_quote(text, must(malloc(SHELL_BYTES(strlen(text)))));
}

char *directory_of(const char *path)
{
    const char *slash = strrchr(path, '/');

    return slash == NULL ? format(".") : format("%.*s", (int)(slash - path) + (slash == path), path);
}

char *format_bytes(uint64_t n)
{
    static const char *const units[] = {"KiB", "MiB", "GiB", "TiB", "PiB",
                                        "EiB"};
    double v = (double)n / 1024;
    unsigned i = 0;

    if (n < 1024) {
        return format("%u bytes", (unsigned)n);
    }
    while (v >= 1024 && i < 5) {
        v /= 1024;
        i++;
    }
    return format(v < 10 ? "%.1f %s" : "%.0f %s", v, units[i]);
}

/* ---- Tables -------------------------------------------------------------- */

static struct table_cell *new_cell(struct table *t)
{
    if (t->n_cells == t->cap) {
        t->cap = t->cap > 0 ? 2 * t->cap : 64;
        t->cells = must(realloc(t->cells, t->cap * sizeof *t->cells));
    }
    return &t->cells[t->n_cells++];
}

void table_init(struct table *t, unsigned n_columns,
                const char *const *headers)
{
    *t = (struct table){.n_columns = n_columns};
    for (unsigned i = 0; i < n_columns; i++) {
        table_cell(t, COLOUR_NONE, "%s", headers[i]);
    }
}

void table_cell(struct table *t, enum colour colour, const char *fmt, ...)
{
    struct table_cell *cell = new_cell(t);
    va_list ap;

    va_start(ap, fmt);
    cell->text = format_list(fmt, ap);
    va_end(ap);
    if (cell->text[0] == '\0') {
        free(cell->text);
        cell->text = must(strdup("-"));
    }
    plain_text(cell->text, '?');
    cell->colour = colour;
}

/* Columns on the screen: bytes that do not continue a UTF-8 character. */
static unsigned width_of(const char *s)
{
    unsigned n = 0;

    for (; *s != '\0'; s++) {
        n += ((unsigned char)*s & 0xc0) != 0x80;
    }
    return n;
}

static unsigned column_width(const struct table *t, unsigned column)
{
    unsigned width = 0;

    for (unsigned i = column; i < t->n_cells; i += t->n_columns) {
        unsigned w = width_of(t->cells[i].text);

        width = w > width ? w : width;
    }
    return width;
}

bool use_colour(FILE *f)
{
    const char *no = getenv("NO_COLOR");
    const char *term = getenv("TERM");

    return isatty(fileno(f)) && (no == NULL || no[0] == '\0') &&
           term != NULL && strcmp(term, "dumb") != 0;
}

void table_print(const struct table *t, FILE *f)
{
    table_write(t, f, use_colour(f));
}

void table_write(const struct table *t, FILE *f, bool coloured)
{
    static const char *const codes[] = {"", "\033[32m", "\033[33m",
                                        "\033[31m"};
    unsigned *widths = must(calloc(t->n_columns, sizeof *widths));

    assert(t->n_cells % t->n_columns == 0);
    for (unsigned column = 0; column < t->n_columns; column++) {
        widths[column] = column_width(t, column);
    }
    for (unsigned i = 0; i < t->n_cells; i++) {
        const struct table_cell *cell = &t->cells[i];
        unsigned column = i % t->n_columns;
        bool paint = coloured && cell->colour != COLOUR_NONE;
        unsigned pad = widths[column] - width_of(cell->text) + 2;

        fprintf(f, "%s%s%s", paint ? codes[cell->colour] : "", cell->text,
                paint ? "\033[0m" : "");
        if (column == t->n_columns - 1) {
            fputc('\n', f);
        } else {
            fprintf(f, "%*s", (int)pad, "");
        }
    }
    free(widths);
}

void table_close(struct table *t)
{
    for (unsigned i = 0; i < t->n_cells; i++) {
        free(t->cells[i].text);
    }
    free(t->cells);
    *t = (struct table){.n_columns = t->n_columns};
}

char *with_local_option(const char *message)
{
    const char *way = strstr(message, "; level=local");

    return way == NULL ? format("%s", message)
                       : format("%.*s; --local reads what it has, which may be old", (int)(way - message), message);
}
