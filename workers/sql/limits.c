/* What a request for SQL may use; see limits.h.
 *
 * SQLite has no limit on temporary files, and RLIMIT_FSIZE is about one file at a time, databases
 * included. So a VFS over the default one counts what is written to them. */
#include "workers/sql/limits.h"

#include <assert.h>
#include <jansson.h>
#include <stddef.h>
#include <stdlib.h>

#define VFS_NAME "flotilla-limits"
#define BLOCK_WORDS 16000
#define MIB(n) ((sqlite3_int64)(n) << 20)

static struct sql_limits limits;
static sqlite3_int64 temp_bytes;
static bool json_refused, temp_refused;

/* ---- Temporary files ----------------------------------------------------- */

/* The default VFS's file points at it with pMethods. It is not behind that file, because the extension finds SQLite's
 * pager only beside a file of the usual size. */
struct temp_file
{
    sqlite3_io_methods methods;
    const sqlite3_io_methods *real;
    sqlite3_int64 bytes;
};

static sqlite3_vfs vfs, *real_vfs;

static struct temp_file *temp_of(sqlite3_file *f)
{
    return (struct temp_file *)f->pMethods;
}

static void resize(struct temp_file *t, sqlite3_int64 bytes)
{
    temp_bytes += bytes - t->bytes;
    t->bytes = bytes;
    assert(temp_bytes >= 0);
}

static int temp_write(sqlite3_file *f, const void *data, int n, sqlite3_int64 at)
{
    struct temp_file *t = temp_of(f);
    sqlite3_int64 more = at + n - t->bytes;

    if (more > 0 && temp_bytes + more > MIB(limits.temp_mib)) {
        temp_refused = true;
        return SQLITE_FULL;
    }
    if (more > 0) {
        resize(t, at + n);
    }
    return t->real->xWrite(f, data, n, at);
}

static int temp_truncate(sqlite3_file *f, sqlite3_int64 bytes)
{
    struct temp_file *t = temp_of(f);
    int rc = t->real->xTruncate(f, bytes);

    if (rc == SQLITE_OK && bytes < t->bytes) {
        resize(t, bytes);
    }
    return rc;
}

static int temp_close(sqlite3_file *f)
{
    struct temp_file *t = temp_of(f);

    resize(t, 0);
    f->pMethods = t->real;
    free(t);
    return f->pMethods->xClose(f);
}

static int open_file(sqlite3_vfs *v, const char *path, sqlite3_file *f, int flags, int *out_flags)
{
    int rc = real_vfs->xOpen(real_vfs, path, f, flags, out_flags);

    (void)v;
    if (rc == SQLITE_OK && (flags & SQLITE_OPEN_DELETEONCLOSE) != 0 && limits.temp_mib != 0) {
        struct temp_file *t = malloc(sizeof *t);

        if (t == NULL) {
            return SQLITE_NOMEM; /* SQLite closes the file */
        }
        *t = (struct temp_file){.methods = *f->pMethods, .real = f->pMethods};
        t->methods.iVersion = 1; /* a file that can be mapped is extended without xWrite */
        t->methods.xWrite = temp_write;
        t->methods.xTruncate = temp_truncate;
        t->methods.xClose = temp_close;
        f->pMethods = &t->methods;
    }
    return rc;
}

static void register_vfs(void)
{
    if (real_vfs != NULL) {
        return;
    }
    real_vfs = sqlite3_vfs_find(NULL);
    assert(real_vfs != NULL);
    vfs = *real_vfs;
    vfs.zName = VFS_NAME;
    vfs.xOpen = open_file;
    sqlite3_vfs_register(&vfs, 0);
    page_source_set_temp_vfs(VFS_NAME);
}

/* ---- Memory -------------------------------------------------------------- */

/* A parsed body consists of thousands of small things that all end together. They lie side by side in
 * blocks, which is much faster than a heap. A word before each thing says whether it is on the heap. */
static struct block
{
    struct block *before;
    size_t used;
    uint64_t words[BLOCK_WORDS];
} first_block, *block = &first_block;
static bool is_parsing;

/* A body of 4 MiB can take fifty times as much once it is parsed. */
static void *json_allocate(size_t n)
{
    size_t words = 2 + n / sizeof(uint64_t);
    bool is_on_heap = !is_parsing || words > BLOCK_WORDS / 32;
    struct block *next;
    uint64_t *p;

    if (!is_on_heap && block->used + words > BLOCK_WORDS && (next = sqlite3_malloc64(sizeof *next)) != nullptr) {
        next->before = block;
        next->used = 0;
        block = next;
    }
    is_on_heap = is_on_heap || block->used + words > BLOCK_WORDS;
    p = is_on_heap ? sqlite3_malloc64(words * sizeof *p) : block->words + block->used;
    json_refused = json_refused || p == NULL;
    if (p != nullptr) {
        block->used += is_on_heap ? 0 : words;
        *p++ = is_on_heap;
    }
    return p;
}

static void json_free(void *p)
{
    if (p != nullptr && ((uint64_t *)p)[-1] != 0) {
        sqlite3_free((uint64_t *)p - 1);
    }
}

void sql_limits_end_parsed(void)
{
    for (struct block *before; (before = block->before) != nullptr; block = before) {
        sqlite3_free(block);
    }
    block->used = 0;
}

void sql_limits_count_json(void)
{
    json_set_alloc_funcs(json_allocate, json_free);
}

json_t *sql_limits_parse(struct wire_blob text, size_t flags, json_error_t *error)
{
    json_t *v;

    is_parsing = true;
    v = json_loadb((const char *)text.data, text.len, flags, error);
    is_parsing = false;
    return v;
}

/* ---- A request ----------------------------------------------------------- */

void sql_limits_set(const struct sql_limits *l)
{
    limits = *l;
    sql_limits_forget();
    sqlite3_hard_heap_limit64(MIB(limits.memory_mib));
}

static int limit_length(int rc, sqlite3 **db)
{
    if (rc == SQLITE_OK && limits.length_mib != 0) {
        sqlite3_limit(*db, SQLITE_LIMIT_LENGTH, (int)MIB(limits.length_mib));
    }
    return rc;
}

int sql_limits_open(const char *path, sqlite3 **db, int flags)
{
    register_vfs();
    return limit_length(sqlite3_open_v2(path, db, flags, VFS_NAME), db);
}

int sql_limits_connect(const struct page_source *source, sqlite3 **db)
{
    register_vfs();
    return limit_length(page_source_connect(source, db), db);
}

void sql_limits_forget(void)
{
    json_refused = temp_refused = false;
}

bool sql_limits_json_refused(void)
{
    return json_refused;
}

bool sql_limits_temp_refused(void)
{
    return temp_refused;
}
