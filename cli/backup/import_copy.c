/* One transaction that makes a file's content a replicated database's; see
 * import.h. What the database had before is read by all until it is committed.
 *
 *   1. a database that is not there yet is made, empty, with the file's page
 *      size. Its pages then go straight to the WAL, not through a temporary
 *      file as those of a first transaction do (ext/create/create.c)
 *   2. the first step of SQLite's backup takes the write lock
 *   3. may it be written over: has the database a table? From here on nobody else can make
 *      one
 *   4. the other steps copy all pages; the last one commits
 *
 * SQLite's backup counts up some numbers in the header, as others who have the database open need
 * it to. A moment that becomes a new database is committed as it is, in step 1.
 *
 * Failure modes: killed, or an error before the commit: the database is as before.
 * The outcome of the commit is unknown: the node is asked, as long as the lock was waited for at most.
 *
 * Memory: the page caches of three connections (2 MB each). */
#include "cli/backup/import.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "cli/base/cli.h"
#include "cli/base/process.h"
#include "lib/base/error.h"
#include "lib/wire/moment_ask.h"
#include "lib/dialect/dialect.h"

#define AGAIN_MS 100
#define STEP_BYTES (1u << 20)

struct target
{
    const struct source *source;
    const struct import_into *into;
    const char *name; /* the same as in there */
    char *path;             /* owned */
    sqlite3 *db;            /* owned */
    sqlite3_backup *backup; /* owned; NULL: not copying */
    bool is_exact;          /* the first transaction has the file's pages */
    char old_error[256];    /* the extension's last one, before the copying */
};

/* ---- Errors -------------------------------------------------------------- */

/* Of all connections of this process. */
static void last_error(const struct target *t, sqlite3 *db, char *text, size_t n)
{
    char *sql = must(sqlite3_mprintf("SELECT last_error FROM flotilla_client "
                                     "WHERE db = %Q AND last_error <> ''",
                                     db_label(t->name)));

    sqlite3_db_config(db, SQLITE_DBCONFIG_WRITABLE_SCHEMA, 1, NULL); /* whatever the schema has */
    (void)query(db, sql, text, n);
    sqlite3_free(sql);
}

/* Damage that the cluster has adopted or committed passes the check of the pages. */
static void advise_drop(const struct target *t, int rc)
{
    if ((rc & 0xff) == SQLITE_CORRUPT || rc == SQLITE_NOTADB) {
        complain("if SQLite cannot read %s, keep a copy of its file, and first run: %s drop %s",
                 t->name, cli_program, t->into->argument);
    }
}

/* rc is an SQLite code; the extension may know more. */
static int failed(const struct target *t, int rc)
{
    char text[sizeof t->old_error];

    last_error(t, t->db, text, sizeof text);
    complain("%s: %s; nothing was written%s", t->name,
             text[0] != '\0' && strcmp(text, t->old_error) != 0
                 ? text
                 : sqlite3_errstr(rc),
             (rc & 0xff) == SQLITE_BUSY ? ": run this again" : "");
    advise_drop(t, rc);
    return CLI_REFUSED;
}

/* ---- The lock ------------------------------------------------------------ */

static int open_target(struct target *t)
{
    sqlite3_file *file;
    char error[256];
    char *sql;
    int rc;

    if (!load_extension(error, sizeof error)) {
        complain("cannot load the extension, which is needed to write the database: %s", error);
        return CLI_REFUSED;
    }
    if (sqlite3_open(t->path, &t->db) != SQLITE_OK) {
        complain("%s: %s", t->path, sqlite3_errmsg(t->db));
        return CLI_REFUSED;
    }
    sqlite3_busy_timeout(t->db, (int)t->into->timeout_s * 1000);
    sql = must(sqlite3_mprintf("PRAGMA flotilla_pipeline = off; PRAGMA page_size = %u; "
                               "BEGIN IMMEDIATE", t->source->page_size));
    rc = sqlite3_exec(t->db, sql, NULL, NULL, NULL);
    sqlite3_free(sql);
    t->is_exact =
        rc == SQLITE_OK && t->source->moment != NULL &&
        sqlite3_file_control(t->source->db, "main", SQLITE_FCNTL_FILE_POINTER, &file) == SQLITE_OK &&
        file->pMethods != NULL && /* an empty moment is in memory, and has no file */
        sqlite3_file_control(t->db, "main", MOMENT_FCNTL_BECOME, file) == SQLITE_OK;
    if (rc == SQLITE_OK && !t->is_exact) {
        rc = sqlite3_exec(t->db, "COMMIT", NULL, NULL, NULL);
    }
    return rc == SQLITE_OK ? CLI_OK : failed(t, rc);
}

/* SQLite keeps the page size in WAL mode, which replicas are in. */
static int refuse_page_size(const struct target *t, uint32_t page_size, bool empty)
{
    const char *path = t->source->path;

    if (t->source->moment != NULL) { /* it is no file that could be converted */
        complain("%s: has pages of %u bytes, and that moment has %u: restore it with --as NEW; or, "
                 "if the present content is not needed, first run: %s drop %s",
                 t->name, page_size, t->source->page_size, cli_program, t->into->argument);
    } else if (empty) {
        complain("%s: already exists (empty) with pages of %u bytes, but %s has %u: import under "
                 "another name, or remove it first: %s drop %s",
                 t->name, page_size, path, t->source->page_size, cli_program, t->into->argument);
    } else {
        char *word = shell_word(path);

        complain("%s: has pages of %u bytes, and %s has %u: make a copy that fits, and restore "
                 "that: sqlite3 %s \"PRAGMA page_size = %u; VACUUM INTO 'copy.db'\"",
                 t->name, page_size, path, t->source->page_size, word, page_size);
        free(word);
    }
    return CLI_REFUSED;
}

/* May it be written over? db is a connection of its own, since the other one is the backup's. */
static int check_content(struct target *t, sqlite3 *db)
{
    uint32_t n, page_size;

    if (dialect_read_schema(db, NULL) != SQLITE_OK || !query_number(db, "SELECT count(*) FROM sqlite_schema", &n) ||
        !query_number(db, "PRAGMA page_size", &page_size)) {
        complain("%s: %s", t->path, sqlite3_errmsg(db));
        advise_drop(t, sqlite3_errcode(db));
        return CLI_REFUSED;
    }
    if (n > 0 && !t->into->replace) {
        complain("%s: the database is not empty: import under another name, or replace what is in "
                 "it with '%s restore'",
                 t->name, cli_program);
        return CLI_REFUSED;
    }
    if (page_size != t->source->page_size) {
        return refuse_page_size(t, page_size, n == 0);
    }
    last_error(t, db, t->old_error, sizeof t->old_error);
    return CLI_OK;
}

/* With the lock, and the certainty that nothing is written over. */
static int begin(struct target *t)
{
    sqlite3 *db = NULL;
    int rc;

    t->backup = sqlite3_backup_init(t->db, "main", t->source->db, "main");
    rc = t->backup != NULL ? sqlite3_backup_step(t->backup, 0)
                           : sqlite3_errcode(t->db);
    if (rc != SQLITE_OK && rc != SQLITE_READONLY) { /* another page size */
        (void)sqlite3_backup_finish(t->backup);
        t->backup = NULL;
        return failed(t, rc);
    }
    (void)sqlite3_open(t->path, &db); /* an error comes back in there */
    rc = check_content(t, db);
    (void)sqlite3_close(db);
    return rc;
}

/* ---- The pages ----------------------------------------------------------- */

/* An SQLite code. */
static int copy_pages(struct target *t, struct progress *p)
{
    uint32_t size = t->source->page_size;
    uint64_t total = (uint64_t)t->source->n_pages * size;
    sqlite3_backup *b = t->backup;
    int rc;

    do {
        rc = sqlite3_backup_step(b, (int)(STEP_BYTES / size));
        progress_tell(p, total - (uint64_t)sqlite3_backup_remaining(b) * size,
                      total);
    } while (rc == SQLITE_OK);
    t->backup = NULL;
    return sqlite3_backup_finish(b);
}

int import_ask_outcome(sqlite3 *db, const char *name, unsigned timeout_s)
{
    uint64_t deadline = now_ms() + 1000 * (uint64_t)timeout_s;
    char answer[8];

    do {
        (void)query(db, "SELECT flotilla_committed(flotilla_last_commit())",
                    answer, sizeof answer);
        if (answer[0] != '\0') {
            break;
        }
        sleep_ms(AGAIN_MS);
    } while (now_ms() < deadline);
    if (answer[0] == '1') {
        return CLI_OK;
    }
    if (answer[0] == '0') {
        complain("%s: the leader was lost during the commit; nothing was "
                 "written: run this again",
                 name);
        return CLI_REFUSED;
    }
    complain("%s: the outcome of the commit is not known: check the database, and run this again "
             "if it is unchanged",
             name);
    return CLI_TIMEOUT;
}

static int commit(struct target *t, struct progress *p)
{
    int rc = t->is_exact ? sqlite3_exec(t->db, "COMMIT", NULL, NULL, NULL) : copy_pages(t, p);

    rc = t->is_exact && rc != SQLITE_OK ? sqlite3_extended_errcode(t->db) : rc;
    progress_end(p);
    return rc == SQLITE_OK ? CLI_OK
           : rc == FLOTILLA_SQLITE_UNKNOWN ? import_ask_outcome(t->db, t->name, t->into->timeout_s)
                                           : failed(t, rc);
}

/* ---- What the node tells ------------------------------------------------- */

/* sql selects flotilla_position(). */
static bool query_position(sqlite3 *db, const char *sql, struct position *out)
{
    char text[64], *end;

    if (!query(db, sql, text, sizeof text) || strchr(text, ':') == NULL) {
        return false;
    }
    out->txid = strtoull(text, &end, 10);
    out->checksum = strtoull(end + 1, NULL, 16);
    return true;
}

/* What others have written since is not compared. */
static int compare(const struct target *t, struct imported *out)
{
    char text[64], *sql = must(sqlite3_mprintf("SELECT flotilla_wait(%s)", out->txid));
    bool is_here = query(t->db, sql, text, sizeof text);
    struct position p;
    uint32_t n_pages;

    sqlite3_free(sql);
    if (!is_here || dialect_read_schema(t->db, NULL) != SQLITE_OK ||
        !query_number(t->db, "PRAGMA page_count", &n_pages) ||
        !query_position(t->db, "SELECT flotilla_position()", &p) ||
        p.txid != strtoull(out->txid, NULL, 10)) {
        return CLI_OK;
    }
    snprintf(out->checksum, sizeof out->checksum, "%016" PRIx64, p.checksum);
    if (n_pages != t->source->n_pages) {
        complain("%s: has %u pages, and %s has %u: a bug, please report it",
                 t->name, n_pages, t->source->path, t->source->n_pages);
        return CLI_REFUSED;
    }
    if (t->is_exact && p.checksum != t->source->moment->checksum) {
        complain("%s: has the checksum %s, and not %016" PRIx64 ": a bug, please report it",
                 t->name, out->checksum, t->source->moment->checksum);
        return CLI_REFUSED;
    }
    return CLI_OK;
}

bool import_position(const char *path, unsigned timeout_s, struct position *out)
{
    char text[256];
    sqlite3 *db = NULL;
    bool ok = load_extension(text, sizeof text) &&
              sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, NULL) == SQLITE_OK &&
              sqlite3_busy_timeout(db, (int)timeout_s * 1000) == SQLITE_OK &&
              query(db, "PRAGMA flotilla_read = linearizable", text, sizeof text) &&
              dialect_read_schema(db, NULL) == SQLITE_OK &&
              query_position(db, "SELECT flotilla_position(), count(*) FROM sqlite_schema", out);

    (void)sqlite3_close(db);
    return ok;
}

int import_copy(const struct source *s, const struct import_into *into, struct progress *p,
                struct imported *out)
{
    struct target t = {.source = s, .into = into, .name = into->name};
    int rc;

    t.path = format("%s", into->path);
    rc = open_target(&t);
    if (rc == CLI_OK && !t.is_exact) {
        rc = begin(&t);
    }
    if (rc == CLI_OK) {
        rc = commit(&t, p);
    }
    (void)sqlite3_backup_finish(t.backup);
    if (rc == CLI_OK) {
        *out = (struct imported){0};
        (void)query(t.db, "SELECT CAST(flotilla_last_commit() AS INTEGER)",
                    out->txid, sizeof out->txid);
        rc = compare(&t, out);
    }
    (void)sqlite3_close(t.db);
    free(t.path);
    return rc;
}
