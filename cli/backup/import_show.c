/* What `flotilla import` and `flotilla restore` print in the end; see import.h. */
#include "cli/base/cli.h"
#include "cli/base/fetch.h"
#include "cli/backup/import.h"

static void show_table(const struct source *s, const struct imported *im)
{
    static const char *const headers[] = {"DATABASE", "TXID",  "PAGES",
                                          "BYTES",    "SECONDS"};
    struct table t;

    table_init(&t, 5, headers);
    table_cell(&t, COLOUR_NONE, "%s", im->name);
    table_cell(&t, COLOUR_NONE, "%s", im->txid);
    table_cell(&t, COLOUR_NONE, "%u", s->n_pages);
    table_cell(&t, COLOUR_NONE, "%llu",
               (unsigned long long)s->n_pages * s->page_size);
    table_cell(&t, COLOUR_NONE, "%.1f", im->seconds);
    table_print(&t, stdout);
    table_close(&t);
}

json_t *import_json(const struct source *s, const struct imported *im)
{
    const char *sum = im->checksum[0] != '\0' ? im->checksum : NULL;

    return must(json_pack(
        "{s:s, s:s, s:s?, s:I, s:I, s:I, s:f}", "database", im->name, "txid", im->txid,
        "checksum", sum, "page_size", (json_int_t)s->page_size, "pages",
        (json_int_t)s->n_pages, "size_bytes",
        (json_int_t)s->n_pages * s->page_size, "seconds", im->seconds));
}

void import_show(const struct source *s, const struct imported *im, bool as_json)
{
    if (as_json) {
        print_json(import_json(s, im));
    } else {
        show_table(s, im);
    }
}
