/* How a table's rows are stored, from its CREATE TABLE. */
#ifndef FLOTILLA_LAYOUT_H
#define FLOTILLA_LAYOUT_H

#include "lib/btree/btree.h"
#include "lib/btree/change.h"

struct column
{
    int position;      /* among all columns, including VIRTUAL ones */
    unsigned field;    /* its place in a record */
    char *type;        /* as declared */
    bool is_rowid;     /* INTEGER PRIMARY KEY */
    bool is_real;      /* whole numbers are stored as integers */
    bool is_generated;
    bool has_default;  /* other than NULL */
    struct row_value missing; /* its value in records from before ADD COLUMN */
};

struct key_order
{
    char *collation;
    bool is_descending;
};

/* Owns all that it points to, except shape.table. */
struct layout
{
    struct row_shape shape;
    struct column *columns;
    char **names;
    unsigned *key;
    struct key_order *orders; /* one for each column of the key */
    unsigned n_fields;
    int n_positions;
    bool is_without_rowid, is_strict;
};

/* FLO_VERSION: our SQLite cannot parse the statement. */
int layout_parse(const struct side *side, const char *table, const char *sql, struct layout **out);
void layout_free(struct layout *l);

/* True if every old record means the same in the new layout: columns were at most renamed, or added
 * as ALTER TABLE can. */
bool layout_extends(const struct layout *before, const struct layout *after);

/* The same type and bits: 1 is not 1.0, and 0.0 is not -0.0. Nor is an unsure value a stored one. */
bool row_value_equal(const struct row_value *a, const struct row_value *b);

#endif
