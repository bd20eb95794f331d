/* See term.h. */
#include "lib/dialect/term.h"

#include <limits.h>
#include <sqlite3.h>
#include <string.h>

#include "lib/base/sql_token.h"

struct term term_at(const char *sql, unsigned number)
{
    const char *p = sql, *start = sql;

    for (int depth = 0; *p != '\0'; p = sql_next(p)) {
        bool ends_term = depth == 1 && (*p == ',' || *p == ')');

        if (ends_term && number-- == 0) {
            return (struct term){start, p};
        }
        if (ends_term && *p == ')') {
            break;
        }
        if (ends_term || depth == 0) {
            start = sql_next(p);
        }
        depth += (*p == '(') - (*p == ')');
    }
    return (struct term){p, p};
}

struct term term_tail(const char *sql)
{
    return (struct term){sql_next(term_at(sql, UINT_MAX).end), sql + strlen(sql)};
}

static bool is_name(const char *token, const char *name)
{
    char quote = sql_token_quote(token);
    const char *end = sql_token_end(token) - (quote != '\0');

    for (const char *p = token + (quote != '\0'); p < end; p += *p == quote ? 2 : 1) {
        if (sqlite3_strnicmp(p, name++, 1) != 0) {
            return false;
        }
    }
    return *name == '\0';
}

bool term_mentions(struct term t, const char *name)
{
    for (const char *p = t.start; p < t.end; p = sql_next(p)) {
        if (is_name(p, name)) {
            return true;
        }
    }
    return false;
}

static bool is_one_of(const char *token, const char *const *words)
{
    while (*words != NULL && !sql_is(token, *words)) {
        words++;
    }
    return *words != NULL;
}

bool term_may_differ(struct term t)
{
    static const char *const operators[] = {"LIKE", "GLOB", "MATCH", "REGEXP", "COLLATE", NULL};
    static const char *const no_functions[] = {"WHERE", "IN", "AND", "OR", "NOT", "IS", NULL};

    for (const char *p = t.start; p < t.end; p = sql_next(p)) {
        bool is_call = *sql_next(p) == '(' && strchr("(,=<>+-*/%", *p) == NULL && !is_one_of(p, no_functions);

        if (is_call || is_one_of(p, operators) || strncmp(p, "->", 2) == 0 || strncmp(p, "||", 2) == 0) {
            return true;
        }
        for (const char *c = p, *end = sql_token_end(p); c < end; c++) {
            if ((*c & 0x80) != 0 || (*c == '.' && sql_token_quote(p) == '\0')) {
                return true;
            }
        }
    }
    return false;
}
