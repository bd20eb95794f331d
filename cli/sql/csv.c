/* CSV, field by field; see csv.h. */
#include "cli/sql/csv.h"

#define GUESS_ROWS 100

/* Programs on Windows that write CR LF to a text file get CR CR LF. */
static size_t crs_max(struct csv_form form)
{
    return form.row_end == '\n' ? 2 : 0;
}

static enum csv_result plain_field(struct csv_form form, const char *p, size_t n, bool ended,
                                   struct csv_field *f)
{
    size_t i = 0, crs = 0;

    while (i < n && p[i] != form.separator && p[i] != form.row_end) {
        i++;
    }
    if (i == n && !ended) {
        return CSV_PARTIAL;
    }
    while (i < n && p[i] == '\n' && crs < i && crs < crs_max(form) && p[i - crs - 1] == '\r') {
        crs++;
    }
    *f = (struct csv_field){
        .text = p, .n = i - crs, .last = i == n || p[i] == form.row_end, .consumed = i + (i < n)};
    return CSV_FIELD;
}

static enum csv_result quoted_field(struct csv_form form, const char *p, size_t n, bool ended,
                                    struct csv_field *f)
{
    size_t quote = 1, end;

    while (quote < n && (p[quote] != '"' || (quote + 1 < n && p[quote + 1] == '"'))) {
        quote += p[quote] == '"' ? 2 : 1;
    }
    if (quote == n) {
        return ended ? CSV_OPEN_QUOTE : CSV_PARTIAL;
    }
    end = quote + 1;
    while (end < n && end <= quote + crs_max(form) && p[end] == '\r') {
        end++;
    }
    if (end == n && !ended) {
        return CSV_PARTIAL;
    }
    if (!(end < n && p[end] == form.row_end) && !(end == quote + 1 && (end == n || p[end] == form.separator))) {
        return CSV_STRAY_QUOTE;
    }
    *f = (struct csv_field){.text = p + 1, .n = quote - 1, .quoted = true,
                            .last = end == n || p[end] == form.row_end, .consumed = end + (end < n)};
    return CSV_FIELD;
}

enum csv_result csv_field(struct csv_form form, const char *p, size_t n, bool ended, struct csv_field *f)
{
    return n > 0 && p[0] == '"' ? quoted_field(form, p, n, ended, f) : plain_field(form, p, n, ended, f);
}

size_t csv_value(const struct csv_field *f, char *out)
{
    size_t n = 0;

    for (size_t i = 0; i < f->n; i += f->quoted && f->text[i] == '"' ? 2 : 1) {
        out[n++] = f->text[i];
    }
    return n;
}

/* ---- Guessing -------------------------------------------------------------------------------- */

/* The first line's end decides. */
static char guess_row_end(const char *p, size_t n)
{
    bool quoted = false;

    for (size_t i = 0; i < n; i++) {
        quoted = quoted != (p[i] == '"');
        if (!quoted && p[i] == '\n') {
            break;
        }
        if (!quoted && p[i] == '\r' && (i + 1 == n || (p[i + 1] != '\r' && p[i + 1] != '\n'))) {
            return '\r';
        }
    }
    return '\n';
}

/* The most common number of fields, and how many of the first rows have it. */
struct fit
{
    unsigned fields, rows;
};

static struct fit fit_of(struct csv_form form, const char *p, size_t n, bool ended)
{
    unsigned counts[GUESS_ROWS], rows = 0, fields = 0;
    struct fit best = {0};
    struct csv_field f;

    while (rows < GUESS_ROWS && (n > 0 || fields > 0) && csv_field(form, p, n, ended, &f) == CSV_FIELD) {
        p += f.consumed;
        n -= f.consumed;
        fields++;
        if (f.last && (fields > 1 || f.n > 0)) {
            counts[rows++] = fields;
        }
        fields = f.last ? 0 : fields;
    }
    for (unsigned i = 0; i < rows; i++) {
        struct fit fit = {.fields = counts[i]};

        for (unsigned j = 0; j < rows; j++) {
            fit.rows += counts[j] == counts[i];
        }
        best = fit.rows > best.rows ? fit : best;
    }
    return best;
}

char csv_guess(struct csv_form *form, const char *p, size_t n, bool ended, unsigned columns)
{
    struct fit best = {0};
    char rival = 0;

    if (form->row_end == 0) {
        form->row_end = guess_row_end(p, n);
    }
    if (form->separator != 0) {
        return 0;
    }
    form->separator = ',';
    for (const char *c = ",\t;|"; *c != '\0' && columns != 1; c++) {
        struct fit fit = fit_of((struct csv_form){*c, form->row_end}, p, n, ended);

        if (fit.fields < 2) {
            continue;
        }
        if (fit.rows > best.rows || (fit.rows == best.rows && fit.fields == columns && best.fields != columns)) {
            rival = 0;
            best = fit;
            form->separator = *c;
        } else if (fit.rows == best.rows && (fit.fields == columns || best.fields != columns)) {
            rival = *c;
        }
    }
    return rival;
}
