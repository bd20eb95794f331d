/* flotilla backup: copy a database into an ordinary SQLite file, or all of them into a folder.
 *
 * All nodes are asked for /status. Of those whose replica is good, the follower that is furthest is
 * taken, else the leader, else one that is cut off. The rest is backup_copy.h. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/backup/backup_copy.h"
#include "cli/base/databases.h"
#include "cli/base/layout.h"
#include "cli/base/own_sqlite.h"
#include "cli/base/status_databases.h"
#include "cli/base/targets.h"
#include "lib/directory/db_place.h"
#include "lib/base/dirfile.h"

#define STALL_S 30
#define PASSES_MAX 5

static const char usage[] =
    "usage: flotilla backup DB FILE|- [--dir D | --nodes HOST:PORT,…] [--node N]\n"
    "                       [--local] [--force] [--no-check] [--timeout S]\n"
    "                       [-o table|json]\n"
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
    "  --local          without a majority, copy what the node has\n"
    "  --force          overwrite FILE if it exists\n"
    "  --no-check       do not run PRAGMA quick_check on the copy\n"
    "  --timeout S      give up after S seconds without data (default 30)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if FILE is complete, 1 if refused or failed, 3 if no node\n"
    "answers, 4 if the transfer stalled, or if FILE was made but may lack the\n"
    "latest commits, or FOLDER some databases.\n";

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

/* 0: cannot; 1: it is not ready; 2: the leader; 3: a follower. name is NULL if no node lists the database. */
static int rank(json_t *status, const struct args *a, const char *name)
{
    if (status == NULL || (name != NULL ? !has_good(status, name) : json_at(status, "error") != NULL) ||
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
    if (layout_has_node(home) || access(path, F_OK) != 0) {
        db_path(path, home, key, "");
    }
    return format("%s", path);
}

/* The lists may be behind, so a node is asked even for a database that none of them has. */
static int choose_node(struct copy *c, const struct nodes *n, const struct args *a, const char *listed)
{
    unsigned long long furthest = 0;
    unsigned at = 0;
    int best = 0;

    for (unsigned i = 0; i < n->t.n; i++) {
        int r = rank(n->f[i].json, a, listed);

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
    c.may_be_gone = name == NULL;
    rc = backup_copy_check_free(&c, a->force);
    rc = rc != CLI_OK ? rc : choose_node(&c, n, a, name);
    rc = rc != CLI_OK ? rc : backup_copy(&c, a);
    if (c.is_gone) {
        rc = nobody(n, c.db, a);
    } else if (rc == CLI_OK && c.partial != NULL && a->json) {
        print_json(copy_json(&c));
    } else if (rc == CLI_OK && c.partial != NULL) {
        show_table(&c);
    }
    rc = rc == CLI_OK && c.may_be_old ? CLI_TIMEOUT : rc;
    backup_copy_close(&c);
    return rc;
}

/* ---- All ----------------------------------------------------------------- */

/* A rename is a new name and a drop, and may come at any time. So the databases are listed again after each pass.
 * The next pass copies the new ones. If a database has vanished, or its name was reused, it may have been renamed
 * over any other, so that pass also copies those that have changed. */
struct all
{
    json_t *copies, *failed; /* owned; what was copied, and the names of the others */
    json_t *tried;           /* owned; by name, its item of copies, or null if it has failed */
    json_t *listed;          /* owned; the last list, or NULL */
    json_t *written;         /* owned; for backup_copy_note */
    uint64_t bytes;
    bool has_vanished, is_unconfirmed; /* a database in this pass; a list */
    bool is_refused;                   /* without a majority: all further copies would be, each after a wait */
    int rc;
};

static void note_copy(struct all *all, const struct copy *c)
{
    json_t *earlier = json_object_get(all->tried, c->db), *copy = copy_json(c);

    all->bytes += c->n - (uint64_t)json_number(earlier, "size_bytes", 0);
    all->rc = all->rc == CLI_OK && c->may_be_old ? CLI_TIMEOUT : all->rc;
    backup_copy_note(all->written, c->path, c->db);
    if (earlier != NULL) {
        json_object_update_new(earlier, copy);
    } else {
        json_object_set(all->tried, c->db, copy);
        json_array_append_new(all->copies, copy);
    }
}

static int copy_member(const struct nodes *n, const struct args *a, unsigned stall_s, json_t *d,
                       struct all *all)
{
    char key[DB_NAME_MAX + 1], path[DB_PATH_BYTES];
    const char *name = json_text(d, "name", "");
    bool is_repeated = json_is_object(json_object_get(all->tried, name));
    struct args own = *a;
    struct copy c;
    int rc;

    if (!database_key(d, key)) {
        complain("%s is not a valid database name", name);
        return CLI_REFUSED;
    }
    db_path(path, a->words[0], key, "");
    if (!backup_copy_check_own(all->written, path, name)) {
        return CLI_REFUSED;
    }
    own.force = a->force || is_repeated;
    backup_copy_init(&c, path, stall_s);
    /* FILE.partial may be another database's copy, but no database's name ends in -new. */
    free(c.partial);
    c.partial = format("%s.partial-new", path);
    c.db = format("%s", name);
    c.may_be_gone = true;
    rc = backup_copy_check_free(&c, own.force);
    if (rc == CLI_OK && !db_make_folders(a->words[0], key)) {
        complain("%s: cannot make its folder: %s", path, strerror(errno));
        rc = CLI_REFUSED;
    }
    rc = rc != CLI_OK ? rc : choose_node(&c, n, a, name);
    rc = rc != CLI_OK ? rc : backup_copy(&c, &own);
    if (rc == CLI_OK) {
        note_copy(all, &c);
    } else if (c.is_gone && !is_repeated) {
        complain("%s was dropped or renamed during the backup, and has no copy under that name", name);
    }
    all->has_vanished |= c.is_gone;
    all->is_refused = all->is_unconfirmed && strstr(c.refusal, "level=local") != NULL;
    backup_copy_close(&c);
    return c.is_gone ? CLI_OK : rc;
}

/* The databases by name: those of the lists that a majority has confirmed, or else all that any node knows. */
static json_t *list_all(const struct nodes *n, struct all *all)
{
    json_t *list = must(json_object()), *d;
    bool has_confirmed = false;
    size_t k;

    for (unsigned i = 0; i < n->t.n; i++) {
        bool is_confirmed = n->f[i].code == 200 && databases_fetch(&n->f[i], true);

        if (is_confirmed && !has_confirmed) {
            has_confirmed = true;
            json_object_clear(list);
        }
        if (is_confirmed || (n->f[i].code != 0 && databases_fetch(&n->f[i], false) && !has_confirmed)) {
            json_array_foreach(json_at(n->f[i].json, "databases"), k, d) {
                json_object_set(list, json_text(d, "name", ""), d);
            }
        }
    }
    all->is_unconfirmed = !has_confirmed;
    return list;
}

static void copy_pass(const struct nodes *n, const struct args *a, unsigned stall_s, struct all *all)
{
    json_t *list = list_all(n, all), *d;
    bool repeats = all->has_vanished;
    const char *name;

    json_object_foreach(list, name, d) {
        long long created = json_number(d, "created", 0);

        repeats |= json_number(json_object_get(all->listed, name), "created", created) != created;
    }
    all->has_vanished = false;
    json_object_foreach(list, name, d) {
        json_t *tried = json_object_get(all->tried, name);
        bool has_changed = json_is_object(tried) && !json_equal(json_at(tried, "checksum"), json_at(d, "checksum"));
        int rc = all->is_refused                             ? CLI_REFUSED
                 : tried == NULL || (repeats && has_changed) ? copy_member(n, a, stall_s, d, all)
                                                             : CLI_OK;

        if (rc != CLI_OK) {
            json_object_set_new(all->tried, name, json_null());
            json_array_append_new(all->failed, json_string(name));
            all->rc = rc;
        }
    }
    json_decref(all->listed);
    all->listed = list;
}

/* Returns the exit code. */
static int show_all(const struct all *all, const struct args *a)
{
    char *size = format_bytes(all->bytes);
    size_t n = json_array_size(all->copies), n_failed = json_array_size(all->failed);

    if (a->json) {
        print_json(must(json_pack("{s:O, s:O}", "databases", all->copies, "failed", all->failed)));
    } else {
        say(stdout, "%zu database%s, %s, in %s\n", n, n == 1 ? "" : "s", size, a->words[0]);
    }
    free(size);
    if (n_failed > 0) {
        complain("the backup is not complete: %zu of %zu failed", n_failed, n + n_failed);
    } else if (all->is_unconfirmed) {
        complain("%s: no majority has confirmed which databases there are; see '%s status'. If none can come back, copy "
                 "a node's files with sqlite3's .backup", n > 0 ? "the backup may lack databases" : "nothing was copied",
                 cli_program);
        return n > 0 ? CLI_TIMEOUT : CLI_REFUSED;
    } else if (all->has_vanished) {
        complain("the backup is not complete: databases keep vanishing before they are copied; run it again");
        return CLI_REFUSED;
    }
    return all->rc;
}

static int copy_all(const struct nodes *n, const struct args *a, unsigned stall_s)
{
    int rc = backup_copy_check_place(a->words[0]) ? check_answers(n) : CLI_REFUSED;
    struct all all;

    if (rc != CLI_OK) {
        return rc;
    }
    if (mkdir(a->words[0], 0700) != 0 && errno != EEXIST) {
        complain("%s: %s", a->words[0], strerror(errno));
        return CLI_REFUSED;
    }
    all = (struct all){.copies = must(json_array()), .failed = must(json_array()), .tried = must(json_object()),
                       .written = must(json_object())};
    for (int pass = 0; pass < (all.has_vanished ? PASSES_MAX : 2) && !all.is_unconfirmed; pass++) {
        copy_pass(n, a, stall_s, &all);
    }
    rc = show_all(&all, a);
    json_decref(all.copies);
    json_decref(all.failed);
    json_decref(all.tried);
    json_decref(all.listed);
    json_decref(all.written);
    return rc;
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
                            ARG_DATABASE | ARG_TWO_WORDS | ARG_ALL | ARG_LOCAL,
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
