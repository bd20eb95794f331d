/* .import: the rows of a CSV file into a table, all or none.
 *
 * Each row becomes an INSERT, whose values depend on the columns' declared types.
 * They run in a transaction of their own, or under a savepoint in the user's. */
#include <ctype.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

#include <sodium.h>
#include <sqlite3.h>

#include "cli/sql/sheet.h"

#define HEAD_ROWS 20 /* among which a header or a title is expected */

/* SQLite gives a numeric affinity to DATE, UUID, POINT and every type that it does not know. Those hold text, too. */
enum { TAKES_TEXT, TAKES_ANY, TAKES_NUMBER, TAKES_REAL, TAKES_NOTHING };

#define COLUMNS                                                                                              \
    "SELECT name, CASE WHEN hidden THEN 4 WHEN t GLOB '*CHAR*' OR t GLOB '*CLOB*' OR t GLOB '*TEXT*' THEN 0 " \
    "WHEN t GLOB '*REAL*' OR t GLOB '*FLOA*' OR t GLOB '*DOUB*' THEN 3 "                                     \
    "WHEN t GLOB '*INTEGER*' OR t GLOB '*INT[^A-Z]*' AND t NOT GLOB '*POINT*' OR t GLOB 'DEC*' "             \
    "OR t GLOB 'NUM*' OR t GLOB '*MONEY*' THEN 2 ELSE 1 END, \"notnull\", \"notnull\" OR pk, "               \
    "t NOT IN (' ', 'ANY ') AND t NOT GLOB '*BLOB*' "                                                        \
    "FROM (SELECT *, upper(type) || ' ' AS t FROM pragma_table_xinfo(%Q)) WHERE hidden <> 1"

/* Where a field goes. */
struct column
{
    const char *name; /* borrowed from known */
    int takes, not_null, needs_value;
    int converts;   /* the column's affinity turns text such as 007 into a number */
    bool is_padded; /* the header has a space after the separator, and so have the rows */
    unsigned long long words, numbers; /* how many of its fields looked like that */
};

struct import
{
    const char *path, *table, *encoding;
    bool is_csv;   /* --csv: .separator does not apply */
    bool by_position;
    json_t *known; /* the rows of COLUMNS, as a result */
    struct column all[SHEET_COLUMNS + 1], to[SHEET_COLUMNS]; /* the table's, until one without a name; each field's */
    unsigned named;      /* how many of them the header names; 0: there is none */
    bool may_be_foreign; /* the first row has only names, but not the table's */
    bool has_odd_header; /* a new table's has numbers or gaps */
    unsigned long long imported;
    struct buf insert; /* each statement, up to its values */
    struct sql_batch batch;
    struct sheet sheet;
};

/* Takes text over. */
static void put(struct buf *to, char *text)
{
    sql_append(to, text, strlen(text));
    free(text);
}

static char *field_of(const struct sheet_row *row, unsigned i)
{
    return must(strndup(row->bytes + row->start[i], row->start[i + 1] - row->start[i]));
}

static char *trim(char *text)
{
    for (size_t n = strlen(text); n > 0 && (text[n - 1] == ' ' || text[n - 1] == '\t'); n--) {
        text[n - 1] = '\0';
    }
    return text + strspn(text, " \t");
}

/* Like a number, a date or a time. */
static bool is_numeric(const char *text)
{
    return text[0] != '\0' && text[strspn(text, "0123456789+-.,:/ ")] == '\0';
}

/* Ends the statement's list, and takes the buffer over. */
static void add_statement(struct import *im, struct buf *text)
{
    sql_append(text, ")", 1);
    sql_batch_add(&im->batch, (char *)text->data, im->sheet.row_line);
    buf_close(text);
}

/* ---- A new table ----------------------------------------------------------------------------- */

static unsigned count_name(char *const *names, unsigned n, const char *name)
{
    unsigned count = 0;

    for (unsigned i = 0; i < n; i++) {
        count += sqlite3_stricmp(names[i], name) == 0;
    }
    return count;
}

/* As in the sqlite3 shell, a repeated name gets its column's number, with zeros until it is new. */
static char *unique_name(char *const *names, unsigned n, unsigned i)
{
    char *name = format("%s", names[i]);

    for (int digits = 1; count_name(names, n, name) > (digits == 1); digits++) {
        free(name);
        name = format("%s_%0*u", names[i], digits, i + 1);
    }
    return name;
}

static int create_table(struct import *im)
{
    struct sheet *sh = &im->sheet;
    char *names[SHEET_COLUMNS];
    struct buf text;
    int rc = sheet_next(sh);
    unsigned n = sh->row.n;

    if (rc != CLI_OK) {
        return rc;
    }
    if (n == 0 || memchr(sh->row.bytes, '\0', sh->row.start[n]) != NULL || !sql_is_utf8(sh->row.bytes, sh->row.start[n])) {
        return sheet_refuse(sh, sh->row_line, "a new table needs a line of column names, in UTF-8");
    }
    for (unsigned i = 0; i < n; i++) {
        names[i] = sh->row.start[i] < sh->row.start[i + 1] ? field_of(&sh->row, i) : format("?");
    }
    buf_init(&text, SIZE_MAX);
    put(&text, sql_format("CREATE TABLE \"%w\"(", im->table));
    for (unsigned i = 0; i < n; i++) {
        char *name = unique_name(names, n, i);

        if (sh->s->to_terminal && strcmp(name, names[i]) != 0) {
            complain("%s: the name of column %u is empty or repeated, so it is called %s", im->path, i + 1, name);
        }
        put(&text, sql_format("%s\"%w\" TEXT", i > 0 ? ", " : "", name));
        free(name);
    }
    for (unsigned i = 0; i < n; i++) {
        free(names[i]);
    }
    sh->columns = n;
    im->has_odd_header = !sheet_has_only_names(&sh->row);
    add_statement(im, &text);
    return CLI_OK;
}

/* ---- The header ------------------------------------------------------------------------------ */

/* True if the names differ only in case, blanks, "-" and "_", as "Last Name" and last_name do. */
static bool is_alike(const char *a, const char *b)
{
    static const char gaps[] = " \t-_";

    for (;; a++, b++) {
        a += strspn(a, gaps);
        b += strspn(b, gaps);
        if (*a == '\0' || sqlite3_strnicmp(a, b, 1) != 0) {
            return *a == *b;
        }
    }
}

/* The column with exactly that name, or else the only one whose name is alike; or NULL. */
static const struct column *find_column(const struct import *im, const char *name)
{
    const struct column *found = nullptr;
    unsigned n = 0;

    for (const struct column *c = im->all; c->name != nullptr; c++) {
        if (sqlite3_stricmp(c->name, name) == 0) {
            return c;
        }
        if (is_alike(c->name, name)) {
            found = c;
            n++;
        }
    }
    return n == 1 ? found : nullptr;
}

/* How many of the row's fields name a column. A row such as 1,x is data, even if x is a name. */
static unsigned count_names(const struct import *im)
{
    unsigned names = 0;
    bool is_data = im->by_position;

    for (unsigned i = 0; i < im->sheet.row.n && !is_data; i++) {
        char *field = field_of(&im->sheet.row, i);

        names += find_column(im, field) != nullptr;
        is_data = names == 0 && is_numeric(field);
        free(field);
    }
    return names;
}

/* Fields go to the columns that this row names. */
static int take_header(struct import *im)
{
    struct sheet *sh = &im->sheet;
    bool is_taken[SHEET_COLUMNS] = {};
    int rc = CLI_OK;

    im->named = sh->columns = sh->row.n;
    sh->needs_values = false;
    for (unsigned i = 0; i < sh->row.n && rc == CLI_OK; i++) {
        char *name = field_of(&sh->row, i);
        const struct column *c = find_column(im, name);

        if (c == nullptr || is_taken[c - im->all]) {
            complain("%s:%llu: field %u of the header, \"%.60s\", %s of %s. Correct the header, or ignore it with "
                     "--by-position --skip %llu; if it is data, add only --by-position", im->path, sh->row_line, i + 1,
                     name, c == nullptr ? "is not a column" : "repeats a column", im->table, sh->rows);
            rc = CLI_REFUSED;
        } else {
            is_taken[c - im->all] = true;
            im->to[i] = *c;
            im->to[i].is_padded = name[0] == ' ' && c->name[0] != ' ';
            sh->needs_values |= c->needs_value;
        }
        free(name);
    }
    return rc;
}

/* The header is among the rows to skip, or the next. Ends with the first row of data. */
static int find_header(struct import *im)
{
    struct sheet *sh = &im->sheet;
    int rc = sheet_next(sh);

    for (bool is_past = false; rc == CLI_OK && sh->row.n > 0 && !is_past; rc = rc == CLI_OK ? sheet_next(sh) : rc) {
        is_past = sh->rows > sh->skip;
        if (count_names(im) > im->named) {
            rc = take_header(im);
        } else if (is_past) {
            break;
        }
    }
    im->may_be_foreign = im->named == 0 && !im->by_position && !sh->chose_skip && sheet_has_only_names(&sh->row);
    return rc;
}

/* Without a header, the fields go to the columns that are not generated. */
static void learn_columns(struct import *im, json_t *rows)
{
    for (size_t i = 0; i < json_array_size(rows) && i < SHEET_COLUMNS; i++) {
        struct column *c = &im->all[i];

        json_unpack(json_array_get(rows, i), "[siiii]", &c->name, &c->takes, &c->not_null, &c->needs_value,
                    &c->converts);
        im->sheet.needs_values |= c->needs_value;
        im->sheet.has_table = true;
        if (c->takes != TAKES_NOTHING) {
            im->to[im->sheet.columns++] = *c;
        }
    }
}

/* ---- Rows ------------------------------------------------------------------------------------ */

/* A NUL is char(0), since a cast from bytes depends on the database's encoding. The text is cut near its middle,
 * because SQLite limits the depth of an expression. */
static void put_text(struct buf *to, const char *p, size_t n)
{
    const char *nul = memchr(p + n / 2, 0, n - n / 2);

    nul = nul != nullptr ? nul : memrchr(p, 0, n / 2);
    if (nul == nullptr) {
        put(to, sql_format("'%.*q'", (int)n, p));
        return;
    }
    put_text(to, p, (size_t)(nul - p));
    put(to, format("||char(0)||("));
    put_text(to, nul + 1, (size_t)(p + n - nul - 1));
    put(to, format(")"));
}

/* Where semicolons separate the fields, 1.234 is often a thousand and more. */
static int put_number(const struct import *im, const struct column *c, const char *text, struct buf *to)
{
    bool may_round = c->takes == TAKES_REAL, comma, point;

    if (!(im->sheet.decimal == 0 && im->sheet.form.separator == ';' && strchr(text, '.') != nullptr &&
          cell_number(text, ',', true, nullptr)) && cell_number(text, im->sheet.decimal, may_round, to)) {
        return CLI_OK;
    }
    comma = cell_number(text, ',', may_round, nullptr);
    point = cell_number(text, '.', may_round, nullptr);
    complain("%s:%llu: column %s cannot take \"%.60s\" as a number; %s", im->path, im->sheet.row_line, c->name, text,
             comma && point ? "say what it means with --decimal-comma or --decimal-point"
             : comma || point ? (im->sheet.decimal != 0 ? "it has the other decimal mark" : comma ? "--decimal-comma reads it" : "--decimal-point reads it")
             : cell_number(text, im->sheet.decimal, true, nullptr) ? "it needs more than 64 bits"
             : im->named == 0 && im->imported == 0 ? "if it means NULL, name it with .nullvalue; if this is a title, or a "
                                                     "header with other names, --skip N leaves it out"
                                                   : "correct it, or name it with .nullvalue if it means NULL");
    return CLI_REFUSED;
}

/* True for a text such as 007 or 12E3, whose spelling would be lost in a number. */
static bool is_code(const char *text)
{
    return (strpbrk(text, "eE") != nullptr || (text[0] == '0' && isdigit((unsigned char)text[1]))) &&
           cell_number(text, 0, true, nullptr);
}

static int put_field(struct import *im, unsigned i, struct buf *to)
{
    const struct sheet_row *row = &im->sheet.row;
    const struct sql_style *style = &im->sheet.s->style;
    struct column *c = &im->to[i];
    bool has_pad = c->is_padded && !row->quoted[i] && row->start[i] < row->start[i + 1] && row->bytes[row->start[i]] == ' ';
    const char *p = row->bytes + row->start[i] + has_pad;
    size_t n = (size_t)(row->bytes + row->start[i + 1] - p);
    char *text = must(strndup(p, n));
    bool has_nul = strlen(text) < n, is_bare = !has_nul && !row->quoted[i];
    bool is_null = is_bare && strcmp(text, style->chose_null ? style->null : "") == 0 && !(n == 0 && c->not_null);
    enum cell_type type = is_bare && c->takes < TAKES_NUMBER ? cell_type(text) : CELL_TEXT;
    int rc = CLI_OK;

    *(is_numeric(text) ? &c->numbers : &c->words) += n > 0;
    if (is_null || (c->takes >= TAKES_NUMBER && strspn(text, " \t") == n)) {
        sql_append(to, "NULL", strlen("NULL"));
    } else if (c->takes >= TAKES_NUMBER) {
        rc = put_number(im, c, has_nul ? "\\0" : trim(text), to);
    } else if (c->takes == TAKES_ANY && c->converts && type != CELL_NUMBER && is_code(text)) {
        complain("%s:%llu: column %s would turn the text \"%.60s\" into a number; declare it as TEXT", im->path,
                 im->sheet.row_line, c->name, text);
        rc = CLI_REFUSED;
    } else if (c->takes == TAKES_ANY && type == CELL_NUMBER) {
        cell_number(text, 0, false, to);
    } else if (type == CELL_BLOB) {
        sql_append(to, text, n);
    } else {
        if (type == CELL_BYTES) {
            p += strlen("CAST(X'");
            sodium_hex2bin((unsigned char *)text, n, p, strcspn(p, "'"), nullptr, &n, nullptr);
        }
        put_text(to, type == CELL_BYTES ? text : p, n);
    }
    free(text);
    return rc;
}

/* Every row has to carry the list of columns, so it is left out where the table's own order will do. */
static void begin_inserts(struct import *im)
{
    bool has_list = im->named > 0 && im->all[im->named].name != nullptr;

    for (unsigned i = 0; i < im->named; i++) {
        has_list |= im->to[i].name != im->all[i].name;
    }
    put(&im->insert, sql_format("INSERT INTO \"%w\"", im->table));
    for (unsigned i = 0, n = 0; has_list && i < im->named; i++) {
        if (im->to[i].takes != TAKES_NOTHING) {
            put(&im->insert, sql_format("%c\"%w\"", n++ > 0 ? ',' : '(', im->to[i].name));
        }
    }
    put(&im->insert, format("%s VALUES (", has_list ? ")" : ""));
}

static int add_row(struct import *im)
{
    const struct sheet *sh = &im->sheet;
    const struct sheet_row *row = &sh->row;
    struct buf text;
    int rc = CLI_OK;

    if (row->n != sh->columns) {
        complain("%s:%llu: expected %u fields, one for each column of %s, but found %u%s",
                 im->path, sh->row_line, sh->columns, im->named > 0 ? "the header" : im->table, row->n,
                 im->imported > 1 ? "" : "; --skip N leaves out a title, and .separator sets the separator");
        return CLI_REFUSED;
    }
    if (im->imported == 0 && im->has_odd_header && sheet_has_only_names(row)) {
        complain("%s:%llu: this may be the real header, below a title; --skip %llu would leave the title out",
                 im->path, sh->row_line, sh->rows - 1);
    }
    if (im->imported < HEAD_ROWS && im->named == 0 && count_names(im) == row->n) {
        complain("%s:%llu: this looks like the header; add --skip %llu to leave out what is above it, or --by-position "
                 "if it is data", im->path, sh->row_line, sh->rows - 1);
        return CLI_REFUSED;
    }
    buf_init(&text, SIZE_MAX);
    sql_append(&text, (char *)im->insert.data, im->insert.len);
    for (unsigned i = 0, n = 0; i < row->n && rc == CLI_OK; i++) {
        if (im->to[i].takes != TAKES_NOTHING) {
            sql_append(&text, ",", n++ > 0);
            rc = put_field(im, i, &text);
        }
    }
    add_statement(im, &text);
    im->imported++;
    return rc == CLI_OK && sql_batch_is_full(&im->batch) ? sql_batch_send(sh->s, &im->batch) : rc;
}

static int copy_rows(struct sql *s, struct import *im)
{
    struct sheet *sh = &im->sheet;
    int rc = sql_query(s, sql_format(COLUMNS, im->table), &im->known);

    learn_columns(im, json_object_get(im->known, "rows"));
    if (rc == CLI_OK) {
        rc = sheet_begin(sh);
    }
    if (rc == CLI_OK && !sh->has_table) {
        rc = create_table(im);
    }
    if (rc == CLI_OK) {
        rc = sh->has_table ? find_header(im) : sheet_next(sh);
    }
    if (rc == CLI_OK) {
        begin_inserts(im);
    }
    while (rc == CLI_OK && sh->row.n > 0 && (rc = add_row(im)) == CLI_OK) {
        rc = sheet_next(sh);
    }
    for (unsigned i = 0; rc == CLI_OK && im->may_be_foreign && i < sh->columns; i++) {
        if (im->to[i].words == 1 && im->to[i].numbers > 0) {
            complain("%s: the first row looks like a header, since column %s has numbers in all other rows. Use the "
                     "table's names in it, or add --skip 1; if it is data, add --by-position", im->path, im->to[i].name);
            rc = CLI_REFUSED;
        }
    }
    return rc == CLI_OK ? sql_batch_send(s, &im->batch) : rc;
}

/* ---- The transaction ------------------------------------------------------------------------- */

static int import_alone(struct sql *s, struct import *im)
{
    int rc = sql_do(s, "BEGIN IMMEDIATE");

    s->depth++;
    if (rc == CLI_OK) {
        rc = copy_rows(s, im);
    }
    if (rc == CLI_OK) {
        rc = sql_do(s, "COMMIT");
    }
    sql_rollback(s);
    s->depth--;
    return rc;
}

static int import_inside(struct sql *s, struct import *im)
{
    struct sql_request undo = {.harmless = true, .unasked = true};
    int rc = sql_do(s, "SAVEPOINT flotilla_import");

    if (rc != CLI_OK) {
        return rc;
    }
    rc = copy_rows(s, im);
    if (rc == CLI_OK) {
        rc = sql_do(s, "RELEASE flotilla_import");
    }
    if (rc != CLI_OK && s->connection.state == SQL_OPEN &&
        sql_exchange(s, json_pack("[s, s]", "ROLLBACK TO flotilla_import", "RELEASE flotilla_import"), NULL,
                     &undo) != CLI_OK) {
        sql_rollback(s); /* a COMMIT would keep a part of the file */
        complain("the whole transaction was rolled back");
        sql_refuse_rest(s);
    }
    sql_request_close(&undo);
    return rc;
}

/* ---- The command ----------------------------------------------------------------------------- */

static bool parse_words(struct import *im, char **words)
{
    for (; *words != NULL; words++) {
        const char *option = *words + (strncmp(*words, "--", 2) == 0); /* -csv is --csv */

        if (strcmp(option, "-skip") == 0 && words[1] != NULL && parse_number(words[1], 0, INT_MAX, &im->sheet.skip)) {
            im->sheet.chose_skip = true;
            words++;
        } else if (strcmp(option, "-encoding") == 0 && words[1] != NULL) {
            im->encoding = *++words;
        } else if (strcmp(option, "-csv") == 0) {
            im->is_csv = true;
        } else if (strcmp(option, "-by-position") == 0) {
            im->by_position = true;
        } else if (im->sheet.decimal == 0 && (strcmp(option, "-decimal-comma") == 0 || strcmp(option, "-decimal-point") == 0)) {
            im->sheet.decimal = strcmp(option, "-decimal-comma") == 0 ? ',' : '.';
        } else if (option[0] != '-' && im->table == NULL) {
            *(im->path == NULL ? &im->path : &im->table) = *words;
        } else {
            return false;
        }
    }
    return im->table != NULL;
}

static bool take_separators(struct csv_form *form, const struct sql_style *style)
{
    bool ends_as_usual = style->row_end[strspn(style->row_end, "\r\n")] == '\0';

    form->separator = style->separator[0];
    form->row_end = (char)(ends_as_usual ? 0 : style->row_end[0]);
    return strlen(style->separator) == 1 && (ends_as_usual || strlen(style->row_end) == 1);
}

static void report(const struct sql *s, const struct import *im)
{
    for (int kept = 0; kept < 2; kept++) {
        unsigned long long n = im->sheet.empty_rows[kept];

        if (n > 0) {
            complain("%s: %llu blank row%s %s", im->path, n, n == 1 ? " was" : "s were", kept ? "imported too" : "left out");
        }
    }
    if (s->to_terminal) {
        printf("%llu row%s imported\n", im->imported, im->imported == 1 ? "" : "s");
    }
}

int sql_import(struct sql *s, char **words)
{
    struct import *im = must(calloc(1, sizeof *im));
    int rc = CLI_REFUSED;

    im->sheet.s = s;
    buf_init(&im->insert, SIZE_MAX);
    if (!parse_words(im, words)) {
        complain("usage: .import" SQL_IMPORT_WORDS);
    } else if (s->style.chose_separator && !im->is_csv && !take_separators(&im->sheet.form, &s->style)) {
        complain(".import needs separators of one byte each; see .separator");
    } else if (sql_file_open(&im->sheet.file, im->path, im->encoding) == CLI_OK) {
        im->batch.file = im->path;
        rc = s->connection.state == SQL_IDLE ? import_alone(s, im) : import_inside(s, im);
        sql_file_close(&im->sheet.file);
        if (rc == CLI_OK) {
            report(s, im);
        } else if (rc != CLI_TIMEOUT) {
            complain("nothing was imported");
        }
    }
    sql_batch_clear(&im->batch);
    buf_close(&im->insert);
    json_decref(im->known);
    free(im);
    return rc;
}
