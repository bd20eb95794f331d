/* What flotillad prints about its settings: --help, and --print-config, which is
 * the file that would give the settings it was started with. libconfig can
 * read back every value of it (settings.c). */
#include "daemon/base/settings/settings_impl.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/plain_text.h"
#include "daemon/base/manual.h"

void settings_print_help(void)
{
    char flag[64];
    size_t i;

    puts("usage: flotillad --dir DIR --id N --members 1=host:port,… [flags]\n\n"
         "Runs one node of a replicated SQLite. Each flag can also be set in "
         "the environment\n(FLOTILLA_MAX_TRANSACTION) or in the file "
         "(max_transaction = \"64M\";).\n");
    for (i = 0; i < N_SETTINGS; i++) {
        snprintf(flag, sizeof flag, "--%s", settings_table[i].name);
        printf("  %-22s %s%s%s%s\n", flag, settings_table[i].help,
               settings_table[i].initial != NULL ? " (" : "",
               settings_table[i].initial != NULL ? settings_table[i].initial
                                                 : "",
               settings_table[i].initial != NULL ? ")" : "");
    }
    printf("  %-22s read settings from this file\n", "--config FILE");
    printf("  %-22s check the settings and exit\n", "--check");
    printf("  %-22s print each setting and its source, and exit\n",
           "--print-config");
    printf("  %-22s for a cluster that lost its majority for good: show|TOKEN, "
           "see\n  %-22s %s\n",
           "--recover WHAT", "", manual_page("guides/troubleshooting.md"));
    printf("  %-22s\n  %-22s\n", "--version", "--help");
}

static void put_members(const struct settings *s, char *out, size_t size)
{
    size_t used = 0;

    for (unsigned i = 0; i < s->n_members && used < size; i++) {
        const struct member *first = &s->members[i];
        char last[16] = "";

        while (first->shared && i + 1 < s->n_members && s->members[i + 1].shared) {
            snprintf(last, sizeof last, "-%u", s->members[++i].id);
        }
        used += (size_t)snprintf(out + used, size - used, "%s%u%s=%s", used == 0 ? "" : ",",
                                 first->id, last, first->address);
    }
}

static void put_nodes(const struct node_list *list, char *out, size_t size)
{
    size_t at = 0;

    out[0] = '\0';
    for (unsigned i = 0; i < list->n && at < size; i++) {
        at += (size_t)snprintf(out + at, size - at, "%s%u", i > 0 ? "," : "", list->ids[i]);
    }
}

void settings_value(const struct settings *s, const struct setting *def, char out[VALUE_BYTES])
{
    const size_t size = VALUE_BYTES;
    const void *field = (const char *)s + def->offset;

    switch (def->kind) {
        case STRING:
        case ADDRESS:
        case RECIPIENTS:
            snprintf(out, size, "%s", (const char *)field);
            break;
        case ARCHIVE:
            snprintf(out, size, "%s", s->archive_is_off ? ARCHIVE_OFF : s->archive);
            break;
        case U32:
        case MS:
        case SPAN:
            snprintf(out, size, "%u", *(const uint32_t *)field);
            break;
        case SIZE:
            snprintf(out, size, "%llu", (unsigned long long)*(const uint64_t *)field);
            break;
        case LEVEL:
            snprintf(out, size, "%s", settings_level_names[*(const enum log_level *)field]);
            break;
        case READ:
            snprintf(out, size, "%s", read_level_name(*(const enum read_level *)field));
            break;
        case RESERVE:
            snprintf(out, size, "%s", reserve_mode_name(*(const enum reserve_mode *)field));
            break;
        case SWITCH:
            snprintf(out, size, "%s", *(const bool *)field ? "yes" : "no");
            break;
        case NODES:
            put_nodes(field, out, size);
            break;
        case MEMBERS:
            put_members(s, out, size);
            break;
    }
    if ((def->flags & DELETES) != 0) {
        settings_add_unit(def, out);
    }
}

/* Letters stay, unless the text has something that a terminal obeys. */
static void print_quoted(const char *text)
{
    char plain[VALUE_BYTES];
    bool all;

    snprintf(plain, sizeof plain, "%s", text);
    plain_text(plain, '?');
    all = strcmp(plain, text) != 0;
    putchar('"');
    for (const char *c = text; *c != '\0'; c++) {
        if (all && ((unsigned char)*c < ' ' || (unsigned char)*c >= 0x7f)) {
            printf("\\x%02x", (unsigned char)*c);
        } else {
            printf(*c == '"' || *c == '\\' ? "\\%c" : "%c", *c);
        }
    }
    putchar('"');
}

static void print_value(const struct settings *s, const struct setting *def)
{
    char text[VALUE_BYTES];

    settings_value(s, def, text);
    if ((def->kind != U32 && settings_units(def) == UNITS_NONE) || text[strspn(text, "0123456789")] != '\0') {
        print_quoted(text);
        return;
    }
    /* Releases before this one need an L on what does not fit 32 bits. */
    printf("%s%s", text, strtoull(text, NULL, 10) > INT32_MAX ? "L" : "");
}

void settings_print_config(const struct settings *s)
{
    char key[64], source[sizeof s->source[0]];
    size_t i;

    for (i = 0; i < N_SETTINGS; i++) {
        memcpy(source, s->source[i], sizeof source);
        plain_text(source, '?');
        settings_spell(settings_table[i].name, false, key, sizeof key);
        printf("%s = ", key);
        print_value(s, &settings_table[i]);
        printf("; # %s\n", source);
    }
}
