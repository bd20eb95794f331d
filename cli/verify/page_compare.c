/* Comparing pages by their hashes; see page_compare.h. */
#include "cli/verify/page_compare.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "cli/base/cli.h"

void compare_init(struct page_compare *c, unsigned n_nodes,
                  const uint32_t *n_pages)
{
    assert(n_nodes >= 1 && n_nodes <= MEMBERS_MAX);
    *c = (struct page_compare){.n_nodes = n_nodes};
    for (unsigned i = 0; i < n_nodes; i++) {
        struct compare_node *node = &c->node[i];

        node->n_pages = n_pages[i];
        node->window = must(calloc(COMPARE_WINDOW, sizeof *node->window));
    }
    c->differ = must(calloc(COMPARE_NAMED_MAX, sizeof *c->differ));
}

void compare_close(struct page_compare *c)
{
    for (unsigned i = 0; i < c->n_nodes; i++) {
        free(c->node[i].window);
    }
    free(c->differ);
    *c = (struct page_compare){0};
}

/* ---- One node's lines ---------------------------------------------------- */

bool compare_has_room(const struct page_compare *c, unsigned node, size_t n)
{
    uint32_t ahead = c->node[node].n_got - c->n_compared;

    return ahead + n / COMPARE_LINE + 1 <= COMPARE_WINDOW;
}

static int digit(char d)
{
    return d >= '0' && d <= '9' ? d - '0' : d >= 'a' && d <= 'f' ? d - 'a' + 10
                                                                 : -1;
}

/* One whole line. */
static bool read_line(const char *line, struct page_seen *out)
{
    static const char unreadable[] = "----------------\n";
    uint64_t hash = 0;

    if (memcmp(line, unreadable, COMPARE_LINE) == 0) {
        *out = (struct page_seen){.what = SEEN_UNREADABLE};
        return true;
    }
    for (unsigned i = 0; i < COMPARE_LINE - 1; i++) {
        int d = digit(line[i]);

        if (d < 0) {
            return false;
        }
        hash = hash << 4 | (uint64_t)d;
    }
    *out = (struct page_seen){.what = SEEN_HASH, .hash = hash};
    return line[COMPARE_LINE - 1] == '\n';
}

static bool take_line(struct compare_node *node)
{
    struct page_seen seen;

    if (node->n_got == node->n_pages || !read_line(node->line, &seen)) {
        return false;
    }
    node->window[node->n_got++ % COMPARE_WINDOW] = seen;
    node->sum ^= seen.hash;
    node->n_unreadable += seen.what == SEEN_UNREADABLE;
    node->line_n = 0;
    return true;
}

bool compare_complete(const struct page_compare *c, unsigned node)
{
    return c->node[node].n_got == c->node[node].n_pages &&
           c->node[node].line_n == 0;
}

/* ---- All of them --------------------------------------------------------- */

/* Of page n_compared + 1. False: that node has not sent it yet. */
static bool look(const struct page_compare *c, unsigned node,
                 struct page_seen *out)
{
    const struct compare_node *n = &c->node[node];

    if (c->n_compared < n->n_got) {
        *out = n->window[c->n_compared % COMPARE_WINDOW];
        return true;
    }
    *out = (struct page_seen){.what = SEEN_ABSENT};
    return n->n_got == n->n_pages;
}

static bool differ(const struct page_compare *c,
                   const struct page_difference *d)
{
    for (unsigned i = 0; i < c->n_nodes; i++) {
        if (d->seen[i].what == SEEN_UNREADABLE ||
            d->seen[i].what != d->seen[0].what ||
            d->seen[i].hash != d->seen[0].hash) {
            return true;
        }
    }
    return false;
}

/* False: nothing more can be compared now. */
static bool compare_one(struct page_compare *c)
{
    struct page_difference d = {.pgno = c->n_compared + 1};
    unsigned n_absent = 0;

    for (unsigned i = 0; i < c->n_nodes; i++) {
        if (!look(c, i, &d.seen[i])) {
            return false;
        }
        n_absent += d.seen[i].what == SEEN_ABSENT;
    }
    if (n_absent == c->n_nodes) {
        return false; /* the end */
    }
    if (differ(c, &d)) {
        if (c->n_differ < COMPARE_NAMED_MAX) {
            c->differ[c->n_differ] = d;
        }
        c->n_differ++;
    }
    c->n_compared++;
    return true;
}

bool compare_feed(struct page_compare *c, unsigned i, const char *data,
                  size_t n)
{
    struct compare_node *node = &c->node[i];

    assert(compare_has_room(c, i, n));
    while (n > 0) {
        size_t k = COMPARE_LINE - node->line_n;

        k = k < n ? k : n;
        memcpy(node->line + node->line_n, data, k);
        node->line_n += (unsigned)k;
        data += k;
        n -= k;
        if (node->line_n == COMPARE_LINE && !take_line(node)) {
            return false;
        }
    }
    while (compare_one(c)) {
    }
    return true;
}
