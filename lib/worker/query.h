/* What a consumer asks for, and its cursor: a place (lib/wire/changes_frame.h) between two events, as text.
 *
 *   TXID-CHECKSUM-LIFE                after a transaction
 *   TXID-CHECKSUM-LIFE-tCOUNT-QUERY   after COUNT of its changes; with "s", of a snapshot's
 *
 * All but TXID are hexadecimal. QUERY is a hash of all that COUNT depends on. */
#ifndef FLOTILLA_CHANGES_QUERY_H
#define FLOTILLA_CHANGES_QUERY_H

#include "lib/wire/changes_frame.h"

#define QUERY_TABLES_BYTES 4096
#define QUERY_CURSOR_BYTES 96
#define QUERY_TOO_MANY_TABLES "the tables' names may have 4095 bytes in all"

struct changes_query
{
    char db[DB_NAME_MAX + 1];
    uint64_t life;
    uint64_t history_from; /* not 0: the caller's reach (lib/history/reach.h); query_equal ignores it */
    unsigned form;      /* enum changes_form */
    bool is_for_member; /* whose history has a gap; this node must not ask others in turn */
    uint32_t tables_bytes;
    char tables[QUERY_TABLES_BYTES]; /* names, each with its NUL; none: all tables */
};

/* False: there is no room for it. */
bool query_add_table(struct changes_query *q, const char *table);
bool query_has_table(const struct changes_query *q, const char *table);
bool query_equal(const struct changes_query *a, const struct changes_query *b);

/* Returns out. */
const char *query_cursor(const struct changes_query *q, const struct changes_place *p,
                         char out[QUERY_CURSOR_BYTES]);

/* Read a cursor, a txid or "now". Returns NULL, or what is wrong with the text. */
const char *query_parse_place(const struct changes_query *q, const char *text, struct changes_place *out);

#endif
