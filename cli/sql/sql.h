/* The parts of `flotilla sql`; doc/prompt.md is its manual. From the user to the node:
 *
 *   cmd_sql.c          options, and where the input comes from
 *   prompt.c       the prompt, with line.c (the keyboard), history.c, complete.c
 *   file.c         bytes and lines of a file or a pipe
 *   input.c        lines become statements (split.c) and commands
 *   command.c      .tables, \d and the like, with schema.c and import.c (csv.c)
 *   transaction.c  which statements go together, and the stream that a node keeps for them
 *   ask.c          one request and its outcome
 *   text.c         results
 *
 * A function that returns int returns CLI_OK, or an exit code after a complaint. */
#ifndef FLOTILLA_CLI_SQL_H
#define FLOTILLA_CLI_SQL_H

#include <jansson.h>

#include "cli/targets.h"
#include "core/buf.h"
#include "core/moment.h"

#define SQL_TEXT_MAX (4u << 20) /* a request's; a node takes no more */

enum sql_format { SQL_TABLE, SQL_JSON, SQL_CSV };

/* transaction.c draws how one leads to another. */
enum sql_state {
    SQL_NONE, /* no transaction */
    SQL_HELD, /* there was a BEGIN, and no node knows of it yet */
    SQL_KEPT, /* the same, until COMMIT: the node is of a release without streams */
    SQL_OPEN, /* a node has the transaction */
    SQL_LOST  /* it was rolled back, and its remaining statements must not run */
};

struct sql_transaction
{
    enum sql_state state;
    char *begin;       /* the BEGIN statement, while SQL_HELD */
    struct buf held;   /* statements that are not sent yet */
    bool has_question; /* one of these returns rows */
    char *baton;       /* for the stream's next request; NULL: there is no stream */
    bool has_settings; /* the stream has temporary tables or PRAGMAs */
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
    enum sql_format format;
    bool timer;
    int interrupt;  /* readable once Ctrl-C was pressed; -1: that ends the program */
    bool prompts;   /* errors do not end the program */
    bool in_line;   /* the cursor is in a line that is being typed */
    unsigned depth; /* of files that are being read */
    struct sql_transaction tx;
};

/* ---- ask.c ---- */

struct sql_request
{
    const char *text;
    bool on_stream;    /* else all its statements are one transaction */
    const char *baton; /* NULL: a new stream */
    bool closes;       /* the stream ends with it */
    bool harmless;     /* it cannot commit anything */
    bool unasked;      /* the user did not ask for it: it is brief, silent, and ignores Ctrl-C */

    json_t *answer; /* also that of an error; NULL: there was none */
    char *why;      /* it failed */
};

/* Returns the exit code, without a complaint. What certainly was not done is asked of the next
 * node, where that can help; what only reads, also when an answer is lost. */
int sql_ask(struct sql *s, struct sql_request *r);

bool sql_failed_with(const struct sql_request *r, const char *code);
void sql_complain(const struct sql_request *r); /* if it failed */
void sql_request_close(struct sql_request *r);

/* The rows of an answer's first result; borrowed. */
json_t *sql_rows(json_t *answer);

/* ---- transaction.c ---- */

void sql_transaction_init(struct sql *s);
void sql_transaction_close(struct sql *s); /* rolls back */

/* All statements of text as one transaction, apart from any other, and print the results. */
int sql_run(struct sql *s, const char *text);

/* One whole statement. Unless it is typed, it may be held back inside a transaction. */
int sql_statement(struct sql *s, const char *text, bool typed);

/* Send what is held back, if the node can take it before COMMIT. */
int sql_flush(struct sql *s);

/* A request of this program's own: on the stream, if there is one. The caller closes r. */
int sql_send(struct sql *s, struct sql_request *r);

/* The same without a complaint about an error in SQL that leaves the transaction open. */
int sql_try(struct sql *s, struct sql_request *r);

/* End the transaction, if there is one, and keep nothing of it. */
void sql_rollback(struct sql *s);

/* A transaction failed to begin or to go on: refuse the statements that were meant for it. */
void sql_lose(struct sql *s);

/* Wait until fd can be read, and keep the stream alive. CLI_REFUSED without a complaint after
 * Ctrl-C. */
int sql_wait(struct sql *s, int fd);

/* ---- split.c ---- */

/* The length of the first statement in text, with its semicolon; 0: it does not end here.
 * Semicolons in strings, names, comments and triggers end none. */
size_t sql_first(const char *text);

/* Without white space and comments before it. */
const char *sql_skip(const char *text);

/* Does text begin with that word, in any case? */
bool sql_is(const char *text, const char *word);

/* What a statement does to a transaction. ROLLBACK TO is SQL_OTHER. */
enum sql_verb { SQL_OTHER, SQL_BEGIN, SQL_COMMIT, SQL_ROLLBACK, SQL_SAVEPOINT, SQL_RELEASE };
enum sql_verb sql_verb(const char *statement);

/* Add to a buffer of SQL_TEXT_MAX, with a NUL behind it that does not count. */
int sql_append(struct buf *to, const char *text, size_t n);

/* As sqlite3_mprintf, where %Q quotes a text and "%w" a name. Malloc'd. */
char *sql_format(const char *fmt, ...);

/* ---- file.c ---- */

struct sql_file
{
    const char *name; /* borrowed */
    int fd;
    struct buf bytes;
    size_t at;  /* bytes before it are used up */
    bool ended; /* no more will come */
};

/* path NULL: standard input. It needs closing only after CLI_OK. */
int sql_file_open(struct sql_file *f, const char *path);
void sql_file_close(struct sql_file *f);

/* Wait for more bytes, or the end. Those that are used up go. */
int sql_file_more(struct sql *s, struct sql_file *f);

/* The next line without its end, malloc'd; NULL: there are no more. */
int sql_file_line(struct sql *s, struct sql_file *f, char **line);

/* ---- input.c ---- */

struct sql_input
{
    struct buf text; /* read, and not a whole statement yet */
    bool typed;
    bool quit; /* a command has ended this input */
};

void sql_input_init(struct sql_input *in, bool typed);
void sql_input_close(struct sql_input *in); /* it can be used again, and is empty */

/* Add one or more lines, and do what is complete. What stood behind an error is forgotten. */
int sql_input_lines(struct sql *s, struct sql_input *in, const char *lines);

/* Has a statement or a comment begun that is not whole? */
bool sql_input_waits(const struct sql_input *in);

/* The end of the input: a last statement needs no semicolon. */
int sql_input_end(struct sql *s, struct sql_input *in);

/* A whole file, until something fails. path NULL: standard input. */
int sql_input_file(struct sql *s, const char *path);

/* ---- command.c ---- */

/* Is this line a command, if no statement has begun before it? */
bool sql_is_command(const char *line);
int sql_command(struct sql *s, const char *line, bool *quit);

/* Their names, from 0 until NULL. */
const char *sql_command_name(size_t i);

/* ---- schema.c, import.c: commands. words follow the name, and end with NULL ---- */

int sql_tables(struct sql *s, char **words);
int sql_indexes(struct sql *s, char **words);
int sql_schema(struct sql *s, char **words);
int sql_describe(struct sql *s, char **words);
int sql_import(struct sql *s, char **words);

/* ---- text.c ---- */

/* All results of an answer that have columns. */
void sql_print(const struct sql *s, json_t *answer, FILE *f);

/* "2 rows changed", if text, to which this is the answer, has an INSERT, UPDATE or DELETE. */
void sql_print_changes(const char *text, json_t *answer, FILE *f);

/* A value as text, the way SQLite writes it; bytes that are no text as X'00FF'. NULL for NULL.
 * Malloc'd. */
char *sql_value(json_t *v);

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
