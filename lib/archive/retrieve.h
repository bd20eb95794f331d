/* Reading a line (line.h): one moment of it, or all of it to see that it is whole. */
#ifndef FLOTILLA_ARCHIVE_RETRIEVE_H
#define FLOTILLA_ARCHIVE_RETRIEVE_H

#include "lib/archive/label.h"
#include "lib/history/draft.h"
#include "lib/history/era.h"

/* All files of a line. */
struct inventory
{
    struct line line;
    struct label label;  /* its txid is the last one that the line must have */
    struct jumps *jumps; /* owned; NULL: none */
    bool has_label, is_label_damaged;
    bool is_too_young; /* to have expired, as far as the caller knows */
    struct line_files copies, merged, slices;
    struct moment from, to; /* of the first copy and the last file that can be read; txid 0: none */
    uint32_t page_size, n_pages; /* at `to` */
    uint64_t bytes;

    /* Told of each damaged or missing file, also if others make up for it. May be NULL. */
    void (*complain)(void *data, const char *why);
    void *data;
};

/* The last moment between two txids that is not after a time. The first txid counts whatever its
 * time. */
struct aim
{
    uint64_t from_txid, to_txid;
    int64_t time_us;
};

/* For a line in which no clock has jumped. */
static inline struct aim aim_of(struct moment_wanted w)
{
    return w.by_txid ? (struct aim){w.txid, w.txid, INT64_MAX} : (struct aim){0, UINT64_MAX, w.time_us};
}

/* line, complain and data are set, and label if a roster has it; the rest is zeroed.
 * To be closed after an error, too. */
int inventory_take(struct inventory *inv);
void inventory_close(struct inventory *inv);

static inline uint64_t inventory_database_bytes(const struct inventory *inv)
{
    return (uint64_t)inv->page_size * inv->n_pages;
}

/* Is it of a dropped database that has been pruned? */
static inline bool inventory_has_expired(const struct inventory *inv)
{
    return label_is_dropped(&inv->label) && inv->label.is_written && inv->copies.n == 0 &&
           !inv->is_too_young;
}

/* The next txids after *last that cannot be restored for lack of files. False: there are none. */
bool inventory_next_gap(const struct inventory *inv, uint64_t *first, uint64_t *last);

/* The ends of files between the aim's txids that are nearest to its time. */
int inventory_neighbours(const struct inventory *inv, struct aim aim, struct neighbours *out);

/* Bring an empty draft to the aim; it stays empty if the database was. FLO_NOTFOUND: the line
 * never had it, or not any more; FLO_CORRUPT: a file is damaged or missing. The store's why then
 * offers the nearest moments. */
int retrieve(const struct inventory *inv, struct aim aim, struct draft *d);

/* The last state's checksum without the header's counters. That state is built unless its file's note has it.
 * False: that has failed. */
bool inventory_content(const struct inventory *inv, uint64_t *content);

/* Read every file, and build each moment with the draft. FLO_OK even if some are damaged or missing:
 * each of these is complained of, and counted. */
int retrieve_verify(const struct inventory *inv, struct draft *d, unsigned *n_faults);

#endif
