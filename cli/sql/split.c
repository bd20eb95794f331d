/* See split.h. */
#include "cli/sql/split.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#define BLANKS " \t\r\n\f"

static bool in_word(char c)
{
    return (unsigned char)c >= 0x80 || isalnum((unsigned char)c) || c == '_' || c == '$';
}

const char *sql_skip_quoted(const char *text)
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
            p = sql_skip_quoted(p);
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

    return strncasecmp(text, word, n) == 0 && !in_word(text[n]);
}

static enum sql_place after_token(enum sql_place place, const char *token)
{
    if (*token == ';') {
        bool in_body = place == SCAN_TRIGGER || place == SCAN_TRIGGER_SEMICOLON;

        return in_body ? SCAN_TRIGGER_SEMICOLON : SCAN_NOTHING;
    }
    switch (place) {
        case SCAN_NOTHING:
            return sql_is(token, "CREATE") ? SCAN_CREATE : sql_is(token, "EXPLAIN") ? SCAN_EXPLAIN : SCAN_PLAIN;
        case SCAN_EXPLAIN:
            return sql_is(token, "CREATE") ? SCAN_CREATE : SCAN_EXPLAIN;
        case SCAN_CREATE:
            if (sql_is(token, "TEMP") || sql_is(token, "TEMPORARY")) {
                return SCAN_CREATE;
            }
            return sql_is(token, "TRIGGER") ? SCAN_TRIGGER : SCAN_PLAIN;
        case SCAN_TRIGGER_SEMICOLON:
            return sql_is(token, "END") ? SCAN_TRIGGER_END : SCAN_TRIGGER;
        case SCAN_TRIGGER_END:
            return SCAN_TRIGGER;
        default:
            return place;
    }
}

static const char *take_token(struct sql_scan *scan, const char *p)
{
    scan->place = after_token(scan->place, p);
    if (!in_word(*p)) {
        if (strchr("'\"`[", *p) != NULL) {
            scan->closer = (char)(*p == '[' ? ']' : *p);
        }
        return p + 1;
    }
    while (in_word(*p)) {
        p++;
    }
    return p;
}

size_t sql_scan(struct sql_scan *scan, const char *text)
{
    for (const char *p = text; *(p += strspn(p, BLANKS)) != '\0';) {
        if (scan->closer != 0) {
            p = scan->closer == '*' ? strstr(p, "*/") : strchr(p, scan->closer);
            if (p == NULL) {
                break;
            }
            p += scan->closer == '*' ? 2 : 1;
            scan->closer = 0;
        } else if (p[0] == '-' && p[1] == '-') {
            p += strcspn(p, "\n");
        } else if (p[0] == '/' && p[1] == '*') {
            scan->closer = '*';
            p += 2;
        } else {
            p = take_token(scan, p);
            if (scan->place == SCAN_NOTHING) {
                return (size_t)(p - text);
            }
        }
    }
    return 0;
}

size_t sql_first(const char *text)
{
    return sql_scan(&(struct sql_scan){0}, text);
}

/* ROLLBACK [TRANSACTION [name]] TO: is TO among the first words? */
static bool has_to(const char *word)
{
    for (int i = 0; i < 3; i++) {
        const char *behind = sql_skip_quoted(word);

        while (in_word(*behind)) {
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
        return has_to(word) ? VERB_OTHER : VERB_ROLLBACK;
    }
    return sql_is(word, "BEGIN")                           ? VERB_BEGIN
           : sql_is(word, "COMMIT") || sql_is(word, "END") ? VERB_COMMIT
           : sql_is(word, "SAVEPOINT")                     ? VERB_SAVEPOINT
           : sql_is(word, "RELEASE")                       ? VERB_RELEASE
                                                           : VERB_OTHER;
}

bool sql_only_reads(const char *text)
{
    static const char *const writing[] = {"INSERT", "UPDATE", "DELETE", "REPLACE"};
    const char *word = sql_skip(text);
    size_t n = sql_first(text);
    bool reads = sql_is(word, "SELECT") || sql_is(word, "VALUES") || sql_is(word, "EXPLAIN") ||
                 sql_is(word, "WITH");

    for (size_t i = 0; i < 4 && sql_is(word, "WITH"); i++) {
        reads = reads && strcasestr(text, writing[i]) == NULL;
    }
    return reads && (n == 0 || *sql_skip(text + n) == '\0');
}

bool sql_changes_rows(const char *statement)
{
    const char *word = sql_skip(statement);

    return sql_is(word, "INSERT") || sql_is(word, "UPDATE") || sql_is(word, "DELETE") ||
           sql_is(word, "REPLACE") || sql_is(word, "WITH");
}
