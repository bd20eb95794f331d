/* The commands that people know from the sqlite3 shell and from psql. A command is one line. Its
 * words may be in single or double quotes, and a semicolon at its end is ignored. */
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "cli/sql/sql.h"

#define WORDS_MAX 8
#define DEPTH_MAX 16 /* of files that read files */
#define BLANKS " \t\r"
#define COUNT(array) (sizeof(array) / sizeof(array)[0])

static const char help[] =
    "A statement ends with a semicolon, and may have several lines. Each is a transaction of its\n"
    "own, unless it stands between BEGIN; and COMMIT; or ROLLBACK;\n"
    "\n"
    "  .tables [PATTERN]   \\d, \\dt   tables and views; in a pattern, % is any text\n"
    "  .indexes [TABLE]    \\di       indexes\n"
    "  .schema [TABLE]               the statements that made them\n"
    "  \\d TABLE                      its columns and indexes\n"
    "  .read FILE                    run its statements and commands, until one fails\n"
    "  .import [--skip N] FILE TABLE add the rows of a CSV file: all, or none\n"
    "  .mode [table|json|csv]        how results are shown\n"
    "  .timer on|off                 show how long statements take\n"
    "  .help               \\?        this text\n"
    "  .quit               \\q        or exit, or Ctrl-D\n"
    "\n"
    "Tab completes names. Ctrl-C ends a statement that runs, or forgets what was typed.\n";

/* ---- Commands -------------------------------------------------------------------------------- */

static int show_help(struct sql *s, char **words)
{
    (void)s;
    (void)words;
    fputs(help, stdout);
    return CLI_OK;
}

static int set_mode(struct sql *s, char **words)
{
    static const char *const names[] = {
        [SQL_TABLE] = "table", [SQL_JSON] = "json", [SQL_CSV] = "csv"};

    if (words[0] == NULL) {
        printf("%s: there are table, json and csv\n", names[s->format]);
        return CLI_OK;
    }
    for (unsigned i = 0; i < COUNT(names); i++) {
        if (strcmp(words[0], names[i]) == 0) {
            s->format = (enum sql_format)i;
            return CLI_OK;
        }
    }
    complain("no such mode: there are table, json and csv");
    return CLI_REFUSED;
}

static int set_timer(struct sql *s, char **words)
{
    if (strcasecmp(words[0], "on") != 0 && strcasecmp(words[0], "off") != 0) {
        complain("usage: .timer on|off");
        return CLI_REFUSED;
    }
    s->timer = strcasecmp(words[0], "on") == 0;
    return CLI_OK;
}

/* A transaction that the file began does not outlive the file's failure. */
static int read_file(struct sql *s, char **words)
{
    bool outside = s->tx.state == SQL_NONE;
    int rc;

    if (s->depth == DEPTH_MAX) {
        complain("files may read files %d deep; does %s read itself?", DEPTH_MAX, words[0]);
        return CLI_REFUSED;
    }
    s->depth++;
    rc = sql_input_file(s, words[0]);
    s->depth--;
    if (rc != CLI_OK && outside && s->tx.state != SQL_NONE) {
        if (s->tx.state != SQL_LOST) {
            complain("the transaction of %s was rolled back", words[0]);
        }
        sql_rollback(s);
    }
    return rc;
}

static const struct command
{
    const char *name;
    int (*run)(struct sql *s, char **words); /* NULL: it ends the input */
    unsigned least, most;                    /* words after the name */
    const char *usage;
} commands[] = {
    {".exit", NULL, 0, 0, ""},
    {".help", show_help, 0, 1, ""},
    {".import", sql_import, 2, 5, " [--csv] [--skip N] FILE TABLE"},
    {".indexes", sql_indexes, 0, 1, " [TABLE]"},
    {".mode", set_mode, 0, 1, " [table|json|csv]"},
    {".quit", NULL, 0, 0, ""},
    {".read", read_file, 1, 1, " FILE"},
    {".schema", sql_schema, 0, 1, " [TABLE]"},
    {".tables", sql_tables, 0, 1, " [PATTERN]"},
    {".timer", set_timer, 1, 1, " on|off"},
    {"\\?", show_help, 0, 0, ""},
    {"\\d", sql_describe, 0, 1, " [TABLE]"},
    {"\\di", sql_indexes, 0, 1, " [TABLE]"},
    {"\\dt", sql_tables, 0, 1, " [PATTERN]"},
    {"\\q", NULL, 0, 0, ""},
    {"exit", NULL, 0, 0, ""},
    {"help", show_help, 0, 0, ""},
    {"quit", NULL, 0, 0, ""},
};

/* What to type in the place of commands that there are elsewhere. */
static const char *const instead[][2] = {
    {"\\c", ".quit, and then flotilla sql DATABASE"},
    {".open", ".quit, and then flotilla sql DATABASE"},
    {"\\l", ".quit, and then flotilla status"},
    {".databases", ".quit, and then flotilla status"},
    {".backup", ".quit, and then flotilla backup"},
    {".dump", ".quit, and then flotilla backup"},
    {"\\copy", ".import FILE TABLE"},
    {"\\d+", "\\d TABLE"},
    {"\\dv", ".tables"},
    {"\\i", ".read FILE"},
    {"\\pset", ".mode"},
    {"\\timing", ".timer on"},
    {"\\x", ".mode json"},
};

const char *sql_command_name(size_t i)
{
    return i < COUNT(commands) ? commands[i].name : NULL;
}

/* ---- A line ---------------------------------------------------------------------------------- */

/* As in the sqlite3 shell, a dot command may be cut short while it is the only one so: .tab */
static const struct command *find(const char *name)
{
    const struct command *found = NULL;
    unsigned n = 0;

    for (const struct command *c = commands; c < commands + COUNT(commands); c++) {
        if (strcasecmp(c->name, name) == 0) {
            return c;
        }
        if (name[0] == '.' && strncmp(c->name, name, strlen(name)) == 0) {
            found = c;
            n++;
        }
    }
    return n == 1 ? found : NULL;
}

static int unknown(const char *name)
{
    for (size_t i = 0; i < COUNT(instead); i++) {
        if (strcmp(instead[i][0], name) == 0) {
            complain("there is no command %s; type %s", name, instead[i][1]);
            return CLI_REFUSED;
        }
    }
    complain("there is no command %s; type .help for those there are", name);
    return CLI_REFUSED;
}

bool sql_is_command(const char *line)
{
    const char *word = line + strspn(line, BLANKS), *rest;

    if (!sql_is(word, "exit") && !sql_is(word, "quit") && !sql_is(word, "help")) {
        return word[0] == '.' || word[0] == '\\';
    }
    rest = word + strlen("exit");
    return rest[strspn(rest, BLANKS ";")] == '\0';
}

/* Cuts line into words, and returns how many; -1 after a complaint. */
static int split(char *line, char *words[WORDS_MAX + 1])
{
    size_t length = strlen(line);
    int n = 0;

    while (length > 0 && strchr(BLANKS ";", line[length - 1]) != NULL) {
        line[--length] = '\0';
    }
    while (*(line += strspn(line, BLANKS)) != '\0') {
        bool quoted = *line == '"' || *line == '\'';
        char *end = quoted ? strchr(line + 1, *line) : line + strcspn(line, BLANKS);

        if (end == NULL || n == WORDS_MAX) {
            complain(end == NULL ? "a quote is not closed" : "no command takes so many words");
            return -1;
        }
        words[n++] = line + quoted;
        line = end + (*end != '\0');
        *end = '\0';
    }
    words[n] = NULL;
    return n;
}

static int run(struct sql *s, char **words, unsigned n, bool *quit)
{
    const struct command *c = find(words[0]);
    int rc;

    if (c == NULL) {
        return unknown(words[0]);
    }
    if (n < c->least || n > c->most) {
        complain("usage: %s%s", c->name, c->usage);
        return CLI_REFUSED;
    }
    if (c->run == NULL) {
        *quit = true;
        return CLI_OK;
    }
    /* The statements before a command come first. A file only adds more of them. */
    rc = c->run != read_file ? sql_flush(s) : CLI_OK;
    return rc == CLI_OK ? c->run(s, words + 1) : rc;
}

int sql_command(struct sql *s, const char *line, bool *quit)
{
    char *copy = must(strdup(line)), *words[WORDS_MAX + 1];
    int n = split(copy, words);
    int rc = n > 0 ? run(s, words, (unsigned)n - 1, quit) : CLI_REFUSED;

    free(copy);
    return rc;
}
