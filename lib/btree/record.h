/* The values of a row, from its cell and its overflow pages. */
#ifndef FLOTILLA_RECORD_H
#define FLOTILLA_RECORD_H

#include "lib/btree/layout.h"

/* Memory, or for a large row a mapped temporary file, which does not count against RLIMIT_DATA. */
struct room
{
    void *data;
    size_t size;
};

/* Zeroed, it is ready for use with one side and one layout. */
struct record
{
    struct row_value *values; /* one for each column; valid until the next row is read */
    uint32_t pgno, next_cell; /* where the scan stood */
    struct room payload, text;
};

/* Decode the scan's row, unless the record has it already. */
int record_read(struct record *r, const struct scan *s, const struct layout *l);
void record_close(struct record *r);

#endif
