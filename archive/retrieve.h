/* Reading a line (line.h): one moment of it, or all of it to see that it is whole. */
#ifndef FLOTILLA_ARCHIVE_RETRIEVE_H
#define FLOTILLA_ARCHIVE_RETRIEVE_H

#include "archive/line.h"
#include "history/draft.h"

/* All files of a line. */
struct inventory
{
    struct line line;
    struct line_files copies, merged, slices;
    struct moment from, to; /* of the first copy and the last file that can be read; txid 0: none */
    uint32_t n_pages;       /* at `to` */
    int64_t dropped_us;
    uint64_t bytes;

    /* Told of each damaged or missing file, also if others make up for it. May be NULL. */
    void (*complain)(void *data, const char *why);
    void *data;
};

/* line, complain and data are set, the rest is zeroed. To be closed after an error, too. */
int inventory_take(struct inventory *inv);
void inventory_close(struct inventory *inv);

/* Bring an empty draft to the last moment that is not after the wanted one. FLO_NOTFOUND: the line
 * never had it, or not any more; FLO_CORRUPT: a file is damaged or missing. The store's why then
 * offers the nearest moments. */
int retrieve(const struct inventory *inv, struct moment_wanted w, struct draft *d);

/* Read every file, and build each moment with the draft. FLO_OK even if some are damaged or missing:
 * each of these is complained of, and counted. */
int retrieve_verify(const struct inventory *inv, struct draft *d, unsigned *n_faults);

#endif
