/* CSV, field by field; see csv.h. */
#include "cli/sql/csv.h"

static enum csv_result plain_field(const char *p, size_t n, bool ended, struct csv_field *f)
{
    size_t i = 0;
    bool has_cr;

    while (i < n && p[i] != ',' && p[i] != '\n') {
        i++;
    }
    if (i == n && !ended) {
        return CSV_PARTIAL;
    }
    has_cr = i > 0 && i < n && p[i] == '\n' && p[i - 1] == '\r';
    *f = (struct csv_field){
        .text = p, .n = i - has_cr, .last = i == n || p[i] == '\n', .consumed = i + (i < n)};
    return CSV_FIELD;
}

static enum csv_result quoted_field(const char *p, size_t n, bool ended, struct csv_field *f)
{
    size_t quote = 1, end;

    while (quote < n && (p[quote] != '"' || (quote + 1 < n && p[quote + 1] == '"'))) {
        quote += p[quote] == '"' ? 2 : 1;
    }
    if (quote == n) {
        return ended ? CSV_OPEN_QUOTE : CSV_PARTIAL;
    }
    end = quote + 1 + (quote + 1 < n && p[quote + 1] == '\r');
    if (end == n && !ended) {
        return CSV_PARTIAL;
    }
    if (!(end < n && p[end] == '\n') && !(end == quote + 1 && (end == n || p[end] == ','))) {
        return CSV_STRAY_QUOTE;
    }
    *f = (struct csv_field){.text = p + 1, .n = quote - 1, .quoted = true,
                            .last = end == n || p[end] == '\n', .consumed = end + (end < n)};
    return CSV_FIELD;
}

enum csv_result csv_field(const char *p, size_t n, bool ended, struct csv_field *f)
{
    return n > 0 && p[0] == '"' ? quoted_field(p, n, ended, f) : plain_field(p, n, ended, f);
}

size_t csv_value(const struct csv_field *f, char *out)
{
    size_t n = 0;

    for (size_t i = 0; i < f->n; i += f->quoted && f->text[i] == '"' ? 2 : 1) {
        out[n++] = f->text[i];
    }
    return n;
}
