/* The text of SQL: where a statement ends, and what kind it is; see sql.h. */
#include <ctype.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <sqlite3.h>

#include "cli/sql/sql.h"
#include "core/error.h"

/* Behind the string, name or comment that begins here; text, if none does. */
static const char *skip_quoted(const char *text)
{
    char end = text[0] == '[' ? ']' : text[0];
    const char *p;

    if (strncmp(text, "--", 2) == 0) {
        return text + strcspn(text, "\n");
    }
    if (strncmp(text, "/*", 2) == 0) {
        p = strstr(text + 2, "*/");
        return p != NULL ? p + 2 : text + strlen(text);
    }
    if (text[0] == '\0' || strchr("'\"`[", text[0]) == NULL) {
        return text;
    }
    p = strchr(text + 1, end); /* a doubled one begins another string, which is as good */
    return p != NULL ? p + 1 : text + strlen(text);
}

const char *sql_skip(const char *text)
{
    for (;;) {
        const char *p = text;

        while (isspace((unsigned char)*p)) {
            p++;
        }
        if (strncmp(p, "--", 2) == 0 || strncmp(p, "/*", 2) == 0) {
            p = skip_quoted(p);
        }
        if (p == text) {
            return p;
        }
        text = p;
    }
}

bool sql_is(const char *text, const char *word)
{
    size_t n = strlen(word);

    return strncasecmp(text, word, n) == 0 && !isalnum((unsigned char)text[n]) && text[n] != '_';
}

/* A trigger has semicolons inside, and SQLite knows where it ends. */
static bool ends_here(const char *text, size_t n)
{
    char *part;
    bool ends;

    if (!sql_is(sql_skip(text), "CREATE") && !sql_is(sql_skip(text), "EXPLAIN")) {
        return true;
    }
    part = format("%.*s", (int)n, text);
    ends = sqlite3_complete(part) != 0;
    free(part);
    return ends;
}

size_t sql_first(const char *text)
{
    const char *p = text;

    while (*p != '\0') {
        const char *behind = skip_quoted(p);

        if (behind != p) {
            p = behind;
        } else if (*p++ == ';' && ends_here(text, (size_t)(p - text))) {
            return (size_t)(p - text);
        }
    }
    return 0;
}

/* ROLLBACK [TRANSACTION [name]] TO: is TO among the first words? */
static bool has_to(const char *word)
{
    for (int i = 0; i < 3; i++) {
        const char *behind = skip_quoted(word);

        while (isalnum((unsigned char)*behind) || *behind == '_') {
            behind++;
        }
        word = sql_skip(behind);
        if (sql_is(word, "TO")) {
            return true;
        }
    }
    return false;
}

enum sql_verb sql_verb(const char *statement)
{
    const char *word = sql_skip(statement);

    if (sql_is(word, "ROLLBACK")) {
        return has_to(word) ? SQL_OTHER : SQL_ROLLBACK;
    }
    return sql_is(word, "BEGIN")                           ? SQL_BEGIN
           : sql_is(word, "COMMIT") || sql_is(word, "END") ? SQL_COMMIT
           : sql_is(word, "SAVEPOINT")                     ? SQL_SAVEPOINT
           : sql_is(word, "RELEASE")                       ? SQL_RELEASE
                                                           : SQL_OTHER;
}

int sql_append(struct buf *to, const char *text, size_t n)
{
    if (buf_reserve(to, n + 1) != FLO_OK) {
        complain("a statement may have 4 MiB; '%s import' takes whole databases", cli_program);
        return CLI_REFUSED;
    }
    memcpy(to->data + to->len, text, n);
    to->len += n;
    to->data[to->len] = '\0';
    return CLI_OK;
}

char *sql_format(const char *fmt, ...)
{
    char *theirs, *text;
    va_list ap;

    va_start(ap, fmt);
    theirs = must(sqlite3_vmprintf(fmt, ap));
    va_end(ap);
    text = must(strdup(theirs));
    sqlite3_free(theirs);
    return text;
}
