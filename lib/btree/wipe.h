/* A database's pages without what was deleted from them. SQLite leaves that in free pages, between the cells of a
 * b-tree page, behind the end of an overflow chain, and as rowids in interior pages.
 *
 * A survey first finds out what each page is used for. Then only the bytes in use are handed out, with zeros for the
 * rest. Unlike VACUUM, this moves nothing, needs no disk, and works without the application's collations and functions.
 *
 * It takes 8 bytes for each page. Errors are the source's, FLO_NOMEM, and FLO_CORRUPT for a malformed database. */
#ifndef FLOTILLA_WIPE_H
#define FLOTILLA_WIPE_H

#include "lib/history/page_source.h"

struct wipe;

/* Reads nothing. folder is for temporary files, and why gets a sentence if the database is malformed; both are
 * borrowed. nullptr: out of memory. Release it with free(). */
struct wipe *wipe_new(struct page_source source, const char *folder, char *why);

/* Read the next MiB. FLO_STALE: call it again. */
int wipe_survey(struct wipe *w);

/* After the survey. */
int wipe_read(struct wipe *w, uint32_t pgno, uint8_t *page);

#endif
