/* Finds rows by key when the order of keys is unknown: a temporary SQLite database of their places. */
#ifndef FLOTILLA_KEY_FILE_H
#define FLOTILLA_KEY_FILE_H

#include "lib/btree/layout.h"

struct key_file
{
    const struct side *side;
    const struct row_shape *shape;
    sqlite3 *db;
    sqlite3_stmt *add, *find;
};

/* The arguments are borrowed. The file is to be closed after an error, too. */
int key_file_open(struct key_file *f, const struct side *side, const struct row_shape *shape);
void key_file_close(struct key_file *f);

/* A place is any positive number. */
int key_file_add(struct key_file *f, const struct row_value *row, int64_t place);

/* Advance *place, from 0, to the next place that may have this row's key; to 0 if there is none. */
int key_file_find(struct key_file *f, const struct row_value *row, int64_t *place);

#endif
