/* The replica: one database's files on one node, and the only code that
 * writes to them besides the application's own SQLite.
 *
 *   app.db app.db-wal app.db-shm   a plain SQLite database in WAL mode
 *   app.db-pos                     position and page hashes (lib/format/posfile.h)
 *   app.db-fence                   the write fence (lib/replica/fence.h)
 *
 * It is always in one of these states:
 *
 *   PRISTINE   app.db is empty or absent; position (0, 0)
 *   GOOD       the content is exactly that of position
 *   SUSPECT    the content is consistent, but its checksum matches no known
 *              position: position.checksum is what it hashes to, txid is 0.
 *              replica_identify() may still turn it GOOD; else resync.
 *   BROKEN     the files cannot be read as a database; resync rebuilds them
 *
 * and, orthogonally, has the fence or has given it to a client.
 *
 * Content is `foreign` when it is of no known position, and neither the machine's own
 * crash nor its disk explains that: somebody may have written it. Whatever replaces or
 * deletes it copies it first (replica_keep), once.
 *
 * While open, the replica holds the real WAL WRITE lock through its own
 * SQLite connection, so a program without the extension gets SQLITE_BUSY when
 * it writes. It never gives that lock away: it restarts the WAL by hand.
 *
 * Only committed frames become visible: frames are appended beyond mxFrame
 * with the commit frame's header last, and the wal-index header is published
 * after that. Nothing is fsync'd here except in replica_sync, checkpoints and
 * WAL restarts: raft's log is the durable copy.
 *
 * Thread rule: a replica is used by one thread at a time (the owner), except
 * where a function says "background": those may run on one other thread while
 * the owner goes on. Errors: enum flo_error; replica->errmsg says more. */
#ifndef FLOTILLA_REPLICA_H
#define FLOTILLA_REPLICA_H

#include <stddef.h>
#include <stdint.h>

#include "lib/replica/commit_rules.h"
#include "lib/format/entry.h"
#include "lib/base/position.h"
#include "lib/format/txn_builder.h"

/* A database with more pages could not be resynced: one does not grow beyond. */
#define REPLICA_PAGES_MAX (64u << 20)

/* Where flotilla.so is loaded it sees all that the default VFS opens. It leaves the real
 * one under this name, and replicas are opened through that. */
#define REPLICA_VFS "flotilla-files"
const char *replica_vfs(void);

enum replica_state {
    REPLICA_PRISTINE,
    REPLICA_GOOD,
    REPLICA_SUSPECT,
    REPLICA_BROKEN
};

struct replica
{
    char name[DB_NAME_MAX + 1];
    _Atomic enum replica_state state; /* replica_is_touched reads it on any thread */
    struct position position;
    uint64_t was_at; /* SUSPECT: the last txid that the files were known to have
                        before somebody changed them; 0: not known */
    uint32_t page_size;  /* 0 while PRISTINE */
    uint32_t n_pages;    /* size of the database in pages */
    uint32_t wal_frames; /* committed frames in the WAL (mxFrame) */
    bool reuses_wal;     /* the owner's choice: a restart leaves the WAL's file its blocks */
    _Atomic bool has_old_frames; /* so the file may have frames of earlier WALs; for any thread */
    bool has_fence;
    bool foreign; /* somebody may have written the content, and nobody else has it */
    bool has_lost_commits; /* that content was committed, so its copy gets KEPT_COMMITS */
    bool was_damaged;      /* its files had replica_mark_damage's mark when it was opened */
    char kept[DB_NAME_MAX + 32]; /* the last copy of such content, "": none */
    uint32_t corrupt_page; /* why collect failed, 0: not this */
    bool corrupt_in_wal;   /* it was there, not in the database file */
    bool has_open_writer;  /* set by a guest whose own transaction is open behind the pending ones */
    char errmsg[256];
    struct replica_impl *impl; /* owned; lib/replica/replica.c */
};

/* ---- Opening --------------------------------------------------------------- */

/* Make the database file, with 0 bytes, for owner and group if it is not there. */
void replica_make_file(const char *path);

/* Open the database in dir, creating folders and files (PRISTINE) when absent. Takes
 * the fence and the WRITE lock, waiting up to wait_ms for either (FLO_BUSY: a
 * client sits in a transaction, or a foreign writer does). Lets SQLite recover
 * the WAL, and then finds the position:
 *  - same boot, and the WAL is exactly where the position file expects it, or
 *    one published-but-unrecorded transaction further: no page is read but
 *    those of that transaction;
 *  - otherwise all pages are hashed, and the checksum is looked up among what
 *    the position file knows. */
int replica_open(struct replica *r, const char *dir, const char *name,
                 unsigned wait_ms);

/* The same for one who has the fence already, by a descriptor of his own, and
 * has written frames under it: they stay, and replica_collect finds them. The
 * replica is opened as after replica_give_fence. */
int replica_open_away(struct replica *r, const char *dir, const char *name,
                      unsigned wait_ms);

/* The same beside a daemon that has the replica open and does not answer: its
 * position is txid, it has granted the lock to us, and so it changes nothing until
 * it has the fence back. For replica_collect only, which leaves it to the daemon to
 * note the position to come. FLO_MISMATCH: it is not at txid; FLO_BUSY. */
int replica_open_beside(struct replica *r, const char *dir, const char *name,
                        uint64_t txid);

/* Release everything; the files stay as they are. Safe after a failed open. */
void replica_close(struct replica *r);

/* What is left of a closed replica (replica_guard.c). Zeroed, it is nothing. */
struct replica_guard
{
    void *maps[2];  /* owned; they hold its locks. NULL: programs without the extension can write */
    uint64_t stamp; /* replica_files_stamp() when it was closed */
    uint64_t wal_and_index; /* their inodes, in one number */
};

/* Close it, and with `locks` go on refusing programs without the extension if that is possible.
 * FLO_BUSY: it stays open, since somebody has changed its files or has the fence. */
int replica_close_guarded(struct replica *r, bool locks, struct replica_guard *g);

/* replica_open, which takes the guard's locks over. g is released in any case. */
int replica_open_guarded(struct replica *r, const char *dir, const char *name, unsigned wait_ms,
                         struct replica_guard *g);
void replica_guard_release(struct replica_guard *g);

/* Has somebody deleted or replaced the WAL or its index? SQLite does not, under a guard's locks. */
bool replica_guard_is_displaced(const struct replica_guard *g, const char *dir, const char *name);

/* Another number whenever somebody has written to, replaced or removed a closed replica's files, or
 * has changed their mode. Never 0. Opens none of them. */
uint64_t replica_files_stamp(const char *dir, const char *name);

/* The same of the database file at this path alone, as in its position file. 0: it is not there. */
uint64_t replica_stamp_of(const char *path);

/* Delete all the files of the replica. Whoever else has them open keeps them. */
int replica_unlink(struct replica *r);

/* Copy the database in dir, with its WAL folded in, to FILE.kept-TIME
 * (UTC, like 20261220T034500Z): durable, and whole or not there. For what somebody may
 * have written, before anything replaces it. Works beside an open replica, on its
 * owner's thread, and without one. kept: the new file's name. FLO_FULL leaves nothing
 * behind; FLO_BUSY: a program is writing; FLO_NOTFOUND: there is no content. */
int replica_keep(const char *dir, const char *name, char kept[], size_t n);

/* The mode bit of a copy with commits that the cluster has lost. It appears and vanishes with the file, and
 * leaves its released name as it is. */
#define KEPT_COMMITS S_ISVTX

/* The same, but to dir itself, with '+' for each '/': its folder may be about to be removed. */
int replica_keep_at_top(const char *dir, const char *name, char kept[], size_t n);

/* The same for files that are about to be deleted. If possible they only get a second name, which
 * works on a full disk and with pages that cannot be read. */
int replica_keep_files(const char *dir, const char *name, char kept[], size_t n);

/* The same for a database that was dropped, maybe while this node was away: what is
 * of no known position was changed by somebody, and is set aside first. Its name is in
 * kept then, or "". */
int replica_discard(struct replica *r, char kept[], size_t n);

/* Any thread: from now on replica_discard keeps the files, or no longer does. The mark survives a kill at
 * once, and a power loss after replica_sync_mark, which is for the owner. */
void replica_mark_damage(const char *dir, const char *name, bool is_damaged);
int replica_sync_mark(const struct replica *r);

/* The same as replica_discard for files that no database of the cluster belongs to; r is closed
 * before and after. What somebody put there from elsewhere is left to him: only our own files
 * beside it go. */
int replica_clear(struct replica *r, const char *dir, const char *name,
                  uint64_t identity, char kept[], size_t n);

/* Delete the position file, which leaves an ordinary SQLite database, and the fence if it is of no
 * use. r is closed, and gets the error's text. */
int replica_disown(struct replica *r, const char *dir, const char *name);

/* True if the position file was copied or moved here from a database of another name. */
bool replica_is_of_other_name(const char *dir, const char *name);

/* True if somebody has copied the files here, and no daemon has opened them since. */
bool replica_is_copy(const char *dir, const char *name);

/* Any thread: are the files where they were opened? Somebody may have deleted, moved or
 * replaced them; what is open is still all there. */
bool replica_in_place(const struct replica *r);

/* Owner: are the WAL and its index, which applying writes to, still the replica's? */
bool replica_wal_in_place(const struct replica *r);

enum files_state {
    FILES_OURS,
    FILES_TOUCHED,     /* replica_check_touched finds out more */
    FILES_OVERWRITTEN, /* replica_let_go repairs that, */
    FILES_DISPLACED,   /* and replica_restore these two */
    FILES_MISREAD      /* they are right again, but connections may remember a foreign schema */
};

/* Owner, cheap: what have others done to the files? */
enum files_state replica_look(const struct replica *r);
bool replica_was_misread(const struct replica *r);

/* Owner: the same before a grant or a commit; never FILES_TOUCHED. is_touched: what
 * replica_is_touched says; all pages are read then. */
enum files_state replica_look_to_write(struct replica *r, bool is_touched);

/* Owner: if somebody has changed the permissions of the database file, give them to the files
 * beside it. False, once for each change: this process may not. */
bool replica_follow_mode(struct replica *r);

/* Owner: in the position file, to be read and written. */
struct pos_perms *replica_perms_note(const struct replica *r);

/* Would permissions keep this process from opening the files again? */
bool replica_is_denied(const struct replica *r);

/* Owner, fence in hand, nothing else under way: then make them anew, with the same content
 * at the same position. What somebody put in their place is set aside: kept, or "". After
 * an error r is as it was, or closed (impl is NULL): then they are there, and are to be
 * opened. FLO_FULL; FLO_BUSY; FLO_CORRUPT: a page cannot be read. */
int replica_restore(struct replica *r, char kept[], size_t n);

/* Any thread while it is open, cheap: may somebody have written to the database file, in
 * place? It need not have changed: replica_check_touched finds out. */
bool replica_is_touched(const struct replica *r);

/* Owner: compare the pages with their hashes, for about ms. FLO_OK: they are right, and it
 * counts as touched no more, unless a checkpoint is in the way; FLO_TIMEOUT, FLO_BUSY: call it
 * again, it goes on; FLO_CORRUPT: somebody has written over them; FLO_IO. */
int replica_check_touched(struct replica *r, unsigned ms);

/* Owner, cheap: has somebody written over the other files? */
bool replica_is_overwritten(const struct replica *r);

/* Any thread while it is open: another number whenever somebody has written to the files. */
uint64_t replica_writing(const struct replica *r);

/* Owner: readers wait from now on, for their busy timeout, until something is published or
 * the replica is closed. */
void replica_hide(struct replica *r);

/* Owner, nothing else under way: close files that somebody has written over, for them to be
 * opened anew. If our WAL has all that is gone from the database file, the content is right
 * then, and what was written is set aside. Else that is what the next program finds, without
 * our WAL if it is a whole database. copied: it is to be set aside before it is replaced.
 * Afterwards r is closed (impl is NULL), or open in new files and as it was; after an error
 * it is closed, or to be let go again. FLO_BUSY, FLO_FULL, FLO_IO. */
int replica_let_go(struct replica *r, bool *copied);

/* Which database of that name the files belong to, as noted in the directory of this identity;
 * index 0: not known. */
struct life replica_life(const char *dir, const char *name, uint64_t identity);

/* Owner: note it, durably; index 0: only that they are here. */
int replica_set_life(struct replica *r, struct life life, uint64_t identity);

/* An entry of raft's log that the database has: its last one, or one shortly before. Noting
 * it is for any thread, while the files are open. All 0: none was noted in the directory of
 * this identity. */
struct log_place replica_entry(const char *dir, const char *name, uint64_t identity);
void replica_note_entry(const struct replica *r, struct log_place entry);

/* SUSPECT → GOOD if p.checksum is the checksum of the content. FLO_OK when it
 * became GOOD, FLO_MISMATCH otherwise. A GOOD replica keeps its position, or takes a later one. */
int replica_identify(struct replica *r, struct position p);

/* ---- Applying what raft committed ------------------------------------------ */

/* Apply a TRANSACTION record. On PRISTINE, SQLite first makes an empty
 * database of that page size in WAL mode. Fragments are appended as they come
 * and published with the last one; a fragment 0 discards an unfinished one.
 * FLO_OK; FLO_DUPLICATE (txid at or below the position); FLO_MISMATCH (does not
 * extend the position, or the result's checksum is not `after`: nothing was
 * published); FLO_NOTFOUND (its parcel is not here); FLO_FULL; FLO_IO; FLO_CORRUPT; FLO_BUSY (fence is away). */
int replica_apply(struct replica *r, const struct record *rec);

/* Apply the first *n_applied of these encoded records as one commit in the WAL, which is cheaper.
 * Each one's checksum is verified. FLO_OK with none applied: give the first record to
 * replica_apply. After an error of writing, such as FLO_FULL, none is applied. */
int replica_apply_merged(struct replica *r, const struct wire_blob *records, size_t n,
                         size_t *n_applied);

/* Write another node's group, which is not committed yet, as pending transactions. With the fence. h is the
 * wal-index header that shows them. FLO_INVALID: it is too large, changes the schema, or cannot be written. */
struct commit_batch;
struct wal_index_hdr;
int replica_append_pending(struct replica *r, const struct buf *records, struct commit_batch *batch,
                           struct wal_index_hdr *h);

/* ---- A client's transaction --------------------------------------------------
 * give_fence → client writes → collect → (raft) → client publishes →
 * take_fence → settle. */

/* Store the grant number in the fence and unlock it. */
int replica_give_fence(struct replica *r, uint64_t grant);

/* Take it back. FLO_BUSY while the client (or its zombie) holds it. Once it is
 * ours, hash entries beyond mxFrame are cleaned and a header that was torn in
 * the middle of a publication is repaired (to the committed one). One that is whole
 * stays: replica_settle or replica_check_foreign must follow. */
int replica_take_fence(struct replica *r);

/* Is there so much behind the last commit that taking the fence back may take long? It
 * gives the space back if it was not committed, or if the client has restarted the WAL. Cheap. */
bool replica_has_long_tail(const struct replica *r);

/* Read the frames (mxFrame, last_frame] that the client wrote; the last one's
 * 24-byte header is in `header` because it is not in the file yet; NULL: the
 * transaction is pending, see below, and its id is in the file. Builds the
 * records of txid position.txid + 1 with the given origin and commit_id, one
 * image per page (last frame wins), all page hashes and the checksum after.
 * Works while the fence is away; changes nothing. b is initialised here and
 * the caller's to close, on error too. FLO_CORRUPT: the frames are not what
 * the client said; FLO_MISMATCH: a page that it changes, or its hash, was
 * corrupt before: desync; FLO_IO: corrupt_page says whether the same; FLO_TOOBIG;
 * FLO_DESYNCED: somebody has replaced the files, or written to them;
 * FLO_DUPLICATE: the client has published it already, so it is committed: this process
 * slept, and another node saw to it.
 *
 * Reads each changed page, and each that is cut off, as it was before. */
int replica_collect(struct replica *r, uint32_t last_frame, uint32_t n_pages,
                    const uint8_t *header, uint64_t commit_id,
                    uint32_t origin, uint64_t max_bytes, struct txn_builder *b);

/* From now on a large transaction goes to this parcel, which is zeroed before each; NULL: it
 * stays in memory. dir: the node's directory, borrowed; NULL: it gets no name. */
void replica_use_parcel(struct replica *r, struct parcel *parcel, const char *dir);

/* ---- Pending transactions ------------------------------------------------------------
 * A client may let somebody else publish what it has written, so that the next one can write
 * behind it meanwhile. The header of its last frame is in the file then, with a commit id where
 * the salt belongs: no recovery takes it for committed. All else is as SQLite wrote it, and the
 * frames are in the wal-index, behind the published ones. */

struct baton;
struct sqlite3_file;

struct replica_pending
{
    struct commit_batch batch;
    uint32_t last_frames[COMMIT_BATCH_MAX];
};

/* Read the pending transactions up to the one that ends with *last_frame; or only the first few,
 * if they cannot all be one group. batch and *last_frame say which were read; batch is empty after
 * an error. If they are several, b has exactly one record for each. Else as replica_collect. */
int replica_collect_pending(struct replica *r, uint32_t *last_frame, uint32_t origin,
                            uint64_t max_bytes, struct txn_builder *b, struct commit_batch *batch);

/* Read all of them up to this frame, only to publish them: raft's log has them already. */
int replica_collect_committed(struct replica *r, uint32_t last_frame);

/* Pending transactions behind others, which end with after_frame and lead to base. */
struct replica_span
{
    struct position base;
    uint32_t after_frame, last_frame;
};

/* What replica_collect_pending will give for them once the others are published. The first of those
 * must be collected. It changes nothing; after any error, wait for that function. Close b always. */
int replica_preview(struct replica *r, const struct replica_span *span, uint32_t origin,
                    uint64_t max_bytes, struct txn_builder *b, struct commit_batch *batch);

/* They are committed: publish them, while others may write behind them. */
int replica_publish_pending(struct replica *r);

/* For a client, through its own files: do the frames (before, last] change the schema? True also
 * if they cannot be read. */
bool replica_changes_schema(struct sqlite3_file *db, struct sqlite3_file *wal, uint32_t page_size,
                            uint32_t before, uint32_t last);

/* The baton in the fence; NULL: there is none. Whoever opens it to several clients stops them
 * before the fence is taken back: nobody else writes then, and what is pending stays. FLO_BUSY:
 * one of them is writing. */
struct baton *replica_baton(const struct replica *r);
struct notes *replica_notes(const struct replica *r);

/* Add the authors in those notes to the records. */
void replica_sign(const struct replica *r, struct txn_builder *b);
int replica_stop_clients(struct replica *r);

/* As fence_client_writes. From any thread, while the fence is given away. */
bool replica_client_writes(const struct replica *r);

/* The pending transactions will not be committed: nobody finds them any more. Somebody may still
 * be writing behind them. */
int replica_forget_pending(struct replica *r);

/* Those that are in the WAL, whoever wrote them: as many as a batch has room for. FLO_NOTFOUND. */
int replica_find_pending(struct replica *r, struct replica_pending *found);

/* Has the client published the transaction that replica_collect was last called for, whatever that
 * said? It does so only when it knows that it is committed. The fence is ours again. */
bool replica_is_published(struct replica *r);

/* The transaction in b was committed by raft, and the fence is ours again:
 * record it if the client published it, else apply it from the records.
 * Afterwards the position is that of b. b NULL: as replica_is_published found it. */
int replica_settle(struct replica *r, const struct txn_builder *b);

/* Make page 1 of an empty database with these properties, as a transaction
 * with txid 1 to be proposed (WIRE_INIT). PRISTINE only. Changes nothing. */
int replica_make_first(struct replica *r, uint32_t page_size, int auto_vacuum,
                       uint64_t commit_id, uint32_t origin, struct txn_builder *b);

/* ---- Content that others made ----------------------------------------------------
 * A SUSPECT replica of content that the cluster does not have. */

/* Make the next transaction that brings it to the others, who are at `at`, with n_pages.
 * With the last one they have this very content, and replica_identify finds it.
 * With n_pages 0 it starts over, and replaces whatever they have.
 * FLO_MISMATCH: the others have another content; FLO_CORRUPT: a page has changed since
 * it was hashed; FLO_TOOBIG. b is as in replica_collect. */
int replica_make_part(struct replica *r, struct position at, uint32_t n_pages,
                      uint64_t commit_id, uint32_t origin, size_t max_bytes,
                      struct txn_builder *b);

/* PRISTINE, with a file of 0 bytes when it was opened: has somebody written to that
 * since? Then it has to be opened anew. */
bool replica_is_overtaken(const struct replica *r);

/* A database without tables looks like the blank page that precedes a first transaction, and opens
 * as PRISTINE. If the caller knows that somebody else made it, this makes it SUSPECT. */
void replica_blank_is_content(struct replica *r);

/* True if pages are missing that page 1 names, as when a copy began while it was being opened. */
bool replica_is_short(struct replica *r);

/* The database file's inode when it was opened; 0 if it is closed. */
uint64_t replica_inode(const struct replica *r);

/* ---- Replacing content: resync ------------------------------------------------ */

/* Start replacing pages; the images given so far stay invisible. page_size
 * must be the replica's, unless it is PRISTINE or BROKEN, or differs: then the
 * files are made anew (readers see an empty database until the commit). */
int replica_replace_begin(struct replica *r, uint32_t page_size);
int replica_replace_page(struct replica *r, uint32_t pgno, const void *image);

/* Publish them as one transaction and set the position. FLO_MISMATCH when the
 * result's checksum is not p.checksum: nothing was published. */
int replica_replace_commit(struct replica *r, uint32_t n_pages,
                           struct position p);
void replica_replace_abort(struct replica *r);

/* The page hashes, n_pages of them; valid until the next call that changes the
 * replica, replica_collect included. NULL while PRISTINE or BROKEN. */
const uint64_t *replica_hashes(const struct replica *r);

/* Hash all pages again from the files. GOOD stays GOOD when the checksum is
 * the position's, else → SUSPECT (or BROKEN). Long: seconds per GB. */
int replica_rehash(struct replica *r);

/* The same, but a page that the disk has changed gets page_hash_condemned(). So readers go on refusing
 * it, and a resync replaces it. */
int replica_rehash_to_repair(struct replica *r);

/* ---- Reading: a consistent view of all pages ------------------------------------ */

/* Holds a WAL read lock of its own, so neither checkpoint nor restart changes
 * what it sees. hashes is a copy. */
struct replica_view
{
    struct position position;
    uint32_t page_size;
    uint32_t n_pages;
    uint32_t first, n_hashes; /* the pages whose hashes are here */
    uint64_t *hashes;         /* owned; [0] is page first's */
    struct replica_view_impl *impl;
};

/* Owner thread, cheap. FLO_DESYNCED unless GOOD. PRISTINE gives n_pages 0.
 * FLO_BUSY: a client has published a commit that is not settled yet; retry.
 * It has the hashes of at most n pages from first on, so that a view of
 * a piece costs the same however large the database is. */
int replica_view_open_part(struct replica *r, uint32_t first, uint32_t n,
                           struct replica_view *v);

/* Background: read one page image (1 <= pgno <= n_pages). */
int replica_view_read(struct replica_view *v, uint32_t pgno, uint8_t *image);

/* Is this image, as read, what was once written? pgno is one of those whose
 * hashes are here. FLO_CORRUPT. The page of SQLite's lock bytes has no content
 * and is always right. */
int replica_view_check(const struct replica_view *v, uint32_t pgno,
                       const uint8_t *image);

/* Background: does the page come from the WAL rather than from the file? */
bool replica_view_in_wal(const struct replica_view *v, uint32_t pgno);

/* Owner: the same question of one page, for when SQLite cannot open a view
 * because that page is wrong. FLO_CORRUPT; FLO_BUSY: as replica_view_open_part. */
int replica_check_page(struct replica *r, uint32_t pgno, bool *in_wal);

/* Owner: the committed page as it is stored now. FLO_INVALID: there is none;
 * FLO_CORRUPT: it does not have its hash. *in_wal: where it comes from. */
int replica_read_page(struct replica *r, uint32_t pgno, uint8_t *image,
                      bool *in_wal);

/* Background, or owner. Must be closed before the replica is. */
void replica_view_close(struct replica_view *v);

/* ---- Housekeeping ------------------------------------------------------------------ */

/* Background: fsync the WAL and the position file: everything published before
 * the call survives power loss. After a failure, here or in a checkpoint, or where much was
 * written, it fails until replica_write_again: also if the replica is opened anew meanwhile. */
int replica_sync(struct replica *r);

/* The same for files that another process has open. Returns the position that is on the disk now; txid 0: none. */
struct position replica_sync_held(const char *dir, const char *name);

/* Any thread, open or not: start to write the WAL's first bytes to the disk, so that the next sync is short.
 * A failure counts as that of a sync. */
void replica_write_out(const char *dir, const char *name, uint64_t bytes);

/* Owner: does replica_sync fail? FLO_OK, or why. */
int replica_lost(const struct replica *r);

/* Owner, fence in hand: after a sync that failed, write again what it may have lost.
 * FLO_BUSY: not now; FLO_CORRUPT: something is lost, and the replica BROKEN. */
int replica_write_again(struct replica *r);

/* Background: PASSIVE checkpoint with fsync, in SQLite's order. *done is set
 * when every frame is in the database file. FLO_OK and not done when somebody
 * else is at it, readers hold it up, or replica_write_again has to come first.
 *
 * Background functions leave errmsg alone. While one runs, the owner may do
 * everything but replica_close, replica_discard and what makes the files anew:
 * replica_replace_begin with another page size or on BROKEN, and the first
 * transaction or replica_replace_begin on PRISTINE. */
int replica_checkpoint(struct replica *r, bool *done);

/* Background, as a checkpoint: the other process that reads the oldest snapshot, and that snapshot's last frame.
 * Returns its pid; 0 if the kernel does not tell, as of another container; -1 if none reads before *frame. */
int replica_oldest_reader(struct replica *r, uint32_t *frame);

/* Background: the same, for a client that waits. It syncs only what keeps the replica consistent
 * after a power loss, so a replica_checkpoint must follow before the WAL can be restarted.
 * settled: wal_frames, as the owner last saw it. */
int replica_copy_wal(struct replica *r, uint32_t settled, bool *done);

/* Owner, fence in hand, no checkpoint running: would that write only a few pages, and sync nothing? */
bool replica_copy_is_short(const struct replica *r);

/* Owner: is every committed frame in the database file, as the last
 * replica_checkpoint of ours saw and synced it? Then that file alone has all. */
bool replica_is_folded(const struct replica *r);

/* Owner, fence in hand: if every frame is in the database file (as the last
 * replica_checkpoint of ours saw and synced it) and no transaction is open,
 * restart the WAL (new salts, mxFrame 0) and truncate and sync the file. FLO_BUSY
 * when that is not so now. Does replica_write_again if that has to be done.
 * With reuses_wal, a file of moderate size only loses its header. Without, what earlier WALs have left
 * in the file is cut off even if this one cannot be restarted. */
int replica_restart_wal(struct replica *r);

/* The same beside transactions that read the database file alone. They read on, but SQLite
 * refuses them a write: it takes the new WAL for somebody's commit. So one has to follow. */
int replica_restart_wal_now(struct replica *r);

/* Is nobody else in its way? */
bool replica_wal_is_unread(struct replica *r);

/* Owner: is the wal-index still what this replica published? Cheap. FLO_MISMATCH:
 * somebody else wrote; the state is SUSPECT, and what the content is, replica_rehash
 * has to find out before anything else is done. FLO_BUSY: the fence is away. */
int replica_check_foreign(struct replica *r);

#endif
