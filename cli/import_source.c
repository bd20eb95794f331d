/* Opening the file that `flotilla import` reads; see import.h.
 *
 * It is opened read-only, and a read transaction begun, which lasts until the
 * end: nobody can change what is read. Who writes to a file in WAL mode goes on
 * meanwhile; in rollback mode he waits.
 *
 * Memory: SQLite's page cache (2 MB). Limits: REPLICA_PAGES_MAX pages. */
#include "cli/import.h"

#include <stdlib.h>
#include <sys/stat.h>

#include "cli/check.h"
#include "cli/cli.h"
#include "cli/files.h"
#include "core/replica.h"
#include "dialect/dialect.h"

#define BUSY_MS 5000

static int refuse(const struct source *s, const char *why)
{
    complain("%s: %s", s->path, why);
    return CLI_REFUSED;
}

static int sqlite_refuses(const struct source *s)
{
    int rc = sqlite3_extended_errcode(s->db);

    if (rc == SQLITE_NOTADB) {
        return refuse(s, "not an SQLite database, or an encrypted one");
    }
    if ((rc & 0xff) == SQLITE_BUSY) {
        return refuse(s, "another program is writing to it, or has locked it: "
                         "run this again when it has ended");
    }
    if ((rc & 0xff) == SQLITE_READONLY || (rc & 0xff) == SQLITE_CANTOPEN) {
        complain("%s: %s; if a program crashed with it open, open it once with "
                 "sqlite3; if it is in WAL mode in a directory that cannot be "
                 "written, copy it to another one",
                 s->path, sqlite3_errmsg(s->db));
        return CLI_REFUSED;
    }
    return refuse(s, sqlite3_errmsg(s->db));
}

bool query(sqlite3 *db, const char *sql, char *text, size_t n)
{
    sqlite3_stmt *q = NULL;
    int rc = sqlite3_prepare_v2(db, sql, -1, &q, NULL);

    text[0] = '\0';
    if (rc == SQLITE_OK) {
        rc = sqlite3_step(q);
    }
    if (rc == SQLITE_ROW && sqlite3_column_text(q, 0) != NULL) {
        snprintf(text, n, "%s", (const char *)sqlite3_column_text(q, 0));
    }
    sqlite3_finalize(q);
    return rc == SQLITE_ROW || rc == SQLITE_DONE;
}

bool query_number(sqlite3 *db, const char *sql, uint32_t *v)
{
    char text[64];

    if (!query(db, sql, text, sizeof text)) {
        return false;
    }
    *v = (uint32_t)strtoul(text, NULL, 10);
    return true;
}

static int check_file_type(const struct source *s)
{
    struct stat st;

    if (stat(s->path, &st) != 0) {
        return refuse(s, "cannot be read");
    }
    if (!S_ISREG(st.st_mode)) {
        return refuse(s, "not a file");
    }
    return file_check_beside(s->path) ? CLI_OK : CLI_REFUSED;
}

static int begin(struct source *s)
{
    char text[16];

    if (sqlite3_open_v2(s->path, &s->db, SQLITE_OPEN_READONLY, NULL) !=
        SQLITE_OK) {
        return sqlite_refuses(s);
    }
    sqlite3_busy_timeout(s->db, BUSY_MS);
    return query(s->db, "BEGIN", text, sizeof text) && dialect_read_schema(s->db, NULL) == SQLITE_OK
               ? CLI_OK
               : sqlite_refuses(s);
}

/* SQLite's backup of a file of 0 bytes is over before it has begun. */
static int take_empty_database(struct source *s)
{
    char text[16];

    (void)sqlite3_close(s->db);
    s->n_pages = 1;
    return sqlite3_open(":memory:", &s->db) == SQLITE_OK &&
                   query(s->db, "PRAGMA user_version = 0", text, sizeof text)
               ? CLI_OK
               : sqlite_refuses(s);
}

static int look(struct source *s)
{
    if (!query_number(s->db, "PRAGMA page_size", &s->page_size) ||
        !query_number(s->db, "PRAGMA page_count", &s->n_pages)) {
        return sqlite_refuses(s);
    }
    if (s->n_pages > REPLICA_PAGES_MAX) {
        complain("%s: %u pages exceed the limit of %u for a replicated database; VACUUM it with a "
                 "larger page_size",
                 s->path, s->n_pages, REPLICA_PAGES_MAX);
        return CLI_REFUSED;
    }
    return s->n_pages > 0 ? CLI_OK : take_empty_database(s);
}

int source_open(struct source *s, const char *path, bool check)
{
    int rc;

    *s = (struct source){.path = path};
    rc = check_file_type(s);
    if (rc == CLI_OK) {
        rc = begin(s);
    }
    if (rc == CLI_OK) {
        rc = look(s);
    }
    return rc == CLI_OK && check ? check_database(s->db, path) : rc;
}

void source_close(struct source *s)
{
    (void)sqlite3_close(s->db);
    s->db = NULL;
}
