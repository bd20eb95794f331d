/* See table_watch.h. */
#include "workers/changes/table_watch.h"

#include <string.h>

static void remove_name(struct unknown_tables *u, const char *table)
{
    for (uint32_t at = 0; at < u->n_bytes;) {
        uint32_t n = (uint32_t)strlen(u->names + at) + 1;

        if (sqlite3_stricmp(u->names + at, table) == 0) {
            u->n_bytes -= n;
            memmove(u->names + at, u->names + at + n, u->n_bytes - at);
        } else {
            at += n;
        }
    }
}

static int see_object(void *u, const struct schema_change *c)
{
    if (strcmp(c->type, "table") == 0) {
        remove_name(u, c->name);
    }
    return FLO_OK;
}

int unknown_tables_begin(struct unknown_tables *u, const struct changes_query *q, struct differ *differ,
                         const struct page_source *source, struct output *o)
{
    int rc = FLO_OK;

    unknown_tables_take(u, (struct wire_blob){(const uint8_t *)q->tables, q->tables_bytes});
    remove_name(u, ""); /* which selects the pragmas */
    if (u->n_bytes > 0) {
        rc = differ_list_schema(differ, source, &(struct differ_sink){.data = u, .schema = see_object});
    }
    if (rc == FLO_OK && u->n_bytes > 0) {
        output_note(o, UNKNOWN_TABLES_CODE, u->names, u->n_bytes);
    }
    return rc;
}

void unknown_tables_update(struct unknown_tables *u, const struct schema_change *c, struct output *o)
{
    uint32_t before = u->n_bytes;

    see_object(u, c);
    if (u->n_bytes != before) {
        output_note(o, UNKNOWN_TABLES_CODE, u->names, u->n_bytes);
    }
}
