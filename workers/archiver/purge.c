/* Erasing a name's purged past (lib/history/purge_point.h) from the archive; see tasks.h.
 *
 * A file has whole pages as of its last transaction, so only those that end in the past must go. An open line first
 * gets a whole copy that replaces them. The lines of other clusters, and diverged ones, may have the last copy of
 * their rows: they are only reported. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "workers/archiver/tasks.h"

struct erasure
{
    struct purge_point point;
    struct track track;
    char remains[MOMENT_WHY_BYTES / 2];
};

static int wait_for(struct store *s, const struct erasure *e, const char *what)
{
    return fail_with(s->why, FLO_BUSY, "the purge of %s waits for %s", db_label(e->track.db), what);
}

/* *txid: of the line's first readable copy that is not past; 0: it has none. */
static int find_copy(const struct line *l, const struct erasure *e, uint64_t *txid)
{
    struct line_files copies = {};
    struct ltx_head head;
    int rc = line_list(l, LEVEL_WHOLE, 0, &copies);

    *txid = 0;
    for (size_t i = 0; i < copies.n && rc == FLO_OK && *txid == 0; i++) {
        if (copies.of[i].last >= e->point.txid) {
            rc = line_peek(l, &copies.of[i], &head);
            *txid = rc == FLO_OK ? copies.of[i].last : 0;
            rc = line_is_fault(rc) ? FLO_OK : rc;
        }
    }
    line_files_close(&copies);
    return rc;
}

/* The line of the purged life. */
static int shorten(const struct line *l, const struct label *label, const struct erasure *e)
{
    struct track life = track_of_life(&e->track, label->life);
    const struct track_file *base = track_base_for(&life, UINT32_MAX, label->txid);
    struct ltx_head head;
    uint64_t txid;
    int rc = find_copy(l, e, &txid);

    if (rc == FLO_OK && txid == 0 && base != nullptr) {
        rc = feed_send_copy(l, all.dir, base, &head);
        if (rc == FLO_CORRUPT) {
            say("damaged", l->db);
        }
        txid = base->number;
    }
    if (rc != FLO_OK) {
        return rc;
    }
    if (txid == 0) {
        return label->state == LINE_OPEN ? wait_for(l->store, e, "a new copy") : line_remove(l, true);
    }
    return line_remove_up_to(l, txid);
}

static int erase_line(const struct line *l, const struct label *label, struct erasure *e)
{
    struct line_files copies = {};
    struct label found = {};
    int rc = label_read(l, &found, nullptr);

    if (rc != FLO_OK && !line_is_fault(rc)) {
        return rc;
    }
    if (!task_may_prune(label) || (found.cluster != 0 && !label_matches(&found, label))) {
        rc = line_list(l, LEVEL_WHOLE, 0, &copies);
        if (copies.n > 0) {
            snprintf(e->remains, sizeof e->remains, "keeps the folder %.200s, which is another cluster's or has "
                     "commits that this one lost; look into it, and move it out of the archive", l->name);
            *strchrnul(e->remains, '|') = '\0'; /* it ends this text in the line for the daemon */
        }
        line_files_close(&copies);
        return rc;
    }
    if (label->life == e->point.life) {
        return shorten(l, label, e);
    }
    return label->state == LINE_OPEN ? wait_for(l->store, e, "the end of a dropped database") : line_remove(l, true);
}

/* Was its database created after the order? A log that --recover has cut off may have had later lives, too. */
static bool is_newer(const struct label *label, struct purge_point point)
{
    struct life logged = {label->life, feed_term_at(&(struct feed_turn){.terms = all.terms}, label->life)};

    return label->cluster == all.writer.cluster && !is_purged(point, label->life, 0) && label->state != LINE_DIVERGED &&
           life_matches(logged, (struct life){label->life, label->term});
}

/* While the track has the past, the feed could send it again. The roster shows whether a bucket has versions. */
static int begin(struct store *s, struct erasure *e)
{
    struct store_key roster = roster_key(all.writer);
    char byte;
    int rc;

    if (track_list(&e->track) != FLO_OK || track_past_end(&e->track, e->point) != 0) {
        return wait_for(s, e, "this node's history");
    }
    rc = s->methods->peek(s, &roster, &byte, &(size_t){1});
    if (s->has_versions) {
        strcpy(e->remains, "is a bucket with versions: delete the old versions of the database's files there");
    }
    return rc;
}

void tasks_take_purge(char *line)
{
    struct purge_point point;
    struct task *t;

    point.life = strtoull(line, &line, 10);
    point.txid = strtoull(line, &line, 10);
    if (*line++ != ' ' || !db_name_valid(line)) {
        die("flotilla-archiver does not understand flotillad: restart the daemon");
    }
    t = task_of(line);
    t->purge = point;
    t->is_purging = true;
    t->due_at[KEEPING] = 0;
}

int task_purge(struct task *t, struct store *s)
{
    struct erasure e = {.point = t->purge, .track = {.dir = all.dir, .db = t->name}};
    char text[MOMENT_WHY_BYTES];
    struct line l;
    int rc;

    pthread_mutex_unlock(&all.lock);
    rc = begin(s, &e);
    pthread_mutex_lock(&all.lock);
    s->removes_parts = true;
    for (unsigned i = 0; i < t->n_lines && rc == FLO_OK; i++) {
        struct label label = t->lines[i];

        if (is_newer(&label, e.point)) {
            continue;
        }
        line_init(&l, s, t->name, label.id);
        pthread_mutex_unlock(&all.lock);
        rc = erase_line(&l, &label, &e);
        pthread_mutex_lock(&all.lock);
    }
    s->removes_parts = false;
    track_close(&e.track);
    if (rc == FLO_OK && memcmp(&e.point, &t->purge, sizeof e.point) == 0) {
        t->is_purging = false;
        snprintf(text, sizeof text, "%s|%" PRIu64 " %" PRIu64 " %s", e.remains, e.point.life, e.point.txid, t->name);
        say("purged", text);
    }
    return rc;
}
