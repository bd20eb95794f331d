/* See line.h. */
#include "lib/archive/line.h"

#include <ctype.h>
#include <fnmatch.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/archive/age.h"
#include "lib/base/clock.h"
#include "lib/base/error.h"

#define FILES_MAX (32u << 20) /* of a level */
#define FOLDER_MAX 240          /* with its number, it fits any file system */
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define SAFE LETTERS "0123456789_-"
#define DEVICES "@(aux|con|nul|prn|com[0-9]|lpt[0-9])?(.*)"
#define DROPPED "dropped"

/* Servers keep folders of their own that begin with a dot, or end with ".versions". */
const char *line_escape(const char *db, bool is_strict, char out[LINE_NAME_BYTES])
{
    char exact[DB_EXACT_MAX + 1];
    const char *file = db_exact(db, exact) + strlen("./"), *first_letter = strpbrk(file, LETTERS);
    size_t n = 0;

    for (const char *c = file; *c != '\0'; c++) {
        bool is_safe = *c == '.' ? n > 0 && c[1] != '\0' && strcmp(c, ".versions") != 0
                                 : strchr(SAFE, *c) != NULL;

        is_safe &= !is_strict || (c != first_letter && !isupper((unsigned char)*c));
        n += (size_t)snprintf(out + n, LINE_NAME_BYTES - n, is_safe ? "%c" : "%%%02X",
                              (unsigned char)*c);
    }
    return out;
}

void line_init(struct line *l, struct store *s, const char *db, struct line_id id)
{
    *l = (struct line){.store = s, .db = db, .id = id};
    if (id.spelling == SPELLING_PLAIN) {
        track_escape(db, l->name);
    } else if (strlen(line_escape(db, id.spelling == SPELLING_STRICT, l->name)) > FOLDER_MAX) {
        snprintf(l->name + FOLDER_MAX - 18, 19, "%%-%016" PRIx64, XXH3_64bits(db, strlen(db)));
    }
    if (id.number > 1) {
        snprintf(l->name + strlen(l->name), 12, "~%u", id.number);
    }
}

enum spelling line_spelling(const struct store *s, const char *db, bool has_twin, bool has_old_members)
{
    char plain[TRACK_FOLDER_BYTES], escaped[LINE_NAME_BYTES];
    bool escapes = s->url.is_s3 || !has_old_members;

    track_escape(db, plain);
    line_escape(db, false, escaped);
    if (!has_old_members && (has_twin || fnmatch(DEVICES, escaped, FNM_EXTMATCH | FNM_CASEFOLD) == 0)) {
        return SPELLING_STRICT;
    }
    return strlen(plain) > FOLDER_MAX || (escapes && strcmp(plain, escaped) != 0) ? SPELLING_ESCAPED : SPELLING_PLAIN;
}

int line_id_order(struct line_id a, struct line_id b)
{
    return a.number != b.number ? (a.number > b.number) - (a.number < b.number)
                                : (int)a.spelling - (int)b.spelling;
}

static struct store_key key_of(const struct line *l, const struct line_file *f)
{
    struct store_key key = {.line = l->name, .level = (int)f->level, .is_foreign = f->is_foreign};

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
    int (*found)(void *data, const char *db, struct line_id id);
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
    if (number == 0 || number > INT32_MAX || !track_unescape(folder, db)) {
        return FLO_OK;
    }
    for (enum spelling spelling = SPELLING_PLAIN; spelling <= SPELLING_STRICT; spelling++) {
        line_init(&same, NULL, db, (struct line_id){(unsigned)number, spelling});
        if (strcmp(same.name, name) == 0) {
            return lines->found(lines->data, db, same.id);
        }
    }
    return FLO_OK;
}

int lines_list(struct store *s, int (*found)(void *data, const char *db, struct line_id id),
               void *data)
{
    struct lines lines = {found, data};

    return listed(s, s->methods->list(s, &(struct store_key){0}, take_line, &lines));
}

struct found_files
{
    const struct line *line;
    const struct store_key *key;
    uint64_t after_txid;
    struct buf files;
};

static int take_file(void *data, const char *name, uint64_t bytes)
{
    struct found_files *found = data;
    struct line_file f = {.level = (enum level)found->key->level, .bytes = bytes, .is_foreign = found->key->is_foreign};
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
    struct store_key key = {.line = l->name, .level = (int)level};
    struct found_files found = {.line = l, .key = &key, .after_txid = after_txid};
    int rc;

    if (after_txid > 0) {
        snprintf(key.name, sizeof key.name, "%016" PRIx64, after_txid);
    }
    line_files_close(out);
    buf_init(&found.files, FILES_MAX * sizeof *out->of);
    rc = listed(l->store, l->store->methods->list(l->store, &key, take_file, &found));
    if (rc == FLO_OK) {
        key.is_foreign = true;
        rc = listed(l->store, l->store->methods->list(l->store, &key, take_file, &found));
    }
    if (rc == FLO_OK && found.files.len > 0) {
        out->n = found.files.len / sizeof *out->of;
        out->of = (struct line_file *)(void *)buf_detach(&found.files);
        qsort(out->of, out->n, sizeof *out->of, compare_files);
    }
    for (size_t i = 0; i < out->n; i++) {
        struct line_file *f = &out->of[i];

        f->reach = i > 0 && f[-1].reach > f->last ? f[-1].reach : f->last;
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

int line_inspect(const struct line *l, const struct line_file *f, struct line_head *head)
{
    struct store_key key = key_of(l, f);
    uint8_t bytes[AGE_PEEK_BYTES];
    struct age_note note;
    size_t n = sizeof bytes;
    int fd, rc = l->store->methods->peek(l->store, &key, bytes, &n);

    if (rc != FLO_OK) {
        return rc;
    }
    rc = age_peek(bytes, n, &note);
    *head = (struct line_head){
        .content = rc == FLO_OK ? load_u64(note.bytes + LTX_HEADER) : 0,
        .has_other_recipients = strcmp(rc == FLO_OK ? note.to.text : "", l->store->recipients.text) != 0};
    /* age itself has encrypted it. The archiver can never read that, so it sends the state again. */
    if (rc == FLO_NOTFOUND && !l->store->is_writer) {
        if ((rc = line_get(l, f, &head->ltx, &fd)) == FLO_OK) {
            close(fd);
        }
        return rc;
    }
    if (n < LTX_HEADER || ltx_decode_head(rc == FLO_OK ? note.bytes : bytes, &head->ltx) != FLO_OK ||
        !is_named(&head->ltx, f)) {
        return line_blame(l, f);
    }
    return FLO_OK;
}

int line_peek(const struct line *l, const struct line_file *f, struct ltx_head *head)
{
    struct line_head found;
    int rc = line_inspect(l, f, &found);

    if (rc == FLO_OK) {
        *head = found.ltx;
    }
    return rc;
}

/* If the file is encrypted, a temporary one takes its place. After an error *fd is closed. */
static int decrypt(const struct line *l, const struct line_file *f, int *fd)
{
    struct store *s = l->store;
    char bytes[AGE_PEEK_BYTES], path[STORE_PATH_BYTES];
    ssize_t n = pread(*fd, bytes, sizeof bytes, 0);
    struct age_note note;
    int plain, rc, peeked = age_peek(bytes, n > 0 ? (size_t)n : 0, &note);

    if (peeked == FLO_PROTOCOL) {
        return FLO_OK;
    }
    plain = open_temporary(s->temporary);
    rc = plain >= 0 ? age_decrypt(*fd, plain, s->identities) : FLO_IO;
    if (rc == FLO_IDENTITY) {
        fail_with(s->why, rc, "%s: %.400s is encrypted%s%s; name the file with its private key with --identity",
                  s->identities != nullptr && s->identities->n > 0 ? "wrong key" : "a key is needed",
                  line_describe(l, f, path), peeked == FLO_OK ? " to" : "", peeked == FLO_OK ? note.to.text : "");
    } else if (rc != FLO_OK) {
        rc = rc == FLO_CORRUPT ? line_blame(l, f) : fail_at(s->why, s->temporary);
    }
    close(*fd);
    *fd = plain;
    if (rc != FLO_OK && plain >= 0) {
        close(plain);
    }
    return rc;
}

int line_get(const struct line *l, const struct line_file *f, struct ltx_head *head, int *fd)
{
    struct store_key key = key_of(l, f);
    int rc = l->store->methods->get(l->store, &key, fd);

    if (rc != FLO_OK || (rc = decrypt(l, f, fd)) != FLO_OK) {
        return rc;
    }
    if (ltx_read_head(*fd, head) != FLO_OK || !is_named(head, f)) {
        close(*fd);
        return line_blame(l, f);
    }
    return FLO_OK;
}

int line_put(const struct line *l, enum level level, const struct ltx_head *head, uint64_t content, int fd)
{
    static_assert(AGE_NOTE_BYTES == LTX_HEADER + sizeof content);
    struct store_key key = key_of(l, &(struct line_file){.level = level, .first = head->first_txid,
                                                         .last = head->last.position.txid});
    struct store *s = l->store;
    struct age_note note = {.to = s->recipients};
    struct statvfs v;
    int sealed, rc;

    if (note.to.n == 0) {
        return s->methods->put(s, &key, fd, head->last.time_us);
    }
    if (statvfs(s->temporary, &v) == 0 &&
        (uint64_t)v.f_bavail * v.f_frsize < s->min_free_bytes + (uint64_t)lseek(fd, 0, SEEK_END)) {
        return fail_with(s->why, FLO_FULL, "this node's disk has no room to encrypt the upload: free some space");
    }
    store_u64(note.bytes + LTX_HEADER, content);
    sealed = open_temporary(s->temporary);
    if (sealed < 0 || read_at(fd, note.bytes, LTX_HEADER, 0) != FLO_OK || age_encrypt(fd, sealed, &note) != FLO_OK) {
        rc = fail_at(s->why, s->temporary);
    } else {
        rc = s->methods->put(s, &key, sealed, head->last.time_us);
    }
    if (sealed >= 0) {
        close(sealed);
    }
    return rc;
}

/* ---- Its beginning and its end ------------------------------------------------------------- */

static struct store_key mark_key(const struct line *l, const char *name)
{
    struct store_key key = {.line = l->name, .level = LEVEL_NONE};

    snprintf(key.name, sizeof key.name, "%s", name);
    return key;
}

int line_read_text(const struct line *l, const char *name, char *text, size_t size)
{
    struct store_key key = mark_key(l, name);
    size_t n = size - 1;
    int rc = l->store->methods->peek(l->store, &key, text, &n);

    text[rc == FLO_OK ? n : 0] = '\0';
    return rc;
}

int line_write_text(const struct line *l, const char *name, const char *text, bool replaces)
{
    struct store_key key = mark_key(l, name);
    int fd = open_temporary(l->store->temporary), rc;

    if (fd < 0 || dprintf(fd, "%s", text) < 0) {
        rc = fail_at(l->store->why, l->store->temporary);
    } else if (replaces) {
        rc = l->store->methods->put(l->store, &key, fd, wall_us());
    } else {
        rc = l->store->methods->create(l->store, &key, fd, wall_us());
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

/* A mark that cannot be read counts as none, so the line is kept. */
int line_dropped(const struct line *l, int64_t *time_us)
{
    char text[MOMENT_TIME_BYTES];
    struct moment_wanted w;
    int rc = line_read_text(l, DROPPED, text, sizeof text);

    text[strcspn(text, "\n")] = '\0';
    *time_us = strchr(text, 'T') != NULL && moment_parse(text, INT64_MAX / 2, &w) == NULL
                   ? w.time_us
                   : 0;
    return line_is_fault(rc) ? FLO_OK : rc;
}

int line_mark_dropped(const struct line *l, int64_t time_us)
{
    char time[MOMENT_TIME_BYTES], text[MOMENT_TIME_BYTES + 1];

    snprintf(text, sizeof text, "%s\n", moment_exact_time(time_us, time));
    return line_write_text(l, DROPPED, text, true);
}

/* ---- Pruning ------------------------------------------------------------------------------- */

/* Copies go first: an interruption then leaves files that nothing needs, and no hole. */
int line_remove_up_to(const struct line *l, uint64_t txid)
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

int line_remove(const struct line *l, bool keeps_label)
{
    int rc = line_remove_up_to(l, UINT64_MAX);

    if (rc != FLO_OK || keeps_label) {
        return rc;
    }
    rc = remove_mark(l, LINE_LABEL);
    return rc == FLO_OK ? remove_mark(l, DROPPED) : rc;
}

int line_prune(const struct line *l, int64_t before_us, int64_t *next_us)
{
    struct line_files copies = {0};
    uint64_t oldest_txid = 0; /* of the copies that stay */
    int rc = line_list(l, LEVEL_WHOLE, 0, &copies);

    *next_us = INT64_MAX;
    for (size_t i = 0; i < copies.n && rc == FLO_OK; i++) {
        struct ltx_head head;

        rc = line_peek(l, &copies.of[i], &head);
        if (rc == FLO_OK && head.last.time_us <= before_us) {
            oldest_txid = copies.of[i].last;
        } else if (rc == FLO_OK && i > 0) {
            *next_us = head.last.time_us;
            break;
        }
        rc = line_is_fault(rc) ? FLO_OK : rc; /* it replaces no older one */
    }
    line_files_close(&copies);
    return rc == FLO_OK && oldest_txid > 0 ? line_remove_up_to(l, oldest_txid) : rc;
}
