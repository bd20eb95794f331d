/* There is one pass for each side, which looks up each of its rows on the other side. No row is kept.
 * Usually the other side's scan just moves along. If only the application knows the order of the keys,
 * it does so until two keys differ, and its remaining rows are then listed in a key file. The result is the
 * same either way. */
#include "workers/changes/rows.h"

#include <stdlib.h>
#include <string.h>

#include "workers/changes/key_file.h"
#include "lib/btree/record.h"
#include "lib/base/error.h"

#define COMPARE(a, b) (((a) > (b)) - ((a) < (b)))
#define CELL_BITS 16 /* of a place in the key file; the page number is above them */

enum match { MATCH_NONE, MATCH_KEY, MATCH_CELL };

struct join
{
    const struct page_map *map;
    const struct layout *layout;
    const struct differ_sink *sink;
    struct scan *scans; /* BEFORE and AFTER */
    struct record records[2];
    bool is_order_known; /* of a table WITHOUT ROWID */
};

static int read_row(struct join *j, int k)
{
    return record_read(&j->records[k], &j->scans[k], j->layout);
}

static int read_both(struct join *j)
{
    int rc = read_row(j, BEFORE);

    return rc == FLO_OK ? read_row(j, AFTER) : rc;
}

/* ---- Comparing the two current rows ---- */

/* True if the rows are the same for certain, without decoding them. */
static bool is_same_cell(const struct join *j)
{
    const struct cell *a = &j->scans[BEFORE].cell, *b = &j->scans[AFTER].cell;

    return a->n_payload == b->n_payload && a->n_local == b->n_local && a->overflow == b->overflow &&
           !page_map_is_hot(j->map, a->overflow) && memcmp(a->local, b->local, a->n_local) == 0 &&
           j->map->sides[BEFORE].encoding == j->map->sides[AFTER].encoding;
}

static bool is_same_column(const struct join *j, unsigned i)
{
    return row_value_equal(&j->records[BEFORE].values[i], &j->records[AFTER].values[i]);
}

/* Keys that are merely equivalent, as 1 and 1.0 are, count as changed. */
static enum match match_keys(const struct join *j)
{
    for (unsigned i = 0; i < j->layout->shape.n_key; i++) {
        if (!is_same_column(j, j->layout->key[i])) {
            return MATCH_NONE;
        }
    }
    return MATCH_KEY;
}

static bool is_same_row(const struct join *j)
{
    for (unsigned i = 0; i < j->layout->shape.n_columns; i++) {
        if (!is_same_column(j, i)) {
            return false;
        }
    }
    return true;
}

/* SQLite orders UTF-16 by its own bytes, and ignores DESC before schema format 4. */
static bool is_order_known(const struct layout *l, const struct side *side)
{
    for (unsigned i = 0; i < l->shape.n_key; i++) {
        if (sqlite3_stricmp(l->orders[i].collation, "BINARY") != 0 &&
            sqlite3_stricmp(l->orders[i].collation, "NOCASE") != 0) {
            return false;
        }
    }
    return side->encoding == SQLITE_UTF8 && side->schema_format >= 4 &&
           l->n_fields == l->shape.n_columns;
}

/* https://www.sqlite.org/datatype3.html#sort_order */
static int compare_values(const struct row_value *a, const struct row_value *b, const char *collation)
{
    static const int ranks[] = {[SQLITE_NULL] = 0, [SQLITE_INTEGER] = 1, [SQLITE_FLOAT] = 1,
                                [SQLITE_TEXT] = 2, [SQLITE_BLOB] = 3};
    size_t n = a->n < b->n ? a->n : b->n;
    int order;

    if (ranks[a->type] != ranks[b->type]) {
        return ranks[a->type] - ranks[b->type];
    }
    if (a->type == SQLITE_INTEGER && b->type == SQLITE_INTEGER) {
        return COMPARE(a->integer, b->integer);
    }
    if (ranks[a->type] < ranks[SQLITE_TEXT]) { /* the unused member is 0 */
        return COMPARE((long double)a->integer + a->real, (long double)b->integer + b->real);
    }
    if (a->type == SQLITE_TEXT && sqlite3_stricmp(collation, "NOCASE") == 0) {
        order = sqlite3_strnicmp((const char *)a->bytes, (const char *)b->bytes, (int)n);
    } else {
        order = memcmp(a->bytes, b->bytes, n);
    }
    return order != 0 ? COMPARE(order, 0) : COMPARE(a->n, b->n);
}

/* Negative if the row of side k comes first. */
static int compare_keys(const struct join *j, int k)
{
    const struct layout *l = j->layout;

    for (unsigned i = 0; i < l->shape.n_key; i++) {
        int order = compare_values(&j->records[k].values[l->key[i]], &j->records[!k].values[l->key[i]],
                                   l->orders[i].collation);

        if (order != 0) {
            return l->orders[i].is_descending ? -order : order;
        }
    }
    return 0;
}

/* ---- Moving the other side's scan to the row of side k. Without one, *match is left alone. ---- */

static int find_by_rowid(struct join *j, int k, enum match *match)
{
    struct scan *other = &j->scans[!k];
    int64_t rowid = j->scans[k].cell.rowid;
    int rc = FLO_OK;

    while (rc == FLO_OK && other->has_row && other->cell.rowid < rowid) {
        rc = scan_next(other);
    }
    if (rc != FLO_OK || !other->has_row || other->cell.rowid != rowid) {
        return rc;
    }
    *match = is_same_cell(j) ? MATCH_CELL : MATCH_KEY;
    if (*match == MATCH_KEY && j->layout->shape.has_hidden_rowid && j->layout->shape.n_key > 0) {
        rc = read_both(j);
        if (rc == FLO_OK) {
            *match = match_keys(j);
        }
    }
    return rc;
}

static int find_by_order(struct join *j, int k, enum match *match)
{
    struct scan *other = &j->scans[!k];
    int rc = FLO_OK;

    for (; rc == FLO_OK && other->has_row; rc = scan_next(other)) {
        if (is_same_cell(j)) {
            *match = MATCH_CELL;
            return scan_next(other); /* so that the next row need not be decoded either */
        }
        rc = read_both(j);
        if (rc != FLO_OK) {
            break;
        }
        if (compare_keys(j, k) <= 0) {
            *match = match_keys(j);
            break;
        }
    }
    return rc;
}

static int find_in_file(struct join *j, int k, struct key_file *file, enum match *match)
{
    int64_t place = 0;
    int rc = read_row(j, k);

    while (rc == FLO_OK && *match == MATCH_NONE) {
        rc = key_file_find(file, j->records[k].values, &place);
        if (rc != FLO_OK || place == 0) {
            break;
        }
        rc = scan_seek(&j->scans[!k], place >> CELL_BITS, place % (1 << CELL_BITS));
        if (rc == FLO_OK) {
            rc = read_row(j, !k);
        }
        if (rc == FLO_OK) {
            *match = match_keys(j);
        }
    }
    return rc;
}

static int fill_file(struct join *j, int k, struct key_file *file)
{
    struct scan *s = &j->scans[k];
    int rc = key_file_open(file, s->side, &j->layout->shape);

    while (rc == FLO_OK && s->has_row) {
        rc = read_row(j, k);
        if (rc == FLO_OK) {
            rc = key_file_add(file, j->records[k].values,
                              (int64_t)s->page.pgno << CELL_BITS | (s->next_cell - 1));
        }
        if (rc == FLO_OK) {
            rc = scan_next(s);
        }
    }
    return rc;
}

static int find_in_step(struct join *j, int k, struct key_file *file, enum match *match)
{
    if (!j->scans[!k].has_row) {
        return FLO_OK;
    }
    if (is_same_cell(j)) {
        *match = MATCH_CELL;
        return FLO_OK;
    }
    int rc = read_both(j);

    if (rc != FLO_OK || (*match = match_keys(j)) == MATCH_KEY) {
        return rc;
    }
    rc = fill_file(j, !k, file);
    return rc == FLO_OK ? find_in_file(j, k, file, match) : rc;
}

/* ---- Reporting ---- */

static int report_row(struct join *j, int k, struct key_file *file)
{
    enum match match = MATCH_NONE;
    int rc;

    if (!j->layout->is_without_rowid) {
        rc = find_by_rowid(j, k, &match);
    } else if (j->is_order_known) {
        rc = find_by_order(j, k, &match);
    } else if (file->db == NULL) {
        rc = find_in_step(j, k, file, &match);
    } else {
        rc = find_in_file(j, k, file, &match);
    }
    if (rc != FLO_OK || match == MATCH_CELL || (match == MATCH_KEY && k == BEFORE)) {
        return rc;
    }
    rc = match == MATCH_KEY ? read_both(j) : read_row(j, k);
    if (rc != FLO_OK || (match == MATCH_KEY && is_same_row(j))) {
        return rc;
    }
    struct row_change change = {
        .shape = &j->layout->shape,
        .rowid = j->scans[k].cell.rowid,
        .before = k == BEFORE || match == MATCH_KEY ? j->records[BEFORE].values : NULL,
        .after = k == AFTER ? j->records[AFTER].values : NULL};

    return j->sink->row(j->sink->data, &change);
}

static int report_side(struct join *j, int k)
{
    const struct side *sides = j->map->sides;
    struct key_file file = {0};
    int rc = scan_first(&j->scans[k], &sides[k], &j->map->spans[k]);

    if (rc != FLO_OK || !j->scans[k].has_row) {
        return rc;
    }
    rc = scan_first(&j->scans[!k], &sides[!k], &j->map->spans[!k]);
    while (rc == FLO_OK && j->scans[k].has_row) {
        rc = report_row(j, k, &file);
        if (rc == FLO_OK && j->layout->is_without_rowid && !j->is_order_known && file.db == NULL) {
            rc = scan_next(&j->scans[!k]); /* stay in step */
        }
        if (rc == FLO_OK) {
            rc = scan_next(&j->scans[k]);
        }
    }
    key_file_close(&file);
    return rc;
}

int rows_report(const struct page_map *map, const struct layout *layout, const struct differ_sink *sink)
{
    struct scan scans[2];
    struct join j = {.map = map, .layout = layout, .sink = sink, .scans = scans};

    j.is_order_known = is_order_known(layout, &map->sides[BEFORE]) &&
                       is_order_known(layout, &map->sides[AFTER]);
    int rc = report_side(&j, BEFORE);

    if (rc == FLO_OK) {
        rc = report_side(&j, AFTER);
    }
    record_close(&j.records[BEFORE]);
    record_close(&j.records[AFTER]);
    return rc;
}
