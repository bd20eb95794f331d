/* Parcels; see parcel.h. */
#include "lib/format/parcel.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/format/entry_impl.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"

#define ID_DIGITS 16
#define SLASH '\x1f' /* no database's name has it */
#define ENTRY_BYTES_MAX (ENTRY_HEADER + RECORD_BYTES_MAX)

/* ---- Names ----------------------------------------------------------------------- */

static void replace(char out[DB_NAME_MAX + 1], const char *name, char from, char to)
{
    snprintf(out, DB_NAME_MAX + 1, "%s", name);
    while ((out = strchr(out, from)) != NULL) {
        *out = to;
    }
}

void parcel_path(const char *dir, const char *db, uint64_t commit_id,
                 char out[PARCEL_PATH_BYTES])
{
    char flat[DB_NAME_MAX + 1];

    replace(flat, db, '/', SLASH);
    snprintf(out, PARCEL_PATH_BYTES, "%s/" PARCEL_DIRECTORY "/%016llx-%s", dir,
             (unsigned long long)commit_id, flat);
}

bool parcel_parse_name(const char *name, char db[DB_NAME_MAX + 1], uint64_t *commit_id)
{
    size_t n = strspn(name, "0123456789abcdef");
    char found[DB_NAME_MAX + 1];

    if (n != ID_DIGITS || name[n] != '-' || strlen(name + n + 1) > DB_NAME_MAX ||
        strchr(name, '/') != NULL) {
        return false;
    }
    replace(found, name + n + 1, SLASH, '/');
    if (!db_name_valid(found)) {
        return false;
    }
    *commit_id = strtoull(name, NULL, 16);
    memcpy(db, found, strlen(found) + 1);
    return true;
}

/* ---- Writing --------------------------------------------------------------------- */

/* Where SQLite has its temporary files, too. path: where it would be. */
static int open_unnamed(char path[PARCEL_PATH_BYTES])
{
    const char *const folders[] = {getenv("SQLITE_TMPDIR"), getenv("TMPDIR"), "/var/tmp", "/tmp"};
    int fd = -1;

    for (size_t i = 0; i < sizeof folders / sizeof *folders && fd < 0; i++) {
        if (folders[i] != NULL) {
            fd = open(folders[i], O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
            snprintf(path, PARCEL_PATH_BYTES, "%s/", folders[i]);
        }
    }
    return fd;
}

/* One that is there is the same, and may be read at the moment: it is written over. */
static int open_named(const char *dir, const char *db, uint64_t commit_id,
                      char path[PARCEL_PATH_BYTES])
{
    snprintf(path, PARCEL_PATH_BYTES, "%s/" PARCEL_DIRECTORY, dir);
    if (mkdir(path, 0700) != 0 && errno != EEXIST) {
        return -1;
    }
    parcel_path(dir, db, commit_id, path);
    return open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
}

int parcel_create(struct parcel *p, const char *dir, const char *db, uint64_t commit_id)
{
    char path[PARCEL_PATH_BYTES];
    int fd = dir != NULL ? open_named(dir, db, commit_id, path) : open_unnamed(path);

    parcel_close(p);
    if (fd < 0) {
        return flo_file_error(errno);
    }
    p->fd = fd;
    p->written = 0;
    throttle_begin(&p->throttle, path, fd);
    atomic_store(&p->bytes, 0);
    return FLO_OK;
}

int parcel_write(struct parcel *p, const void *data, size_t n)
{
    int rc = atomic_load(&p->unwanted) ? FLO_BUSY : write_at(p->fd, data, n, p->written);

    if (rc == FLO_OK) {
        rc = throttle_wrote(&p->throttle, p->written, n);
    }
    if (rc == FLO_OK) {
        p->written += n;
        atomic_store(&p->bytes, p->written);
    }
    return rc;
}

int parcel_sync(struct parcel *p, const char *dir)
{
    char path[PARCEL_PATH_BYTES];
    int rc = p->throttle.lost;

    if (rc == FLO_OK && fdatasync(p->fd) != 0) {
        rc = flo_file_error(errno);
    }
    snprintf(path, sizeof path, "%s/" PARCEL_DIRECTORY, dir);
    if (rc == FLO_OK) {
        rc = sync_path(path);
    }
    return rc == FLO_OK ? sync_name(path) : rc; /* the folder may be new, too */
}

void parcel_close(struct parcel *p)
{
    throttle_end(&p->throttle);
    if (p->fd > 0) {
        close(p->fd);
    }
    p->fd = 0;
}

/* ---- Reading --------------------------------------------------------------------- */

int parcel_open(struct parcel_reader *p, const char *dir, const struct record *name)
{
    char path[PARCEL_PATH_BYTES];

    parcel_path(dir, name->db, name->commit_id, path);
    return parcel_open_file(p, path, name);
}

int parcel_open_file(struct parcel_reader *p, const char *path, const struct record *name)
{
    struct stat s;

    *p = (struct parcel_reader){.name = *name};
    p->fd = open(path, O_RDONLY | O_CLOEXEC);
    if (p->fd < 0) {
        return errno == ENOENT ? FLO_NOTFOUND : flo_file_error(errno);
    }
    if (fstat(p->fd, &s) != 0) {
        return flo_file_error(errno);
    }
    if ((uint64_t)s.st_size != name->parcel_bytes) {
        return FLO_NOTFOUND;
    }
    p->buf = malloc(ENTRY_BYTES_MAX);
    return p->buf != NULL ? FLO_OK : FLO_NOMEM;
}

/* FLO_NOTFOUND: the file ends before it. */
static int read_part(struct parcel_reader *p, uint8_t *out, size_t n)
{
    ssize_t got = read_all(p->fd, out, n);

    return got < 0 ? FLO_IO : (size_t)got < n ? FLO_NOTFOUND : FLO_OK;
}

static int read_entry(struct parcel_reader *p, size_t *n)
{
    int rc = read_part(p, p->buf, ENTRY_HEADER);

    if (rc != FLO_OK) {
        return rc;
    }
    *n = load_u32(p->buf + 4);
    if (*n < ENTRY_HEADER || *n > ENTRY_BYTES_MAX || load_u32(p->buf + 12) != 1) { /* its format */
        return FLO_CORRUPT;
    }
    rc = read_part(p, p->buf + ENTRY_HEADER, *n - ENTRY_HEADER);
    return rc == FLO_NOTFOUND ? FLO_CORRUPT : rc;
}

/* What was not known when it was written. */
static int complete(struct parcel_reader *p, struct record *r)
{
    const struct record *name = &p->name;

    if (r->kind != RECORD_TRANSACTION || r->parcel_bytes != 0 || strcmp(r->db, name->db) != 0 ||
        r->txid != name->txid || r->before != name->before ||
        r->commit_id != name->commit_id || r->fragment != p->n_read ||
        r->page_size != name->page_size || r->n_pages != name->n_pages) {
        return FLO_CORRUPT;
    }
    r->after = name->after;
    r->n_fragments = name->parcel_records;
    p->n_read++;
    return FLO_OK;
}

static int read_record(struct parcel_reader *p, struct record *out)
{
    struct cursor c;
    const void *bytes;
    size_t n;
    int rc = read_entry(p, &n);

    rc = rc == FLO_OK ? entry_open(p->buf, n, &c) : rc;
    rc = rc == FLO_OK ? entry_next(&c, &bytes, &n) : rc;
    return rc == FLO_OK ? record_decode(bytes, n, out) : rc;
}

int parcel_next(struct parcel_reader *p, struct record *out)
{
    int rc;

    if (p->n_read == p->name.parcel_records) {
        return FLO_NOTFOUND;
    }
    rc = read_record(p, out);
    rc = rc == FLO_OK ? complete(p, out) : rc;
    /* Whether this version can read it was told by the record that names it. */
    return rc == FLO_NOTFOUND || rc == FLO_VERSION ? FLO_CORRUPT : rc;
}

uint64_t parcel_txid(const char *dir, const char *db, uint64_t commit_id)
{
    char path[PARCEL_PATH_BYTES];
    struct parcel_reader p = {.buf = malloc(ENTRY_BYTES_MAX)};
    struct record first = {0};

    parcel_path(dir, db, commit_id, path);
    p.fd = open(path, O_RDONLY | O_CLOEXEC);
    if (p.fd < 0 || p.buf == NULL || read_record(&p, &first) != FLO_OK) {
        first.txid = 0;
    }
    parcel_reader_close(&p);
    return first.txid;
}

void parcel_reader_close(struct parcel_reader *p)
{
    if (p->fd >= 0) {
        close(p->fd);
    }
    free(p->buf);
    *p = (struct parcel_reader){.fd = -1};
}
