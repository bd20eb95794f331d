/* The files of a track; see track.h. */
#include "lib/history/track.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/history/segment.h"

#define ESCAPED "/%~" /* an archive numbers its lines with a tilde */
#define LONG_MARK '~'  /* no escaped name has it */
#define SLASH '\x1f'   /* no database's name has it */
#define NAME_BYTES 64

static_assert(1 + DB_NAME_MAX <= NAME_MAX, "every database has a folder");

static const char *const endings[] = {"start", "log", "ltx", "hashes",
                                      "digest", "parcel", "life", "jump", "wait", "gap", "join", "drop"};

/* ---- Names --------------------------------------------------------------------------------- */

void track_escape(const char *db, char out[TRACK_FOLDER_BYTES])
{
    size_t n = 0;

    for (const char *c = db_label(db); *c != '\0'; c++) {
        n += (size_t)snprintf(out + n, TRACK_FOLDER_BYTES - n,
                              strchr(ESCAPED, *c) != NULL ? "%%%02X" : "%c", *c);
    }
    snprintf(out + n, TRACK_FOLDER_BYTES - n, "%s", db_ending(db));
}

bool track_unescape(const char *text, char db[DB_NAME_MAX + 1])
{
    char file[DB_NAME_MAX + 1];
    size_t n = 0;

    for (const char *c = text; *c != '\0' && n < DB_NAME_MAX; c++) {
        file[n++] = *c;
        if (c[0] == '%' && c[1] != '\0' && c[2] != '\0') {
            file[n - 1] = (char)strtoul((char[]){c[1], c[2], '\0'}, NULL, 16);
            c += 2;
        }
    }
    file[n] = '\0';
    return db_name_of_file(file, db) == NULL;
}

static void replace(char *text, char from, char to)
{
    while ((text = strchr(text, from)) != NULL) {
        *text = to;
    }
}

void track_folder(const char *db, char out[TRACK_FOLDER_BYTES])
{
    track_escape(db, out);
    if (strlen(out) > NAME_MAX) {
        snprintf(out, TRACK_FOLDER_BYTES, "%c%s%s", LONG_MARK, db_label(db), db_ending(db));
        replace(out, '/', SLASH);
    }
}

static bool parse_folder(const char *folder, char db[DB_NAME_MAX + 1])
{
    char file[DB_NAME_MAX + 1];

    if (folder[0] != LONG_MARK) {
        return track_unescape(folder, db);
    }
    snprintf(file, sizeof file, "%s", folder + 1);
    replace(file, SLASH, '/');
    return db_name_of_file(file, db) == NULL;
}

bool track_database(const char *folder, char db[DB_NAME_MAX + 1])
{
    char name[DB_NAME_MAX + 1], same[TRACK_FOLDER_BYTES];

    if (!parse_folder(folder, name)) {
        return false;
    }
    track_folder(name, same);
    if (strcmp(same, folder) == 0) {
        memcpy(db, name, strlen(name) + 1);
    }
    return strcmp(same, folder) == 0;
}

static void name_file(const struct track_file *f, char out[NAME_BYTES])
{
    snprintf(out, NAME_BYTES, "%08" PRIx32 "-%" PRIx64 "-%" PRIx64 ".%s", f->serial,
             (uint64_t)f->time_us, f->number, endings[f->kind]);
}

static bool parse_file(const char *name, struct track_file *f)
{
    char same[NAME_BYTES], *end;

    f->serial = (uint32_t)strtoul(name, &end, 16);
    f->time_us = (int64_t)(strtoull(end + (*end != '\0'), &end, 16) & INT64_MAX);
    f->number = strtoull(end + (*end != '\0'), &end, 16);
    for (f->kind = TRACK_START; f->kind <= TRACK_DROP; f->kind++) {
        name_file(f, same);
        if (strcmp(same, name) == 0) {
            return f->serial != 0 && f->serial != UINT32_MAX;
        }
    }
    return false;
}

const char *track_path(const char *dir, const char *db, const struct track_file *f,
                       char out[TRACK_PATH_BYTES])
{
    char folder[TRACK_FOLDER_BYTES], name[NAME_BYTES] = "";

    track_folder(db, folder);
    if (f != NULL) {
        name_file(f, name);
    }
    snprintf(out, TRACK_PATH_BYTES, "%s/" TRACKS_DIRECTORY "/%s%s%s", dir, folder,
             f != NULL ? "/" : "", name);
    return out;
}

/* ---- Opening ------------------------------------------------------------------------------- */

int track_open_file(const struct track *t, const struct track_file *f, int *fd)
{
    char path[TRACK_PATH_BYTES];

    *fd = open(track_path(t->dir, t->db, f, path), O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    if (*fd < 0) {
        return errno == ENOENT ? FLO_NOTFOUND : FLO_IO;
    }
    return FLO_OK;
}

int track_write_temporary(const struct track *t, int *fd, const void *data, size_t n, uint64_t offset)
{
    char folder[TRACK_PATH_BYTES];

    if (*fd < 0) {
        snprintf(folder, sizeof folder, "%s/" HISTORY_DIRECTORY, t->dir);
        *fd = open_temporary(folder);
    }
    return *fd >= 0 ? write_at(*fd, data, n, offset) : flo_file_error(errno);
}

/* ---- Listing ------------------------------------------------------------------------------- */

static int compare_files(const void *a, const void *b)
{
    const struct track_file *x = a, *y = b;

    return x->serial != y->serial ? (x->serial < y->serial ? -1 : 1) : (int)x->kind - (int)y->kind;
}

static int read_folder(DIR *d, struct buf *files)
{
    const struct dirent *e;
    int rc = FLO_OK;

    while (rc == FLO_OK && (errno = 0, e = readdir(d)) != NULL) {
        struct track_file f = {0};
        struct stat st;

        if (!parse_file(e->d_name, &f)) {
            continue;
        }
        if (fstatat(dirfd(d), e->d_name, &st, AT_SYMLINK_NOFOLLOW) != 0) {
            rc = errno == ENOENT ? FLO_OK : FLO_IO;
        } else if (S_ISREG(st.st_mode)) {
            f.bytes = (uint64_t)st.st_size;
            rc = buf_append(files, &f, sizeof f);
        }
    }
    return rc == FLO_OK && errno != 0 ? FLO_IO : rc;
}

static void read_notes(struct track *t)
{
    uint64_t life = LIFE_UNKNOWN;

    for (struct track_file *f = t->files; f < t->files + t->n; f++) {
        const struct track_file *note = track_note_of(t, f, TRACK_LIFE);

        if (note != NULL) {
            life = note->number;
        } else if (f->kind == TRACK_START) {
            life = LIFE_UNKNOWN;
        }
        f->life = life;
        f->is_joined = track_is_segment(f) && track_note_of(t, f, TRACK_JOIN) != NULL;
    }
}

bool track_exists(const char *dir, const char *db)
{
    struct track t = {.dir = dir, .db = db};
    bool exists = track_list(&t) == FLO_OK && t.n > 0;

    track_close(&t);
    return exists;
}

int track_list(struct track *t)
{
    char path[TRACK_PATH_BYTES];
    DIR *d = opendir(track_path(t->dir, t->db, NULL, path));
    struct buf files;
    int rc;

    track_close(t);
    if (d == NULL) {
        return errno == ENOENT || errno == ENAMETOOLONG ? FLO_OK : FLO_IO;
    }
    buf_init(&files, TRACK_FILES_MAX * sizeof *t->files);
    rc = read_folder(d, &files);
    closedir(d);
    if (rc == FLO_OK && files.len > 0) {
        t->n = files.len / sizeof *t->files;
        t->files = (struct track_file *)(void *)buf_detach(&files);
        qsort(t->files, t->n, sizeof *t->files, compare_files);
        read_notes(t);
    }
    buf_close(&files);
    return rc;
}

void track_close(struct track *t)
{
    free(t->files);
    t->files = NULL;
    t->n = 0;
}

/* ---- Finding ------------------------------------------------------------------------------- */

const struct track_file *track_segment_from(const struct track *t, uint32_t serial)
{
    for (size_t i = 0; i < t->n; i++) {
        if (t->files[i].serial >= serial && track_is_segment(&t->files[i])) {
            return &t->files[i];
        }
    }
    return NULL;
}

const struct track_file *track_segment_before(const struct track *t, uint32_t serial)
{
    for (size_t i = t->n; i-- > 0;) {
        if (t->files[i].serial < serial && track_is_segment(&t->files[i])) {
            return &t->files[i];
        }
    }
    return NULL;
}

const struct track_file *track_last_segment(const struct track *t)
{
    return track_segment_before(t, UINT32_MAX);
}

uint32_t track_run_of(const struct track *t, uint32_t serial)
{
    for (size_t i = t->n; i-- > 0;) {
        if (t->files[i].serial <= serial && track_begins_run(&t->files[i])) {
            return t->files[i].serial;
        }
    }
    return 0;
}

const struct track_file *track_base_for(const struct track *t, uint32_t serial, uint64_t txid)
{
    uint32_t run = track_run_of(t, serial);

    for (size_t i = t->n; i-- > 0 && t->files[i].serial >= run;) {
        const struct track_file *f = &t->files[i];

        if (f->serial <= serial && track_is_base(f) && f->number <= txid) {
            return f;
        }
    }
    return NULL;
}

const struct track_file *track_note_of(const struct track *t, const struct track_file *segment,
                                       enum track_kind kind)
{
    for (const struct track_file *f = segment; f < t->files + t->n && f->serial == segment->serial;
         f++) {
        if (f->kind == kind) {
            return f;
        }
    }
    return NULL;
}

/* ---- Lives --------------------------------------------------------------------------------- */

struct track track_of_life(const struct track *t, uint64_t life)
{
    struct track part = {.dir = t->dir, .db = t->db};
    size_t i = t->n;

    while (i > 0 && t->files[i - 1].life != life) {
        i--;
    }
    while (i > 0 && t->files[i - 1].life == life) {
        part.files = &t->files[--i];
        part.n++;
        if (track_is_birth(part.files) || (part.files->kind == TRACK_START && life == LIFE_UNKNOWN)) {
            break;
        }
    }
    return part;
}

uint64_t track_last_life(const struct track *t)
{
    return t->n > 0 ? t->files[t->n - 1].life : LIFE_UNKNOWN;
}

void track_assume_life(struct track *t, uint64_t life)
{
    char path[TRACK_PATH_BYTES];
    size_t end = t->n;

    for (size_t i = t->n; i-- > 0 && t->files[i].life == LIFE_UNKNOWN;) {
        struct segment s;

        if (!track_is_segment(&t->files[i]) ||
            segment_open(&s, track_path(t->dir, t->db, &t->files[i], path)) != FLO_OK) {
            continue;
        }
        segment_close(&s);
        while (s.index >= life && end > i) {
            t->files[--end].life = life;
        }
        if (s.index < life || track_is_birth(&t->files[i])) {
            return;
        }
    }
}
