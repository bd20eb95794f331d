/* The recorder: drops that this node has missed. See recorder.h.
 *
 * The catalog knows no dropped database, so the nodes list their drops to each other. A drop has a segment of its
 * own, with a note. A copy of that segment begins a run here, and the gap before it is filled like any other.
 *
 *   list   for each drop: str name, u64 life, u32 bytes, the segment */
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "lib/base/error.h"
#include "daemon/history/recorder_impl.h"
#include "lib/history/segment.h"

#define DROP_BYTES 512 /* a segment with a header and that frame */

static bool is_drop(const struct track *t, const struct track_file *f)
{
    return track_is_segment(f) && track_note_of(t, f, TRACK_DROP) != NULL;
}

int recorder_list_drops(const struct recorder *r, const char *after, struct buf *out, size_t enough)
{
    int rc = FLO_OK;

    for (size_t i = 0; i < r->books.n && out->len < enough && rc == FLO_OK; i++) {
        const struct book *b = r->books.items[i];
        struct track t = {.dir = r->dir, .db = b->name};

        rc = b->has_drop && strcmp(b->name, after) > 0 ? track_list(&t) : FLO_OK;
        for (size_t k = t.n; k-- > 0 && out->len < 2 * enough && rc == FLO_OK;) {
            char path[TRACK_PATH_BYTES], bytes[DROP_BYTES];
            const struct track_file *f = &t.files[k];
            ssize_t n = is_drop(&t, f) ? read_start(track_path(t.dir, t.db, f, path), 0, bytes, sizeof bytes) : 0;

            if (n > 0 && (wire_put_str(out, b->name) != FLO_OK || buf_put_u64(out, f->life) != FLO_OK ||
                          buf_put_u32(out, (uint32_t)n) != FLO_OK || buf_append(out, bytes, (size_t)n) != FLO_OK)) {
                rc = FLO_NOMEM;
            }
        }
        track_close(&t);
    }
    return rc;
}

/* Behind the files of this life and of earlier ones, with free serials on both sides. Most are left before it, where
 * the earlier lives go. 0: the track has that drop, or no free serials. */
static uint32_t serial_for(const struct book *b, const struct track *t, uint64_t life)
{
    uint32_t floor = 0;

    for (size_t i = 0; i < t->n; i++) {
        const struct track_file *f = &t->files[i];

        if (f->life > life) {
            return f->serial - floor > 4 ? f->serial - (f->serial - floor) / 4 : 0;
        }
        if (f->life == life && is_drop(t, f)) {
            return 0;
        }
        floor = f->serial;
    }
    return b->segment.serial < UINT32_MAX / 2 ? b->segment.serial + GAP_SERIALS : 0;
}

/* *f: its start, as far as the segment at this path says. */
static bool is_missed_drop(const struct recorder *r, const char *path, uint64_t index, struct track_file *f)
{
    struct segment_frame drop;
    struct segment s;
    bool is_missed = segment_open(&s, path) == FLO_OK && segment_next(&s, &drop) == FLO_OK &&
                     drop.first.kind == RECORD_DROP && drop.index <= index && drop.time_us > recorder_horizon_us(r);

    if (is_missed) {
        f->time_us = drop.time_us;
        f->number = s.start.position.txid;
    }
    segment_close(&s);
    return is_missed;
}

static void take_drop(struct recorder *r, struct book *b, uint64_t life, struct wire_blob segment, uint64_t index)
{
    struct track t = {.dir = r->dir, .db = b->name};
    struct track_file f = {.serial = track_list(&t) == FLO_OK ? serial_for(b, &t, life) : 0, .kind = TRACK_START};
    char part[TRACK_PATH_BYTES], path[TRACK_PATH_BYTES];

    track_close(&t);
    snprintf(part, sizeof part, "%s/" RECORDER_MEND_FILE, r->dir);
    if (f.serial == 0 || write_unsynced(part, segment.data, segment.len) != FLO_OK || !is_missed_drop(r, part, index, &f)) {
        return;
    }
    if (f.serial > b->segment.serial) { /* then no later life has files, and the name's next run goes behind it */
        book_break(r, b);
        b->segment = f;
        b->written_us = f.time_us;
    }
    (void)mkdir(track_path(r->dir, b->name, NULL, path), 0700); /* it may exist; else the note fails */
    if (book_note_life(r, b, f.serial, life) == FLO_OK && sync_path(part) == FLO_OK &&
        rename(part, track_path(r->dir, b->name, &f, path)) == 0) {
        book_note(r, b, &(struct track_file){.serial = f.serial, .kind = TRACK_DROP});
    }
    b->asked_serial = 0;
    (void)book_survey(r, b); /* if it fails, the gap shows from the next one on */
}

bool recorder_take_drops(struct recorder *r, struct cursor list, uint64_t index, char last[DB_NAME_MAX + 1])
{
    while (list.n > 0) {
        struct wire_blob segment;
        struct book *b;
        wire_str name;
        uint64_t life;

        wire_get_str(&list, name);
        life = cursor_u64(&list);
        segment.len = cursor_u32(&list);
        segment.data = cursor_bytes(&list, segment.len);
        if (list.bad || !db_name_valid(name) || life == LIFE_UNKNOWN) {
            return false;
        }
        snprintf(last, DB_NAME_MAX + 1, "%.*s", DB_NAME_MAX, name);
        b = r->policy.most_bytes > 0 ? book_of(r, name) : NULL;
        /* A node that was restored from a later copy may list a drop that the cluster has lost. */
        if (b != NULL && !(b->is_live && b->life <= life) && life >= b->purge.life) {
            take_drop(r, b, life, segment, index);
        }
    }
    return true;
}
