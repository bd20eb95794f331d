/* Rows from pages (workers/changes/differ.h). The input is a log: each frame is a byte and a page of 512 bytes.
 * The byte is the page's number minus 1, plus COMMIT, plus RESUME if a new differ is to take over.
 *
 *  - only pages that exist are read, and every step ends
 *  - every change is well formed, and an update changes a value but not the key
 *  - a step succeeds, or says what is wrong with the database
 *  - wiping (lib/btree/wipe.h) ends, too, and stays within the pages, also when it follows the transactions */
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "workers/changes/differ.h"
#include "lib/btree/layout.h"
#include "lib/btree/wipe.h"
#include "lib/base/error.h"
#include "lib/base/moment.h"
#include "tests/fuzz/fuzz.h"

enum { PAGE_BYTES = 512, PAGES_MAX = 64, RESUME = 64, COMMIT = 128 };

struct image
{
    const uint8_t *pages[PAGES_MAX]; /* NULL: zeros */
    uint32_t n_pages;
};

static volatile uint64_t seen; /* so that the sanitizer sees all bytes being read */

static int read_page(void *data, uint32_t pgno, uint8_t *page)
{
    static const uint8_t zeros[PAGE_BYTES];
    const struct image *image = data;

    REQUIRE(pgno >= 1 && pgno <= image->n_pages);
    memcpy(page, image->pages[pgno - 1] != NULL ? image->pages[pgno - 1] : zeros, PAGE_BYTES);
    return FLO_OK;
}

static bool wants_rows(void *data, const char *table)
{
    (void)data;
    return table[0] != 'r';
}

static int take_schema(void *data, const struct schema_change *c)
{
    (void)data;
    REQUIRE(c->before != NULL || c->after != NULL);
    REQUIRE((c->before != NULL && c->after != NULL) || (!c->is_reset && c->old_name == NULL));
    seen = strlen(c->type) + strlen(c->name) + strlen(c->table);
    return FLO_OK;
}

static void check_values(const struct row_shape *shape, const struct row_value *row)
{
    for (unsigned i = 0; row != NULL && i < shape->n_columns; i++) {
        REQUIRE(row[i].type >= SQLITE_INTEGER && row[i].type <= SQLITE_NULL);
        REQUIRE((row[i].bytes != NULL) == (row[i].type == SQLITE_TEXT || row[i].type == SQLITE_BLOB));
        seen = XXH64(row[i].bytes, row[i].n, strlen(shape->table) + strlen(shape->columns[i]));
    }
}

static int take_row(void *data, const struct row_change *c)
{
    const struct row_shape *s = c->shape;
    bool is_update = c->before != NULL && c->after != NULL, differs = !is_update;

    REQUIRE(wants_rows(data, s->table) && (c->before != NULL || c->after != NULL));
    REQUIRE(s->n_key > 0 || s->has_hidden_rowid);
    check_values(s, c->before);
    check_values(s, c->after);
    for (unsigned i = 0; i < s->n_key; i++) {
        REQUIRE(s->key[i] < s->n_columns);
        REQUIRE(!is_update || row_value_equal(&c->before[s->key[i]], &c->after[s->key[i]]));
    }
    for (unsigned i = 0; !differs && i < s->n_columns; i++) {
        differs = !row_value_equal(&c->before[i], &c->after[i]);
    }
    REQUIRE(differs);
    return FLO_OK;
}

static size_t list_written(const struct image *before, const struct image *after, uint32_t written[PAGES_MAX])
{
    size_t n = 0;

    for (uint32_t i = 0; i < after->n_pages; i++) {
        if (before->pages[i] != after->pages[i]) {
            written[n++] = i + 1;
        }
    }
    return n;
}

static int step(struct differ *d, struct image *before, struct image *after)
{
    uint32_t written[PAGES_MAX];
    size_t n = list_written(before, after, written);

    return differ_step(d, &(struct page_source){read_page, before, PAGE_BYTES, before->n_pages},
                       &(struct page_source){read_page, after, PAGE_BYTES, after->n_pages}, written, n,
                       &(struct differ_sink){NULL, wants_rows, take_schema, take_row, false});
}

/* False: the database is damaged, which ends a follower's stream. */
static bool follow(struct wipe *w, const struct image *before, struct image *after)
{
    uint32_t written[PAGES_MAX];
    uint8_t page[PAGE_BYTES];
    const uint32_t *changed;
    int rc;

    REQUIRE(wipe_advance(w, (struct page_source){read_page, after, PAGE_BYTES, after->n_pages}, written,
                         list_written(before, after, written)));
    rc = wipe_survey(w);
    for (uint32_t i = 0, n = wipe_take_changed(w, &changed); rc == FLO_OK && i < n; i++) {
        rc = changed[i] <= after->n_pages ? wipe_read(w, changed[i], page) : FLO_OK;
    }
    REQUIRE(rc == FLO_OK || rc == FLO_CORRUPT);
    return rc == FLO_OK;
}

static void wipe(struct image *image)
{
    char why[MOMENT_WHY_BYTES];
    struct wipe *w = wipe_new((struct page_source){read_page, image, PAGE_BYTES, image->n_pages}, "/tmp", why);
    uint8_t page[PAGE_BYTES];
    int rc = wipe_survey(w);

    for (uint32_t pgno = 1; rc == FLO_OK && pgno <= image->n_pages; pgno++) {
        rc = wipe_read(w, pgno, page);
    }
    REQUIRE(rc == FLO_OK || rc == FLO_CORRUPT);
    free(w);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct image before = {0}, after = {0};
    char why[MOMENT_WHY_BYTES];
    struct differ *d = NULL;
    struct wipe *following = wipe_new_following(PAGES_MAX, "/tmp", why);
    bool follows = true;
    int rc = FLO_OK;

    for (; n > PAGE_BYTES; data += 1 + PAGE_BYTES, n -= 1 + PAGE_BYTES) {
        after.pages[data[0] % PAGES_MAX] = data + 1;
        if (!(data[0] & COMMIT)) {
            continue;
        }
        if (d == NULL || rc != FLO_OK || (data[0] & RESUME)) {
            differ_free(d);
            d = differ_new("/tmp", why);
        }
        after.n_pages = after.pages[0] != NULL ? after.pages[0][31] % PAGES_MAX : 0; /* as in the header */
        why[0] = '\0';
        rc = step(d, &before, &after);
        REQUIRE(rc == FLO_OK || ((rc == FLO_CORRUPT || rc == FLO_VERSION) && why[0] != '\0'));
        wipe(&after);
        follows = follows && follow(following, &before, &after);
        before = after;
    }
    differ_free(d);
    free(following);
    return 0;
}
