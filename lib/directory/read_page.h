/* The file in which a daemon shows its read lease (daemon/db/read_lease.h) to the readers of its node. They map
 * it, and only the daemon may write it. It never leaves its machine, so it is in that machine's byte order.
 *
 * A read is fresh if the lease has not ended and its database's slot is open.
 *
 * A reader keeps the lease alive with a shared lock on the byte whose offset is the time. That takes no right to
 * write, and no descriptor: the lock lasts as long as the mapping. */
#ifndef FLOTILLA_READ_PAGE_H
#define FLOTILLA_READ_PAGE_H

#include <stdatomic.h>
#include <stdint.h>

#define READ_PAGE_FILE "flotilla.id.reads"
#define READ_PAGE_ROWS 1024
#define READ_PAGE_ROW 8     /* a database may have any slot of its row */
#define READ_WANT_MS 250    /* between two locks of a steady reader */
#define READ_LINGER_MS 1500 /* the lease is renewed for so long after the last */

/* A slot is 0, or a database's key with a serial number and this flag. */
#define READ_SLOT_KEY (~(uint64_t)UINT16_MAX)
#define READ_SLOT_OPEN 1u

enum read_level { READ_AS_NODE, READ_LOCAL, READ_FRESH, READ_LINEARIZABLE };

const char *read_level_name(enum read_level level);
bool read_level_parse(const char *name, enum read_level *level);

struct read_page
{
    _Atomic uint64_t clock;    /* which one `until` is on: a boot and a time namespace have their own */
    _Atomic int64_t until;     /* boot_ms() */
    _Atomic uint64_t is_local; /* the node's setting `read` */
    uint64_t directory;        /* its inode, when a daemon last started */
    uint64_t unused[4];
    _Atomic uint64_t slots[READ_PAGE_ROWS][READ_PAGE_ROW];
};

uint64_t read_page_key(const char *database);

static inline unsigned read_page_row(uint64_t key)
{
    return (unsigned)(key >> 16) % READ_PAGE_ROWS;
}

/* The slot with this key, or NULL. */
_Atomic uint64_t *read_page_find(struct read_page *p, uint64_t key);

/* For the daemon: map it, and end the lease of the process before. The caller owns *fd too. NULL, with errno. */
struct read_page *read_page_take(const char *dir, int *fd);

/* Has a daemon run in this very directory, and not only in the one that it was copied from? */
bool read_page_was_taken(const char *dir);

/* Has anybody read within READ_LINGER_MS? */
bool read_page_is_wanted(int fd);

/* One reader's mapping, for one thread at a time. Zeroed, it has none. */
struct read_view
{
    struct read_page *page; /* owned */
    uint64_t key;
    int64_t due; /* boot_ms(); from then on it is to be updated */
    atomic_bool is_local;
    bool shares_clock;
};

/* Map it anew, and ask that the lease go on. If the reader follows the node's setting, that may say not to. */
void read_view_update(struct read_view *v, const char *dir, const char *database, bool follows_node);
void read_view_close(struct read_view *v);

/* Not 0: a read that began before `now` is fresh. The value changes whenever the files may have been replaced. */
uint64_t read_view_covers(const struct read_view *v, int64_t now);

#endif
