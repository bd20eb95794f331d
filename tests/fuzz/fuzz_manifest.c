/* Manifests (daemon/fsm.h): the input is a snapshot that raft hands over, with
 * its length and hash put right when the first byte is 1.
 *
 * restore() itself runs, from fsm.c, against doubles of the databases that only
 * remember; where it would end the process, the input counts as refused.
 *
 *  - what is accepted is what the format says: as many databases as the header
 *    counts, of valid names, the members, the leases, the settings, and nothing behind them but
 *    less than 8 zeros
 *  - what was restored, encoded again and restored again, is the same
 *  - databases that a manifest does not name are dropped */
#include <setjmp.h>
#include <string.h>

#include "daemon/history/history.h"
#include "tests/fuzz/fuzz.h"

static jmp_buf refused;
#define abort() longjmp(refused, 1)
#include "tests/unit/host.h"
#include "daemon/fsm.c"
#undef abort
#include "daemon/members/members.c"

/* ---- Doubles --------------------------------------------------------------------- */

void log_event(enum log_level level, const char *event, const char *fmt, ...)
{
    (void)level;
    (void)event;
    (void)fmt;
}

const char *log_quote(const char *s)
{
    return s;
}

/* All are asleep, so the manifest goes into their rows. */
struct db_row *db_add_row(struct node *n, const char *name, struct life life)
{
    struct db_row *row = catalog_add(n->catalog, name, ROW_GOOD);

    REQUIRE(row != NULL && db_name_valid(name));
    row->created = life.index;
    row->created_exact = life.term != LIFE_AT_LATEST;
    row->created_term = row->created_exact ? life.term : 0;
    return row;
}

int db_create_at(struct node *n, const char *name, struct life life, struct db **out)
{
    static struct db db;

    db.row = db_add_row(n, name, life);
    *out = &db;
    return FLO_OK;
}

void db_drop_row(struct node *n, struct db_row *row)
{
    catalog_remove(n->catalog, row);
}

void db_update_row(struct db_row *row)
{
    REQUIRE(row->db == NULL);
}

struct db *db_wake_row(struct node *n, struct db_row *row)
{
    (void)n;
    return row->db;
}

void db_committed(struct db *db, const struct record *rec, const void *bytes,
                  size_t n)
{
    (void)db;
    (void)rec;
    (void)bytes;
    (void)n;
}

void db_pump(struct db *db)
{
    (void)db;
}

void db_restored(struct db *db, struct position p, uint32_t n_pages,
                 uint32_t page_size)
{
    (void)db;
    (void)p;
    (void)n_pages;
    (void)page_size;
    REQUIRE(false);
}

bool upkeep_keeps_log_for(const struct upkeep *u, const struct db *db)
{
    (void)u;
    (void)db;
    return false;
}

void peers_sync(struct peers *p)
{
    (void)p;
}

void peers_cut(struct peers *p, uint32_t id)
{
    (void)p;
    (void)id;
}

struct peer *peers_find(struct peers *p, uint32_t id)
{
    (void)p;
    (void)id;
    return NULL;
}

int peers_send(struct peers *p, uint32_t to, const struct wire_msg *m)
{
    (void)p;
    (void)to;
    (void)m;
    REQUIRE(false);
}

void peers_ask_leader(struct peers *p, struct peer_request *r, struct wire_msg *m)
{
    (void)r;
    peers_send(p, 0, m);
}

void db_perms_dropped(struct node *, const struct db_row *, uint64_t)
{
}

void read_lease_applies(struct read_lease *, const struct record *)
{
}

void read_lease_shut(struct read_lease *, const char *)
{
}

static void member_left(struct node *n, uint32_t id)
{
    (void)n;
    (void)id;
}

int identity_joined(struct node *n)
{
    (void)n;
    return FLO_OK;
}

/* Nothing is written: background_running is false. */
void worker_post(struct worker *w, struct job *job)
{
    (void)w;
    (void)job;
    REQUIRE(false);
}

void history_entry(struct history *h, const struct entry_facts *facts, const void *entry, size_t n)
{
    (void)h;
    (void)facts;
    (void)entry;
    (void)n;
}

void history_roll_call(struct history *h)
{
    (void)h;
}

void upkeep_entry(struct upkeep *u, size_t bytes)
{
    (void)u;
    (void)bytes;
}

void upkeep_snapshot_taken(struct upkeep *u)
{
    (void)u;
}

/* ---- Helpers ------------------------------------------------------------------------ */

/* Static, because they must outlive the jump. */
static struct host one, two;
static struct node *const first = &one.node, *const second = &two.node;
static void *handed_over;

static bool restored(struct node *n, const void *data, size_t len)
{
    struct raft_buffer b = {.len = len};
    struct db *old;

    snprintf(n->settings.dir, sizeof n->settings.dir, "/nonexistent");
    n->members->node = n;
    fsm_init(n);
    REQUIRE(db_create_at(n, "of_before", (struct life){0, LIFE_AT_LATEST}, &old) == FLO_OK);
    handed_over = raft_malloc(len + 1);
    REQUIRE(handed_over != NULL);
    memcpy(handed_over, data, len);
    b.base = handed_over;
    REQUIRE(fsm_shared_index(n, &(struct raft_install_snapshot){.last_index = 9, .last_term = 1, .data = b}) == 0);
    if (setjmp(refused) != 0) {
        raft_free(handed_over);
        return false;
    }
    REQUIRE(n->fsm.restore(&n->fsm, &b) == 0);
    return true;
}

/* A parser that is written another way: where do its parts end? */
static size_t reference_end(const uint8_t *p, size_t n, uint32_t count)
{
    size_t at = 32;

    while (count-- > 0) {
        REQUIRE(n - at >= 2);
        at += 2 + load_u16(p + at) + 24;
        REQUIRE(at <= n && n - at >= 4);
        at += 4 + (size_t)load_u32(p + at) * 16;
        REQUIRE(at <= n);
    }
    REQUIRE(n - at >= 8 && load_u32(p + at + 4) == 0);
    count = load_u32(p + at);
    at += 8;
    while (count-- > 0) {
        REQUIRE(n - at >= 8 + 24);
        at += 8 + 16 + ((2u + load_u16(p + at + 24) + 7) & ~7u);
        REQUIRE(at <= n);
    }
    if (n - at >= 8) {
        count = load_u32(p + at + 4);
        for (at += 8; count > 0; count--) {
            REQUIRE(n - at >= 24);
            at += 24 + (((size_t)load_u32(p + at + 20) + 7) & ~(size_t)7);
            REQUIRE(at <= n);
        }
    }
    if (n - at >= 8) {
        REQUIRE(load_u64(p + at) <= n - at - 8);
        at += 8 + ((load_u64(p + at) + 7) & ~(size_t)7);
        REQUIRE(at <= n);
    }
    return at;
}

static void check_fills(const uint8_t *p, size_t n)
{
    size_t at = reference_end(p, n, load_u32(p + 8));

    REQUIRE(load_u32(p) == MANIFEST_MAGIC && load_u32(p + 4) == n);
    REQUIRE(n % 8 == 0 && load_u32(p + 12) == 0);
    REQUIRE(n - at < 8);
    for (; at < n; at++) {
        REQUIRE(p[at] == 0);
    }
}

static void check_same(struct node *a, struct node *b)
{
    for (size_t i = 0; i < a->catalog->rows.n; i++) {
        const struct db_row *row = catalog_at(a->catalog, i);
        const struct db_row *other = catalog_find(b->catalog, row->name);

        REQUIRE(db_name_valid(row->name) && other != NULL && !row->in_manifest);
        REQUIRE(row->created_term == 0 || life_matches(row_life(row), row_life(other)));
        REQUIRE(position_equal(row->fsm, other->fsm));
        REQUIRE(row->n_pages == other->n_pages && row->page_size == other->page_size);
    }
}

static void check_same_lineage(const struct lineage *a, const struct lineage *b)
{
    REQUIRE(a->n == b->n && memcmp(a->of, b->of, a->n * sizeof a->of[0]) == 0);
    for (unsigned i = 1; i < a->n; i++) {
        REQUIRE(a->of[i].last > a->of[i - 1].last && a->of[i].term != a->of[i - 1].term);
    }
}

static void check_same_members(const struct node *a, const struct node *b)
{
    REQUIRE(a->members->n == b->members->n);
    for (unsigned i = 0; i < a->members->n; i++) {
        const struct known_member *k = &a->members->list[i];
        const struct known_member *other = &b->members->list[i];
        REQUIRE(other->rec.id == k->rec.id && other->index == k->index);
        REQUIRE(other->rec.identity == k->rec.identity &&
                other->rec.removed == k->rec.removed &&
                strcmp(other->rec.address, k->rec.address) == 0);
    }
}

static void check_same_leases(const struct ledger *a, const struct ledger *b)
{
    REQUIRE(a->last_number == b->last_number && a->n_leases == b->n_leases);
    for (unsigned i = 0; i < a->n_leases; i++) {
        const struct program_lease *x = &a->leases[i].is, *y = &b->leases[i].is;

        REQUIRE(x->number <= a->last_number && x->number == y->number && strcmp(x->name, y->name) == 0);
        REQUIRE(x->node == y->node && x->runner == y->runner && x->grace_ms == y->grace_ms);
        REQUIRE(x->is_stopped == y->is_stopped);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    uint8_t *copy;
    struct buf out;

    if (n < 1) {
        return 0;
    }
    static const struct node_hooks hooks = {.member_left = member_left};

    memset(&one, 0, sizeof one);
    memset(&two, 0, sizeof two);
    host_connect(&one);
    host_connect(&two);
    first->hooks = second->hooks = &hooks;
    copy = malloc(n);
    REQUIRE(copy != NULL);
    memcpy(copy, data + 1, --n);
    if (data[0] == 1 && n >= MANIFEST_HEADER) {
        store_u32(copy, MANIFEST_MAGIC);
        store_u32(copy + 4, (uint32_t)n);
        store_u64(copy + 16, XXH3_64bits(copy + MANIFEST_HEADER,
                                         n - MANIFEST_HEADER));
    }
    if (restored(first, copy, n)) {
        check_fills(copy, n);
        buf_init(&out, MANIFEST_MAX);
        REQUIRE(manifest_encode(first, 7, &out) == FLO_OK);
        REQUIRE(restored(second, out.data, out.len));
        check_same(first, second);
        check_same(second, first);
        check_same_members(first, second);
        check_same_leases(&one.programs.ledger, &two.programs.ledger);
        REQUIRE(strcmp(one.config.lines, two.config.lines) == 0);
        check_same_lineage(&first->guard->lineage, &second->guard->lineage);
        buf_close(&out);
    }
    catalog_close(first->catalog);
    catalog_close(second->catalog);
    free(copy);
    return 0;
}
