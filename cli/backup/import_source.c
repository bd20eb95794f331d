/* Opening the file that `flotilla import` reads; see import.h.
 *
 * It is opened read-only, and a read transaction begun, which lasts until the
 * end: nobody can change what is read. Who writes to a file in WAL mode goes on
 * meanwhile; in rollback mode he waits.
 *
 * Memory: SQLite's page cache (2 MB). Limits: REPLICA_PAGES_MAX pages. */
#include "cli/backup/import.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "cli/backup/check.h"
#include "cli/base/cli.h"
#include "cli/base/files.h"
#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/format/wal.h"
#include "lib/dialect/dialect.h"

#define BUSY_MS 5000
#define PAGE_SIZE_MIN 512

/* How many of the pages after `from`, up to `to`, the WAL lacks. SQLite never writes the lock page. */
static uint32_t count_missing(sqlite3 *db, uint32_t page_size, uint32_t from, uint32_t to)
{
    uint8_t *is_found = must(calloc(to - from, 1)), raw[WAL_HEADER_BYTES];
    uint32_t n = 0, frame = 1;
    sqlite3_file *wal = nullptr;
    struct wal_header head;
    struct wal_frame f;

    sqlite3_file_control(db, "main", SQLITE_FCNTL_JOURNAL_POINTER, (void *)&wal);
    if (wal->pMethods != nullptr && wal->pMethods->xRead(wal, raw, sizeof raw, 0) == SQLITE_OK &&
        wal_decode_header(raw, &head) == FLO_OK) {
        while (wal->pMethods->xRead(wal, raw, sizeof raw, wal_frame_offset(frame++, page_size)) == SQLITE_OK) {
            wal_decode_frame(raw, &f);
            if (memcmp(f.salt, head.salt, sizeof f.salt) == 0 && f.pgno > from && f.pgno <= to) {
                is_found[to - f.pgno] = true;
            }
        }
    }
    for (uint32_t i = 0; i < to - from; i++) {
        n += !is_found[i] && to - i != wal_lock_page(page_size);
    }
    free(is_found);
    return n;
}

/* Through SQLite's own descriptor, because closing another one would drop its locks. */
bool source_is_cut(sqlite3 *db)
{
    uint8_t head[100];
    uint32_t page_size, named, n_pages = 0;
    sqlite3_file *file = nullptr;
    sqlite3_int64 bytes;

    sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, (void *)&file);
    if (file == nullptr || file->pMethods == nullptr || file->pMethods->xRead(file, head, sizeof head, 0) != SQLITE_OK ||
        file->pMethods->xFileSize(file, &bytes) != SQLITE_OK || memcmp(head, "SQLite format 3", 16) != 0) {
        return false;
    }
    page_size = (uint32_t)head[16] << 8 | (uint32_t)head[17] << 16;
    named = memcmp(head + 24, head + 92, 4) == 0 ? load_u32_be(head + 28) : 0;
    (void)query_number(db, "PRAGMA page_count", &n_pages); /* it fails if whole pages are missing */
    n_pages = n_pages > named ? n_pages : named;
    return page_size_valid(page_size) && n_pages > bytes / page_size &&
           (n_pages > REPLICA_PAGES_MAX || count_missing(db, page_size, (uint32_t)(bytes / page_size), n_pages) > 0);
}

static int refuse(const struct source *s, const char *why)
{
    complain("%s: %s", s->path, why);
    return CLI_REFUSED;
}

static int sqlite_refuses(const struct source *s)
{
    int rc = sqlite3_extended_errcode(s->db);

    if ((rc == SQLITE_CORRUPT || rc == SQLITE_NOTADB) && source_is_cut(s->db)) {
        return refuse(s, SOURCE_CUT);
    }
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

static int check_file_type(const struct source *s, enum source_kind kind)
{
    struct stat st;

    if (stat(s->path, &st) != 0) {
        return refuse(s, "cannot be read");
    }
    if (!S_ISREG(st.st_mode)) {
        return refuse(s, "not a file");
    }
    /* Before SQLite opens it, which would delete a WAL beside an empty file. */
    if (st.st_size == 0 && kind != SOURCE_MOMENT) {
        return refuse(s, "is empty (0 bytes), so nothing was written: did its backup fail? For a database "
                         "that never had content, use 'flotilla create'");
    }
    if (st.st_size > 0 && st.st_size < PAGE_SIZE_MIN) {
        return refuse(s, "is smaller than a page: it is cut short, or not an SQLite database");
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
    if (source_is_cut(s->db)) {
        return refuse(s, SOURCE_CUT);
    }
    return s->n_pages > 0 ? CLI_OK : take_empty_database(s);
}

int source_open(struct source *s, const char *path, enum source_kind kind)
{
    int rc;

    *s = (struct source){.path = path};
    rc = check_file_type(s, kind);
    if (rc == CLI_OK) {
        rc = begin(s);
    }
    if (rc == CLI_OK) {
        rc = look(s);
    }
    return rc == CLI_OK && kind == SOURCE_CHECKED ? check_database(s->db, path) : rc;
}

void source_close(struct source *s)
{
    (void)sqlite3_close(s->db);
    s->db = NULL;
}
