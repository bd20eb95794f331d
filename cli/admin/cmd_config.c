/* flotilla config: the settings of all nodes, and those that the cluster stores (daemon/http/routes/http_config.c).
 *
 * A change is checked by every node that answers, stored by the leader, and then read back from each. */
#include <stdlib.h>
#include <string.h>

#include "lib/archive/age_keys.h"
#include "cli/base/leader.h"
#include "cli/base/login.h"
#include "cli/base/roster.h"
#include "cli/base/targets.h"

#define PATH "/_raft/config"
#define TIMEOUT_S 30
#define SPREAD_MS 5000
#define POLL_MS 50
#define TRIAL_MS 40000 /* longer than a node waits for a bucket */
#define NO_WRITES ". While the cluster takes no writes, use each node's flotillad.conf instead"

static const char usage[] =
    "usage: flotilla config [list] [NAME]\n"
    "       flotilla config set NAME VALUE [--yes]\n"
    "       flotilla config unset NAME [--yes]\n"
    "                [--dir D | --nodes HOST:PORT,…] [--timeout S] [-o table|json]\n"
    "\n"
    "  list   each setting, its source, where nodes differ, what awaits a restart\n"
    "  set    store a setting for all nodes, also those that join later. A node's\n"
    "         flags, environment and file still win\n"
    "  unset  remove it again. For archive, this turns the backups off\n"
    "\n"
    "flotillad(8) explains the settings. Change them on a node, as root or the owner\n"
    "of its directory. Durations and sizes need a unit: 90s, 1h30m, 2w, 1GB.\n"
    "\n"
    "  --yes           do not ask before a change that deletes backups or history\n"
    "  --timeout S     seconds to wait until a change is stored (default 30)\n"
    "  -o, --output F  table (default) or json\n"
    "\n"
    "Exit code 0 when done, 1 if refused or if the list lacks a node, 2 for a wrong\n"
    "name or value, 3 if no node answers, 4 if the outcome is unknown: repeat it.\n";

struct nodes
{
    struct targets t;
    struct fetch f[MEMBERS_MAX];
};

static void ask_again(struct nodes *all, const char *path, bool post)
{
    targets_forget(&all->t, all->f);
    for (unsigned i = 0; i < all->t.n; i++) {
        fetch_init(&all->f[i], all->t.http[i], path);
        all->f[i].post = post;
    }
    fetch_all(all->f, all->t.n);
}

static const char *why_not(const struct fetch *f)
{
    return json_text(f->json, "error.message", f->error);
}

/* ---- Showing ------------------------------------------------------------------------------- */

/* A file's path and line differ from node to node, and say nothing about the value. */
static const char *source_of(json_t *setting)
{
    const char *source = json_text(setting, "source", "");

    if (!json_flag(setting, "own")) {
        return strcmp(source, "cluster") == 0 ? "cluster" : "default";
    }
    if (strchr(source, ':') != NULL) {
        return "file";
    }
    return source[0] == '-' ? "flag" : "environment";
}

/* Nodes that agree on a setting share one element of its list. */
static void add_variant(json_t *variants, json_t *setting, json_t *node)
{
    json_t *variant;
    size_t i;

    json_object_set_new(setting, "source", json_string(source_of(setting)));
    json_object_del(setting, "name");
    json_array_foreach(variants, i, variant)
    {
        json_object_set(setting, "nodes", json_at(variant, "nodes"));
        if (json_equal(setting, variant)) {
            json_array_append(json_at(variant, "nodes"), node);
            return;
        }
    }
    json_object_set_new(setting, "nodes", json_pack("[O]", node));
    json_array_append(variants, setting);
}

/* {NAME: [variant, …]}. This modifies the nodes' answers. */
static json_t *gather(const struct nodes *all, const char *only)
{
    json_t *settings = must(json_object()), *setting;
    size_t k;

    for (unsigned i = 0; i < all->t.n; i++) {
        json_array_foreach(json_at(all->f[i].json, "settings"), k, setting)
        {
            const char *name = json_text(setting, "name", "");

            if (only != NULL && strcmp(only, name) != 0) {
                continue;
            }
            if (json_object_get(settings, name) == NULL) {
                json_object_set_new(settings, name, json_array());
            }
            add_variant(json_object_get(settings, name), setting, json_at(all->f[i].json, "node_id"));
        }
    }
    return settings;
}

static bool values_differ(json_t *variants)
{
    for (size_t i = 1; i < json_array_size(variants); i++) {
        if (!json_equal(json_at(json_array_get(variants, i), "value"), json_at(json_array_get(variants, 0), "value"))) {
            return true;
        }
    }
    return false;
}

static void add_row(struct table *t, const char *name, json_t *variant, bool differs)
{
    const char *value = json_text(variant, "value", ""), *next = json_text(variant, "after_restart", NULL);
    const char *source = json_text(variant, "source", "");
    const char *overridden = strcmp(source, "cluster") != 0 ? json_text(variant, "cluster", NULL) : NULL;
    char *ids = must(json_dumps(json_at(variant, "nodes"), JSON_COMPACT | JSON_EMBED));

    value = value[0] != '\0' ? value : "-";
    table_cell(t, COLOUR_NONE, "%s", name);
    table_cell(t, COLOUR_NONE, "%s", ids);
    table_cell(t, COLOUR_NONE, "%s", source);
    if (next != NULL) {
        table_cell(t, COLOUR_WARN, "%s  (awaits a restart; now %s)", next[0] != '\0' ? next : "-", value);
    } else if (overridden != NULL) {
        table_cell(t, COLOUR_WARN, "%s  (%s the cluster's %s)", value,
                   json_flag(variant, "own") ? "overrides" : "ignores", overridden);
    } else {
        table_cell(t, differs ? COLOUR_WARN : COLOUR_NONE, "%s%s", value, differs ? "  (nodes differ)" : "");
    }
    free(ids);
}

static void show_table(json_t *settings)
{
    static const char *const headers[] = {"SETTING", "NODES", "SOURCE", "VALUE"};
    json_t *variants, *variant;
    const char *name;
    struct table t;
    size_t i;

    table_init(&t, 4, headers);
    json_object_foreach(settings, name, variants)
    {
        json_array_foreach(variants, i, variant)
        {
            add_row(&t, name, variant, values_differ(variants) && !json_flag(variant, "local"));
        }
    }
    table_print(&t, stdout);
    table_close(&t);
}

static int show(const struct nodes *all, const char *only, bool as_json)
{
    json_t *settings = gather(all, only);
    unsigned n_listed = 0, n_reached = 0;
    int rc;

    if (json_object_size(settings) > 0 && as_json) {
        print_json(json_incref(settings));
    } else if (json_object_size(settings) > 0) {
        show_table(settings);
    }
    fflush(stdout);
    for (const struct fetch *f = all->f; f < all->f + all->t.n; f++) {
        n_listed += f->code == 200;
        n_reached += f->code != 0;
        if (f->code != 200) {
            complain("%s is not listed: %s", f->base, why_not(f));
        } else if (json_text(f->json, "reload_error", NULL) != NULL) {
            complain("node %lld could not reload its settings: %s", json_number(f->json, "node_id", 0),
                     json_text(f->json, "reload_error", ""));
        }
    }
    rc = n_listed == all->t.n ? CLI_OK : CLI_REFUSED;
    if (only != NULL && n_listed > 0 && json_object_size(settings) == 0) {
        complain("there is no setting %s: '%s config' lists them", only, cli_program);
        rc = CLI_USAGE;
    }
    json_decref(settings);
    return n_reached > 0 ? rc : CLI_UNREACHABLE;
}

/* ---- Changing ------------------------------------------------------------------------------ */

/* A node gives the result of its trial once, so only those that are still trying are asked again. */
static void await_trials(struct nodes *all, const char *path)
{
    uint64_t until = now_ms() + TRIAL_MS;
    bool has_versions = false;

    for (unsigned i = 0; i < all->t.n; i++) {
        while (json_flag(all->f[i].json, "trying") && now_ms() < until) {
            sleep_ms(POLL_MS);
            fetch_close(&all->f[i]);
            fetch_init(&all->f[i], all->t.http[i], path);
            all->f[i].post = true;
            fetch_all(&all->f[i], 1);
        }
        has_versions |= json_flag(all->f[i].json, "versioned");
    }
    if (has_versions) {
        complain("the bucket has versioning, so it keeps what the archive deletes or replaces. Unless it has one, "
                 "give it a lifecycle rule with NoncurrentVersionExpiration and ExpiredObjectDeleteMarker");
    }
}

/* Waits for a node that has a leader, since only its answer tells what the change would delete. */
static int check_everywhere(struct nodes *all, const struct args *a, const char *path, unsigned timeout_s)
{
    for (uint64_t deadline = now_ms() + 1000ull * timeout_s; now_ms() <= deadline; sleep_ms(POLL_MS)) {
        const char *loss = NULL;
        bool is_checked = false;

        ask_again(all, path, true);
        await_trials(all, path);
        for (const struct fetch *f = all->f; f < all->f + all->t.n; f++) {
            if (f->code != 0 && f->code != 200 && f->code != 409) {
                complain("nothing was changed: %s: %s", f->base, why_not(f));
                return f->code == 400 ? CLI_USAGE : CLI_REFUSED;
            }
            is_checked |= f->code == 200;
            loss = json_text(f->json, "deletes", loss);
        }
        if (loss != NULL) {
            say(stderr, "%s\n", loss);
        }
        if (is_checked) {
            return loss == NULL || confirm(a, "Delete them?") ? CLI_OK : CLI_REFUSED;
        }
    }
    complain("nothing was changed: no node has a leader" NO_WRITES);
    return CLI_REFUSED;
}

struct storing
{
    bool is_sent;
    long long index; /* the log index that includes the change */
};

/* -1: ask again. */
static int tell_leader(const char *http, const char *order, struct storing *s)
{
    struct fetch f;
    int rc = -1;

    fetch_init(&f, http, order);
    f.post = true;
    fetch_all(&f, 1);
    s->is_sent |= f.code == 202 || leader_is_in_doubt(&f);
    s->index = json_number(f.json, "index", 0);
    if (f.code != 0 && f.code != 202 && strcmp(json_text(f.json, "error.code", ""), "not_leader") != 0) {
        rc = leader_judge(&f);
    }
    fetch_close(&f);
    return rc;
}

static int store(const struct args *a, const char *order, unsigned timeout_s, struct storing *s)
{
    uint64_t deadline = now_ms() + 1000ull * timeout_s;

    for (;;) {
        bool is_late = now_ms() > deadline;
        json_t *sync = NULL;
        char *http = NULL;
        int found, rc = -1;

        cli_quiet = !is_late;
        found = leader_find(a, &http, &sync);
        cli_quiet = false;
        if (found == CLI_OK) {
            rc = tell_leader(http, order, s);
        }
        json_decref(sync);
        free(http);
        if (rc != -1) {
            return rc;
        }
        if (is_late) {
            complain("%s" NO_WRITES, s->is_sent ? "the outcome is unknown: repeat this command" : "nothing was changed");
            return s->is_sent || found == CLI_OK ? CLI_TIMEOUT : found;
        }
        sleep_ms(POLL_MS);
    }
}

static bool has_saved(json_t *config, long long index)
{
    return json_number(config, "saved_index", index) >= index;
}

static bool has_tried_archive(json_t *status, long long unused)
{
    (void)unused;
    return !json_is_false(json_at(status, "archive.checked"));
}

/* A node that does not answer is not waited for. */
static void await_all(struct nodes *all, const char *path, bool (*is_done)(json_t *answer, long long index), long long index)
{
    uint64_t until = now_ms() + SPREAD_MS;
    bool are_done = false;

    while (!are_done && now_ms() < until) {
        sleep_ms(POLL_MS);
        ask_again(all, path, false);
        are_done = true;
        for (unsigned i = 0; i < all->t.n; i++) {
            are_done &= is_done(all->f[i].json, index);
        }
    }
}

static void warn_of_archive(struct nodes *all)
{
    json_t *problem;
    size_t k;

    await_all(all, "/status", has_tried_archive, 0);
    for (const struct fetch *f = all->f; f < all->f + all->t.n; f++) {
        long long id = json_number(f->json, "node_id", 0);

        if (!has_tried_archive(f->json, 0)) {
            complain("node %lld has not confirmed the archive yet: see '%s status'", id, cli_program);
        } else if (json_flag(f->json, "archive.sender") && json_text(f->json, "archive.error", NULL) != NULL) {
            complain("warning: the leader cannot write the archive: %s", json_text(f->json, "archive.error", ""));
        }
        json_array_foreach(json_at(f->json, "problems"), k, problem)
        {
            if (strncmp(json_text(problem, "cause", ""), "archive_", 8) == 0) {
                complain("warning: node %lld %s", id, json_text(problem, "why", ""));
            }
        }
    }
}

static int change(struct nodes *all, const struct args *a, const char *key, unsigned timeout_s)
{
    char *name = url_encode(key), *value = url_encode(a->words[1] != NULL ? a->words[1] : "");
    char *order = format(PATH "?name=%s&%s%s", name, a->words[1] != NULL ? "value=" : "unset", value);
    char *check = format("%s&check", order);
    struct storing s = {0};
    int rc = check_everywhere(all, a, check, timeout_s);

    if (rc == CLI_OK) {
        rc = store(a, order, timeout_s, &s);
    }
    if (rc == CLI_OK) {
        await_all(all, PATH, has_saved, s.index);
        if (show(all, key, a->json) != CLI_OK) {
            complain("the change is stored, and the other members get it when they are back");
        }
    }
    if (rc == CLI_OK && strcmp(key, "archive") == 0) {
        warn_of_archive(all);
    }
    free(name);
    free(value);
    free(order);
    free(check);
    return rc;
}

/* ---- The command --------------------------------------------------------------------------- */

static int run(const struct args *a, bool changes)
{
    char *key = a->words[0] != NULL ? format("%s", a->words[0]) : NULL;
    unsigned timeout_s = TIMEOUT_S;
    struct nodes all = {0};
    int rc = args_timeout(a, "config", &timeout_s);

    for (char *dash = key; dash != NULL && (dash = strchr(dash, '-')) != NULL;) {
        *dash = '_';
    }
    if (!changes) {
        login_only_monitors();
    }
    if (rc == CLI_OK) {
        rc = targets_find(&all.t, a);
    }
    if (rc == CLI_OK) {
        ask_again(&all, "/status", false);
        all.t.is_exact &= !changes;
        roster_complete(&all.t, all.f, FETCH_CONNECT_MS);
        if (targets_refuse(&all.t, all.f)) {
            rc = targets_complain(&all.t, all.f) > 0 ? CLI_REFUSED : CLI_UNREACHABLE;
        } else if (changes && key != NULL) {
            rc = change(&all, a, key, timeout_s);
        } else {
            ask_again(&all, PATH, false);
            rc = show(&all, key, a->json);
        }
        targets_forget(&all.t, all.f);
    }
    targets_close(&all.t);
    free(key);
    return rc;
}

int cmd_config(int argc, char **argv)
{
    const char *verb = argc > 1 ? argv[1] : "";
    uint64_t words = strcmp(verb, "set") == 0 ? ARG_TWO_WORDS : ARG_ONE_WORD;
    bool changes = words == ARG_TWO_WORDS || strcmp(verb, "unset") == 0;
    int skip = changes || strcmp(verb, "list") == 0;
    struct args a;
    int rc;

    for (int i = 1; i < argc; i++) { /* before it is quoted in a complaint, or sent to a node */
        if (age_has_private_key(argv[i])) {
            complain(AGE_IS_PRIVATE);
            return CLI_USAGE;
        }
    }
    rc = args_parse(&a, argc - skip, argv + skip, ARG_WHERE | ARG_TIMEOUT | ARG_OUTPUT |
                    (changes ? words | ARG_YES : ARG_MAY_WORD), "config", usage);
    return rc != -1 ? rc : run(&a, changes);
}
