/* Reading a database's past without building a file: an index of the page versions in a track
 * (track.h), which moves forwards one change at a time.
 *
 * Every page that it returns is verified. Errors come with a sentence in why, which has
 * MOMENT_WHY_BYTES and is borrowed until versions_close:
 *
 *   FLO_NOTFOUND   this node's history does not have that moment: it has expired, or lies in a gap
 *   FLO_CORRUPT    a file is damaged
 *   FLO_BUSY       not yet: the track ends here, or a parcel or the first copy is on its way
 *   FLO_IO, FLO_FULL, FLO_NOMEM
 *
 * A page is verified against the hashes beside the copy, or against a hash that was taken when its entry was
 * verified. If the index fails a request for SQL, the daemon builds the file instead (rewind.h), which names
 * the damage and the nearest moments. */
#ifndef FLOTILLA_VERSIONS_H
#define FLOTILLA_VERSIONS_H

#include "lib/history/page_source.h"
#include "lib/history/replay.h"

struct versions;

/* One change. Valid until the next call of versions_next. */
struct versions_step
{
    struct change change;
    struct page_source before, after;
    const uint32_t *written; /* the numbers of the pages that it wrote, ascending */
    size_t n_written;
};

/* Stand after transaction txid of that life of the database; with 0, before its first one. If an older
 * release has committed txid in a group and not as its last, stand before the group. dir and db are
 * borrowed. */
int versions_open(struct versions **out, const char *dir, const char *db, uint64_t life,
                  uint64_t txid, char *why);

/* The same for the life that this segment belongs to, as far as the segment's end. */
int versions_open_in(struct versions **out, const char *dir, const char *db, uint32_t serial,
                     uint64_t txid, char *why);
void versions_close(struct versions *v);

/* Where the index stands, and the database there. The source is valid until versions_next. */
struct moment versions_moment(const struct versions *v);
struct page_source versions_source(struct versions *v);

/* Move on by one change. After FLO_BUSY the call can be repeated. FLO_STALE: the database was
 * dropped here. After other errors, too, the index can only be closed. */
int versions_next(struct versions *v, struct versions_step *out);

#endif
