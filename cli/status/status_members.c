/* See status_members.h. */
#include "cli/status/status_members.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/roster.h"

/* Does that member answer us, or is one of those who do connected to it? */
static bool is_alive(const struct fetch *f, unsigned n, long long id)
{
    for (unsigned i = 0; i < n; i++) {
        json_t *list = json_at(f[i].json, "members");

        for (size_t k = 0; k < json_array_size(list); k++) {
            json_t *m = json_array_get(list, k);

            if (json_number(m, "id", 0) == id && (json_flag(m, "self") || json_flag(m, "connected"))) {
                return true;
            }
        }
    }
    return false;
}

json_t *status_members_missing(const struct fetch *f, unsigned n)
{
    json_t *missing = must(json_object());
    char id[24];

    for (unsigned i = 0; i < n; i++) {
        json_t *list = json_at(f[i].json, "members");

        for (size_t k = 0; k < json_array_size(list); k++) {
            json_t *m = json_array_get(list, k);

            if (!is_alive(f, n, json_number(m, "id", 0))) {
                snprintf(id, sizeof id, "%lld", json_number(m, "id", 0));
                json_object_set_new(missing, id, json_string(json_text(m, "address", "?")));
            }
        }
    }
    return missing;
}

/* The latest time at which any node heard from that member; "": none has. */
static const char *last_seen(const struct fetch *f, unsigned n, long long id)
{
    const char *latest = "";

    for (unsigned i = 0; i < n; i++) {
        json_t *members = json_at(f[i].json, "members"), *m;
        size_t k;

        json_array_foreach (members, k, m) {
            const char *at = json_text(m, "last_seen_at", "");

            if (json_number(m, "id", 0) == id && strcmp(at, latest) > 0) {
                latest = at;
            }
        }
    }
    return latest;
}

static void show_missing(const struct fetch *f, unsigned n, json_t *missing)
{
    const char *id;
    json_t *address;

    json_object_foreach (missing, id, address) {
        const char *at = last_seen(f, n, strtoll(id, NULL, 10));

        say(stdout, "\nNode %s (%s) is missing: none of the nodes that answer is connected to it.\n", id,
            json_string_value(address));
        if (strlen(at) >= 19) {
            say(stdout, "It was last seen at %.10s %.8s UTC.\n", at, at + 11);
        }
    }
}

static void show_unasked(const struct targets *t, const struct fetch *f)
{
    json_t *unasked = roster_unasked(t, f), *m;
    size_t k;

    json_array_foreach (unasked, k, m) {
        say(stdout, "%sNode %lld (%s) is also a member, and was not checked: %s.\n", k == 0 ? "\n" : "",
            json_number(m, "id", 0), json_text(m, "address", "?"),
            t->is_exact ? "add --all" : "it gives no status one port above; name its HTTP address with --nodes");
    }
    json_decref(unasked);
}

/* Only the others can know. Once it has caught up that is no problem, but somebody should find out why. */
static void show_rolled_back(const struct fetch *f, unsigned n)
{
    json_t *named = must(json_object()), *m;
    size_t k;

    for (unsigned i = 0; i < n; i++) {
        json_array_foreach (json_at(f[i].json, "members"), k, m) {
            const char *identity = json_text(m, "identity", "");

            if (json_flag(m, "rolled_back") && json_object_get(named, identity) == NULL) {
                json_object_set_new(named, identity, json_true());
                say(stdout, "\nNode %lld was started from a disk that was rolled back: it lacked writes that it had "
                    "acknowledged.\n", json_number(m, "id", 0));
            }
        }
    }
    json_decref(named);
}

/* Not a column: scripts count the columns, and the last one has blanks. */
static void show_versions(const struct fetch *f, unsigned n)
{
    json_t *versions = must(json_object()), *ids;
    const char *version, *before = "\nVersion: ";

    for (unsigned i = 0; i < n; i++) {
        version = json_text(f[i].json, "version", NULL);
        if (version != NULL) {
            const char *others = json_string_value(json_object_get(versions, version));
            long long id = json_number(f[i].json, "node_id", 0);

            json_object_set_new(versions, version,
                                others != NULL ? json_sprintf("%s, %lld", others, id) : json_sprintf("%lld", id));
        }
    }
    json_object_foreach (versions, version, ids) {
        const char *list = json_string_value(ids);

        say(stdout, "%s%s on node%s %s", before, version, strchr(list, ',') != NULL ? "s" : "", list);
        before = "; ";
    }
    if (json_object_size(versions) > 0) {
        putchar('\n');
    }
    json_decref(versions);
}

void status_members_show(const struct targets *t, const struct fetch *f, json_t *missing)
{
    show_missing(f, t->n, missing);
    show_unasked(t, f);
    show_rolled_back(f, t->n);
    show_versions(f, t->n);
}
