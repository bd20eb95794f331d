/* The rows that a transaction has changed, as the differ reports them.
 *
 * Changes are net effects, and come in an order in which they can be applied by key:
 *
 *   - the schema's: what was dropped, tables last; what was altered, and then what was created, tables
 *     first; the pragmas
 *   - then table by table: the deleted rows, then the created and updated ones
 *
 * A row whose key or rowid has changed is deleted and created. A dropped table has no rows.
 * The result depends only on the two databases and the sink, so it is the same on every node, wherever its differ
 * began. Cursors count changes, so a new order needs a new DIFFER_ORDER.
 *
 * Errors: a source's or a sink's own, with why untouched unless it is FLO_NOMEM. Else with a sentence in
 * why: FLO_CORRUPT: the pages are no valid database; FLO_VERSION: a table whose rows are wanted needs a newer
 * SQLite; FLO_TOOBIG, FLO_NOMEM, FLO_FULL, FLO_IO. The differ can then only be closed. */
#ifndef FLOTILLA_CHANGE_H
#define FLOTILLA_CHANGE_H

#include <stddef.h>
#include <stdint.h>

#define DIFFER_ORDER 1

struct row_value
{
    int type; /* SQLITE_INTEGER and so on */
    int64_t integer;
    double real;
    const uint8_t *bytes; /* text is converted from UTF-16, and need not be valid UTF-8 */
    size_t n;
    bool is_unsure; /* the row is older than the column, and SQLite's versions read its DEFAULT differently */
};

/* True if SQLite's versions read this DEFAULT differently in a record that lacks the column (layout.c). */
bool row_default_is_unsure(const char *by_default, const char *type);

/* VIRTUAL generated columns are left out, because they are not in the pages. */
struct row_shape
{
    const char *table;
    const char *const *columns;
    unsigned n_columns;
    const unsigned *key; /* the columns of the declared primary key, in its order */
    unsigned n_key;
    bool has_hidden_rowid; /* the table has a rowid, and no INTEGER PRIMARY KEY */
};

/* Both rows have the shape that the table has after the transaction. */
struct row_change
{
    const struct row_shape *shape;
    int64_t rowid;
    const struct row_value *before, *after; /* NULL: the row was created, or deleted */
};

struct schema_change
{
    const char *type;           /* as in sqlite_schema; "pragma" for user_version and application_id */
    const char *name, *table;   /* table is "" for a pragma */
    const char *before, *after; /* SQL; NULL: the object was created, or dropped */
    const char *old_name;       /* NULL unless a table was renamed and has kept its rows */
    const char *owner;          /* the virtual table that keeps its data in this table, or NULL */
    const char *old_owner;      /* the same, before a table was altered */
    bool is_reset;              /* the table's old rows are void, and all its rows follow as created */
    bool is_relisted;           /* it is reset only because names have changed */
};

/* Arguments are valid during the call. */
struct differ_sink
{
    void *data;
    bool (*wants_rows)(void *data, const char *table);
    int (*schema)(void *data, const struct schema_change *change);
    int (*row)(void *data, const struct row_change *change);

    /* The sink keeps a copy of the tables that it wants. So it also gets their shadow tables, and all rows of
     * a table that is renamed to one of them. */
    bool keeps_copy;
};

#endif
