/* See sheet.h. */
#include "cli/sql/sheet.h"

#include <string.h>

#define TITLE_ROWS_MAX 20

int sheet_refuse(const struct sheet *sh, unsigned long long line, const char *why)
{
    complain("%s:%llu: %s", sh->file.name, line, why);
    return CLI_REFUSED;
}

/* ---- Rows ------------------------------------------------------------------------------------ */

static int need_bytes(struct sheet *sh, size_t n)
{
    int rc = CLI_OK;

    while (rc == CLI_OK && sh->file.bytes.len - sh->file.at < n && !sh->file.ended) {
        rc = sql_file_more(sh->s, &sh->file);
    }
    return rc;
}

/* room: how many bytes of the file it may take. */
static int read_field(struct sheet *sh, size_t room, struct csv_field *field)
{
    struct sql_file *f = &sh->file;
    enum csv_result result = CSV_PARTIAL;
    int rc = CLI_OK;

    while (rc == CLI_OK && result == CSV_PARTIAL) {
        size_t left = f->bytes.len - f->at;

        result = csv_field(sh->form, (char *)f->bytes.data + f->at, left, f->ended, field);
        if ((result == CSV_FIELD ? field->consumed : left) > room && result != CSV_STRAY_QUOTE) {
            return sheet_refuse(sh, sh->row_line,
                                "a row may have at most 1 MiB; is a quote not closed?");
        }
        rc = result == CSV_PARTIAL ? sql_file_more(sh->s, f) : CLI_OK;
    }
    if (rc == CLI_OK && result != CSV_FIELD) {
        return sheet_refuse(sh, sh->line, result == CSV_OPEN_QUOTE
                                        ? "a quote is not closed"
                                        : "a quote inside quotes must be doubled");
    }
    for (size_t i = 0; rc == CLI_OK && i < field->consumed; i++) {
        sh->line += f->bytes.data[f->at++] == (uint8_t)sh->form.row_end;
    }
    return rc;
}

static int read_row(struct sheet *sh)
{
    struct sheet_row *row = &sh->row;
    struct csv_field field = {0};
    size_t taken = 0, length = 0;
    int rc = need_bytes(sh, 1);

    row->n = 0;
    row->blank = true;
    sh->row_line = sh->line;
    if (sh->file.at == sh->file.bytes.len) {
        return rc;
    }
    while (rc == CLI_OK && !field.last) {
        rc = row->n < SHEET_COLUMNS ? read_field(sh, SHEET_ROW_BYTES - taken, &field)
                                    : sheet_refuse(sh, sh->row_line,
                                                   "a row may have at most 2000 fields");
        if (rc == CLI_OK) {
            taken += field.consumed;
            length += csv_value(&field, row->bytes + length);
            row->quoted[row->n] = field.quoted;
            row->ends_with_crlf = field.consumed == field.n + 2;
            row->start[++row->n] = length;
            row->blank = row->blank && !field.quoted;
        }
    }
    for (size_t i = 0; row->blank && i < length; i++) {
        row->blank = row->n == 1 && (row->bytes[i] == ' ' || row->bytes[i] == '\t');
    }
    sh->rows++;
    return rc;
}

static bool is_text(const struct sheet_row *row)
{
    for (unsigned i = 0; i < row->n; i++) {
        if (row->start[i] < row->start[i + 1] && (row->bytes[row->start[i]] & 0xc0) == 0x80) {
            return false; /* it could complete the end of the field before it */
        }
    }
    return sql_is_utf8(row->bytes, row->start[row->n]);
}

/* Spreadsheets leave blank rows behind, but an export writes a row of NULLs in the same way. */
static bool may_be_nulls(const struct sheet *sh)
{
    bool is_as_exported = sh->has_table && sh->row.ends_with_crlf && !sh->s->style.chose_null &&
                          (sh->form.separator == ',' || sh->s->style.chose_separator);

    return !sh->needs_values && sh->row.n == sh->columns && (sh->columns == 1 || is_as_exported);
}

int sheet_next(struct sheet *sh)
{
    const struct sheet_row *row = &sh->row;
    int rc;

    do {
        rc = read_row(sh);
        if (rc != CLI_OK || row->n == 0 || sh->rows <= sh->skip) {
            return rc;
        }
        sh->empty_rows[may_be_nulls(sh)] += row->blank && row->n == sh->columns;
    } while (row->blank && !may_be_nulls(sh));
    if (sh->file.encoding == NULL && !is_text(row)) {
        return sheet_refuse(sh, sh->row_line,
                            "this is not UTF-8. If it is Windows-1252, as from Excel, add --encoding "
                            "windows-1252; --encoding " SQL_AS_IT_IS " keeps the bytes as they are");
    }
    return CLI_OK;
}

/* ---- The start ------------------------------------------------------------------------------- */

static bool may_begin_name(char c)
{
    return strchr("0123456789+-.", c) == NULL;
}

/* A title is one or more rows with text in the first field only, above a row that begins with a
 * name and has several. Returns how many rows are above that header; 0: there is no title. */
static unsigned title_rows(struct csv_form form, const char *p, size_t n, bool ended)
{
    unsigned rows = 0, filled = 0;
    bool has_title = false, is_name = false, begins_with_text = false, is_first = true;
    struct csv_field f;

    while (rows < TITLE_ROWS_MAX && n > 0 && csv_field(form, p, n, ended, &f) == CSV_FIELD) {
        p += f.consumed;
        n -= f.consumed;
        if (is_first) {
            begins_with_text = f.n > 0;
        }
        is_first = f.last;
        if (f.n > 0 && filled++ == 0) {
            is_name = may_begin_name(f.text[0]);
        }
        if (f.last && filled > 1) {
            return has_title && is_name ? rows : 0;
        }
        if (f.last) {
            has_title = has_title || begins_with_text;
            filled = 0;
            rows++;
        }
    }
    return 0;
}

/* True if it is valid CSV of one column, whose header lacks the guessed separator. */
static bool may_be_one_column(struct csv_form guessed, const char *p, size_t n, bool ended)
{
    enum csv_result result = CSV_FIELD;
    struct csv_field f;

    if (csv_field(guessed, p, n, ended, &f) != CSV_FIELD || !f.last || f.n == 0) {
        return false;
    }
    while (n > 0 && (result = csv_field((struct csv_form){',', guessed.row_end}, p, n, ended, &f)) == CSV_FIELD && f.last) {
        p += f.consumed;
        n -= f.consumed;
    }
    return n == 0 || result == CSV_PARTIAL;
}

static const char *name_of(char separator)
{
    return separator == ',' ? "commas" : separator == ';' ? "semicolons" : separator == '\t' ? "tabs" : "bars";
}

/* Excel reads a first line such as sep=; as an instruction. */
static void take_instruction(struct sheet *sh)
{
    const char *p = (char *)sh->file.bytes.data + sh->file.at;

    if (sh->file.bytes.len - sh->file.at > 5 && strncmp(p, "sep=", 4) == 0 && (uint8_t)p[4] < 0x80 &&
        strspn(p + 5, "\r\n") > 0) {
        sh->form.separator = p[4];
        sh->skip += sh->skip == 0;
    }
}

static int guess_form(struct sheet *sh)
{
    const struct sql_file *f = &sh->file;
    const char *p = (char *)f->bytes.data + f->at;
    size_t n = f->bytes.len - f->at;
    bool is_guessed = sh->form.separator == 0, is_all_guessed = is_guessed && sh->columns == 0 && sh->skip == 0;
    char rival = csv_guess(&sh->form, p, n, f->ended, sh->columns);

    if (is_all_guessed && sh->form.separator != ',' && may_be_one_column(sh->form, p, n, f->ended)) {
        complain("%s is read as one column, although its rows have %s; if it begins with a title, --skip N "
                 "leaves that out", f->name, name_of(sh->form.separator));
        sh->form.separator = ',';
    } else if (is_guessed && sh->form.separator == ',' && sh->decimal == ',' && (rival != 0 || sh->columns == 1)) {
        sh->form.separator = rival != 0 ? rival : ';';
    } else if (rival != 0) {
        complain("%s %s separated by %s, but %s would fit too; choose with .separator%s", f->name,
                 sh->has_table ? "may be" : "is read as", name_of(sh->form.separator), name_of(rival),
                 sh->has_table && sh->form.separator == ',' ? ", or with --decimal-comma" : "");
        return sh->has_table ? CLI_REFUSED : CLI_OK;
    }
    return CLI_OK;
}

int sheet_begin(struct sheet *sh)
{
    const struct sql_file *f = &sh->file;
    int rc = need_bytes(sh, SQL_READ_BYTES);
    unsigned above;

    if (rc != CLI_OK) {
        return rc;
    }
    sh->line = 1;
    take_instruction(sh);
    rc = guess_form(sh);
    for (unsigned i = 0; rc == CLI_OK && !sh->has_table && i < sh->skip && (i == 0 || sh->row.n > 0); i++) {
        rc = read_row(sh);
    }
    above = title_rows(sh->form, (char *)f->bytes.data + f->at, f->bytes.len - f->at, f->ended);
    if (rc == CLI_OK && above > 0 && sh->columns == 0 && !sh->chose_skip) {
        complain("%s:%llu: this looks like a title above the header: add --skip %u to leave it out, or "
                 "--skip 0 if it is the header", f->name, sh->line, sh->skip + above);
        return CLI_REFUSED;
    }
    return rc;
}

bool sheet_has_only_names(const struct sheet_row *row)
{
    for (unsigned i = 0; i < row->n; i++) {
        if (row->start[i] == row->start[i + 1] || !may_begin_name(row->bytes[row->start[i]])) {
            return false;
        }
    }
    return true;
}
