/* A value of a setting from its text: numbers, sizes, times, addresses, the list
 * of members.
 *
 * Sizes, times and spans: lib/base/units.h. Without a unit they are bytes, milliseconds and seconds.
 *
 * Failure modes: a value that is malformed or out of its limits is one line on
 * stderr that says where it came from and what was expected; the setting stays
 * as it was. An unclear value of a setting that deletes gives its maximum, and a note in `unclear`. */
#include "daemon/base/settings/settings_impl.h"

#include <ctype.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "lib/archive/age_keys.h"
#include "lib/base/error.h"
#include "lib/base/plain_text.h"

#define PEER_ADDRESS_MAX 95 /* what the handshake carries, lib/wire/handshake.h */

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

enum units settings_units(const struct setting *def)
{
    return def->kind == SIZE ? UNITS_BYTES : def->kind == SPAN ? UNITS_SECONDS : def->kind == MS ? UNITS_MS : UNITS_NONE;
}

void settings_add_unit(const struct setting *def, char text[VALUE_BYTES])
{
    struct amount a;

    if (settings_units(def) != UNITS_NONE && units_parse(settings_units(def), text, &a)) {
        units_print(settings_units(def), a.n, text);
    }
}

static int set_number(const struct setting *def, void *field, char *unclear, const char *text, const char *where)
{
    static const char *const hints[] = {[UNITS_NONE] = "a number",
                                        [UNITS_MS] = "a number without a fraction, with ms, s, min or h",
                                        [UNITS_SECONDS] = "a number without a fraction, with s, min, h, d or w",
                                        [UNITS_BYTES] = "a number of bytes without a fraction, with K, M, G or T"};
    struct amount a;

    if (!units_parse(settings_units(def), text, &a)) {
        return settings_fail("%s: %s must be %s, not \"%s\"", where, def->name, hints[settings_units(def)], text);
    }
    unclear[0] = '\0';
    if ((def->flags & DELETES) != 0 && units_are_unclear(settings_units(def), text, unclear)) {
        a.n = def->max;
    }
    if ((a.n < def->min && (a.n != 0 || def->initial == NULL || strcmp(def->initial, "0") != 0)) || a.n > def->max) {
        return settings_fail("%s: %s must be between %llu and %llu, not %s",
                             where, def->name, (unsigned long long)def->min,
                             (unsigned long long)def->max, text);
    }
    if (def->kind == SIZE) {
        /* What came with a unit must be stored with one, and 0.5.0 has none below K. */
        *(uint64_t *)field = a.is_bare ? a.n : (a.n + KIB - 1) / KIB * KIB;
    } else {
        *(uint32_t *)field = (uint32_t)a.n;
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

static int set_recipients(const struct setting *def, void *field, const char *text, const char *where)
{
    const char *wrong = age_recipients_parse(text, &(struct age_recipients){});

    return wrong != NULL ? settings_fail("%s: %s: %s", where, def->name, wrong) : set_text(def, field, text, where);
}

const char *const settings_level_names[4] = {"error", "warn", "info", "debug"};

static int set_level(const struct setting *def, void *field, const char *text,
                     const char *where)
{
    unsigned i;

    for (i = 0; i < 4; i++) {
        if (strcasecmp(text, settings_level_names[i]) == 0) {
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
        text += strspn(text, " ");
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
    static const char *const words[] = {"no", "yes", "off", "on", "false", "true", "0", "1"};

    for (size_t i = 0; i < sizeof words / sizeof *words; i++) {
        if (strcasecmp(text, words[i]) == 0) {
            *(bool *)field = i % 2 == 1;
            return 0;
        }
    }
    return settings_fail("%s: %s is yes or no, not \"%s\"", where, def->name, text);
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
        case RECIPIENTS:
            return set_recipients(def, field, text, where);
        case U32:
        case MS:
        case SPAN:
        case SIZE:
            return set_number(def, field, s->unclear[def - settings_table], text, where);
        case LEVEL:
            return set_level(def, field, text, where);
        case MEMBERS:
            return set_members(s, text, where);
        case NODES:
            return set_nodes(def, field, text, where);
        case READ:
            return read_level_parse(text, field) && *(enum read_level *)field != READ_LINEARIZABLE
                       ? 0 : settings_fail("%s: %s must be fresh or local, not \"%s\"", where, def->name, text);
        case RESERVE:
            return reserve_mode_parse(text, field)
                       ? 0 : settings_fail("%s: %s must be auto, always or off, not \"%s\"", where, def->name, text);
        case SWITCH:
            return set_switch(def, field, text, where);
    }
    abort(); /* the table has no other kinds */
}
