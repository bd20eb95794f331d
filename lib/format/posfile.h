/* The position file, "<database>-pos": which position the replica is at, where
 * in the WAL that is, and one hash per page. Mapped into memory, so what was
 * stored survives kill -9 at any instruction; after a restart of the machine
 * (another boot id) nothing in it is believed but the checksums.
 *
 *   0            8           24      32       64     136      192    264   4096
 *   +------------+-----------+-------+--------+------+--------+------+------+--
 *   | "FLOPOS01" | boot id   | check | use    |slot 0| 0      |slot 1|origin|…
 *   +------------+-----------+-------+--------+------+--------+------+------+--
 *   from 4096: u64 per page, page_hash() of page 1, 2, …
 *   from the end, backwards: u64 per page, the base of page 1, 2, …
 *
 *   base: what the page was before its first frame in the WAL, for readers of older snapshots. The lower
 *         half is that of its hash. It is valid if and only if the upper half is that of the XXH3-64 of the
 *         WAL's salts, seeded with the page's number and the lower half. Older releases store none
 *
 *   use:  32  u32 state            1: open now, 2: it was closed, 0: not said
 *         36  u32 lost             not 0: a sync of the database, its WAL or this file has
 *                                  failed, and what the disk may have lost is not written
 *                                  again yet (enum flo_error; and 256: that has begun).
 *                                  Older releases leave it alone
 *         40  u64 kept             content of no known position that has been copied
 *                                  (lib/replica/replica_keep.c), or needs not be
 *         48  u64 stamp            of the database file, as its last checkpoint left it
 *                                  (lib/replica/replica_touched.c); 0: not known
 *         56  u64 misread          hash of a foreign schema that connections may have parsed
 *                                  (lib/replica/replica_own.c); 0: none
 *
 *   slot: 0   u64 sequence         the higher one was stored later
 *         8   u64 txid             0: of no known position
 *         16  u64 checksum         XOR of the first n_pages hashes
 *         24  u64 base             PRISTINE: hash of SQLite's empty page 1, or 0
 *         32  u32 n_pages
 *         36  u32 page_size
 *         40  u32 mx_frame         the WAL's last committed frame
 *         44  u32 0
 *         48  u8[8] salt           the WAL's salts
 *         56  u32[2] frame_cksum   of frame mx_frame; 0, 0: not known
 *         64  u64 check
 *
 *   origin: 0   u64 created     raft's index of the CREATE that made the database
 *           8   u64 identity    of the node's directory that this file was made in
 *           16  u64 inode       of the database file
 *           24  u64 check
 *
 *   entry:  0   u64 index       at 296: an entry of raft's log that the database has
 *           8   u64 term
 *           16  u64 check
 *
 *   name:   at 320, a u64: posfile_name_hash() of the database; 0: not noted
 *
 *   relabelled: at 328, a u64: from the database file's ctime (lib/replica/replica_own.c); 0: not noted
 *
 *   birth:  at 336, a u64: from this file's own inode and time of creation; 0: not noted
 *
 *   damaged: at 344, a u32: not 0 while a drop is to keep the files (daemon/db/repair/db_damage.h)
 *
 *   file:   0   u64 sum         at 352: of the database file alone (lib/replica/replica_file_sum.c); 0: not known
 *           8   u64 sequence    of the last slot that was stored by a release that keeps the sum current
 *
 *   term:   0   u64 term        at 368: of that CREATE. Older releases store none
 *           8   u64 check       XXH3-64 of the origin's created and identity, seeded with the term
 *
 *   perms:  at 384, a struct pos_perms (daemon/db/files/db_perms.h); all 0: not noted
 *
 * A slot is valid if and only if check is the XXH3-64 of the 64 bytes before
 * it, seeded with 1; likewise the head and the origin, of 24 bytes each, and the entry, of
 * 16. An all-zero slot is empty. The numbers are in the machine's byte order: the file never
 * travels.
 *
 * One slot is the position, the other one the position before it or the next
 * one. The next one is stored before it is published in the wal-index, and the
 * page hashes are changed after that; so whoever opens the file finds out by
 * the WAL which of the two it is, and by the XOR whether the hashes are in
 * step. Storing never touches the slot that is the position. */
#ifndef FLOTILLA_POSFILE_H
#define FLOTILLA_POSFILE_H

#include <stddef.h>
#include <stdint.h>

#include "lib/base/life.h"
#include "lib/base/position.h"

struct pos_slot
{
    uint64_t sequence;
    uint64_t txid;
    uint64_t checksum;
    uint64_t base;
    uint32_t n_pages;
    uint32_t page_size;
    uint32_t mx_frame;
    uint32_t zero;
    uint8_t salt[8];
    uint32_t frame_cksum[2];
};

struct pos_perms
{
    uint64_t inode;       /* of the database file */
    uint64_t file, value; /* hashes: of its permissions, and of the cluster's for it; 0: not known */
    uint64_t index;       /* of the log's entry that set that value */
};

/* Whose the files are: of which database of that name, and whether they were put
 * here from elsewhere. All 0: not known. */
struct pos_origin
{
    uint64_t created;
    uint64_t identity;
    uint64_t inode;
};

struct posfile
{
    int fd;         /* owned; the same for as long as the file is open */
    uint8_t *map;   /* owned */
    size_t bytes;   /* mapped, and allocated on disk */
    uint8_t *head;  /* owned; its first page once more, which stays where it is */
    bool same_boot; /* written since the machine started */
    bool damaged;   /* the head or a slot failed its check at open */
    bool was_open;  /* and never closed, when it was opened now */
    bool in_use;    /* by us: posfile_set_boot was called */
};

/* Open or create. A file that is something else, or damaged, is no error: its
 * slots read as FLO_CORRUPT, and damaged is set. FLO_IO, FLO_FULL. */
int posfile_open(struct posfile *p, const char *path);
void posfile_close(struct posfile *p);

/* Read slot 0 or 1. FLO_NOTFOUND: empty. FLO_CORRUPT. */
int posfile_load(const struct posfile *p, int slot, struct pos_slot *out);

/* Store a slot; its check is written last. */
void posfile_store(struct posfile *p, int slot, const struct pos_slot *in);

/* The origin; read from a file that need not be open, too. */
struct pos_origin posfile_origin(const struct posfile *p);
struct pos_origin posfile_origin_of(const char *path);
void posfile_set_origin(struct posfile *p, const struct pos_origin *in);

/* The origin's `created`, with the term that was noted for that origin. */
struct life posfile_life(const struct posfile *p);
struct life posfile_life_of(const char *path);
void posfile_set_term(struct posfile *p, const struct pos_origin *o, uint64_t term);

/* The entry. Setting it is for any thread, while the file is open. */
struct log_place posfile_entry_of(const char *path);
void posfile_set_entry(const struct posfile *p, struct log_place in);

/* Room for n page hashes and bases, allocated on disk so that storing them cannot fail.
 * May move the hashes. FLO_FULL, FLO_IO. */
int posfile_reserve(struct posfile *p, uint32_t n_pages);

/* The page hashes, and how many there is room for. */
uint64_t *posfile_hashes(const struct posfile *p);
uint32_t posfile_capacity(const struct posfile *p);

/* One of them, while another process may store it; 0: none. */
uint64_t posfile_hash(const struct posfile *p, uint32_t pgno);

/* The page's base in the WAL with these salts. False: there is none. */
bool posfile_base(const struct posfile *p, uint32_t pgno, const uint8_t salt[8], uint32_t *base);

/* Its present hash becomes its base. No page may have its hash in the second half of the capacity. */
void posfile_set_base(struct posfile *p, uint32_t pgno, const uint8_t salt[8]);

/* The file as a reader maps it, without a descriptor. Zeroed, it has no hashes. */
struct posfile_view
{
    struct posfile file;
    uint64_t inode;
    uint32_t page_size; /* 0: not known */
};

/* Map that of this database, unless all of it is mapped already. */
void posfile_view_update(struct posfile_view *v, const char *database);
void posfile_view_close(struct posfile_view *v);

/* A position that the hashes have reached, in this boot. False: they cannot be believed. Reads them all. */
bool posfile_view_position(struct posfile_view *v, struct pos_slot *out);

/* Write everything to disk. Any thread. FLO_IO, FLO_FULL: some of it may be lost, and the next
 * sync will not know. */
int posfile_sync(const struct posfile *p);

/* Has the disk lost something, as above? FLO_OK, or why. Any thread, and any process. */
int posfile_lost(const struct posfile *p);
void posfile_set_lost(const struct posfile *p, int why);

/* Owner: have the next sync write all of the position file once more; and once the other files
 * are written again, too, nothing is lost. False: a sync has failed meanwhile. */
void posfile_write_again(struct posfile *p);
bool posfile_written_again(struct posfile *p);

/* The same as posfile_set_lost for a file that others have open. */
void posfile_note_lost(const char *path, int why);

/* The mark for a damaged database. It is set by path, so that any thread may do it at any time. */
bool posfile_marks_damage(const struct posfile *p);
void posfile_mark_damage(const char *path, bool is_damaged);

/* From now on the file is of this boot, and in use until it is closed. */
void posfile_set_boot(struct posfile *p);

/* The content that needs no copy any more, by its checksum; 0: none. */
uint64_t posfile_kept(const struct posfile *p);
void posfile_set_kept(struct posfile *p, uint64_t content);

/* The database file's stamp. Any thread. */
uint64_t posfile_stamp(const struct posfile *p);
void posfile_set_stamp(const struct posfile *p, uint64_t stamp);

/* The database file's checksum. Any thread. Once the file is opened, check it before a slot is stored:
 * that forgets it if an older release, or a checkpoint that did not end, may have changed the database. */
uint64_t posfile_file_sum(const struct posfile *p);
void posfile_set_file_sum(const struct posfile *p, uint64_t sum);
void posfile_check_file_sum(const struct posfile *p);

struct pos_perms *posfile_perms(const struct posfile *p); /* in the mapping */

uint64_t posfile_relabelled(const struct posfile *p);
void posfile_set_relabelled(const struct posfile *p, uint64_t time);
uint64_t posfile_misread(const struct posfile *p);
void posfile_set_misread(const struct posfile *p, uint64_t schema);

/* What is the file at path about? Looks at it only. */
enum posfile_subject {
    POSFILE_NOTHING, /* it is not there, or nothing had been written yet */
    POSFILE_CONTENT, /* content that was hashed, of no known position */
    POSFILE_CLUSTER  /* a position that a cluster gave */
};
enum posfile_subject posfile_look(const char *path);

/* The valid slots of the file at path, the newest first, if it belongs to the database file with this
 * inode. Returns how many. */
int posfile_slots_of(const char *path, uint64_t inode, struct pos_slot out[2]);

/* Has a daemon opened the file with this inode as this database, and found content in it? */
bool posfile_describes(const char *path, const char *name, uint64_t inode);

/* Did a daemon open the file with this inode before the machine last started? */
bool posfile_predates_boot(const char *path, uint64_t inode);

/* The database that the file was made for, which is another one if somebody has renamed it. */
uint64_t posfile_name_hash(const char *name);
uint64_t posfile_name_of(const char *path);
void posfile_set_name(struct posfile *p, const char *name);

/* Is the file at path a copy of the one in which the birth was noted? The inode alone does not tell:
 * a file that is deleted and copied back often gets the same one. */
void posfile_note_birth(struct posfile *p);
bool posfile_is_copy(const char *path);

/* Is it a position file, and not somebody's file that is named like one? */
bool posfile_is_one(const char *path);

#endif
