/* See digest.h. */
#include "lib/history/digest.h"

#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/format/entry_impl.h"
#include "lib/base/error.h"

#define HEADER 32
#define ITEM 16
#define DIGEST_MAX (4u << 20)
#define SMALL_BYTES (64u << 10) /* a digest may take this, and a thirty-second of its segment */

enum { AT_FROM = 8, AT_TO = 16, AT_PAGE_SIZE = 24 };

/* ---- Writing ------------------------------------------------------------------------------- */

struct writer
{
    struct replay replay;
    struct buf out;
    size_t whole; /* of out, up to the end of the last change */
};

static int put_item(struct buf *out, uint32_t pgno, struct image_place p)
{
    uint8_t item[ITEM];

    store_u32(item, pgno);
    store_u32(item + 4, (uint32_t)p.offset);
    store_u32(item + 8, p.bytes);
    store_u32(item + 12, p.hash);
    return buf_append(out, item, sizeof item);
}

static int take_record(void *writer, const struct record *rec, uint64_t offset)
{
    struct writer *w = writer;
    struct image_place p = {0};
    int rc = FLO_OK;

    if (rec->parcel_bytes != 0 || w->out.len > SMALL_BYTES + offset / 32 || offset > INT32_MAX) {
        return FLO_TOOBIG;
    }
    if (rec->txid == w->replay.at.position.txid + 1 && rec->fragment == 0) {
        w->out.len = w->whole;
    }
    for (size_t at = 0; rc == FLO_OK && at < rec->images.len; at += p.bytes) {
        image_describe(&p, rec->images.data + at, offset + at);
        rc = put_item(&w->out, load_u32(rec->images.data + at), p);
    }
    store_u64(w->out.data + AT_PAGE_SIZE, rec->page_size);
    return rc;
}

uint64_t digest_write(const char *dir, const char *db, struct track_file segment)
{
    const struct track t = {dir, db, &segment, 1};
    char unused[MOMENT_WHY_BYTES], path[TRACK_PATH_BYTES];
    struct writer w = {.whole = HEADER};
    int rc = replay_open(&w.replay, &t, segment.serial, unused);

    w.replay.take = take_record;
    w.replay.data = &w;
    buf_init(&w.out, DIGEST_MAX);
    if (rc == FLO_OK) {
        rc = buf_append(&w.out, (uint8_t[HEADER]){0}, HEADER);
    }
    while (rc == FLO_OK && (rc = replay_next(&w.replay)) == FLO_OK) {
        rc = put_item(&w.out, 0, (struct image_place){.offset = w.replay.change.n_pages});
        w.whole = w.out.len;
    }
    if (rc == FLO_NOTFOUND && w.whole > HEADER) {
        store_u64(w.out.data + AT_FROM, w.replay.segment.start.position.checksum);
        store_u64(w.out.data + AT_TO, w.replay.at.position.checksum);
        store_u64(w.out.data, XXH3_64bits(w.out.data + AT_FROM, w.whole - AT_FROM));
        segment.kind = TRACK_DIGEST;
        rc = write_unsynced(track_path(dir, db, &segment, path), w.out.data, w.whole);
    }
    replay_close(&w.replay);
    buf_close(&w.out);
    return rc == FLO_OK ? w.whole : 0;
}

/* ---- Reading ------------------------------------------------------------------------------- */

/* The caller frees it. NULL: it is not valid. */
static uint8_t *load(const struct track *t, const struct track_file *f)
{
    uint8_t *d;
    int fd;

    if (f->bytes < HEADER || f->bytes > DIGEST_MAX || track_open_file(t, f, &fd) != FLO_OK) {
        return NULL;
    }
    d = malloc(f->bytes);
    if (d != NULL && (read_at(fd, d, f->bytes, 0) != FLO_OK ||
                      load_u64(d) != XXH3_64bits(d + AT_FROM, f->bytes - AT_FROM) ||
                      !page_size_valid(load_u32(d + AT_PAGE_SIZE)))) {
        free(d);
        d = NULL;
    }
    close(fd);
    return d;
}

int digest_apply(struct page_index *x, const struct track_file *segment, uint64_t from, uint64_t to)
{
    const struct track *t = x->images.track;
    const struct track_file *f = track_note_of(t, segment, TRACK_DIGEST);
    uint8_t *d = f != NULL ? load(t, f) : NULL;
    int rc = FLO_OK;

    if (d == NULL || load_u64(d + AT_FROM) != from || load_u64(d + AT_TO) != to) {
        free(d);
        return FLO_NOTFOUND;
    }
    page_index_begin(x);
    for (size_t at = HEADER; rc == FLO_OK && at + ITEM <= f->bytes; at += ITEM) {
        uint32_t pgno = load_u32(d + at), number = load_u32(d + at + 4);
        struct image_place p = {
            .offset = number, .bytes = load_u32(d + at + 8), .hash = load_u32(d + at + 12)};

        if (pgno == 0 && number > 0) {
            rc = page_index_commit(x, segment, &(struct change){.n_pages = number});
            page_index_begin(x);
        } else if (pgno > 0 && p.bytes > 0 && p.bytes <= IMAGE_HEADER + PAGE_BYTES_MAX) {
            rc = page_index_stage_image(x, segment, load_u32(d + AT_PAGE_SIZE), pgno, p);
        } else {
            rc = FLO_CORRUPT;
        }
    }
    free(d);
    return rc == FLO_OK ? rc : track_blame(t, f, rc, x->images.why);
}
