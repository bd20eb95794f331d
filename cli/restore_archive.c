/* flotilla restore --from URL: for each database, choose its line in the archive, build the moment
 * in a temporary file, and restore that. One that fails does not keep the others from being
 * restored. */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/archive_reader.h"
#include "cli/restore.h"
#include "core/clock.h"
#include "core/error.h"

/* ---- Which line ---------------------------------------------------------------------------- */

static bool has_moment(const struct inventory *inv, struct moment_wanted w)
{
    return w.by_txid ? w.txid >= inv->from.position.txid && w.txid <= inv->to.position.txid
                     : inv->from.time_us <= w.time_us && inv->copies.n + inv->slices.n > 0;
}

static void tell_of_earlier(const char *db, const struct inventory *inv)
{
    char time[MOMENT_TIME_BYTES];

    complain("note: the archive also has an earlier cluster's %s, up to transaction %" PRIu64
             "; for that one, "
             "say --at %s",
             db_label(db), inv->to.position.txid, moment_exact_time(inv->to.time_us, time));
}

/* Of lines[from, to), which have one name: the newest that has the moment, or else the oldest. A new
 * cluster may have archived an empty database before the restore; that one does not count. */
static int choose(struct archive_reader *r, size_t from, size_t to, struct moment_wanted w,
                  struct inventory *inv)
{
    int rc = archive_reader_take(r, from, inv);

    for (size_t i = from + 1; i < to && rc == CLI_OK; i++) {
        bool wants_last = !w.by_txid && w.time_us == INT64_MAX;
        struct inventory earlier;

        if (has_moment(inv, w) && !wants_last) {
            break;
        }
        rc = archive_reader_take(r, i, &earlier);
        if (rc == CLI_OK && has_moment(inv, w) && (inv->n_pages != 1 || earlier.dropped_us != 0)) {
            if (earlier.dropped_us == 0 && earlier.to.position.txid > 0) {
                tell_of_earlier(r->lines[i].db, &earlier);
            }
            inventory_close(&earlier);
            break;
        }
        inventory_close(inv);
        *inv = earlier;
    }
    return rc;
}

/* ---- One database -------------------------------------------------------------------------- */

/* SQLite needs a name, though only to open it. */
static int open_source(struct source *s, struct draft *d, const char *folder)
{
    char *path = format("%s/flotilla-restore-%d-%" PRId64, folder, (int)getpid(), wall_us());
    int rc = CLI_REFUSED;

    if (draft_seal(d) != FLO_OK || name_temporary(d->fd, path) != FLO_OK) {
        complain("%s: %s; set TMPDIR to a local folder with room for the database", path,
                 strerror(errno));
    } else {
        rc = source_open(s, path, false); /* it has its checksum */
        unlink(path);
    }
    s->path = "the archive's copy";
    free(path);
    return rc;
}

static int restore_line(struct restore_to *to, struct archive_reader *r, const char *db,
                        const struct inventory *inv, struct moment_wanted w)
{
    struct source s = {0};
    struct draft d;
    int rc = archive_reader_draft(r, &d), got = rc == CLI_OK ? retrieve(inv, w, &d) : FLO_OK;

    if (got != FLO_OK) {
        rc = archive_reader_failed(r, got);
        complain("%s was not restored", db_label(db));
    }
    rc = rc == CLI_OK ? open_source(&s, &d, r->store.temporary) : rc;
    rc = rc == CLI_OK ? restore_moment(to, db, &s, &d.at) : rc;
    if (rc == CLI_OK && !to->args->json && d.at.position.txid == inv->to.position.txid) {
        say(stdout, "Transaction %" PRIu64 " is the last one of %s in the archive.\n",
            d.at.position.txid, db_label(db));
    }
    source_close(&s);
    draft_close(&d);
    return rc;
}

/* Of all databases, those are restored that were there at that time. */
static bool is_left_out(const struct restore_to *to, const char *db, const struct inventory *inv,
                        struct moment_wanted w)
{
    char time[MOMENT_TIME_BYTES];
    bool is_all = to->args->words[0] == NULL;

    if (inv->dropped_us != 0 && !w.by_txid && inv->dropped_us <= w.time_us) {
        complain("note: %s was dropped at %s%s", db_label(db), moment_time(inv->dropped_us, time),
                 is_all ? ", and is left out" : "");
        return is_all;
    }
    if (is_all && !has_moment(inv, w)) {
        complain("note: the archive has nothing of %s from before that time; it is left out",
                 db_label(db));
        return true;
    }
    return false;
}

int restore_from_archive(struct restore_to *to)
{
    const struct args *a = to->args;
    struct moment_wanted w = {.time_us = INT64_MAX};
    struct archive_reader r;
    unsigned n_failed = 0;
    int opened = archive_reader_open(&r, a->archive, a->words[0], a), worst = opened;

    if (a->at != NULL) {
        (void)moment_parse(a->at, wall_us(), &w); /* the command has checked it */
    }
    for (size_t i = 0, end = 0; opened == CLI_OK && i < r.n; i = end) {
        struct inventory inv;
        int rc;

        while (end < r.n && strcmp(r.lines[end].db, r.lines[i].db) == 0) {
            end++;
        }
        rc = choose(&r, i, end, w, &inv);
        if (rc == CLI_OK && !is_left_out(to, r.lines[i].db, &inv, w)) {
            rc = restore_line(to, &r, r.lines[i].db, &inv, w);
        }
        inventory_close(&inv);
        n_failed += rc != CLI_OK;
        worst = rc > worst ? rc : worst;
    }
    if (opened == CLI_OK && a->words[0] == NULL &&
        (n_failed > 0 || json_array_size(to->results) == 0)) {
        complain("%zu databases were restored, and %u failed", json_array_size(to->results),
                 n_failed);
        worst = worst != CLI_OK ? worst : CLI_REFUSED;
    }
    archive_reader_close(&r);
    return worst;
}
