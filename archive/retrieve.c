/* See retrieve.h. */
#include "archive/retrieve.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "core/error.h"

static char *why_of(const struct inventory *inv)
{
    return inv->line.store->why;
}

/* Is the file to blame, so that another one may do? */
static bool is_fault(int rc)
{
    return rc == FLO_CORRUPT || rc == FLO_NOTFOUND;
}

static void complain(const struct inventory *inv)
{
    if (inv->complain != NULL) {
        inv->complain(inv->data, why_of(inv));
    }
}

/* ---- What there is ------------------------------------------------------------------------- */

/* Of the first or the last file that can be read, unless *head has a later one. */
static int peek_end(const struct inventory *inv, const struct line_files *files, bool last,
                    struct ltx_head *head)
{
    for (size_t i = 0; i < files->n; i++) {
        const struct line_file *f = &files->of[last ? files->n - 1 - i : i];
        struct ltx_head found;
        int rc = f->last > head->last.position.txid ? line_peek(&inv->line, f, &found) : FLO_STALE;

        if (!is_fault(rc)) {
            *head = rc == FLO_OK ? found : *head;
            return rc == FLO_STALE ? FLO_OK : rc;
        }
    }
    return FLO_OK;
}

int inventory_take(struct inventory *inv)
{
    struct line_files *const levels[] = {&inv->copies, &inv->slices, &inv->merged};
    struct ltx_head first = {0}, last = {0};
    int rc = line_list(&inv->line, LEVEL_WHOLE, 0,
                       &inv->copies); /* a later copy would seem to follow a hole */

    rc = rc == FLO_OK ? line_list(&inv->line, LEVEL_MERGED, 0, &inv->merged) : rc;
    rc = rc == FLO_OK ? line_list(&inv->line, LEVEL_SLICE, 0, &inv->slices) : rc;
    rc = rc == FLO_OK ? line_dropped(&inv->line, &inv->dropped_us) : rc;
    rc = rc == FLO_OK ? peek_end(inv, &inv->copies, false, &first) : rc;
    last = first;
    for (size_t k = 0; k < 3 && rc == FLO_OK; k++) {
        rc = peek_end(inv, levels[k], true, &last);
        for (size_t i = 0; i < levels[k]->n; i++) {
            inv->bytes += levels[k]->of[i].bytes;
        }
    }
    inv->from = first.last;
    inv->to = last.last;
    inv->n_pages = last.n_pages;
    return rc;
}

void inventory_close(struct inventory *inv)
{
    line_files_close(&inv->copies);
    line_files_close(&inv->merged);
    line_files_close(&inv->slices);
}

/* ---- Single files -------------------------------------------------------------------------- */

static bool is_late(const struct moment *m, struct moment_wanted w)
{
    return w.by_txid ? m->position.txid > w.txid : m->time_us > w.time_us;
}

/* Read a file, and apply it unless d is NULL. A damaged one leaves the draft as it is, or empty if
 * it is a copy. FLO_STALE: it is later than wanted. FLO_MISMATCH: it is sound, but does not give
 * its checksum; the draft is spoilt then. */
static int apply(const struct inventory *inv, const struct line_file *f, struct moment_wanted w,
                 struct draft *d, struct ltx_head *head)
{
    char path[STORE_PATH_BYTES];
    int fd, rc = line_get(&inv->line, f, head, &fd);

    if (rc != FLO_OK) {
        return rc;
    }
    if (d != NULL && f->level == LEVEL_WHOLE) {
        rc = draft_clear(d);
        rc = rc == FLO_OK ? draft_apply_ltx(d, fd) : rc;
        rc = rc == FLO_CORRUPT && draft_clear(d) != FLO_OK ? FLO_IO : rc;
    } else if ((rc = ltx_read(fd, NULL, NULL)) == FLO_OK && is_late(&head->last, w)) {
        rc = FLO_STALE;
    } else if (rc == FLO_OK && d != NULL && (rc = draft_apply_ltx(d, fd)) == FLO_CORRUPT) {
        rc = fail_with(why_of(inv), FLO_MISMATCH, "%s does not follow the file before it",
                       line_describe(&inv->line, f, path));
    }
    if (rc == FLO_CORRUPT) {
        line_blame(&inv->line, f);
    } else if (rc != FLO_OK && rc != FLO_STALE && rc != FLO_MISMATCH) {
        fail_at(why_of(inv), inv->line.store->temporary);
    }
    close(fd);
    return rc;
}

/* The files that may follow this txid, the longest first: call it with *at from files->n down. */
static const struct line_file *follower(const struct line_files *files, uint64_t txid, size_t *at)
{
    size_t low = 0, high = *at;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (files->of[middle].first - 1 <= txid) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    *at = low - (low > 0);
    return low > 0 && files->of[low - 1].last > txid ? &files->of[low - 1] : NULL;
}

/* The last txid before the next file that the line has, if there is one behind this txid; else 0. */
static uint64_t end_of_hole(const struct inventory *inv, uint64_t txid)
{
    const struct line_files *const levels[] = {&inv->copies, &inv->slices, &inv->merged};
    uint64_t end = 0;

    for (size_t k = 0; k < 3; k++) {
        for (size_t i = 0; i < levels[k]->n; i++) {
            const struct line_file *f = &levels[k]->of[i];
            uint64_t before = f->first - 1 > txid ? f->first - 1 : f->last;

            end = f->last > txid && (end == 0 || before < end) ? before : end;
        }
    }
    return end;
}

static int name_hole(const struct inventory *inv, uint64_t after_txid, uint64_t end)
{
    char path[STORE_PATH_BYTES];

    line_describe(&inv->line, &(struct line_file){LEVEL_SLICE, after_txid + 1, end, 0}, path);
    return fail_with(why_of(inv), FLO_CORRUPT,
                     "transactions %" PRIu64 " to %" PRIu64 " are missing: there is no %s",
                     after_txid + 1, end, path);
}

/* ---- A moment ------------------------------------------------------------------------------ */

static int offer(const struct inventory *inv, int rc, const char *which, const struct moment *m)
{
    char text[MOMENT_TIME_BYTES];

    return add_reason(why_of(inv), rc,
                      "; the nearest whole moment %s it is transaction %" PRIu64 " (%s)", which,
                      m->position.txid, moment_time(m->time_us, text));
}

/* at: the last moment that was built; txid 0: none. */
static int offer_nearest(const struct inventory *inv, int rc, struct moment at, struct draft *d)
{
    char why[MOMENT_WHY_BYTES];

    if (at.position.txid > 0) {
        offer(inv, rc, "before", &at);
    }
    memcpy(why, why_of(inv), sizeof why);
    for (size_t i = 0; i < inv->copies.n; i++) {
        struct ltx_head head;
        bool is_whole = inv->copies.of[i].last > at.position.txid &&
                        apply(inv, &inv->copies.of[i], (struct moment_wanted){0}, d, &head) ==
                            FLO_OK;

        memcpy(why_of(inv), why, sizeof why);
        if (is_whole) {
            return offer(inv, rc, "after", &head.last);
        }
    }
    return rc;
}

static int begin_with_copy(const struct inventory *inv, struct moment_wanted w, struct draft *d)
{
    int rc = fail_with(why_of(inv), inv->copies.n > 0 ? FLO_NOTFOUND : FLO_CORRUPT,
                       inv->copies.n > 0
                           ? "the archive does not reach back so far"
                           : "the archive has no whole copy to begin with: level 9 is missing");
    bool has_fault = false;

    for (size_t i = inv->copies.n; i-- > 0;) {
        const struct line_file *f = &inv->copies.of[i];
        struct ltx_head head;
        int got;

        if (w.by_txid && f->last > w.txid) {
            continue;
        }
        if (has_fault) {
            complain(inv);
        }
        got = line_peek(&inv->line, f, &head);
        got = got != FLO_OK ? got : is_late(&head.last, w) ? FLO_STALE : apply(inv, f, w, d, &head);
        has_fault = is_fault(got);
        if (!has_fault && got != FLO_STALE) {
            return got;
        }
        rc = has_fault ? FLO_CORRUPT : rc;
    }
    return rc;
}

/* Apply the longest file that follows and is not too late. FLO_STALE: the next slice is too late,
 * and *late is its header. FLO_DUPLICATE: no file follows. *passed: merged files up to this txid
 * are of no use. */
static int go_on(const struct inventory *inv, struct moment_wanted w, struct draft *d,
                 uint64_t *passed, struct ltx_head *late)
{
    uint64_t txid = d->at.position.txid;
    size_t at = inv->merged.n;
    const struct line_file *f = follower(&inv->merged, txid, &at);
    int rc = FLO_DUPLICATE;

    if (f != NULL && f->last > *passed && !(w.by_txid && f->last > w.txid)) {
        *passed = f->last;
        rc = apply(inv, f, w, d, late);
        rc = rc == FLO_STALE ? FLO_DUPLICATE : rc;
    }
    at = inv->slices.n;
    while ((is_fault(rc) || rc == FLO_DUPLICATE || rc == FLO_STALE) &&
           (f = follower(&inv->slices, txid, &at)) != NULL) {
        if (is_fault(rc)) {
            complain(inv);
        }
        rc = apply(inv, f, w, d, late);
    }
    return rc;
}

int retrieve(const struct inventory *inv, struct moment_wanted w, struct draft *d)
{
    struct moment at = {0};
    struct ltx_head late;
    uint64_t passed = 0, hole;
    int rc = begin_with_copy(inv, w, d);

    if (rc != FLO_OK) {
        return is_fault(rc) ? offer_nearest(inv, rc, at, d) : rc;
    }
    while (rc == FLO_OK && !(w.by_txid && d->at.position.txid == w.txid)) {
        at = d->at;
        rc = go_on(inv, w, d, &passed, &late);
    }
    if (rc == FLO_STALE && w.by_txid) {
        fail_with(why_of(inv), rc, "the archive has transactions %" PRIu64 " to %" PRIu64 " as one",
                  late.first_txid, late.last.position.txid);
        offer(inv, rc, "before", &at);
        return offer(inv, FLO_NOTFOUND, "after", &late.last);
    }
    hole = rc == FLO_DUPLICATE ? end_of_hole(inv, at.position.txid) : 0;
    if (rc == FLO_DUPLICATE && hole == 0 && w.by_txid) {
        fail_with(why_of(inv), rc, "the archive does not have transaction %" PRIu64, w.txid);
        return offer(inv, FLO_NOTFOUND, "before", &at);
    }
    rc = hole != 0 ? name_hole(inv, at.position.txid, hole) : rc;
    if (is_fault(rc) || rc == FLO_MISMATCH) {
        return offer_nearest(inv, FLO_CORRUPT, at, d);
    }
    return rc == FLO_DUPLICATE || rc == FLO_STALE ? FLO_OK : rc;
}

/* ---- All of it ----------------------------------------------------------------------------- */

struct verification
{
    const struct inventory *inv;
    struct draft *draft;
    unsigned n_faults;
};

/* FLO_OK also for a fault, which is counted. */
static int check(struct verification *v, const struct line_file *f, bool applies)
{
    struct ltx_head head;
    int rc = apply(v->inv, f, (struct moment_wanted){.time_us = INT64_MAX},
                   applies ? v->draft : NULL, &head);

    if (is_fault(rc) || rc == FLO_MISMATCH) {
        complain(v->inv);
        v->n_faults++;
        return rc == FLO_MISMATCH ? draft_clear(v->draft) : FLO_OK;
    }
    return rc;
}

/* Goes through one level from the first copy on, and begins again with a copy wherever it cannot go
 * on. Slices have to be there without a hole; merged files need not. */
static int check_level(struct verification *v, const struct line_files *files, bool is_slices)
{
    const struct line_files *copies = &v->inv->copies;
    struct draft *d = v->draft;
    uint64_t seen = copies->n > 0 ? copies->of[0].last : 0;
    size_t next_copy = 0;
    int rc = draft_clear(d);

    for (size_t i = 0; i <= files->n && rc == FLO_OK; i++) {
        const struct line_file *f = i < files->n ? &files->of[i] : NULL;
        uint64_t before = f != NULL                    ? f->first - 1
                          : is_slices && copies->n > 0 ? copies->of[copies->n - 1].last
                                                       : 0;

        if (is_slices && before > seen && seen > 0) {
            name_hole(v->inv, seen, before);
            complain(v->inv);
            v->n_faults++;
        }
        /* With slices each copy is built once, and so checked. */
        while (rc == FLO_OK && next_copy < copies->n &&
               (f != NULL ? copies->of[next_copy].last < f->last : is_slices)) {
            struct verification quiet = {&(struct inventory){.line = v->inv->line}, d, 0};

            if (is_slices || d->n_pages == 0 || d->at.position.txid < before) {
                rc = check(is_slices ? v : &quiet, &copies->of[next_copy], true);
            }
            next_copy++;
        }
        if (f != NULL && rc == FLO_OK) {
            rc = check(v, f,
                       d->n_pages > 0 && before <= d->at.position.txid &&
                           f->last > d->at.position.txid);
            seen = f->last > seen ? f->last : seen;
        }
    }
    return rc;
}

int retrieve_verify(const struct inventory *inv, struct draft *d, unsigned *n_faults)
{
    struct verification v = {inv, d, 0};
    int rc;

    if (inv->copies.n == 0 && inv->slices.n + inv->merged.n > 0) {
        fail_with(why_of(inv), FLO_OK, "%s has no whole copy: level 9 is missing", inv->line.name);
        complain(inv);
        v.n_faults++;
    }
    rc = check_level(&v, &inv->slices, true);
    rc = rc == FLO_OK ? check_level(&v, &inv->merged, false) : rc;
    *n_faults = v.n_faults;
    return rc;
}
