/* What raft knew, from the files of data format 1; see format1.h.
 *
 *  - term and vote, the newest snapshot, the closed segments, then the open ones
 *  - what the snapshot does not continue is left out
 *
 * Leftovers of a node that was killed, and what is made of them:
 *
 *   a truncated segment beside the one that it replaces     the longer one: the entries that
 *                                                           a leader wanted away were nobody's
 *   a gap, and segments behind it that are older, or of an  what is before the gap: these
 *   older term than this node has seen                      were being deleted
 *   segments that a new snapshot has replaced               left out
 *   the same, and entries that came after the snapshot      numbered from the snapshot on
 *   a batch that is not whole, and nothing behind it        cut off
 *
 * Everything else is damage, and named. */
#include "daemon/migrate/format1.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "daemon/migrate/format1_impl.h"

#define FILE_MAX (1u << 30)

enum kind { KIND_CLOSED, KIND_OPEN, KIND_SNAPSHOT, KIND_METADATA, KIND_NONE };

struct found
{
    enum kind kind;
    unsigned long long a, b, c; /* the numbers in its name */
    struct timespec written;
    char name[80];
};

struct read
{
    int dir;
    format1_covers covers;
    struct found *files; /* owned, sorted */
    size_t n_files;
    struct format1_entries entries;
    uint64_t next; /* index of the entry that comes next */
    struct journal_content *out;
    char *why;
    size_t why_size;
};

static int complain(const struct read *r, const char *name, const char *what)
{
    snprintf(r->why, r->why_size, "%s: %s", name, what);
    return FLO_CORRUPT;
}

/* ---- Files ------------------------------------------------------------------------------ */

static enum kind kind_of(const char *name, struct found *f)
{
    int n = 0, len = (int)strlen(name);

    if (sscanf(name, "snapshot-%llu-%llu-%llu.meta%n", &f->a, &f->b, &f->c, &n) == 3 &&
        n == len) {
        return KIND_SNAPSHOT;
    }
    if (sscanf(name, "%16llu-%16llu%n", &f->a, &f->b, &n) == 2 && n == len && n == 33) {
        return KIND_CLOSED;
    }
    if (sscanf(name, "open-%llu%n", &f->a, &n) == 1 && n == len) {
        return KIND_OPEN;
    }
    return strcmp(name, "metadata1") == 0 || strcmp(name, "metadata2") == 0 ? KIND_METADATA
                                                                            : KIND_NONE;
}

static int by_age(const void *x, const void *y)
{
    const struct found *f = x, *g = y;

    if (f->kind != g->kind) {
        return f->kind < g->kind ? -1 : 1;
    }
    if (f->a != g->a) {
        return f->a < g->a ? -1 : 1;
    }
    if (f->b != g->b) {
        return f->b < g->b ? -1 : 1;
    }
    return f->c < g->c ? -1 : f->c > g->c;
}

static int add_file(struct read *r, const struct found *f)
{
    struct found *more = realloc(r->files, (r->n_files + 1) * sizeof *more);

    if (more == NULL) {
        return FLO_NOMEM;
    }
    r->files = more;
    more[r->n_files++] = *f;
    return FLO_OK;
}

static int list(struct read *r)
{
    int fd = openat(r->dir, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *d = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *e;
    int rc = FLO_OK;

    if (d == NULL) {
        snprintf(r->why, r->why_size, "%s", strerror(errno));
        return FLO_IO;
    }
    while (rc == FLO_OK && (e = readdir(d)) != NULL) {
        struct found f = {0};
        struct stat st;
        snprintf(f.name, sizeof f.name, "%.79s", e->d_name);
        f.kind = kind_of(f.name, &f);
        if (f.kind != KIND_NONE && fstatat(r->dir, f.name, &st, 0) == 0) {
            f.written = st.st_mtim;
            rc = add_file(r, &f);
        }
    }
    closedir(d);
    if (r->n_files > 0) {
        qsort(r->files, r->n_files, sizeof *r->files, by_age);
    }
    return rc;
}

/* All of it, in raft_malloc's memory. FLO_NOTFOUND. */
static int slurp(const struct read *r, const char *name, uint8_t **out, size_t *size)
{
    int fd = openat(r->dir, name, O_RDONLY | O_CLOEXEC);
    struct stat st;
    ssize_t n;

    if (fd < 0 || fstat(fd, &st) != 0 || st.st_size > FILE_MAX) {
        int rc = fd < 0 && errno == ENOENT ? FLO_NOTFOUND : FLO_IO;
        snprintf(r->why, r->why_size, "%s: %s", name,
                 fd < 0 ? strerror(errno) : "too large for a file of this kind");
        if (fd >= 0) {
            close(fd);
        }
        return rc;
    }
    *out = raft_malloc((size_t)st.st_size + 8);
    n = *out != NULL ? read_all(fd, *out, (size_t)st.st_size) : -1;
    close(fd);
    if (n < 0) {
        snprintf(r->why, r->why_size, "%s: %s", name, strerror(errno));
        raft_free(*out);
        return *out == NULL ? FLO_NOMEM : FLO_IO;
    }
    *size = (size_t)n;
    return FLO_OK;
}

/* ---- Term, vote, snapshot ------------------------------------------------------------------ */

static int read_metadata(struct read *r)
{
    uint64_t version = 0;
    int rc = FLO_OK;

    for (size_t i = 0; i < r->n_files && rc == FLO_OK; i++) {
        const struct found *f = &r->files[i];
        uint8_t *bytes;
        size_t size;
        if (f->kind == KIND_METADATA) {
            rc = slurp(r, f->name, &bytes, &size);
            if (rc == FLO_OK) {
                rc = format1_metadata(bytes, size, &version, r->out);
                rc = rc != FLO_OK ? complain(r, f->name, "damaged") : rc;
                raft_free(bytes);
            }
        }
    }
    return rc == FLO_OK && version == FORMAT1_GONE
               ? complain(r, "journal", "is missing, although metadata1 refers to it")
               : rc;
}

static int read_snapshot(struct read *r, const struct found *f, uint8_t *data, size_t size)
{
    struct raft_snapshot *s = raft_calloc(1, sizeof *s);
    uint8_t *meta;
    size_t n;
    int rc;

    if (s == NULL || (s->bufs = raft_calloc(1, sizeof *s->bufs)) == NULL) {
        return FLO_NOMEM; /* at start: the process ends */
    }
    r->out->snapshot = s;
    s->n_bufs = 1;
    s->bufs[0] = (struct raft_buffer){.base = data, .len = size};
    s->term = f->a;
    s->index = f->b;
    raft_configuration_init(&s->configuration);
    rc = slurp(r, f->name, &meta, &n);
    if (rc == FLO_OK) {
        rc = format1_meta(meta, n, s) == FLO_OK ? FLO_OK : complain(r, f->name, "damaged");
        raft_free(meta);
    }
    return rc;
}

/* The newest one that has its data: that was written last. */
static int find_snapshot(struct read *r)
{
    for (size_t i = r->n_files; i-- > 0;) {
        const struct found *f = &r->files[i];
        char name[sizeof f->name];
        uint8_t *data;
        size_t size;
        int rc;

        if (f->kind != KIND_SNAPSHOT) {
            continue;
        }
        snprintf(name, sizeof name, "%.*s", (int)(strlen(f->name) - strlen(".meta")), f->name);
        rc = slurp(r, name, &data, &size);
        if (rc == FLO_OK && size > 0) {
            return read_snapshot(r, f, data, size);
        }
        if (rc == FLO_OK) {
            raft_free(data);
        } else if (rc != FLO_NOTFOUND) {
            return rc;
        }
    }
    return FLO_OK;
}

/* ---- Entries ------------------------------------------------------------------------------------ */

static uint64_t snapshot_index(const struct read *r)
{
    return r->out->snapshot != NULL ? r->out->snapshot->index : 0;
}

static bool is_newer(const struct found *f, const struct found *g)
{
    return f->written.tv_sec != g->written.tv_sec
               ? f->written.tv_sec > g->written.tv_sec
               : f->written.tv_nsec > g->written.tv_nsec;
}

/* A leader has entries deleted that one of an older term made. */
static bool is_of_older_term(const struct read *r, const struct found *f)
{
    uint8_t head[32]; /* of the file, of its first batch, and the first entry's term */
    int fd = openat(r->dir, f->name, O_RDONLY | O_CLOEXEC);
    bool is = fd >= 0 && pread(fd, head, sizeof head, 0) == sizeof head &&
              load_u64(head + 24) < r->out->term;

    if (fd >= 0) {
        close(fd);
    }
    return is;
}

/* Of the closed segments [0, n), the last ones that follow each other: [*begin, *end). */
static int choose_closed(const struct read *r, size_t n, size_t *begin, size_t *end)
{
    const struct found *f = r->files;

    *end = n;
    for (;;) {
        *begin = *end == 0 ? 0 : *end - 1;
        while (*begin > 0 && f[*begin].a <= f[*begin - 1].b + 1) {
            --*begin;
        }
        if (*end == 0 || f[*begin].a <= snapshot_index(r) + 1) {
            return FLO_OK;
        }
        if (!is_of_older_term(r, &f[*begin]) &&
            (*begin == 0 || !is_newer(&f[*begin - 1], &f[*begin]))) {
            return complain(r, f[*begin].name, "the entries before it are missing");
        }
        *end = *begin; /* these were being deleted */
    }
}

/* Is it beside one that begins with the same entry and is longer? Then it was to take
 * its place. */
static bool is_replacement(const struct read *r, size_t i, size_t end)
{
    return i + 1 < end && r->files[i + 1].a == r->files[i].a;
}

static int read_closed(struct read *r, const struct found *f)
{
    size_t before = r->entries.n, size, end;
    uint8_t *bytes;
    int rc = slurp(r, f->name, &bytes, &size);

    if (rc != FLO_OK) {
        return rc;
    }
    rc = format1_segment(bytes, size, &r->entries, &end);
    if (r->entries.n == before) {
        raft_free(bytes);
        rc = rc != FLO_OK ? rc : FLO_CORRUPT;
    }
    if (rc == FLO_OK && (r->entries.n - before != f->b - f->a + 1 || f->a != r->next)) {
        rc = FLO_CORRUPT;
    }
    r->next = f->b + 1;
    return rc == FLO_CORRUPT ? complain(r, f->name, "damaged") : rc;
}

static int read_all_closed(struct read *r, size_t n)
{
    size_t begin, end;
    int rc = choose_closed(r, n, &begin, &end);

    r->next = begin < end ? r->files[begin].a : snapshot_index(r) + 1;
    r->out->first = r->next;
    for (size_t i = begin; i < end && rc == FLO_OK; i++) {
        rc = is_replacement(r, i, end) ? FLO_OK : read_closed(r, &r->files[i]);
    }
    return rc;
}

/* The first n of them, and their files' memory. */
static void forget_entries(struct format1_entries *e, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || e->e[i].batch != e->e[i - 1].batch) {
            raft_free(e->e[i].batch);
        }
    }
    e->n -= n;
    if (e->n > 0) {
        memmove(e->e, e->e + n, e->n * sizeof *e->e);
    }
}

/* The open segments follow the closed ones, if they have what the snapshot has. Otherwise
 * an installed snapshot was to replace the closed ones, and these came after it. */
static void place_open(struct read *r, size_t n_closed)
{
    const struct raft_snapshot *s = r->out->snapshot;
    struct format1_entries *e = &r->entries;
    size_t i = n_closed;

    if (s == NULL || r->next > s->index || e->n == n_closed) {
        return;
    }
    while (i < e->n && e->e[i].type != RAFT_COMMAND) {
        i++;
    }
    if (i < e->n && r->covers(&s->bufs[0], &e->e[i].buf)) {
        return;
    }
    forget_entries(e, n_closed);
    r->out->first = s->index + 1;
}

static bool is_zero(const uint8_t *p, size_t n)
{
    return n == 0 || (p[0] == 0 && memcmp(p, p + 1, n - 1) == 0);
}

/* *torn: the one before it ended with a batch that is not whole. */
static int read_open(struct read *r, const struct found *f, bool *torn)
{
    size_t before = r->entries.n, size, end = 0;
    uint8_t *bytes;
    int rc = slurp(r, f->name, &bytes, &size);
    bool used;

    if (rc != FLO_OK) {
        return rc;
    }
    rc = format1_segment(bytes, size, &r->entries, &end);
    used = r->entries.n > before;
    if (rc == FLO_CORRUPT && (size < 8 || load_u64(bytes) == 0)) {
        rc = FLO_OK; /* was never written to, unless a batch is behind that */
    }
    if (rc == FLO_CORRUPT ||
        (rc == FLO_OK && ((*torn && used) || format1_batch_is_behind(bytes, size, end)))) {
        rc = complain(r, f->name, "damaged, or follows a damaged file");
    }
    *torn = *torn || !is_zero(bytes + end, size - end);
    if (!used) {
        raft_free(bytes);
    }
    return rc;
}

static int read_all_open(struct read *r)
{
    size_t n_closed = r->entries.n;
    bool torn = false;
    int rc = FLO_OK;

    for (size_t i = 0; i < r->n_files && rc == FLO_OK; i++) {
        if (r->files[i].kind == KIND_OPEN) {
            rc = read_open(r, &r->files[i], &torn);
        }
    }
    if (rc == FLO_OK) {
        place_open(r, n_closed);
    }
    return rc;
}

/* Of the entries, only those that the snapshot continues: raft's paper, figure 13. */
static void fit_to_snapshot(struct read *r)
{
    const struct raft_snapshot *s = r->out->snapshot;
    uint64_t first = r->out->first;
    struct format1_entries *e = &r->entries;

    if (s == NULL || first == s->index + 1) {
        return;
    }
    if (first + e->n <= s->index || e->e[s->index - first].term != s->term) {
        forget_entries(e, e->n);
        r->out->first = s->index + 1;
    }
}

static int read_entries(struct read *r)
{
    size_t n_closed = 0;
    int rc;

    while (n_closed < r->n_files && r->files[n_closed].kind == KIND_CLOSED) {
        n_closed++;
    }
    rc = read_all_closed(r, n_closed);
    rc = rc != FLO_OK ? rc : read_all_open(r);
    if (rc != FLO_OK) {
        forget_entries(&r->entries, r->entries.n);
        return rc;
    }
    fit_to_snapshot(r);
    return FLO_OK;
}

/* ---- All of it ------------------------------------------------------------------------------------- */

int format1_read(const char *dir, format1_covers covers, struct journal_content *out,
                 char *why, size_t why_size)
{
    struct read r = {.dir = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC),
                     .covers = covers,
                     .out = out,
                     .why = why,
                     .why_size = why_size};
    int rc;

    *out = (struct journal_content){.first = 1};
    if (r.dir < 0) {
        snprintf(why, why_size, "%s", strerror(errno));
        return FLO_IO;
    }
    rc = list(&r);
    rc = rc == FLO_OK && r.n_files == 0 ? FLO_NOTFOUND : rc;
    rc = rc != FLO_OK ? rc : read_metadata(&r);
    rc = rc != FLO_OK ? rc : find_snapshot(&r);
    rc = rc != FLO_OK ? rc : read_entries(&r);
    if (rc == FLO_OK && out->term == 0 && (r.entries.n > 0 || out->snapshot != NULL)) {
        rc = complain(&r, "metadata1, metadata2", "damaged: term and vote are not known");
    }
    if (r.entries.n == 0) {
        raft_free(r.entries.e);
        r.entries.e = NULL;
    }
    out->entries = r.entries.e;
    out->n = r.entries.n;
    free(r.files);
    close(r.dir);
    return rc;
}

static int write_door(int dir, const uint8_t *bytes, size_t n)
{
    int fd = openat(dir, "metadata.new", O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    int rc = FLO_OK;

    if (fd < 0) {
        return flo_file_error(errno);
    }
    if (write_at(fd, bytes, n, 0) != FLO_OK || fsync(fd) != 0 ||
        renameat(dir, "metadata.new", dir, "metadata1") != 0 || fsync(dir) != 0) {
        rc = flo_file_error(errno);
    }
    close(fd);
    return rc;
}

int format1_close_door(const char *dir, const struct journal_content *c, bool has_journal)
{
    const uint64_t words[] = {2, has_journal ? FORMAT1_GONE : FORMAT1_GONE - 1,
                              has_journal ? 0 : c->term, has_journal ? 0 : c->vote};
    uint8_t bytes[sizeof words], now[sizeof words];
    int at = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int fd = at < 0 ? -1 : openat(at, "metadata1", O_RDONLY | O_CLOEXEC);
    int rc = at < 0 ? FLO_IO : FLO_OK;

    for (size_t i = 0; i < 4; i++) {
        store_u64(bytes + 8 * i, words[i]);
    }
    if (rc == FLO_OK && (fd < 0 || pread(fd, now, sizeof now, 0) != sizeof now ||
                         memcmp(now, bytes, sizeof now) != 0)) {
        rc = write_door(at, bytes, sizeof bytes);
    }
    if (fd >= 0) {
        close(fd);
    }
    if (at >= 0) {
        close(at);
    }
    return rc;
}

void format1_remove(const char *dir)
{
    char why[100];
    struct read r = {.dir = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC),
                     .why = why,
                     .why_size = sizeof why};

    if (r.dir < 0 || list(&r) != FLO_OK) {
        return;
    }
    for (size_t i = 0; i < r.n_files; i++) {
        struct found *f = &r.files[i];
        if (strcmp(f->name, "metadata1") != 0) {
            unlinkat(r.dir, f->name, 0);
        }
        if (f->kind == KIND_SNAPSHOT) {
            f->name[strlen(f->name) - strlen(".meta")] = '\0';
            unlinkat(r.dir, f->name, 0);
        }
    }
    free(r.files);
    close(r.dir);
}
