#include "workers/changes/key_file.h"

#include <endian.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/base/error.h"
#include "lib/history/io.h"

#define PREFIX_BYTES 48

static int check(const struct key_file *f, int code)
{
    if (code == SQLITE_OK) {
        return FLO_OK;
    }
    if (code == SQLITE_NOMEM) {
        return FLO_NOMEM;
    }
    return fail_with(f->side->why, code == SQLITE_FULL ? FLO_FULL : FLO_IO,
                     "cannot use a temporary file in %s: %s", f->side->folder, sqlite3_errstr(code));
}

int key_file_open(struct key_file *f, const struct side *side, const struct row_shape *shape)
{
    char path[PATH_MAX];

    *f = (struct key_file){.side = side, .shape = shape};
    snprintf(path, sizeof path, "%s/.keys-XXXXXX", side->folder);
    int fd = mkostemp(path, O_CLOEXEC);

    if (fd < 0) {
        return fail_at(side->why, side->folder);
    }
    close(fd);
    int code = sqlite3_open_v2(path, &f->db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX, "unix-none");

    unlink(path);
    if (code == SQLITE_OK) { /* without a commit, only what exceeds the cache is written */
        code = sqlite3_exec(f->db,
                            "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;"
                            "PRAGMA cache_size = -16000; BEGIN;"
                            "CREATE TABLE k(digest, place, PRIMARY KEY(digest, place)) WITHOUT ROWID",
                            NULL, NULL, NULL);
    }
    if (code == SQLITE_OK) {
        code = sqlite3_prepare_v2(f->db, "INSERT INTO k VALUES(?, ?)", -1, &f->add, NULL);
    }
    if (code == SQLITE_OK) {
        code = sqlite3_prepare_v2(f->db, "SELECT place FROM k WHERE digest = ? AND place > ? ORDER BY 1",
                                  -1, &f->find, NULL);
    }
    return check(f, code);
}

void key_file_close(struct key_file *f)
{
    sqlite3_finalize(f->add);
    sqlite3_finalize(f->find);
    sqlite3_close(f->db);
}

/* The key's beginning, which keeps neighbours together in the file, and a hash of the whole key. */
static int make_digest(const struct row_shape *shape, const struct row_value *row, uint8_t *digest)
{
    uint64_t hash = 0;
    size_t used = 0;

    for (unsigned k = 0; k < shape->n_key; k++) {
        const struct row_value *v = &row[shape->key[k]];
        uint64_t number = htobe64(v->type == SQLITE_FLOAT ? load_u64(&v->real) : (uint64_t)v->integer);
        const void *bytes = v->n > 0 ? (const void *)v->bytes : &number;
        size_t n = v->n > 0 ? v->n : sizeof number;
        size_t part = n < PREFIX_BYTES - used ? n : PREFIX_BYTES - used;

        memcpy(digest + used, bytes, part);
        used += part;
        hash = XXH64(bytes, n, hash + v->type);
    }
    store_u64(digest + used, hash);
    return (int)(used + sizeof hash);
}

static int run(struct key_file *f, sqlite3_stmt *q, const struct row_value *row, int64_t *place)
{
    uint8_t digest[PREFIX_BYTES + sizeof(uint64_t)];

    sqlite3_bind_blob(q, 1, digest, make_digest(f->shape, row, digest), SQLITE_STATIC);
    sqlite3_bind_int64(q, 2, *place);
    *place = sqlite3_step(q) == SQLITE_ROW ? sqlite3_column_int64(q, 0) : 0;
    return check(f, sqlite3_reset(q));
}

int key_file_add(struct key_file *f, const struct row_value *row, int64_t place)
{
    return run(f, f->add, row, &place);
}

int key_file_find(struct key_file *f, const struct row_value *row, int64_t *place)
{
    return run(f, f->find, row, place);
}
