/* The parts of `flotilla sql`: cmd_sql.c (options, a statement or a file), sql_ask.c (a request and
 * its outcome), sql_split.c (text into statements), sql_text.c (results), sql_prompt.c and
 * sql_line.c (the prompt, and a line from the keyboard). */
#ifndef FLOTILLA_CLI_SQL_H
#define FLOTILLA_CLI_SQL_H

#include <jansson.h>

#include "cli/targets.h"
#include "core/buf.h"
#include "core/moment.h"

#define SQL_TEXT_MAX (4u << 20) /* a request's; a node takes no more */

enum sql_format { SQL_TABLE, SQL_JSON, SQL_CSV };

struct sql
{
    const char *database;
    struct targets t;
    unsigned at; /* the node that answered last */
    char moment[MOMENT_TEXT_MAX + 1]; /* "": the present */
    bool has_told_moment;
    unsigned timeout_s;
    enum sql_format format;
    int interrupt; /* readable once Ctrl-C was pressed; -1: that ends the program */
};

/* ---- sql_ask.c ---- */

/* Have text done as one transaction. CLI_OK: *answer is the node's, the caller's to free; else the
 * exit code, after a complaint. What certainly was not done is asked of the next node, where that
 * can help; what only reads, also when an answer is lost. */
int sql_ask(struct sql *s, const char *text, json_t **answer);

/* The same, and print the results. */
int sql_run(struct sql *s, const char *text);

/* ---- sql_split.c ---- */

/* The length of the first statement in text, with its semicolon; 0: it does not end here. Semicolons
 * in strings, names, comments and triggers end none. */
size_t sql_first(const char *text);

/* Without white space and comments before it. */
const char *sql_skip(const char *text);

/* Does text begin with that word, in any case? */
bool sql_is(const char *text, const char *word);

/* Statements as they are typed or read. Those between BEGIN and COMMIT are kept, to be sent as one. */
struct sql_input
{
    struct buf text;  /* read, and not a whole statement yet */
    struct buf group; /* since BEGIN */
    bool grouped;     /* there was a BEGIN */
};

void sql_input_init(struct sql_input *in);
void sql_input_close(struct sql_input *in);

/* Add a line, and do what is complete. CLI_OK, or the first error's exit code: what stood behind it
 * is forgotten. */
int sql_input_line(struct sql *s, struct sql_input *in, const char *line);

/* Has a statement begun that is not whole? */
bool sql_input_waits(const struct sql_input *in);

/* The end of the input: a last statement needs no semicolon. */
int sql_input_end(struct sql *s, struct sql_input *in);

/* ---- sql_text.c ---- */

/* All results of an answer that have columns. */
void sql_print(const struct sql *s, json_t *answer, FILE *f);

/* A value as text, the way SQLite writes it; bytes that are no text as X'00FF'. NULL for NULL.
 * Malloc'd. */
char *sql_value(json_t *v);

/* Control characters become visible: \n, \x1b. Malloc'd. */
char *sql_visible(const char *text, bool keep_lines);

/* ---- sql_prompt.c ---- */

int sql_prompt(struct sql *s);

/* ---- sql_line.c ---- */

/* A line without its end, malloc'd; NULL: there are no more, or Ctrl-C was pressed. */
char *sql_line(const char *prompt);
void sql_line_close(void);

#endif
