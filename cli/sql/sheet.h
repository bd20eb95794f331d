/* The rows of a CSV file as people save it. What is certain is understood: separators, line ends,
 * UTF-16, blank rows. What would be a guess about the data is refused or mentioned, with its cause:
 * other encodings, a title above the header. */
#ifndef FLOTILLA_CLI_SQL_SHEET_H
#define FLOTILLA_CLI_SQL_SHEET_H

#include "cli/sql/csv.h"
#include "cli/sql/sql.h"

#define SHEET_ROW_BYTES (1u << 20)
#define SHEET_COLUMNS 2000 /* SQLite's limit */

struct sheet
{
    /* The caller sets these, and opens and closes the file. */
    struct sql *s;
    struct sql_file file;
    struct csv_form form; /* members that are 0 are guessed */
    unsigned columns;     /* 0: not known yet */
    unsigned skip;
    bool chose_skip;

    unsigned long long line, row_line; /* where the next field begins, and where its row did */
    unsigned long long rows;           /* read so far, blank or not */
    unsigned long long empty_rows;     /* of these, the blank ones that have a field for each column */
    struct sheet_row
    {
        unsigned n;      /* 0: the file has ended */
        bool blank;
        size_t start[SHEET_COLUMNS + 1]; /* of each value in bytes, and the end of the last */
        char bytes[SHEET_ROW_BYTES];
    } row;
};

int sheet_begin(struct sheet *sh);

/* Read the next row. Blank ones are passed over, unless there is only one column. */
int sheet_next(struct sheet *sh);

/* True if no field is empty or looks like a number. */
bool sheet_has_only_names(const struct sheet_row *row);

int sheet_refuse(const struct sheet *sh, unsigned long long line, const char *why);

#endif
