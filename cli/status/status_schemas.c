/* See status_schemas.h. */
#include "cli/status/status_schemas.h"

#include "cli/base/cli.h"
#include "lib/dialect/dialect.h"

void status_schemas_show(const struct fetch *f, unsigned n)
{
    bool has_any = false;

    for (unsigned i = 0; i < n; i++) {
        json_t *list = json_at(f[i].json, "sqlite.unreadable"), *entry;
        long long node = json_number(f[i].json, "node_id", 0);
        long long more = json_number(f[i].json, "sqlite.unreadable_count", 0) - (long long)json_array_size(list);
        size_t k;

        json_array_foreach(list, k, entry) {
            say(stdout, "%s  node %lld: %s: %s\n", has_any ? "" : "\nSchemas that a node cannot read:\n", node,
                json_text(entry, "database", "?"), json_text(entry, "reason", "?"));
            has_any = true;
        }
        if (more > 0) {
            printf("  node %lld: and %lld more databases\n", node, more);
        }
    }
    if (has_any) {
        puts("  Replication, backup and restore work. For SQL over HTTP,\n  " DIALECT_ADVICE ".");
    }
}
