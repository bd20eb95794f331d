/* flotilla create: make an empty database, by PUT /_db/NAME.
 *
 * This machine's node is asked if there is one: its group needs no token there, and the file is here
 * when the command ends. Otherwise, or if that node is away, the leader is asked. */
#include <stdlib.h>
#include <string.h>

#include "cli/base/databases.h"
#include "cli/base/leader.h"
#include "cli/base/login.h"
#include "cli/base/own_node.h"

#define TIMEOUT_S 30 /* the daemon's own limits are shorter */

static const char usage[] =
    "usage: flotilla create NAME [--dir D | --nodes HOST:PORT,…] [--timeout S]\n"
    "                       [-o table|json]\n"
    "\n"
    "Create an empty database and its folders on all nodes. Users in the group of\n"
    "a node's directory cannot create files there, but may run this command.\n"
    "\n"
    "  NAME             app is the file app.db in a node's directory. Anything with\n"
    "                   a dot or a slash is the file's path below that directory:\n"
    "                   db.sqlite3, 'tenants/ACME GmbH/main.db'\n"
    "  --timeout S      seconds to wait for the nodes (default 30)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if it was created or already exists, 1 if refused, 3 if no node\n"
    "answers, 4 if the outcome is unknown: it is safe to retry.\n";

static void show(const struct fetch *f)
{
    json_t *unconfirmed = json_at(f->json, "unconfirmed_nodes"), *id;
    size_t i;

    printf("%s %s: the file %s in %s\n", json_text(f->json, "database", "?"),
           f->code == 201 ? "was created" : "already exists", json_text(f->json, "file", "?"),
           json_array_size(unconfirmed) == 0 ? "each node's directory" : "the directory of each node that is well");
    json_array_foreach (unconfirmed, i, id) {
        complain("warning: node %lld may not have the file yet; see 'flotilla status'", json_integer_value(id));
    }
}

/* -1: that node is away, and or_else says that there is another to ask. Sets *in_doubt if that node
 * may have made the database. */
static int create(const char *http, const struct args *a, unsigned timeout_s, bool or_else, bool *in_doubt)
{
    char *route = database_route(a->words[0], "");
    struct fetch f;
    int rc;

    fetch_init(&f, http, route);
    f.method = "PUT";
    fetch_all_unless(&f, 1, 1000L * timeout_s, -1);
    *in_doubt = *in_doubt || leader_is_in_doubt(&f);
    rc = or_else && (f.code == 0 || f.code == 503) ? -1 : leader_judge(&f);
    if (f.code == 405 && strchr(a->words[0], '/') != NULL) {
        complain("the end of that name looks like an HTTP route: write ./%s", a->words[0]);
    } else if (rc == CLI_OK && a->json) {
        json_dumpf(f.json, stdout, JSON_DUMP_FLAGS);
        putchar('\n');
    } else if (rc == CLI_OK) {
        show(&f);
    }
    fetch_close(&f);
    free(route);
    return rc;
}

/* -1: the leader has to do it. */
static int create_here(const struct args *a, unsigned timeout_s, bool *in_doubt)
{
    struct targets t = {0};
    int rc = a->leader == NULL ? targets_find(&t, a) : CLI_OK;
    unsigned id = rc == CLI_OK && t.home != NULL ? own_node_id(t.home) : 0;

    rc = rc == CLI_OK ? -1 : rc;
    for (unsigned i = 0; id != 0 && i < t.n; i++) {
        rc = t.id[i] == id ? create(t.http[i], a, timeout_s, true, in_doubt) : rc;
    }
    /* A limited token may not ask which node leads. */
    for (unsigned i = 0; rc == -1 && login_is_limited() && i < t.n; i++) {
        rc = create(t.http[i], a, timeout_s, i + 1 < t.n, in_doubt);
    }
    targets_close(&t);
    return rc;
}

int cmd_create(int argc, char **argv)
{
    unsigned timeout_s = TIMEOUT_S;
    char *http = NULL;
    json_t *sync = NULL;
    bool in_doubt = false;
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_ONE_WORD | ARG_DATABASE | ARG_WHERE | ARG_LEADER | ARG_TIMEOUT | ARG_OUTPUT,
                        "create", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    rc = databases_check_text("create", a.words[0]) ? args_timeout(&a, "create", &timeout_s) : CLI_USAGE;
    rc = rc != CLI_OK ? rc : create_here(&a, timeout_s, &in_doubt);
    if (rc == -1) {
        rc = leader_find(&a, &http, &sync);
        rc = rc != CLI_OK ? rc : create(http, &a, timeout_s, false, &in_doubt);
    }
    if (rc != CLI_OK && in_doubt) {
        complain("%s may have been created: it is safe to run this again", a.words[0]);
        rc = CLI_TIMEOUT;
    }
    json_decref(sync);
    free(http);
    return rc;
}
