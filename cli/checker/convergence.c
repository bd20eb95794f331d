/* Are the replicas equal? Called when nothing writes any more.
 *
 * Databases: each file is opened read-only, must pass SQLite's integrity_check,
 * and must hold the same pages as the first.
 *
 * The pages are those that a reader sees: in WAL mode the newest ones are in
 * the WAL, and the file alone says little. SQLite offers three ways to them.
 * The sqlite_dbpage table is compiled in only where SQLITE_ENABLE_DBPAGE_VTAB
 * was set; reading file and WAL by hand would judge our own WAL code by itself.
 * sqlite3_serialize() is in every SQLite from 3.36 on, fetches each page
 * through the pager inside the read transaction that is open, and so sees one
 * state; it costs memory for the database, so the size is bounded: a larger one
 * is undecided.
 *
 * Positions: "txid:checksum" of each node (lib/base/position.h); equal positions
 * stand for equal bytes. */
#include <inttypes.h>
#include <sqlite3.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "cli/checker/check.h"
#include "lib/base/mem.h"
#include "lib/dialect/dialect.h"
#include "lib/dialect/library.h"

#define DATABASE_MAX (INT64_C(1) << 30)
#define PAGES_SHOWN 10u
#define BUSY_MS 5000

struct image
{
    unsigned char *bytes;
    sqlite3_int64 n;
    unsigned page_size; /* 0: there is no image */
};

/* The first row's first column; false if there is none. The caller frees it. */
static bool query(sqlite3 *db, const char *sql, char **text)
{
    sqlite3_stmt *st = NULL;
    bool ok = sqlite3_prepare_v2(db, sql, -1, &st, NULL) == SQLITE_OK &&
              sqlite3_step(st) == SQLITE_ROW;

    if (ok) {
        const char *s = (const char *)sqlite3_column_text(st, 0);

        *text = must(strdup(s != NULL ? s : ""));
    }
    sqlite3_finalize(st);
    return ok;
}

static bool query_number(sqlite3 *db, const char *sql, int64_t *n)
{
    char *text;

    if (!query(db, sql, &text)) {
        return false;
    }
    *n = strtoll(text, NULL, 10);
    free(text);
    return true;
}

static bool check_integrity(sqlite3 *db, const char *path, struct verdict *v)
{
    char *text, why[LIBRARY_WHY_BYTES];

    if (library_extend(db, why) && dialect_read_schema(db, why) != SQLITE_OK) {
        return false;
    }
    if (why[0] != '\0') {
        verdict_undecided(v, "the check of %s is incomplete: %s", path, why);
        return true;
    }
    if (!query(db, "PRAGMA integrity_check(10)", &text)) {
        return false;
    }
    if (dialect_explains(db, text)) {
        verdict_undecided(v, "%s: %s, unless the application's SQLite computes it differently", path, text);
    } else if (strcmp(text, "ok") != 0) {
        verdict_add(v, "corrupt", format("%s: %s", path, text));
    }
    free(text);
    return true;
}

/* Inside one read transaction. False: see sqlite3_errmsg, or undecided. */
static bool take_image(sqlite3 *db, const char *path, struct image *image,
                       struct verdict *v)
{
    int64_t pages, page_size;

    if (sqlite3_exec(db, "BEGIN", NULL, NULL, NULL) != SQLITE_OK ||
        !check_integrity(db, path, v) ||
        !query_number(db, "PRAGMA page_count", &pages) ||
        !query_number(db, "PRAGMA page_size", &page_size)) {
        return false;
    }
    if (pages > DATABASE_MAX / page_size) {
        verdict_undecided(v, "%s has more than %" PRId64 " bytes, too many to compare",
                          path, DATABASE_MAX);
        return true;
    }
    if (pages > 0) {
        image->bytes = sqlite3_serialize(db, "main", &image->n, 0);
        if (image->bytes == NULL) {
            return false;
        }
    }
    image->page_size = (unsigned)page_size;
    return true;
}

/* Corrupt is what SQLite says is corrupt; what cannot be read is undecided. */
static void open_image(const char *path, struct image *image,
                       struct verdict *v)
{
    sqlite3 *db = NULL;
    int rc = sqlite3_open_v2(path, &db, SQLITE_OPEN_READONLY, NULL);

    *image = (struct image){0};
    if (rc == SQLITE_OK) {
        sqlite3_busy_timeout(db, BUSY_MS);
    }
    if (rc != SQLITE_OK || !take_image(db, path, image, v)) {
        rc = sqlite3_errcode(db);
        if (rc == SQLITE_CORRUPT || rc == SQLITE_NOTADB) {
            verdict_add(v, "corrupt",
                        format("%s: %s", path, sqlite3_errmsg(db)));
        } else {
            verdict_undecided(v, "%s cannot be read: %s", path,
                              sqlite3_errmsg(db));
        }
    }
    sqlite3_close(db);
}

static void name_pages(FILE *f, const struct image *a, const struct image *b)
{
    size_t page_size = a->page_size, n_different = 0;
    sqlite3_int64 least = a->n < b->n ? a->n : b->n;

    for (sqlite3_int64 at = 0; at < least; at += (sqlite3_int64)page_size) {
        if (memcmp(a->bytes + at, b->bytes + at, page_size) == 0) {
            continue;
        }
        if (n_different++ < PAGES_SHOWN) {
            fprintf(f, "%s %" PRId64, n_different == 1 ? "; pages" : ",",
                    (int64_t)(at / (sqlite3_int64)page_size) + 1);
        }
    }
    if (n_different > PAGES_SHOWN) {
        fprintf(f, " and %zu more", n_different - PAGES_SHOWN);
    }
    if (n_different > 0) {
        fputs(" differ", f);
    }
}

static void compare(const char *first, const struct image *a, const char *path,
                    const struct image *b, struct verdict *v)
{
    char *text = NULL;
    size_t size;
    FILE *f;

    if (a->n == b->n && a->page_size == b->page_size &&
        (a->n == 0 || memcmp(a->bytes, b->bytes, (size_t)a->n) == 0)) {
        return;
    }
    f = must(open_memstream(&text, &size));
    fprintf(f, "%s has %lld bytes in pages of %u, %s %lld in pages of %u",
            first, (long long)a->n, a->page_size, path, (long long)b->n,
            b->page_size);
    if (a->page_size == b->page_size) {
        name_pages(f, a, b);
    }
    fclose(f);
    verdict_add(v, "different pages", must(text));
}

int check_databases(const char *const *paths, size_t n, struct verdict *v)
{
    struct image first = {0}, image;
    size_t reference = SIZE_MAX;

    verdict_init(v, "convergence");
    v->n_judged = n;
    if (n < 2) {
        verdict_undecided(v, "a comparison needs at least two databases");
    }
    for (size_t i = 0; i < n; i++) {
        open_image(paths[i], &image, v);
        if (image.page_size == 0) {
            continue; /* the verdict says why */
        }
        if (reference == SIZE_MAX) {
            reference = i;
            first = image;
            continue;
        }
        compare(paths[reference], &first, paths[i], &image, v);
        sqlite3_free(image.bytes);
    }
    sqlite3_free(first.bytes);
    return FLO_OK;
}

int check_positions(const char *const *names, const char *const *positions,
                    size_t n, struct verdict *v)
{
    verdict_init(v, "convergence");
    v->n_judged = n;
    if (n < 2) {
        verdict_undecided(v, "a comparison needs at least two positions");
    }
    for (size_t i = 1; i < n; i++) {
        if (strcmp(positions[i], positions[0]) != 0) {
            verdict_add(v, "different positions",
                        format("%s is at %s, %s at %s", names[0],
                                 positions[0], names[i], positions[i]));
        }
    }
    return FLO_OK;
}
