/* An excerpt: the bytes of one node's track that another node's track lacks (daemon/history/mender.h). */
#ifndef FLOTILLA_EXCERPT_H
#define FLOTILLA_EXCERPT_H

#include "lib/history/track.h"

struct excerpt_query
{
    char db[DB_NAME_MAX + 1];
    uint64_t life;
    uint64_t index; /* a track that has not been given raft's log up to here cannot tell yet */

    /* TRACK_LOG: the frames behind `from`, up to to_txid or to the end of their segment.
     * TRACK_COPY: the oldest base from from.txid on and before to_txid. A birth has no bytes.
     * TRACK_PARCEL: the one with this commit id and size.
     * TRACK_DROP: no excerpt, but the list of drops after the name db (daemon/history/recorder.h). */
    enum track_kind kind;
    struct position from;
    uint64_t to_txid;
    uint64_t commit_id, bytes;
};

struct excerpt
{
    struct track_file file; /* serial 0: it has not been found yet */
    uint64_t at, end;       /* the offsets of what is still to be read */
};

/* FLO_NOTFOUND: the track in this node's directory does not have it. FLO_STALE: nor any frames before it. FLO_IO. */
int excerpt_find(const char *dir, const struct excerpt_query *q, struct excerpt *out);

/* The n bytes at x->at. FLO_NOTFOUND, FLO_CORRUPT, FLO_IO. */
int excerpt_read(const char *dir, const char *db, const struct excerpt *x, void *out, size_t n);

#endif
