/* Every page that SQLite reads is compared with what was written, so that damage is neither shown to
 * the application nor committed to other nodes.
 *
 * Most pages have the hash that the position file has for them. The others may be of an older snapshot,
 * or newer than that hash, and are compared with
 *
 *   the checksum of the page's last frame in the snapshot   if it has one, even a checkpointed one
 *   the page's base (lib/format/posfile.h)                        if it has only later frames
 *
 * A page that differs is corrupt only if the position file is provably about these files. So nothing is
 * corrupt from a reboot, or another program's write, until the daemon has hashed the files again.
 *
 * A transaction's own frames may have no checksums yet. So the connection keeps their hashes, and checks them when
 * SQLite reads one back, and before the commit. */
#ifndef FLOTILLA_EXT_PAGE_CHECK_H
#define FLOTILLA_EXT_PAGE_CHECK_H

#include <stdint.h>

#include "lib/base/buf.h"
#include "lib/format/posfile.h"

#define PAGE_CHECK_RECENT 256

struct replicated;

/* Zeroed, it has mapped nothing. */
struct page_check
{
    struct posfile_view view;
    bool is_mapped;                      /* the real VFS has given SQLite a mapped page, or tried to */
    uint32_t fetched[PAGE_CHECK_RECENT]; /* page numbers, each at its remainder */

    struct buf own; /* the hashes of the transaction's frames, txn.n_hashed of them */

    uint8_t *ahead; /* owned; read under the present read lock, at ahead_at; or NULL */
    int64_t ahead_at, next_at;
    unsigned n_in_order; /* so many reads have each begun at next_at, where the one before ended */
};

/* xRead of the database file. SQLITE_CORRUPT: the page is damaged, and the daemon was told if it runs. */
int page_check_read(struct replicated *r, void *data, int n, int64_t at);

/* The snapshot ends: a checkpoint may change what was read ahead. */
void page_check_end_read(struct page_check *c);

/* The same verdict on bytes that were read from the WAL. */
int page_check_wal(struct replicated *r, const void *data, int n, int64_t at);

/* A page or more was written to the WAL. An SQLite code. */
int page_check_wrote(struct replicated *r, const void *data, int n, int64_t at);

/* Are the transaction's frames before this one still what was written? An SQLite code. */
int page_check_own_frames(struct replicated *r, uint32_t end);

/* May SQLite use this mapped page? If not, it reads the page into its cache. */
bool page_check_mapped(struct replicated *r, const void *image, int n, int64_t at);

#endif
