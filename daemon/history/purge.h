/* Purges: erasing a name's past (lib/history/purge_point.h) on this node, and as leader in the archive.
 *
 * The registry has the order, for good, so that a node that returns or is restored finds it too. Each member reports
 * there for a day:
 *
 *   purge/NAME       LIFE TXID ORDER             ORDER makes each one differ from the last
 *   purged/NAME/ID   INDEX STATE TEXT            about the order with that index; ID 0 is the archive
 *   former/HASH/OLD  ORDER                       the name with that hash was renamed or copied from OLD, then at ORDER
 *   purged/log       a number                    only to get an entry into the log
 *
 * The steps run side by side, and each can be repeated:
 *
 *   replica   the WAL is copied and truncated; a dropped database's files and the parcels go by themselves
 *   history   the recorder makes a new copy and removes the older files (recorder_purge.c); then the moments go
 *   log       the journal begins a new file, and a manifest lets the older ones go. This is shared by all orders
 *   look      for files that were set aside. They may be the last copy of something, so they are only reported
 *
 * raft/purged has the index up to which all orders are done, so that a start does not repeat them. Loop thread only. */
#ifndef FLOTILLA_PURGE_H
#define FLOTILLA_PURGE_H

#include "lib/base/name_list.h"
#include "daemon/base/worker.h"
#include "lib/history/purge_point.h"

#define PURGE_TEXT_BYTES 512
#define PURGE_ARCHIVE 0 /* in the place of a node's number */

struct node;

enum purge_state { PURGE_WAITING, PURGE_DONE, PURGE_INCOMPLETE /* what remains needs the operator */ };

struct purges
{
    struct node *node;
    struct name_list list; /* owned; one for each order that was seen */
    uint64_t version;      /* of the registry, when it was last read */
    uint32_t leader;       /* then */
    bool has_read;
    uint64_t step_at, hurry_at; /* uv_now() */
    uint64_t done_index;        /* as in raft/purged */
    uint64_t log_index;         /* of the last order that the journal's new file is for; 0: none is under way */

    /* The job's, while is_working. */
    bool is_working;
    struct job job;
    struct purge *looked;
    uint64_t looked_index, saved_index;
    char found[PURGE_TEXT_BYTES];
};

void purges_init(struct purges *all, struct node *n);
void purges_tick(struct purges *all);
void purges_close(struct purges *all);

/* Give all orders to the recorder again. */
void purges_retell(struct purges *all);

/* Take "LIFE TXID NAME": the recorder has erased that past. If `remains` is not NULL the archiver has, but for that. */
void purges_hear(struct purges *all, const char *line, const char *remains);

/* The name's last order. Returns its index, or 0 if there is none. */
uint64_t purge_find(const struct node *n, const char *db, struct purge_point *out);

/* Add to the reason why a moment is not kept, if the name was purged. */
void purge_explain(const struct node *n, const char *db, char why[MOMENT_WHY_BYTES]);

/* Order a purge up to this txid, or with no such database of all its lives, unless such an order has an index above
 * `after`. Returns as registry_propose; FLO_STALE: the database has been created or dropped meanwhile. */
int purge_order(struct node *n, const char *db, const uint64_t *txid, uint64_t after);

/* Record that db is about to get the content of `former`. Returns as registry_propose. */
int purge_note_former(struct node *n, const char *db, const char *former);

/* The next former name of db that has not been purged since, or NULL. *at begins as 0. */
const char *purge_next_former(const struct node *n, const char *db, size_t *at);

/* What a member, or PURGE_ARCHIVE, says of the name's last order. *text is valid until the loop runs again. */
enum purge_state purge_report(const struct node *n, const char *db, uint32_t id, const char **text);

#endif
