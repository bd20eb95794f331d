/* Lines become statements and commands, whether they are typed or read; see sql.h. */
#include <stdlib.h>
#include <string.h>

#include "cli/sql/sql.h"

void sql_input_init(struct sql_input *in, bool typed)
{
    *in = (struct sql_input){.typed = typed};
    buf_init(&in->text, SQL_TEXT_MAX);
}

void sql_input_close(struct sql_input *in)
{
    buf_close(&in->text);
}

static bool has_statement(const struct sql_input *in)
{
    return in->text.len > 0 && *sql_skip((char *)in->text.data) != '\0';
}

bool sql_input_waits(const struct sql_input *in)
{
    char *ended;
    bool in_comment;

    if (in->text.len == 0 || has_statement(in)) {
        return in->text.len > 0;
    }
    ended = format("%s;", (char *)in->text.data);
    in_comment = *sql_skip(ended) != ';';
    free(ended);
    return in_comment;
}

/* Typing goes on after an error. If a BEGIN is forgotten with the rest of its line, the lines after
 * it must not run without it. */
static void forget(struct sql *s, const char *rest)
{
    bool begins = false;

    for (size_t n; (n = sql_first(rest)) > 0; rest += n) {
        enum sql_verb verb = sql_verb(rest);

        begins = verb == SQL_BEGIN || verb == SQL_SAVEPOINT ||
                 (begins && verb != SQL_COMMIT && verb != SQL_ROLLBACK);
    }
    if (begins && s->tx.state == SQL_NONE) {
        sql_lose(s);
    }
}

static int take_statements(struct sql *s, struct sql_input *in)
{
    const char *text = (char *)in->text.data;
    size_t at = 0, n;
    int rc = CLI_OK;

    while (rc == CLI_OK && (n = sql_first(text + at)) > 0) {
        char *statement = must(strndup(text + at, n));

        rc = *sql_skip(statement) != ';' ? sql_statement(s, statement, in->typed) : CLI_OK;
        free(statement);
        at += n;
    }
    if (rc != CLI_OK && in->typed) {
        forget(s, text + at);
    }
    buf_consume(&in->text, at);
    in->text.data[in->text.len] = '\0';
    return rc;
}

static int take_line(struct sql *s, struct sql_input *in, const char *line)
{
    int rc;

    if (sql_is_command(line) && !sql_input_waits(in)) {
        return sql_command(s, line, &in->quit);
    }
    rc = sql_append(&in->text, line, strlen(line));
    rc = rc == CLI_OK ? sql_append(&in->text, "\n", 1) : rc;
    return rc == CLI_OK && strchr(line, ';') != NULL ? take_statements(s, in) : rc;
}

int sql_input_lines(struct sql *s, struct sql_input *in, const char *lines)
{
    char *copy = must(strdup(lines)), *rest = copy;
    int rc = CLI_OK;

    while (rc == CLI_OK && !in->quit && rest != NULL) {
        rc = take_line(s, in, strsep(&rest, "\n"));
    }
    if (rc != CLI_OK) {
        sql_input_close(in);
    }
    free(copy);
    return rc;
}

int sql_input_end(struct sql *s, struct sql_input *in)
{
    int rc = has_statement(in) ? take_line(s, in, ";") : CLI_OK;

    if (rc == CLI_OK && has_statement(in)) {
        complain("the last statement has no end, and was not done");
        return CLI_REFUSED;
    }
    return rc;
}

int sql_input_file(struct sql *s, const char *path)
{
    unsigned long long number = 0;
    struct sql_input in;
    struct sql_file f;
    char *line;
    int rc = sql_file_open(&f, path);

    if (rc != CLI_OK) {
        return rc;
    }
    sql_input_init(&in, false);
    while (rc == CLI_OK && !in.quit) {
        rc = sql_file_line(s, &f, &line);
        if (line == NULL) {
            break;
        }
        number++;
        rc = sql_input_lines(s, &in, line);
        free(line);
    }
    rc = rc == CLI_OK ? sql_input_end(s, &in) : rc;
    if (rc != CLI_OK && path != NULL && number > 0) {
        complain("%s:%llu: stopped reading here", path, number);
    }
    sql_input_close(&in);
    sql_file_close(&f);
    return rc;
}
