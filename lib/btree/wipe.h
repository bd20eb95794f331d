/* A database's pages without what was deleted from them. SQLite leaves that in free pages, between the cells of a
 * b-tree page, behind the end of an overflow chain, and as rowids in interior pages.
 *
 * A survey first finds out what each page is used for. Then only the bytes in use are handed out, with zeros for the
 * rest. Unlike VACUUM, this moves nothing, needs no disk, and works without the application's collations and functions.
 *
 * It takes 8 bytes for each page. Errors are the source's, FLO_NOMEM, and FLO_CORRUPT for a malformed database. */
#ifndef FLOTILLA_WIPE_H
#define FLOTILLA_WIPE_H

#include <stddef.h>

#include "lib/history/page_source.h"

struct wipe;

/* Reads nothing. folder is for temporary files, and why gets a sentence if the database is malformed; both are
 * borrowed. nullptr: out of memory. Release it with free(). */
struct wipe *wipe_new(struct page_source source, const char *folder, char *why);

/* Read the next MiB. FLO_STALE: call it again. */
int wipe_survey(struct wipe *w);

/* After the survey. */
int wipe_read(struct wipe *w, uint32_t pgno, uint8_t *page);

/* The same to follow a database, from an empty one on, up to fewer than `room` pages. It takes 32 bytes for each. */
struct wipe *wipe_new_following(uint32_t room, const char *folder, char *why);

/* A transaction has written these pages, and led to that source. The next survey reads only what has changed. False:
 * there is no room, or the page size has changed. */
bool wipe_advance(struct wipe *w, struct page_source source, const uint32_t *written, size_t n);

/* After that survey: the pages for which wipe_read may now give other bytes, some perhaps beyond the database's end.
 * The list is valid until the next wipe_advance. Returns its length. */
uint32_t wipe_take_changed(struct wipe *w, const uint32_t **pages);

#endif
