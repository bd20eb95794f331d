/* flotilla history --from URL, and --verify: a row for each line of an archive. */
#include <inttypes.h>
#include <stdlib.h>

#include "cli/archive_reader.h"
#include "cli/history.h"
#include "core/error.h"

static json_t *moment_json(const struct moment *m)
{
    char time[MOMENT_TIME_BYTES];

    return m->position.txid == 0
               ? json_null()
               : must(json_pack("{s:o, s:s}", "txid", json_sprintf("%" PRIu64, m->position.txid),
                                "time", moment_exact_time(m->time_us, time)));
}

static size_t count_files(const struct inventory *inv)
{
    return inv->copies.n + inv->merged.n + inv->slices.n;
}

/* n_faults < 0: it was not verified. */
static json_t *line_json(const char *db, const struct inventory *inv, int n_faults)
{
    char time[MOMENT_TIME_BYTES];

    return must(json_pack("{s:s, s:s, s:o, s:o, s:s?, s:I, s:I, s:o}", "database", db_label(db),
                          "folder", inv->line.name, "from", moment_json(&inv->from), "to",
                          moment_json(&inv->to), "dropped_at",
                          inv->dropped_us != 0 ? moment_exact_time(inv->dropped_us, time) : NULL,
                          "files", (json_int_t)count_files(inv), "size_bytes",
                          (json_int_t)inv->bytes, "faults",
                          n_faults >= 0 ? json_integer(n_faults) : json_null()));
}

static void add_row(struct table *t, const char *db, const struct inventory *inv, int n_faults)
{
    char time[MOMENT_TIME_BYTES], *size = format_bytes(inv->bytes);

    table_cell(t, COLOUR_NONE, "%s", db_label(db));
    table_cell(t, COLOUR_NONE, "%s", inv->line.name);
    for (const struct moment *m = &inv->from; m != NULL; m = m == &inv->from ? &inv->to : NULL) {
        table_cell(t, COLOUR_NONE, "%" PRIu64, m->position.txid);
        table_cell(t, COLOUR_NONE, "%s", m->position.txid > 0 ? moment_time(m->time_us, time) : "");
    }
    table_cell(t, COLOUR_NONE, "%zu", count_files(inv));
    table_cell(t, COLOUR_NONE, "%s", size);
    table_cell(t,
               n_faults > 0    ? COLOUR_BAD
               : n_faults == 0 ? COLOUR_GOOD
                               : COLOUR_NONE,
               "%s%s%s",
               n_faults > 0    ? "damaged"
               : n_faults == 0 ? "whole"
                               : "",
               n_faults >= 0 && inv->dropped_us != 0 ? ", " : "",
               inv->dropped_us != 0 ? "dropped" : "");
    free(size);
}

static int verify(struct archive_reader *r, const struct inventory *inv, int *n_faults)
{
    unsigned n = 0;
    struct draft d;
    int rc = archive_reader_draft(r, &d),
        read = rc == CLI_OK ? retrieve_verify(inv, &d, &n) : FLO_OK;

    draft_close(&d);
    *n_faults = (int)n;
    return read == FLO_OK ? rc : archive_reader_failed(r, read);
}

int history_of_archive(const char *url, const struct args *a)
{
    static const char *const headers[] = {"DATABASE", "FOLDER", "FROM", "AT",   "TO",
                                          "AT",       "FILES",  "SIZE", "STATE"};
    json_t *lines = must(json_array());
    struct archive_reader r;
    struct table t;
    int rc = archive_reader_open(&r, url, a->words[0], a), all_faults = 0;

    table_init(&t, sizeof headers / sizeof *headers, headers);
    for (size_t i = 0; rc == CLI_OK && i < r.n; i++) {
        struct inventory inv;
        int n_faults = -1;

        rc = archive_reader_take(&r, i, &inv);
        rc = rc == CLI_OK && a->verify ? verify(&r, &inv, &n_faults) : rc;
        all_faults += n_faults > 0 ? n_faults : 0;
        add_row(&t, r.lines[i].db, &inv, n_faults);
        json_array_append_new(lines, line_json(r.lines[i].db, &inv, n_faults));
        inventory_close(&inv);
    }
    if (rc == CLI_OK && a->json) {
        print_json(must(json_pack("{s:O}", "databases", lines)));
    } else if (rc == CLI_OK) {
        table_print(&t, stdout);
    }
    if (rc == CLI_OK && all_faults > 0) {
        complain("%d file%s damaged or missing; a restore uses others where it can, or names the "
                 "nearest whole "
                 "moment",
                 all_faults, all_faults == 1 ? " is" : "s are");
        rc = CLI_REFUSED;
    }
    table_close(&t);
    json_decref(lines);
    archive_reader_close(&r);
    return rc;
}
