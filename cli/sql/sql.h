/* The parts of `flotilla sql`; doc/reference/prompt.md is its manual. From the user to the node:
 *
 *   cmd_sql.c     options, and where the input comes from
 *   prompt.c      the prompt, with line.c (the keyboard), history.c, complete.c
 *   file.c        bytes and lines of a file or a pipe, as UTF-8
 *   input.c       lines become statements (split.c) and commands; load.c adapts those of a dump
 *   command.c     .tables and the like, with schema.c, dump.c and import.c (sheet.c, csv.c, cell.c)
 *   batch.c       statements on their way to the node, and their results on the way back
 *   connection.c  the node's connection: its baton, its state, and its loss
 *   ask.c         one request and its outcome
 *   output.c      results in each mode, with table.c and text.c
 *
 * A function that returns int returns CLI_OK, or an exit code after a complaint. */
#ifndef FLOTILLA_CLI_SQL_H
#define FLOTILLA_CLI_SQL_H

#include <iconv.h>
#include <jansson.h>

#include "cli/sql/split.h"
#include "cli/base/targets.h"
#include "lib/base/buf.h"
#include "lib/base/json_text.h"
#include "lib/base/moment.h"

#define SQL_TEXT_MAX (96u << 20) /* of a statement; a node takes no more */
#define SQL_TIMEOUT_MAX_S 3600
#define SQL_WORD_BYTES 20        /* of a separator and the like, as in the sqlite3 shell */
#define SQL_MODES "table, box, line, list, tabs, csv, spreadsheet and json"
#define SQL_DUMP_FAILED "ROLLBACK; -- due to errors"
#define SQL_BOM "\xef\xbb\xbf"
#define COUNT(array) (sizeof(array) / sizeof(array)[0])

enum sql_mode { SQL_TABLE, SQL_BOX, SQL_LINE, SQL_LIST, SQL_TABS, SQL_CSV, SQL_SPREADSHEET, SQL_JSON };

struct sql_style
{
    enum sql_mode mode;
    bool headers;
    char null[SQL_WORD_BYTES], separator[SQL_WORD_BYTES], row_end[SQL_WORD_BYTES];
    bool chose_headers, chose_null, chose_separator; /* the user did; else they are the mode's */
    bool has_bom;                                    /* one was printed */
};

/* Input does not stop when a transaction does. Without SQL_ROLLED_BACK, the rest of a pasted
 * transaction would commit statement by statement. */
enum sql_state {
    SQL_IDLE,
    SQL_OPEN,        /* the connection has a transaction */
    SQL_ROLLED_BACK, /* statements are refused until the user ends the transaction, too */
    SQL_GONE         /* the connection's state is lost: nothing more may run */
};

struct sql_connection
{
    enum sql_state state;
    char *baton;       /* of a stream that one node keeps for us; or NULL */
    char *counters;    /* else the baton that any node takes; NULL at first */
    bool has_settings; /* the stream has temporary tables or options */
    bool yields;       /* the node takes queries together; see workers/sql/script.h */
    bool is_printing;  /* more rows may be waiting on the node */
    bool is_in_doubt;  /* the last request may have committed, even if the state is SQL_ROLLED_BACK */
    uint64_t answered_ms;
};

struct sql
{
    const char *database;
    struct targets t;
    unsigned at; /* the node that answered last */
    char moment[MOMENT_TEXT_MAX + 1]; /* "": the present */
    bool has_told_moment;
    unsigned timeout_s;
    struct sql_style style;
    FILE *out; /* standard output, which keeps the connection alive while its reader is slow */
    int out_rc; /* for sql_flush */
    bool to_terminal;
    bool timer, echo;
    bool is_local;     /* --local, which comes before: */
    bool needs_latest; /* requests are linearizable, so they fail without a majority */
    bool bail;       /* a file ends at its first error */
    bool has_failed; /* one has gone on after an error */
    int interrupt;   /* readable once Ctrl-C was pressed; -1: that ends the program */
    bool prompts;    /* errors do not end the program */
    bool in_line;    /* the cursor is in a line that is being typed */
    unsigned depth;  /* of files that are being read */
    struct sql_connection connection;
};

/* ---- ask.c ---- */

struct sql_request
{
    json_t *body;  /* owned; NULL: its text was not UTF-8 */
    bool harmless; /* it cannot commit anything */
    bool unasked;  /* the user did not ask for it: it is brief, silent, and ignores Ctrl-C */

    json_t *answer; /* also that of an error; NULL: there was none */
    char *why;      /* it failed */
};

/* Returns the exit code, without a complaint. What certainly was not done is asked of the next
 * node, where that can help; what is harmless, also when an answer is lost. */
int sql_ask(struct sql *s, struct sql_request *r);

bool sql_failed_with(const struct sql_request *r, const char *code);
bool sql_was_put_off(json_t *answer); /* the request has not reached its stream, which lives on */
void sql_complain(const struct sql_request *r, const char *place); /* if it failed */
void sql_request_close(struct sql_request *r);

/* Is it the baton of a stream that a node keeps? baton may be NULL. */
bool sql_is_kept(const char *baton);

/* The rows of an answer's first result; borrowed. */
json_t *sql_rows(json_t *answer);

/* ---- connection.c ---- */

void sql_connection_init(struct sql *s);
void sql_connection_close(struct sql *s); /* rolls back */

/* Send steps, which are taken over, as workers/sql/script.h describes. Returns the exit code without
 * a complaint. The caller closes r; after an error it complains, and then calls sql_tell_loss. */
int sql_exchange(struct sql *s, json_t *steps, const char *pending, struct sql_request *r);

/* Say what was lost since the connection was in that state, if anything. */
void sql_tell_loss(const struct sql *s, enum sql_state before);

/* End the transaction, if there is one, and keep nothing of it. */
void sql_rollback(struct sql *s);

/* A transaction failed to begin or to go on: refuse the statements that were meant for it. */
void sql_refuse_rest(struct sql *s);

/* Wait for poll()'s events on fd, and keep the connection alive. CLI_REFUSED without a complaint
 * after Ctrl-C. */
int sql_wait(struct sql *s, int fd, short events);
bool sql_is_interrupted(const struct sql *s);

/* Fails if anything since the last call could not be written to s->out. */
int sql_flush(struct sql *s);

/* ---- batch.c ---- */

/* Gets each result that has columns, {"columns", "rows"}: a long one in pages, all but the last of
 * them with "more". It may print to s->out. */
typedef void sql_reader(struct sql *s, json_t *page, void *data);

/* Statements that are sent together, to save round trips. Only the last one may commit. */
struct sql_batch
{
    const char *file; /* for errors; NULL: standard input */
    sql_reader *read; /* NULL: results are printed */
    void *data;
    bool may_commit, has_dump;
    bool has_queries;  /* only those, outside a transaction */
    long long changes; /* rows that the last statement has changed; -1: it only read */
    size_t bytes;
    struct buf steps; /* batch.c's */
};

/* With line 0, errors name no line. The batch takes ownership of step. */
void sql_batch_add(struct sql_batch *b, const char *statement, unsigned long long line);
void sql_batch_add_step(struct sql_batch *b, json_t *step, size_t bytes, unsigned long long line);
bool sql_batch_is_full(const struct sql_batch *b);
void sql_batch_clear(struct sql_batch *b);

/* Run the statements until one fails. b is empty afterwards, and owns nothing. */
int sql_batch_send(struct sql *s, struct sql_batch *b);

/* One statement of this program's own. sql_query takes text over, and gives the caller the whole
 * result, or NULL after an error. */
int sql_do(struct sql *s, const char *text);
int sql_query(struct sql *s, char *text, json_t **result);

/* ---- file.c ---- */

#define SQL_READ_BYTES (64u << 10)
#define SQL_AS_IT_IS "binary" /* as an encoding */

struct sql_file
{
    const char *name; /* borrowed */
    int fd;
    const char *encoding; /* borrowed; or NULL */
    bool has_begun, converts;
    iconv_t converter;
    struct buf raw; /* read, and not converted yet */
    struct buf bytes;
    size_t at;       /* bytes before it are used up */
    size_t searched; /* from there on, so many are no line's end */
    bool ended;      /* no more will come */
    const char *line_end; /* of sql_file_line's last line: "\n", "\r\n", or "" */
};

/* path NULL: standard input. encoding NULL: UTF-8, or UTF-16 with its byte order mark. A mark is dropped.
 * It needs closing only after CLI_OK. */
int sql_file_open(struct sql_file *f, const char *path, const char *encoding);
void sql_file_close(struct sql_file *f);

/* Wait for more bytes, or the end. Those that are used up go. */
int sql_file_more(struct sql *s, struct sql_file *f);

/* The next line, if it has been read whole: *n bytes and a NUL, valid until sql_file_more. */
char *sql_file_line(struct sql_file *f, size_t *n);

/* ---- load.c ---- */

struct sql_load
{
    unsigned opening;       /* how many of a dump's first two statements have come */
    json_t *virtual_tables; /* that wait for their shadow tables: [statement, line]; or NULL */
    bool follows_virtual;   /* the last statement made a virtual table, or was one of its shadow tables */
};

/* For every statement. A dump's texts are kept byte for byte, UTF-8 or not. */
void sql_load_notice(struct sql_load *l, const char *statement);
bool sql_load_is_dump(const struct sql_load *l);

/* Is it a CREATE TABLE in the words that FTS or R-Tree use for one of their own? */
bool sql_is_shadow(const char *statement);

/* True: b has got what stands in the statement's place, which may be nothing. inside: of a transaction. */
bool sql_load(struct sql_load *l, struct sql_batch *b, const char *statement, unsigned long long line, bool inside);

/* ---- input.c ---- */

struct sql_input
{
    struct buf text; /* read, and not a whole statement yet */
    struct sql_scan scan;
    unsigned long long line, first_line; /* the last one read, and the statement's; 0 if typed */
    struct sql_batch batch;
    bool begins; /* the batch begins a transaction */
    struct sql_load load;
    bool typed;
    bool had_cr;   /* the last line ended with CR LF */
    bool drops_cr; /* so do the file's own lines, and a CR before LF is no data */
    bool quit; /* a command has ended this input */
};

void sql_input_init(struct sql_input *in, bool typed);
void sql_input_close(struct sql_input *in); /* it can be used again, and is empty */

/* Add one or more lines, and do what is complete. What stood behind an error is forgotten. */
int sql_input_lines(struct sql *s, struct sql_input *in, const char *lines);

/* Has a statement or a comment begun that is not whole? */
bool sql_input_waits(const struct sql_input *in);

/* A whole text or file. Its last statement needs no semicolon. path NULL: standard input. */
int sql_input_text(struct sql *s, const char *text);
int sql_input_file(struct sql *s, const char *path);

/* ---- command.c ---- */

/* Is this line a command, if no statement has begun before it? */
bool sql_is_command(const char *line);
int sql_command(struct sql *s, const char *line, bool *quit);

/* Their names, from 0 until NULL. */
const char *sql_command_name(size_t i);

/* ---- schema.c, import.c, dump.c: commands. words follow the name, and end with NULL ---- */

#define SQL_IMPORT_WORDS " [--csv] [--skip N] [--by-position] [--decimal-comma|--decimal-point] [--encoding NAME] FILE TABLE"

int sql_tables(struct sql *s, char **words);
int sql_indexes(struct sql *s, char **words);
int sql_schema(struct sql *s, char **words);
int sql_describe(struct sql *s, char **words);
int sql_import(struct sql *s, char **words);
int sql_databases(struct sql *s, char **words);
int sql_dump(struct sql *s, char **words);

/* ---- output.c ---- */

/* False: there is no such mode. */
bool sql_set_mode(struct sql_style *style, const char *name);
const char *sql_mode_name(enum sql_mode mode);

/* A result that is being printed; all zero between two of them. */
struct sql_printing
{
    unsigned long long pages, rows;
    json_t *held; /* table.c: rows that wait until the columns' widths are known */
    int *widths;
    size_t columns;
};

/* A page as a sql_reader gets it. Closing p gives up an unfinished result. */
void sql_print_page(struct sql *s, json_t *page, struct sql_printing *p);
void sql_printing_close(struct sql_printing *p);

/* A whole result. */
int sql_print(struct sql *s, json_t *result);

/* "2 rows changed", on a terminal, unless rows is negative. */
void sql_print_changes(const struct sql *s, long long rows);

/* ---- table.c ---- */

void sql_print_table(struct sql *s, json_t *page, struct sql_printing *p);
void sql_print_lines(struct sql *s, json_t *page, struct sql_printing *p);

/* ---- text.c ---- */

/* As sqlite3_mprintf, where %Q quotes a text and "%w" a name. Malloc'd. */
char *sql_format(const char *fmt, ...);

/* Add to a buffer whose limit the caller has checked, with a NUL behind it that does not count. */
void sql_append(struct buf *to, const char *text, size_t n);

/* With new in the place of each old. Takes text over. Malloc'd. */
char *sql_replace(char *text, const char *old, const char *new);

bool sql_is_utf8(const char *text, size_t n);

/* Hexadecimal digits of bytes, and back; NULL: those are no text. Malloc'd. */
char *sql_hex(const char *bytes, size_t n);
char *sql_text_of_hex(const char *hex);

/* An expression that old and new versions of SQLite read as exactly v. Malloc'd. */
char *sql_exact_real(double v);

/* Columns on the screen. */
int sql_width(const char *text);

/* As a JSON string that no terminal obeys. */
void sql_print_string(const char *text, FILE *f);

/* A value as text, the way SQLite writes it; bytes that are no text as X'00FF'. NULL for NULL.
 * Malloc'd. */
char *sql_value(json_t *v);

/* Write to s->out, visibly if that is a terminal. Takes text over. */
void sql_write(const struct sql *s, char *text);

/* Control characters become visible: \n, \x1b. Malloc'd. */
char *sql_visible(const char *text, bool keep_lines);

/* ---- prompt.c ---- */

int sql_prompt(struct sql *s);

/* ---- line.c ---- */

/* What was typed up to Enter, malloc'd: several lines, if it is from the history. NULL: the input
 * has ended, or Ctrl-C was pressed. continued: a statement has begun. */
char *sql_line(struct sql *s, bool continued);

/* For the history. */
void sql_line_remember(const char *entry);
void sql_line_close(void);

/* ---- history.c ---- */

#define SQL_HISTORY_ENTRIES 1000

/* The entries of earlier sessions as an array of strings, oldest first; the caller frees it. */
json_t *sql_history_load(void);
void sql_history_add(const char *entry);

/* ---- complete.c ---- */

/* What Tab does at the end of line. The strings are malloc'd, and safe for a terminal. */
struct sql_completion
{
    size_t start;  /* of the word in line */
    char *word;    /* to put in its place; NULL: it stays */
    char *choices; /* to show; NULL: none */
};

struct sql_completion sql_complete(struct sql *s, const char *line);

#endif
