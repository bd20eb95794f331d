/* flotilla create: make an empty database, by PUT /_db/NAME to the leader. */
#include <stdlib.h>
#include <string.h>

#include "cli/databases.h"
#include "cli/leader.h"

#define TIMEOUT_S 30 /* the daemon's own limits are shorter */

static const char usage[] =
    "usage: flotilla create NAME [--dir D | --nodes HOST:PORT,…] [--timeout S]\n"
    "                       [-o table|json]\n"
    "\n"
    "Make an empty database on all nodes, and the folders that it lies in.\n"
    "\n"
    "  NAME             app is the file app.db in a node's directory. Anything with\n"
    "                   a dot or a slash is the file's path below that directory:\n"
    "                   db.sqlite3, 'tenants/ACME GmbH/main.db'\n"
    "  --timeout S      wait so many seconds for the nodes (default 30)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if it was made or is there already, 1 if refused, 3 if no node\n"
    "answers, 4 if the end was not seen: to ask again is safe.\n";

static int create(const char *http, const struct args *a, unsigned timeout_s)
{
    char *route = database_route(a->words[0], "");
    struct fetch f;
    int rc;

    fetch_init(&f, http, route);
    f.method = "PUT";
    fetch_all_unless(&f, 1, 1000L * timeout_s, -1);
    rc = leader_judge(&f);
    if (rc == CLI_OK && a->json) {
        json_dumpf(f.json, stdout, JSON_DUMP_FLAGS);
        putchar('\n');
    } else if (rc == CLI_OK) {
        printf("%s %s: the file %s in each node's directory\n", json_text(f.json, "database", "?"),
               f.code == 201 ? "was created" : "is there already", json_text(f.json, "file", "?"));
    }
    fetch_close(&f);
    free(route);
    return rc;
}

int cmd_create(int argc, char **argv)
{
    unsigned timeout_s = TIMEOUT_S;
    char *http = NULL;
    json_t *sync = NULL;
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_ONE_WORD | ARG_DATABASE | ARG_WHERE | ARG_LEADER | ARG_TIMEOUT | ARG_OUTPUT,
                        "create", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    rc = databases_check_text("create", a.words[0]) ? args_timeout(&a, "create", &timeout_s) : CLI_USAGE;
    rc = rc != CLI_OK ? rc : leader_find(&a, &http, &sync);
    rc = rc != CLI_OK ? rc : create(http, &a, timeout_s);
    json_decref(sync);
    free(http);
    return rc;
}
