/* See sql_shape.h. */
#include "lib/base/sql_shape.h"

#include <string.h>

#include "lib/base/sql_token.h"

#define CUT "..."

/* The tokens before the one that is looked at. */
struct before
{
    const char *last, *second_last;
    bool lists_columns; /* from INSERT INTO to its first ')', or to its values */
    int depth;          /* of parentheses */
};

static bool is_name(const char *next, const struct before *b)
{
    static const char *const words[] = {"UPDATE", "JOIN", "TABLE", "INDEX", "SET", "COLUMN", "ADD", "RENAME", "TO"};

    for (size_t i = 0; i < sizeof words / sizeof *words; i++) {
        if (sql_is(b->last, words[i])) {
            return true;
        }
    }
    return b->lists_columns || *b->last == '.' || *next == '.' || (*b->last == ',' && *next == '=' && b->depth == 0) ||
           (sql_is(b->last, "FROM") && !sql_is(b->second_last, "DISTINCT"));
}

/* After DEFAULT, SQLite takes any name for a string. */
static bool is_value(const char *p, const char *end, const struct before *b)
{
    if ((*b->last | 0x20) == 'd' && sql_is(b->last, "DEFAULT")) {
        return *p != '(' && !sql_is(p, "VALUES");
    }
    switch (*p | 0x20) {
    case '"':
        return *p == '"' && !is_name(sql_skip(end), b);
    case 'x':
        return p[1] == '\'';
    case 't':
        return sql_is(p, "TRUE");
    case 'f':
        return sql_is(p, "FALSE");
    default:
        return *p == '\'' || (*p >= '0' && *p <= '9');
    }
}

/* A parameter's name may look like a keyword, and may end in parentheses with any text. */
static const char *end_of_parameter(const char *p)
{
    const char *end = *p == '$' ? sql_token_end(p) : sql_token_end(p + 1);

    while (end[0] == ':' && end[1] == ':') {
        end = end[2] == '(' || sql_token_quote(end + 2) != '\0' ? end + 2 : sql_token_end(end + 2);
    }
    return *end == '(' ? end + strcspn(end, ")") + (strchr(end, ')') != nullptr) : end;
}

static void pass(struct before *b, const char *p)
{
    if (b->lists_columns) {
        b->lists_columns = *p != ')' && !sql_is(p, "VALUES") && !sql_is(p, "SELECT") && !sql_is(p, "WITH") &&
                           !sql_is(p, "DEFAULT");
    } else {
        b->lists_columns = (*p | 0x20) == 'i' && sql_is(p, "INTO") && !sql_is(b->last, "VACUUM");
    }
    b->depth += (*p == '(') - (*p == ')');
    b->second_last = b->last;
    b->last = p;
}

void sql_shape(const char *sql, char *out, size_t size)
{
    struct before b = {"", "", false, 0};
    size_t n = 0;

    for (const char *p = sql_first_word(sql), *end = p; *p != '\0'; p = sql_skip(end)) {
        bool follows_blank = p != end, is_parameter = *p == ':' || *p == '@' || *p == '$' || *p == '#';

        end = is_parameter ? end_of_parameter(p) : sql_token_end(p);
        bool hides = is_parameter || is_value(p, end, &b);
        size_t length = hides ? 1 : (size_t)(end - p);

        if (n + 1 + length + sizeof CUT > size) {
            memcpy(out + n, CUT, sizeof CUT);
            return;
        }
        if (follows_blank) {
            out[n++] = ' ';
        }
        if (!hides || n == 0 || out[n - 1] != '?') { /* ?1 and x'00' are two tokens each */
            memcpy(out + n, hides ? "?" : p, length);
            n += length;
        }
        pass(&b, p);
    }
    out[n] = '\0';
}
