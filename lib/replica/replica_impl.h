/* The inside of a replica, shared by replica*.c and by nobody else.
 *
 *   replica.c             fence, identity, hashes, closing
 *   replica_access.c      who may use the files
 *   replica_files.c       connections, locks, wal-index, page reads, hashing
 *   replica_attach.c      connections, the WRITE lock, what is published
 *   replica_make.c        an empty database, or all files anew
 *   replica_guard.c       the locks of a closed one
 *   replica_open.c        opening, and finding the position
 *   replica_append.c      frames by hand, and publishing them
 *   replica_apply.c       records and resync through replica_append
 *   replica_merge.c       several records as one commit
 *   replica_collect.c     what a client wrote, read as a transaction
 *   replica_client.c      and taken over once it is committed
 *   replica_pending.c     what clients wrote, for others to publish
 *   replica_group.c       a record for each of several such transactions
 *   replica_seed.c        transactions that take a file's content to the others
 *   replica_keep.c        a copy beside it, before something else takes its place
 *   replica_mend.c        frame headers that SQLite left unfinished
 *   replica_checkpoint.c  sync, checkpoint, WAL restart
 *   replica_remove.c      deleting the files, and whose they are
 *   replica_own.c         whether clients use these very files
 *   replica_restore.c     files that somebody else has deleted
 *   replica_touched.c     files that somebody else has written to
 *   replica_file_sum.c    the same below a WAL that hides it
 *   replica_view.c        consistent reads in the background
 *
 * Two connections stay open. `db` is the owner thread's: it runs SQL only while
 * the replica is opened, then holds the WRITE lock, and is used through its
 * sqlite3_file only, because SQL on it could give the lock away. `ckpt` is
 * the background thread's. Files are reached through SQLite's own handles,
 * never opened a second time: closing any descriptor of app.db or app.db-shm
 * would drop the process's locks on it. */
#ifndef FLOTILLA_REPLICA_IMPL_H
#define FLOTILLA_REPLICA_IMPL_H

#include <sqlite3.h>
#include <sys/types.h>

#include "lib/base/clock.h"
#include "lib/replica/fence.h"
#include "lib/base/write_throttle.h"
#include "lib/base/perms.h"
#include "lib/format/posfile.h"
#include "lib/replica/replica.h"
#include "lib/base/tripwire.h"
#include "lib/format/wal_chain.h"

#define PATH_BYTES DB_PATH_BYTES
#define KEPT_MODE 0600 /* of a copy that is set aside: nobody knows whose text it has */

/* What stays in the WAL's file of an earlier WAL, or of a transaction that was rolled back: the next
 * frames are written over it. */
#define TAIL_BYTES_MAX (32 << 20)

/* What the names of a replica's files end with: "", "-wal", … */
enum replica_file { REPLICA_DB, REPLICA_WAL, REPLICA_SHM, REPLICA_FENCE, REPLICA_POS, REPLICA_FILES };
extern const char *const replica_suffixes[REPLICA_FILES];

/* Pages and their hashes, in the order they were written: 12 bytes each. */
struct page_list
{
    uint32_t *pgno; /* owned */
    uint64_t *hash; /* owned */
    size_t n;
    size_t cap;
    bool ascending; /* and so without duplicates */
};

int page_list_add(struct page_list *l, uint32_t pgno, uint64_t hash);
void page_list_close(struct page_list *l);

/* Sort by page; of several entries of a page the last one stays. */
int page_list_sort(struct page_list *l);

/* A transaction that is being appended to the WAL by hand. The newest frame
 * is held back in memory, because only the end tells that it is the last. */
struct append
{
    bool active;
    bool replacing; /* resync, not a record */
    bool held;      /* buf has a frame that is not written yet */
    bool big_endian;
    uint32_t frame; /* number of the newest frame, held or written */
    uint32_t cksum[2];
    uint8_t salt[8];
    uint8_t *buf;    /* owned; frame header and page */
    uint8_t *before; /* behind it: room for a page */
    struct page_list pages; /* one entry per frame, in frame order */
    struct throttle throttle; /* of a long one */
    uint64_t txid;
    uint64_t after;
    uint32_t n_pages;
    uint32_t next_fragment;
    uint32_t n_fragments;
};

/* What a client is about to commit, from collect to settle. */
struct collected
{
    bool valid;
    uint64_t txid;
    uint64_t after;
    uint32_t first_frame; /* one after the committed mxFrame */
    uint32_t last_frame;  /* 0: no client has asked for anything */
    uint32_t last_pgno;
    uint32_t n_pages;
    uint8_t salt[8];
    struct page_list pages; /* of several entries of a page, the last one counts */
    struct page_list holes; /* grown pages without a frame */
    struct replica_pending pending; /* none: a client waits for it, and publishes it */
    bool unfinished; /* a frame's header lacks its salt */
    uint32_t cksum[2]; /* of the last frame */
};

struct replica_impl
{
    char path[PATH_BYTES]; /* of the database; the others are made from it */
    int dir_bytes;         /* its beginning that is the node's directory */
    struct replica_guard *guard; /* borrowed while it is being opened; or NULL */
    uint64_t inodes[REPLICA_FILES]; /* as opened; replica_own.c */
    bool condemns;                  /* replica_hash_all takes a page that differs for corrupt */
    bool caches_in_doubt;           /* connections may have read pages that were not ours */
    struct perms perms;             /* of the database file */

    /* replica_touched.c: the database file as we have left it */
    uint64_t stamp;          /* 0: not known */
    struct tripwire wire;    /* set while it is attached */
    bool writing;            /* we are, at this moment */
    bool copying;            /* our checkpoint has the lock, and was the last to have it */
    int64_t left_bytes;      /* its size then, */
    uint32_t left_copied_to; /* and the last frame that was copied into it */
    uint64_t checked_stamp;  /* when its pages began to be compared, */
    uint32_t checked;        /* and so many are */
    uint32_t checked_pages;  /* the file had so many then */
    uint64_t checked_sum;    /* of those that are compared, as the file has them */
    bool hidden;             /* from readers, with the RECOVER lock */

    /* replica_file_sum.c */
    uint32_t file_page_size; /* also while it is PRISTINE */
    uint64_t copy_state;     /* of the WAL, as we have left it */

    struct fence fence;
    struct posfile pos;
    int slot;          /* the one that is the position */
    uint64_t sequence; /* its number */
    uint64_t base;     /* PRISTINE: hash of the empty page 1; 0: no file yet */
    uint32_t base_page_size;

    sqlite3 *db; /* owner's connection; NULL: no database yet, or BROKEN */
    sqlite3_file *dbf;
    sqlite3_file *walf;
    bool write_locked;
    bool beside; /* the position file is a daemon's to write */
    bool away;   /* opened under a client's fence */
    sqlite3 *ckpt; /* background connection */
    sqlite3_file *ckpt_dbf;
    sqlite3_file *ckpt_walf;

    struct wal_index_hdr hdr; /* what is committed; also published, except
                                 after a client has published more */
    uint32_t wal_sequence;
    struct append app;
    struct collected col;
    struct parcel *parcel; /* borrowed: for large transactions of clients */
    const char *parcel_dir;

    /* Set by the background thread: the last state of the WAL of which every
     * frame was seen in the database file, and that file was synced. */
    uint64_t synced_state;

    /* Of the thread that checkpoints: so many frames of the WAL with this salt are on the disk. */
    uint32_t durable_frames;
    uint8_t durable_salt[8];
};

/* ---- replica.c --------------------------------------------------------------- */

/* Remember why; returns rc. Owner thread only. */
int replica_error(struct replica *r, int rc, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* The path of a file next to the database: suffix "-pos", … */
void replica_path(const struct replica_impl *im, const char *suffix,
                  char out[PATH_BYTES + 8]);

/* Store a slot that describes the present state, and make it the position. */
void replica_store_position(struct replica *r);

/* The next slot: filled for a position to come; commit it by
 * replica_use_slot once it is published. */
void replica_store_pending(struct replica *r, const struct pos_slot *s);
void replica_use_pending(struct replica *r);

/* A slot for (txid, checksum) with n_pages at this place in the WAL. */
struct pos_slot replica_slot(const struct replica *r, struct position p,
                             uint32_t n_pages,
                             const struct wal_index_hdr *hdr);

/* Is the last committed frame still in the WAL's file? */
bool replica_wal_is_ours(const struct replica *r);

/* The opposite; but false, too, if it cannot be read: that is nobody's doing. */
bool replica_wal_is_overwritten(const struct replica *r);

/* Has the wal-index lost what was published? False while the fence is away. */
bool replica_index_is_overwritten(const struct replica *r);

/* Set aside users' files that have the names of a new replica's own. */
int replica_keep_namesakes(struct replica *r);

/* No content: (0, 0), no pages. */
void replica_set_pristine(struct replica *r);

/* No content, but files with SQLite's empty page 1, attached. */
void replica_set_base(struct replica *r, uint64_t hash);

/* ---- replica_access.c -------------------------------------------------------- */

/* Once for each database file: mark it (lib/replica/replica_xattr.h), and let its group write it, unless
 * the mode says on purpose that it may not. Before the position is
 * stored, as that names the file's times. */
void replica_claim(const struct replica_impl *im);

/* Make an empty database file with these permissions, unless there is one. */
void replica_make_like(const char *path, struct perms like);

/* Note the permissions of the database file, and give them to the files beside it. False:
 * this process may not. */
bool replica_spread_mode(struct replica_impl *im);

/* Is a hot journal beside a database file that no transaction has changed? */
bool replica_has_stray_journal(const struct replica_impl *im);

/* The replica could not be opened: if a file is somebody else's, say whose. Returns rc. */
int replica_denied(struct replica *r, int rc);

/* ---- replica_files.c --------------------------------------------------------- */

/* The node's directory. */
void replica_dir(const struct replica_impl *im, char dir[PATH_BYTES]);
unsigned remaining_ms(uint64_t deadline_ms); /* 0: it has passed */

/* SQLite's result, and errno behind it, as ours. f may be NULL. */
int sqlite_error(int rc, sqlite3_file *f);

/* Of the WAL, where no frame need be: FLO_CORRUPT if it ends before. */
int replica_read_wal(struct replica *r, void *data, size_t n, int64_t at);
int replica_wal_error(const struct replica *r, int rc);

/* An own connection through the plain VFS, with automatic checkpoints off. */
int connection_open(const char *path, unsigned busy_ms, sqlite3 **out);

/* Run SQL; the first column of the first row goes to text, if not NULL. */
int connection_query(sqlite3 *db, const char *sql, char *text, size_t n);

/* The connection's files; valid once it has read in WAL mode. */
int connection_files(sqlite3 *db, sqlite3_file **dbf, sqlite3_file **walf);

int shm_lock(sqlite3_file *dbf, int first, int n, bool exclusive);
void shm_unlock(sqlite3_file *dbf, int first, int n, bool exclusive);

/* A region of the wal-index; made when it is not there and extend is set. */
int shm_region(sqlite3_file *dbf, uint32_t region, bool extend,
               wal_region **out);

/* Find the last frame of a page in [first, last]; 0: not there. */
int wal_find(sqlite3_file *dbf, uint32_t pgno, uint32_t first, uint32_t last,
             uint32_t *frame);

/* Read a page as a reader would that sees frames [first, last]. */
int wal_read_page(sqlite3_file *dbf, sqlite3_file *walf, uint32_t page_size,
                  uint32_t pgno, uint32_t first, uint32_t last, uint8_t *image);

/* Hash all pages into the position file; *checksum is their XOR. */
int replica_hash_all(struct replica *r, uint64_t *checksum);

/* Publish hdr, which is sealed here, and make it the committed one. */
int replica_publish(struct replica *r, struct wal_index_hdr *hdr);

/* Forget what is in the WAL and in the wal-index beyond the committed frames. */
int replica_drop_tail(struct replica *r);

/* ---- replica_checkpoint.c ---------------------------------------------------- */

/* The disk has lost some of these files: until replica_write_again nothing counts as durable,
 * whoever opens them next. Any thread. Returns why: FLO_IO, FLO_FULL. */
int replica_note_lost(const struct replica_impl *im, int why);

/* Write the position file to disk. Any thread. */
int replica_sync_position(const struct replica_impl *im);

/* Has the client with the fence restarted the WAL in the index, as wal_checkpoint(TRUNCATE) does,
 * after all frames were synced in the database file? Then *h is the new header. */
bool replica_client_restarted(const struct replica *r, struct wal_index_hdr *h);

/* With the fence: do the rest of that restart. */
int replica_finish_restart(struct replica *r, const struct wal_index_hdr *h);

/* Cut the WAL's file to 0 bytes, durably: nothing in it counts any more. */
int replica_empty_wal(struct replica *r);

/* ---- replica_attach.c -------------------------------------------------------- */

/* Open both connections and take the WRITE lock, and read what is published.
 * FLO_BUSY at the deadline; FLO_CORRUPT: this is not a database. */
int replica_attach(struct replica *r, uint64_t deadline_ms);
void replica_detach(struct replica *r);

/* Open one connection to what another process has open, and read what is
 * published. FLO_BUSY: that is changing. */
int replica_attach_beside(struct replica *r);

/* ---- replica_make.c ---------------------------------------------------------- */

/* On a 0-byte file: let SQLite make an empty database, and attach. FLO_MISMATCH:
 * somebody else has made something of it; the replica is BROKEN. */
int replica_make_base(struct replica *r, uint32_t page_size);

/* Make the files anew, and a base of that page size unless it is 0. */
int replica_remake(struct replica *r, uint32_t page_size);

/* What identifies the state of a database file that nobody writes. */
int replica_stamp(const struct replica_impl *im, uint8_t out[8]);

/* Does the schema hold nothing, and the header nothing of a user's? */
int replica_looks_empty(struct replica *r, bool *empty);

/* ---- replica_keep.c ----------------------------------------------------------- */

/* The content is of no known position. Is it foreign? crashed: the replica was open
 * when the machine went down. */
void replica_judge_content(struct replica *r, bool crashed);

/* To be called before content is replaced or deleted: copies it if it is foreign. */
int replica_keep_foreign(struct replica *r);

/* Copies the database file as it is, without its WAL. */
int replica_keep_alone(struct replica *r);

/* If another file has taken the database file's name, keep that one, without our WAL, and free
 * the name. kept: its new name, or unchanged. */
int replica_keep_impostor(struct replica *r, char kept[], size_t n);

/* The same for our own file, if somebody has emptied it and may be making a database of it. */
int replica_remove_emptied(struct replica *r, char kept[], size_t n);

/* Move the file with this suffix to a copy of the database file, where SQLite applies it. */
int replica_keep_side_file(struct replica *r, const char *suffix);

/* Do that to a stray journal, and to a suspected WAL if it is foreign. The index goes with a WAL, so
 * an attached replica must then be closed. */
int replica_keep_strays(struct replica *r, bool suspects_wal);

/* Is there room for a file of so many bytes, and some for others? To find out by writing
 * would fill the disk each time that it is tried. */
bool replica_has_room(const char *dir, uint64_t bytes);

/* ---- replica_restore.c ------------------------------------------------------- */

/* Make a new position file, by which these pages, in whatever file, are found to be at this
 * position. */
int replica_write_position(struct replica *r);

/* ---- replica_own.c ----------------------------------------------------------- */

/* Note which files SQLite has opened, before a page of them is hashed. FLO_BUSY. */
int replica_note_attached(struct replica *r);

/* Note the others, and all of them if none is attached. */
void replica_note_files(struct replica *r);

/* What has this file's name now; 0: nothing. And whether that is ours. */
uint64_t replica_inode_at(const struct replica_impl *im, enum replica_file file);
bool replica_has_file(const struct replica_impl *im, enum replica_file file);

/* SQLite's descriptor of this file, which must not be closed; -1: not known. */
int replica_descriptor(const sqlite3_file *f, uint64_t inode);

/* Say in the baton which files this grant is for. */
void replica_name_files(struct replica *r, uint64_t grant);

/* If caches are in doubt and the fence is here, make all connections drop theirs. */
int replica_drop_caches(struct replica *r);

/* When it is opened: may the database file have had other content for a while? */
bool replica_may_have_differed(const struct replica_impl *im);

/* What identifies the schema. 0: it is damaged, so nobody has parsed it. */
#define SCHEMA_ANY_COUNTER ((uint64_t)UINT32_MAX << 32)
#define SCHEMA_UNKNOWN (SCHEMA_ANY_COUNTER | 2)
uint64_t connection_schema(sqlite3 *db);

/* Connections may have parsed this foreign schema. Once the content is right again, that is
 * forgotten if the true schema is the same. No background job may be running. */
void replica_note_misread(struct replica *r, uint64_t schema);
void replica_compare_schema(struct replica *r);

/* ---- replica_collect.c -------------------------------------------------------- */

/* The client has published this, and nobody has collected it: find out what it made of the
 * pages. */
int replica_collect_published(struct replica *r, const struct wal_index_hdr *h);

/* ---- replica_touched.c --------------------------------------------------------- */

/* The database file is as we have left it. */
void replica_note_stamp(struct replica_impl *im);

/* A backup is in rollback mode, as a rule, and SQLite takes nothing out of that while others
 * have it open. This does. */
int replica_mark_as_wal_mode(sqlite3_file *f);

/* What is in the WAL counts again, also where it was copied into the file already. */
int replica_use_all_frames(struct replica_impl *im);

/* Others have files open that are not the next ones: their SQLite is to refuse the index. */
void replica_end_index(const struct replica_impl *im);

/* When it is opened: has somebody written to it since? */
bool replica_was_touched(const struct replica_impl *im);

/* Is it certain that nobody has? */
bool replica_is_as_left(const struct replica_impl *im);

/* Does the file with the WAL's name have a commit that the position file does not know? */
bool replica_wal_is_foreign(const struct replica_impl *im);

/* When it is opened, with the fence: if somebody has copied a whole database to the file, our
 * own WAL is no part of it. Then attach it anew without. */
int replica_uncover(struct replica *r, uint64_t deadline_ms);

/* Around a checkpoint, and around each of its writes. False: somebody else has written, and it
 * is to stop. */
void replica_checkpoint_begins(struct replica_impl *im);
void replica_checkpoint_ends(struct replica_impl *im);
bool replica_write_begin(struct replica_impl *im);

/* Between those writes: has somebody else written to the file? */
bool replica_was_written(const struct replica_impl *im);

/* bytes: the size that our write leaves; -1: not known. emptied: somebody has done that since the
 * checkpoint began. */
void replica_write_end(struct replica_impl *im, int64_t bytes, bool emptied);

/* Our checkpoint has taken SQLite's lock for it, or is about to release it. */
void replica_checkpoint_locks(struct replica_impl *im, bool locks);

/* Before the index forgets how far the WAL was copied, which may be what explains a new size. */
void replica_wal_starts_over(struct replica_impl *im);

/* Has nobody written to the file since the comparison of its pages began? */
bool replica_is_as_checked(const struct replica_impl *im);

/* ---- replica_file_sum.c ------------------------------------------------------- */

/* How many pages a file of this size has. */
uint32_t file_sum_pages(const struct replica_impl *im, int64_t bytes);

/* Add these pages of the database file to *sum, or take them out. Beyond its end they are zeros. */
int file_sum_add(const struct replica_impl *im, sqlite3_file *f, uint32_t first, uint32_t last, uint64_t *sum);

void file_sum_forget(const struct replica_impl *im);

/* The file alone is the content now. */
void file_sum_wal_is_empty(struct replica *r);

/* After and before we use the checkpoint lock: so another program's checkpoint is found. */
void file_sum_note_copied(struct replica_impl *im);
void file_sum_check_copied(const struct replica_impl *im);

/* Before our checkpoint changes the file: what the sum will be. */
uint64_t file_sum_after_write(const struct replica_impl *im, uint32_t pgno, const void *image);
uint64_t file_sum_after_truncate(const struct replica_impl *im, int64_t bytes);

/* The file was found to have this sum. FLO_CORRUPT: no checkpoint explains that; FLO_BUSY: ask again. */
int file_sum_compare(struct replica_impl *im, uint64_t found);

/* When it is opened, and its position is known: if the WAL hides a copy, set that aside. */
int file_sum_open(struct replica *r);

/* ---- replica_client.c --------------------------------------------------------- */

/* Has the client published what replica_collect was last called for, whatever that said? Then
 * h is the published header, and the commit frame is in the file; its salt and checksum need
 * not be, as SQLite may have left them out (replica_mend.c). FLO_NOTFOUND: it has not. */
int replica_find_published(struct replica *r, struct wal_index_hdr *h);

/* What was collected is published with header h. */
int replica_adopt(struct replica *r, struct wal_index_hdr *h);

/* ---- replica_pending.c ----------------------------------------------------------- */

/* One more pending transaction ends with this frame. False: they are too many. */
bool replica_note_pending(struct replica_pending *p, uint32_t frame, const struct wal_frame *f);

/* ---- replica_group.c ------------------------------------------------------------- */

struct frame_ref
{
    uint32_t pgno;
    uint32_t frame;
};

/* Build the records of the pending transactions that are being collected, and list their pages.
 * refs: their frames, in order. FLO_INVALID, whatever the cause: try fewer. */
int replica_build_group(struct replica *r, const struct frame_ref *refs, uint32_t origin,
                        uint64_t max_bytes, struct txn_builder *b);

/* ---- replica_mend.c ----------------------------------------------------------- */

/* The frames from first to h->mx_frame were published with header h: finish
 * their headers if SQLite did not, and publish h with the right checksum then.
 */
int replica_mend(struct replica *r, uint32_t first, struct wal_index_hdr *h);

/* Write all committed frames once more, as they are. FLO_CORRUPT: one is not what it
 * was. */
int replica_rewrite_frames(struct replica *r);

/* ---- replica_append.c --------------------------------------------------------- */

int append_begin(struct replica *r);

/* Where to put the next page's image; writes the held frame out first. */
int append_slot(struct replica *r, uint8_t **image);

/* The image in the slot is that of pgno. */
int append_hold(struct replica *r, uint32_t pgno);

/* Check that the result is p, publish, and make it the position. On an error
 * nothing was published and the append is over. FLO_MISMATCH. */
int append_commit(struct replica *r, uint32_t n_pages, struct position p);
void append_abort(struct replica *r);

/* Enter into the position file's hashes what was published, behind so many frames. */
void replica_advance(struct replica *r, const struct page_list *pages, uint32_t frames_before,
                     uint32_t n_pages, struct position p);

#endif
