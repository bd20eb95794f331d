/* What Tab completes: commands, tables and columns.
 *
 * The names are asked for each time, so they are never stale. That happens outside the user's
 * transaction, which a key must neither give a snapshot nor put at risk. */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <sqlite3.h>

#include "cli/sql/sql.h"

#define CHOICES_MAX 60 /* that are shown */

static bool in_name(char c)
{
    return isalnum((unsigned char)c) || c == '_' || (unsigned char)c >= 0x80;
}

static size_t word_start(const char *line, size_t end)
{
    while (end > 0 && in_name(line[end - 1])) {
        end--;
    }
    return end;
}

/* Can only a table follow the text before start? */
static bool wants_table(const char *line, size_t start)
{
    static const char *const words[] = {"FROM", "JOIN", "INTO", "UPDATE", "TABLE"};
    bool wants = sql_is_command(line);

    while (start > 0 && isspace((unsigned char)line[start - 1])) {
        start--;
    }
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) {
        wants = wants || sql_is(line + word_start(line, start), words[i]);
    }
    return wants;
}

/* A name that a terminal would obey is not offered: it would have to be typed into the line. */
static void offer(json_t *names, const char *name, const char *word)
{
    char *shown = sql_visible(name, false);

    if (strncasecmp(name, word, strlen(word)) == 0 && strcmp(shown, name) == 0) {
        json_array_append_new(names, json_string(name));
    }
    free(shown);
}

/* With the columns of the objects for which that condition holds. False: no answer. */
static bool ask_names(struct sql *s, const char *condition, const char *word, json_t *names)
{
    char *text = sql_format(
        "WITH t AS (SELECT name, rootpage FROM sqlite_schema WHERE type IN ('table', 'view') "
        "AND substr(name, 1, 7) <> 'sqlite_') SELECT name FROM (SELECT name FROM t UNION "
        "SELECT c.name FROM (SELECT name FROM t WHERE %s) AS o, pragma_table_info(o.name) AS c) "
        "WHERE name LIKE %Q || '%%' ORDER BY name", condition, word);
    struct sql_request r = {.body = json_pack("{s:s}", "sql", text), .harmless = true, .unasked = true};
    bool refused = sql_ask(s, &r) != CLI_OK && sql_failed_with(&r, "sql_error");
    json_t *row;
    size_t i;

    json_array_foreach(sql_rows(r.answer), i, row) {
        if (json_is_string(json_array_get(row, 0))) {
            offer(names, json_string_value(json_array_get(row, 0)), word);
        }
    }
    sql_request_close(&r);
    free(text);
    return !refused;
}

static const char *name_at(json_t *names, size_t i)
{
    return json_string_value(json_array_get(names, i));
}

/* How many bytes all names have in common, in whole characters that need no quotes. */
static size_t common_length(json_t *names, size_t typed)
{
    const char *first = name_at(names, 0);
    size_t n = typed;

    while (in_name(first[n])) {
        n++;
    }
    for (size_t i = 1; i < json_array_size(names); i++) {
        while (strncasecmp(first, name_at(names, i), n) != 0) {
            n--;
        }
    }
    while (n > typed && ((unsigned char)first[n] & 0xc0) == 0x80) {
        n--;
    }
    return n;
}

static char *list(json_t *names)
{
    size_t n = json_array_size(names);
    char *text = format("%s", name_at(names, 0));

    for (size_t i = 1; i < n && i <= CHOICES_MAX; i++) {
        char *longer = i < CHOICES_MAX ? format("%s  %s", text, name_at(names, i))
                                       : format("%s  and %zu more", text, n - i);

        free(text);
        text = longer;
    }
    return text;
}

static bool needs_quotes(const char *name)
{
    size_t n = strlen(name);

    return n == 0 || word_start(name, n) > 0 || isdigit((unsigned char)name[0]) ||
           sqlite3_keyword_check(name, (int)n) != 0;
}

struct sql_completion sql_complete(struct sql *s, const char *line)
{
    size_t blanks = strspn(line, " \t"), n;
    bool command = strchr(".\\", line[blanks]) != NULL && strpbrk(line + blanks, " \t") == NULL;
    struct sql_completion c = {.start = command ? blanks : word_start(line, strlen(line))};
    const char *word = line + c.start;
    bool quoted = c.start > 0 && word[-1] == '"';
    json_t *names = must(json_array());

    for (size_t i = 0; command && sql_command_name(i) != NULL; i++) {
        offer(names, sql_command_name(i), word);
    }
    /* One view whose table is gone makes the question fail for all. */
    if (!command && !ask_names(s, wants_table(line, c.start - quoted) ? "0" : "1", word, names)) {
        ask_names(s, "rootpage > 0", word, names);
    }
    if (json_array_size(names) == 1) {
        const char *name = name_at(names, 0);

        c.start -= quoted;
        c.word = command                        ? format("%s ", name)
                 : quoted || needs_quotes(name) ? sql_format("\"%w\"", name)
                                                : format("%s", name);
    } else if (json_array_size(names) > 1) {
        n = common_length(names, strlen(word));
        c.word = n > strlen(word) ? format("%.*s", (int)n, name_at(names, 0)) : NULL;
        c.choices = c.word == NULL ? list(names) : NULL;
    }
    json_decref(names);
    return c;
}
