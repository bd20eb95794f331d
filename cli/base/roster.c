/* See roster.h. */
#include "cli/base/roster.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/login.h"
#include "cli/base/own_node.h"

/* The answer with the newest list of members: a node that was removed or cut off has an old one.
 * NULL: none has a list. */
static const struct fetch *best_informed(const struct fetch *f, unsigned n)
{
    const struct fetch *best = NULL;

    for (unsigned i = 0; i < n; i++) {
        if (json_array_size(json_at(f[i].json, "members")) > 0 &&
            (best == NULL || json_number(f[i].json, "last_applied", 0) > json_number(best->json, "last_applied", 0))) {
            best = &f[i];
        }
    }
    return best;
}

void roster_replace(struct targets *t)
{
    struct fetch f[MEMBERS_MAX];
    const struct fetch *best;
    unsigned n = t->n;

    for (unsigned i = 0; i < n; i++) {
        fetch_init(&f[i], t->http[i], "/status");
    }
    (void)fetch_all_unless(f, n, FETCH_CONNECT_MS, -1);
    best = best_informed(f, n);
    if (best != NULL) {
        json_t *members = json_at(best->json, "members");

        while (t->n > 0) {
            free(t->http[--t->n]);
        }
        for (size_t k = 0; k < json_array_size(members); k++) {
            json_t *m = json_array_get(members, k);
            unsigned id = (unsigned)json_number(m, "id", 0);
            int at = targets_place(f, n, id);

            if (at >= 0) {
                own_node_add_member(t, id, f[at].base, 0);
            } else {
                own_node_add_member(t, id, json_text(m, "address", ""), t->ports_above);
            }
        }
    }
    for (unsigned i = 0; i < n; i++) {
        fetch_close(&f[i]);
    }
}

static bool is_target(const struct targets *t, const struct fetch *f, json_t *member)
{
    for (unsigned i = 0; i < t->n; i++) {
        if (json_number(f[i].json, "node_id", t->id[i]) == json_number(member, "id", 0) ||
            strcmp(t->http[i], json_text(member, "http", "")) == 0) {
            return true;
        }
    }
    return false;
}

json_t *roster_unasked(const struct targets *t, const struct fetch *f)
{
    const struct fetch *best = best_informed(f, t->n);
    json_t *members = best != NULL ? json_at(best->json, "members") : NULL;
    json_t *unasked = must(json_array()), *m;
    size_t k;

    json_array_foreach (members, k, m) {
        if (json_flag(m, "connected") && !is_target(t, f, m)) {
            json_array_append(unasked, m);
        }
    }
    return unasked;
}

/* Seen through a tunnel, a member's address may lead to a node of another cluster. */
static bool is_answer_of(json_t *status, json_t *member)
{
    json_t *members = json_at(status, "members"), *m;
    size_t k;

    json_array_foreach (members, k, m) {
        if (json_flag(m, "self")) {
            return json_equal(json_at(m, "identity"), json_at(member, "identity"));
        }
    }
    return false;
}

void roster_complete(struct targets *t, struct fetch *f, long limit_ms)
{
    const struct fetch *best = best_informed(f, t->n);
    json_t *unasked, *asked[MEMBERS_MAX];
    struct fetch more[MEMBERS_MAX];
    unsigned n = 0;

    if (t->is_exact || best == NULL) {
        return;
    }
    unasked = roster_unasked(t, f);
    for (size_t k = 0; k < json_array_size(unasked) && t->n + n < MEMBERS_MAX; k++) {
        json_t *m = json_array_get(unasked, k);
        char *http = login_follow(best->base, json_text(m, "http", NULL));

        if (http != NULL) {
            asked[n] = m;
            fetch_init(&more[n++], http, "/status");
        }
        free(http);
    }
    (void)fetch_all_unless(more, n, limit_ms, -1);
    for (unsigned i = 0; i < n; i++) {
        if (is_answer_of(more[i].json, asked[i])) {
            t->id[t->n] = (unsigned)json_number(asked[i], "id", 0);
            t->http[t->n] = format("%s", more[i].base);
            f[t->n++] = more[i];
        } else {
            fetch_close(&more[i]);
        }
    }
    json_decref(unasked);
}
