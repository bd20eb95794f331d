/* See perms_text.h. */
#include "daemon/db/files/perms_text.h"

#include <grp.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define KINDS "uGgmo" /* PERM_USER and those after it */
#define LOOKUP_BYTES (1u << 20) /* a group comes with all its members */

struct item
{
    char kind, name[256];
    unsigned bits;
};

static bool next(const char **text, struct item *it)
{
    const char *at = *text;
    size_t n = at[0] != '\0' && strchr(KINDS, at[0]) != nullptr && at[1] == ':' ? strcspn(at + 2, ":") : SIZE_MAX;

    if (n >= sizeof it->name || at[2 + n] != ':' || at[3 + n] < '0' || at[3 + n] > '7') {
        return false;
    }
    *it = (struct item){.kind = at[0], .bits = (unsigned)(at[3 + n] - '0')};
    memcpy(it->name, at + 2, n);
    *text = at + 4 + n + (at[4 + n] == ',');
    return true;
}

/* False: it is full, and now says PERMS_CLOSED. */
static bool append(perms_text out, const struct item *it)
{
    size_t n = strlen(out), room = sizeof(perms_text) - n;

    if ((size_t)snprintf(out + n, room, "%s%c:%s:%u", n > 0 ? "," : "", it->kind, it->name, it->bits) < room) {
        return true;
    }
    snprintf(out, sizeof(perms_text), PERMS_CLOSED);
    return false;
}

/* Finds the id of it->name; or, if that is empty, the name of *id. */
static bool look_up(struct item *it, uint32_t *id)
{
    struct passwd user, *u = nullptr;
    struct group group, *g = nullptr;
    char *room = malloc(LOOKUP_BYTES);

    if (room != nullptr && it->kind == 'u') {
        (void)(it->name[0] != '\0' ? getpwnam_r(it->name, &user, room, LOOKUP_BYTES, &u)
                                   : getpwuid_r(*id, &user, room, LOOKUP_BYTES, &u));
    } else if (room != nullptr) {
        (void)(it->name[0] != '\0' ? getgrnam_r(it->name, &group, room, LOOKUP_BYTES, &g)
                                   : getgrgid_r(*id, &group, room, LOOKUP_BYTES, &g));
    }
    if (u != nullptr || g != nullptr) {
        *id = u != nullptr ? u->pw_uid : g->gr_gid;
        snprintf(it->name, sizeof it->name, "%s", u != nullptr ? u->pw_name : g->gr_name);
    }
    free(room);
    return u != nullptr || g != nullptr;
}

void perms_print(const struct perms *p, perms_text out)
{
    bool fits = true;

    out[0] = '\0';
    for (uint32_t i = 1; i < p->n && fits; i++) {
        struct item it = {.kind = KINDS[__builtin_ctz(p->of[i].tag) - 1], .bits = p->of[i].bits & MAY_USE};
        uint32_t id = it.kind == 'G' ? p->group : p->of[i].id;

        if (id != UINT32_MAX && !look_up(&it, &id)) {
            snprintf(it.name, sizeof it.name, "#%u", id);
        }
        fits = append(out, &it);
    }
}

/* A number that has a name here is somebody else than where it had none. */
static bool find_id(struct item it, uint32_t *id)
{
    if (it.name[0] != '#') {
        return it.name[0] == '\0' || look_up(&it, id);
    }
    *id = (uint32_t)strtoul(it.name + 1, nullptr, 10);
    it.name[0] = '\0';
    return !look_up(&it, id);
}

static int in_kernel_order(const void *a, const void *b)
{
    const struct perm *x = a, *y = b;

    return x->tag != y->tag ? x->tag - y->tag : (x->id > y->id) - (x->id < y->id);
}

struct perms perms_parse(const char *text)
{
    struct perms p = perms_of_mode(0600, PERMS_HOME);
    struct item it;

    while (p.n < PERMS_MAX && next(&text, &it)) {
        uint32_t id = UINT32_MAX;

        if (!find_id(it, &id)) {
            continue;
        }
        if (it.kind == 'G' || it.kind == 'o') {
            p.of[it.kind == 'G' ? 1 : 2].bits = (uint16_t)it.bits;
            p.group = it.kind == 'G' ? id : p.group;
        } else {
            p.of[p.n++] = (struct perm){(uint16_t)(PERM_USER << strcspn(KINDS, (char[]){it.kind, 0})), it.bits, id};
        }
    }
    qsort(p.of, p.n, sizeof p.of[0], in_kernel_order);
    return text[0] == '\0' ? p : perms_of_mode(0600, PERMS_HOME);
}

/* Takes from `it` what the text does not allow. False: the text has no such entry. */
static bool narrow(struct item *it, const char *text)
{
    for (struct item other; next(&text, &other);) {
        if (other.kind == it->kind && strcmp(other.name, it->name) == 0) {
            it->bits &= other.bits;
            return true;
        }
    }
    it->bits = it->kind == 'm' ? it->bits : 0;
    return false;
}

/* An entry that only one of them has stays, without rights: it may be there to keep a member of the group out. */
void perms_meet(const char *a, const char *b, perms_text out)
{
    bool fits = true;
    struct item it;

    out[0] = '\0';
    for (const char *at = a; fits && next(&at, &it);) {
        (void)narrow(&it, b);
        fits = append(out, &it);
    }
    while (fits && next(&b, &it)) {
        fits = narrow(&it, a) || it.kind == 'G' || append(out, &it);
    }
}
