/* Settings from a file. libconfig reads it (https://hyperrealm.github.io/libconfig):
 *
 *   id = 1;
 *   members = "1=10.0.0.1:7001,2=10.0.0.2:7001,3=10.0.0.3:7001";
 *   max_transaction = "64M";     # or 67108864
 *   @include "/etc/flotilla/limits.conf"
 *
 * The text is gone through first (lib/base/setting_file.h). Includes are found there, too: each is read as a file
 * of its own, so that it may be saved in any encoding. */
#include "daemon/base/settings/settings_impl.h"

#include <errno.h>
#include <libconfig.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/setting_file.h"
#include "lib/base/textfile.h"

#define INCLUDES_MAX 10 /* one in the other */
#define SYNTAX ": write name = value; where value is a number, true, false, or \"text in quotes\""

struct source
{
    struct parse *p;
    const char *path;
    unsigned depth;
};

static int read_source(const struct source *s);

/* ---- Before libconfig ---------------------------------------------------------------- */

/* The length of an @include at the beginning of a line, which is read; 0: there is none. */
static size_t include(const struct source *s, const char *line, int *rc)
{
    struct source inner = {.p = s->p, .depth = s->depth + 1};
    const char *at = line + strspn(line, " \t");
    char path[sizeof s->p->config];
    size_t n;

    if (strncmp(at, "@include", 8) != 0 || at[8 + strspn(at + 8, " \t")] != '"') {
        return 0;
    }
    at += 9 + strspn(at + 8, " \t");
    n = strcspn(at, "\"\n");
    inner.path = path;
    if (s->depth == INCLUDES_MAX) {
        *rc = settings_fail("%s: over %d files include each other", s->path, INCLUDES_MAX);
    } else if (!settings_cut(path, sizeof path, at, n)) {
        *rc = settings_fail("%s: the path of an @include is too long", s->path);
    } else {
        *rc = read_source(&inner);
    }
    return (size_t)(at - line) + n + (at[n] == '"');
}

/* malloc'd; NULL after an error. */
static char *prepare(const struct source *s, const char *text, int *rc)
{
    char *prepared = NULL;
    size_t size;
    FILE *out = open_memstream(&prepared, &size);

    *rc = out != NULL ? 0 : settings_fail("%s: out of memory", s->path);
    for (const char *at = text; *rc == 0 && *at != '\0';) {
        size_t n = at == text || at[-1] == '\n' ? include(s, at, rc) : 0;

        at += n != 0 ? n : setting_file_put(out, at, s->depth > 0);
    }
    if (out != NULL && fclose(out) != 0 && *rc == 0) {
        *rc = settings_fail("%s: out of memory", s->path);
    }
    return prepared;
}

/* ---- After it -------------------------------------------------------------------------- */

/* A libconfig value as text; false if it is of no type that such a setting takes. */
static bool value_text(const config_setting_t *value, bool is_switch, char *out, size_t size)
{
    switch (config_setting_type(value)) {
        case CONFIG_TYPE_STRING:
            return settings_cut(out, size, config_setting_get_string(value),
                                strlen(config_setting_get_string(value)));
        case CONFIG_TYPE_INT:
        case CONFIG_TYPE_INT64:
            snprintf(out, size, "%lld", config_setting_get_int64(value));
            return true;
        case CONFIG_TYPE_BOOL:
            snprintf(out, size, "%s", config_setting_get_bool(value) ? "yes" : "no");
            return is_switch;
        default:
            return false;
    }
}

static int read_setting(const struct source *s, const config_setting_t *value)
{
    const char *key = config_setting_name(value);
    char text[4096];
    char where[sizeof s->p->s->source[0]];
    size_t i = settings_find_key(key);
    bool is_switch = i < N_SETTINGS && settings_table[i].kind == SWITCH;

    snprintf(where, sizeof where, "%.200s:%u", s->path, config_setting_source_line(value));
    if (i == N_SETTINGS) {
        return settings_fail("%s: unknown setting \"%s\"%s", where, key,
                             strchr(key, '-') != NULL ? ": in a file, write _ instead of -" : "");
    }
    if (!value_text(value, is_switch, text, sizeof text)) {
        return settings_fail("%s: %s must be %s", where, key,
                             is_switch ? "true or false" : "a number or a \"text\"");
    }
    if (s->p->s->given[i]) {
        return settings_fail("%s: %s was set before, in %s", where, key, s->p->s->source[i]);
    }
    return settings_take(s->p, i, text, where);
}

static int read_settings(const struct source *s, const char *text)
{
    config_t config;
    config_setting_t *root;
    int rc = 0;

    config_init(&config);
    if (config_read_string(&config, text) != CONFIG_TRUE) {
        const char *error = config_error_text(&config);

        rc = settings_fail("%s:%d: %s%s", s->path, config_error_line(&config), error,
                           strcmp(error, "syntax error") == 0 ? SYNTAX : "");
    }
    root = config_root_setting(&config);
    for (int i = 0; rc == 0 && i < config_setting_length(root); i++) {
        rc = read_setting(s, config_setting_get_elem(root, (unsigned)i));
    }
    config_destroy(&config);
    return rc;
}

static int read_source(const struct source *s)
{
    char error[TEXTFILE_ERROR_BYTES];
    /* A pipe that was read at the start has nothing more, and a running daemon must not wait. */
    char *text = textfile_read(s->path, settings_why != NULL, error);
    char *prepared;
    int rc;

    if (text == NULL) {
        return settings_fail("%s", error);
    }
    prepared = prepare(s, text, &rc);
    if (rc == 0) {
        rc = read_settings(s, prepared);
    }
    free(prepared);
    free(text);
    return rc;
}

int settings_read_file(struct parse *p)
{
    struct source s = {.p = p, .path = p->config};

    return p->config[0] != '\0' ? read_source(&s) : 0;
}
