/* See revoke.h. */
#include "cli/trust/revoke.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/authority.h"
#include "cli/base/login.h"
#include "cli/base/targets.h"
#include "lib/base/error.h"
#include "lib/trust/issue.h"
#include "lib/trust/pem.h"
#include "lib/trust/token.h"

#define TIMEOUT_S 10
#define POLL_MS 50

/* ---- The authority --------------------------------------------------------------------------- */

/* Certificates carry the authority's names, and `flotilla token` refuses to use them again. Only REVOKED_MAX
 * names are read, so further ones are not noted. */
static int note_in_authority(const char *file, const char *option, const char *name, bool *is_noted)
{
    struct secrets s;
    char *text;
    int rc = read_private(file, option, &text);

    if (rc != CLI_OK) {
        return rc;
    }
    if (pem_secrets(text, &s) != FLO_OK) {
        complain("%s: it contains no cluster secret", file);
        rc = CLI_USAGE;
    } else if (token_is_revoked(&s, name)) {
        *is_noted = true;
    } else if (s.n_revoked < REVOKED_MAX) {
        char *longer = format("%s%s" PEM_REVOKED "%s\n", text, text[strlen(text) - 1] == '\n' ? "" : "\n", name);

        *is_noted = authority_rewrite(file, longer) == CLI_OK;
        issue_forget(longer);
    }
    issue_forget(text);
    return rc;
}

/* ---- The nodes ------------------------------------------------------------------------------- */

static unsigned count(json_t *answer, const char *state)
{
    json_t *nodes = json_at(answer, "nodes");
    unsigned n = 0;

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        n += strcmp(json_text(json_array_get(nodes, i), "state", ""), state) == 0;
    }
    return n;
}

/* All nodes are asked, since they may be cut off from each other. Returns the answer that confirms
 * most, borrowed from f; NULL: no node has taken the name. */
static json_t *ask_all(const struct targets *t, const char *name, struct fetch *f)
{
    char *path = format("/_raft/revoke?name=%s", name);
    json_t *best = NULL;

    for (unsigned i = 0; i < t->n; i++) {
        fetch_init(&f[i], t->http[i], path);
        f[i].post = true;
    }
    free(path);
    fetch_all(f, t->n);
    for (unsigned i = 0; i < t->n; i++) {
        if (f[i].code / 100 == 2 && (best == NULL || count(f[i].json, "revoked") > count(best, "revoked"))) {
            best = f[i].json;
        }
    }
    return best;
}

static const char *explain(const char *state)
{
    if (strcmp(state, "unreachable") == 0) {
        return "cannot be reached: it may accept the tokens until it connects to another node";
    }
    return "has not confirmed that it saved the revocation: see its log";
}

static int report(json_t *answer, const struct args *a, const char *name, bool is_known)
{
    json_t *nodes = json_at(answer, "nodes");

    if (a->json) {
        print_json(json_incref(answer));
    } else if (is_known) {
        say(stdout, a->revoke != NULL ? "Invitation %s is revoked on %u of %zu nodes\n"
                                      : "The tokens of %s are revoked on %u of %zu nodes\n",
            name, count(answer, "revoked"), json_array_size(nodes));
    }
    if (!is_known) {
        complain("the cluster has recorded nothing of the name %s: check its spelling and case. If it was made away from the "
                 "cluster and never used, %u of %zu nodes now refuse it", name, count(answer, "revoked"), json_array_size(nodes));
        return CLI_REFUSED;
    }
    if (json_flag(answer, "confirmed")) {
        return CLI_OK;
    }
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        json_t *node = json_array_get(nodes, i);
        const char *state = json_text(node, "state", "");

        if (strcmp(state, "revoked") != 0) {
            complain("node %lld %s", json_number(node, "node_id", 0), explain(state));
        }
    }
    complain("not confirmed for the whole cluster: run this again to check");
    return CLI_TIMEOUT;
}

static int report_failure(const struct targets *t, const struct fetch *f)
{
    int rc = CLI_UNREACHABLE;

    for (unsigned i = 0; i < t->n; i++) {
        if (f[i].code == 0) {
            complain("%s: %s", t->http[i], f[i].error);
            continue;
        }
        rc = CLI_REFUSED;
        complain("%s: %s", t->http[i], json_text(f[i].json, "error.message", "refused"));
    }
    complain("no node has confirmed it, so the tokens may still be valid");
    return rc;
}

static int tell_nodes(const struct targets *t, const struct args *a, const char *name, unsigned timeout_s)
{
    uint64_t deadline = now_ms() + 1000ull * timeout_s;
    struct fetch f[MEMBERS_MAX];
    json_t *answer = ask_all(t, name, f);
    bool is_known = a->revoke != NULL && strcmp(a->revoke, name) != 0; /* the user has the invitation itself */
    int rc;

    while (answer != NULL && !json_flag(answer, "confirmed") && now_ms() < deadline) {
        targets_forget(t, f);
        sleep_ms(POLL_MS);
        answer = ask_all(t, name, f);
    }
    for (unsigned i = 0; i < t->n; i++) { /* 0.5.0 cannot tell */
        is_known = is_known || (f[i].code / 100 == 2 && !json_is_false(json_at(f[i].json, "known")));
    }
    rc = answer != NULL ? report(answer, a, name, is_known) : report_failure(t, f);
    targets_forget(t, f);
    return rc;
}

int revoke_tokens(const struct args *a, const char *name, const char *authority, const char *option)
{
    unsigned timeout_s = TIMEOUT_S;
    bool is_noted = false;
    struct targets t;
    int rc = args_timeout(a, "token revoke", &timeout_s);

    if (rc == CLI_OK && authority != NULL) {
        rc = note_in_authority(authority, option, name, &is_noted);
        login_prefer(authority);
    }
    if (rc != CLI_OK) {
        return rc;
    }
    if (is_noted && a->nodes == NULL && a->dir == NULL && !targets_have_default()) {
        complain("noted in %s, but THE NODES STILL ACCEPT THE TOKENS: run this again with --nodes "
                 "HOST:PORT, or make and install new certificates: 'flotilla cert node', and 'flotilla cert install'",
                 authority);
        return CLI_UNREACHABLE;
    }
    rc = targets_find(&t, a);
    if (rc == CLI_OK) {
        rc = tell_nodes(&t, a, name, timeout_s);
    }
    targets_close(&t);
    return rc;
}
