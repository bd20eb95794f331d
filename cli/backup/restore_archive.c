/* flotilla restore --from URL: choose a line for each database (lib/archive/choice.h), build their moments
 * in temporary files, many at once, and restore these. One that fails does not keep the
 * others from being restored, unless the node has died. A second run skips what the first has done. */
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "cli/backup/archive_reader.h"
#include "cli/base/process.h"
#include "cli/backup/restore.h"

#define SMALL_BYTES (4u << 20) /* such databases wait mostly for round trips, and so go side by side */

struct item
{
    struct choice choice;
    struct draft draft;
    bool in_doubt;  /* restore_new() may have committed it */
    json_t *result; /* owned; NULL: it is not restored yet */
};

struct run
{
    struct restore_to *to;
    struct archive_reader reader;
    struct moment_wanted wanted;
    bool is_all;
    bool is_parallel; /* small new databases are restored by the threads that build them */
    atomic_bool is_node_gone; /* the remaining databases fail without waiting for the node */
    struct item *items; /* owned */
    size_t n_items, n_failed;
    int worst;
};

static void fail(struct run *run, const char *db, int exit_code)
{
    complain("%s %s restored", db_label(db), exit_code == CLI_TIMEOUT ? "may or may not have been" : "was not");
    run->n_failed++;
    run->worst = exit_code > run->worst ? exit_code : run->worst;
}

/* ---- Which cluster ------------------------------------------------------------------------- */

static void add_cluster_row(struct table *t, const struct archive_reader *r,
                            const struct archived_cluster *c)
{
    char id[CLUSTER_ID_BYTES], time[MOMENT_TIME_BYTES], *size;
    int64_t from_us = INT64_MAX, to_us = 0;
    uint64_t n = 0, bytes = 0;

    for (const struct archived_line *l = r->lines; l < r->lines + r->n; l++) {
        if (l->cluster == c && !label_is_dropped(&l->inv.label)) {
            n++;
            bytes += inventory_database_bytes(&l->inv);
        }
        if (l->cluster == c && l->inv.from.position.txid > 0) {
            from_us = l->inv.from.time_us < from_us ? l->inv.from.time_us : from_us;
            to_us = l->inv.to.time_us > to_us ? l->inv.to.time_us : to_us;
        }
    }
    size = format_bytes(bytes);
    table_cell(t, COLOUR_NONE, "%s", archive_cluster_id(c, id));
    table_cell(t, COLOUR_NONE, "%s", c->roster.name);
    table_cell(t, COLOUR_NONE, "%" PRIu64, n);
    table_cell(t, COLOUR_NONE, "%s", size);
    table_cell(t, COLOUR_NONE, "%s", to_us != 0 ? moment_time(from_us, time) : "");
    table_cell(t, COLOUR_NONE, "%s", to_us != 0 ? moment_time(to_us, time) : "");
    free(size);
}

static int ask_for_cluster(const struct archive_reader *r)
{
    static const char *const headers[] = {"CLUSTER", "NAME", "DATABASES",
                                          "SIZE",    "FROM", "LAST WRITE"};
    char *url = shell_word(r->url);
    unsigned n = 0;
    struct table t;

    table_init(&t, sizeof headers / sizeof *headers, headers);
    for (size_t i = 0; i < r->n_clusters; i++) {
        if (r->clusters[i].counts) {
            add_cluster_row(&t, r, &r->clusters[i]);
            n++;
        }
    }
    complain("nothing was restored, because the archive has the data of several clusters:");
    table_print(&t, stderr);
    complain("choose %s; this lists all: %s history --from %s",
             n > 1 ? "one with --cluster ID" : "each database's folder with --folder", cli_program, url);
    table_close(&t);
    free(url);
    return CLI_REFUSED;
}

/* False after a complaint: there may have been databases of which the archive says nothing. */
static bool knows_all(const struct run *run)
{
    const struct archive_reader *r = &run->reader;
    char time[MOMENT_TIME_BYTES];
    bool ok = true;

    for (size_t i = 0; i < r->n; i++) {
        r->lines[i].cluster->counts |= r->lines[i].counts; /* also if it has only empty ones */
    }
    for (const struct archived_cluster *c = r->clusters; c < r->clusters + r->n_clusters; c++) {
        if (c->counts && !archive_knows_all(c)) {
            ok = false;
        }
        if (c->counts && run->wanted.time_us < c->roster.expired_us) {
            complain("databases may be missing: those that were dropped up to %s have expired",
                     moment_time(c->roster.expired_us, time));
            ok = false;
        }
    }
    return ok;
}

/* ---- Which lines --------------------------------------------------------------------------- */

static bool wants_last(const struct run *run)
{
    return !run->wanted.by_txid && run->wanted.time_us == INT64_MAX;
}

/* Of all databases, those are restored that were there at that time. */
static bool is_left_out(struct run *run, const char *db, const struct choice *c)
{
    char time[MOMENT_TIME_BYTES];

    if (c->kind == CHOICE_UNBORN && !run->is_all) {
        complain("the archive does not reach back that far: %s was created later", db_label(db));
        fail(run, db, CLI_REFUSED);
    } else if (c->kind == CHOICE_UNBORN && !wants_last(run)) {
        complain("note: %s was created after that time, and is left out", db_label(db));
    } else if (c->kind == CHOICE_DROPPED) {
        const struct label *label = &c->line->inv.label;
        bool is_exact = label->state == LINE_DROPPED;

        complain("note: %s was dropped %s %s%s", db_label(db), is_exact ? "at" : "before",
                 moment_time(label->dropped_us, time),
                 run->is_all ? ", and is left out"
                 : is_exact  ? ""
                             : ", and the archive may lack its last transactions");
    } else if (c->kind == CHOICE_LIVE && run->is_all && c->line->inv.label.state == LINE_DIVERGED) {
        complain("note: the cluster went on without this state of %s, and no drop is known", db_label(db));
    }
    return c->kind == CHOICE_UNBORN || (c->kind == CHOICE_DROPPED && run->is_all);
}

static void tell_of_earlier(const struct archived_line *earlier, const struct inventory *chosen)
{
    const struct inventory *inv = &earlier->inv;
    bool has_diverged = inv->label.state == LINE_DIVERGED;
    char time[MOMENT_TIME_BYTES], *folder = shell_word(inv->line.name);

    if (has_diverged || (earlier->cluster->id == 0 && inv->label.state == LINE_OPEN &&
                         chosen->label.origin.position.txid == 0)) {
        complain("note: the archive also has %s %s, up to transaction %" PRIu64 " (%s); for that "
                 "one, use --folder %s",
                 db_label(earlier->db),
                 has_diverged ? "from before the cluster went back to an older state"
                              : "of an earlier cluster",
                 inv->to.position.txid, moment_time(inv->to.time_us, time), folder);
    }
    free(folder);
}

/* After its last file, a database was either idle or no longer archived. Only a roster tells which. */
static bool reaches(const struct run *run)
{
    const struct archive_reader *r = &run->reader;
    char time[MOMENT_TIME_BYTES];
    int64_t until_us = 0;

    for (const struct archived_cluster *c = r->clusters; c < r->clusters + r->n_clusters; c++) {
        until_us = c->counts && c->roster.until_us > until_us ? c->roster.until_us : until_us;
    }
    if (until_us == 0 || run->wanted.time_us <= until_us) {
        return true;
    }
    complain("the archive may lack commits up to that time: its cluster had stopped sending by %s. Without --at, "
             "you get the last state that it has", moment_time(until_us, time));
    return false;
}

/* Before its download. */
static bool is_restored(struct run *run, const struct inventory *inv)
{
    struct ltx_head last = {inv->page_size, inv->n_pages, 1, inv->to};

    return run->to->dir != NULL && wants_last(run) && inv->n_pages > 0 &&
           inv->to.position.txid == inv->label.txid &&
           restore_is_there(run->to, inv->line.db, &last, NULL);
}

/* The lines have one name. */
static void plan(struct run *run, const struct archived_line *lines, size_t n)
{
    const struct inventory *inv;
    struct choice c;
    int rc;

    for (size_t i = 0; i < n; i++) {
        if (lines[i].rc != FLO_OK) {
            fail(run, lines->db, archive_exit_code(lines[i].rc));
            return;
        }
    }
    /* After a drop by mistake, the application may have opened the name again. */
    if (!run->is_all && run->to->args->at == NULL && n > 1 && !lines[n - 1].inv.label.is_written &&
        lines[n - 2].counts && lines[n - 2].inv.bytes > 0) {
        n--;
    }
    rc = choose_line(&run->reader.store, lines, n, run->wanted, &c);
    if (rc != FLO_OK) {
        complain("%s", run->reader.store.why);
        fail(run, lines->db, archive_exit_code(rc));
        return;
    }
    if (is_left_out(run, lines->db, &c)) {
        return;
    }
    inv = &c.line->inv;
    for (const struct archived_line *l = lines; l < c.line; l++) {
        tell_of_earlier(l, inv);
    }
    if (c.is_after_end && !reaches(run)) {
        fail(run, lines->db, CLI_REFUSED);
    } else if (!is_restored(run, inv)) {
        run->items[run->n_items++].choice = c;
    }
}

/* ---- One database -------------------------------------------------------------------------- */

static uint64_t bytes_of(void *run, size_t i)
{
    return inventory_database_bytes(&((struct run *)run)->items[i].choice.line->inv);
}

static int build(void *data, size_t i, struct store *s)
{
    struct run *run = data;
    struct item *item = &run->items[i];
    struct inventory inv = item->choice.line->inv;
    int rc = archive_draft(s, &item->draft);

    if (run->is_node_gone) {
        return FLO_IO;
    }
    inv.line.store = s;
    if (rc == FLO_OK) {
        rc = retrieve(&inv, item->choice.aim, &item->draft);
    }
    if (rc == FLO_OK && draft_seal(&item->draft) != FLO_OK) {
        return fail_at(s->why, s->temporary);
    }
    if (rc == FLO_OK && run->is_parallel && bytes_of(run, i) <= SMALL_BYTES) {
        item->result = restore_new(run->to, inv.line.db, &item->draft, &item->in_doubt);
    }
    return rc;
}

static int restore_to_cluster(struct run *run, const char *db, struct draft *d)
{
    struct source s = {0};
    int rc = restore_open_temporary(&s, d->fd, "the archive's copy");

    if (rc == CLI_OK) {
        rc = restore_moment(run->to, db, &s, &d->at);
    }
    source_close(&s);
    if (rc != CLI_OK && run->is_all && !import_node_answers(run->to->dir)) {
        run->is_node_gone = true;
        return rc == CLI_TIMEOUT ? rc : CLI_UNREACHABLE;
    }
    return rc;
}

static void show_result(const struct run *run, const struct item *item)
{
    char *what = restore_describe(import_label(run->to->dir, item->choice.line->db), &item->draft.at);

    json_array_append_new(run->to->results, item->result);
    if (!run->to->args->json) {
        say(stdout, "Restored %s.\n", what);
    }
    free(what);
}

static void built(void *data, size_t i, int rc, const char *why)
{
    struct run *run = data;
    const struct archived_line *l = run->items[i].choice.line;
    struct draft *d = &run->items[i].draft;
    struct ltx_head head = {d->page_size, d->n_pages, 1, d->at};
    uint64_t txid = d->at.position.txid;
    int exit_code = CLI_OK;

    if (run->is_node_gone && run->items[i].result == NULL) {
        if (run->items[i].in_doubt) {
            fail(run, l->db, CLI_TIMEOUT);
        } else {
            run->n_failed++;
        }
        draft_close(d);
        return;
    }
    if (rc != FLO_OK) {
        complain("%s%s", why, rc == FLO_FULL ? "; set TMPDIR to a folder with room for the database" : "");
        exit_code = archive_exit_code(rc);
    } else if (run->items[i].result != NULL) {
        show_result(run, &run->items[i]);
    } else if (run->to->dir == NULL) {
        exit_code = restore_to_file(run->to, l->db, d);
    } else if (!restore_is_there(run->to, l->db, &head, d)) {
        run->to->is_of_dropped = label_is_dropped(&l->inv.label);
        exit_code = restore_to_cluster(run, l->db, d);
    }
    if (exit_code != CLI_OK) {
        fail(run, l->db, run->items[i].in_doubt ? CLI_TIMEOUT : exit_code);
    } else if (!run->to->args->json && txid > 0 && txid == l->inv.to.position.txid) {
        say(stdout, "Transaction %" PRIu64 " is the last one of %s in the archive.\n", txid,
            db_label(l->db));
    }
    draft_close(d);
}

/* ---- All of it ----------------------------------------------------------------------------- */

static int restore_lines(struct run *run)
{
    struct archive_reader *r = &run->reader;
    char unused[256];
    size_t n_restored;

    if (!choose_cluster(r->clusters, r->n_clusters, r->lines, r->n, run->wanted)) {
        return ask_for_cluster(r);
    }
    run->items = must(calloc(r->n, sizeof *run->items));
    for (size_t i = 0, end; i < r->n; i = end) {
        end = archive_next_name(r, i);
        plan(run, r->lines + i, end - i);
    }
    run->is_parallel = run->n_items > 1 && run->to->dir != NULL && load_extension(unused, sizeof unused);
    archive_run_jobs(r, &(struct archive_jobs){"restore", run->n_items, run, build, built, bytes_of});
    free(run->items);
    n_restored = json_array_size(run->to->results);
    if (n_restored > 0 && run->to->dir != NULL && !run->to->args->json) {
        say(stdout, "Where this cluster knew no permissions, the mode is 600; chmod 660 opens it to the group.\n");
    }
    if (run->is_all && (!knows_all(run) || run->n_failed > 0 || n_restored == 0)) {
        complain("%zu %s restored, and %zu failed%s%s", n_restored,
                 n_restored == 1 ? "database was" : "databases were", run->n_failed,
                 run->worst == CLI_TIMEOUT ? " or had an unknown outcome" : "",
                 run->n_failed > 0 ? "; once the cause is fixed, run this again" : "");
        return run->worst != CLI_OK ? run->worst : CLI_REFUSED;
    }
    return run->worst;
}

int restore_from_archive(struct restore_to *to)
{
    const struct args *a = to->args;
    struct run run = {.to = to, .wanted.time_us = INT64_MAX, .is_all = a->words[0] == NULL};
    int rc = archive_reader_open(&run.reader, a->archive, a);

    if (a->at != NULL) {
        (void)moment_parse(a->at, wall_us(), &run.wanted); /* the command has checked it */
    }
    if (rc == CLI_OK) {
        rc = restore_lines(&run);
    }
    archive_reader_close(&run.reader);
    return rc;
}
