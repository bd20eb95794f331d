/* What a feed's line really has; see feed.h. A file counts only if a restore could reach it. */
#include "workers/archiver/feed_impl.h"

#define HORIZON_MOVES_US (60 * SECOND_US) /* during a turn, at most */

struct listing
{
    struct line line;
    struct line_files copies, merged, slices;
    bool has_other_recipients; /* its newest copy, or the last file after that */
};

/* A stored label is not rewritten for each file, so its txids and terms may be old. */
static struct label with_known_txids(const struct feed *f, struct label stored)
{
    stored.term = stored.term == 0 && stored.life == f->label.life ? f->label.term : stored.term;
    stored.seen_term = stored.seen_term > f->label.seen_term ? stored.seen_term : f->label.seen_term;
    stored.txid = stored.txid > f->label.txid ? stored.txid : f->label.txid;
    stored.first_txid = f->label.first_txid;
    return stored;
}

static int check_label(struct feed *f, struct feed_turn *turn)
{
    struct line l = feed_line(f, turn);
    struct label found = f->label;
    int rc = label_read(&l, &found, NULL);

    if (rc == FLO_NOTFOUND) {
        f->jump_serial = 0;
        rc = label_claim(&l, &found);
    }
    if (rc == FLO_CORRUPT || (rc == FLO_OK && found.cluster == 0)) {
        found = f->label;
        rc = feed_relabel(f, turn, found);
    }
    /* The file `dropped` ends all work on the line, so the jumps must be in its label before. */
    if (rc == FLO_OK && label_matches(&found, &f->label) && found.state == LINE_OPEN &&
        feed_last_jump(f->work, UINT32_MAX) > f->jump_serial) {
        rc = feed_relabel(f, turn, with_known_txids(f, found));
    }
    if (rc == FLO_OK) {
        rc = label_read_drop(&l, &found);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    if (found.cluster != f->label.cluster) { /* the folder was emptied, and then taken */
        f->label = (struct label){.life = f->label.life};
        turn->has_lost = true;
    } else if (!label_matches(&found, &f->label)) { /* the same, by a later database of this cluster */
        f->label = found;
    } else {
        f->label = found = with_known_txids(f, found);
    }
    turn->labelled(turn->data, &found);
    turn->needs_pruning |= found.state != LINE_OPEN;
    return FLO_OK;
}

/* Leaves *m as it is if no copy can be read. */
static int find_copy(struct listing *all, struct moment *m)
{
    for (size_t i = all->copies.n; i-- > 0;) {
        struct line_head head;
        int rc = line_inspect(&all->line, &all->copies.of[i], &head);

        if (rc == FLO_OK) {
            *m = head.ltx.last;
            all->has_other_recipients = head.has_other_recipients;
        }
        if (!line_is_fault(rc)) {
            return rc;
        }
    }
    return FLO_OK;
}

/* Move *m on as far as these files lead. The header of the last one has to be readable. */
static int reach(struct listing *all, const struct line_files *files, struct moment *m)
{
    uint64_t limit = UINT64_MAX;

    while (m->position.txid > 0) {
        const struct line_file *last = NULL;
        uint64_t txid = m->position.txid;
        struct line_head head;
        int rc;

        for (size_t i = 0; i < files->n && files->of[i].first <= txid + 1; i++) {
            if (files->of[i].last > txid && files->of[i].last < limit) {
                last = &files->of[i];
                txid = last->last;
            }
        }
        if (last == NULL) {
            break;
        }
        rc = line_inspect(&all->line, last, &head);
        if (rc == FLO_OK) {
            *m = head.ltx.last;
            all->has_other_recipients |= head.has_other_recipients;
        }
        if (!line_is_fault(rc)) {
            return rc;
        }
        limit = txid;
    }
    return FLO_OK;
}

/* The end of the last file that does not go beyond this txid, or 0. */
static uint64_t end_before(const struct line_files *files, uint64_t txid)
{
    uint64_t end = 0;

    for (size_t i = 0; i < files->n; i++) {
        if (files->of[i].last <= txid && files->of[i].last > end) {
            end = files->of[i].last;
        }
    }
    return end;
}

static void count_files(struct feed *f, const struct listing *all)
{
    uint64_t end = end_before(&all->slices, UINT64_MAX);

    f->merged_txid = end_before(&all->merged, f->sent.position.txid);
    if (f->merged_txid == 0) {
        f->merged_txid = f->copy.txid;
    }
    f->n_unmerged = 0;
    f->bytes_since_copy = 0;
    for (size_t i = 0; i < all->merged.n; i++) {
        f->bytes_since_copy += all->merged.of[i].last > f->copy.txid ? all->merged.of[i].bytes : 0;
    }
    for (size_t i = 0; i < all->slices.n; i++) {
        const struct line_file *file = &all->slices.of[i];

        if (file->last > f->merged_txid && file->last <= f->sent.position.txid) {
            f->n_unmerged++;
            f->bytes_since_copy += file->last > f->copy.txid ? file->bytes : 0;
        }
    }
    end = end > f->sent.position.txid ? end : f->sent.position.txid;
    f->label.txid = end > f->label.txid ? end : f->label.txid;
}

/* A busy line has many slices, so those in a merged file are listed only for CHECK_ALL. */
static int measure(struct feed *f, struct listing *all, enum feed_check check)
{
    const struct line *l = &all->line;
    struct moment copy = {0}, end;
    int rc;

    if ((rc = line_list(l, LEVEL_WHOLE, 0, &all->copies)) != FLO_OK ||
        (rc = find_copy(all, &copy)) != FLO_OK ||
        (rc = line_list(l, LEVEL_MERGED, 0, &all->merged)) != FLO_OK) {
        return rc;
    }
    end = copy;
    if (check != CHECK_ALL && (rc = reach(all, &all->merged, &end)) != FLO_OK) {
        return rc;
    }
    rc = line_list(l, LEVEL_SLICE, check != CHECK_ALL ? end_before(&all->merged, end.position.txid) : 0,
                   &all->slices);
    if (rc != FLO_OK || (rc = reach(all, &all->slices, &end)) != FLO_OK) {
        return rc;
    }
    f->sent = end;
    f->offered = copy;
    f->copy = copy.position;
    if (!all->has_other_recipients || f->rekey_txid == 0) { /* a goal that moved might never be reached */
        f->rekey_txid = all->has_other_recipients ? end.position.txid : 0;
    }
    count_files(f, all);
    return FLO_OK;
}

/* Pruning leaves a copy from before the horizon. If there is none, something else has pruned. */
static int check_oldest(struct feed *f, struct feed_turn *turn, const struct listing *all)
{
    struct ltx_head head;

    if (all->copies.n == 0) {
        f->label.first_txid = 0;
        return FLO_OK;
    }
    if (f->label.first_txid != 0 && all->copies.of[0].last > f->label.first_txid &&
        !is_purged(turn->purge, f->label.life, f->label.first_txid)) {
        int rc = line_peek(&all->line, &all->copies.of[0], &head);

        if (rc != FLO_OK) {
            return line_is_fault(rc) ? FLO_OK : rc;
        }
        turn->has_lost |= head.last.time_us - HORIZON_MOVES_US > turn->horizon_us;
    }
    f->label.first_txid = all->copies.of[0].last;
    return FLO_OK;
}

int feed_look(struct feed *f, struct feed_turn *turn)
{
    struct listing all = {.line = feed_line(f, turn)};
    uint64_t life;
    int rc = check_label(f, turn);

    if (rc != FLO_OK || !feed_has_line(f)) {
        return rc;
    }
    rc = measure(f, &all, turn->check);
    if (rc == FLO_OK && f->sent.position.txid < f->label.txid) { /* or it was pruned meanwhile */
        rc = measure(f, &all, CHECK_ALL);
    }
    if (rc == FLO_OK) {
        rc = check_oldest(f, turn, &all);
    }
    f->is_known = rc == FLO_OK;
    f->n_listed = all.slices.n + all.merged.n * MERGED_FILES;
    turn->has_lost |= feed_is_repairing(f);
    turn->check = CHECK_NOTHING;
    line_files_close(&all.copies);
    line_files_close(&all.merged);
    line_files_close(&all.slices);

    /* Some nodes may know when a database of b32abfb was created, and others not. */
    if (rc == FLO_OK && (f->label.life == LIFE_ANCIENT) != (turn->goal.life == LIFE_ANCIENT) &&
        feed_recognise(f, turn, f->sent, &life)) {
        f->label.life = life;
        f->label.term = 0;
    }
    return rc;
}

int feed_glance(struct feed *f, struct feed_turn *turn)
{
    struct line_file copy = {.level = LEVEL_WHOLE, .first = 1, .last = f->copy.txid};
    struct line l = feed_line(f, turn);
    struct ltx_head head;
    struct label label;
    int rc = f->copy.txid > 0 ? line_peek(&l, &copy, &head) : label_read(&l, &label, NULL);

    if (rc == FLO_NOTFOUND && f->copy.txid > 0) {
        copy.is_foreign = true;
        rc = line_peek(&l, &copy, &head);
    }
    turn->check = CHECK_NOTHING;
    f->is_known = rc == FLO_OK && (f->copy.txid > 0 ? position_equal(head.last.position, f->copy)
                                                    : label_matches(&label, &f->label));
    return line_is_fault(rc) ? FLO_OK : rc;
}
