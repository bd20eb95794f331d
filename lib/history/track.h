/* A track: the history of one name on one node. It is a folder that is named like the database's
 * file, with %2F for a slash:
 *
 *   flotilla.history/databases/app.db/SERIAL-TIME-NUMBER.KIND       all three in hexadecimal
 *
 *   start    a segment (segment.h) that does not go on from the one before: the database is new, or
 *            this node has missed something. NUMBER is the txid before its first entry
 *   log      a segment that goes on from the one before
 *   ltx      a whole copy (ltx.h) at txid NUMBER, which is reached in segment SERIAL or after it
 *   hashes   of the pages of the copy with the same name (copy.h); ffbe68a ignores it
 *   digest   of the segment with the same name (digest.h); ffbe68a ignores it
 *   parcel   a link to the parcel (lib/format/parcel.h) with the commit id NUMBER, which that segment names
 *
 * and six kinds of *notes*, empty files about segment SERIAL that ffbe68a ignores:
 *
 *   life     the run is of the database that entry NUMBER of raft's log created. A name has a new
 *            *life* each time that it is created
 *   jump     an era (era.h) begins, at TIME; NUMBER is the clock's step
 *   wait     a parcel was still awaited when it ended; 4b5889e5 ignores this note, too
 *   gap      it cannot be replayed to its end: a parcel never came, or a file is damaged
 *   join     it goes on from the segment before it after all, because the gap was filled; acb853cb ignores this note
 *   drop     it has only the entry that ended its life; acb853cb ignores this note, too
 *
 * If that name is longer than NAME_MAX, the folder is a tilde and the file, with the byte 0x1f for a
 * slash. Releases up to 4b5889e5 ignore such a folder.
 *
 * A start leaves serials free before it, for the segments that other nodes may supply.
 *
 * A *run* is a start and the logs and joined starts that follow it. A *base* is what a database can be built on: a
 * whole copy, or a start at txid 0. A run gives every moment from its first base on. Files with a
 * lower serial than a base are not needed for the moments after it.
 *
 * The daemon's recorder is the only writer. It never changes a frame that can be read, so others
 * read without a lock; but a file that they have listed may be gone. */
#ifndef FLOTILLA_TRACK_H
#define FLOTILLA_TRACK_H

#include "lib/base/db_name.h"
#include "lib/base/moment.h"

#define TRACKS_DIRECTORY HISTORY_DIRECTORY "/databases"
#define TRACK_PATH_BYTES 1400
#define TRACK_FOLDER_BYTES (3 * DB_NAME_MAX + 4)
#define TRACK_FILES_MAX (1u << 20)

#define LIFE_UNKNOWN 0
#define LIFE_ANCIENT 1 /* created under b32abfb, whose manifests do not say when */

enum track_kind {
    TRACK_START,
    TRACK_LOG,
    TRACK_COPY,
    TRACK_HASHES,
    TRACK_DIGEST,
    TRACK_PARCEL,
    TRACK_LIFE,
    TRACK_JUMP,
    TRACK_WAIT,
    TRACK_GAP,
    TRACK_JOIN,
    TRACK_DROP
};

struct track_file
{
    uint32_t serial;
    enum track_kind kind;
    int64_t time_us;
    uint64_t number;
    uint64_t bytes;
    uint64_t life; /* of its run */
    bool is_joined; /* a segment with that note */
};

struct track
{
    const char *dir, *db;     /* borrowed: the node's directory, the database's name */
    struct track_file *files; /* owned; by serial, and within one by kind */
    size_t n;
};

static inline bool track_is_segment(const struct track_file *f)
{
    return f->kind == TRACK_START || f->kind == TRACK_LOG;
}

static inline bool track_begins_run(const struct track_file *f)
{
    return f->kind == TRACK_START && !f->is_joined;
}

static inline bool track_is_birth(const struct track_file *f)
{
    return f->kind == TRACK_START && f->number == 0;
}

static inline bool track_is_base(const struct track_file *f)
{
    return f->kind == TRACK_COPY || track_is_birth(f);
}

static inline bool track_is_same_file(const struct track_file *a, const struct track_file *b)
{
    return a->serial == b->serial && a->kind == b->kind && a->time_us == b->time_us &&
           a->number == b->number;
}

/* A database's folder, and back. False: it is no database's. */
void track_folder(const char *db, char out[TRACK_FOLDER_BYTES]);
bool track_database(const char *folder, char db[DB_NAME_MAX + 1]);

/* Escapes "/%~" in a database's path as %XX, at any length. track_unescape accepts %XX for any byte. */
void track_escape(const char *db, char out[TRACK_FOLDER_BYTES]);
bool track_unescape(const char *text, char db[DB_NAME_MAX + 1]);

/* f NULL: of the folder. Returns out. */
const char *track_path(const char *dir, const char *db, const struct track_file *f,
                       char out[TRACK_PATH_BYTES]);

/* For reading. FLO_NOTFOUND; FLO_IO with errno. */
int track_open_file(const struct track *t, const struct track_file *f, int *fd);

/* Write to a file without a name on the track's disk, which is opened first if *fd is -1. FLO_FULL,
 * FLO_IO. */
int track_write_temporary(const struct track *t, int *fd, const void *data, size_t n, uint64_t offset);

/* List its files, or list them anew. A folder that is not there has none. FLO_IO with errno. */
int track_list(struct track *t);
void track_close(struct track *t);

/* Does the node in dir have any history of this database? False if it cannot be read. */
bool track_exists(const char *dir, const char *db);

/* The first segment with this serial or a higher one, the last with a lower one, and the last of all; or NULL. */
const struct track_file *track_segment_from(const struct track *t, uint32_t serial);
const struct track_file *track_segment_before(const struct track *t, uint32_t serial);
const struct track_file *track_last_segment(const struct track *t);

/* The serial of the start that the run of this segment begins with; 0: that was removed. */
uint32_t track_run_of(const struct track *t, uint32_t serial);

/* The newest base of that run, up to that segment, whose txid is not above this one; or NULL. */
const struct track_file *track_base_for(const struct track *t, uint32_t serial, uint64_t txid);

/* The note of this kind about one of the track's segments, or NULL. */
const struct track_file *track_note_of(const struct track *t, const struct track_file *segment,
                                       enum track_kind kind);

/* The files of one life; of LIFE_UNKNOWN, only the last such run. They stay t's: do not list or close
 * the result. */
struct track track_of_life(const struct track *t, uint64_t life);
uint64_t track_last_life(const struct track *t);

/* The name has this life now. Give it, in memory, to the last runs that have no note and began after
 * its creation. */
void track_assume_life(struct track *t, uint64_t life);

#endif
