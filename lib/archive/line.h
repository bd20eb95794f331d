/* A line: one database in an archive. It is what Litestream calls a replica, and is named like the
 * database's track (lib/history/track.h):
 *
 *   app.db       the first database of this name
 *   app.db~2     the next one, after a drop or in a new cluster. Each counts its transactions from 1,
 *                and none ever writes into another's line
 *
 * Servers change or hide some characters, and Windows' disks refuse some. So a new line is *escaped*: it
 * has %XX for all but letters, digits and "._-". If that is a device for Windows, or another name differs
 * from it only in case, it is *strict*: its first letter and its capitals are escaped, too. A name that
 * gets too long ends with "%-" and a hash.
 *
 * Its files are LTX files (lib/history/ltx.h), named by their first and last txid:
 *
 *   level 9   whole copies
 *   level 0   what has changed in one interval; each follows the one before
 *   level 1   MERGED_FILES of these in one, so that a restore has fewer to fetch
 *   name      its label (label.h)
 *   dropped   a text file with the time at which the database was dropped
 *
 * If the store has recipients, each LTX file is encrypted (age.h) and keeps its name. Its note has the LTX header
 * and the content, so that all but line_get work without a private key.
 *
 * Errors are those of store.h, FLO_CORRUPT for a damaged file, and FLO_IDENTITY if no private key fits. */
#ifndef FLOTILLA_ARCHIVE_LINE_H
#define FLOTILLA_ARCHIVE_LINE_H

#include "lib/archive/store.h"
#include "lib/base/error.h"
#include "lib/history/ltx.h"
#include "lib/history/track.h"

#define LINE_NAME_BYTES (TRACK_FOLDER_BYTES + 12)
#define LINE_LABEL "name"
#define MERGED_FILES 64

enum level { LEVEL_SLICE = 0, LEVEL_MERGED = 1, LEVEL_WHOLE = 9 };

enum spelling { SPELLING_PLAIN, SPELLING_ESCAPED, SPELLING_STRICT };

struct line_id
{
    unsigned number;        /* from 1 on */
    enum spelling spelling; /* the first one that gives the folder's name */
};

struct line
{
    struct store *store; /* borrowed */
    const char *db;      /* borrowed */
    struct line_id id;
    char name[LINE_NAME_BYTES];
};

struct line_file
{
    enum level level;
    uint64_t first, last; /* txids */
    uint64_t bytes;
    uint64_t reach; /* in a list: the highest txid of this file and of those before it */
    bool is_foreign; /* as in its store_key */
};

/* What is known of a file without reading it. */
struct line_head
{
    struct ltx_head ltx;
    uint64_t content; /* the checksum afterwards without the header's counters (lib/history/draft.h); 0: not known */
    bool has_other_recipients; /* than the store; a file in clear has none */
};

/* Zeroed, it is empty. */
struct line_files
{
    struct line_file *of; /* owned; by first txid, then by last */
    size_t n;
};

/* Is the file to blame, so that another one may do? */
static inline bool line_is_fault(int rc)
{
    return rc == FLO_CORRUPT || rc == FLO_NOTFOUND;
}

void line_init(struct line *l, struct store *s, const char *db, struct line_id id);
int line_id_order(struct line_id a, struct line_id b);

/* For a new line. has_twin: another name differs from this one only in case. has_old_members: 0.5.0 may
 * still lead. It would miss a strict line and begin one of the same number, so its own choice is made. */
enum spelling line_spelling(const struct store *s, const char *db, bool has_twin, bool has_old_members);

/* The database's file, escaped but not shortened. Returns out. */
const char *line_escape(const char *db, bool is_strict, char out[LINE_NAME_BYTES]);

/* Gives each line of the archive to found, in no order; but not those with a hash, which only a
 * roster names. */
int lines_list(struct store *s, int (*found)(void *data, const char *db, struct line_id id),
               void *data);

/* The files of a level whose first txid is above this one; twice if both layouts have them. out is closed first. */
int line_list(const struct line *l, enum level level, uint64_t after_txid, struct line_files *out);
void line_files_close(struct line_files *files);

/* A file's header, which has to agree with its name; and all of it, in a descriptor of the
 * caller's. */
int line_peek(const struct line *l, const struct line_file *f, struct ltx_head *head);
int line_inspect(const struct line *l, const struct line_file *f, struct line_head *head);
int line_get(const struct line *l, const struct line_file *f, struct ltx_head *head, int *fd);

/* The LTX file in fd, which has this header. */
int line_put(const struct line *l, enum level level, const struct ltx_head *head, uint64_t content, int fd);

/* The file's place, for messages; and FLO_CORRUPT, with a why that names it. */
const char *line_describe(const struct line *l, const struct line_file *f,
                          char out[STORE_PATH_BYTES]);
int line_blame(const struct line *l, const struct line_file *f);

/* A small file in the line's own folder. Unless it replaces one, FLO_EXISTS. */
int line_read_text(const struct line *l, const char *name, char *text, size_t size);
int line_write_text(const struct line *l, const char *name, const char *text, bool replaces);

/* *time_us is 0 unless the database was dropped. */
int line_dropped(const struct line *l, int64_t *time_us);
int line_mark_dropped(const struct line *l, int64_t time_us);

/* Remove what is needed only for moments before this time. The last state stays, however old.
 * *next_us: the earliest such time that would remove more; INT64_MAX: there is none. */
int line_prune(const struct line *l, int64_t before_us, int64_t *next_us);

/* Remove what the copy at this txid replaces. */
int line_remove_up_to(const struct line *l, uint64_t txid);

/* Remove all of a dropped database, or all but the files that say so. */
int line_remove(const struct line *l, bool keeps_label);

#endif
