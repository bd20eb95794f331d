/* The cluster's settings, beneath a node's own; see settings.h. They never keep a node from starting, because
 * correcting them takes a running majority. */
#include <stdio.h>
#include <string.h>

#include "lib/archive/age_keys.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/base/plain_text.h"
#include "daemon/base/settings/settings_impl.h"

/* The default takes the place of an invalid value. */
static void take_lines(struct settings *s, const char *lines)
{
    for (size_t i = 0; i < N_SETTINGS; i++) {
        const struct setting *def = &settings_table[i];
        char key[64], value[SETTING_CHANGE_BYTES];
        bool is_set;

        settings_spell(def->name, false, key, sizeof key);
        /* A forgotten "none" on one node must not undo the cluster's encryption. */
        if (def->kind == RECIPIENTS && !settings_encrypt(s) && setting_lines_find(lines, key, value) != NULL &&
            strcmp(value, AGE_NONE) != 0) {
            s->given[i] = false;
        }
        if ((def->flags & LOCAL) != 0 || s->given[i]) {
            continue;
        }
        is_set = setting_lines_find(lines, key, value) != NULL && settings_set(s, def, value, SOURCE_CLUSTER) == 0;
        if (!is_set) {
            (void)settings_set(s, def, def->initial, "default");
        }
        snprintf(s->source[i], sizeof s->source[i], "%s", is_set ? SOURCE_CLUSTER : "default");
    }
}

bool settings_merge(struct settings *s, const char *lines, char why[SETTINGS_WHY_BYTES])
{
    static const char *const checked[] = {"watchdog", "heartbeat", "election", "kv", "archive"};
    char usable[SETTING_LINES_BYTES];

    snprintf(usable, sizeof usable, "%s", lines);
    memcpy(s->shared, usable, sizeof usable);
    why[0] = '\0';
    settings_why = why;
    take_lines(s, usable);
    for (size_t i = 0; settings_check_shared(s) != 0 && i < sizeof checked / sizeof *checked; i++) {
        (void)setting_lines_change(usable, checked[i]);
        take_lines(s, usable);
    }
    settings_why = NULL;
    return why[0] == '\0';
}

void settings_read_stored(struct settings *s)
{
    char lines[SETTING_LINES_BYTES], why[SETTINGS_WHY_BYTES];

    if (dirfile_read(s->dir, SETTING_LINES_FILE, lines, sizeof lines) == FLO_OK && !settings_merge(s, lines, why)) {
        settings_fail("warning: some of the cluster's settings are ignored: %s", why);
    }
}

bool settings_is_shared(const char *key, char why[SETTINGS_WHY_BYTES])
{
    size_t i = settings_find_key(key);

    if (i == N_SETTINGS) {
        snprintf(why, SETTINGS_WHY_BYTES, "there is no setting %.64s: 'flotilla config' lists them", key);
        return false;
    }
    if ((settings_table[i].flags & LOCAL) != 0) {
        snprintf(why, SETTINGS_WHY_BYTES, "%.64s is local to each node: set it in that node's flotillad.conf", key);
        return false;
    }
    return true;
}

bool settings_may_archive(const struct settings *before, const struct settings *after, char why[SETTINGS_WHY_BYTES])
{
    bool is_as_before = before->archive_recipients[0] == '\0' && strcmp(before->archive, after->archive) == 0;

    if (after->archive[0] == '\0' || after->archive_recipients[0] != '\0' || is_as_before) {
        return true;
    }
    snprintf(why, SETTINGS_WHY_BYTES, "an archive needs archive_recipients: " AGE_CHOOSE);
    return false;
}

bool settings_spell_value(const char *key, const char *value, char out[VALUE_BYTES], char why[SETTINGS_WHY_BYTES])
{
    const struct setting *def = &settings_table[settings_find_key(key)];
    char unclear[UNITS_TEXT_BYTES];
    struct settings s = {0};

    why[0] = '\0';
    settings_why = why;
    if (units_are_unclear(settings_units(def), value, unclear)) {
        settings_fail("%s = %s", key, unclear);
    } else if (settings_set(&s, def, value, SOURCE_CLUSTER) == 0) {
        settings_value(&s, def, out);
        settings_add_unit(def, out);
    }
    settings_why = NULL;
    return why[0] == '\0';
}

bool settings_unclear(const struct settings *s, char why[SETTINGS_WHY_BYTES])
{
    size_t used = 0;

    why[0] = '\0';
    for (size_t i = 0; i < N_SETTINGS && used < SETTINGS_WHY_BYTES; i++) {
        char key[64];

        if (s->unclear[i][0] != '\0') {
            settings_spell(settings_table[i].name, false, key, sizeof key);
            used += (size_t)snprintf(why + used, SETTINGS_WHY_BYTES - used, "%s%s = %s (%s)", used > 0 ? "; " : "", key,
                                     s->unclear[i], s->source[i]);
        }
    }
    plain_text(why, '?');
    return used > 0;
}

void settings_view(const struct settings *s, size_t i, struct setting_view *out)
{
    const struct setting *def = &settings_table[i];

    settings_spell(def->name, false, out->key, sizeof out->key);
    settings_value(s, def, out->value);
    settings_add_unit(def, out->value);
    out->is_local = (def->flags & LOCAL) != 0;
}
