/* Compare the pages of one database on several nodes by their hashes, as the
 * nodes send them: lines of GET /_db/NAME/pages (daemon/db/backup.h). Logic only,
 * no I/O.
 *
 * Memory does not grow with the database: of each node at most COMPARE_WINDOW
 * pages that others have not sent yet, and COMPARE_NAMED_MAX differing pages; what
 * differs beyond is counted. */
#ifndef FLOTILLA_CLI_PAGE_COMPARE_H
#define FLOTILLA_CLI_PAGE_COMPARE_H

#include <stddef.h>
#include <stdint.h>

#include "lib/directory/nodefile.h"


#define COMPARE_WINDOW 65536u
#define COMPARE_NAMED_MAX 1000u
#define COMPARE_LINE 17u /* bytes */

struct page_seen
{
    enum { SEEN_HASH, SEEN_UNREADABLE, SEEN_ABSENT } what;
    uint64_t hash;
};

struct page_difference
{
    uint32_t pgno;
    struct page_seen seen[MEMBERS_MAX]; /* of each node */
};

struct page_compare
{
    unsigned n_nodes;
    struct compare_node
    {
        uint32_t n_pages; /* that it will send */
        uint32_t n_got;
        uint64_t sum;     /* XOR of the hashes */
        uint64_t n_unreadable;
        char line[COMPARE_LINE]; /* the beginning of one */
        unsigned line_n;
        struct page_seen *window; /* owned; page p at (p - 1) % COMPARE_WINDOW */
    } node[MEMBERS_MAX];
    uint32_t n_compared; /* pages */
    uint64_t n_differ;
    struct page_difference *differ; /* owned; the first COMPARE_NAMED_MAX */
};

/* n_pages: of each node. */
void compare_init(struct page_compare *c, unsigned n_nodes,
                  const uint32_t *n_pages);
void compare_close(struct page_compare *c);

/* May n more bytes of a node be fed? Otherwise it has to wait for the others;
 * the one that is behind all others never has to. n: at most 65536. */
bool compare_has_room(const struct page_compare *c, unsigned node, size_t n);

/* The next bytes of a node; what can be compared then is compared. False: it is
 * not what a node sends. */
bool compare_feed(struct page_compare *c, unsigned node, const char *data,
                  size_t n);

/* Has this node sent all of its pages, and nothing else? */
bool compare_complete(const struct page_compare *c, unsigned node);

#endif
