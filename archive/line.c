/* See line.h. */
#include "archive/line.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "core/clock.h"
#include "core/error.h"

#define FILES_MAX (32u << 20) /* of a level */
#define NAME "name"
#define DROPPED "dropped"

void line_init(struct line *l, struct store *s, const char *db, unsigned number)
{
    l->store = s;
    track_folder(db, l->name);
    if (number > 1) {
        snprintf(l->name + strlen(l->name), 12, "~%u", number);
    }
}

static struct store_key key_of(const struct line *l, const struct line_file *f)
{
    struct store_key key = {.line = l->name, .level = (int)f->level};

    snprintf(key.name, sizeof key.name, "%016" PRIx64 "-%016" PRIx64 ".ltx", f->first, f->last);
    return key;
}

const char *line_describe(const struct line *l, const struct line_file *f,
                          char out[STORE_PATH_BYTES])
{
    struct store_key key = key_of(l, f);

    return l->store->methods->describe(l->store, &key, out);
}

int line_blame(const struct line *l, const struct line_file *f)
{
    char path[STORE_PATH_BYTES];

    return fail_with(l->store->why, FLO_CORRUPT, "%s is damaged", line_describe(l, f, path));
}

/* The store has said why if it has failed itself. */
static int listed(struct store *s, int rc)
{
    return rc == FLO_NOMEM || rc == FLO_TOOBIG
               ? fail_with(s->why, rc, "the archive has too many files")
               : rc;
}

/* ---- Listing ------------------------------------------------------------------------------- */

struct lines
{
    int (*found)(void *data, const char *db, unsigned number);
    void *data;
};

static int take_line(void *data, const char *name, uint64_t bytes)
{
    const struct lines *lines = data;
    char folder[TRACK_FOLDER_BYTES], db[DB_NAME_MAX + 1];
    size_t n = strcspn(name, "~");
    unsigned long number = name[n] == '~' ? strtoul(name + n + 1, NULL, 10) : 1;
    struct line same;

    (void)bytes;
    snprintf(folder, sizeof folder, "%.*s", (int)n, name);
    if (number == 0 || number > INT32_MAX || !track_database(folder, db)) {
        return FLO_OK;
    }
    line_init(&same, NULL, db, (unsigned)number);
    return strcmp(same.name, name) == 0 ? lines->found(lines->data, db, (unsigned)number) : FLO_OK;
}

int lines_list(struct store *s, int (*found)(void *data, const char *db, unsigned number),
               void *data)
{
    struct lines lines = {found, data};

    return listed(s, s->methods->list(s, &(struct store_key){0}, take_line, &lines));
}

struct found_files
{
    const struct line *line;
    enum level level;
    uint64_t after_txid;
    struct buf files;
};

static int take_file(void *data, const char *name, uint64_t bytes)
{
    struct found_files *found = data;
    struct line_file f = {.level = found->level, .bytes = bytes};
    char *end;

    f.first = strtoull(name, &end, 16);
    f.last = strtoull(end + (*end != '\0'), NULL, 16);
    if (strcmp(key_of(found->line, &f).name, name) != 0 || f.first <= found->after_txid ||
        f.first > f.last || (f.level == LEVEL_WHOLE && f.first != 1)) {
        return FLO_OK;
    }
    return buf_append(&found->files, &f, sizeof f);
}

static int compare_files(const void *a, const void *b)
{
    const struct line_file *x = a, *y = b;

    return x->first != y->first ? (x->first > y->first) - (x->first < y->first)
                                : (x->last > y->last) - (x->last < y->last);
}

int line_list(const struct line *l, enum level level, uint64_t after_txid, struct line_files *out)
{
    struct found_files found = {.line = l, .level = level, .after_txid = after_txid};
    struct store_key key = {.line = l->name, .level = (int)level};
    int rc;

    if (after_txid > 0) {
        snprintf(key.name, sizeof key.name, "%016" PRIx64, after_txid);
    }
    line_files_close(out);
    buf_init(&found.files, FILES_MAX * sizeof *out->of);
    rc = listed(l->store, l->store->methods->list(l->store, &key, take_file, &found));
    if (rc == FLO_OK && found.files.len > 0) {
        out->n = found.files.len / sizeof *out->of;
        out->of = (struct line_file *)(void *)buf_detach(&found.files);
        qsort(out->of, out->n, sizeof *out->of, compare_files);
    }
    buf_close(&found.files);
    return rc;
}

void line_files_close(struct line_files *files)
{
    free(files->of);
    *files = (struct line_files){0};
}

/* ---- Files --------------------------------------------------------------------------------- */

static bool is_named(const struct ltx_head *head, const struct line_file *f)
{
    return head->first_txid == f->first && head->last.position.txid == f->last;
}

int line_peek(const struct line *l, const struct line_file *f, struct ltx_head *head)
{
    struct store_key key = key_of(l, f);
    uint8_t bytes[LTX_HEADER];
    size_t n = sizeof bytes;
    int rc = l->store->methods->peek(l->store, &key, bytes, &n);

    if (rc == FLO_OK &&
        (n != sizeof bytes || ltx_decode_head(bytes, head) != FLO_OK || !is_named(head, f))) {
        return line_blame(l, f);
    }
    return rc;
}

int line_get(const struct line *l, const struct line_file *f, struct ltx_head *head, int *fd)
{
    struct store_key key = key_of(l, f);
    int rc = l->store->methods->get(l->store, &key, fd);

    if (rc == FLO_OK && (ltx_read_head(*fd, head) != FLO_OK || !is_named(head, f))) {
        close(*fd);
        return line_blame(l, f);
    }
    return rc;
}

int line_put(const struct line *l, enum level level, const struct ltx_head *head, int fd)
{
    struct store_key key = key_of(l, &(struct line_file){level, head->first_txid,
                                                         head->last.position.txid, 0});

    return l->store->methods->put(l->store, &key, fd, head->last.time_us);
}

/* ---- Its beginning and its end ------------------------------------------------------------- */

static struct store_key mark_key(const struct line *l, const char *name)
{
    struct store_key key = {.line = l->name, .level = LEVEL_NONE};

    snprintf(key.name, sizeof key.name, "%s", name);
    return key;
}

static int put_mark(const struct line *l, const char *name, const char *text)
{
    struct store_key key = mark_key(l, name);
    int fd = open_temporary(l->store->temporary), rc;

    if (fd < 0 || dprintf(fd, "%s\n", text) < 0) {
        rc = fail_at(l->store->why, l->store->temporary);
    } else {
        rc = l->store->methods->put(l->store, &key, fd, wall_us());
    }
    if (fd >= 0) {
        close(fd);
    }
    return rc;
}

static int remove_mark(const struct line *l, const char *name)
{
    struct store_key key = mark_key(l, name);

    return l->store->methods->remove(l->store, &key);
}

int line_begin(const struct line *l, const char *db)
{
    return put_mark(l, NAME, db_label(db));
}

/* A mark that cannot be read counts as none, so the line is kept. */
int line_dropped(const struct line *l, int64_t *time_us)
{
    struct store_key key = mark_key(l, DROPPED);
    char text[MOMENT_TIME_BYTES] = "";
    struct moment_wanted w;
    size_t n = sizeof text - 1;
    int rc = l->store->methods->peek(l->store, &key, text, &n);

    text[strcspn(text, "\n")] = '\0';
    *time_us = strchr(text, 'T') != NULL && moment_parse(text, INT64_MAX / 2, &w) == NULL
                   ? w.time_us
                   : 0;
    return rc == FLO_NOTFOUND ? FLO_OK : rc;
}

int line_mark_dropped(const struct line *l, int64_t time_us)
{
    char text[MOMENT_TIME_BYTES];

    return put_mark(l, DROPPED, moment_exact_time(time_us, text));
}

/* ---- Pruning ------------------------------------------------------------------------------- */

/* Copies go first: an interruption then leaves files that nothing needs, and no hole. */
static int remove_up_to(const struct line *l, uint64_t txid)
{
    static const enum level levels[] = {LEVEL_WHOLE, LEVEL_MERGED, LEVEL_SLICE};
    struct line_files files = {0};
    int rc = FLO_OK;

    for (size_t k = 0; k < sizeof levels / sizeof *levels && rc == FLO_OK; k++) {
        rc = line_list(l, levels[k], 0, &files);
        for (size_t i = 0; i < files.n && rc == FLO_OK; i++) {
            struct store_key key = key_of(l, &files.of[i]);

            if (files.of[i].last < txid || (files.of[i].last == txid && levels[k] != LEVEL_WHOLE)) {
                rc = l->store->methods->remove(l->store, &key);
            }
        }
    }
    line_files_close(&files);
    return rc;
}

int line_prune(const struct line *l, int64_t before_us, int64_t *next_us)
{
    struct line_files copies = {0};
    uint64_t oldest_txid = 0; /* of the copies that stay */
    int64_t dropped_us;
    int rc = line_dropped(l, &dropped_us);

    *next_us = dropped_us > before_us ? dropped_us : INT64_MAX;
    if (rc == FLO_OK && dropped_us != 0 && dropped_us <= before_us) {
        rc = remove_up_to(l, UINT64_MAX);
        rc = rc == FLO_OK ? remove_mark(l, NAME) : rc;
        return rc == FLO_OK ? remove_mark(l, DROPPED) : rc;
    }
    rc = rc == FLO_OK ? line_list(l, LEVEL_WHOLE, 0, &copies) : rc;
    for (size_t i = 0; i < copies.n && rc == FLO_OK; i++) {
        struct ltx_head head;

        rc = line_peek(l, &copies.of[i], &head);
        if (rc == FLO_OK && head.last.time_us <= before_us) {
            oldest_txid = copies.of[i].last;
        } else if (rc == FLO_OK && i > 0) {
            *next_us = head.last.time_us < *next_us ? head.last.time_us : *next_us;
            break;
        }
        rc = rc == FLO_CORRUPT || rc == FLO_NOTFOUND ? FLO_OK : rc; /* it replaces no older one */
    }
    line_files_close(&copies);
    return rc == FLO_OK && oldest_txid > 0 ? remove_up_to(l, oldest_txid) : rc;
}
