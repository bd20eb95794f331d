/* See scope.h. */
#include "lib/trust/scope.h"

#include <stdio.h>
#include <string.h>

/* A prefix is valid if some database's file could begin with it. */
static const char *take_prefix(const char *typed, char prefix[DB_NAME_MAX + 1])
{
    const char *label = db_label(typed);
    char file[DB_NAME_MAX + 2], unused[DB_NAME_MAX + 1];

    snprintf(prefix, DB_NAME_MAX + 1, "%.*s", (int)strlen(label) - 1, label);
    snprintf(file, sizeof file, "%sx", prefix);
    return db_name_of_file(file, unused);
}

const char *scope_add(struct scope *s, const char *typed)
{
    const char *star = strchr(typed, '*'), *why;
    size_t used = strlen(s->text);
    char text[DB_NAME_MAX + 1];

    if (star != NULL && star[1] != '\0') {
        return "a * is allowed only at the end";
    }
    why = star != NULL ? take_prefix(typed, text) : db_name_of_text(typed, text);
    if (why != NULL) {
        return why;
    }
    if (used + strlen(text) + 2 > SCOPE_BYTES_MAX) {
        return "a token holds at most 600 bytes of names: put the databases into one folder";
    }
    s->text[used] = star != NULL ? '*' : '=';
    strcpy(stpcpy(s->text + used + 1, text), "\n");
    return NULL;
}

bool scope_next(const char **at, struct scope_pattern *p)
{
    const char *line = *at;
    size_t n = strcspn(line, "\n");

    if ((line[0] != '*' && line[0] != '=') || line[n] != '\n' || n > sizeof p->text) {
        return false;
    }
    p->is_prefix = line[0] == '*';
    memcpy(p->text, line + 1, n - 1);
    p->text[n - 1] = '\0';
    *at = line + n + 1;
    return true;
}

bool scope_has(const struct scope *s, const char *database)
{
    struct scope_pattern p;

    for (const char *at = s->text; database[0] != '\0' && scope_next(&at, &p);) {
        if (p.is_prefix ? strncmp(db_label(database), p.text, strlen(p.text)) == 0
                        : strcmp(database, p.text) == 0) {
            return true;
        }
    }
    return !scope_is_limited(s);
}
