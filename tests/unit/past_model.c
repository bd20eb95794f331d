/* See past_model.h. */
#include "tests/unit/past_model.h"

#include <fcntl.h>
#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/format/entry_impl.h"
#include "lib/base/error.h"
#include "lib/format/parcel.h"
#include "lib/format/txn_builder.h"

#define INDEX(step) ((step) + 3) /* after that of a CREATE */
#define OK(call) assert_int_equal(call, FLO_OK)

static uint64_t state;

uint64_t past_random(void)
{
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    return state >> 8;
}

/* ---- The database -------------------------------------------------------------------------- */

struct past *past_new(uint64_t seed)
{
    struct past *p = calloc(1, sizeof *p);

    assert_non_null(p);
    state = seed * 0x9e3779b97f4a7c15u | 1;
    return p;
}

void past_free(struct past *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        buf_close(&p->steps[i].entry);
        buf_close(&p->steps[i].parcel);
    }
    free(p);
}

/* As the step before it, with an entry of these records. */
static struct past_step *add_step(struct past *p, const struct buf *records, uint32_t n_records,
                                  int64_t pause_us)
{
    struct past_step *s = &p->steps[p->n];
    uint8_t head[ENTRY_HEADER];

    assert_true(p->n < PAST_STEPS_MAX);
    *s = p->n > 0 ? s[-1] : (struct past_step){.at.time_us = PAST_BEGIN_US};
    s->at.time_us += 2000 + (int64_t)(past_random() % (uint64_t)pause_us);
    s->life = p->n == 0 || s->is_drop ? INDEX(p->n) - 1 : s->life;
    s->is_moment = s->is_drop = false;
    buf_init(&s->entry, SIZE_MAX);
    buf_init(&s->parcel, SIZE_MAX);
    entry_head(records->data, records->len, n_records, ENTRY_FORMAT_TIME - 1, head);
    OK(buf_append(&s->entry, head, sizeof head));
    OK(buf_append(&s->entry, records->data, records->len));
    p->n++;
    return s;
}

/* Page 1 has what SQLite has there in WAL mode. */
static void change(struct past_step *next)
{
    uint32_t was = next->n_pages, dice = (uint32_t)(past_random() % 10);

    next->n_pages = was == 0 || dice == 0 ? 2 + (uint32_t)(past_random() % (PAST_PAGES_MAX - 1))
                                          : was + (dice == 1 && was < PAST_PAGES_MAX);
    next->at.position.checksum = 0;
    for (uint32_t i = 0; i < next->n_pages; i++) {
        bool is_all_new = i >= was || past_random() % 40 == 0;

        for (unsigned k = is_all_new                         ? PAST_PAGE
                          : i < 2 || past_random() % 16 == 0 ? 4
                                                             : 0;
             k-- > 0;) {
            next->pages[i][is_all_new ? k : 100 + past_random() % 400] +=
                (uint8_t)(1 + past_random() % 200);
        }
        next->pages[0][18] = next->pages[0][19] = 2;
        next->at.position.checksum ^= page_hash(i + 1, next->pages[i], PAST_PAGE);
    }
}

/* The record with what differs in the pages (from, to]; the builder is the caller's to close. */
static uint8_t *build(struct txn_builder *b, const struct past_step *was,
                      const struct past_step *is, uint32_t from, uint32_t to)
{
    struct record head = {.kind = RECORD_TRANSACTION,
                          .db = PAST_DB,
                          .txid = was->at.position.txid + 1,
                          .before = was->at.position.checksum,
                          .commit_id = is->commit_id,
                          .origin = 1,
                          .page_size = PAST_PAGE,
                          .n_pages = is->n_pages};

    OK(txn_builder_init(b, &head, UINT64_MAX));
    for (uint32_t i = from; i < to; i++) {
        if (i >= was->n_pages || memcmp(was->pages[i], is->pages[i], PAST_PAGE) != 0) {
            OK(txn_builder_page(b, i + 1, is->pages[i], i < was->n_pages ? was->pages[i] : NULL));
        }
    }
    OK(txn_builder_finish(b, is->at.position.checksum));
    return b->records[0].data + RECORD_HEADER + pad8(strlen(PAST_DB));
}

static void add_fragment(struct past *p, const struct past_step *was, const struct past_step *is,
                         uint32_t which)
{
    struct txn_builder b;
    uint8_t *body = build(&b, was, is, which, which == 0 ? 1 : is->n_pages);

    store_u32(body + AT_FRAGMENT, which);
    store_u32(body + AT_FRAGMENTS, 2);
    add_step(p, &b.records[0], 1, 1);
    txn_builder_close(&b);
}

static void add_parcel(struct past *p, const struct past_step *was, const struct past_step *is,
                       int64_t pause_us)
{
    struct txn_builder b;
    uint8_t *body = build(&b, was, is, 0, is->n_pages), head[ENTRY_HEADER];
    const struct buf *all = &b.records[0];
    size_t fixed = (size_t)(body - all->data) + RECORD_FIXED;
    struct past_step *s;
    struct buf name;

    buf_init(&name, SIZE_MAX);
    OK(buf_append(&name, all->data, fixed));
    OK(buf_put_u64(&name, ENTRY_HEADER + all->len));
    OK(buf_put_u64(&name, 1));
    store_u32(name.data, (uint32_t)name.len);
    name.data[4] = RECORD_PARCEL;
    store_u32(name.data + fixed - RECORD_FIXED + AT_IMAGES, 0);
    s = add_step(p, &name, 1, pause_us);
    entry_head(all->data, all->len, 1, 1, head);
    OK(buf_append(&s->parcel, head, sizeof head));
    OK(buf_append(&s->parcel, all->data, all->len));
    buf_close(&name);
    txn_builder_close(&b);
}

/* As older releases wrote it: the first record has all pages. */
static void add_group(struct past *p, const struct past_step *was, const struct past_step *is,
                      int64_t pause_us)
{
    struct txn_builder b;
    struct buf records;

    build(&b, was, is, 0, is->n_pages);
    for (uint64_t txid = was->at.position.txid + 1; txid < is->at.position.txid; txid++) {
        OK(txn_builder_follow(&b, past_random(), is->n_pages));
        OK(txn_builder_finish(&b, is->at.position.checksum));
    }
    buf_init(&records, SIZE_MAX);
    for (size_t i = 0; i < b.n_records; i++) {
        OK(buf_append(&records, b.records[i].data, b.records[i].len));
    }
    add_step(p, &records, (uint32_t)b.n_records, pause_us);
    buf_close(&records);
    txn_builder_close(&b);
}

void past_live(struct past *p, unsigned n, int64_t pause_us)
{
    static struct past_step was, is;

    while (p->n < n) {
        unsigned dice = p->n + 2 < n ? (unsigned)(past_random() % 20) : 19;
        struct past_step *s;

        is = was = p->n > 0 ? p->steps[p->n - 1] : (struct past_step){0};
        change(&is);
        is.commit_id = past_random();
        is.at.position.txid += dice == 3 || dice == 4 ? 3 : 1;
        if (dice <= 1) {
            add_fragment(p, &was, &is, 0);
        }
        if (dice == 0) { /* its sender has died */
            continue;
        }
        if (dice == 1) {
            add_fragment(p, &was, &is, 1);
        } else {
            (dice == 2 ? add_parcel : add_group)(p, &was, &is, pause_us);
        }
        s = &p->steps[p->n - 1];
        s->is_moment = true;
        s->commit_id = is.commit_id;
        s->at.position = is.at.position;
        s->n_pages = is.n_pages;
        memcpy(s->pages, is.pages, sizeof s->pages);
    }
}

void past_drop(struct past *p)
{
    struct past_step *s;
    struct buf record;

    buf_init(&record, SIZE_MAX);
    OK(record_encode_simple(&record, RECORD_DROP, PAST_DB));
    s = add_step(p, &record, 1, SECOND_US);
    s->at.position = (struct position){0};
    s->n_pages = 0;
    s->is_drop = true;
    buf_close(&record);
}

const struct past_step *past_moment(const struct past *p, unsigned i)
{
    while (i > 0 && !p->steps[i].is_moment) {
        i--;
    }
    return &p->steps[i];
}

int past_find(const struct past *p, struct position position)
{
    for (unsigned i = 0; i < p->n; i++) {
        if (p->steps[i].is_moment && position_equal(p->steps[i].at.position, position)) {
            return (int)i;
        }
    }
    return -1;
}

bool past_has(const struct past *p, const struct draft *d)
{
    static uint8_t pages[PAST_PAGES_MAX][PAST_PAGE];
    int i = past_find(p, d->at.position);
    size_t n = (size_t)d->n_pages * PAST_PAGE;

    if (d->at.position.txid == 0) {
        return n == 0;
    }
    return i >= 0 && d->n_pages == p->steps[i].n_pages && read_at(d->fd, pages, n, 0) == FLO_OK &&
           memcmp(pages, p->steps[i].pages, n) == 0;
}

/* ---- A node -------------------------------------------------------------------------------- */

static int remove_one(const char *path, const struct stat *st, int kind, struct FTW *where)
{
    (void)st;
    (void)kind;
    (void)where;
    return remove(path);
}

void remove_tree(const char *dir)
{
    assert_int_equal(nftw(dir, remove_one, 16, FTW_DEPTH | FTW_PHYS), 0);
}

/* In memory if that can be had: these tests sync thousands of times. */
void node_make(struct past_node *n, const struct past *p)
{
    char parcels[128];

    *n = (struct past_node){.past = p, .writer = {PAST_CLUSTER, 1}, .terms = {{UINT64_MAX, 1}}};
    snprintf(n->dir, sizeof n->dir, "%s/flotilla-past-XXXXXX",
             access("/dev/shm", W_OK) == 0 ? "/dev/shm" : "/tmp");
    assert_non_null(mkdtemp(n->dir));
    snprintf(n->temporary, sizeof n->temporary, "%s/" HISTORY_DIRECTORY, n->dir);
    snprintf(parcels, sizeof parcels, "%s/" PARCEL_DIRECTORY, n->dir);
    assert_int_equal(mkdir(parcels, 0700), 0);
    n->recorder.policy = (struct recorder_policy){86400 * SECOND_US, 86400 * SECOND_US, 1u << 30,
                                                  1u << 30};
    node_restart(n);
}

void node_restart(struct past_node *n)
{
    struct recorder_policy policy = n->recorder.policy;

    recorder_close(&n->recorder);
    n->recorder = (struct recorder){.dir = n->dir, .policy = policy};
    recorder_look(&n->recorder);
}

void node_remove(struct past_node *n)
{
    recorder_close(&n->recorder);
    remove_tree(n->dir);
}

/* The replica may be a little ahead of the recorder. */
static void copy(struct past_node *n, unsigned i)
{
    const struct past_step *s = &n->past->steps[i];
    struct recorder *r = &n->recorder;
    uint64_t txid;

    if (i + 1 < n->past->n && s[1].is_moment && s->at.time_us % 2 == 0) {
        s++;
        r->now_us = r->now_us > s->at.time_us ? r->now_us : s->at.time_us;
    }
    if (recorder_begin_copy(r, PAST_DB, &txid) == FLO_OK &&
        recorder_copy_head(r, s->at, PAST_PAGE, s->n_pages) == FLO_OK &&
        recorder_copy_pages(r, s->pages[0], PAST_PAGE) == FLO_OK &&
        recorder_copy_pages(r, s->pages[1], (size_t)(s->n_pages - 1) * PAST_PAGE) == FLO_OK) {
        n->n_copies++;
    }
}

void node_round(struct past_node *n, unsigned i)
{
    struct recorder *r = &n->recorder;
    struct recorder_plan plan;

    r->now_us = r->now_us > n->past->steps[i].at.time_us ? r->now_us
                                                         : n->past->steps[i].at.time_us + 1;
    r->uptime_us = r->now_us;
    recorder_flush(r, NULL);
    recorder_tidy(r, &plan, &n->status);
    if (plan.copy[0] != '\0') {
        copy(n, i);
        recorder_flush(r, NULL);
        recorder_tidy(r, &plan, &n->status);
    }
}

void node_show(struct past_node *n, unsigned i)
{
    struct recorder *r = &n->recorder;

    r->now_us = r->now_us > n->past->steps[i].at.time_us ? r->now_us
                                                         : n->past->steps[i].at.time_us + 1;
    recorder_begin_roll_call(r);
    n->step = i;
    recorder_show(r, PAST_DB, n->past->steps[i].life, n->past->steps[i].at.position, INDEX(i));
    recorder_end_roll_call(r);
}

/* Through stdio, which a crash test does not count among the recorder's calls. */
static void put_parcel(const struct past_node *n, const struct past_step *s)
{
    char path[PARCEL_PATH_BYTES];
    FILE *f;

    parcel_path(n->dir, PAST_DB, s->commit_id, path);
    f = fopen(path, "wx");
    if (f != NULL) {
        assert_int_equal(fwrite(s->parcel.data, s->parcel.len, 1, f), 1);
        assert_int_equal(fclose(f), 0);
    }
}

void node_play(struct past_node *n, unsigned from, unsigned to, bool is_replayed)
{
    for (unsigned i = from; i < to; i++) {
        const struct past_step *s = &n->past->steps[i];

        if (s->parcel.len > 0) {
            put_parcel(n, s);
        }
        n->step = i;
        n->recorder.uptime_us = s->at.time_us;
        recorder_entry(&n->recorder,
                       &(struct log_entry){INDEX(i), s->life, s->at.time_us, 0, is_replayed},
                       s->entry.data, s->entry.len);
        if (!is_replayed && (i % 3 == 2 || i + 1 == to)) {
            node_round(n, i);
        }
    }
}

int node_rewind(const struct past_node *n, struct moment_wanted w, uint64_t newest_txid,
                struct moment *out, char *why)
{
    struct track t = {.dir = n->dir, .db = PAST_DB};
    struct draft d;
    struct spot s;
    int rc;

    OK(track_list(&t));
    OK(draft_open(&d, n->dir));
    rc = rewind_find(&t, w, newest_txid, &s, why);
    rc = rc == FLO_OK ? rewind_build(&t, &s, &d, why) : rc;
    if (rc == FLO_OK) {
        assert_true(past_has(n->past, &d));
        assert_true(position_equal(d.at.position, s.moment.position));
        *out = s.moment;
    } else if (rc != FLO_INVALID) {
        rewind_offer(&t, &s, rc == FLO_CORRUPT ? &d : NULL, why);
    }
    draft_close(&d);
    track_close(&t);
    return rc;
}

/* ---- An archive ---------------------------------------------------------------------------- */

struct feed node_feed(const struct past_node *n, struct store *s)
{
    struct feed f = {.db = PAST_DB};

    for (unsigned number = 1;; number++) {
        struct label label;
        struct line l;

        line_init(&l, s, PAST_DB, (struct line_id){number, false});
        if (label_read(&l, &label, NULL) != FLO_OK) {
            return f;
        }
        feed_meet(&f, &label, n->writer.cluster);
    }
}

static void check_label(void *data, const struct label *label)
{
    (void)data;
    assert_true(label->id.number > 0);
}

struct feed_turn node_turn(const struct past_node *n, struct store *s, int64_t mark_us)
{
    const struct past_step *step = &n->past->steps[n->step];

    return (struct feed_turn){
        .store = s,
        .dir = n->dir,
        .writer = n->writer,
        .goal = {!step->is_drop, n->status.n_without == 0, step->life, step->at.position},
        .mark_us = mark_us,
        .terms = n->terms,
        .interval_us = SLICE_US,
        .copy_every_us = INT64_MAX,
        .labelled = check_label};
}

int node_send(const struct past_node *n, struct feed *f, struct store *s, int64_t mark_us,
              int64_t keep_us)
{
    struct feed_turn turn = {.has_more = true};
    int rc = FLO_OK;

    while (rc == FLO_OK && turn.has_more) {
        struct ltx_head head;
        struct line l;

        turn = node_turn(n, s, mark_us);
        turn.copy_every_us = keep_us;
        turn.horizon_us = mark_us - keep_us;
        rc = feed_send(f, &turn);
        line_init(&l, s, f->db, f->label.id);
        if (rc == FLO_OK && turn.copy.serial != 0) {
            rc = feed_send_copy(&l, n->dir, &turn.copy, &head);
        }
    }
    return rc;
}

void archive_in(struct store *s, const char *dir)
{
    struct archive_url url = {0};

    snprintf(url.path, sizeof url.path, "%s/archive", dir);
    (void)mkdir(url.path, 0700); /* it may be there */
    store_init(s, &url, NULL, dir);
    s->is_writer = true;
}

int archive_rewind(struct store *s, const struct past *p, unsigned number, struct moment_wanted w,
                   struct moment *out)
{
    struct inventory inv = {0};
    struct draft d;
    int rc;

    line_init(&inv.line, s, PAST_DB, (struct line_id){number, false});
    OK(inventory_take(&inv));
    OK(draft_open(&d, s->temporary));
    rc = retrieve(&inv, aim_of(w), &d);
    if (rc == FLO_OK) {
        assert_true(past_has(p, &d));
        *out = d.at;
    }
    draft_close(&d);
    inventory_close(&inv);
    return rc;
}

static void remember(void *last, const char *why)
{
    snprintf(last, MOMENT_WHY_BYTES, "%s", why);
}

unsigned archive_faults(struct store *s, unsigned number)
{
    char last[MOMENT_WHY_BYTES] = "";
    struct inventory inv = {.complain = remember, .data = last};
    unsigned n_faults;
    struct draft d;

    line_init(&inv.line, s, PAST_DB, (struct line_id){number, false});
    OK(inventory_take(&inv));
    OK(draft_open(&d, s->temporary));
    OK(retrieve_verify(&inv, &d, &n_faults));
    memcpy(s->why, last, sizeof last);
    draft_close(&d);
    inventory_close(&inv);
    return n_faults;
}
