/* The model of a power loss; see faultfs.h for what it promises. */
#define _GNU_SOURCE
#include "tests/crash/powerloss.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#define SECTOR 512
#define FILES_MAX 32
#define PAGE 4096 /* of mapped memory */
#define BOOT_AT 8 /* of the position file's head; lib/format/posfile.h */
#define CHECK_AT 24

enum change_kind { CHANGE_WRITE, CHANGE_SIZE };

struct change
{
    enum change_kind kind;
    uint64_t at; /* or the size */
    size_t n;
    uint8_t *data;
    struct change *next;
};

struct bytes
{
    uint8_t *data;
    size_t n;
};

/* path: where the file is, or was. A mapped file has no changes: what it is
 * now can be read at any time. */
struct inode
{
    char path[1100];
    bool there_now;
    bool there_on_disk;
    bool mapped;
    struct bytes disk;
    struct change *first, *last;
    struct bytes heads; /* sectors, one after the other, since the last sync */
    struct bytes refused; /* as it was when the disk refused it; written since: all 0xff */
};

static struct
{
    char dir[1024];
    struct inode files[FILES_MAX];
    unsigned n;
    uint64_t random;
} disk;

static void give_up(const char *what)
{
    fprintf(stderr, "power loss model: %s\n", what);
    abort();
}

static uint64_t rnd(void)
{
    uint64_t z = disk.random += 0x9e3779b97f4a7c15u;

    z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9u;
    z = (z ^ z >> 27) * 0x94d049bb133111ebu;
    return z ^ z >> 31;
}

/* ---- Bytes --------------------------------------------------------------------- */

static void bytes_resize(struct bytes *b, size_t n)
{
    if (n > b->n) {
        b->data = realloc(b->data, n);
        if (b->data == NULL) {
            give_up("out of memory");
        }
        memset(b->data + b->n, 0, n - b->n);
    }
    b->n = n;
}

static void bytes_put(struct bytes *b, const void *data, size_t n, size_t at)
{
    if (at + n > b->n) {
        bytes_resize(b, at + n);
    }
    memcpy(b->data + at, data, n);
}

static struct bytes bytes_copy(const struct bytes *b)
{
    struct bytes out = {0};

    if (b->n > 0) {
        bytes_put(&out, b->data, b->n, 0);
    }
    return out;
}

static struct bytes bytes_of_file(const char *path)
{
    struct bytes b = {0};
    uint8_t chunk[65536];
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n;

    if (fd < 0) {
        give_up(path);
    }
    while ((n = read(fd, chunk, sizeof chunk)) > 0) {
        bytes_put(&b, chunk, (size_t)n, b.n);
    }
    close(fd);
    return b;
}

static void bytes_to_file(const struct bytes *b, const char *path)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    size_t done = 0;

    if (fd < 0) {
        give_up(path);
    }
    while (done < b->n) {
        ssize_t n = write(fd, b->data + done, b->n - done);
        if (n <= 0) {
            give_up("cannot write");
        }
        done += (size_t)n;
    }
    close(fd);
}

/* ---- Files ---------------------------------------------------------------------- */

static bool ends_with(const char *path, const char *end)
{
    size_t n = strlen(path);
    size_t k = strlen(end);

    return n >= k && strcmp(path + n - k, end) == 0;
}

static struct inode *new_file(const char *path)
{
    struct inode *f = &disk.files[disk.n];

    if (disk.n++ == FILES_MAX) {
        give_up("too many files");
    }
    snprintf(f->path, sizeof f->path, "%s", path);
    f->there_now = true;
    f->mapped = ends_with(path, "-pos");
    return f;
}

void disk_load(const char *dir)
{
    DIR *d = opendir(dir);
    struct dirent *e;

    if (d == NULL) {
        give_up(dir);
    }
    memset(&disk, 0, sizeof disk);
    snprintf(disk.dir, sizeof disk.dir, "%s/", dir);
    while ((e = readdir(d)) != NULL) {
        char path[1100];
        struct inode *f;
        snprintf(path, sizeof path, "%s/%s", dir, e->d_name);
        if (e->d_type != DT_REG || ends_with(path, "-shm")) {
            continue;
        }
        f = new_file(path);
        f->there_on_disk = true;
        f->disk = bytes_of_file(path);
    }
    closedir(d);
}

struct inode *disk_find(const char *path, bool create)
{
    unsigned i;

    if (path == NULL || ends_with(path, "-shm") ||
        strncmp(path, disk.dir, strlen(disk.dir)) != 0) {
        return NULL;
    }
    for (i = 0; i < disk.n; i++) {
        struct inode *f = &disk.files[i];
        if (f->there_now && strcmp(f->path, path) == 0) {
            return f;
        }
    }
    return create ? new_file(path) : NULL;
}

struct inode *disk_find_fd(int fd)
{
    char link[64];
    char path[1100];
    ssize_t n;

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    n = readlink(link, path, sizeof path - 1);
    if (n < 0) {
        return NULL;
    }
    path[n] = '\0';
    return disk_find(path, true);
}

static void add_change(struct inode *f, struct change c)
{
    struct change *p = malloc(sizeof *p);

    if (p == NULL) {
        give_up("out of memory");
    }
    *p = c;
    if (f->last != NULL) {
        f->last->next = p;
    } else {
        f->first = p;
    }
    f->last = p;
}

void disk_write(struct inode *f, const void *data, size_t n, uint64_t at)
{
    struct change c = {.kind = CHANGE_WRITE, .at = at, .n = n};

    if (f == NULL || n == 0) {
        return;
    }
    c.data = malloc(n);
    if (c.data == NULL) {
        give_up("out of memory");
    }
    memcpy(c.data, data, n);
    add_change(f, c);
}

void disk_truncate(struct inode *f, uint64_t size)
{
    if (f != NULL) {
        add_change(f, (struct change){.kind = CHANGE_SIZE, .at = size});
    }
}

static void apply_all(struct inode *f, struct bytes *b)
{
    struct change *c;

    for (c = f->first; c != NULL; c = c->next) {
        if (c->kind == CHANGE_SIZE) {
            bytes_resize(b, c->at);
        } else {
            bytes_put(b, c->data, c->n, c->at);
        }
    }
}

/* What the disk gets of a mapped file: pages that it has refused only if they were changed
 * since. */
static struct bytes mapped_now(const struct inode *f)
{
    struct bytes now = bytes_of_file(f->path);

    for (size_t at = 0; at + PAGE <= now.n && at + PAGE <= f->refused.n; at += PAGE) {
        if (memcmp(now.data + at, f->refused.data + at, PAGE) != 0) {
            memset(f->refused.data + at, 0xff, PAGE);
        } else if (at + PAGE <= f->disk.n) {
            memcpy(now.data + at, f->disk.data + at, PAGE);
        } else {
            memset(now.data + at, 0, PAGE);
        }
    }
    return now;
}

void disk_refuse(struct inode *f)
{
    if (f->mapped) {
        f->refused = bytes_of_file(f->path);
        f->heads.n = 0;
    }
    f->first = f->last = NULL;
}

void disk_stored_again(struct inode *f)
{
    f->refused.n = 0;
}

void disk_sync(struct inode *f)
{
    if (f == NULL) {
        return;
    }
    if (f->mapped) {
        f->disk = mapped_now(f);
        f->heads.n = 0;
    } else {
        apply_all(f, &f->disk);
    }
    f->first = f->last = NULL;
    f->there_on_disk = f->there_now;
}

void disk_unlink(const char *path)
{
    struct inode *f = disk_find(path, false);

    if (f != NULL) {
        f->there_now = false;
    }
}

void disk_sync_directory(void)
{
    unsigned i;

    for (i = 0; i < disk.n; i++) {
        disk.files[i].there_on_disk = disk.files[i].there_now;
    }
}

void disk_head_changed(const void *sector)
{
    unsigned i;

    for (i = 0; i < disk.n; i++) {
        struct inode *f = &disk.files[i];
        if (f->mapped && f->there_now) {
            bytes_put(&f->heads, sector, SECTOR, f->heads.n);
        }
    }
}

/* ---- The loss ----------------------------------------------------------------------- */

static void apply_some(struct inode *f, struct bytes *b)
{
    struct change *c;

    for (c = f->first; c != NULL; c = c->next) {
        size_t done = 0;
        if (c->kind == CHANGE_SIZE) {
            if (rnd() % 2 != 0) {
                bytes_resize(b, c->at);
            }
            continue;
        }
        /* Half of the writes whole, the others sector by sector. */
        bool whole = rnd() % 2 != 0;
        bool keep = rnd() % 2 != 0;
        while (done < c->n) {
            size_t at = c->at + done;
            size_t n = SECTOR - at % SECTOR;
            n = n < c->n - done ? n : c->n - done;
            if (whole ? keep : rnd() % 2 != 0) {
                bytes_put(b, c->data + done, n, at);
            }
            done += n;
        }
    }
}

static void mix_mapped(struct inode *f, struct bytes *b)
{
    struct bytes now = mapped_now(f);
    size_t heads = f->heads.n / SECTOR;
    size_t at;

    if (rnd() % 2 != 0 || b->n < 4096) {
        bytes_resize(b, now.n);
    }
    for (at = 0; at + SECTOR <= b->n && at + SECTOR <= now.n; at += SECTOR) {
        if (rnd() % 2 != 0) {
            memcpy(b->data + at, now.data + at, SECTOR);
        }
    }
    if (heads > 0 && rnd() % 3 != 0) {
        memcpy(b->data, f->heads.data + rnd() % heads * SECTOR, SECTOR);
    }
    free(now.data);
}

/* The next boot has another id than the one that the file may name. */
static void change_boot(struct bytes *b)
{
    uint64_t check;

    if (b->n < 4096) {
        return;
    }
    memcpy(&check, b->data + CHECK_AT, 8);
    if (XXH3_64bits_withSeed(b->data, CHECK_AT, 1) != check) {
        return; /* damaged, or empty: stays so */
    }
    b->data[BOOT_AT] ^= 0xff;
    check = XXH3_64bits_withSeed(b->data, CHECK_AT, 1);
    memcpy(b->data + CHECK_AT, &check, 8);
}

static void lose_file(struct inode *f, const char *to, enum disk_keep keep)
{
    struct bytes b = bytes_copy(&f->disk);

    if (keep == DISK_EVERYTHING && f->mapped && f->there_now) {
        free(b.data);
        b = mapped_now(f);
    } else if (keep == DISK_EVERYTHING) {
        apply_all(f, &b);
    } else if (keep == DISK_RANDOM && f->mapped && f->there_now) {
        mix_mapped(f, &b);
    } else if (keep == DISK_RANDOM) {
        apply_some(f, &b);
    }
    if (f->mapped) {
        change_boot(&b);
    }
    bytes_to_file(&b, to);
    free(b.data);
}

/* Of all the files that had this name, the one that has it afterwards. */
static struct inode *survivor(const char *path, enum disk_keep keep)
{
    struct inode *old = NULL;
    struct inode *now = NULL;
    unsigned i;

    for (i = 0; i < disk.n; i++) {
        struct inode *f = &disk.files[i];
        if (strcmp(f->path, path) == 0) {
            old = f->there_on_disk ? f : old;
            now = f->there_now ? f : now;
        }
    }
    switch (keep) {
        case DISK_NOTHING:
            return old;
        case DISK_EVERYTHING:
            return now;
        case DISK_RANDOM:
            break;
    }
    return rnd() % 2 != 0 ? now : old;
}

static bool first_of_its_name(unsigned i)
{
    unsigned k;

    for (k = 0; k < i; k++) {
        if (strcmp(disk.files[k].path, disk.files[i].path) == 0) {
            return false;
        }
    }
    return true;
}

void disk_lose(const char *out, enum disk_keep keep, uint64_t seed)
{
    unsigned i;

    disk.random = seed;
    if (mkdir(out, 0700) != 0) {
        give_up(out);
    }
    for (i = 0; i < disk.n; i++) {
        char to[2200];
        struct inode *f;
        if (!first_of_its_name(i)) {
            continue;
        }
        f = survivor(disk.files[i].path, keep);
        snprintf(to, sizeof to, "%s/%s", out,
                 disk.files[i].path + strlen(disk.dir));
        if (f != NULL) {
            lose_file(f, to, keep);
        }
    }
}
