/* See images.h. */
#include "lib/history/images.h"

#include <assert.h>
#include <string.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/format/entry_impl.h"
#include "lib/base/error.h"

#define PLACE sizeof(struct image_place)

uint32_t images_in_memory = 1u << 16;

void images_init(struct images *l, const struct track *t, char *why)
{
    *l = (struct images){.track = t, .why = why, .spill_fd = -1};
    buf_init(&l->recent, SIZE_MAX);
    buf_init(&l->files, SIZE_MAX);
    buf_init(&l->bytes, SIZE_MAX);
    for (unsigned i = 0; i < IMAGES_OPEN_FILES; i++) {
        l->open[i].fd = -1;
    }
}

static void close_fd(int *fd)
{
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = -1;
}

void images_close(struct images *l)
{
    for (unsigned i = 0; i < IMAGES_OPEN_FILES; i++) {
        close_fd(&l->open[i].fd);
    }
    close_fd(&l->spill_fd);
    buf_close(&l->recent);
    buf_close(&l->files);
    buf_close(&l->bytes);
}

/* ---- Places -------------------------------------------------------------------------------- */

static int add(struct images *l, uint32_t pgno, struct image_place *p, struct image_visitor v)
{
    int rc = l->n < UINT32_MAX ? v.visit(v.data, pgno, &p->earlier) : FLO_NOMEM;

    if (rc != FLO_OK) {
        return rc;
    }
    l->last_pgno = pgno;
    if (l->n - l->n_spilled >= images_in_memory) {
        rc = track_write_temporary(l->track, &l->spill_fd, l->recent.data, l->recent.len,
                                   (uint64_t)l->n_spilled * PLACE);
        if (rc != FLO_OK) {
            return rc;
        }
        l->n_spilled = l->n;
        l->recent.len = 0;
    }
    rc = buf_append(&l->recent, p, PLACE);
    l->n += rc == FLO_OK;
    return rc;
}

static int get_place(const struct images *l, uint32_t id, struct image_place *p)
{
    int rc = FLO_OK;

    assert(id >= 1 && id <= l->n);
    if (id <= l->n_spilled) {
        rc = read_at(l->spill_fd, p, PLACE, (uint64_t)(id - 1) * PLACE);
    } else {
        memcpy(p, l->recent.data + (id - 1 - l->n_spilled) * PLACE, PLACE);
    }
    assert(rc != FLO_OK || p->earlier < id);
    return rc;
}

static int set_place(struct images *l, uint32_t id, const struct image_place *p)
{
    if (id <= l->n_spilled) {
        return write_at(l->spill_fd, p, PLACE, (uint64_t)(id - 1) * PLACE);
    }
    memcpy(l->recent.data + (id - 1 - l->n_spilled) * PLACE, p, PLACE);
    return FLO_OK;
}

void images_truncate(struct images *l, uint32_t n)
{
    assert(n <= l->n);
    l->n = n;
    l->n_spilled = n < l->n_spilled ? n : l->n_spilled;
    l->recent.len = (n - l->n_spilled) * PLACE;
}

void image_describe(struct image_place *p, const uint8_t *image, uint64_t offset)
{
    p->offset = offset;
    p->bytes = (uint32_t)(IMAGE_HEADER + pad8(load_u32(image + 8)));
    p->hash = (uint32_t)XXH3_64bits(image, p->bytes);
}

/* ---- Files --------------------------------------------------------------------------------- */

static const struct track_file *file_at(const struct images *l, uint32_t file)
{
    assert(file < l->files.len / sizeof(struct track_file));
    return (const struct track_file *)(const void *)l->files.data + file;
}

static int number_file(struct images *l, const struct track_file *f, uint32_t *file)
{
    uint32_t n = (uint32_t)(l->files.len / sizeof *f);

    if (n > 0 && track_is_same_file(file_at(l, n - 1), f)) {
        *file = n - 1;
        return FLO_OK;
    }
    *file = n;
    return buf_append(&l->files, f, sizeof *f);
}

/* Into l->bytes. */
static int read_file(struct images *l, uint32_t file, uint64_t offset, size_t n)
{
    struct open_file *o = &l->open[file % IMAGES_OPEN_FILES];
    int rc = buf_reserve(&l->bytes, n);

    if (rc == FLO_OK && (o->fd < 0 || o->file != file)) {
        close_fd(&o->fd);
        o->file = file;
        rc = track_open_file(l->track, file_at(l, file), &o->fd);
    }
    return rc == FLO_OK ? read_at(o->fd, l->bytes.data, n, offset) : rc;
}

/* ---- Records ------------------------------------------------------------------------------- */

int images_add(struct images *l, const struct track_file *f, uint32_t pgno, struct image_place p,
               struct image_visitor v)
{
    int rc = number_file(l, f, &p.file);

    return rc == FLO_OK ? add(l, pgno, &p, v) : rc;
}

int images_add_record(struct images *l, const struct track_file *f, const struct record *rec,
                      uint64_t offset, struct image_visitor v)
{
    struct image_place p = {0};
    int rc = number_file(l, f, &p.file);

    for (size_t at = 0; rc == FLO_OK && at < rec->images.len; at += p.bytes) {
        image_describe(&p, rec->images.data + at, offset + at);
        rc = add(l, load_u32(rec->images.data + at), &p, v);
    }
    return rc;
}

/* ---- Parcels -------------------------------------------------------------------------------
 *
 * Most entries of a large parcel have consecutive pages, which their headers show. Such an entry is
 * read only when one of its pages is. Its header is not verified until then, so it counts only if
 * its pages begin right after those of the entry before it, and end right before those of the next.
 * Damage to a header breaks that chain, and the entry is then read at once. */

struct outline
{
    uint32_t bytes, first_pgno, n_images;
};

static int read_outline(struct images *l, uint32_t file, uint64_t offset, struct outline *o)
{
    size_t body = ENTRY_HEADER + RECORD_HEADER + pad8(strlen(l->track->db));
    int rc = read_file(l, file, offset, body + RECORD_FIXED + IMAGE_HEADER);

    if (rc != FLO_OK) {
        return rc;
    }
    o->bytes = load_u32(l->bytes.data + 4);
    o->n_images = load_u32(l->bytes.data + body + AT_IMAGES);
    o->first_pgno = load_u32(l->bytes.data + body + RECORD_FIXED);
    if (o->bytes > ENTRY_HEADER + RECORD_BYTES_MAX || o->n_images == 0 ||
        o->n_images > o->bytes / IMAGE_HEADER) {
        return FLO_CORRUPT;
    }
    return FLO_OK;
}

/* Verify the entry at *offset, and move that to its record's images. */
static int read_entry(struct images *l, uint32_t file, uint64_t *offset, struct record *rec)
{
    struct segment_frame f;
    struct outline o;
    int rc = read_outline(l, file, *offset, &o);

    if (rc == FLO_OK) {
        rc = read_file(l, file, *offset, o.bytes);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    if (segment_decode_entry(l->bytes.data, o.bytes, &f) != FLO_OK ||
        f.first.kind != RECORD_TRANSACTION || f.first.commit_id != file_at(l, file)->number ||
        f.first.n_images != o.n_images) {
        return FLO_CORRUPT;
    }
    *rec = f.first;
    *offset += (uint64_t)(rec->images.data - l->bytes.data);
    return FLO_OK;
}

static int add_unread(struct images *l, struct image_place p, struct outline o, struct image_visitor v)
{
    int rc = FLO_OK;

    for (uint32_t i = 0; rc == FLO_OK && i < o.n_images; i++) {
        rc = add(l, o.first_pgno + i, &p, v);
    }
    return rc;
}

int images_add_parcel(struct images *l, const struct track_file *f, struct image_visitor v)
{
    struct image_place entry = {0};
    struct outline next = {0};
    int rc = number_file(l, f, &entry.file);

    if (rc == FLO_OK) {
        rc = read_outline(l, entry.file, 0, &next);
    }
    while (rc == FLO_OK && entry.offset < f->bytes) {
        struct outline o = next;
        uint64_t offset = entry.offset, end = offset + o.bytes;
        struct record rec;

        if (end < f->bytes && (rc = read_outline(l, entry.file, end, &next)) != FLO_OK) {
            return rc;
        }
        if (offset > 0 && o.first_pgno == l->last_pgno + 1 &&
            o.first_pgno + o.n_images == next.first_pgno) {
            rc = add_unread(l, entry, o, v);
        } else if ((rc = read_entry(l, entry.file, &offset, &rec)) == FLO_OK) {
            rc = images_add_record(l, f, &rec, offset, v);
        }
        entry.offset = end;
    }
    return rc;
}

/* Read the entry that has image id, and complete the places of all its images. */
static int complete_places(struct images *l, uint32_t id, uint32_t pgno, struct image_place entry)
{
    uint64_t offset = entry.offset;
    struct image_place p = {0};
    struct record rec;
    int rc = read_entry(l, entry.file, &offset, &rec);

    for (size_t at = 0; rc == FLO_OK && at < rec.images.len; at += p.bytes) {
        uint32_t other = id + load_u32(rec.images.data + at) - pgno;

        rc = other >= 1 && other <= l->n ? get_place(l, other, &p) : FLO_CORRUPT;
        if (rc == FLO_OK && p.file != entry.file) {
            rc = FLO_CORRUPT;
        }
        if (rc == FLO_OK) {
            image_describe(&p, rec.images.data + at, offset + at);
            rc = set_place(l, other, &p);
        }
    }
    return rc;
}

/* ---- Reading ------------------------------------------------------------------------------- */

int images_read(struct images *l, uint32_t *id, uint32_t pgno, uint32_t page_size, uint8_t *page,
                bool *is_difference)
{
    struct image_place p;
    struct cursor c;
    uint32_t found;
    int rc = get_place(l, *id, &p);

    if (rc != FLO_OK) {
        return fail_at(l->why, "a temporary file in " HISTORY_DIRECTORY);
    }
    if (p.bytes == 0 && (rc = complete_places(l, *id, pgno, p)) == FLO_OK) {
        rc = get_place(l, *id, &p);
    }
    if (rc == FLO_OK) {
        rc = read_file(l, p.file, p.offset, p.bytes);
    }
    if (rc != FLO_OK) {
        return track_blame(l->track, file_at(l, p.file), rc, l->why);
    }
    c = cursor_of(l->bytes.data, p.bytes);
    if ((uint32_t)XXH3_64bits(c.p, c.n) != p.hash ||
        record_next_image(&c, page_size, &found, page, is_difference) != FLO_OK || found != pgno) {
        return track_blame(l->track, file_at(l, p.file), FLO_CORRUPT, l->why);
    }
    *id = p.earlier;
    return FLO_OK;
}
