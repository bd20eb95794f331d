/* A value of a setting from its text: numbers, sizes, times, addresses, the list
 * of members.
 *
 * Sizes are bytes or a number with K, M or G (1024, 1024², 1024³); times are
 * milliseconds, or a number with ms or s; spans are seconds, or a number with s, m, h or d.
 *
 * Failure modes: a value that is malformed or out of its limits is one line on
 * stderr that says where it came from and what was expected; the setting stays
 * as it was. */
#include "daemon/base/settings_impl.h"

#include <ctype.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "core/error.h"
#include "core/plain_text.h"

#define PEER_ADDRESS_MAX 95 /* what the handshake carries, core/handshake.h */

/* --- errors --------------------------------------------------------------- */

char *settings_why;

int settings_fail(const char *fmt, ...)
{
    char text[2048];
    va_list args;

    va_start(args, fmt);
    vsnprintf(text, sizeof text, fmt, args);
    va_end(args);
    plain_text(text, '?');
    if (settings_why == NULL) {
        fprintf(stderr, "flotillad: %s\n", text);
    } else if (settings_why[0] == '\0') {
        snprintf(settings_why, SETTINGS_WHY_BYTES, "%.*s", SETTINGS_WHY_BYTES - 1, text);
        plain_text(settings_why, '?'); /* a character may have been cut */
    }
    return EXIT_USAGE;
}

/* --- values --------------------------------------------------------------- */

/* A decimal number at the start of text; *end is what follows. */
static bool parse_number(const char *text, uint64_t *out, const char **end)
{
    char *stop;

    if (!isdigit((unsigned char)text[0])) {
        return false;
    }
    errno = 0;
    *out = strtoull(text, &stop, 10);
    *end = stop;
    return errno == 0;
}

/* The factor that a suffix stands for, 0 if it is none. */
static uint64_t factor_of(enum setting_kind kind, const char *suffix)
{
    static const struct
    {
        enum setting_kind kind;
        const char *suffix;
        uint64_t factor;
    } factors[] = {{SIZE, "K", KIB},   {SIZE, "KiB", KIB}, {SIZE, "M", MIB},
                   {SIZE, "MiB", MIB}, {SIZE, "G", GIB},   {SIZE, "GiB", GIB},
                   {MS, "ms", 1},      {MS, "s", 1000},    {MS, "m", 60000},
                   {MS, "h", 3600000}, {SPAN, "s", 1},
                   {SPAN, "m", 60},    {SPAN, "h", 3600},  {SPAN, "d", 86400}};
    size_t i;

    if (suffix[0] == '\0') {
        return 1;
    }
    for (i = 0; i < sizeof factors / sizeof factors[0]; i++) {
        if (factors[i].kind == kind && strcmp(factors[i].suffix, suffix) == 0) {
            return factors[i].factor;
        }
    }
    return 0;
}

void settings_add_unit(const struct setting *def, char text[VALUE_BYTES])
{
    static const char *const units[] = {"G", "M", "K", "d", "h", "m", "s", "ms"};
    unsigned long long n = strtoull(text, NULL, 10);

    for (size_t i = 0; n > 0 && i < sizeof units / sizeof *units; i++) {
        uint64_t factor = factor_of(def->kind, units[i]);

        if (factor != 0 && n % factor == 0) {
            snprintf(text, VALUE_BYTES, "%llu%s", n / factor, units[i]);
            return;
        }
    }
}

static const char *number_hint(enum setting_kind kind)
{
    switch (kind) {
        case SIZE:
            return "a number of bytes, or one with K, M or G";
        case MS:
            return "a number of milliseconds, or one with ms, s, m or h";
        case SPAN:
            return "a number of seconds, or one with s, m, h or d";
        default:
            return "a number";
    }
}

static int set_number(const struct setting *def, void *field, const char *text,
                      const char *where)
{
    uint64_t n = 0;
    uint64_t factor = 0;
    const char *suffix;
    bool is_none;

    if (parse_number(text, &n, &suffix)) {
        factor = factor_of(def->kind, suffix);
    }
    if (factor == 0) {
        return settings_fail("%s: %s must be %s, not \"%s\"", where, def->name,
                             number_hint(def->kind), text);
    }
    is_none = n == 0 && def->initial != NULL && strcmp(def->initial, "0") == 0;
    if (n > UINT64_MAX / factor || (n * factor < def->min && !is_none) ||
        n * factor > def->max) {
        return settings_fail("%s: %s must be between %llu and %llu, not %s",
                             where, def->name, (unsigned long long)def->min,
                             (unsigned long long)def->max, text);
    }
    if (def->kind == SIZE) {
        *(uint64_t *)field = n * factor;
    } else {
        *(uint32_t *)field = (uint32_t)(n * factor);
    }
    return 0;
}

static int set_text(const struct setting *def, void *field, const char *text,
                    const char *where)
{
    char host[ADDRESS_MAX + 1];
    char port[ADDRESS_MAX + 1];

    /* What is empty by default may be. */
    if (text[0] == '\0' && (def->initial == NULL || def->initial[0] != '\0')) {
        return settings_fail("%s: %s must not be empty", where, def->name);
    }
    if (strlen(text) >= def->size) {
        return settings_fail("%s: %s is longer than %zu bytes", where,
                             def->name, def->size - 1);
    }
    if (def->kind == ADDRESS && address_split(text, host, port) != FLO_OK) {
        return settings_fail("%s: %s must be of the form host:port, not \"%s\"",
                             where, def->name, text);
    }
    snprintf(field, def->size, "%s", text);
    return 0;
}

const char *const settings_level_names[4] = {"error", "warn", "info", "debug"};

static int set_level(const struct setting *def, void *field, const char *text,
                     const char *where)
{
    unsigned i;

    for (i = 0; i < 4; i++) {
        if (strcmp(text, settings_level_names[i]) == 0) {
            *(enum log_level *)field = (enum log_level)i;
            return 0;
        }
    }
    return settings_fail("%s: %s must be %s, not \"%s\"", where, def->name,
                         def->help, text);
}

bool settings_cut(char *out, size_t size, const char *from, size_t n)
{
    if (n >= size) {
        return false;
    }
    memcpy(out, from, n);
    out[n] = '\0';
    return true;
}

/* "id=host:port", or "id-last=name:port". */
static int parse_member(struct member *m, uint32_t *last, const char *text, const char *where)
{
    char host[ADDRESS_MAX + 1];
    char port[ADDRESS_MAX + 1];
    const char *rest = text;
    uint64_t id = 0, to;
    bool good = parse_number(text, &id, &rest);

    to = id;
    m->shared = good && *rest == '-';
    if (!good || (m->shared && !parse_number(rest + 1, &to, &rest)) || *rest != '=' ||
        address_split(rest + 1, host, port) != FLO_OK) {
        return settings_fail("%s: members must be of the form 1=host:port,2=host:port, or "
                             "1-3=name:port, not \"%s\"", where, text);
    }
    if (id < 1 || id > 65535 || to > 65535) {
        return settings_fail("%s: member number %llu is not between 1 and 65535", where,
                             (unsigned long long)(id < 1 || id > 65535 ? id : to));
    }
    if (m->shared && to <= id) {
        return settings_fail("%s: a range of members goes upwards, as 1-3, not \"%s\"", where, text);
    }
    if (strlen(rest + 1) > PEER_ADDRESS_MAX) {
        return settings_fail(
            "%s: the address of member %llu is longer than %d bytes", where,
            (unsigned long long)id, PEER_ADDRESS_MAX);
    }
    m->id = (uint32_t)id;
    *last = (uint32_t)to;
    snprintf(m->address, sizeof m->address, "%s", rest + 1);
    return 0;
}

/* Adds those of one entry to the n members that came before it. */
static int add_members(struct member *members, unsigned *n, const char *text, const char *where)
{
    struct member m = {0};
    uint32_t last = 0;
    int rc = parse_member(&m, &last, text, where);

    for (unsigned i = 0; rc == 0 && i < *n; i++) {
        if (members[i].id >= m.id && members[i].id <= last) {
            rc = settings_fail("%s: member number %u occurs twice", where, members[i].id);
        } else if (members[i].shared && m.shared) {
            rc = settings_fail("%s: members can have only one range of numbers", where);
        } else if (strcmp(members[i].address, m.address) == 0) {
            rc = settings_fail("%s: members %u and %u have the same address %s", where,
                               members[i].id, m.id, m.address);
        }
    }
    for (; rc == 0 && m.id <= last; m.id++) {
        if (*n == MEMBERS_MAX) {
            return settings_fail("%s: more than %d members", where, MEMBERS_MAX);
        }
        members[(*n)++] = m;
    }
    return rc;
}

static int set_members(struct settings *s, const char *text, const char *where)
{
    struct member members[MEMBERS_MAX];
    char piece[ADDRESS_MAX + 16];
    unsigned n = 0;
    size_t len;
    int rc;

    memset(members, 0, sizeof members);
    for (;; text += len + 1) {
        len = strcspn(text, ",");
        if (len == 0) {
            return settings_fail("%s: members has an empty entry", where);
        }
        if (!settings_cut(piece, sizeof piece, text, len)) {
            return settings_fail("%s: an entry of members is too long", where);
        }
        rc = add_members(members, &n, piece, where);
        if (rc != 0) {
            return rc;
        }
        if (text[len] == '\0') {
            break;
        }
    }
    memcpy(s->members, members, sizeof members);
    s->n_members = n;
    return 0;
}

static int set_nodes(const struct setting *def, void *field, const char *text, const char *where)
{
    struct node_list list = {0};

    for (const char *rest = text; *rest != '\0';) {
        uint64_t id;

        if (list.n == MEMBERS_MAX || (list.n > 0 && *rest++ != ',') ||
            !parse_number(rest + strspn(rest, " "), &id, &rest) || id < 1 || id > 65535) {
            return settings_fail("%s: %s must be up to %d node numbers, as 1,2, not \"%s\"", where,
                                 def->name, MEMBERS_MAX, text);
        }
        list.ids[list.n++] = (uint32_t)id;
    }
    *(struct node_list *)field = list;
    return 0;
}

static int set_switch(const struct setting *def, void *field, const char *text,
                      const char *where)
{
    bool yes = strcmp(text, "yes") == 0 || strcmp(text, "on") == 0 || strcmp(text, "true") == 0;

    if (!yes && strcmp(text, "no") != 0 && strcmp(text, "off") != 0 && strcmp(text, "false") != 0) {
        return settings_fail("%s: %s is yes or no, not \"%s\"", where,
                             def->name, text);
    }
    *(bool *)field = yes;
    return 0;
}

int settings_set(struct settings *s, const struct setting *def,
                 const char *text, const char *where)
{
    void *field = (char *)s + def->offset;

    switch (def->kind) {
        case STRING:
        case ADDRESS:
            return set_text(def, field, text, where);
        case ARCHIVE:
            s->archive_is_off = strcmp(text, ARCHIVE_OFF) == 0;
            return set_text(def, field, s->archive_is_off ? "" : text, where);
        case U32:
        case MS:
        case SPAN:
        case SIZE:
            return set_number(def, field, text, where);
        case LEVEL:
            return set_level(def, field, text, where);
        case MEMBERS:
            return set_members(s, text, where);
        case NODES:
            return set_nodes(def, field, text, where);
        case RESERVE:
            return reserve_mode_parse(text, field)
                       ? 0 : settings_fail("%s: %s must be auto, always or off, not \"%s\"", where, def->name, text);
        case SWITCH:
            return set_switch(def, field, text, where);
    }
    abort(); /* the table has no other kinds */
}
