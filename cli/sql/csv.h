/* CSV as in RFC 4180, field by field. Nothing is allocated.
 *
 *     field  =  "any bytes, with "" for a quote"  |  bytes without an end that begin with no "
 *     end    =  the separator  |  the row's end  |  the end of the input
 *
 * Input is valid if and only if it is a series of field and end. If rows end with LF, up to two CRs
 * before it belong to it. As in the sqlite3 shell, other CRs, and a quote inside a field without
 * quotes, are ordinary bytes. */
#ifndef FLOTILLA_CLI_CSV_H
#define FLOTILLA_CLI_CSV_H

#include <stddef.h>

enum csv_result {
    CSV_FIELD,
    CSV_PARTIAL,    /* more bytes are needed */
    CSV_OPEN_QUOTE, /* the input ends inside quotes */
    CSV_STRAY_QUOTE /* inside quotes, a quote is neither doubled nor the last byte of the field */
};

struct csv_form
{
    char separator, row_end;
};

struct csv_field
{
    const char *text; /* in the input, without the outer quotes */
    size_t n;
    bool quoted;
    bool last;       /* of its record */
    size_t consumed; /* with its end */
};

/* The field at the start of the n bytes at p. ended: no more bytes will follow them. *f is set only
 * for CSV_FIELD. */
enum csv_result csv_field(struct csv_form form, const char *p, size_t n, bool ended, struct csv_field *f);

/* Write the field's value, which has f->n bytes at most, and return its length. */
size_t csv_value(const struct csv_field *f, char *out);

/* Fill in the members of form that are 0, by a file's first n bytes. columns: how many fields are
 * expected, or 0. Returns another separator that fits as well, or 0. */
char csv_guess(struct csv_form *form, const char *p, size_t n, bool ended, unsigned columns);

#endif
