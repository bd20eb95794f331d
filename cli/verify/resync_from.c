/* flotilla resync --from N DATABASE: node N's copy of an undecided database is right.
 *
 *   1. find node N, and order it there: POST /_raft/force-resync?from=N&db=DATABASE
 *   2. poll /status of all nodes until those that answer have what node N has
 *
 * The nodes go on by themselves if this command is ended. */
#include <stdlib.h>
#include <string.h>

#include "cli/base/databases.h"
#include "cli/base/leader.h"
#include "cli/base/targets.h"
#include "cli/status/undecided.h"
#include "lib/wire/wire.h"

#define POLL_MS 200
#define BEGIN_MS 15000 /* within which node N's copy must be the database */

struct decision
{
    const char *typed;        /* by the user */
    char db[DB_NAME_MAX + 3]; /* the database that is meant */
    unsigned from;
    struct targets t;
    struct fetch f[MEMBERS_MAX]; /* /status of all, while asked is set */
    bool asked;
};

static void forget(struct decision *d)
{
    if (d->asked) {
        targets_forget(&d->t, d->f);
    }
    d->asked = false;
}

static void ask_all(struct decision *d)
{
    const char *known;

    forget(d);
    targets_ask(&d->t, "/status", d->f);
    d->asked = true;
    known = databases_find(d->f, d->t.n, d->typed);
    snprintf(d->db, sizeof d->db, "%s", known != NULL ? known : d->typed);
}

static int order(struct decision *d)
{
    struct fetch f;
    char *path, *db;
    int at, rc = CLI_OK;

    ask_all(d);
    db = url_encode(d->db);
    path = format("/_raft/force-resync?from=%u&db=%s", d->from, db);
    free(db);
    at = targets_place(d->f, d->t.n, d->from);
    if (at < 0) {
        if (targets_complain(&d->t, d->f) > 0) {
            complain("no reachable node has the number %u", d->from);
        }
        free(path);
        return CLI_UNREACHABLE;
    }
    fetch_init(&f, d->t.http[at], path);
    f.post = true;
    fetch_all(&f, 1);
    if (f.code == 0) {
        complain("%s: %s", d->t.http[at], f.error);
        rc = f.timed_out ? CLI_TIMEOUT : CLI_UNREACHABLE;
    } else if (f.code != 202) {
        complain("node %u refused (HTTP %ld): %s", d->from, f.code,
                 json_text(f.json, "error.message", "no reason given"));
        rc = CLI_REFUSED;
    }
    fetch_close(&f);
    free(path);
    return rc;
}

static json_t *copy_of(const struct decision *d, unsigned i)
{
    return json_database(d->f[i].json, d->db);
}

static bool is_good(const struct decision *d, unsigned i)
{
    const char *health = json_text(copy_of(d, i), "health", "");

    return strcmp(health, "healthy") == 0 || strcmp(health, "lagging") == 0;
}

/* How many of those that answer do not have it yet. */
static unsigned count_missing(const struct decision *d)
{
    unsigned n = 0;

    for (unsigned i = 0; i < d->t.n; i++) {
        n += d->f[i].json != NULL && !is_good(d, i);
    }
    return n;
}

static int await(struct decision *d, unsigned timeout_s)
{
    uint64_t begin = now_ms();
    bool begun = false;

    while (now_ms() - begin < (uint64_t)timeout_s * 1000) {
        int at;
        ask_all(d);
        at = targets_place(d->f, d->t.n, d->from);
        begun = begun || (at >= 0 && is_good(d, (unsigned)at));
        if (begun && count_missing(d) == 0) {
            return CLI_OK;
        }
        if (!begun && now_ms() - begin > BEGIN_MS) {
            complain("node %u accepted the request, but did not start the resync: "
                     "see its log, then try again",
                     d->from);
            return CLI_REFUSED;
        }
        sleep_ms(POLL_MS);
    }
    complain("the resync continues in the background; see '%s status'", cli_program);
    return CLI_TIMEOUT;
}

static void show_table(const struct decision *d)
{
    static const char *const headers[] = {"NODE", "DATABASE", "TXID", "STATE"};
    struct table t;

    table_init(&t, 4, headers);
    for (unsigned i = 0; i < d->t.n; i++) {
        json_t *c = copy_of(d, i);

        if (d->f[i].json == NULL) {
            table_cell(&t, COLOUR_NONE, "%s", d->t.http[i]);
        } else {
            table_cell(&t, COLOUR_NONE, "%lld", json_number(d->f[i].json, "node_id", 0));
        }
        table_cell(&t, COLOUR_NONE, "%s", d->db);
        table_cell(&t, COLOUR_NONE, "%s", json_text(c, "txid", ""));
        table_cell(&t, is_good(d, i) ? COLOUR_GOOD : COLOUR_BAD, "%s",
                   json_text(c, "state", "no answer: it will resync when it is back"));
    }
    table_print(&t, stdout);
    table_close(&t);
}

static void show_json(const struct decision *d)
{
    json_t *list = must(json_array());

    for (unsigned i = 0; i < d->t.n; i++) {
        json_t *c = copy_of(d, i);

        json_array_append_new(
            list, must(json_pack("{s:s, s:I, s:s, s:s, s:s}", "http", d->t.http[i],
                                 "node_id",
                                 (json_int_t)json_number(d->f[i].json, "node_id", 0),
                                 "database", d->db, "txid", json_text(c, "txid", ""),
                                 "state", json_text(c, "state", ""))));
    }
    json_dumpf(list, stdout, JSON_DUMP_FLAGS);
    putchar('\n');
    json_decref(list);
}

int undecided_decide(const struct args *a, unsigned timeout_s)
{
    struct decision d = {.typed = a->words[0], .from = a->from};
    int rc = targets_find(&d.t, a);

    if (rc == CLI_OK && !databases_check_text("resync", d.typed)) {
        rc = CLI_USAGE;
    }
    if (rc == CLI_OK) {
        rc = order(&d);
    }
    if (rc == CLI_OK) {
        rc = await(&d, timeout_s);
        (a->json ? show_json : show_table)(&d);
    }
    forget(&d);
    targets_close(&d.t);
    return rc;
}
