/* flotilla restore: replace the content of a replicated database by that of an SQLite file
 * (import_run.c). Until it is committed, every reader on every node has the old content, then all
 * of the new. For a moment, restore_history.c or restore_archive.c gets that file first. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/at.h"
#include "cli/base/databases.h"
#include "cli/base/fetch.h"
#include "cli/base/files.h"
#include "cli/base/own_sqlite.h"
#include "cli/backup/restore.h"
#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/wire/wire.h"
#include "lib/dialect/dialect.h"

static const char usage[] =
    "usage: flotilla restore DB --at MOMENT [--as NEW]          from the history\n"
    "       flotilla restore [DB] --from URL [--at MOMENT] [--as NEW | --to FILE]\n"
    "                        [--cluster ID] [--folder NAME] [--identity FILE]\n"
    "                        [--archive-keys FILE]              from an archive\n"
    "       flotilla restore FILE DB [--no-check]               from an SQLite file\n"
    "       each with [--yes] [--dir D | --nodes HOST:PORT,…] [--node N]\n"
    "                 [--timeout S] [-o table|json]\n"
    "\n"
    "Replace the content of a database on all nodes, in one transaction. Readers see\n"
    "the old content until the commit, and it stays in the history afterwards. A\n"
    "missing database is created. A database that is damaged on all nodes is dropped\n"
    "first, and its files are kept. A new database gets the permissions that DB has\n"
    "or had. One from an archive has mode 600 if this cluster does not know them.\n"
    "\n"
    "  DB               the name of the database; with --from and without DB: all\n"
    "  FILE             an SQLite database; it is only read\n"
    "  --at MOMENT      as it was then: 5120 (a transaction), '10 minutes ago', or\n"
    "                   '2026-12-22 09:41:07' (UTC). 'flotilla history DB' shows\n"
    "                   what there is. With --from the default is the last one\n"
    "  --as NEW         restore into a new database, and leave DB as it is\n"
    "  --from URL       an archive, as flotillad --archive names it\n"
    "  --to FILE        write a plain SQLite file instead; that needs no cluster.\n"
    "                   Without DB, FILE is a directory for all of them\n"
    "  --cluster ID     which cluster, if the archive holds several\n"
    "  --folder NAME    from this folder of the archive, such as app.db~2\n"
    "  --identity FILE  age's private keys, for an encrypted archive; repeatable\n"
    "  --archive-keys F the keys for S3; else the node's archive_keys, or\n"
    "                   AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY\n"
    "  --yes            do not ask; without a terminal it has to be given, unless\n"
    "                   DB is new or empty\n"
    "  --node N         write through this node; else through any that runs here.\n"
    "                   A moment comes from whichever node has it\n"
    "  --no-check       do not run PRAGMA quick_check on FILE\n"
    "  --timeout S      seconds to wait for other writers (default 30)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if it is committed, 1 if refused or failed (nothing changed), 3 if\n"
    "no node answers, 4 if it is not known whether it is committed.\n";

/* ---- Asking -------------------------------------------------------------------------------- */

/* What this node's replica has: "1.2 MiB, 3 tables"; malloc'd. NULL: nothing. */
static char *describe(const struct import_into *into)
{
    char *size, *text = NULL;
    uint32_t n = 0, tables = 0, pages = 0, page_size = 0;
    sqlite3 *db = NULL;

    if (access(into->path, F_OK) == 0 &&
        sqlite3_open_v2(into->path, &db, SQLITE_OPEN_READONLY, NULL) == SQLITE_OK &&
        dialect_read_schema(db, NULL) == SQLITE_OK &&
        query_number(db, "SELECT count(*) FROM sqlite_schema", &n) && n > 0 &&
        query_number(db, "SELECT count(*) FROM sqlite_schema WHERE type = 'table'", &tables) &&
        query_number(db, "PRAGMA page_count", &pages) &&
        query_number(db, "PRAGMA page_size", &page_size)) {
        size = format_bytes((uint64_t)pages * page_size);
        text = format("%s, %u table%s", size, tables, tables == 1 ? "" : "s");
        free(size);
    }
    (void)sqlite3_close(db);
    return text;
}

static bool confirmed(const char *name, const char *what, const char *by)
{
    if (!isatty(STDIN_FILENO)) {
        complain("%s (%s) would be replaced on all nodes by %s: add --yes to confirm",
                 name, what, by);
        return false;
    }
    say(stderr, "This replaces %s (%s) on all nodes by %s.", name, what, by);
    return confirm_loss("its name", name, "nothing was replaced");
}

/* Only what was named is written over: one that is empty now must be so when it is locked. */
static int ask(struct import_into *into, const struct args *a, const char *by)
{
    char *what = into->is_damaged ? format("damaged") : describe(into);
    bool is_empty = what == NULL;

    if (!is_empty && a->as != NULL) {
        complain("%s (%s) already exists, and --as makes a new database: choose another name",
                 into->name, what);
    } else {
        into->replace = a->as == NULL && (a->yes || (!is_empty && confirmed(into->name, what, by)));
    }
    into->had_content = !is_empty;
    free(what);
    return into->replace || is_empty ? CLI_OK : CLI_REFUSED;
}

/* ---- A moment ------------------------------------------------------------------------------ */

/* The file has a name only while SQLite opens it, so that an interrupted command leaves nothing. */
int restore_open_temporary(struct source *s, int fd, const char *what)
{
    char *path = format("%s/flotilla-restore-%d-%" PRId64, file_temporary_folder(), (int)gettid(),
                        wall_us());
    int rc = CLI_REFUSED;

    if (name_temporary(fd, path) != FLO_OK) {
        complain("%s: %s; set TMPDIR to a local folder with room for the database", path,
                 strerror(errno));
    } else {
        rc = source_open(s, path, SOURCE_MOMENT);
        unlink(path);
    }
    s->path = what;
    free(path);
    return rc;
}

json_t *restore_moment_json(const struct moment *m)
{
    char time[MOMENT_TIME_BYTES];

    return must(json_pack("{s:o, s:s?, s:o}", "txid", json_sprintf("%" PRIu64, m->position.txid),
                          "time", m->time_us != 0 ? moment_exact_time(m->time_us, time) : NULL,
                          "checksum", json_sprintf("%016" PRIx64, m->position.checksum)));
}

char *restore_describe(const char *label, const struct moment *m)
{
    char time[MOMENT_TIME_BYTES], age[MOMENT_TIME_BYTES];

    if (m->position.txid == 0) {
        return format("%s as it was before its first transaction (empty)", label);
    }
    return format("%s as it was after transaction %" PRIu64 " (%s, %s ago)", label, m->position.txid,
                  moment_time(m->time_us, time), moment_span(wall_us() - m->time_us, age));
}

static json_t *result_json(const struct source *s, const struct imported *im,
                           const struct moment *m)
{
    json_t *v = import_json(s, im);

    json_object_set_new(v, "restored", restore_moment_json(m));
    json_object_set_new(v, "undo_txid",
                        im->has_replaced ? json_sprintf("%llu", strtoull(im->txid, NULL, 10) - 1)
                                         : json_null());
    return v;
}

/* No connection of this process has the file open, so closing it drops no lock. A header that is
 * older than the WAL's only makes the answer no. */
static bool differs_only_in_counters(const char *path, uint64_t checksum, const struct draft *d)
{
    uint8_t header[SQLITE_HEADER_BYTES];
    int fd = d != NULL && d->n_pages > 0 ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    uint64_t ours;
    bool same = fd >= 0 && read_at(fd, header, sizeof header, 0) == FLO_OK &&
                draft_checksum_with(d, header, &ours) == FLO_OK && ours == checksum;

    if (fd >= 0) {
        close(fd);
    }
    return same;
}

/* An empty database is only made: a transaction would fix its page size and its encoding. */
bool restore_is_there(struct restore_to *to, const char *db, const struct ltx_head *head,
                      const struct draft *d)
{
    const struct source size = {.page_size = head->page_size, .n_pages = head->n_pages};
    const struct moment *m = &head->last;
    char name[DB_NAME_MAX + 1], path[DB_PATH_BYTES], *what;
    struct imported im = {.has_replaced = false};
    struct position p;
    bool is_there;

    snprintf(name, sizeof name, "%s", db);
    cli_quiet = true; /* the restore itself will say what is wrong */
    is_there = to->args->as == NULL || import_name(to->dir, to->args->as, false, name);
    db_path(path, to->dir, name, "");
    if (is_there && m->position.txid == 0 && access(path, F_OK) != 0) {
        is_there = import_inherit(to->dir, name, WIRE_LIKE_ARCHIVED, db, to->timeout_s);
    }
    is_there = is_there && (m->position.txid > 0 || import_make(to->dir, name, to->timeout_s)) &&
               access(path, F_OK) == 0 && file_check_for_writing(path) && file_check_beside(path) &&
               !import_needs_repair(to->dir, name, to->timeout_s) &&
               import_position(path, to->timeout_s, &p) &&
               (p.checksum == m->position.checksum || differs_only_in_counters(path, p.checksum, d));
    cli_quiet = false;
    if (!is_there) {
        return false;
    }
    snprintf(im.name, sizeof im.name, "%s", import_label(to->dir, name));
    snprintf(im.txid, sizeof im.txid, "%" PRIu64, p.txid);
    snprintf(im.checksum, sizeof im.checksum, "%016" PRIx64, p.checksum);
    json_array_append_new(to->results, result_json(&size, &im, m));
    what = restore_describe(import_label(to->dir, db), m);
    if (!to->args->json) {
        say(stdout, p.txid > 0 ? "Already restored: %s.\n" : "Restored %s.\n", what);
    }
    free(what);
    return true;
}

json_t *restore_new(const struct restore_to *to, const char *db, const struct draft *d, bool *in_doubt)
{
    struct import_order order = {to->args, to->dir, db, "restore", to->timeout_s, NULL, "", db, true};
    char path[DB_PATH_BYTES];
    struct source s = {0};
    json_t *result = NULL;
    struct imported im;

    db_path(path, to->dir, db, "");
    cli_quiet = true;
    if (d->n_pages > 0 && access(path, F_OK) != 0 && restore_open_temporary(&s, d->fd, "") == CLI_OK) {
        int rc;

        s.moment = &d->at.position;
        rc = import_into(&s, &order, &im);
        *in_doubt = rc == CLI_TIMEOUT;
        result = rc == CLI_OK ? result_json(&s, &im, &d->at) : NULL;
    }
    cli_quiet = false;
    source_close(&s);
    return result;
}

int restore_moment(struct restore_to *to, const char *db, struct source *s, const struct moment *m)
{
    const struct args *a = to->args;
    char name[DB_NAME_MAX + 1], *what = restore_describe(import_label(to->dir, db), m);
    struct imported im;
    int rc;

    snprintf(name, sizeof name, "%s", db);
    if (a->as != NULL && !import_name(to->dir, a->as, false, name)) {
        free(what);
        return CLI_REFUSED;
    }
    s->moment = &m->position;
    rc = import_into(s,
                     &(struct import_order){a, to->dir, name, "restore", to->timeout_s, ask, what, db, to->is_of_dropped},
                     &im);
    if (rc == CLI_OK) {
        json_array_append_new(to->results, result_json(s, &im, m));
    }
    if (rc == CLI_OK && !a->json) {
        char *word = database_argument(name, a);

        say(stdout, "Restored %s%s%s.\n", what, a->as != NULL ? " into the new database " : "",
            a->as != NULL ? im.name : "");
        if (im.has_replaced) {
            say(stdout, "To undo that: %s restore %s --at %llu\n", cli_program, word,
                strtoull(im.txid, NULL, 10) - 1);
        }
        free(word);
    }
    free(what);
    return rc;
}

/* ---- The command --------------------------------------------------------------------------- */

static int wrong(const char *what)
{
    complain("restore: %s; see '%s restore --help'", what, cli_program);
    return CLI_USAGE;
}

static int check_moment_words(struct args *a)
{
    const char *why = at_resolve(a);
    bool by_txid = a->at != NULL && a->at[strspn(a->at, "0123456789")] == '\0';

    if (why != NULL) {
        return wrong(why);
    }
    if (a->words[1] != NULL) {
        return wrong("--at and --from take one database, and no file");
    }
    if (a->words[0] == NULL && (a->archive == NULL || a->as != NULL || a->folder != NULL || by_txid)) {
        return wrong("name a database");
    }
    if (a->to != NULL && (a->as != NULL || strcmp(a->to, "-") == 0)) {
        return wrong(a->as != NULL ? "give --as or --to, not both" : "--to needs the name of a file");
    }
    return (a->words[0] == NULL || databases_check_text("restore", a->words[0])) &&
                   (a->as == NULL || databases_check_text("restore", a->as))
               ? CLI_OK
               : CLI_USAGE;
}

static int restore_past(struct args *a)
{
    struct restore_to to = {.args = a,
                            .timeout_s = IMPORT_TIMEOUT_S,
                            .results = must(json_array()),
                            .written = must(json_object())};
    char *dir = NULL;
    int rc = check_moment_words(a);

    rc = rc == CLI_OK ? args_timeout(a, "restore", &to.timeout_s) : rc;
    rc = rc == CLI_OK && a->to == NULL ? import_find_node(a, &dir) : rc;
    if (rc == CLI_OK) {
        to.dir = dir;
        rc = a->archive != NULL ? restore_from_archive(&to) : restore_from_history(&to);
    }
    if (a->json && json_array_size(to.results) > 0) {
        print_json(a->words[0] != NULL ? json_incref(json_array_get(to.results, 0))
                                       : must(json_pack("{s:O}", "databases", to.results)));
    }
    json_decref(to.results);
    json_decref(to.written);
    free(dir);
    return rc;
}

int cmd_restore(int argc, char **argv)
{
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        IMPORT_OPTIONS | ARG_YES | ARG_AT | ARG_AS | ARG_ARCHIVE |
                            ARG_ARCHIVE_KEYS | ARG_CLUSTER | ARG_FOLDER | ARG_TO | ARG_ANY_WORDS,
                        "restore", usage);

    if (rc != -1) {
        return rc;
    }
    if (!a.no_check && a.at == NULL && a.archive == NULL && !own_sqlite_choose(&a)) {
        return CLI_USAGE;
    }
    if (a.database != NULL && a.words[1] != NULL) {
        return wrong("too many arguments");
    }
    if (a.archive == NULL && (a.to != NULL || a.cluster != NULL || a.folder != NULL)) {
        return wrong("--to, --cluster and --folder need --from");
    }
    if (a.at != NULL || a.archive != NULL) {
        args_place_database(&a, 0);
        return restore_past(&a);
    }
    args_place_database(&a, 1);
    if (a.words[0] == NULL || a.words[1] == NULL || a.as != NULL) {
        return wrong(a.as != NULL ? "--as needs --at or --from" : "an argument is missing");
    }
    return import_file(&a, "restore", ask);
}
