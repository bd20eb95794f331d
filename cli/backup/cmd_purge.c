/* flotilla purge: erase a database's past.
 *
 *   1. ask the leader, which also shows that the user is an administrator
 *   2. VACUUM, through a node of this machine
 *   3. order the purge up to that transaction (daemon/history/purge.h)
 *   4. wait for the reports of all members and of the archive */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/databases.h"
#include "cli/backup/import.h"
#include "cli/base/leader.h"
#include "cli/base/own_sqlite.h"
#include "cli/base/process.h"

#define TIMEOUT_S 60
#define POLL_MS 100

static const char usage[] =
    "usage: flotilla purge DB [--yes] [--no-vacuum] [--dir D | --nodes HOST:PORT,…]\n"
    "                 [--node N] [--timeout S] [-o table|json]\n"
    "\n"
    "Erase all that was ever deleted from a database, on all nodes and in the archive:\n"
    "its free pages, WAL, history, and raft's log. Only the present stays, so no earlier\n"
    "moment can be restored. Dropped databases of that name are erased entirely.\n"
    "Run it on a node's machine. It begins with VACUUM, which blocks this database's\n"
    "writers and may renumber the rowids of tables without an INTEGER PRIMARY KEY.\n"
    "\n"
    "  DB               ./FILE always means exactly that file\n"
    "  --yes            do not ask. Required without a terminal\n"
    "  --no-vacuum      since the rows were deleted, you have optimized all full-text\n"
    "                   tables and run VACUUM\n"
    "  --node N         vacuum through this node; else through any that runs here\n"
    "  --timeout S      seconds to wait for other writers, and then for the nodes\n"
    "                   (default 60)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 when all members and the archive have confirmed, 1 if refused or if\n"
    "something remains for you to remove, 3 if no node answers, 4 if some have not\n"
    "confirmed yet. They go on by themselves, and it is safe to run this again.\n";

/* Full-text indexes and ANALYZE's samples keep deleted values in rows of their own. */
static const char clean_up[] =
    "WITH t AS (SELECT name, rootpage FROM sqlite_schema WHERE type = 'table') "
    "SELECT iif(rootpage, 'ANALYZE', printf('INSERT INTO \"%w\"(\"%w\") VALUES (''optimize'')', name, name)) "
    "FROM t AS v WHERE name = 'sqlite_stat4' "
    "OR NOT rootpage AND EXISTS (SELECT 1 FROM t WHERE name IN (v.name || '_segdir', v.name || '_idx'))";

/* An R-tree's node keeps deleted cells behind the others. A cell is an id and the coordinates; geopoly has four. */
static const char clean_trees[] =
    "WITH t AS (SELECT name, rootpage FROM sqlite_schema WHERE type = 'table'), "
    "r AS (SELECT name, (SELECT count(*) FROM pragma_table_info(v.name)) + 1 - "
    "  (SELECT count(*) FROM pragma_table_info(v.name || '_rowid')) AS n FROM t AS v WHERE NOT rootpage AND "
    "  3 = (SELECT count(*) FROM t WHERE name IN (v.name || '_node', v.name || '_rowid', v.name || '_parent'))) "
    "SELECT printf('UPDATE \"%w_node\" SET data = used_cells(data, %d)', name, 8 + 4 * iif(n < 2, 4, n)) FROM r";

/* used_cells(NODE, CELL_BYTES): the node with zeros behind its last cell. */
static void used_cells(sqlite3_context *context, int, sqlite3_value **values)
{
    const uint8_t *node = sqlite3_value_blob(values[0]);
    size_t n = (size_t)sqlite3_value_bytes(values[0]);
    size_t used = n < 4 ? n : 4 + (size_t)(node[2] << 8 | node[3]) * (size_t)sqlite3_value_int(values[1]);

    if (used < n) {
        sqlite3_result_blob64(context, memcpy(must(calloc(1, n)), node, used), n, free);
    } else {
        sqlite3_result_value(context, values[0]);
    }
}

static int add_statement(void *script, int n, char **values, char **names)
{
    (void)n;
    (void)names;
    sqlite3_str_appendf(script, "%s;", values[0]);
    return 0;
}

/* Without is_whole, only what an application's VACUUM leaves. False after a complaint. */
static bool vacuum(const char *path, const char *label, bool is_whole, unsigned timeout_s)
{
    sqlite3_str *script = sqlite3_str_new(nullptr);
    sqlite3 *db = nullptr;
    char error[256] = "";
    bool ok = load_extension(error, sizeof error) &&
              sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, nullptr) == SQLITE_OK &&
              sqlite3_busy_timeout(db, (int)timeout_s * 1000) == SQLITE_OK &&
              sqlite3_exec(db, "PRAGMA flotilla_pipeline = off; PRAGMA flotilla_read = linearizable;"
                               "PRAGMA secure_delete = ON", nullptr, nullptr, nullptr) == SQLITE_OK &&
              sqlite3_create_function(db, "used_cells", 2, SQLITE_UTF8, nullptr, used_cells, nullptr, nullptr) == SQLITE_OK &&
              sqlite3_exec(db, clean_trees, add_statement, script, nullptr) == SQLITE_OK &&
              (!is_whole || sqlite3_exec(db, clean_up, add_statement, script, nullptr) == SQLITE_OK);

    sqlite3_str_appendall(script, is_whole ? "VACUUM" : ";");
    ok = ok && sqlite3_exec(db, must(sqlite3_str_value(script)), nullptr, nullptr, nullptr) == SQLITE_OK;
    if (!ok) {
        complain("%s cannot be vacuumed, so nothing was purged: %s", label, db != nullptr ? sqlite3_errmsg(db) : error);
    }
    if (!ok && sqlite3_errcode(db) == SQLITE_ERROR) {
        complain("if it needs a newer SQLite, set sqlite_library. If it needs the application's code, run this there: "
                 "INSERT INTO T(T) VALUES ('optimize') for each full-text table T, and VACUUM. Then give --no-vacuum");
    }
    sqlite3_free(sqlite3_str_finish(script));
    (void)sqlite3_close(db);
    return ok;
}

/* f has the last answer. After a failure, the next request goes to the leader of that time. */
static void ask(struct fetch *f, const struct args *a, char **http, const char *route, bool is_post)
{
    json_t *sync = nullptr;
    char *other = nullptr;

    if (f->base != nullptr && f->code / 100 != 2) {
        cli_quiet = true;
        if (leader_find(a, &other, &sync) == CLI_OK) {
            free(*http);
            *http = other;
            json_decref(sync);
        }
        cli_quiet = false;
    }
    fetch_close(f);
    fetch_init(f, *http, route);
    f->post = is_post;
    fetch_all(f, 1);
}

static unsigned count(json_t *answer, const char *state)
{
    json_t *places = json_at(answer, "places");
    unsigned n = 0;

    for (size_t i = 0; i < json_array_size(places); i++) {
        n += strcmp(json_text(json_array_get(places, i), "state", ""), state) == 0;
    }
    return n;
}

static int report(json_t *answer, const struct args *a)
{
    json_t *places = json_at(answer, "places"), *formers = json_at(answer, "former_names");
    const char *name = json_text(answer, "database", "?");
    bool is_done = count(answer, "done") == json_array_size(places) && json_array_size(places) > 0 &&
                   json_array_size(formers) == 0;

    if (a->json) {
        print_json(json_incref(answer));
    } else if (is_done && json_flag(answer, "exists")) {
        say(stdout, "The past of %s is erased everywhere, up to transaction %s\n", name, json_text(answer, "txid", "?"));
    } else if (is_done) {
        say(stdout, "The dropped database %s is erased everywhere\n", name);
    }
    for (size_t i = 0; i < json_array_size(places); i++) {
        json_t *place = json_array_get(places, i);
        long long id = json_number(place, "node_id", 0);

        if (strcmp(json_text(place, "state", ""), "done") != 0) {
            char node[32];

            snprintf(node, sizeof node, "node %lld", id);
            complain("%s: %s", id != 0 ? node : "the archive", json_text(place, "message", "?"));
        }
    }
    for (size_t i = 0; i < json_array_size(formers); i++) {
        complain("%s was renamed or copied from %s, whose past may have the same rows: purge that too", name,
                 json_string_value(json_array_get(formers, i)));
    }
    if (!is_done) {
        complain("the past of %s is not erased everywhere; it is safe to run this again", name);
    }
    return is_done ? CLI_OK : count(answer, "waiting") > 0 ? CLI_TIMEOUT : CLI_REFUSED;
}

/* `order` is repeated until the cluster has it, and then `route` until all have reported. */
static int purge(struct fetch *f, const struct args *a, char **http, const char *route, const char *order,
                 unsigned timeout_s)
{
    uint64_t deadline = now_ms() + 1000ull * timeout_s;
    unsigned long long index = 0;
    json_t *answer = nullptr;
    int rc;

    do {
        sleep_ms(POLL_MS);
        ask(f, a, http, answer == nullptr ? order : route, answer == nullptr);
        if (f->code == 200 && strtoull(json_text(f->json, "order", "0"), nullptr, 10) >= index) {
            json_decref(answer);
            answer = json_incref(f->json);
            index = strtoull(json_text(answer, "order", "0"), nullptr, 10);
        }
    } while ((answer == nullptr || count(answer, "waiting") > 0) && f->code / 100 != 4 && f->code != 500 &&
             now_ms() < deadline);
    if (answer == nullptr && f->code == 202) {
        complain("the cluster has not confirmed the order: see 'flotilla status', and run this again");
        return CLI_TIMEOUT;
    }
    rc = answer != nullptr ? report(answer, a) : leader_judge(f);
    json_decref(answer);
    return rc;
}

/* f has what the leader says of the name. A mistyped name must not pass for a dropped database that left no trace. */
static bool may_begin(const struct fetch *f, const struct args *a, const char *dir, const char *name)
{
    char exact[DB_EXACT_MAX + 1], *question;
    bool exists = json_flag(f->json, "exists"), agrees;

    if (!exists && !import_knows(dir, name) && strcmp(json_text(f->json, "order", "0"), "0") == 0 &&
        strncmp(a->words[0], "./", 2) != 0) {
        complain("there is no database %s, and no history of one here; if it was dropped, name its file: %s",
                 a->words[0], db_exact(name, exact));
        return false;
    }
    question = format("This erases %s %s on all nodes and in the archive, for good.",
                      exists ? "the past of" : "the dropped database", db_label(name));
    if (!a->yes && !isatty(STDIN_FILENO)) {
        complain("%s Add --yes to confirm", question);
    } else if (!a->yes) {
        say(stderr, "%s", question);
    }
    agrees = a->yes || (isatty(STDIN_FILENO) && confirm_loss("its name", db_label(name), "nothing was erased"));
    free(question);
    return agrees;
}

static int purge_name(const struct args *a, char **http, const char *dir, const char *name, bool vacuums,
                      unsigned timeout_s)
{
    char exact[DB_EXACT_MAX + 1], path[DB_PATH_BYTES], txid[32] = "";
    char *encoded = url_encode(db_exact(name, exact)), *route = format("/_raft/purge?db=%s", encoded), *order;
    struct position position = {};
    struct fetch f = {};
    int rc;

    db_path(path, dir, name, "");
    ask(&f, a, http, route, false);
    rc = leader_judge(&f);
    if (f.code == 404) {
        complain("the leader runs an older release, which cannot purge: upgrade all nodes first");
    }
    rc = rc == CLI_OK && !may_begin(&f, a, dir, name) ? CLI_REFUSED : rc;
    if (rc == CLI_OK && json_flag(f.json, "exists")) {
        if (!vacuum(path, db_label(name), vacuums, timeout_s)) {
            rc = CLI_REFUSED;
        } else if (!import_position(path, timeout_s, &position)) {
            complain("%s cannot be read on this node, so nothing was purged: see 'flotilla status'", db_label(name));
            rc = CLI_REFUSED;
        }
        snprintf(txid, sizeof txid, "&txid=%" PRIu64, position.txid);
    }
    order = format("%s&after=%s%s", route, json_text(f.json, "order", "0"), txid);
    rc = rc == CLI_OK ? purge(&f, a, http, route, order, timeout_s) : rc;
    if (rc == CLI_OK && !vacuums && txid[0] != '\0') {
        complain("note: deleted rows that your own VACUUM has not removed are still in its free pages; that was not checked");
    }
    fetch_close(&f);
    free(order);
    free(route);
    free(encoded);
    return rc;
}

int cmd_purge(int argc, char **argv)
{
    bool skips_vacuum = false;
    const struct arg_option own[] = {{.name = "no-vacuum", .bit = ARG_YES, .flag = &skips_vacuum}, {}};
    char name[DB_NAME_MAX + 1], *dir = nullptr, *http = nullptr;
    unsigned timeout_s = TIMEOUT_S;
    json_t *sync = nullptr;
    struct args a;
    int rc = args_parse_with(&a, own, argc, argv,
                             ARG_ONE_WORD | ARG_DATABASE | ARG_YES | ARG_WHERE | ARG_NODE | ARG_TIMEOUT | ARG_OUTPUT,
                             "purge", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    if (!databases_check_text("purge", a.words[0]) || !own_sqlite_choose(&a)) {
        return CLI_USAGE;
    }
    rc = args_timeout(&a, "purge", &timeout_s);
    rc = rc != CLI_OK ? rc : import_find_node(&a, &dir);
    rc = rc != CLI_OK ? rc : leader_find(&a, &http, &sync);
    rc = rc == CLI_OK && !import_name(dir, a.words[0], true, name) ? CLI_REFUSED : rc;
    rc = rc != CLI_OK ? rc : purge_name(&a, &http, dir, name, !skips_vacuum, timeout_s);
    json_decref(sync);
    free(http);
    free(dir);
    return rc;
}
