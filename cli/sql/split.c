/* See split.h. */
#include "cli/sql/split.h"

#include <string.h>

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

size_t sql_scan(struct sql_scan *scan, const char *text)
{
    for (const char *p = text; *p != '\0'; p = sql_token_continue(p, &scan->closer)) {
        if (scan->closer == 0 && !sql_token_is_blank(p)) {
            scan->place = after_token(scan->place, p);
            if (scan->place == SCAN_NOTHING) {
                return (size_t)(p + 1 - text);
            }
        }
    }
    return 0;
}

size_t sql_first(const char *text)
{
    return sql_scan(&(struct sql_scan){0}, text);
}

const char *sql_ending(const char *sql)
{
    const char *last = sql;
    char open = 0;

    for (const char *p = sql; *p != '\0'; p = sql_token_continue(p, &open)) {
        last = p;
    }
    return open == '*' ? "*/;" : strncmp(last, "--", 2) == 0 ? "\n;" : ";";
}

/* ROLLBACK [TRANSACTION [name]] TO: is TO among the first words? */
static bool has_to(const char *word)
{
    for (int i = 0; i < 3; i++) {
        word = sql_next(word);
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
        reads = reads && strcasestr(word, writing[i]) == NULL;
    }
    return reads && (n == 0 || *sql_skip(text + n) == '\0');
}
