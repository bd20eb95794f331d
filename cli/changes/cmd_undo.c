/* flotilla undo: take back one transaction's rows, and keep all later writes. undo.h says how.
 *
 * The connection is opened first and kept to the end. If the database is dropped meanwhile, it cannot
 * write, so the rows never reach another database of the same name. */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/changes/show.h"
#include "cli/changes/undo.h"
#include "cli/databases.h"
#include "cli/files.h"
#include "cli/import.h"
#include "cli/process.h"

#define AGAIN_MS 100

static const char usage[] =
    "usage: flotilla undo DB TXID [--sql] [--yes] [--dir D | --nodes HOST:PORT,…]\n"
    "                     [--allow-orphans] [--node N] [--timeout S] [-o table|json]\n"
    "\n"
    "Put the rows that one transaction has changed back as they were. Later writes\n"
    "stay. It shows what it will do, asks, and writes one ordinary transaction, which\n"
    "can be undone too. It refuses if one of the rows has changed since, a constraint\n"
    "would break, or the schema of their tables differs. Run it on a node's machine.\n"
    "\n"
    "  TXID             the transaction; 'flotilla history DB --table NAME' finds it\n"
    "  --sql            change nothing, and print a script for the sqlite3 shell\n"
    "  --yes            do not ask; without a terminal it has to be given\n"
    "  --allow-orphans  do not check foreign keys, if the application does not either\n"
    "  --node N         write through this node; else through any that runs here\n"
    "  --timeout S      seconds to wait for nodes and other writers (default 30)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if it is committed, 1 if refused or failed (nothing changed), 3 if\n"
    "no node answers, 4 if it is not known whether it is committed.\n";

struct order
{
    struct args args;
    char *dir; /* of the node that the write goes through */
    char name[DB_NAME_MAX + 1];
    char *argument; /* the database and its cluster, for hints */
    uint64_t txid;
    unsigned timeout_s;
};

/* ---- Preparing ----------------------------------------------------------------------------- */

static void open_database(struct undo *u, const struct order *o)
{
    char path[DB_PATH_BYTES], error[256];

    db_path(path, o->dir, o->name, "");
    if (access(path, F_OK) != 0) {
        undo_refuse(u, "there is no database %s; '%s history' lists dropped ones", u->label, cli_program);
    } else if (access(path, o->args.sql ? R_OK : W_OK) != 0) {
        undo_refuse(u, "%s: %s; run this with sudo, or as a user who may write that file", path, strerror(errno));
    } else if (!file_check_for_writing(path) || !file_check_beside(path)) {
        u->rc = CLI_REFUSED;
    } else if (!load_extension(error, sizeof error)) {
        undo_refuse(u, "cannot load the extension, which is needed to write the database: %s", error);
    } else if (sqlite3_open_v2(path, &u->db, SQLITE_OPEN_READWRITE, NULL) != SQLITE_OK ||
               sqlite3_busy_timeout(u->db, (int)o->timeout_s * 1000) != SQLITE_OK ||
               sqlite3_db_config(u->db, SQLITE_DBCONFIG_ENABLE_TRIGGER, 0, NULL) != SQLITE_OK) {
        undo_refuse(u, "%s: %s", path, sqlite3_errmsg(u->db));
    }
    undo_exec(u, "PRAGMA flotilla_pipeline = off; PRAGMA flotilla_reserve = off; PRAGMA flotilla_read = linearizable");
    undo_exec(u, "SELECT count(*) FROM sqlite_schema"); /* brings the replica up to date */
    undo_exec(u, "PRAGMA flotilla_read = local; PRAGMA temp_store = FILE;" UNDO_SETUP);
    u->is_utf16 = strcmp(undo_first(undo_query(u, "PRAGMA encoding")), "UTF-8") != 0;
}

/* The nodes whose history is certainly of the database that is open. An address may lead to another
 * cluster, and a node that is behind may still have an earlier database of this name. */
static void find_sources(struct undo *u, const struct order *o, struct targets *sources)
{
    long long applied = strtoll(undo_first(undo_query(u, "SELECT last_applied FROM flotilla_status")),
                                NULL, 10);
    uint64_t deadline = now_ms() + 1000 * (uint64_t)o->timeout_s;
    struct targets named = {0};

    if (u->rc == CLI_OK) {
        u->rc = targets_find(&named, &o->args);
    }
    while (u->rc == CLI_OK && sources->n == 0) {
        struct fetch f[MEMBERS_MAX];

        targets_ask(&named, "/status", f);
        for (unsigned i = 0; i < named.n; i++) {
            if (import_is_member(f[i].json, o->dir) &&
                json_number(f[i].json, "last_applied", -1) >= applied) {
                sources->http[sources->n++] = format("%s", named.http[i]);
            }
        }
        if (targets_refuse(&named, f)) {
            u->rc = targets_complain(&named, f) == 0 ? CLI_UNREACHABLE : CLI_REFUSED;
        } else if (sources->n == 0 && now_ms() > deadline) {
            undo_refuse(u, "no node that answers is up to date; see '%s status'", cli_program);
        } else if (sources->n == 0) {
            sleep_ms(AGAIN_MS);
        }
        targets_forget(&named, f);
    }
    targets_close(&named);
}

static void prepare(struct undo *u, const struct order *o)
{
    const char *version = undo_first(undo_query(u, "PRAGMA main.schema_version"));
    char exact[DB_EXACT_MAX + 1];
    struct targets sources = {0};
    struct consumer c = {.nodes = &sources, .db = db_exact(o->name, exact), .timeout_s = o->timeout_s};
    uint64_t last = UINT64_MAX;

    find_sources(u, o, &sources);
    if (u->rc == CLI_OK) {
        u->rc = consumer_ask_newest(&c, &last);
    }
    if (u->txid > last) {
        undo_refuse(u, "%s has no transaction %s: its last one is %llu", u->label, o->args.words[1],
                    (unsigned long long)last);
    }
    if (u->rc == CLI_OK) {
        undo_download(u, &c);
    }
    targets_close(&sources);
    undo_plan(u);
    if (strcmp(version, undo_first(undo_query(u, "PRAGMA main.schema_version"))) != 0) {
        undo_refuse(u, "the schema has changed meanwhile: run this again");
    }
    undo_check(u, o->args.sql);
}

/* ---- Asking and telling -------------------------------------------------------------------- */

/* What the undo does, in the form of the stream's summary. */
static json_t *summarise(const struct undo *u)
{
    json_t *tables = must(json_array());

    for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t)) {
            json_array_append_new(tables, must(json_pack("{s:s, s:I, s:I, s:I}", "table", t->target,
                                                         "created", t->n_rows[BEFORE] - t->n_updated,
                                                         "updated", t->n_updated,
                                                         "deleted", t->n_rows[AFTER] - t->n_updated)));
        }
    }
    return tables;
}

/* False after a complaint. */
static bool confirm(struct undo *u, const struct args *a, const char *sample)
{
    json_t *tables = summarise(u);
    char line[16], *summary = format_summary(tables);

    say(stderr, "Undoing transaction %" PRIu64 " of %s (%s UTC) makes these changes:\n%s%sIn all: %s\n",
        u->txid, u->label, u->time, sample, u->n_changes > UNDO_ROWS_SHOWN ? "  …\n" : "", summary);
    free(summary);
    json_decref(tables);
    if (a->yes) {
        return true;
    }
    if (!isatty(STDIN_FILENO)) {
        complain("nothing was changed: add --yes to confirm");
        return false;
    }
    fputs("Undo it? [y/N] ", stderr);
    if (fgets(line, sizeof line, stdin) == NULL ||
        (strcasecmp(line, "y\n") != 0 && strcasecmp(line, "yes\n") != 0)) {
        complain("nothing was changed");
        return false;
    }
    return true;
}

static void show_result(const struct undo *u, const struct order *o)
{
    char txid[24];

    if (!query(u->db, "SELECT CAST(flotilla_last_commit() AS INTEGER)", txid, sizeof txid)) {
        complain("the undo is committed, but its number is not known: %s", sqlite3_errmsg(u->db));
    } else if (o->args.json) {
        print_json(must(json_pack("{s:s, s:o, s:s, s:o}", "database", u->label, "undone_txid",
                                  json_sprintf("%" PRIu64, u->txid), "txid", txid, "tables",
                                  summarise(u))));
    } else {
        say(stdout, "Undid transaction %" PRIu64 " of %s.\nTo undo that: %s undo %s %s\n", u->txid,
            u->label, cli_program, o->argument, txid);
    }
}

/* ---- The command --------------------------------------------------------------------------- */

static int conclude(struct undo *u, const struct order *o, const char *sample)
{
    if (u->rc == CLI_OK && o->args.sql) {
        undo_print_script(u);
    } else if (u->rc == CLI_OK) {
        if (!confirm(u, &o->args, sample)) {
            return CLI_REFUSED;
        }
        undo_run(u, o->timeout_s);
        if (u->rc == CLI_OK) {
            show_result(u, o);
        }
    }
    if (u->rc == CLI_REFUSED && u->time != NULL && u->earlier_txid > 0) {
        complain("to see what happened since: %s changes %s --from %" PRIu64, cli_program, o->argument, u->txid);
        complain("nothing was changed. To get the old rows by hand, ATTACH flotilla_at(%" PRIu64 ") in SQL, "
                 "or run: %s restore %s --at %" PRIu64 " --as NEW", u->earlier_txid, cli_program,
                 o->argument, u->earlier_txid);
    }
    return u->rc;
}

static int undo(const struct order *o)
{
    char *sample = NULL;
    size_t size;
    struct undo u = {.label = import_label(o->dir, o->name),
                     .txid = o->txid,
                     .earlier_txid = o->txid - 1,
                     .allows_orphans = o->args.allow_orphans,
                     .pool = must(json_array()),
                     .old_schema = must(json_array()),
                     .sample = must(open_memstream(&sample, &size))};
    int rc;

    open_database(&u, o);
    prepare(&u, o);
    must(fclose(u.sample) == 0 ? sample : NULL);
    rc = conclude(&u, o, sample);
    for (struct undo_table *t = u.tables, *next; t != NULL; t = next) {
        next = t->next;
        undo_table_close(t);
        free(t);
    }
    (void)sqlite3_close(u.db);
    json_decref(u.pool);
    json_decref(u.old_schema);
    free(u.steps);
    free(u.time);
    free(sample);
    return rc;
}

int cmd_undo(int argc, char **argv)
{
    struct order o = {.timeout_s = IMPORT_TIMEOUT_S};
    struct args *a = &o.args;
    int rc = args_parse(a, argc, argv,
                        ARG_TWO_WORDS | ARG_DATABASE | ARG_SQL | ARG_YES | ARG_WHERE | ARG_NODE |
                            ARG_ORPHANS | ARG_TIMEOUT | ARG_OUTPUT,
                        "undo", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(a, 0);
    if (!txid_parse(a->words[1], &o.txid) || o.txid == 0) {
        complain("undo: %s is not the number of a transaction; '%s history DB --table NAME' lists them",
                 a->words[1], cli_program);
        return CLI_USAGE;
    }
    if (a->sql && a->json) {
        complain("undo: give --sql or -o json, not both");
        return CLI_USAGE;
    }
    if (!databases_check_text("undo", a->words[0]) || args_timeout(a, "undo", &o.timeout_s) != CLI_OK) {
        return CLI_USAGE;
    }
    rc = import_find_node(a, &o.dir);
    if (rc == CLI_OK && !import_name(o.dir, a->words[0], true, o.name)) {
        rc = CLI_REFUSED;
    }
    if (rc == CLI_OK) {
        o.argument = database_argument(o.name, a);
        rc = undo(&o);
    }
    free(o.argument);
    free(o.dir);
    return rc;
}
