/* See sql_token.h. No <ctype.h>: the extension runs in its application's locale. */
#include "lib/base/sql_token.h"

#include <string.h>

static char upper(char c)
{
    return (char)(c >= 'a' && c <= 'z' ? c - 'a' + 'A' : c);
}

static bool is_digit(char c)
{
    return c >= '0' && c <= '9';
}

static bool is_in_word(char c)
{
    return (upper(c) >= 'A' && upper(c) <= 'Z') || is_digit(c) || c == '_' || c == '$' || (c & 0x80) != 0;
}

static bool is_byte_order_mark(const char *p)
{
    return p[0] == '\xef' && p[1] == '\xbb' && p[2] == '\xbf';
}

static bool is_comment(const char *p)
{
    return (p[0] == '-' && p[1] == '-') || (p[0] == '/' && p[1] == '*');
}

bool sql_token_is_blank(const char *p)
{
    return *p == ' ' || (*p >= '\t' && *p <= '\r') || is_comment(p) || is_byte_order_mark(p);
}

char sql_token_quote(const char *p)
{
    if (*p == '\'' || *p == '"' || *p == '`') {
        return *p;
    }
    return *p == '[' ? ']' : '\0';
}

static const char *close_token(const char *p, char *open)
{
    const char *end = *open == '*' ? strstr(p, "*/") : strchr(p, *open);

    while (end != NULL && end[1] == *open && *open != ']') { /* a doubled quote stands for itself */
        end = strchr(end + 2, *open);
    }
    if (end == NULL) {
        return p + strlen(p);
    }
    *open = '\0';
    return end + (*end == '*' ? 2 : 1);
}

const char *sql_token_continue(const char *p, char *open)
{
    bool is_number = is_digit(*p);

    if (*open != '\0') {
        return close_token(p, open);
    }
    if (is_byte_order_mark(p)) {
        return p + 3;
    }
    if (is_in_word(*p)) {
        while (is_in_word(*p) || (is_number && *p == '.')) {
            p++;
        }
        return p;
    }
    if (is_comment(p) && *p == '-') {
        return p + strcspn(p, "\n");
    }
    if (is_comment(p)) {
        *open = '*';
        return close_token(p + 2, open);
    }
    *open = sql_token_quote(p);
    return *open != '\0' ? close_token(p + 1, open) : p + (*p != '\0');
}

const char *sql_token_end(const char *p)
{
    char open = '\0';

    return sql_token_continue(p, &open);
}

const char *sql_skip(const char *text)
{
    while (sql_token_is_blank(text)) {
        text = sql_token_end(text);
    }
    return text;
}

const char *sql_next(const char *p)
{
    return sql_skip(sql_token_end(p));
}

const char *sql_first_word(const char *text)
{
    text = sql_skip(text);
    while (*text == ';') {
        text = sql_next(text);
    }
    return text;
}

bool sql_is(const char *p, const char *words)
{
    for (; *words != '\0'; words++) {
        if (*words == ' ' ? is_in_word(*p) : upper(*p) != upper(*words)) {
            return false;
        }
        p = *words == ' ' ? sql_skip(p) : p + 1;
    }
    return !is_in_word(*p);
}

bool sql_changes_rows(const char *statement)
{
    const char *word = sql_first_word(statement);

    return sql_is(word, "INSERT") || sql_is(word, "UPDATE") || sql_is(word, "DELETE") ||
           sql_is(word, "REPLACE") || sql_is(word, "WITH");
}
