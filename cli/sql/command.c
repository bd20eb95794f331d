/* The commands that people know from the sqlite3 shell and from psql. A command is one line. Its
 * words may be in single or double quotes, and a semicolon at its end is ignored. */
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/param.h>

#include "cli/sql/sql.h"

#define WORDS_MAX 64
#define DEPTH_MAX 16 /* of files that read files */
#define BLANKS " \t\r"

static const char help[] =
    "A statement ends with a semicolon, and may have several lines. Each is a transaction of its\n"
    "own, unless it is between BEGIN; and COMMIT; or ROLLBACK;\n"
    "\n"
    "  .tables [PATTERN]   \\d, \\dt   tables and views; in a pattern, % is any text\n"
    "  .indexes [TABLE]    \\di       indexes\n"
    "  .schema [TABLE]               the statements that made them\n"
    "  \\d TABLE                      its columns and indexes\n"
    "  .read FILE                    run its statements and commands, until one fails\n"
    "  .import [--skip N] FILE TABLE add the rows of a CSV file: all, or none\n"
    "  .dump [TABLE]                 a copy as SQL, with NULLs and blobs\n"
    "  .databases          \\l        the cluster's databases\n"
    "  .mode [MODE]                  " SQL_MODES "\n"
    "  .headers on|off               show the names of the columns\n"
    "  .separator COLUMN [ROW]       for .import, and the modes from list to spreadsheet\n"
    "  .nullvalue TEXT               what is shown for NULL\n"
    "  .bail on|off                  off: a file continues after an error\n"
    "  .timer on|off                 show how long statements take\n"
    "  .echo on|off                  show each line of a file before it runs\n"
    "  .print TEXT                   show that text\n"
    "  .timeout MILLISECONDS         let statements wait at least that long\n"
    "  .help               \\?        this text\n"
    "  .quit               \\q        or exit, or Ctrl-D\n"
    "\n"
    "Tab completes names. Ctrl-C cancels a running statement, or discards the input.\n";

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
    if (words[0] == NULL) {
        printf("%s; the modes are " SQL_MODES "\n", sql_mode_name(s->style.mode));
    } else if (!sql_set_mode(&s->style, strncmp(words[0], "col", 3) == 0 ? "table" : words[0])) {
        complain("no such mode; the modes are " SQL_MODES);
        return CLI_REFUSED;
    }
    return CLI_OK;
}

static int set_flag(bool *flag, const char *command, const char *word)
{
    static const char *const words[] = {"off", "on", "no", "yes", "0", "1"};

    for (size_t i = 0; i < COUNT(words); i++) {
        if (strcasecmp(word, words[i]) == 0) {
            *flag = i % 2 == 1;
            return CLI_OK;
        }
    }
    complain("usage: %s on|off", command);
    return CLI_REFUSED;
}

static int set_timer(struct sql *s, char **words)
{
    return set_flag(&s->timer, ".timer", words[0]);
}

static int set_echo(struct sql *s, char **words)
{
    return set_flag(&s->echo, ".echo", words[0]);
}

/* The shell's is only the wait for a lock. Ours limits the whole statement, so it never shrinks. */
static int set_timeout(struct sql *s, char **words)
{
    unsigned ms;

    if (!parse_number(words[0], 0, INT32_MAX, &ms)) {
        complain("usage: .timeout MILLISECONDS");
        return CLI_REFUSED;
    }
    s->timeout_s = MAX(s->timeout_s, MIN((ms + 999) / 1000, SQL_TIMEOUT_MAX_S));
    return CLI_OK;
}

static int print(struct sql *s, char **words)
{
    for (char **word = words; *word != NULL; word++) {
        sql_write(s, format("%s%s", word > words ? " " : "", *word));
    }
    fputc('\n', s->out);
    return sql_flush(s);
}

static int set_bail(struct sql *s, char **words)
{
    return set_flag(&s->bail, ".bail", words[0]);
}

static int set_headers(struct sql *s, char **words)
{
    s->style.chose_headers = true;
    return set_flag(&s->style.headers, ".headers", words[0]);
}

static int set_word(char place[SQL_WORD_BYTES], const char *word)
{
    if (strlen(word) >= SQL_WORD_BYTES) {
        complain("a separator, or the text for NULL, may have at most %d bytes",
                 SQL_WORD_BYTES - 1);
        return CLI_REFUSED;
    }
    snprintf(place, SQL_WORD_BYTES, "%s", word);
    return CLI_OK;
}

static int set_null(struct sql *s, char **words)
{
    s->style.chose_null = true;
    return set_word(s->style.null, words[0]);
}

static int set_separator(struct sql *s, char **words)
{
    if (set_word(s->style.separator, words[0]) != CLI_OK) {
        return CLI_REFUSED;
    }
    s->style.chose_separator = true;
    return words[1] != NULL ? set_word(s->style.row_end, words[1]) : CLI_OK;
}

/* A transaction that the file began does not outlive the file's failure. */
static int read_file(struct sql *s, char **words)
{
    bool outside = s->connection.state == SQL_IDLE;
    int rc;

    if (s->depth == DEPTH_MAX) {
        complain(".read may be nested at most %d deep; does %s read itself?", DEPTH_MAX, words[0]);
        return CLI_REFUSED;
    }
    s->depth++;
    rc = sql_input_file(s, words[0]);
    s->depth--;
    if (rc != CLI_OK && outside) {
        if (s->connection.state == SQL_OPEN) {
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
    {".bail", set_bail, 1, 1, " on|off"},
    {".databases", sql_databases, 0, 0, ""},
    {".dump", sql_dump, 0, 1, " [TABLE]"},
    {".echo", set_echo, 1, 1, " on|off"},
    {".exit", NULL, 0, 0, ""},
    {".headers", set_headers, 1, 1, " on|off"},
    {".help", show_help, 0, 1, ""},
    {".import", sql_import, 2, 9, SQL_IMPORT_WORDS},
    {".indexes", sql_indexes, 0, 1, " [TABLE]"},
    {".mode", set_mode, 0, 1, " [MODE]"},
    {".nullvalue", set_null, 1, 1, " TEXT"},
    {".print", print, 0, WORDS_MAX, " TEXT"},
    {".quit", NULL, 0, 0, ""},
    {".read", read_file, 1, 1, " FILE"},
    {".schema", sql_schema, 0, 1, " [TABLE]"},
    {".separator", set_separator, 1, 2, " COLUMN [ROW]"},
    {".tables", sql_tables, 0, 1, " [PATTERN]"},
    {".timeout", set_timeout, 1, 1, " MILLISECONDS"},
    {".timer", set_timer, 1, 1, " on|off"},
    {"\\?", show_help, 0, 0, ""},
    {"\\d", sql_describe, 0, 1, " [TABLE]"},
    {"\\di", sql_indexes, 0, 1, " [TABLE]"},
    {"\\dt", sql_tables, 0, 1, " [PATTERN]"},
    {"\\l", sql_databases, 0, 0, ""},
    {"\\q", NULL, 0, 0, ""},
    {"exit", NULL, 0, 0, ""},
    {"help", show_help, 0, 0, ""},
    {"quit", NULL, 0, 0, ""},
};

/* What to type in the place of commands that there are elsewhere. */
static const char *const instead[][2] = {
    {"\\c", ".quit, and then flotilla sql DATABASE"},
    {".open", ".quit, and then flotilla sql DATABASE"},
    {".backup", ".quit, and then flotilla backup"},
    {".output", ".quit, and then flotilla sql DATABASE STATEMENT > FILE"},
    {"\\copy", ".import FILE TABLE"},
    {"\\d+", "\\d TABLE"},
    {"\\dv", ".tables"},
    {"\\i", ".read FILE"},
    {"\\pset", ".mode"},
    {"\\timing", ".timer on"},
    {"\\x", ".mode line"},
};

const char *sql_command_name(size_t i)
{
    return i < COUNT(commands) ? commands[i].name : NULL;
}

/* ---- A line ---------------------------------------------------------------------------------- */

/* As in the sqlite3 shell, a dot command may be cut short while it is the only one so: .tab */
static const struct command *find(const char *name)
{
    /* Released abbreviations, which other commands share. */
    static const char *const kept[][2] = {{".s", ".schema"}, {".h", ".help"},    {".he", ".help"},   {".e", ".exit"},
                                          {".ti", ".timer"}, {".tim", ".timer"}, {".time", ".timer"}};
    const struct command *found = NULL;
    unsigned n = 0;

    for (size_t i = 0; i < COUNT(kept); i++) {
        name = strcmp(name, kept[i][0]) == 0 ? kept[i][1] : name;
    }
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
    complain("there is no command %s; type .help for a list", name);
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

/* The escapes of the sqlite3 shell: \t and the like, and up to three octal digits. */
static void unescape(char *word)
{
    static const char letters[] = "abtnvfr"; /* from character 7 on */
    char *to = word;

    for (const char *p = word; *p != '\0'; to++) {
        *to = *p++;
        if (*to != '\\' || *p == '\0') {
            continue;
        }
        if (*p >= '0' && *p <= '7') {
            *to = 0;
            for (int i = 0; i < 3 && *p >= '0' && *p <= '7'; i++) {
                *to = (char)(*to * 8 + *p++ - '0');
            }
        } else {
            *to = (char)(strchr(letters, *p) != NULL ? '\a' + (strchr(letters, *p) - letters) : *p);
            p++;
        }
    }
    *to = '\0';
}

/* Its words are characters to print, so semicolons and escapes count. */
static bool takes_characters(const char *line)
{
    const char *start = line + strspn(line, BLANKS);
    char *name = must(strndup(start, strcspn(start, BLANKS)));
    const struct command *c = find(name);

    free(name);
    return c != NULL && (c->run == set_separator || c->run == set_null || c->run == print);
}

/* Cuts line into words, and returns how many; -1 after a complaint. */
static int split(char *line, char *words[WORDS_MAX + 1])
{
    bool are_characters = takes_characters(line);
    size_t length = strlen(line);
    int n = 0;

    while (!are_characters && length > 0 && strchr(BLANKS ";", line[length - 1]) != NULL) {
        line[--length] = '\0';
    }
    while (*(line += strspn(line, BLANKS)) != '\0') {
        bool quoted = *line == '"' || *line == '\'';
        bool has_escapes = are_characters && *line != '\'';
        char *end = quoted ? strchr(line + 1, *line) : line + strcspn(line, BLANKS);

        if (end == NULL || n == WORDS_MAX) {
            complain(end == NULL ? "a quote is not closed" : "too many arguments");
            return -1;
        }
        words[n++] = line + quoted;
        line = end + (*end != '\0');
        *end = '\0';
        if (has_escapes) {
            unescape(words[n - 1]);
        }
    }
    words[n] = NULL;
    return n;
}

static int run(struct sql *s, char **words, unsigned n, bool *quit)
{
    const struct command *c = find(words[0]);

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
    return c->run(s, words + 1);
}

int sql_command(struct sql *s, const char *line, bool *quit)
{
    char *copy = must(strdup(line)), *words[WORDS_MAX + 1];
    int n = split(copy, words);
    int rc = n > 0 ? run(s, words, (unsigned)n - 1, quit) : CLI_REFUSED;

    free(copy);
    return rc;
}
