/* See status_local_files.h. */
#include "cli/status/status_local_files.h"

#include <stdlib.h>

#include "cli/base/cli.h"
#include "lib/directory/local_files.h"

static void show_entry(long long node, json_t *entry)
{
    long long n_files = json_number(entry, "files", 0);
    bool is_partial = json_flag(entry, "partial");
    char *size = format_bytes((uint64_t)json_number(entry, "size_bytes", 0));

    printf("  node %lld: %s  ", node, json_text(entry, "name", "?"));
    if (n_files == 0) {
        printf("the daemon cannot read this folder\n");
    } else if (n_files == 1 && !is_partial) {
        printf("%s\n", size);
    } else {
        printf("%lld%s files, %s\n", n_files, is_partial ? " or more" : "", size);
    }
    free(size);
}

void status_local_files_show(const struct fetch *f, unsigned n)
{
    bool has_heading = false;

    for (unsigned i = 0; i < n; i++) {
        json_t *entries = json_at(f[i].json, "local_files.entries");
        long long node = json_number(f[i].json, "node_id", 0);
        long long omitted = json_number(f[i].json, "local_files.omitted_files", 0);

        if (!has_heading && json_array_size(entries) > 0) {
            printf("\nNot replicated (see " LOCAL_FILES_MANUAL "):\n");
            has_heading = true;
        }
        for (size_t k = 0; k < json_array_size(entries); k++) {
            show_entry(node, json_array_get(entries, k));
        }
        if (omitted > 0) {
            printf("  node %lld: and %lld more\n", node, omitted);
        }
    }
}
