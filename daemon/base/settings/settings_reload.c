/* Settings of a running daemon; see settings.h.
 *
 * Only those that parts of the daemon look up each time (LIVE in the table) can change. The others are
 * copied or told to others when the daemon starts. */
#include "daemon/base/settings/settings_impl.h"

#include <string.h>

bool settings_reload(struct settings *s, char why[SETTINGS_WHY_BYTES])
{
    struct settings new;
    struct parse p;
    int argc = 0;
    bool is_valid;

    while (s->argv[argc] != NULL) {
        argc++;
    }
    why[0] = '\0';
    settings_why = why;
    is_valid = settings_read(&p, &new, argc, s->argv) == SETTINGS_GO_ON;
    settings_why = NULL;
    if (is_valid) {
        *s = new;
    }
    return is_valid;
}

static bool change(struct settings *s, const struct setting *def, const struct settings *wanted, const char *where)
{
    char before[VALUE_BYTES], after[VALUE_BYTES];

    settings_value(s, def, before);
    settings_value(wanted, def, after);
    if (strcmp(before, after) == 0) {
        return false;
    }
    if ((def->flags & LIVE) == 0) {
        log_warn("setting_not_changed", "name=%s value=%s wanted=%s from=%s hint=%s", def->name,
                 log_quote(before), log_quote(after), log_quote(where),
                 log_quote("restart the node to change it"));
        return false;
    }
    log_info("setting_changed", "name=%s value=%s before=%s from=%s", def->name, log_quote(after),
             log_quote(before), log_quote(where));
    return settings_set(s, def, after, where) == 0;
}

void settings_adopt(struct settings *running, const struct settings *wanted)
{
    unsigned changed = 0;

    /* What is said of the change is said at the level that says more. */
    log_init(running->id, wanted->log_level > running->log_level ? wanted->log_level : running->log_level);
    for (size_t i = 0; i < N_SETTINGS; i++) {
        changed += change(running, &settings_table[i], wanted, wanted->source[i]);
    }
    log_info("settings_read", "changed=%u", changed);
    log_init(running->id, running->log_level);
}
