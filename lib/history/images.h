/* A list of page images (lib/format/entry.h) in a track's segments and parcels: where each one is, and a
 * hash by which it is verified when it is read. They are numbered from 1.
 *
 * A long list spills into a temporary file, and only a few of the track's files are open at a time.
 *
 * Errors are those that track_blame takes. Only images_read writes a sentence into why. */
#ifndef FLOTILLA_IMAGES_H
#define FLOTILLA_IMAGES_H

#include "lib/history/replay.h"

#define IMAGES_OPEN_FILES 8

struct image_place
{
    uint64_t offset;
    uint32_t file;    /* in `files` */
    uint32_t bytes;   /* 0: the offset is that of a parcel's entry, which has not been read yet */
    uint32_t earlier; /* the same page's image before this one; 0: none */
    uint32_t hash;
};

struct images
{
    const struct track *track; /* borrowed, like why */
    char *why;
    uint32_t n;
    uint32_t last_pgno; /* of the image that was added last */

    /* Images up to n_spilled have their places in the file, the others in `recent`. */
    uint32_t n_spilled;
    int spill_fd;
    struct buf recent;

    struct buf files; /* of struct track_file */
    struct open_file
    {
        uint32_t file;
        int fd;
    } open[IMAGES_OPEN_FILES];
    struct buf bytes; /* what was read last */
};

/* Told of each page before its image is added; sets *earlier. */
struct image_visitor
{
    int (*visit)(void *data, uint32_t pgno, uint32_t *earlier);
    void *data;
};

/* So many places stay in memory. Tests lower it. */
extern uint32_t images_in_memory;

void images_init(struct images *l, const struct track *t, char *why);
void images_close(struct images *l);

/* Set the offset, bytes and hash for an image of a decoded record. */
void image_describe(struct image_place *p, const uint8_t *image, uint64_t offset);

/* Add an image of f that was described so. */
int images_add(struct images *l, const struct track_file *f, uint32_t pgno, struct image_place p,
               struct image_visitor v);

/* Add the images of a verified record, which begin at that offset of f. */
int images_add_record(struct images *l, const struct track_file *f, const struct record *rec,
                      uint64_t offset, struct image_visitor v);

/* Add those of the parcel f, which is whole. */
int images_add_parcel(struct images *l, const struct track_file *f, struct image_visitor v);

/* Keep only the first n. */
void images_truncate(struct images *l, uint32_t n);

/* Read image *id, which is of page pgno, and set *id to the image before it. */
int images_read(struct images *l, uint32_t *id, uint32_t pgno, uint32_t page_size, uint8_t *page,
                bool *is_difference);

#endif
