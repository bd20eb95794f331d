/* A backup: one database's pages, in order, as of one position, while writers
 * go on. It is an ordinary SQLite file in rollback mode; or, of the same pages,
 * one line each with the hash of what is stored now, to compare nodes with:
 *
 *   16 hexadecimal digits '\n'     page_hash() of the page as it was read; 0 for
 *                                  the page that holds no content (the locks')
 *   16 times '-' '\n'              it could not be read
 *
 * The XOR of all lines is the position's checksum, if nothing is damaged. The
 * stored page hashes are not looked at, and nothing is repaired.
 *
 *   WAITING --the replica has caught up, or is at the txid that was asked for--> OPENING
 *   OPENING --the replica's worker has a view--> READING --all read, or given
 *      |                                            |      back--> ENDED
 *      +--------not GOOD, closed, too long busy-----+------------> ENDED
 *
 * Several nodes asked for one txid that is still to come have views of the very
 * same position, while writers go on: the records up to it are applied in a job
 * of their own, and the view is opened before anything comes after it.
 *
 * Memory: BACKUP_BATCH and one page for each, and, of a file, the view's page
 * hashes (8 bytes per page). While it lasts, this node's WAL is not restarted, and a
 * desynced replica is not repaired; so whoever stops reading must be cut off, which is
 * for the caller to do; one who reads slowly is when the WAL has become long
 * (db_view_too_slow), and any but an administrator when it threatens to fill the disk
 * (upkeep_wal_crowds_disk). Loop thread;
 * pages are read and checked in the background. */
#ifndef FLOTILLA_BACKUP_H
#define FLOTILLA_BACKUP_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "lib/base/position.h"
#include "daemon/base/share.h"

struct node;
struct db;
struct backup;

/* Of a node, for each kind: files and hashes, of administrators and of others; and for the history. */
#define BACKUPS_MAX 4          /* at once, shared among claims */
#define BACKUPS_CLOSING_MAX 16 /* views nobody reads any more */
#define BACKUP_BATCH (256u << 10)
#define BACKUP_OPEN_MS 10000
#define BACKUP_WAIT_MS 3000 /* for the txid that was asked for */
#define BACKUP_HASH_LINE 17 /* bytes */
#define BACKUP_HASH_BATCH (1u << 20) /* bytes of pages in one job */
#define BACKUP_HASH_RATE (128u << 20) /* bytes of pages per second */

struct backup_want
{
    bool hashes;  /* not the file */
    bool admin;   /* an administrator asks */
    bool for_history; /* the pages as they are, for daemon/history/copier.h */
    bool current; /* wait for what was committed before the request (catch_up.h) */
    bool wiped;   /* without what was deleted (lib/btree/wipe.h); all pages are then read once before it begins */
    bool exact;   /* as of txid, not of now */
    uint64_t txid;
    struct claim claim;
};

/* A database that nobody has written to has 0 pages: an empty file, which
 * SQLite takes for an empty database. */
struct backup_info
{
    struct position position;
    uint32_t page_size, n_pages;
    unsigned mode;  /* permission bits of the database file; 0: not known */
    uint64_t bytes; /* to be read */
    bool current;   /* it has all that was committed before the request, for certain */
};

/* Begin. wake(data) is called on the loop, never from inside this call or
 * backup_read, when backup_info or backup_read may have news, and not after
 * backup_end. FLO_NOTFOUND; FLO_NOLEADER: the node does not know yet whether there
 * is such a database; FLO_BUSY: the claim has its share;
 * FLO_DESYNCED: the replica is not good; FLO_MISMATCH: it is beyond the txid that was asked for;
 * FLO_FULL: upkeep_wal_crowds_disk; FLO_SHUTDOWN; FLO_NOMEM. */
int backup_begin(struct node *n, const char *name, struct backup_want want,
                 void (*wake)(void *data), void *data, struct backup **out);

/* FLO_STALE: not yet, wake follows. Other errors: it has ended; FLO_TIMEOUT: the
 * txid did not come within BACKUP_WAIT_MS; FLO_BUSY: no view could be opened; FLO_PROTOCOL: it is to be wiped, and
 * the database is malformed. */
int backup_info(const struct backup *b, struct backup_info *out);

/* The next bytes, at most n: how many; 0: not yet, wake follows; -1: it has
 * ended early, and what was read is of no use. Not after the last byte. */
ssize_t backup_read(struct backup *b, void *buf, size_t n);

/* The caller is done with it, or has no reader any more. */
void backup_end(struct backup *b);

/* Ends those whose replica is not good any more, or whose reader is too slow for it;
 * tries views again. */
void backup_tick(struct node *n);

/* db->applied has moved, and nothing was done about it yet. */
void backup_moved(struct db *db);

/* The replica should stop there before it goes on, for backup_moved to be
 * called; UINT64_MAX: nobody waits. */
uint64_t backup_next_stop(const struct db *db);

/* db goes away. */
void backup_db_close(struct db *db);

#endif
