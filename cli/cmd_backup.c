/* flotilla backup: copy a database into an ordinary SQLite file, or all of them into a folder.
 *
 * All nodes are asked for /status. Of those whose replica is good, the follower that is furthest is
 * taken, else the leader, else one that is cut off. The rest is backup_copy.h. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/backup_copy.h"
#include "cli/databases.h"
#include "cli/own_sqlite.h"
#include "cli/status_databases.h"
#include "cli/targets.h"
#include "core/db_place.h"
#include "core/dirfile.h"

#define STALL_S 30

static const char usage[] =
    "usage: flotilla backup DB FILE|- [--dir D | --nodes HOST:PORT,…] [--node N]\n"
    "                       [--force] [--no-check] [--timeout S] [-o table|json]\n"
    "       flotilla backup --all FOLDER [the same options]\n"
    "\n"
    "Copy a database into an ordinary SQLite file, without blocking writers.\n"
    "\n"
    "  DB               its name\n"
    "  FILE             the file to make; -: write it to standard output. Then it is\n"
    "                   complete only if the exit code is 0, and is not checked\n"
    "  --all FOLDER     every database, under the path that its file has on a node.\n"
    "                   Each is a separate snapshot. If one fails, the rest continue\n"
    "  --node N         take it from this node; else from a healthy follower\n"
    "  --force          overwrite FILE if it exists\n"
    "  --no-check       do not run PRAGMA quick_check on the copy\n"
    "  --timeout S      give up after S seconds without data (default 30)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if FILE is complete, 1 if refused or failed, 3 if no node\n"
    "answers, 4 if the transfer stalled, or if FILE was made but may lack the\n"
    "latest commits.\n";

/* The nodes, and what they have said. */
struct nodes
{
    struct targets t;
    struct fetch f[MEMBERS_MAX];
};

/* ---- Which node ---------------------------------------------------------- */

/* A node looks at the files of one that is unchecked before it sends any. */
static bool has_good(json_t *status, const char *name)
{
    const char *state = json_text(json_database(status, name), "state", "");

    return strcmp(state, "good") == 0 || strcmp(state, "unchecked") == 0;
}

/* 0: cannot; 1: it is not ready; 2: the leader; 3: a follower. */
static int rank(json_t *status, const struct args *a, const char *name)
{
    if (status == NULL || !has_good(status, name) ||
        (a->node != 0 && json_number(status, "node_id", 0) != a->node)) {
        return 0;
    }
    if (!json_flag(status, "ready")) {
        return 1;
    }
    return json_flag(status, "is_leader") ? 2 : 3;
}

static unsigned long long txid_of(json_t *status, const char *name)
{
    return strtoull(json_text(json_database(status, name), "txid", "0"), NULL, 10);
}

static int check_answers(const struct nodes *n)
{
    return targets_complain(&n->t, n->f) == 0 ? CLI_UNREACHABLE
           : targets_refuse(&n->t, n->f)      ? CLI_REFUSED
                                              : CLI_OK;
}

static int nobody(const struct nodes *n, const char *db, const struct args *a)
{
    int rc = check_answers(n);

    if (rc != CLI_OK) {
        return rc;
    }
    if (databases_find(n->f, n->t.n, db) == NULL) {
        char *known = status_databases_known(n->f, n->t.n);

        complain("there is no database %s; %s", db, known);
        free(known);
    } else if (a->node != 0) {
        complain("node %u does not answer or has no good replica of %s; see '%s status'", a->node, db,
                 cli_program);
    } else {
        complain("no reachable node has a good replica of %s; see '%s status'", db, cli_program);
    }
    return CLI_REFUSED;
}

/* That of this node if the directory is a cluster's; else the directory is a node's own. */
static char *replica_here(const char *home, json_t *status, const char *db)
{
    char key[DB_NAME_MAX + 1], path[DB_PATH_BYTES], *dir;

    if (home == NULL || !database_key(json_database(status, db), key)) {
        return NULL;
    }
    dir = format("%s/node%lld", home, json_number(status, "node_id", 0));
    db_path(path, dir, key, "");
    free(dir);
    if (access(path, F_OK) != 0) {
        db_path(path, home, key, "");
    }
    return format("%s", path);
}

static int choose_node(struct copy *c, const struct nodes *n, const struct args *a)
{
    unsigned long long furthest = 0;
    unsigned at = 0;
    int best = 0;

    for (unsigned i = 0; i < n->t.n; i++) {
        int r = rank(n->f[i].json, a, c->db);

        if (r > best || (r > 0 && r == best && txid_of(n->f[i].json, c->db) > furthest)) {
            best = r;
            furthest = txid_of(n->f[i].json, c->db);
            at = i;
        }
    }
    c->http = format("%s", n->t.http[at]);
    c->replica = replica_here(n->t.home, n->f[at].json, c->db);
    return best > 0 ? CLI_OK : nobody(n, c->db, a);
}

/* ---- The result ---------------------------------------------------------- */

/* From the file's header; 0 of an empty one. */
static unsigned page_size(const struct copy *c)
{
    uint8_t h[2];

    if (c->n == 0 || pread(c->fd, h, sizeof h, 16) != sizeof h) {
        return 0;
    }
    return h[0] == 0 && h[1] == 1 ? 65536 : (unsigned)(h[0] << 8 | h[1]);
}

static void show_table(const struct copy *c)
{
    static const char *const headers[] = {"DATABASE", "FILE",  "NODE",
                                          "TXID",     "PAGES", "BYTES",
                                          "SECONDS"};
    unsigned size = page_size(c);
    unsigned long long pages = size > 0 ? c->n / size : 0;
    struct table t;

    table_init(&t, 7, headers);
    table_cell(&t, COLOUR_NONE, "%s", c->db);
    table_cell(&t, COLOUR_NONE, "%s", c->path);
    table_cell(&t, COLOUR_NONE, "%s", c->http);
    table_cell(&t, COLOUR_NONE, "%llu", c->txid);
    table_cell(&t, COLOUR_NONE, "%llu", pages);
    table_cell(&t, COLOUR_NONE, "%llu", (unsigned long long)c->n);
    table_cell(&t, COLOUR_NONE, "%.1f", progress_seconds(&c->progress));
    table_print(&t, stdout);
    table_close(&t);
}

static json_t *copy_json(const struct copy *c)
{
    unsigned size = page_size(c);
    char txid[24];

    snprintf(txid, sizeof txid, "%llu", c->txid);
    return must(json_pack("{s:s, s:s, s:s, s:s, s:s, s:I, s:I, s:I, s:f}", "database", c->db, "file",
                          c->path, "node", c->http, "txid", txid, "checksum", c->checksum,
                          "page_size", (json_int_t)size, "pages",
                          (json_int_t)(size > 0 ? c->n / size : 0), "size_bytes", (json_int_t)c->n,
                          "seconds", progress_seconds(&c->progress)));
}

/* ---- One ----------------------------------------------------------------- */

static int copy_one(const struct nodes *n, const struct args *a, unsigned stall_s)
{
    const char *name = databases_find(n->f, n->t.n, a->words[0]);
    struct copy c;
    int rc;

    backup_copy_init(&c, a->words[1], stall_s);
    c.db = format("%s", name != NULL ? name : a->words[0]);
    rc = backup_copy_check_free(&c, a->force);
    rc = rc != CLI_OK ? rc : choose_node(&c, n, a);
    rc = rc != CLI_OK ? rc : backup_copy(&c, a);
    if (rc == CLI_OK && c.partial != NULL && a->json) {
        print_json(copy_json(&c));
    } else if (rc == CLI_OK && c.partial != NULL) {
        show_table(&c);
    }
    rc = rc == CLI_OK && c.may_be_old ? CLI_TIMEOUT : rc;
    backup_copy_close(&c);
    return rc;
}

/* ---- All ----------------------------------------------------------------- */

struct all
{
    json_t *copies, *failed; /* owned; what was copied, and the names of the others */
    uint64_t bytes;
    int rc;
};

/* One that has been dropped since it was listed is no failure. */
static int copy_member(const struct nodes *n, const struct args *a, unsigned stall_s, json_t *d,
                       struct all *all)
{
    char key[DB_NAME_MAX + 1], path[DB_PATH_BYTES];
    struct copy c;
    int rc;

    if (!database_key(d, key)) {
        complain("%s is not a valid database name", json_text(d, "name", "?"));
        return CLI_REFUSED;
    }
    db_path(path, a->words[0], key, "");
    if (!db_make_folders(a->words[0], key)) {
        complain("%s: cannot make its folder: %s", path, strerror(errno));
        return CLI_REFUSED;
    }
    backup_copy_init(&c, path, stall_s);
    /* FILE.partial may be another database's copy, but no database's name ends in -new. */
    free(c.partial);
    c.partial = format("%s.partial-new", path);
    c.db = format("%s", json_text(d, "name", ""));
    c.may_be_gone = true;
    rc = backup_copy_check_free(&c, a->force);
    rc = rc != CLI_OK ? rc : choose_node(&c, n, a);
    rc = rc != CLI_OK ? rc : backup_copy(&c, a);
    if (rc == CLI_OK) {
        json_array_append_new(all->copies, a->json ? copy_json(&c) : json_null());
        all->bytes += c.n;
        all->rc = all->rc == CLI_OK && c.may_be_old ? CLI_TIMEOUT : all->rc;
    }
    rc = c.code == 404 ? CLI_OK : rc;
    backup_copy_close(&c);
    return rc;
}

static bool is_listed_before(const struct nodes *n, unsigned node, const char *name)
{
    while (node-- > 0) {
        if (json_database(n->f[node].json, name) != NULL) {
            return true;
        }
    }
    return false;
}

static void show_all(const struct all *all, const struct args *a)
{
    char *size = format_bytes(all->bytes);
    size_t n = json_array_size(all->copies), n_failed = json_array_size(all->failed);

    if (a->json) {
        print_json(must(json_pack("{s:O, s:O}", "databases", all->copies, "failed", all->failed)));
    } else {
        say(stdout, "%zu database%s, %s, in %s\n", n, n == 1 ? "" : "s", size, a->words[0]);
    }
    if (n_failed > 0) {
        complain("the backup is not complete: %zu of %zu failed", n_failed, n + n_failed);
    }
    free(size);
}

static int copy_all(const struct nodes *n, const struct args *a, unsigned stall_s)
{
    struct all all = {.rc = check_answers(n)};

    if (all.rc != CLI_OK || !databases_complete(n->f, n->t.n)) {
        return all.rc != CLI_OK ? all.rc : CLI_UNREACHABLE;
    }
    if (mkdir(a->words[0], 0700) != 0 && errno != EEXIST) {
        complain("%s: %s", a->words[0], strerror(errno));
        return CLI_REFUSED;
    }
    all.copies = must(json_array());
    all.failed = must(json_array());
    for (unsigned i = 0; i < n->t.n; i++) {
        json_t *list = json_at(n->f[i].json, "databases");

        for (size_t k = 0; k < json_array_size(list); k++) {
            json_t *d = json_incref(json_array_get(list, k)); /* nobody() may fetch it anew */
            int rc = is_listed_before(n, i, json_text(d, "name", "")) ? CLI_OK
                                                                      : copy_member(n, a, stall_s, d, &all);

            if (rc != CLI_OK) {
                json_array_append(all.failed, json_at(d, "name"));
                all.rc = rc;
            }
            json_decref(d);
        }
    }
    show_all(&all, a);
    json_decref(all.copies);
    json_decref(all.failed);
    return all.rc;
}

/* ---- The command --------------------------------------------------------- */

static int check_words(const struct args *a)
{
    if (a->all && (a->database != NULL || strcmp(a->words[0], "-") == 0 ||
                   strlen(a->words[0]) >= DIRFILE_PATH_BYTES)) {
        complain("backup: --all takes a folder, and no database; for one stream, see GET /_backup");
        return CLI_USAGE;
    }
    if (!a->all && !databases_check_text("backup", a->words[0])) {
        return CLI_USAGE;
    }
    if (!a->all && strcmp(a->words[1], "-") == 0 && isatty(STDOUT_FILENO)) {
        complain("backup: will not write a database to a terminal: name a file, or "
                 "redirect with | or >");
        return CLI_USAGE;
    }
    return CLI_OK;
}

int cmd_backup(int argc, char **argv)
{
    unsigned stall_s = STALL_S;
    struct nodes n = {0};
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_WHERE | ARG_NODE | ARG_FORCE | ARG_NO_CHECK | ARG_TIMEOUT | ARG_OUTPUT |
                            ARG_DATABASE | ARG_TWO_WORDS | ARG_ALL,
                        "backup", usage);

    if (rc != -1) {
        return rc;
    }
    if (!a.no_check && !own_sqlite_choose(&a)) {
        return CLI_USAGE;
    }
    args_place_database(&a, 0);
    rc = check_words(&a);
    rc = rc != CLI_OK ? rc : args_timeout(&a, "backup", &stall_s);
    rc = rc != CLI_OK ? rc : targets_find(&n.t, &a);
    if (rc == CLI_OK) {
        targets_ask(&n.t, "/status", n.f);
        databases_instead_of_status(n.f, n.t.n);
        rc = (a.all ? copy_all : copy_one)(&n, &a, stall_s);
        targets_forget(&n.t, n.f);
    }
    targets_close(&n.t);
    return rc;
}
