/* Reading raft's journal when a node starts; see journal.h.
 *
 *  - the files in order, each into one block of memory; their frames change the state
 *  - an entry is only noted where it stands. In the end those that count are given to raft
 *    where they are, and blocks that none of them stands in are freed
 *  - a file that was only begun is deleted
 *  - the last frame is written once more, and the directory synced: a node that was killed
 *    while the disk was at it finds them in the system's memory, but perhaps not on the disk
 *
 * Failure modes: a file is missing, or a frame is broken that has been whole (journal.h):
 * FLO_CORRUPT. errmsg names file, place, and the last entry before it; raft is given what
 * was whole until then. */
#include <dirent.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "daemon/journal/configuration.h"
#include "daemon/journal/journal_impl.h"

struct block
{
    uint64_t file;
    uint8_t *data; /* raft_malloc's */
    size_t size;
    bool used; /* by an entry that counts */
};

struct load
{
    struct journal *j;
    struct block *blocks; /* owned, one per file, in order */
    size_t n_blocks;
    struct raft_entry *entries; /* owned; entries[0] has the index from */
    size_t n, cap;
    uint64_t from;
    size_t last; /* where the newest file's last frame begins */
};

/* ---- Complaints ------------------------------------------------------------------------ */

static int damaged(struct load *l, uint64_t file, size_t at, const char *what)
{
    snprintf(l->j->errmsg, sizeof l->j->errmsg,
             "journal-%016" PRIx64 ": %s at byte %zu; intact up to term "
             "%" PRIu64 " and entry %" PRIu64,
             file, what, at, l->j->term, l->n > 0 ? l->from + l->n - 1 : 0);
    return FLO_CORRUPT;
}

/* ---- Files --------------------------------------------------------------------------------- */

static int by_file(const void *a, const void *b)
{
    const struct block *x = a, *y = b;

    return x->file < y->file ? -1 : x->file > y->file;
}

static int add_block(struct load *l, uint64_t file)
{
    struct block *more = realloc(l->blocks, (l->n_blocks + 1) * sizeof *more);

    if (more == NULL) {
        return FLO_NOMEM;
    }
    l->blocks = more;
    more[l->n_blocks++] = (struct block){.file = file};
    return FLO_OK;
}

/* After a power loss a deleted file may be back, and one that was deleted later not: what
 * is before a gap is not needed, or give() finds that something is missing. */
static void skip_gaps(struct load *l)
{
    size_t begin = l->n_blocks - 1;

    while (begin > 0 && l->blocks[begin - 1].file + 1 == l->blocks[begin].file) {
        begin--;
    }
    l->n_blocks -= begin;
    memmove(l->blocks, l->blocks + begin, l->n_blocks * sizeof *l->blocks);
}

static bool is_journal_file(const char *name, uint64_t *file)
{
    char exact[JOURNAL_NAME];

    if (sscanf(name, "journal-%16" SCNx64, file) != 1) {
        return false;
    }
    journal_file_name(*file, exact);
    return strcmp(exact, name) == 0;
}

bool journal_newest_file(const char *dir, uint64_t *out)
{
    struct dirent **list;
    int n = scandir(dir, &list, NULL, NULL);
    uint64_t file;

    if (n < 0) {
        return false;
    }
    *out = 0;
    for (int i = 0; i < n; i++) {
        if (is_journal_file(list[i]->d_name, &file) && file > *out) {
            *out = file;
        }
        free(list[i]);
    }
    free(list);
    return true;
}

static int list_files(struct load *l)
{
    int fd = openat(l->j->dir, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *d = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *e;
    int rc = FLO_OK;

    if (d == NULL) {
        return journal_fail(l->j, 0, "list the directory");
    }
    while (rc == FLO_OK && (e = readdir(d)) != NULL) {
        uint64_t file;
        if (is_journal_file(e->d_name, &file)) {
            rc = add_block(l, file);
        }
    }
    closedir(d);
    if (l->n_blocks > 0) {
        qsort(l->blocks, l->n_blocks, sizeof *l->blocks, by_file);
        skip_gaps(l);
    }
    return rc;
}

/* Memory for a whole file: one page fault after the other takes longer than to read it. A
 * kernel that cannot do it does nothing. */
static void populate(uint8_t *data, size_t n)
{
    uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
    uintptr_t begin = ((uintptr_t)data + page - 1) / page * page;
    uintptr_t end = ((uintptr_t)data + n) / page * page;

    if (end > begin) {
        madvise((void *)begin, end - begin, MADV_POPULATE_WRITE);
    }
}

static int read_file(struct load *l, struct block *b, int fd)
{
    struct stat st;
    ssize_t n;

    if (fstat(fd, &st) != 0) {
        return journal_fail(l->j, b->file, "size");
    }
    b->data = raft_malloc((size_t)st.st_size + 8);
    if (b->data == NULL) {
        return FLO_NOMEM;
    }
    populate(b->data, (size_t)st.st_size);
    n = read_all(fd, b->data, (size_t)st.st_size);
    if (n < 0) {
        return journal_fail(l->j, b->file, "read");
    }
    b->size = (size_t)n;
    return FLO_OK;
}

static int open_file(struct load *l, struct block *b)
{
    char name[JOURNAL_NAME];
    int fd, rc;

    journal_file_name(b->file, name);
    fd = openat(l->j->dir, name, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return journal_fail(l->j, b->file, "open");
    }
    rc = read_file(l, b, fd);
    close(fd);
    return rc;
}

/* What is written next comes behind what the newest one holds. */
static int open_end(struct journal *j)
{
    char name[JOURNAL_NAME];

    journal_file_name(j->end.file, name);
    j->end.fd = openat(j->dir, name, O_RDWR | O_DSYNC | O_CLOEXEC);
    j->end.direct = journal_open_direct(j, name);
    return j->end.fd >= 0 ? FLO_OK : journal_fail(j, j->end.file, "open");
}

/* ---- Frames ----------------------------------------------------------------------------------- */

static void keep_to(struct load *l, uint64_t end)
{
    l->n = end <= l->from ? 0 : end - l->from < l->n ? (size_t)(end - l->from) : l->n;
    l->from = end < l->from ? end : l->from;
}

static int add_entry(struct load *l, const struct raft_entry *e)
{
    if (l->n == l->cap) {
        size_t cap = l->cap < 1024 ? 1024 : l->cap * 2;
        struct raft_entry *more = raft_realloc(l->entries, cap * sizeof *more);
        if (more == NULL) {
            return FLO_NOMEM;
        }
        l->entries = more;
        l->cap = cap;
    }
    l->entries[l->n++] = *e;
    return FLO_OK;
}

/* The table first, then the bytes in the same order. */
static int take_entries(struct load *l, struct cursor c, uint8_t *block)
{
    uint64_t first = cursor_u64(&c);
    uint64_t n = cursor_u64(&c);
    struct cursor data = c;
    int rc = FLO_OK;

    if (n > c.n / 16 || cursor_bytes(&data, n * 16) == NULL ||
        first > l->from + l->n) {
        return FLO_CORRUPT;
    }
    keep_to(l, first);
    for (uint64_t i = 0; i < n && rc == FLO_OK; i++) {
        struct raft_entry e = {.term = cursor_u64(&c), .batch = block};
        e.type = (enum raft_entry_type)cursor_u32(&c);
        e.buf.len = cursor_u32(&c);
        /* It is the block's, which is ours to write to. */
        e.buf.base = (void *)(uintptr_t)cursor_bytes(&data, e.buf.len);
        rc = data.bad ? FLO_CORRUPT : add_entry(l, &e);
    }
    l->j->next = first + n;
    return rc;
}

static int keep_snapshot(struct load *l, struct cursor c, struct journal_snapshot *s)
{
    struct cursor all = c;

    journal_get_snapshot(&c, s);
    l->j->snapshot.len = 0;
    return c.bad ? FLO_CORRUPT : buf_append(&l->j->snapshot, all.p, all.n - c.n);
}

static int take_snapshot(struct load *l, struct cursor c)
{
    uint64_t first = cursor_u64(&c);
    struct journal_snapshot s;
    int rc = keep_snapshot(l, c, &s);

    if (rc == FLO_OK && (first > s.index || first > l->j->next)) {
        l->n = 0;
        l->from = l->j->next = first;
    }
    l->j->first = first;
    return rc;
}

/* Of the oldest file it is all there is to begin with; later ones say again what is known. */
static int take_base(struct load *l, struct cursor c)
{
    struct journal *j = l->j;
    struct journal_snapshot s;

    j->term = cursor_u64(&c);
    j->vote = cursor_u64(&c);
    j->first = cursor_u64(&c);
    j->next = cursor_u64(&c);
    if (l->from == 0) {
        l->from = j->next;
    }
    return c.bad || l->from + l->n != j->next ? FLO_CORRUPT : keep_snapshot(l, c, &s);
}

static int take_frame(struct load *l, const struct frame *f, uint8_t *block)
{
    struct cursor c = f->body;

    switch (f->kind) {
        case FRAME_BASE:
            return take_base(l, c);
        case FRAME_VOTE:
            l->j->term = cursor_u64(&c);
            l->j->vote = cursor_u64(&c);
            return c.bad ? FLO_CORRUPT : FLO_OK;
        case FRAME_ENTRIES:
            return take_entries(l, c, block);
        case FRAME_SNAPSHOT:
            return take_snapshot(l, c);
        default:
            return FLO_VERSION;
    }
}

static int take_next(struct load *l, struct block *b, struct frame *f)
{
    struct journal *j = l->j;
    size_t at = j->end.at;
    int rc;

    if (!frame_read(b->data, b->size, at, j->end.salt, f)) {
        return frame_is_behind(b->data, b->size, at, j->end.salt, j->number)
                   ? damaged(l, b->file, at, "damaged")
                   : FLO_NOTFOUND;
    }
    if ((f->kind == FRAME_BASE) != (at == JOURNAL_HEAD) ||
        (at != JOURNAL_HEAD && f->number != j->number)) {
        return damaged(l, b->file, at, "frames are missing");
    }
    if (b != l->blocks && f->number != j->number) {
        return damaged(l, b[-1].file, l->last, "frames are missing after the frame");
    }
    rc = take_frame(l, f, b->data);
    if (rc == FLO_OK && (j->next != l->from + l->n || j->first > j->next)) {
        rc = FLO_CORRUPT;
    }
    return rc == FLO_CORRUPT ? damaged(l, b->file, at, "invalid frame") : rc;
}

static int take_file(struct load *l, struct block *b)
{
    struct journal *j = l->j;
    struct frame f;
    int rc;

    if (!journal_read_head(b->data, b->size, &j->end.salt)) {
        return damaged(l, b->file, 0, "no journal");
    }
    j->end.file = b->file;
    j->end.at = JOURNAL_HEAD;
    while ((rc = take_next(l, b, &f)) == FLO_OK) {
        l->last = j->end.at;
        j->end.at = f.end;
        j->number = f.number + 1;
    }
    return rc != FLO_NOTFOUND      ? rc
           : j->end.at == JOURNAL_HEAD ? damaged(l, b->file, j->end.at, "no state")
                                   : FLO_OK;
}

/* The newest file has nothing but the state, as the one before it has. */
static bool is_only_begun(const struct load *l, const struct block *b)
{
    struct frame f;
    uint64_t salt;

    return b != l->blocks && b == &l->blocks[l->n_blocks - 1] &&
           journal_read_head(b->data, b->size, &salt) &&
           frame_read(b->data, b->size, JOURNAL_HEAD, salt, &f) && f.kind == FRAME_BASE &&
           f.number <= l->j->number &&
           !frame_is_behind(b->data, b->size, JOURNAL_HEAD, salt, f.number);
}

/* The node ended when it had begun the file. Perhaps since the directory could not be synced: the
 * disk may never get the name then, whatever the next sync says. So the file before it goes on. */
static int forget_begun(struct load *l)
{
    struct block *b = &l->blocks[--l->n_blocks];
    char name[JOURNAL_NAME];

    journal_file_name(b->file, name);
    raft_free(b->data);
    return unlinkat(l->j->dir, name, 0) == 0 ? FLO_OK
                                             : journal_fail(l->j, b->file, "delete");
}

static int take_files(struct load *l)
{
    int rc = FLO_OK;

    for (size_t i = 0; i < l->n_blocks && rc == FLO_OK; i++) {
        struct block *b = &l->blocks[i];
        rc = open_file(l, b);
        if (rc == FLO_OK) {
            rc = is_only_begun(l, b) ? forget_begun(l) : take_file(l, b);
        }
    }
    return rc;
}

/* ---- What raft gets ------------------------------------------------------------------------------ */

static int make_snapshot(const struct journal *j, struct raft_snapshot **out)
{
    struct cursor c = cursor_of(j->snapshot.data, j->snapshot.len);
    struct journal_snapshot s;
    struct raft_snapshot *r;

    journal_get_snapshot(&c, &s);
    *out = NULL;
    if (s.index == 0) {
        return FLO_OK;
    }
    r = raft_calloc(1, sizeof *r);
    if (r == NULL || (r->bufs = raft_calloc(1, sizeof *r->bufs)) == NULL ||
        (r->bufs[0].base = raft_malloc(s.data_len + 1)) == NULL) {
        return FLO_NOMEM; /* at start: the process ends */
    }
    r->index = s.index;
    r->term = s.term;
    r->configuration_index = s.conf_index;
    r->n_bufs = 1;
    r->bufs[0].len = s.data_len;
    memcpy(r->bufs[0].base, s.data, s.data_len);
    *out = r;
    return configuration_decode(s.conf, s.conf_len, &r->configuration);
}

static int give(struct load *l, struct journal_content *out)
{
    const struct journal *j = l->j;
    size_t skip = j->first > l->from ? (size_t)(j->first - l->from) : 0;

    skip = skip < l->n ? skip : l->n; /* less is there of what is damaged */
    l->n -= skip;
    if (l->n > 0) {
        memmove(l->entries, l->entries + skip, l->n * sizeof *l->entries);
    }
    for (size_t i = 0, b = 0; i < l->n; i++) {
        while (l->blocks[b].data != l->entries[i].batch) {
            b++;
        }
        l->blocks[b].used = true;
    }
    *out = (struct journal_content){.term = j->term,
                                    .vote = j->vote,
                                    .first = l->from + skip,
                                    .entries = l->entries,
                                    .n = l->n};
    return make_snapshot(j, &out->snapshot);
}

/* For drop_older: a file has no entries from where the next one begins. */
static int note_files(struct load *l)
{
    struct journal *j = l->j;

    j->older = calloc(l->n_blocks, sizeof *j->older);
    if (j->older == NULL) {
        return FLO_NOMEM;
    }
    for (size_t i = 0; i + 1 < l->n_blocks; i++) {
        const struct block *next = &l->blocks[i + 1];
        j->older[j->n_older++] = (struct journal_older){
            .file = l->blocks[i].file,
            .end = load_u64(next->data + JOURNAL_HEAD + FRAME_HEAD + 24)};
    }
    return FLO_OK;
}

static int write_again(struct load *l)
{
    struct journal_end *e = &l->j->end;
    size_t tail = e->at % JOURNAL_BLOCK;
    const struct block *b = &l->blocks[l->n_blocks - 1];
    size_t at = l->last == JOURNAL_HEAD ? 0 : l->last;

    int rc;

    memcpy(e->tail, b->data + e->at - tail, tail);
    /* On the disk they may still have the names of older files, and must not be written to. */
    (void)unlinkat(l->j->dir, JOURNAL_ROOM, 0);
    (void)unlinkat(l->j->dir, JOURNAL_BEGUN, 0);
    rc = journal_sync_names(l->j, b->file);
    rc = rc != FLO_OK ? rc : open_end(l->j);
    if (rc == FLO_OK && write_at(e->fd, b->data + at, e->at - at, at) != FLO_OK) {
        rc = journal_fail(l->j, b->file, "write");
    }
    return rc;
}

static void free_unused(struct load *l)
{
    for (size_t i = 0; i < l->n_blocks; i++) {
        if (!l->blocks[i].used) {
            raft_free(l->blocks[i].data);
        }
    }
    free(l->blocks);
}

int journal_open(struct journal *j, const char *dir, struct journal_content *out)
{
    struct load l = {.j = j};
    int rc = journal_init(j, dir);

    *out = (struct journal_content){.first = 1};
    rc = rc != FLO_OK ? rc : list_files(&l);
    rc = rc == FLO_OK && l.n_blocks == 0 ? FLO_NOTFOUND : rc;
    rc = rc != FLO_OK ? rc : take_files(&l);
    if (rc == FLO_OK && j->first < l.from) {
        rc = damaged(&l, l.blocks[0].file, 0, "the files before it are missing, detected");
    }
    rc = rc != FLO_OK ? rc : write_again(&l);
    rc = rc != FLO_OK ? rc : note_files(&l);
    if ((rc == FLO_OK || rc == FLO_CORRUPT) && l.from != 0 && give(&l, out) != FLO_OK) {
        rc = rc != FLO_OK ? rc : damaged(&l, j->end.file, l.last, "the snapshot is damaged");
    }
    if (out->n == 0) {
        raft_free(l.entries);
        out->entries = NULL;
    }
    free_unused(&l);
    return rc;
}
