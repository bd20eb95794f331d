/* See sql_token.h. */
#include "changes/sql_token.h"

#include <ctype.h>
#include <string.h>

static bool is_in_word(char c)
{
    return isalnum((unsigned char)c) || c == '_' || c == '$' || (c & 0x80) != 0;
}

static bool is_comment(const char *p)
{
    return strncmp(p, "--", 2) == 0 || strncmp(p, "/*", 2) == 0;
}

static const char *skip_past(const char *p, const char *end)
{
    const char *found = strstr(p, end);

    return found != NULL ? found + strlen(end) : p + strlen(p);
}

bool sql_token_is_blank(const char *p)
{
    return is_comment(p) || isspace((unsigned char)*p);
}

char sql_token_quote(const char *p)
{
    if (strchr("'\"`", *p) != NULL) {
        return *p;
    }
    return *p == '[' ? ']' : '\0';
}

const char *sql_token_end(const char *p)
{
    const char quote[] = {sql_token_quote(p), '\0'};
    bool is_number = isdigit((unsigned char)*p);

    if (is_comment(p)) {
        return skip_past(p + 2, *p == '-' ? "\n" : "*/");
    }
    if (quote[0] != '\0') {
        do {
            p = skip_past(p + 1, quote);
        } while (*p == quote[0]); /* a doubled quote stands for itself */
        return p;
    }
    if (!is_in_word(*p)) {
        return p + 1;
    }
    while (is_in_word(*p) || (is_number && *p == '.')) {
        p++;
    }
    return p;
}
