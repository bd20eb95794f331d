/* flotilla history --from URL, and --verify: a row for each line of an archive. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "cli/backup/archive_reader.h"
#include "cli/backup/history.h"

struct survey
{
    struct archive_reader reader;
    unsigned *n_faults; /* owned; of each line. NULL: they are not verified */
};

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

static json_t *gaps_json(const struct inventory *inv)
{
    json_t *gaps = must(json_array());

    for (uint64_t first, last = 0; inventory_next_gap(inv, &first, &last);) {
        json_array_append_new(gaps, must(json_pack("{s:o, s:o}", "from", json_sprintf("%" PRIu64, first),
                                                   "to", json_sprintf("%" PRIu64, last))));
    }
    return gaps;
}

/* n_faults NULL: it was not verified. */
static json_t *line_json(const struct archived_line *l, const unsigned *n_faults)
{
    const struct inventory *inv = &l->inv;
    char time[MOMENT_TIME_BYTES], id[CLUSTER_ID_BYTES];

    return must(json_pack(
        "{s:s, s:s, s:s, s:o, s:o, s:o, s:s?, s:I, s:I, s:o}", "database", db_label(l->db), "folder",
        inv->line.name, "cluster", archive_cluster_id(l->cluster, id), "from", moment_json(&inv->from),
        "to", moment_json(&inv->to), "gaps", gaps_json(inv), "dropped_at",
        label_is_dropped(&inv->label) ? moment_exact_time(inv->label.dropped_us, time) : NULL, "files",
        (json_int_t)count_files(inv), "size_bytes", (json_int_t)inv->bytes, "faults",
        n_faults != NULL ? json_integer(*n_faults) : json_null()));
}

static void add_state(struct table *t, const struct archived_line *l, const unsigned *n_faults)
{
    static const char *const states[LINE_STATES] = {"", ", dropped", ", dropped, its end may be missing",
                                                    ", the cluster continued from a different state"};
    const struct inventory *inv = &l->inv;
    char text[MOMENT_WHY_BYTES] = "";
    enum colour colour = COLOUR_NONE;

    if (n_faults != NULL && !inventory_has_expired(inv)) {
        add_reason(text, FLO_OK, *n_faults > 0 ? ", damaged" : ", whole");
        colour = *n_faults > 0 ? COLOUR_BAD : COLOUR_GOOD;
    }
    add_reason(text, FLO_OK, "%s", states[inv->label.state]);
    if (!inv->label.is_written) {
        add_reason(text, FLO_OK, ", empty");
    } else if (inv->copies.n == 0) {
        add_reason(text, FLO_OK, inventory_has_expired(inv) ? ", expired" : ", its copy is missing");
    }
    for (uint64_t first, last = 0; inventory_next_gap(inv, &first, &last);) {
        add_reason(text, FLO_OK, ", gap from %" PRIu64 " to %" PRIu64, first, last);
    }
    table_cell(t, colour, "%s", text + strspn(text, ", "));
}

static void add_row(struct table *t, const struct archived_line *l, const unsigned *n_faults)
{
    const struct inventory *inv = &l->inv;
    char time[MOMENT_TIME_BYTES], *size = format_bytes(inv->bytes);

    table_cell(t, COLOUR_NONE, "%s", db_label(l->db));
    table_cell(t, COLOUR_NONE, "%s", inv->line.name);
    for (const struct moment *m = &inv->from; m != NULL; m = m == &inv->from ? &inv->to : NULL) {
        table_cell(t, COLOUR_NONE, "%" PRIu64, m->position.txid);
        table_cell(t, COLOUR_NONE, "%s", m->position.txid > 0 ? moment_time(m->time_us, time) : "");
    }
    table_cell(t, COLOUR_NONE, "%zu", count_files(inv));
    table_cell(t, COLOUR_NONE, "%s", size);
    add_state(t, l, n_faults);
    free(size);
}

/* Of one name, the newest line comes first. Clusters are named if there are several. */
static void show(const struct survey *s, bool as_json)
{
    static const char *const headers[] = {"DATABASE", "FOLDER", "FROM", "AT",    "TO",
                                          "AT",       "FILES",  "SIZE", "STATE", "CLUSTER"};
    const struct archive_reader *r = &s->reader;
    json_t *lines = must(json_array());
    char id[CLUSTER_ID_BYTES];
    bool has_several = false;
    struct table t;

    for (size_t i = 0; i < r->n; i++) {
        has_several |= r->lines[i].cluster != r->lines[0].cluster;
    }
    table_init(&t, sizeof headers / sizeof *headers - !has_several, headers);
    for (size_t first = 0, end; first < r->n; first = end) {
        end = archive_next_name(r, first);
        for (size_t i = end; i-- > first;) {
            const unsigned *n_faults = s->n_faults != NULL ? &s->n_faults[i] : NULL;

            if (r->lines[i].rc != FLO_OK) {
                continue;
            }
            json_array_append_new(lines, line_json(&r->lines[i], n_faults));
            add_row(&t, &r->lines[i], n_faults);
            if (has_several) {
                table_cell(&t, COLOUR_NONE, "%s", archive_cluster_id(r->lines[i].cluster, id));
            }
        }
    }
    if (as_json) {
        print_json(must(json_pack("{s:O}", "databases", lines)));
    } else {
        table_print(&t, stdout);
    }
    table_close(&t);
    json_decref(lines);
}

/* ---- Verifying ----------------------------------------------------------------------------- */

static uint64_t bytes_of(void *survey, size_t i)
{
    return inventory_database_bytes(&((struct survey *)survey)->reader.lines[i].inv);
}

static int verify(void *survey, size_t i, struct store *store)
{
    struct survey *s = survey;
    struct inventory inv = s->reader.lines[i].inv;
    struct draft d;
    int rc = archive_draft(store, &d);

    inv.line.store = store;
    if (rc == FLO_OK && s->reader.lines[i].rc == FLO_OK) {
        rc = retrieve_verify(&inv, &d, &s->n_faults[i]);
    }
    draft_close(&d);
    return rc;
}

static void verified(void *survey, size_t i, int rc, const char *why)
{
    if (rc != FLO_OK) {
        ((struct survey *)survey)->reader.lines[i].rc = rc;
        complain("%s", why);
    }
}

static int judge(const struct survey *s, const struct args *a)
{
    const struct archive_reader *r = &s->reader;
    unsigned n_faults = 0;
    int rc = CLI_OK;

    for (size_t i = 0; i < r->n; i++) {
        if (r->lines[i].rc != FLO_OK) {
            complain("%s could not be read", r->lines[i].inv.line.name);
            rc = archive_exit_code(r->lines[i].rc);
        }
        n_faults += s->n_faults != NULL ? s->n_faults[i] : 0;
        r->lines[i].cluster->counts = true;
    }
    for (size_t i = 0; i < r->n_clusters && a->verify && a->words[0] == NULL; i++) {
        if (r->clusters[i].counts && !archive_knows_all(&r->clusters[i])) {
            rc = CLI_REFUSED;
        }
    }
    if (n_faults > 0) {
        complain("%u file%s damaged or missing; a restore uses others where it can, or names the "
                 "nearest restorable moment. If you move a damaged file aside, the leader resends "
                 "it if the latest state needs it",
                 n_faults, n_faults == 1 ? " is" : "s are");
        rc = CLI_REFUSED;
    }
    return rc;
}

int history_of_archive(const char *url, const struct args *a)
{
    struct survey s = {.n_faults = NULL};
    struct archive_reader *r = &s.reader;
    int rc = archive_reader_open(r, url, a);

    if (rc == CLI_OK && a->verify) {
        s.n_faults = must(calloc(r->n, sizeof *s.n_faults));
        archive_run_jobs(r, &(struct archive_jobs){"verify", r->n, &s, verify, verified, bytes_of});
    }
    if (rc == CLI_OK) {
        show(&s, a->json);
        rc = judge(&s, a);
    }
    free(s.n_faults);
    archive_reader_close(r);
    return rc;
}
