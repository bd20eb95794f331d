/* .import: the rows of a CSV file into a table, all or none.
 *
 * Each row becomes an INSERT of texts, as in the sqlite3 shell, so the columns' affinities apply.
 * They go over a stream in pieces: in a transaction of their own, or under a savepoint in the
 * user's. A node does not say which statement of a piece has failed. So each piece has a savepoint
 * too, and one that fails is tried again by halves until the row is found. */
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/sql/csv.h"
#include "cli/sql/sql.h"

/* SQL and JSON together make a byte two at most, so a piece and a row more fit into a request. */
#define PIECE_BYTES (512u << 10)
#define ROW_BYTES_MAX (1u << 20)
#define PIECE_ROWS 10000
#define COLUMNS_MAX 2000 /* SQLite's */
#define BOM "\xef\xbb\xbf"

struct import
{
    struct sql *s;
    const char *table;
    unsigned skip;
    struct sql_file file;
    unsigned long long line, row_line; /* where the next field begins, and where its row did */
    unsigned columns;                  /* of the table; 0: there is none */
    unsigned long long imported;

    struct row
    {
        unsigned n; /* 0: the file has ended */
        bool blank;
        size_t end[COLUMNS_MAX]; /* of each value in bytes */
        char bytes[ROW_BYTES_MAX];
    } row;

    struct piece
    {
        struct buf sql;
        size_t n;
        size_t start[PIECE_ROWS + 1]; /* of each statement in sql, and the end of the last */
        unsigned long long line[PIECE_ROWS];
    } piece;
};

static int refuse(const struct import *im, unsigned long long line, const char *why)
{
    complain("%s:%llu: %s", im->file.name, line, why);
    return CLI_REFUSED;
}

/* ---- Reading --------------------------------------------------------------------------------- */

static int need_bytes(struct import *im, size_t n)
{
    int rc = CLI_OK;

    while (rc == CLI_OK && im->file.bytes.len - im->file.at < n && !im->file.ended) {
        rc = sql_file_more(im->s, &im->file);
    }
    return rc;
}

/* room: how many bytes of the file it may take. */
static int read_field(struct import *im, size_t room, struct csv_field *field)
{
    struct sql_file *f = &im->file;
    enum csv_result result = CSV_PARTIAL;
    int rc = CLI_OK;

    while (rc == CLI_OK && result == CSV_PARTIAL) {
        size_t left = f->bytes.len - f->at;

        result = csv_field((char *)f->bytes.data + f->at, left, f->ended, field);
        if ((result == CSV_FIELD ? field->consumed : left) > room && result != CSV_STRAY_QUOTE) {
            return refuse(im, im->row_line, "a row may have 1 MiB; is a quote not closed?");
        }
        rc = result == CSV_PARTIAL ? sql_file_more(im->s, f) : CLI_OK;
    }
    if (rc == CLI_OK && result != CSV_FIELD) {
        return refuse(im, im->line, result == CSV_OPEN_QUOTE
                                        ? "a quote is not closed"
                                        : "a quote inside quotes must be doubled");
    }
    for (size_t i = 0; rc == CLI_OK && i < field->consumed; i++) {
        im->line += f->bytes.data[f->at++] == '\n';
    }
    return rc;
}

static int read_row(struct import *im)
{
    struct row *row = &im->row;
    struct csv_field field = {0};
    size_t taken = 0, length = 0;
    int rc = need_bytes(im, 1);

    row->n = 0;
    im->row_line = im->line;
    if (im->file.at == im->file.bytes.len) {
        return rc;
    }
    while (rc == CLI_OK && !field.last) {
        rc = row->n < COLUMNS_MAX ? read_field(im, ROW_BYTES_MAX - taken, &field)
                                  : refuse(im, im->row_line, "a row may have 2000 fields");
        if (rc == CLI_OK) {
            taken += field.consumed;
            length += csv_value(&field, row->bytes + length);
            row->end[row->n++] = length;
        }
    }
    row->blank = row->n == 1 && length == 0 && !field.quoted;
    return rc;
}

static int skip_start(struct import *im)
{
    int rc = need_bytes(im, strlen(BOM));

    if (im->file.bytes.len >= strlen(BOM) && memcmp(im->file.bytes.data, BOM, strlen(BOM)) == 0) {
        im->file.at = strlen(BOM);
    }
    for (unsigned i = 0; rc == CLI_OK && i < im->skip && (i == 0 || im->row.n > 0); i++) {
        rc = read_row(im);
    }
    return rc;
}

/* ---- Writing SQL ----------------------------------------------------------------------------- */

/* Takes text over. */
static int put(struct buf *to, char *text)
{
    int rc = sql_append(to, text, strlen(text));

    free(text);
    return rc;
}

/* Can it stand in a request as it is? JSON takes UTF-8 only, and six bytes for most controls. */
static bool is_plain(const char *p, size_t n)
{
    json_t *v = json_stringn(p, n);
    bool plain = v != NULL;

    json_decref(v);
    for (size_t i = 0; plain && i < n; i++) {
        plain = (unsigned char)p[i] >= ' ' || p[i] == '\t' || p[i] == '\n' || p[i] == '\r';
    }
    return plain;
}

static char *literal(const char *p, size_t n)
{
    char *text, *to;

    if (is_plain(p, n)) {
        return sql_format("'%.*q'", (int)n, p);
    }
    text = must(malloc(2 * n + sizeof "CAST(x'' AS TEXT)"));
    to = stpcpy(text, "CAST(x'");
    for (size_t i = 0; i < n; i++) {
        to += sprintf(to, "%02x", (unsigned char)p[i]);
    }
    stpcpy(to, "' AS TEXT)");
    return text;
}

static char *column(const char *p, size_t n)
{
    return n > 0 ? sql_format("\"%.*w\" TEXT", (int)n, p) : format("\"?\" TEXT");
}

/* The row as a list in parentheses, and the end of the statement. */
static int put_row(struct buf *to, const struct row *row, char *(*write)(const char *p, size_t n))
{
    int rc = CLI_OK;

    for (size_t i = 0, start = 0; rc == CLI_OK && i < row->n; start = row->end[i++]) {
        rc = i == 0 ? sql_append(to, "(", 1) : sql_append(to, ", ", 2);
        rc = rc == CLI_OK ? put(to, write(row->bytes + start, row->end[i] - start)) : rc;
    }
    return rc == CLI_OK ? sql_append(to, ");", 2) : rc;
}

/* ---- Sending --------------------------------------------------------------------------------- */

static int send_text(struct sql *s, const char *text, bool harmless)
{
    struct sql_request r = {.text = text, .harmless = harmless};
    int rc = sql_send(s, &r);

    sql_request_close(&r);
    return rc;
}

/* Statements from..to of the piece. again: the attempt before has failed, and is undone first. */
static int try_rows(struct import *im, size_t from, size_t to, bool again, struct sql_request *r)
{
    const struct piece *p = &im->piece;
    char *text = format("%s flotilla_piece; %.*s RELEASE flotilla_piece",
                        again ? "ROLLBACK TO" : "SAVEPOINT", (int)(p->start[to] - p->start[from]),
                        (char *)p->sql.data + p->start[from]);
    int rc;

    *r = (struct sql_request){.text = text, .harmless = true};
    rc = sql_try(im->s, r);
    r->text = NULL;
    free(text);
    return rc;
}

static bool row_is_at_fault(const struct import *im, const struct sql_request *r)
{
    return im->s->tx.state == SQL_OPEN && sql_failed_with(r, "sql_error");
}

/* The piece has failed, as `failed` tells: name the first line that does. */
static void blame(struct import *im, const struct sql_request *failed)
{
    const struct piece *p = &im->piece;
    bool searching = row_is_at_fault(im, failed), again = true;
    size_t from = 0, to = p->n;

    while (searching && to - from > 1) {
        size_t middle = from + (to - from) / 2;
        struct sql_request r;

        again = try_rows(im, from, middle, again, &r) != CLI_OK;
        searching = !again || row_is_at_fault(im, &r);
        from = again ? from : middle;
        to = again && searching ? middle : to;
        sql_request_close(&r);
    }
    if (to - from == 1) {
        refuse(im, p->line[from], failed->why != NULL ? failed->why : "not imported");
    } else {
        complain("%s, lines %llu to %llu: %s", im->file.name, p->line[from], p->line[to - 1],
                 failed->why != NULL ? failed->why : "not imported");
    }
}

static int send_piece(struct import *im)
{
    struct sql_request r = {0};
    int rc = im->piece.n > 0 ? try_rows(im, 0, im->piece.n, false, &r) : CLI_OK;

    if (rc != CLI_OK) {
        blame(im, &r);
    }
    sql_request_close(&r);
    im->piece.n = im->piece.sql.len = 0;
    return rc;
}

/* The row as a statement that begins with head, which is taken over. */
static int add_row(struct import *im, char *head, char *(*write)(const char *p, size_t n))
{
    struct piece *p = &im->piece;
    int rc = put(&p->sql, head);

    rc = rc == CLI_OK ? put_row(&p->sql, &im->row, write) : rc;
    p->line[p->n++] = im->row_line;
    p->start[p->n] = p->sql.len;
    return rc == CLI_OK && (p->n == PIECE_ROWS || p->sql.len >= PIECE_BYTES) ? send_piece(im) : rc;
}

static int count_columns(struct import *im)
{
    char *text = sql_format("SELECT name FROM pragma_table_info(%Q)", im->table);
    struct sql_request r = {.text = text, .harmless = true};
    int rc = sql_send(im->s, &r);

    im->columns = (unsigned)json_array_size(sql_rows(r.answer));
    sql_request_close(&r);
    free(text);
    return rc;
}

static int create_table(struct import *im)
{
    int rc = read_row(im);

    if (rc == CLI_OK && (im->row.n == 0 || !is_plain(im->row.bytes, im->row.end[im->row.n - 1]))) {
        return refuse(im, im->row_line, "a new table needs a line of column names, in UTF-8");
    }
    im->columns = im->row.n;
    return rc == CLI_OK ? add_row(im, sql_format("CREATE TABLE \"%w\"", im->table), column) : rc;
}

static int copy_rows(struct import *im)
{
    int rc = skip_start(im);

    rc = rc == CLI_OK ? count_columns(im) : rc;
    rc = rc == CLI_OK && im->columns == 0 ? create_table(im) : rc;
    while (rc == CLI_OK && (rc = read_row(im)) == CLI_OK && im->row.n > 0) {
        if (im->row.n == im->columns) {
            rc = add_row(im, sql_format("INSERT INTO \"%w\" VALUES ", im->table), literal);
            im->imported++;
        } else if (!im->row.blank) {
            complain("%s:%llu: expected %u fields, as %s has columns, but found %u", im->file.name,
                     im->row_line, im->columns, im->table, im->row.n);
            rc = CLI_REFUSED;
        }
    }
    return rc == CLI_OK ? send_piece(im) : rc;
}

/* ---- The transaction ------------------------------------------------------------------------- */

static int need_stream(const struct sql *s)
{
    if (s->tx.state == SQL_OPEN) {
        return CLI_OK;
    }
    complain(s->tx.state == SQL_LOST ? "the transaction was rolled back; type ROLLBACK; to go on"
             : s->moment[0] != '\0'  ? "the past can only be read"
                                     : ".import needs a node of a newer release");
    return CLI_REFUSED;
}

static int import_alone(struct import *im)
{
    struct sql *s = im->s;
    int rc;

    s->depth++;
    rc = sql_statement(s, "BEGIN IMMEDIATE", true);
    rc = rc == CLI_OK ? need_stream(s) : rc;
    rc = rc == CLI_OK ? copy_rows(im) : rc;
    rc = rc == CLI_OK ? send_text(s, "COMMIT", false) : rc;
    sql_rollback(s);
    s->depth--;
    return rc;
}

static int import_inside(struct import *im)
{
    struct sql_request undo = {.text = "ROLLBACK TO flotilla_import; RELEASE flotilla_import",
                               .harmless = true, .unasked = true};
    struct sql *s = im->s;
    int rc = need_stream(s);

    rc = rc == CLI_OK ? send_text(s, "SAVEPOINT flotilla_import", true) : rc;
    if (rc != CLI_OK) {
        return rc;
    }
    rc = copy_rows(im);
    rc = rc == CLI_OK ? send_text(s, "RELEASE flotilla_import", true) : rc;
    if (rc != CLI_OK && s->tx.state == SQL_OPEN && sql_send(s, &undo) != CLI_OK &&
        s->tx.state == SQL_OPEN) {
        sql_rollback(s); /* a COMMIT would keep a part of the file */
        complain("the whole transaction was rolled back");
        sql_lose(s);
    }
    sql_request_close(&undo);
    return rc;
}

static bool parse_words(struct import *im, char **words, const char **path)
{
    for (; *words != NULL; words++) {
        const char *option = *words + (strncmp(*words, "--", 2) == 0); /* -csv is --csv */

        if (strcmp(option, "-skip") == 0) {
            if (*++words == NULL || !parse_number(*words, 0, INT_MAX, &im->skip)) {
                return false;
            }
        } else if (option[0] != '-' && im->table == NULL) {
            *(*path == NULL ? path : &im->table) = *words;
        } else if (strcmp(option, "-csv") != 0) {
            return false;
        }
    }
    return im->table != NULL;
}

int sql_import(struct sql *s, char **words)
{
    struct import *im = must(calloc(1, sizeof *im));
    const char *path = NULL;
    int rc = CLI_REFUSED;

    im->s = s;
    im->line = 1;
    buf_init(&im->piece.sql, SQL_TEXT_MAX);
    if (!parse_words(im, words, &path)) {
        complain("usage: .import [--csv] [--skip N] FILE TABLE");
    } else if (sql_file_open(&im->file, path) == CLI_OK) {
        rc = s->tx.state == SQL_NONE ? import_alone(im) : import_inside(im);
        sql_file_close(&im->file);
        if (rc != CLI_OK && rc != CLI_TIMEOUT) {
            complain("nothing was imported");
        }
    }
    if (rc == CLI_OK && isatty(STDOUT_FILENO)) {
        printf("%llu row%s imported\n", im->imported, im->imported == 1 ? "" : "s");
    }
    buf_close(&im->piece.sql);
    free(im);
    return rc;
}
