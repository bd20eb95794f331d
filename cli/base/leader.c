/* Finding the leader: ask all, believe the newest term, follow one hint. */
#include "cli/base/leader.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/login.h"
#include "cli/base/targets.h"

static const char sync_path[] = "/_raft/sync-status";

int get_document(const char *http, const char *path, json_t **doc)
{
    struct fetch f;
    int rc = CLI_OK;

    fetch_init(&f, http, path);
    fetch_all(&f, 1);
    if (f.code == 0) {
        complain("%s: %s", http, f.error);
        rc = f.timed_out ? CLI_TIMEOUT : CLI_UNREACHABLE;
    } else if (!json_is_object(f.json)) {
        complain("%s: HTTP %ld with an unexpected body", http,
                 f.code);
        rc = CLI_UNREACHABLE;
    } else {
        *doc = json_incref(f.json);
    }
    fetch_close(&f);
    return rc;
}

/* A deposed leader may still believe in itself: the newest term is right. */
static const struct fetch *newest_leader(const struct fetch *f, unsigned n)
{
    const struct fetch *best = NULL;

    for (unsigned i = 0; i < n; i++) {
        if (json_flag(f[i].json, "is_leader") &&
            (best == NULL || json_number(f[i].json, "term", 0) >
                                 json_number(best->json, "term", 0))) {
            best = &f[i];
        }
    }
    return best;
}

/* Malloc'd; NULL: nobody knows a leader. */
static char *hint(const struct fetch *f, unsigned n)
{
    char *http = NULL;

    for (unsigned i = 0; http == NULL && i < n; i++) {
        http = login_follow(f[i].base, json_text(f[i].json, "leader.http", NULL));
    }
    return http;
}

static int follow_hint(const char *where, char **http, json_t **sync)
{
    json_t *doc = NULL;
    int rc = get_document(where, sync_path, &doc);

    if (rc != CLI_OK) {
        return rc;
    }
    if (!json_flag(doc, "is_leader")) {
        json_decref(doc);
        complain("%s is no longer the leader; try again after the election",
                 where);
        return CLI_REFUSED;
    }
    *http = format("%s", where);
    *sync = doc;
    return CLI_OK;
}

static int choose(const struct targets *t, const struct fetch *f, char **http,
                  json_t **sync)
{
    const struct fetch *leader = newest_leader(f, t->n);
    char *where;

    if (leader != NULL) {
        *http = format("%s", t->http[leader - f]);
        *sync = json_incref(leader->json);
        return CLI_OK;
    }
    where = hint(f, t->n);
    if (where != NULL) {
        int rc = follow_hint(where, http, sync);

        free(where);
        return rc;
    }
    if (targets_complain(t, f) == 0) {
        return CLI_UNREACHABLE;
    }
    if (targets_refuse(t, f)) {
        return CLI_REFUSED;
    }
    complain("no leader: the cluster has no majority, or an election is under way; see '%s status'",
             cli_program);
    return CLI_REFUSED;
}

static int find_among(const struct targets *t, char **http, json_t **sync)
{
    struct fetch f[MEMBERS_MAX];
    int rc;

    targets_ask(t, sync_path, f);
    rc = choose(t, f, http, sync);
    targets_forget(t, f);
    return rc;
}

int leader_find(const struct args *a, char **http, json_t **sync)
{
    struct args only = {.nodes = a->leader};
    struct targets t;
    int rc = targets_find(&t, a->leader != NULL ? &only : a);

    if (rc == CLI_OK) {
        rc = find_among(&t, http, sync);
    }
    targets_close(&t);
    return rc;
}

bool leader_is_in_doubt(const struct fetch *f)
{
    return f->code == 504 || (f->code == 0 && !f->unsent);
}

int leader_judge(const struct fetch *f)
{
    if (f->code / 100 == 2) {
        return CLI_OK;
    }
    if (leader_is_in_doubt(f)) {
        complain("%s: the outcome is unknown: %s", f->base,
                 f->code == 0 ? f->error : json_text(f->json, "error.message", "HTTP 504"));
        return CLI_TIMEOUT;
    }
    if (f->code == 0) {
        complain("%s: %s", f->base, f->error);
        return f->timed_out ? CLI_TIMEOUT : CLI_UNREACHABLE;
    }
    complain("%s refused (HTTP %ld): %s", f->base, f->code,
             json_text(f->json, "error.message", "no reason given"));
    return CLI_REFUSED;
}
