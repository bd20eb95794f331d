/* A line: one database in an archive. It is what Litestream calls a replica, and is named like the
 * database's track (history/track.h):
 *
 *   app.db       the first database of this name
 *   app.db~2     the next one, after a drop or in a new cluster. Each counts its transactions from 1,
 *                and none ever writes into another's line
 *
 * Its files are LTX files (history/ltx.h), named by their first and last txid:
 *
 *   level 9   whole copies
 *   level 0   what has changed in SLICE_US; each follows the one before
 *   level 1   MERGED_FILES of these in one, so that a restore has fewer to fetch
 *   name      a text file with the database's name. Some servers list a folder only if it has a file
 *   dropped   a text file with the time at which the database was dropped
 *
 * Errors are those of store.h, and FLO_CORRUPT for a damaged file. */
#ifndef FLOTILLA_ARCHIVE_LINE_H
#define FLOTILLA_ARCHIVE_LINE_H

#include "archive/store.h"
#include "history/ltx.h"
#include "history/track.h"

#define SLICE_US (2 * SECOND_US)
#define MERGED_FILES 64

enum level { LEVEL_SLICE = 0, LEVEL_MERGED = 1, LEVEL_WHOLE = 9 };

struct line
{
    struct store *store; /* borrowed */
    char name[TRACK_FOLDER_BYTES + 12];
};

struct line_file
{
    enum level level;
    uint64_t first, last; /* txids */
    uint64_t bytes;
};

/* Zeroed, it is empty. */
struct line_files
{
    struct line_file *of; /* owned; by first txid, then by last */
    size_t n;
};

/* number: from 1 on. */
void line_init(struct line *l, struct store *s, const char *db, unsigned number);

/* Gives each line of the archive to found, in no order. */
int lines_list(struct store *s, int (*found)(void *data, const char *db, unsigned number),
               void *data);

/* The files of a level whose first txid is above this one. out is closed first. */
int line_list(const struct line *l, enum level level, uint64_t after_txid, struct line_files *out);
void line_files_close(struct line_files *files);

/* A file's header, which has to agree with its name; and all of it, in a descriptor of the
 * caller's. */
int line_peek(const struct line *l, const struct line_file *f, struct ltx_head *head);
int line_get(const struct line *l, const struct line_file *f, struct ltx_head *head, int *fd);

/* The LTX file in fd, which has this header. */
int line_put(const struct line *l, enum level level, const struct ltx_head *head, int fd);

/* The file's place, for messages; and FLO_CORRUPT, with a why that names it. */
const char *line_describe(const struct line *l, const struct line_file *f,
                          char out[STORE_PATH_BYTES]);
int line_blame(const struct line *l, const struct line_file *f);

/* Before its first file. */
int line_begin(const struct line *l, const char *db);

/* *time_us is 0 unless the database was dropped. */
int line_dropped(const struct line *l, int64_t *time_us);
int line_mark_dropped(const struct line *l, int64_t time_us);

/* Remove what is needed only for moments before this time. The last state stays, however old, unless
 * the database was dropped before then. *next_us: the earliest such time that would remove more;
 * INT64_MAX: there is none. */
int line_prune(const struct line *l, int64_t before_us, int64_t *next_us);

#endif
