/* Warnings of `flotilla status`; see warnings.h. */
#include "cli/status/warnings.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "cli/base/cli.h"
#include "cli/base/login.h"
#include "lib/format/entry.h"

#define DAY_S 86400
#define WARN_DAYS 42 /* as the nodes do */
#define RENEW "make and install a new one with '%s cert'\n"

/* "1, 3": open nodes, or only those of them that have no certificate; malloc'd, "" if there are
 * none. */
static char *open_nodes(const struct fetch *f, unsigned n, bool bare)
{
    char *list = must(strdup(""));

    for (unsigned i = 0; i < n; i++) {
        if (json_flag(f[i].json, "encryption.open_to_network") &&
            !(bare && json_flag(f[i].json, "encryption.certificate"))) {
            char *longer = format("%s%s%lld", list, list[0] != '\0' ? ", " : "",
                                  json_number(f[i].json, "node_id", 0));

            free(list);
            list = longer;
        }
    }
    return list;
}

static void show_open(const struct fetch *f, unsigned n)
{
    char *open = open_nodes(f, n, false), *bare = open_nodes(f, n, true);

    if (open[0] != '\0') {
        printf("\nOpen to the network: whoever reaches node %s can read and change everything.\n",
               open);
    }
    if (bare[0] != '\0') {
        printf("To fix that, give certificates to node %s, with two commands each:\n  %s cert node "
               "NUMBER=HOST            here: makes nodeNUMBER.pem\n  %s cert install FILE --dir "
               "DIR      on its machine\n",
               bare, cli_program, cli_program);
    } else if (open[0] != '\0') {
        printf("All nodes have certificates; require them with:\n  %s cert require\n", cli_program);
    }
    free(open);
    free(bare);
}

/* From the beginning of "2029-02-28T04:00:07.000Z"; INT64_MAX: there is none. */
static int64_t seconds_until(const char *text)
{
    struct tm tm = {0};

    return strptime(text, "%Y-%m-%dT%H:%M:%S", &tm) != NULL ? timegm(&tm) - time(NULL) : INT64_MAX;
}

static void show_expiring(const struct fetch *f, unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        int64_t seconds = seconds_until(json_text(f[i].json, "encryption.expires_at", ""));
        int64_t days = seconds / DAY_S;
        long long node = json_number(f[i].json, "node_id", 0);

        if (days < WARN_DAYS && json_equal(json_at(f[i].json, "encryption.expires_at"),
                                           json_at(f[i].json, "encryption.authority_expires_at"))) {
            if (seconds >= 0) { /* else it is named as a sickness */
                printf("\nThe cluster's authority expires in %lld days: replace it with '%s cert rotate'\n",
                       (long long)days, cli_program);
            }
            return;
        }
        if (seconds < 0) {
            printf("\nThe certificate of node %lld has expired: " RENEW, node, cli_program);
        } else if (days < WARN_DAYS) {
            printf("\nThe certificate of node %lld expires in %lld days: " RENEW, node,
                   (long long)days, cli_program);
        }
    }
}

static void show_rotating(const struct fetch *f, unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        if (json_flag(f[i].json, "encryption.rotating")) {
            printf("\nA rotation is unfinished, so the old authority is still valid: repeat '%s cert rotate'.\n", cli_program);
            return;
        }
    }
}

static bool any_database_is(const struct fetch *f, unsigned n, const char *state)
{
    for (unsigned i = 0; i < n; i++) {
        json_t *list = json_at(f[i].json, "databases");

        for (size_t k = 0; k < json_array_size(list); k++) {
            if (strcmp(json_text(json_array_get(list, k), "state", ""), state) == 0) {
                return true;
            }
        }
    }
    return false;
}

/* One hint for all of them: the table names each. */
static void show_lost(const struct fetch *f, unsigned n)
{
    if (any_database_is(f, n, "lost")) {
        printf("\nNo node has the files of a lost database. '%s restore' brings it back "
               "from the history\nor a backup, and '%s drop' removes it.\n",
               cli_program, cli_program);
    }
    if (any_database_is(f, n, "damaged")) {
        printf("\nNo running node has an intact copy of a damaged database. Start any node that is "
               "down.\nIf that does not repair it, '%s restore' replaces it from the history or a "
               "backup.\n", cli_program);
    }
}

static void show_contended(const struct fetch *f, unsigned n)
{
    bool any = false;

    for (unsigned i = 0; i < n; i++) {
        if (json_flag(f[i].json, "pipeline.advised")) {
            printf("%s%lld", any ? ", " : "\nAdvice: transactions on node ",
                   json_number(f[i].json, "node_id", 0));
            any = true;
        }
    }
    if (any) {
        printf(" mostly wait for each other's commits.\nThe setting 'pipeline' lets them overlap; "
               "\"Pipelining\" in frameworks.md says when that is safe.\n");
    }
}

static void show_preferred(json_t *status)
{
    long long id = json_number(status, "preferred_leader.id", 0);

    if (id != 0) {
        printf("\nThe setting prefer-leader names node %lld, which does not lead: %s.\n", id,
               json_text(status, "preferred_leader.why_not", ""));
    }
}

void warnings_show(const struct fetch *f, unsigned n)
{
    show_lost(f, n);
    show_open(f, n);
    show_expiring(f, n);
    show_rotating(f, n);
    show_contended(f, n);
    for (unsigned i = 0; i < n; i++) {
        show_preferred(f[i].json);
    }
}

void warn_of_kept_keys(unsigned node, const char *leader)
{
    struct fetch f;

    fetch_init(&f, leader, "/status");
    fetch_all(&f, 1);
    if (json_number(f.json, "format", 0) >= ENTRY_FORMAT_REGISTRY || login_is_shut_out(f.json)) {
        complain("the cluster accepts nothing more from the old directory of node %u. If that held the authority, it can "
                 "pose as a node to clients until you run 'flotilla cert rotate' on a member", node);
    } else {
        complain("warning: the old directory of node %u may still read, write and invite, because a member runs 0.5.0 or "
                 "the leader did not answer: shut it out with 'flotilla cert rotate' on a member", node);
    }
    fetch_close(&f);
}
