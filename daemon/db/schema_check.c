/* See schema_check.h. SQLite reads the pages through the replica, so it takes no lock and opens no file. The
 * schema is parsed only if page 1 shows that it has changed. */
#include "daemon/db/schema_check.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "lib/dialect/dialect.h"
#include "lib/dialect/library.h"
#include "lib/history/page_source.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"

#define CHECK_MS 1000
#define AT_SCHEMA_VERSION 40
#define HEADER_BYTES 100

struct schema_job
{
    struct job job;
    struct db *db;
    uint64_t checksum, schema_hash; /* as in struct schema_state; unchanged if the pages cannot be read */
    char why[DIALECT_WHY_BYTES];
};

/* ---- On the worker ------------------------------------------------------------------------- */

static int read_page(void *replica, uint32_t pgno, uint8_t *page)
{
    bool in_wal;

    return replica_read_page(replica, pgno, page, &in_wal);
}

/* False if that cannot be found out now. An extension can add a function that the parser needs. */
static bool find_unparsed(struct replica *r, char why[DIALECT_WHY_BYTES])
{
    const struct page_source source = {read_page, r, r->page_size, r->n_pages};
    char unused[LIBRARY_WHY_BYTES];
    sqlite3 *db = NULL;
    int rc = page_source_connect(&source, &db);

    if (rc == SQLITE_OK) {
        rc = dialect_read_schema(db, why);
    }
    if (rc == SQLITE_OK && why[0] != '\0' && library_extend(db, unused) &&
        sqlite3_exec(db, "PRAGMA writable_schema = RESET", NULL, NULL, NULL) == SQLITE_OK) {
        rc = dialect_read_schema(db, why);
    }
    sqlite3_close(db);
    return rc != SQLITE_IOERR && rc != SQLITE_NOMEM;
}

static void check_run(struct job *job)
{
    struct schema_job *j = (struct schema_job *)job;
    struct replica *r = &j->db->replica;
    uint8_t *page = r->impl != NULL && r->page_size > 0 ? malloc(r->page_size) : NULL;

    if (page != NULL && read_page(r, 1, page) == FLO_OK) {
        uint64_t hash = XXH64(page + HEADER_BYTES, r->page_size - HEADER_BYTES, load_u32_be(page + AT_SCHEMA_VERSION));

        if (hash == j->schema_hash || find_unparsed(r, j->why)) {
            j->schema_hash = hash;
            j->checksum = r->position.checksum;
        }
    }
    free(page);
}

/* ---- On the loop --------------------------------------------------------------------------- */

static void check_done(struct job *job)
{
    struct schema_job *j = (struct schema_job *)job;
    struct db_row *row = j->db->row;

    j->db->schema_check.at = uv_now(j->db->node->loop) + CHECK_MS;
    if (row != NULL && row->schema.hash != j->schema_hash) {
        if (row->schema.why_unreadable == NULL && j->why[0] != '\0') {
            log_warn("schema_unreadable", "db=%s reason=%s hint=%s", log_db(row->name), log_quote(j->why),
                     log_quote("it replicates, but SQL over HTTP fails: " DIALECT_ADVICE));
        }
        catalog_set_unreadable(j->db->node->catalog, row, j->why);
        row->schema.hash = j->schema_hash;
    }
    if (row != NULL) {
        row->schema.checksum = j->checksum;
    }
    free(j);
}

void schema_check(struct db *db)
{
    struct schema_job *j;

    if (db->state != DB_IS_GOOD || db->row == NULL || db->applied.checksum == 0 ||
        db->applied.checksum == db->row->schema.checksum || db->schema_check.at == UINT64_MAX) {
        return;
    }
    j = malloc(sizeof *j);
    if (j != NULL) {
        *j = (struct schema_job){.job = {.run = check_run, .done = check_done},
                                 .db = db,
                                 .checksum = db->row->schema.checksum,
                                 .schema_hash = db->row->schema.hash};
        db->schema_check.at = UINT64_MAX;
        worker_post(&db->worker, &j->job);
    }
}

/* Checks each open database, at most once a second. */
static void schema_checks_tick(struct node *n)
{
    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        if (uv_now(n->loop) >= db->schema_check.at) {
            schema_check(db);
        }
    }
}

void schema_check_status(const struct catalog *c, struct sqlite_status *out)
{
    *out = (struct sqlite_status){.n_unreadable = c->n_unreadable};
    snprintf(out->version, sizeof out->version, "%s", sqlite3_libversion());
    for (size_t i = 0; out->n_listed < c->n_unreadable && out->n_listed < STATUS_UNREADABLE_MAX; i++) {
        const struct db_row *row = catalog_at(c, i);
        struct unreadable_status *listed = &out->listed[out->n_listed];

        if (row->schema.why_unreadable != NULL) {
            snprintf(listed->name, sizeof listed->name, "%s", catalog_label(c, row->name));
            snprintf(listed->why, sizeof listed->why, "%s", row->schema.why_unreadable);
            out->n_listed++;
        }
    }
}

const struct module schema_check_module = {.tick = schema_checks_tick};
