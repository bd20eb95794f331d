/* See catalog.h. */
#include "daemon/db/catalog.h"

#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#define OUTCOMES_ALL (4 * DB_OUTCOMES)
#define OUTCOMES_LEAST 4

struct db_row *catalog_find(const struct catalog *c, const char *name)
{
    return name_list_find(&c->rows, name);
}

struct db_row *catalog_resolve(const struct catalog *c, const char *text)
{
    char names[DB_MEANINGS][DB_NAME_MAX + 1];
    unsigned n = db_name_meanings(text, names);
    struct db_row *row = NULL;

    for (unsigned i = 0; i < n && row == NULL; i++) {
        row = catalog_find(c, names[i]);
    }
    return row;
}

const char *catalog_meant(const struct catalog *c, const char *text, char name[DB_NAME_MAX + 1])
{
    const struct db_row *row = catalog_resolve(c, text);
    char names[DB_MEANINGS][DB_NAME_MAX + 1] = {""};

    (void)db_name_meanings(text, names);
    snprintf(name, DB_NAME_MAX + 1, "%s", row != NULL ? row->name : names[0]);
    return name;
}

const char *catalog_label(const struct catalog *c, const char *name)
{
    const char *label = db_label(name);

    return label == name || catalog_find(c, label) == NULL ? label : name;
}

/* ---- Shadows ------------------------------------------------------------------------------- */

/* A row's shadows are a Bloom filter. A false match only makes the user name the file exactly. */
static uint64_t shadow_of(const char *text)
{
    uint64_t hash = XXH3_64bits(text, strlen(text)), bits = 0;

    for (unsigned i = 0; i < 6; i++, hash /= 64) {
        bits |= UINT64_C(1) << hash % 64;
    }
    return bits;
}

void catalog_cast_shadow(struct catalog *c, const char *name)
{
    const char *label = db_label(name);
    char names[DB_MEANINGS][DB_NAME_MAX + 1];
    unsigned n = db_name_meanings(label, names);
    bool is_pattern = strpbrk(label, "*?[") != NULL;

    for (unsigned i = 1; i < n; i++) {
        struct db_row *row = catalog_find(c, names[i]);

        if (row != NULL) {
            row->shadows |= shadow_of(label);
        }
    }
    for (size_t i = 0; is_pattern && i < c->rows.n; i++) {
        if (fnmatch(label, db_label(catalog_at(c, i)->name), 0) == 0) {
            catalog_at(c, i)->shadows |= shadow_of(label);
        }
    }
}

bool catalog_is_shadowed(const struct catalog *c, const char *name, const char *text, char *why, size_t size)
{
    const struct db_row *row = catalog_find(c, name);
    char exact[DB_EXACT_MAX + 1];

    if (row == NULL || (~row->shadows & shadow_of(text)) != 0 || strcmp(text, db_exact(name, exact)) == 0) {
        return false;
    }
    snprintf(why, size, "%s was dropped already; for the other database that it may mean, use %s", text, exact);
    return true;
}

/* ---- Sums ---------------------------------------------------------------------------------- */

static void add_up(struct catalog *c, const struct db_row *row, size_t one)
{
    c->n_files[row->files] += one;
    c->n_pages[row->pages] += one;
    if (row->db == NULL) {
        c->n_asleep += one;
        c->n_guarded += row->guard.maps[0] != NULL ? one : 0;
        c->n_unguarded += row->guard.maps[0] == NULL && row->fsm.txid > 0 ? one : 0;
        c->asleep_bytes += (uint64_t)(ptrdiff_t)one * row->n_pages * row->page_size;
    }
}

void catalog_count(struct catalog *c, const struct db_row *row)
{
    add_up(c, row, 1);
}

void catalog_uncount(struct catalog *c, const struct db_row *row)
{
    add_up(c, row, (size_t)-1);
}

void catalog_set_files(struct catalog *c, struct db_row *row, enum row_files files)
{
    c->n_files[row->files]--;
    c->n_files[files]++;
    row->files = files;
}

void catalog_set_pages(struct catalog *c, struct db_row *row, enum row_pages pages)
{
    c->n_pages[row->pages]--;
    c->n_pages[pages]++;
    row->pages = pages;
}

void catalog_lack(struct catalog *c, struct db_row *row, uint64_t txid)
{
    row->needs_txid = txid > row->needs_txid ? txid : row->needs_txid;
    if (row->pages == PAGES_HERE) {
        catalog_set_pages(c, row, PAGES_LACKING);
    }
    if (row->db == NULL) {
        catalog_set_files(c, row, ROW_BEHIND);
    }
}

uint32_t catalog_outcomes(const struct catalog *c)
{
    uint32_t n = DB_OUTCOMES;

    while (n > OUTCOMES_LEAST && n * c->rows.n > (size_t)OUTCOMES_ALL) {
        n /= 2;
    }
    return n;
}

/* ---- Rows ---------------------------------------------------------------------------------- */

struct db_row *catalog_add(struct catalog *c, const char *name, enum row_files files)
{
    size_t n = strlen(name) + 1;
    struct db_row *row = calloc(1, sizeof *row + n);

    if (row == NULL) {
        return NULL;
    }
    row->name = memcpy(row->bytes, name, n);
    row->files = files;
    if (!name_list_add(&c->rows, row)) {
        free(row);
        return NULL;
    }
    catalog_count(c, row);
    return row;
}

void catalog_set_unreadable(struct catalog *c, struct db_row *row, const char *why)
{
    c->n_unreadable -= row->schema.why_unreadable != NULL;
    free(row->schema.why_unreadable);
    row->schema.why_unreadable = why[0] != '\0' ? strdup(why) : NULL;
    c->n_unreadable += row->schema.why_unreadable != NULL;
}

void catalog_remove(struct catalog *c, struct db_row *row)
{
    catalog_set_unreadable(c, row, "");
    catalog_uncount(c, row);
    name_list_remove(&c->rows, row);
    replica_guard_release(&row->guard);
    outcomes_close(&row->outcomes);
    free(row->tally);
    free(row);
}

void catalog_close(struct catalog *c)
{
    while (c->rows.n > 0) {
        catalog_remove(c, catalog_at(c, c->rows.n - 1));
    }
    name_list_free(&c->overtaken);
}

/* ---- Paths --------------------------------------------------------------------------------- */

static bool has_file(const struct catalog *c, const char *file)
{
    char name[DB_NAME_MAX + 1];

    return db_name_of_file(file, name) == NULL && catalog_find(c, name) != NULL;
}

const char *catalog_first_in(const struct catalog *c, const char *folder)
{
    char prefix[DB_PATH_BYTES];
    size_t n = (size_t)snprintf(prefix, sizeof prefix, "%s/", folder);
    size_t at = name_list_seek(&c->rows, prefix);
    const char *name = at < c->rows.n ? catalog_at(c, at)->name : "";

    return strncmp(name, prefix, n) == 0 ? name : NULL;
}

bool catalog_is_in_the_way(const struct catalog *c, const char *name)
{
    char path[DB_NAME_MAX + 8], *slash;

    snprintf(path, sizeof path, "%s%s", db_label(name), db_ending(name));
    if (catalog_first_in(c, path) != NULL) {
        return true;
    }
    while ((slash = strrchr(path, '/')) != NULL) {
        size_t side;

        *slash = '\0';
        side = db_side_file(path);
        if (has_file(c, path)) {
            return true;
        }
        if (side > 0) {
            path[side] = '\0';
            if (has_file(c, path)) {
                return true;
            }
        }
    }
    return false;
}

struct db_row *catalog_next(const struct catalog *c, struct catalog_walk *w)
{
    size_t at = name_list_seek(&c->rows, w->after);
    struct db_row *row = NULL;
    bool matches = false;

    at += at < c->rows.n && strcmp(catalog_at(c, at)->name, w->after) == 0;
    for (; !matches && at < c->rows.n && w->looks > 0; at++, w->looks--) {
        row = catalog_at(c, at);
        matches = w->pattern == NULL || fnmatch(w->pattern, db_label(row->name), 0) == 0;
    }
    if (row != NULL) {
        snprintf(w->after, sizeof w->after, "%s", row->name);
    }
    w->is_over = at == c->rows.n;
    return matches ? row : NULL;
}
