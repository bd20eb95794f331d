/* See choice.h. */
#include "lib/archive/choice.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* ---- Which cluster ------------------------------------------------------------------------- */

/* Or has had some. A database of one page has no table. */
static bool has_data(const struct archived_line *l)
{
    const struct label *label = &l->inv.label;

    if (label->origin.position.txid > 0) {
        return l->rc != FLO_OK || label->txid >= label->origin.position.txid;
    }
    return l->rc != FLO_OK || (l->inv.n_pages != 1 && label->txid > 0);
}

static bool is_of_ffbe68a(const struct label *label)
{
    return label->cluster == 0 || label->is_inherited;
}

/* Does the later line carry on the database of the earlier one? ffbe68a did not record origins, so its
 * lines are judged by their times. */
static bool carries_on(const struct inventory *earlier, const struct inventory *later)
{
    uint64_t content;

    if (is_of_ffbe68a(&later->label)) {
        return earlier->to.time_us <= later->from.time_us || later->from.position.txid == 0;
    }
    return later->label.origin.position.txid > 0 && later->label.origin_pages == earlier->n_pages &&
           (later->label.origin.position.checksum == earlier->to.position.checksum ||
            (inventory_content(earlier, &content) && content == later->label.origin_content));
}

/* False: two clusters have unrelated databases of this name. */
static bool link_lines(const struct archived_line *before, struct archived_line *l)
{
    if (before->inv.label.state != LINE_OPEN || !has_data(before) || before->inv.n_pages == 1 ||
        (before->cluster == l->cluster && l->cluster->id != 0)) {
        return true;
    }
    if (!has_data(l)) { /* an application has opened it before the restore */
        l->counts = false;
        return true;
    }
    if (before->rc != FLO_OK || l->rc != FLO_OK) { /* this name fails anyway */
        return true;
    }
    if (!carries_on(&before->inv, &l->inv)) {
        return false;
    }
    l->cluster->has_taken_over |= before->cluster != l->cluster;
    return true;
}

static bool has_rival(const struct archived_cluster *clusters, size_t n,
                      const struct archived_cluster *c)
{
    for (size_t i = 0; i < n; i++) {
        if (clusters[i].counts && roster_has_seen(&clusters[i].roster, c->id) &&
            roster_has_seen(&c->roster, clusters[i].id)) {
            return true;
        }
    }
    return false;
}

/* A cluster without any folder was removed by hand, but for its roster. */
static void count_clusters(struct archived_cluster *clusters, size_t n_clusters,
                           const struct archived_line *lines, size_t n_lines, struct moment_wanted w)
{
    bool any_counts = false;

    for (const struct archived_line *l = lines; l < lines + n_lines; l++) {
        if (has_data(l) && (w.by_txid || l->inv.label.born_us <= w.time_us)) {
            l->cluster->counts = true;
            any_counts |= l->cluster->has_folders;
        }
    }
    for (struct archived_cluster *c = clusters; c < clusters + n_clusters && any_counts; c++) {
        c->counts = c->counts && (c->has_folders || has_rival(clusters, n_clusters, c));
    }
}

bool choose_cluster(struct archived_cluster *clusters, size_t n_clusters, struct archived_line *lines,
                    size_t n_lines, struct moment_wanted w)
{
    const struct archived_line *before = NULL;
    bool is_one = true, any_counts = false, has_old_lines = false;
    unsigned n_first = 0;

    count_clusters(clusters, n_clusters, lines, n_lines, w);
    for (size_t i = 0; i < n_clusters; i++) {
        any_counts |= clusters[i].counts;
        has_old_lines |= clusters[i].counts && clusters[i].id == 0;
    }
    for (struct archived_line *l = lines; l < lines + n_lines; l++) {
        l->counts = l->cluster->counts || !any_counts;
        if (l->counts && any_counts && before != NULL && strcmp(before->db, l->db) == 0) {
            is_one = is_one && link_lines(before, l);
        }
        before = l->counts ? l : before;
    }
    for (const struct archived_cluster *c = clusters; c < clusters + n_clusters; c++) {
        if (c->counts) {
            n_first += !c->has_taken_over && !(c->has_inherited && has_old_lines);
            is_one &= !has_rival(clusters, n_clusters, c);
        }
    }
    return is_one && n_first <= 1;
}

/* ---- Which life ---------------------------------------------------------------------------- */

struct search
{
    struct store *store;
    const struct archived_line *lines;
    struct era *eras; /* owned; the place of each is its line's index */
    size_t n;
    int rc; /* of the store */
};

static void add_eras(struct search *s, size_t place)
{
    const struct inventory *inv = &s->lines[place].inv;
    const struct label *label = &inv->label;
    struct era *e = &s->eras[s->n++];

    *e = (struct era){.from_us = label->born_us, .step_us = STEP_UNKNOWN, .place = place};
    if (label->born_us == 0) {
        e->from_us = inv->from.time_us != 0 || s->n == 1 ? inv->from.time_us : e[-1].to_us;
    }
    for (unsigned i = 0; inv->jumps != NULL && i < inv->jumps->n; i++) {
        const struct jump *j = &inv->jumps->of[i];

        if (j->txid <= label->txid && (label->born_us != 0 || j->txid >= inv->from.position.txid)) {
            e->to_txid = j->txid;
            e->to_us = j->txid > e->from_txid ? j->before_us : e->from_us;
            e = &s->eras[s->n++];
            *e = (struct era){j->txid, 0, j->after_us, 0, j->step_us, place, 0};
        }
    }
    e->to_txid = label->txid;
    e->to_us = inv->to.position.txid > e->from_txid ? inv->to.time_us : e->from_us;
    if (label->state == LINE_DROPPED) {
        e->to_us = label->dropped_us;
    }
}

static struct neighbours neighbours_of(void *search, const struct era *e, int64_t time_us)
{
    struct search *s = search;
    struct inventory inv = s->lines[e->place].inv;
    struct neighbours found = {0};

    inv.line.store = s->store;
    if (s->rc == FLO_OK) {
        s->rc = inventory_neighbours(&inv, (struct aim){e->from_txid, e->to_txid, time_us}, &found);
    }
    return found;
}

/* The time is before the line with this era, if there is one. Was that database not there yet? */
static int check_unborn(const struct search *s, size_t k)
{
    const struct inventory *inv = k < s->n ? &s->lines[s->eras[k].place].inv : NULL;
    char time[MOMENT_TIME_BYTES];

    if (inv == NULL || inv->label.born_us != 0 || inv->from.position.txid == 1) {
        return FLO_OK;
    }
    return fail_with(s->store->why, FLO_NOTFOUND,
                     "the archive does not reach back that far; the nearest restorable moment "
                     "after it is transaction %" PRIu64 " (%s)",
                     inv->from.position.txid, moment_time(inv->from.time_us, time));
}

static int choose_in_era(const struct search *s, size_t k, int64_t time_us, struct choice *out)
{
    const struct era *e = &s->eras[k];
    const struct archived_line *l = &s->lines[e->place];
    const struct label *label = &l->inv.label;
    bool is_last = k + 1 == s->n || e[1].place != e->place;
    char time[MOMENT_TIME_BYTES];

    *out = (struct choice){CHOICE_LIVE, l, {e->from_txid, e->to_txid, time_us},
                           is_last && label->state == LINE_OPEN && time_us > e->to_us};
    if (e->from_txid == 0 && time_us < l->inv.from.time_us &&
        (time_us < label->origin.time_us || l->inv.from.position.txid == 1)) {
        out->aim.to_txid = 0; /* it was still empty */
    }
    if (!is_last || label->state == LINE_OPEN) {
        return FLO_OK;
    }
    if (label_is_dropped(label) && time_us >= label->dropped_us) {
        out->kind = CHOICE_DROPPED;
        return check_unborn(s, k + 1);
    }
    if (time_us <= e->to_us) {
        return FLO_OK;
    }
    return fail_with(s->store->why, FLO_NOTFOUND,
                     "the archive lacks what happened after transaction %" PRIu64 " (%s); for that "
                     "moment, use --folder %s",
                     e->to_txid, moment_time(e->to_us, time), l->inv.line.name);
}

static int choose_by_time(struct search *s, size_t n_lines, struct moment_wanted w, struct choice *out)
{
    char why[MOMENT_WHY_BYTES] = "";
    int64_t time_us;
    size_t k;
    int rc;

    for (size_t i = 0; i < n_lines; i++) {
        if (s->lines[i].counts) {
            add_eras(s, i);
        }
    }
    rc = era_choose(s->eras, s->n, w, neighbours_of, s, &k, &time_us, why);
    if (s->rc != FLO_OK) {
        return s->rc;
    }
    if (rc == FLO_NOTFOUND) {
        return check_unborn(s, 0);
    }
    return rc == FLO_OK ? choose_in_era(s, k, time_us, out) : fail_with(s->store->why, rc, "%s", why);
}

int choose_line(struct store *store, const struct archived_line *lines, size_t n,
                struct moment_wanted w, struct choice *out)
{
    struct search s = {.store = store, .lines = lines};
    int rc;

    *out = (struct choice){.kind = CHOICE_UNBORN};
    while (n > 0 && !lines[n - 1].counts) {
        n--;
    }
    if (n == 0) {
        return FLO_OK;
    }
    if (w.by_txid || w.time_us == INT64_MAX) {
        out->line = &lines[n - 1];
        out->kind = label_is_dropped(&out->line->inv.label) ? CHOICE_DROPPED : CHOICE_LIVE;
        out->aim = aim_of(w);
        return FLO_OK;
    }
    s.eras = calloc(n * (JUMPS_MAX + 1), sizeof *s.eras);
    if (s.eras == NULL) {
        return fail_with(store->why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    }
    rc = choose_by_time(&s, n, w, out);
    free(s.eras);
    return rc;
}
