/* Large transactions, as `flotilla status` and `flotilla watch` show them. */
#include "cli/status/large_text.h"

#include <stdlib.h>

#include "cli/base/cli.h"
#include "cli/base/fetch.h"

static void write_one(FILE *f, long long node, json_t *database)
{
    json_t *large = json_at(database, "large_transaction");
    json_t *left = json_at(large, "seconds_left");
    char *sent, *all;

    if (!json_is_object(large)) {
        return;
    }
    sent = format_bytes((uint64_t)json_number(large, "sent_bytes", 0));
    all = format_bytes((uint64_t)json_number(large, "bytes", 0));
    fprintf(f, "\n%s: node %lld is committing a large transaction: %s of %s sent",
            json_text(database, "name", "?"), node, sent, all);
    if (json_is_number(left)) {
        fprintf(f, ", %.0f s left", json_number_value(left));
    }
    fputc('\n', f);
    free(sent);
    free(all);
}

void large_write(FILE *f, json_t *status)
{
    json_t *list = json_at(status, "databases");

    for (size_t i = 0; i < json_array_size(list); i++) {
        write_one(f, json_number(status, "node_id", 0), json_array_get(list, i));
    }
}
