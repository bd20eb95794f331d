/* The objects in sqlite_schema, and how two versions of them differ. */
#ifndef FLOTILLA_SCHEMA_H
#define FLOTILLA_SCHEMA_H

#include "lib/btree/layout.h"
#include "lib/btree/page_map.h"

/* In the order of creation. sqlite_sequence follows the other tables, because a consumer's inserts
 * into those change it. */
enum object_kind { OBJECT_TABLE, OBJECT_SQLITE_TABLE, OBJECT_INDEX, OBJECT_VIEW, OBJECT_TRIGGER };

struct object
{
    struct tree tree; /* its root is 0 unless this is a table with pages */
    enum object_kind kind;
    bool is_reset, is_relisted; /* as in struct schema_change */
    int64_t rowid;
    char *name, *table, *sql;
    const char *owner;     /* the same; it is another object's name */
    struct layout *layout; /* NULL until it is needed */
    struct object *twin;   /* the same object in the other version, while both exist */
};

/* Zeroed, it is empty. Automatic indexes are left out. */
struct schema
{
    struct object *objects; /* by kind, then by rowid */
    size_t n;
};

/* Of sqlite_schema itself. */
extern const struct layout schema_layout;

/* The schema is to be closed after an error, too. */
int schema_read(struct schema *s, const struct side *side);
void schema_close(struct schema *s);

int schema_need_layout(struct object *table, const struct side *side);

/* Set twin in both versions, and is_reset in the new one. */
int schema_pair(struct schema *before, struct schema *after, const struct side sides[2]);
int schema_report(const struct schema *before, const struct schema *after,
                  const struct differ_sink *sink);

#endif
