/* Each page of a database before and after its last change, as a base and the images since.
 *
 *   newest[pgno] -> image 9 -> image 4 -> the copy's page
 *
 * An image is a whole page, or its XOR with the one before. A change is *staged* record by record,
 * and counts once it is committed. Memory: about 32 bytes for each page of the database, and 5 MB.
 *
 * Errors come with a sentence in why, as from track_blame. */
#ifndef FLOTILLA_PAGE_INDEX_H
#define FLOTILLA_PAGE_INDEX_H

#include "lib/history/copy.h"
#include "lib/history/images.h"

enum side { SIDE_BEFORE, SIDE_AFTER };

struct page_index
{
    struct track_file base;
    struct copy copy;
    bool is_copy_damaged;
    struct images images;
    uint32_t page_size;
    uint32_t n_pages[2], n_images[2]; /* by side */
    struct buf pages;                 /* of struct page_state; page 1 is the first */
    struct buf written;               /* of uint32_t: the pages of the staged change, or the last one */
    uint32_t staged_pages;            /* the database's size with the staged images */

    /* Pages that were put together: the last ones used, and those that took many images. */
    uint8_t *cache;
    uint32_t *cached; /* the image that each page of the cache stands for */
    int saved_fd;
};

/* Stand at that base. t and why are borrowed. To be closed after an error, too. */
int page_index_open(struct page_index *x, const struct track *t, const struct track_file *base,
                    char *why);
void page_index_close(struct page_index *x);

/* Forget what is staged. */
void page_index_begin(struct page_index *x);

/* The record's images begin at that offset of the segment. Both leave why to the caller. */
int page_index_stage(struct page_index *x, const struct track_file *segment, const struct record *rec,
                     uint64_t offset);
int page_index_stage_image(struct page_index *x, const struct track_file *segment, uint32_t page_size,
                           uint32_t pgno, struct image_place p);

/* The change's parcel, if any, is whole. */
int page_index_commit(struct page_index *x, const struct track_file *segment, const struct change *c);

int page_index_read(struct page_index *x, enum side side, uint32_t pgno, uint8_t *page);

#endif
