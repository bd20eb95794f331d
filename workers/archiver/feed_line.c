/* A feed's lines begin and end; see feed.h. */
#include <inttypes.h>

#include "workers/archiver/feed_impl.h"
#include "lib/archive/retrieve.h"

void feed_meet(struct feed *f, const struct label *label, uint64_t cluster)
{
    if (label->id.number > f->n_lines) {
        f->n_lines = label->id.number;
    }
    if (label->cluster == cluster) {
        *f = (struct feed){.db = f->db, .label = *label, .n_lines = f->n_lines, .work = f->work};
    } else if (label->cluster == 0) {
        f->unowned = label->id;
    }
}

/* A former leader that does not know it yet finds the archive ahead of its log. It must draw no
 * conclusions from that. */
static int check_writer(const struct feed_turn *turn)
{
    struct roster_names names;
    int rc = rosters_list(turn->store, &names);

    if (rc == FLO_OK &&
        rosters_find(&names, turn->writer.cluster).generation > turn->writer.generation) {
        return fail_with(turn->store->why, FLO_NOTLEADER, ROSTER_SUPERSEDED);
    }
    return rc;
}

/* ---- Lives --------------------------------------------------------------------------------- */

uint64_t feed_term_at(const struct feed_turn *turn, uint64_t index)
{
    const struct feed_term *t = turn->terms;

    while (t->last < index) {
        t++;
    }
    return index != LIFE_ANCIENT ? t->term : 0;
}

/* Two logs are the same up to an entry that both have. A term's last entry does not count, because
 * --recover adds one of its own there. */
bool feed_was_created(const struct feed *f, const struct feed_turn *turn)
{
    const struct label *l = &f->label;
    const struct feed_term *t = turn->terms;

    do {
        if (t->term != 0 && (t->term == l->term || t->term == l->seen_term) && l->life < t->last) {
            return true;
        }
    } while (t++->last != UINT64_MAX);
    return false;
}

/* ---- Labels -------------------------------------------------------------------------------- */

uint32_t feed_last_jump(const struct feed_work *w, uint32_t serial)
{
    for (size_t i = w->life.n; i-- > 0;) {
        if (w->life.files[i].kind == TRACK_JUMP && w->life.files[i].serial <= serial) {
            return w->life.files[i].serial;
        }
    }
    return 0;
}

static void add_jumps(const struct track *t, struct jumps *jumps)
{
    for (size_t i = 0; i < t->n; i++) {
        const struct track_file *f = &t->files[i], *note = track_note_of(t, f, TRACK_JUMP);

        if (track_is_segment(f) && note != NULL) {
            jumps_add(jumps, (struct jump){f->number, f->time_us, note->time_us,
                                           (int64_t)note->number});
        }
    }
}

int feed_relabel(struct feed *f, struct feed_turn *turn, struct label label)
{
    struct line l = feed_line(f, turn);
    struct jumps jumps = {.n = 0};
    struct label was = {0};
    int rc = label_read(&l, &was, &jumps);

    if (rc != FLO_OK && rc != FLO_NOTFOUND && rc != FLO_CORRUPT) {
        return rc;
    }
    if (was.cluster != 0 && (!label_matches(&was, &label) || was.state != LINE_OPEN)) {
        return fail_with(l.store->why, FLO_STALE, "another node has changed %s/" LINE_LABEL, l.name);
    }
    add_jumps(&f->work->life, &jumps);
    rc = label_write(&l, &label, &jumps);
    if (rc == FLO_OK) {
        f->label = label;
        f->jump_serial = feed_last_jump(f->work, UINT32_MAX);
        turn->labelled(turn->data, &f->label);
    }
    return rc;
}

int feed_end_line(struct feed *f, struct feed_turn *turn, enum line_state state, int64_t time_us)
{
    struct line l = feed_line(f, turn);
    struct label label = f->label;
    int rc = state != LINE_DROPPED ? check_writer(turn) : FLO_OK;

    label.state = state;
    label.dropped_us = state != LINE_DIVERGED ? time_us : 0;
    /* By itself, the file `dropped` says that nothing is missing before the drop. */
    if (rc == FLO_OK && state == LINE_DROPPED) {
        rc = line_mark_dropped(&l, time_us);
    }
    if (rc == FLO_OK) {
        rc = feed_relabel(f, turn, label);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    turn->needs_pruning = true;
    if (state != LINE_DROPPED) {
        fail_with(turn->note, FLO_OK, "%s ends with transaction %" PRIu64 ": %s", l.name, label.txid,
                  state == LINE_DIVERGED
                      ? "the cluster does not have that state, and no drop is known, so that "
                        "folder stays as it is"
                      : "the database is gone, and this node's history lacks its end");
    }
    return state == LINE_CUT_OFF ? line_mark_dropped(&l, time_us) : FLO_OK;
}

/* ---- A line of ffbe68a --------------------------------------------------------------------- */

static int64_t birth_of(const struct track *t, uint64_t life)
{
    struct track part = track_of_life(t, life);

    return part.n > 0 && track_is_birth(part.files) ? part.files->time_us : 0;
}

/* A new cluster that has restored a line may be at the same position, but came there later. */
bool feed_recognise(struct feed *f, const struct feed_turn *turn, struct moment m, uint64_t *life)
{
    struct moment_wanted wanted = {.by_txid = true, .txid = m.position.txid};
    struct track rest = f->work->track;

    while (rest.n > 0) {
        struct spot s;

        *life = track_last_life(&rest);
        if (*life <= turn->goal.life && birth_of(&rest, *life) <= m.time_us &&
            rewind_find(&rest, wanted, 0, &s, f->work->why) == FLO_OK &&
            position_equal(s.moment.position, m.position)) {
            return true;
        }
        rest.n -= track_of_life(&rest, *life).n;
    }
    *life = turn->goal.life;
    return turn->goal.is_live && position_equal(turn->goal.position, m.position) &&
           birth_of(&f->work->track, *life) <= m.time_us;
}

/* It is this cluster's if it ends with a state that the cluster has had. */
static int inherit(struct feed *f, struct feed_turn *turn)
{
    struct label label = {.id = f->unowned, .cluster = turn->writer.cluster};
    struct inventory inv = {0};
    int rc;

    line_init(&inv.line, turn->store, f->db, f->unowned);
    rc = inventory_take(&inv);
    inventory_close(&inv);
    if (rc != FLO_OK) {
        return rc;
    }
    if (inv.label.cluster == 0 && inv.to.position.txid > 0 &&
        feed_recognise(f, turn, inv.to, &label.life)) {
        label.state = inv.label.state;
        label.dropped_us = inv.label.dropped_us;
        label.born_us = birth_of(&f->work->track, label.life);
        label.is_written = label.is_inherited = true;
        label.txid = inv.to.position.txid;
        rc = label_write(&inv.line, &label, NULL);
        inv.label = label;
    }
    if (rc == FLO_OK) {
        feed_meet(f, &inv.label, turn->writer.cluster);
        turn->labelled(turn->data, &inv.label);
        f->unowned.number = 0;
    }
    return rc;
}

/* ---- A new line ---------------------------------------------------------------------------- */

/* The first life that has no line yet; LIFE_UNKNOWN: there is none. */
static uint64_t next_life(const struct feed *f, const struct feed_turn *turn)
{
    const struct track *t = &f->work->track;

    for (size_t i = 0; i < t->n; i++) {
        uint64_t life = t->files[i].life;

        if (track_is_base(&t->files[i]) && life > f->label.life && life > turn->expired_life &&
            life <= turn->goal.life && life >= turn->purge.life) {
            return life;
        }
    }
    return turn->goal.is_live ? turn->goal.life : LIFE_UNKNOWN;
}

/* So that a restore of the diverged line is recognised. If this fails, its note only stays longer. */
static void remember_loss(const struct feed *f, struct feed_turn *turn, struct label *next)
{
    struct inventory inv = {.line = feed_line(f, turn)};

    next->lost_us = turn->mark_us;
    if (inventory_take(&inv) == FLO_OK && feed_check_disk(turn, inventory_database_bytes(&inv)) == FLO_OK) {
        (void)inventory_content(&inv, &next->lost_content);
    }
    inventory_close(&inv);
}

/* If another cluster has taken the next number, the next step tries the one after it. */
int feed_next_line(struct feed *f, struct feed_turn *turn)
{
    struct label label = {.id = {f->n_lines + 1, turn->spelling},
                          .cluster = turn->writer.cluster,
                          .life = next_life(f, turn)};
    struct line l;
    int rc;

    if (f->unowned.number != 0 && (f->work->track.n > 0 || turn->goal.is_live)) {
        return inherit(f, turn);
    }
    if (label.life == LIFE_UNKNOWN) {
        return FEED_DONE;
    }
    if (label.life > f->label.life) {
        label.born_us = birth_of(&f->work->track, label.life);
    } else if ((rc = check_writer(turn)) != FLO_OK) {
        return rc;
    }
    if (f->label.state == LINE_DIVERGED && f->label.txid > 0) {
        remember_loss(f, turn, &label);
    }
    label.term = feed_term_at(turn, label.life);
    label.is_written = label.life == turn->goal.life && turn->goal.position.txid > 0;
    line_init(&l, turn->store, f->db, label.id);
    rc = label_claim(&l, &label);
    f->work->n_files++;
    if (rc == FLO_CORRUPT) {
        f->n_lines++;
        return FLO_OK;
    }
    if (rc == FLO_OK) {
        feed_meet(f, &label, turn->writer.cluster);
        turn->labelled(turn->data, &label);
    }
    return rc;
}
