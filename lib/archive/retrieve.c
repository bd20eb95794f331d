/* See retrieve.h. */
#include "lib/archive/retrieve.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"

static char *why_of(const struct inventory *inv)
{
    return inv->line.store->why;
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
        int rc = FLO_OK;

        if (f->last > head->last.position.txid && (rc = line_peek(&inv->line, f, &found)) == FLO_OK) {
            *head = found;
        }
        if (!line_is_fault(rc) && (rc != FLO_OK || f->reach <= head->last.position.txid)) {
            return rc;
        }
    }
    return FLO_OK;
}

/* The line's own label is newer than the roster's, but for its txid. FLO_STALE: the folder is another
 * cluster's by now. */
static int take_label(struct inventory *inv)
{
    struct jumps jumps = {.n = 0};
    struct label found = {0};
    int rc = label_read(&inv->line, &found, &jumps);

    inv->has_label = rc != FLO_NOTFOUND;
    inv->is_label_damaged = rc == FLO_CORRUPT;
    if (rc != FLO_OK && !line_is_fault(rc)) {
        return rc;
    }
    if (found.cluster != 0 && inv->label.cluster != 0 && found.cluster != inv->label.cluster) {
        return FLO_STALE;
    }
    if (found.cluster != 0 && !label_matches(&found, &inv->label)) {
        inv->label = found;
    } else if (found.cluster != 0 && (found.state != LINE_OPEN || inv->label.state == LINE_OPEN)) {
        found.txid = found.txid > inv->label.txid ? found.txid : inv->label.txid;
        inv->label = found;
    }
    if (jumps.n > 0) {
        inv->jumps = malloc(sizeof jumps);
        if (inv->jumps == NULL) {
            return fail_with(why_of(inv), FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
        }
        *inv->jumps = jumps;
    }
    inv->label.id = inv->line.id;
    return label_read_drop(&inv->line, &inv->label);
}

/* Copies are listed first: a later one would seem to follow a hole. */
int inventory_take(struct inventory *inv)
{
    struct line_files *const levels[] = {&inv->copies, &inv->slices, &inv->merged};
    struct ltx_head first = {0}, last;
    int rc;

    if ((rc = take_label(inv)) != FLO_OK ||
        (rc = line_list(&inv->line, LEVEL_WHOLE, 0, &inv->copies)) != FLO_OK ||
        (rc = line_list(&inv->line, LEVEL_MERGED, 0, &inv->merged)) != FLO_OK ||
        (rc = line_list(&inv->line, LEVEL_SLICE, 0, &inv->slices)) != FLO_OK ||
        (rc = peek_end(inv, &inv->copies, false, &first)) != FLO_OK) {
        return rc == FLO_STALE ? FLO_OK : rc;
    }
    last = first;
    for (size_t k = 0; k < 3 && rc == FLO_OK; k++) {
        rc = peek_end(inv, levels[k], true, &last);
        for (size_t i = 0; i < levels[k]->n; i++) {
            const struct line_file *f = &levels[k]->of[i];

            inv->bytes += f->bytes;
            inv->label.txid = f->last > inv->label.txid ? f->last : inv->label.txid;
        }
    }
    inv->label.is_written |= inv->label.cluster == 0 || inv->label.txid > 0;
    inv->from = first.last;
    inv->to = last.last;
    inv->page_size = last.page_size;
    inv->n_pages = last.n_pages;
    return rc;
}

void inventory_close(struct inventory *inv)
{
    line_files_close(&inv->copies);
    line_files_close(&inv->merged);
    line_files_close(&inv->slices);
    free(inv->jumps);
    inv->jumps = NULL;
}

/* Times ascend between the aim's txids. */
static int bisect(const struct inventory *inv, const struct line_files *files, struct aim aim,
                  struct neighbours *out)
{
    for (size_t low = 0, high = files->n; low < high;) {
        size_t middle = low + (high - low) / 2;
        const struct line_file *f = &files->of[middle];
        struct ltx_head head = {0};

        if (f->last > aim.from_txid && f->last <= aim.to_txid) {
            int rc = line_peek(&inv->line, f, &head);

            if (rc != FLO_OK) {
                return rc;
            }
            if (head.last.time_us <= aim.time_us && head.last.time_us > out->before_us) {
                out->before_us = head.last.time_us;
            } else if (head.last.time_us > aim.time_us &&
                       (out->after_us == 0 || head.last.time_us < out->after_us)) {
                out->after_us = head.last.time_us;
            }
        }
        if (f->last <= aim.to_txid && head.last.time_us <= aim.time_us) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return FLO_OK;
}

int inventory_neighbours(const struct inventory *inv, struct aim aim, struct neighbours *out)
{
    int rc;

    *out = (struct neighbours){0};
    rc = bisect(inv, &inv->copies, aim, out);
    return rc == FLO_OK ? bisect(inv, &inv->slices, aim, out) : rc;
}

/* ---- Single files -------------------------------------------------------------------------- */

static bool is_late(const struct moment *m, struct aim aim)
{
    return m->position.txid > aim.to_txid ||
           (m->position.txid > aim.from_txid && m->time_us > aim.time_us);
}

/* Read a file, and apply it unless d is NULL. A damaged one leaves the draft as it is, or empty if
 * it is a copy. FLO_STALE: it is later than wanted. FLO_MISMATCH: it is sound, but does not give
 * its checksum; the draft is spoilt then. */
static int apply(const struct inventory *inv, const struct line_file *f, struct aim aim,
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
    } else if ((rc = ltx_read(fd, NULL, NULL)) == FLO_OK && is_late(&head->last, aim)) {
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
    while (low > 0 && files->of[low - 1].last <= txid && files->of[low - 1].reach > txid) {
        low--; /* it lies inside a file that was sent again */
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
    return end == 0 && inv->label.txid > txid ? inv->label.txid : end;
}

bool inventory_next_gap(const struct inventory *inv, uint64_t *first, uint64_t *last)
{
    const struct line_files *copies = &inv->copies;
    uint64_t txid = 0;

    for (size_t i = 0; i <= copies->n; i++) {
        uint64_t end = i < copies->n ? copies->of[i].last - 1 : inv->label.txid;
        const struct line_file *f;

        while (txid > 0 && ((f = follower(&inv->merged, txid, &(size_t){inv->merged.n})) != NULL ||
                            (f = follower(&inv->slices, txid, &(size_t){inv->slices.n})) != NULL)) {
            txid = f->last;
        }
        if (txid > *last && txid < end) {
            *first = txid + 1;
            *last = end;
            return true;
        }
        txid = txid > end ? txid : end + 1;
    }
    return false;
}

static int name_missing_copy(const struct inventory *inv)
{
    if (inventory_has_expired(inv)) {
        return fail_with(why_of(inv), FLO_NOTFOUND, "%s was dropped, and its files have expired",
                         inv->line.name);
    }
    return fail_with(why_of(inv), FLO_CORRUPT,
                     inv->label.txid > 0 ? "%s has no full copy: it was removed, and only a "
                                           "running cluster can send it again"
                                         : "%s has no full copy: it is missing, or was not sent yet",
                     inv->line.name);
}

static bool has_copy(const struct inventory *inv, uint64_t txid)
{
    for (size_t i = 0; i < inv->copies.n; i++) {
        if (inv->copies.of[i].last == txid) {
            return true;
        }
    }
    return false;
}

/* Did the leader skip these transactions, and are the copies that it sent instead still there? */
static bool is_skipped(const struct inventory *inv, uint64_t after_txid, uint64_t end)
{
    for (unsigned i = 0; i < inv->label.n_skips; i++) {
        const struct skip *s = &inv->label.skips[i];

        if (s->from_txid <= after_txid && s->to_txid > after_txid && has_copy(inv, s->to_txid)) {
            after_txid = s->to_txid;
        }
    }
    return after_txid >= end;
}

static int name_hole(const struct inventory *inv, uint64_t after_txid, uint64_t end)
{
    char path[STORE_PATH_BYTES];

    if (is_skipped(inv, after_txid, end)) {
        return fail_with(why_of(inv), FLO_CORRUPT,
                         "%s has a gap between transactions %" PRIu64 " and "
                         "%" PRIu64 ", which the leader's history did not have; "
                         "another node may have them, so try without --from",
                         inv->line.name, after_txid, end);
    }
    line_describe(&inv->line, &(struct line_file){.level = LEVEL_SLICE, .first = after_txid + 1, .last = end}, path);
    return fail_with(why_of(inv), FLO_CORRUPT,
                     "transactions %" PRIu64 " to %" PRIu64 " are missing: there is no %s",
                     after_txid + 1, end, path);
}

/* ---- A moment ------------------------------------------------------------------------------ */

static int offer(const struct inventory *inv, int rc, const char *which, const struct moment *m)
{
    char text[MOMENT_TIME_BYTES];

    return add_reason(why_of(inv), rc,
                      "; the nearest restorable moment %s it is transaction %" PRIu64 " (%s)",
                      which, m->position.txid, moment_time(m->time_us, text));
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
                        apply(inv, &inv->copies.of[i], (struct aim){0}, d, &head) ==
                            FLO_OK;

        memcpy(why_of(inv), why, sizeof why);
        if (is_whole) {
            return offer(inv, rc, "after", &head.last);
        }
    }
    return rc;
}

static int begin_with_copy(const struct inventory *inv, struct aim aim, struct draft *d)
{
    int rc = fail_with(why_of(inv), FLO_NOTFOUND, "the archive does not reach back that far");
    bool has_fault = false;

    for (size_t i = inv->copies.n; i-- > 0;) {
        const struct line_file *f = &inv->copies.of[i];
        struct ltx_head head;
        int got;

        if (f->last > aim.to_txid) {
            continue;
        }
        if (has_fault) {
            complain(inv);
        }
        head.last = inv->from;
        got = f->last != inv->from.position.txid ? line_peek(&inv->line, f, &head) : FLO_OK;
        got = got != FLO_OK ? got : is_late(&head.last, aim) ? FLO_STALE : apply(inv, f, aim, d, &head);
        has_fault = line_is_fault(got);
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
static int go_on(const struct inventory *inv, struct aim aim, struct draft *d,
                 uint64_t *passed, struct ltx_head *late)
{
    uint64_t txid = d->at.position.txid;
    size_t at = inv->merged.n;
    const struct line_file *f = follower(&inv->merged, txid, &at);
    int rc = FLO_DUPLICATE;

    if (f != NULL && f->last > *passed && f->last <= aim.to_txid) {
        *passed = f->last;
        rc = apply(inv, f, aim, d, late);
        rc = rc == FLO_STALE ? FLO_DUPLICATE : rc;
    }
    at = inv->slices.n;
    while ((line_is_fault(rc) || rc == FLO_DUPLICATE || rc == FLO_STALE) &&
           (f = follower(&inv->slices, txid, &at)) != NULL) {
        if (line_is_fault(rc)) {
            complain(inv);
        }
        rc = apply(inv, f, aim, d, late);
    }
    return rc;
}

int retrieve(const struct inventory *inv, struct aim aim, struct draft *d)
{
    struct moment at = {0};
    struct ltx_head late;
    uint64_t passed = 0, hole;
    bool by_txid = aim.from_txid == aim.to_txid && aim.time_us == INT64_MAX;
    int rc;

    if (!inv->label.is_written && aim.from_txid > 0) {
        return fail_with(why_of(inv), FLO_NOTFOUND, "nothing was written to %s", inv->line.name);
    }
    if (!inv->label.is_written || (aim.to_txid == 0 && !by_txid && inv->label.txid > 0)) {
        d->at.time_us = inv->label.born_us;
        return FLO_OK;
    }
    rc = inv->copies.n > 0 ? begin_with_copy(inv, aim, d) : name_missing_copy(inv);
    if (rc != FLO_OK) {
        return line_is_fault(rc) ? offer_nearest(inv, rc, at, d) : rc;
    }
    while (rc == FLO_OK && d->at.position.txid < aim.to_txid &&
           (d->at.time_us != aim.time_us || d->at.position.txid < aim.from_txid)) {
        at = d->at;
        rc = go_on(inv, aim, d, &passed, &late);
    }
    if (rc == FLO_STALE && by_txid) {
        fail_with(why_of(inv), rc, "the archive has transactions %" PRIu64 " to %" PRIu64 " only "
                                   "as one combined change",
                  late.first_txid, late.last.position.txid);
        offer(inv, rc, "before", &at);
        return offer(inv, FLO_NOTFOUND, "after", &late.last);
    }
    hole = rc == FLO_DUPLICATE ? end_of_hole(inv, at.position.txid) : 0;
    if (rc == FLO_DUPLICATE && hole == 0 && by_txid) {
        fail_with(why_of(inv), rc, "the archive does not have transaction %" PRIu64, aim.to_txid);
        return offer(inv, FLO_NOTFOUND, "before", &at);
    }
    rc = hole != 0 ? name_hole(inv, at.position.txid, hole) : rc;
    if (line_is_fault(rc) || rc == FLO_MISMATCH) {
        return offer_nearest(inv, FLO_CORRUPT, at, d);
    }
    return rc == FLO_DUPLICATE || rc == FLO_STALE ? FLO_OK : rc;
}

bool inventory_content(const struct inventory *inv, uint64_t *content)
{
    const struct line_files *files = inv->slices.n > 0 ? &inv->slices : &inv->copies;
    struct line_head head;
    struct draft d;
    bool ok;

    if (files->n > 0 && line_inspect(&inv->line, &files->of[files->n - 1], &head) == FLO_OK && head.content != 0 &&
        head.ltx.last.position.txid == inv->label.txid) {
        *content = head.content;
        return true;
    }
    ok = draft_open(&d, inv->line.store->temporary) == FLO_OK &&
         retrieve(inv, (struct aim){0, UINT64_MAX, INT64_MAX}, &d) == FLO_OK && d.n_pages > 0 &&
         draft_checksum_with(&d, NULL, content) == FLO_OK;
    draft_close(&d);
    return ok;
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
    int rc = apply(v->inv, f, (struct aim){0, UINT64_MAX, INT64_MAX},
                   applies ? v->draft : NULL, &head);

    if (line_is_fault(rc) || rc == FLO_MISMATCH) {
        complain(v->inv);
        v->n_faults++;
        return rc == FLO_MISMATCH ? draft_clear(v->draft) : FLO_OK;
    }
    return rc;
}

/* Goes through one level from the first copy on, and begins again with a copy wherever it cannot go
 * on. All slices that were sent have to be there; merged files need not. */
static int check_level(struct verification *v, const struct line_files *files, bool is_slices)
{
    const struct line_files *copies = &v->inv->copies;
    struct draft *d = v->draft;
    uint64_t seen = copies->n > 0 ? copies->of[0].last : 0;
    size_t next_copy = 0;
    int rc = draft_clear(d);

    for (size_t i = 0; i <= files->n && rc == FLO_OK; i++) {
        const struct line_file *f = i < files->n ? &files->of[i] : NULL;
        uint64_t before = f != NULL ? f->first - 1 : v->inv->label.txid;

        if (is_slices && before > seen && seen > 0 && !is_skipped(v->inv, seen, before)) {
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

    if (inv->is_label_damaged) {
        fail_with(why_of(inv), FLO_OK, "%s/" LINE_LABEL " is damaged", inv->line.name);
        complain(inv);
        v.n_faults++;
    }
    if (inv->copies.n == 0 && inv->label.is_written && !inventory_has_expired(inv)) {
        name_missing_copy(inv);
        complain(inv);
        v.n_faults++;
    }
    rc = check_level(&v, &inv->slices, true);
    rc = rc == FLO_OK ? check_level(&v, &inv->merged, false) : rc;
    *n_faults = v.n_faults;
    return rc;
}
