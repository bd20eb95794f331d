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
    char decimal;      /* the mark; 0: not chosen */
    bool needs_values; /* the table cannot have a row that is all NULL */
    bool has_table;    /* it exists, and sheet_next also gives the rows to skip, since one may be the header */

    unsigned long long line, row_line; /* where the next field begins, and where its row did */
    unsigned long long rows;           /* read so far, blank or not */
    unsigned long long empty_rows[2];  /* the blank ones with a field for each column: left out, and kept */
    struct sheet_row
    {
        unsigned n;      /* 0: the file has ended */
        bool blank, ends_with_crlf, quoted[SHEET_COLUMNS];
        size_t start[SHEET_COLUMNS + 1]; /* of each value in bytes, and the end of the last */
        char bytes[SHEET_ROW_BYTES];
    } row;
};

int sheet_begin(struct sheet *sh);

/* Read the next row. Blank ones are passed over, unless they may be exported NULLs. */
int sheet_next(struct sheet *sh);

/* True if no field is empty or looks like a number. */
bool sheet_has_only_names(const struct sheet_row *row);

int sheet_refuse(const struct sheet *sh, unsigned long long line, const char *why);

/* ---- cell.c: a field in quotes is a text, and one without may stand for another value ---- */

/* 12, 1.5 or Inf, exactly as cell_text writes it; X'00ff'; CAST(X'00ff' AS TEXT). */
enum cell_type { CELL_TEXT, CELL_NUMBER, CELL_BLOB, CELL_BYTES };
enum cell_type cell_type(const char *text);

/* As sql_value, but nothing is lost. */
char *cell_text(json_t *v, bool *is_text);

/* True for a number as people write it, which is added as SQL unless to is NULL. With decimal '.' or ',' its
 * thousands may be marked, with 0 not. may_round: an integer beyond 64 bits becomes a real. */
bool cell_number(const char *text, char decimal, bool may_round, struct buf *to);

#endif
