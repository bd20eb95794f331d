/* flotilla undo: take back the rows of some transactions, and keep all later writes. undo.h says how.
 *
 * The connection is opened first and kept to the end. If the database is dropped meanwhile, it cannot
 * write, so the rows never reach another database of the same name. */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/databases.h"
#include "cli/base/files.h"
#include "cli/backup/import.h"
#include "cli/base/own_sqlite.h"
#include "cli/base/process.h"
#include "cli/undo/undo.h"
#include "lib/dialect/library.h"

#define AGAIN_MS 100

static const char usage[] =
    "usage: flotilla undo DB TXID[..TXID] [--table NAME] [--merge] [--skip-conflicts]\n"
    "                     [--sql] [--yes] [--dir D | --nodes HOST:PORT,…]\n"
    "                     [--allow-orphans] [--trust-ids] [--node N] [--timeout S]\n"
    "                     [-o table|json]\n"
    "\n"
    "Put the rows that transactions have changed back as they were. Later writes\n"
    "stay. It shows what it will do, asks, and writes one ordinary transaction, which\n"
    "can be undone too. It refuses if one of the rows has changed since, a constraint\n"
    "would break, or a later migration hides its values. Run it on a node's machine.\n"
    "\n"
    "  TXID             the transaction, or the first and last of a range;\n"
    "                   'flotilla history DB --table NAME' finds them\n"
    "  --table NAME     undo only this table, by its old or new name; up to 16 times\n"
    "  --merge          restore only the columns that these transactions changed\n"
    "  --skip-conflicts undo the rows that can be undone, and list the others\n"
    "  --sql            change nothing, and print a script for the sqlite3 shell\n"
    "  --yes            do not ask; without a terminal it has to be given\n"
    "  --allow-orphans  do not check foreign keys, if the application does not either\n"
    "  --trust-ids      restore rows whose ids may now mean other rows; check first\n"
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
    uint64_t first, last;
    unsigned timeout_s;
};

/* ---- Preparing ----------------------------------------------------------------------------- */

static void open_database(struct undo *u, const struct order *o)
{
    char path[DB_PATH_BYTES], error[LIBRARY_WHY_BYTES];

    db_path(path, o->dir, o->name, "");
    if (access(path, F_OK) != 0) {
        undo_refuse(u, "there is no database %s; '%s history' lists dropped ones", u->label, cli_program);
    } else if (access(path, o->args.sql ? R_OK : W_OK) != 0) {
        undo_refuse(u, "%s: %s; run this with sudo, or as a user who may write that file", path, strerror(errno));
    } else if (!file_check_for_writing(path) || !file_check_beside(path)) {
        u->rc = CLI_REFUSED;
    } else if (!load_extension(error, sizeof error)) {
        undo_refuse(u, "cannot load the extension, which is needed to write the database: %s", error);
    } else if (sqlite3_open_v2(path, &u->db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX, NULL) != SQLITE_OK ||
               sqlite3_busy_timeout(u->db, (int)o->timeout_s * 1000) != SQLITE_OK ||
               sqlite3_db_config(u->db, SQLITE_DBCONFIG_ENABLE_TRIGGER, 0, NULL) != SQLITE_OK) {
        undo_refuse(u, "%s: %s", path, sqlite3_errmsg(u->db));
    } else if (!library_extend(u->db, error)) {
        undo_refuse(u, "%s", error);
    }
    undo_exec(u, "PRAGMA flotilla_pipeline = off; PRAGMA flotilla_reserve = off; PRAGMA flotilla_read = linearizable");
    if (u->rc == CLI_OK && dialect_read_schema(u->db, NULL) != SQLITE_OK) { /* brings the replica up to date */
        undo_fail(u, u->label);
    }
    undo_exec(u, "PRAGMA flotilla_read = local; PRAGMA temp_store = FILE; PRAGMA temp.cache_size = -32768;" UNDO_SETUP);
    u->is_utf16 = strcmp(undo_first(undo_query(u, "PRAGMA encoding")), "UTF-8") != 0;
}

/* The nodes whose history is certainly of the database that is open. An address may lead to another
 * cluster, and a node that is behind may still have an earlier database of this name. */
static void find_sources(struct undo *u, const struct order *o, struct targets *sources)
{
    long long applied = undo_number(undo_query(u, "SELECT last_applied FROM flotilla_status"));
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

static void download(struct undo *u)
{
    uint64_t newest = UINT64_MAX;

    if (u->rc == CLI_OK) {
        u->rc = consumer_ask_newest(&u->history, &newest);
    }
    if (u->last > newest) {
        undo_refuse(u, "%s has no transaction %llu: its last one is %llu", u->label, (unsigned long long)u->last,
                    (unsigned long long)newest);
    }
    undo_read_migrations(u, newest);
    undo_download(u);
}

/* ---- Asking and telling -------------------------------------------------------------------- */

static json_t *list_skipped(const struct undo *u)
{
    json_t *list = must(json_array()), *reason;
    const char *id;

    json_object_foreach(u->conflicts, id, reason) {
        json_array_append(list, reason);
    }
    return list;
}

static void show_result(struct undo *u, const struct order *o)
{
    char txid[24];

    if (!query(u->db, "SELECT CAST(flotilla_last_commit() AS INTEGER)", txid, sizeof txid)) {
        complain("the undo is committed, but its number is not known: %s", sqlite3_errmsg(u->db));
        undo_show_skipped(u, stderr, SIZE_MAX);
    } else if (o->args.json) {
        print_json(must(json_pack("{s:s, s:o, s:o, s:s, s:o, s:o}", "database", u->label, "first_undone_txid",
                                  json_sprintf("%" PRIu64, u->first), "undone_txid", json_sprintf("%" PRIu64, u->last),
                                  "txid", txid, "tables", undo_summary(u), "skipped", list_skipped(u))));
    } else {
        undo_show_skipped(u, stdout, SIZE_MAX);
        if (o->args.skip_conflicts) { /* the preview may have counted more */
            undo_show_total(u, stdout, "Done");
        }
        say(stdout, "Undid %s of %s.\nTo undo that: %s undo %s %s\n", undo_subject(u), u->label, cli_program,
            o->argument, txid);
    }
}

/* ---- The command --------------------------------------------------------------------------- */

static void ask_and_run(struct undo *u, const struct order *o)
{
    undo_preview(u, stderr);
    if (!o->args.yes) {
        undo_show_skipped(u, stderr, UNDO_ROWS_SHOWN);
        undo_show_notes(u);
    }
    undo_exec(u, "ROLLBACK");
    if (u->rc == CLI_OK && !confirm(&o->args, "Undo it?")) {
        u->rc = CLI_REFUSED;
        u->earlier_txid = 0;
    }
    undo_run(u);
    if (u->rc == CLI_OK) {
        undo_show_notes(u);
        show_result(u, o);
    }
}

static int undo(const struct order *o)
{
    char exact[DB_EXACT_MAX + 1];
    struct targets sources = {0};
    struct undo u = {.args = &o->args,
                     .label = import_label(o->dir, o->name),
                     .history = {.nodes = &sources, .db = db_exact(o->name, exact), .timeout_s = o->timeout_s},
                     .first = o->first,
                     .last = o->last,
                     .earlier_txid = o->first - 1,
                     .pool = must(json_array()),
                     .conflicts = must(json_object())};

    open_database(&u, o);
    find_sources(&u, o, &sources);
    download(&u);
    undo_rehearse(&u);
    if (u.rc == CLI_OK && o->args.sql) {
        undo_show_skipped(&u, stderr, SIZE_MAX);
        undo_show_notes(&u);
        undo_print_script(&u);
    } else if (u.rc == CLI_OK) {
        ask_and_run(&u, o);
    }
    if (u.rc == CLI_REFUSED && u.time != NULL && u.earlier_txid > 0) {
        complain("to see what happened since: %s changes %s --from %" PRIu64, cli_program, o->argument, u.last);
        complain("nothing was changed. To get the old rows in a new database: %s restore %s --at %" PRIu64 " --as NEW",
                 cli_program, o->argument, u.earlier_txid);
    }
    undo_close(&u);
    targets_close(&sources);
    return u.rc;
}

int cmd_undo(int argc, char **argv)
{
    struct order o = {.timeout_s = IMPORT_TIMEOUT_S};
    struct args *a = &o.args;
    int rc = args_parse(a, argc, argv,
                        ARG_TWO_WORDS | ARG_DATABASE | ARG_SQL | ARG_YES | ARG_WHERE | ARG_NODE |
                            ARG_TABLE | ARG_MERGE | ARG_SKIP | ARG_ORPHANS | ARG_TIMEOUT | ARG_OUTPUT,
                        "undo", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(a, 0);
    if (!undo_parse_range(a->words[1], &o.first, &o.last)) {
        complain("undo: %s is not the number of a transaction, or a range such as 5120..5419; "
                 "'%s history DB --table NAME' lists them", a->words[1], cli_program);
        return CLI_USAGE;
    }
    if (a->sql && a->json) {
        complain("undo: give --sql or -o json, not both");
        return CLI_USAGE;
    }
    if (!databases_check_text("undo", a->words[0]) || args_timeout(a, "undo", &o.timeout_s) != CLI_OK ||
        !own_sqlite_choose(a)) {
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
