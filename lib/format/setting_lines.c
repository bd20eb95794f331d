/* See setting_lines.h. */
#include "lib/format/setting_lines.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/plain_text.h"

bool setting_change_valid(const char *change)
{
    size_t n = strspn(change, "abcdefghijklmnopqrstuvwxyz_");
    char plain[SETTING_CHANGE_BYTES];

    snprintf(plain, sizeof plain, "%s", change);
    plain_text(plain, '?');
    return n > 0 && (change[n] == '=' || change[n] == '\0') && strcmp(plain, change) == 0;
}

static const char *next_line(const char *line)
{
    line += strcspn(line, "\n");
    return line + (*line != '\0');
}

/* The end of the text if there is no such line. */
static const char *line_of(const char *lines, const char *name)
{
    size_t n = strcspn(name, "=");

    while (*lines != '\0' && (strncmp(lines, name, n) != 0 || lines[n] != '=')) {
        lines = next_line(lines);
    }
    return lines;
}

bool setting_lines_change(char lines[SETTING_LINES_BYTES], const char *change)
{
    const char *old = line_of(lines, change);
    bool sets = strchr(change, '=') != NULL;
    char result[SETTING_LINES_BYTES];
    int n = snprintf(result, sizeof result, "%.*s%s%s%s", (int)(old - lines), lines, sets ? change : "",
                     sets ? "\n" : "", next_line(old));

    assert(setting_change_valid(change));
    if (n >= SETTING_LINES_BYTES) {
        return false;
    }
    memcpy(lines, result, (size_t)n + 1);
    return true;
}

const char *setting_lines_find(const char *lines, const char *name, char out[SETTING_CHANGE_BYTES])
{
    const char *value = strchr(line_of(lines, name), '=');

    if (value == NULL) {
        return NULL;
    }
    snprintf(out, SETTING_CHANGE_BYTES, "%.*s", (int)strcspn(value + 1, "\n"), value + 1);
    return out;
}
