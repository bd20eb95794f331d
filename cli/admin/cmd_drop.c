/* flotilla drop: remove a database from the whole cluster, or all that match a pattern.
 *
 *   1. find the leader, and what it says of them
 *   2. ask on a terminal
 *   3. DELETE /_db/NAME; the answer comes when all nodes that are there have done it
 *
 * Only those that were counted are removed, and none that is made while the user thinks.
 *
 * A drop must be safe to repeat. So a text that names a dropped database of the history is not taken
 * for another one, as a second name or as a pattern. The leader refuses that too, also without a history. */
#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/databases.h"
#include "cli/base/leader.h"
#include "cli/base/status_databases.h"

#define TIMEOUT_S 30 /* the daemon's own limits are shorter */
#define NAMES_TOLD 10
#define AT_ONCE 16

static const char usage[] =
    "usage: flotilla drop NAME|PATTERN [--yes] [--dir D | --nodes HOST:PORT,…]\n"
    "                [--match] [--timeout S] [-o table|json]\n"
    "\n"
    "Remove a database with all its data from all nodes. A node that is down\n"
    "removes it when it is back. Waits up to 5 seconds for a client that is\n"
    "writing to it. The name can be used again at once.\n"
    "\n"
    "  NAME             ./FILE always means exactly that file\n"
    "  PATTERN          all whose names match, as in a shell, but * matches slashes,\n"
    "                   too: 'tenants/ACME*'\n"
    "  --match          take it as a PATTERN, even if a database has or had that name\n"
    "  --yes            do not ask. Required without a terminal, with one exception\n"
    "                   for older scripts: a NAME whose file is NAME.db, not in a\n"
    "                   folder, is removed with a warning\n"
    "  --timeout S      seconds to wait for the nodes (default 30)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 when removed, 1 if refused, 3 if no node answers, 4 if the\n"
    "outcome is unknown: a retry removes whichever database has the name then.\n";

static void prepare(struct fetch *f, const char *http, json_t *d, const struct args *a)
{
    char *exact = database_exact(d);
    char *route = database_route(exact, "");

    fetch_init(f, http, route);
    f->method = "DELETE";
    if (!a->match) {
        fetch_add_header(f, "X-Flotilla-Typed", a->words[0]);
    }
    free(route);
    free(exact);
}

/* ---- One ----------------------------------------------------------------- */

/* "1.2 MiB, 25 transactions"; malloc'd. */
static char *describe(json_t *d)
{
    char *size = format_bytes((uint64_t)json_number(d, "size_bytes", 0));
    const char *txid = json_text(d, "txid", "0");
    char *text = format("%s, %s transaction%s", size, txid,
                        strcmp(txid, "1") == 0 ? "" : "s");

    free(size);
    return text;
}

/* Release 29291c4 promised scripts that nothing is asked without a terminal. That holds for the
 * names that it knew. */
static bool confirmed(json_t *d, const char *what)
{
    const char *name = json_text(d, "name", "");
    char exact[DB_NAME_MAX + 1];

    if (!isatty(STDIN_FILENO)) {
        if (database_key(d, exact) && db_name_is_plain(exact)) {
            complain("warning: no terminal, so %s is removed without confirmation; "
                     "scripts should give --yes", name);
            return true;
        }
        complain("%s (%s) would be removed from all nodes: add --yes to confirm", name, what);
        return false;
    }
    say(stderr, "This removes %s (%s) from all nodes.", name, what);
    return confirm_loss("its name", name, "nothing was removed");
}

static int drop_one(const char *http, json_t *d, const struct args *a, unsigned timeout_s)
{
    char *what = describe(d);
    struct fetch f;
    int rc = CLI_REFUSED;

    prepare(&f, http, d, a);
    if (a->yes || confirmed(d, what)) {
        fetch_all_unless(&f, 1, 1000L * timeout_s, -1);
        rc = leader_judge(&f);
    }
    if (rc == CLI_OK && a->json) {
        print_json(json_incref(f.json));
    } else if (rc == CLI_OK) {
        printf("%s (%s)\n", json_text(f.json, "message", "removed"), what);
    }
    fetch_close(&f);
    free(what);
    return rc;
}

/* ---- Many ---------------------------------------------------------------- */

/* The caller's. */
static json_t *matching(json_t *sync, const char *pattern)
{
    json_t *all = json_at(sync, "databases"), *found = must(json_array());

    for (size_t i = 0; i < json_array_size(all); i++) {
        json_t *d = json_array_get(all, i);

        if (fnmatch(pattern, db_label(json_text(d, "name", "")), 0) == 0) {
            json_array_append(found, d);
        }
    }
    return found;
}

static bool confirmed_all(json_t *list)
{
    size_t n = json_array_size(list);
    uint64_t bytes = 0;
    char count[24], *size;
    bool is_terminal = isatty(STDIN_FILENO);

    for (size_t i = 0; i < n; i++) {
        bytes += (uint64_t)json_number(json_array_get(list, i), "size_bytes", 0);
        if (i < NAMES_TOLD) {
            say(stderr, "  %s\n", json_text(json_array_get(list, i), "name", "?"));
        } else if (i == NAMES_TOLD) {
            say(stderr, "  and %zu more\n", n - NAMES_TOLD);
        }
    }
    size = format_bytes(bytes);
    snprintf(count, sizeof count, "%zu", n);
    if (is_terminal) {
        say(stderr, "This removes %zu database%s (%s) from all nodes.", n, n == 1 ? "" : "s", size);
    } else {
        complain("%zu database%s (%s) would be removed from all nodes: add --yes to confirm", n,
                 n == 1 ? "" : "s", size);
    }
    free(size);
    return is_terminal && confirm_loss("the number of databases", count, "nothing was removed");
}

static int refuse_pattern(const char *typed)
{
    complain("%s was dropped already; to use it as a pattern, add --match", typed);
    return CLI_REFUSED;
}

/* The first that is refused ends it. The names of those that were removed go to `dropped`. */
static int drop_each(const char *http, json_t *list, const struct args *a, unsigned timeout_s, json_t *dropped)
{
    int rc = CLI_OK;

    for (size_t at = 0; rc == CLI_OK && at < json_array_size(list); at += AT_ONCE) {
        struct fetch f[AT_ONCE];
        unsigned n = 0;

        for (; n < AT_ONCE && at + n < json_array_size(list); n++) {
            prepare(&f[n], http, json_array_get(list, at + n), a);
        }
        fetch_all_unless(f, n, 1000L * timeout_s, -1);
        for (unsigned i = 0; i < n; i++) {
            json_t *d = json_array_get(list, at + i);

            if (f[i].code == 200) {
                json_array_append(dropped, json_at(d, "name"));
            } else if (leader_is_in_doubt(&f[i])) {
                complain("%s may have been removed", json_text(d, "name", "?"));
                rc = leader_judge(&f[i]);
            } else if (strcmp(json_text(f[i].json, "error.code", ""), "dropped_already") == 0 && rc == CLI_OK) {
                rc = refuse_pattern(a->words[0]);
            } else if (f[i].code != 404 && rc == CLI_OK) {
                complain("%s was not removed", json_text(d, "name", "?"));
                rc = leader_judge(&f[i]);
            }
            fetch_close(&f[i]);
        }
    }
    return rc;
}

static int drop_matching(const struct fetch *leader, const struct args *a, unsigned timeout_s)
{
    json_t *list, *dropped, *result;
    int rc = CLI_REFUSED;

    if (!databases_complete(leader, 1)) {
        return CLI_UNREACHABLE;
    }
    list = matching(leader->json, a->words[0]);
    if (json_array_size(list) == 0) {
        complain("no database matches %s", a->words[0]);
    } else if (a->yes || confirmed_all(list)) {
        dropped = must(json_array());
        rc = drop_each(leader->base, list, a, timeout_s, dropped);
        result = must(json_pack("{s:s, s:o}", "status", rc == CLI_OK ? "dropped" : "incomplete",
                                "databases", dropped));
        if (a->json) {
            print_json(json_incref(result));
        } else {
            printf("removed: %zu of %zu\n", json_array_size(dropped), json_array_size(list));
        }
        json_decref(result);
    }
    json_decref(list);
    return rc;
}

/* ---- Which --------------------------------------------------------------- */

static bool is_in_history(const struct fetch *leader, const char *typed)
{
    char *route = database_route(typed, "/history?count=1");
    struct fetch f;
    bool is_there;

    fetch_init(&f, leader->base, route);
    fetch_all(&f, 1);
    is_there = f.code == 200;
    fetch_close(&f);
    free(route);
    return is_there;
}

/* Did the text mean another database than d, until that was dropped? True after a complaint. */
static bool meant_another(const struct fetch *leader, const char *typed, json_t *d)
{
    char keys[DB_MEANINGS][DB_NAME_MAX + 1], exact[DB_EXACT_MAX + 1], word[DB_ARGUMENT_BYTES];
    unsigned n = db_name_meanings(typed, keys);

    if (n < 2 || database_with_key(leader->json, keys[1]) != d ||
        !is_in_history(leader, db_exact(keys[0], exact))) {
        return false;
    }
    complain("%s was dropped already; for the other database of that name, use %s", exact,
             db_argument(keys[1], word));
    return true;
}

/* A name may have the signs of a pattern in it, and then means only itself. */
static int drop(const struct fetch *leader, const struct args *a, unsigned timeout_s)
{
    const char *typed = a->words[0], *name = a->match ? NULL : databases_find(leader, 1, typed);
    bool may_match = a->match || (strpbrk(typed, "*?[") != NULL && strncmp(typed, "./", 2) != 0);
    char *known;

    if (name != NULL) {
        json_t *d = json_database(leader->json, name);

        return meant_another(leader, typed, d) ? CLI_REFUSED : drop_one(leader->base, d, a, timeout_s);
    }
    if (may_match && !a->match && is_in_history(leader, typed)) {
        return refuse_pattern(typed);
    }
    if (may_match) {
        return drop_matching(leader, a, timeout_s);
    }
    known = status_databases_known(leader, 1);
    complain("there is no database %s; %s", typed, known);
    free(known);
    return CLI_REFUSED;
}

int cmd_drop(int argc, char **argv)
{
    unsigned timeout_s = TIMEOUT_S;
    struct fetch leader = {0};
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_ONE_WORD | ARG_DATABASE | ARG_YES | ARG_WHERE | ARG_LEADER | ARG_TIMEOUT |
                            ARG_OUTPUT | ARG_MATCH,
                        "drop", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    rc = args_timeout(&a, "drop", &timeout_s);
    rc = rc != CLI_OK ? rc : leader_find(&a, &leader.base, &leader.json);
    rc = rc != CLI_OK ? rc : drop(&leader, &a, timeout_s);
    json_decref(leader.json);
    free(leader.base);
    return rc;
}
