/* The position file; see posfile.h. */
#define _GNU_SOURCE
#include "lib/format/posfile.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/base/statx.h"

#define HEAD_BYTES 4096
#define BOOT_AT 8
#define HEAD_CHECK_AT 24
#define USE_AT 32
#define LOST_AT 36
#define WRITING_AGAIN 256u
#define KEPT_AT 40
#define STAMP_AT 48
#define MISREAD_AT 56
#define SLOT_CHECK_AT 64
#define ORIGIN_AT 264
#define ENTRY_AT 296
#define NAME_AT 320
#define RELABELLED_AT 328
#define BIRTH_AT 336
#define DAMAGED_AT 344
#define FILE_SUM_AT 352
#define FILE_SEQUENCE_AT 360
#define TERM_AT 368
#define PERMS_AT 384
#define GROWTH 65536 /* bytes of hashes that are allocated at a time, but for the first */
#define SEED 1
#define SUMS_MAX 5 /* of all hashes, a millisecond apart, while a commit is changing them */

static_assert(sizeof(struct pos_slot) == SLOT_CHECK_AT, "as drawn");

struct stored_origin
{
    struct pos_origin origin;
    uint64_t check;
};

struct stored_entry
{
    struct log_place entry;
    uint64_t check;
};

static_assert(ORIGIN_AT + sizeof(struct stored_origin) == ENTRY_AT, "as drawn");

static const char magic[8] = {'F', 'L', 'O', 'P', 'O', 'S', '0', '1'};

enum use { USE_UNKNOWN, USE_OPEN, USE_CLOSED };

/* The boot id as it is written: 36 characters; only its hash matters here. */
static void read_boot_id(uint8_t out[16])
{
    char text[64];
    size_t n = read_string("/proc/sys/kernel/random/boot_id", text, sizeof text);
    XXH128_hash_t hash = XXH3_128bits(text, n);

    memcpy(out, &hash, 16);
    if (n == 0) {
        /* Unknown is never the same boot as unknown. */
        memset(out, 0, 16);
    }
}

static size_t slot_at(int slot)
{
    assert(slot == 0 || slot == 1);
    return slot == 0 ? 64 : 192;
}

static bool all_zero(const uint8_t *p, size_t n)
{
    size_t i;

    for (i = 0; i < n; i++) {
        if (p[i] != 0) {
            return false;
        }
    }
    return true;
}

/* ---- Mapping --------------------------------------------------------------- */

static int map_bytes(struct posfile *p, size_t bytes)
{
    void *map;
    int err = posix_fallocate(p->fd, 0, (off_t)bytes);

    if (err != 0) {
        return flo_file_error(err);
    }
    if (p->map == NULL) {
        map = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, p->fd, 0);
    } else {
        map = mremap(p->map, p->bytes, bytes, MREMAP_MAYMOVE);
    }
    if (map == MAP_FAILED) {
        return FLO_IO;
    }
    p->map = map;
    p->bytes = bytes;
    return FLO_OK;
}

static int map_head(struct posfile *p)
{
    void *head = mmap(NULL, HEAD_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, p->fd, 0);

    if (head == MAP_FAILED) {
        return FLO_IO;
    }
    p->head = head;
    return FLO_OK;
}

static int map_file(struct posfile *p)
{
    struct stat st;
    size_t bytes = HEAD_BYTES;

    if (fstat(p->fd, &st) != 0) {
        return FLO_IO;
    }
    if ((uint64_t)st.st_size > HEAD_BYTES) {
        bytes = (size_t)st.st_size & ~(size_t)(HEAD_BYTES - 1);
    }
    return map_bytes(p, bytes);
}

/* A head that is all zero is that of a file just made. */
static void check_head(struct posfile *p)
{
    uint8_t boot[16];
    uint64_t check;

    p->same_boot = false;
    if (all_zero(p->map, HEAD_CHECK_AT + 8)) {
        return;
    }
    memcpy(&check, p->map + HEAD_CHECK_AT, 8);
    if (memcmp(p->map, magic, sizeof magic) != 0 ||
        XXH3_64bits_withSeed(p->map, HEAD_CHECK_AT, SEED) != check) {
        p->damaged = true;
        return;
    }
    read_boot_id(boot);
    p->same_boot =
        memcmp(boot, p->map + BOOT_AT, 16) == 0 && !all_zero(boot, 16);
}

int posfile_open(struct posfile *p, const char *path)
{
    struct pos_slot slot;
    uint32_t use;
    int rc;

    *p = (struct posfile){.fd = -1};
    p->fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0660);
    if (p->fd < 0) {
        return flo_file_error(errno);
    }
    rc = map_file(p);
    rc = rc == FLO_OK ? map_head(p) : rc;
    if (rc != FLO_OK) {
        posfile_close(p);
        return rc;
    }
    check_head(p);
    memcpy(&use, p->map + USE_AT, sizeof use);
    p->was_open = use == USE_OPEN;
    if (posfile_load(p, 0, &slot) == FLO_CORRUPT ||
        posfile_load(p, 1, &slot) == FLO_CORRUPT) {
        p->damaged = true;
    }
    return FLO_OK;
}

static void set_use(struct posfile *p, uint32_t use)
{
    memcpy(p->map + USE_AT, &use, sizeof use);
}

void posfile_close(struct posfile *p)
{
    if (p->map != NULL && p->in_use) {
        set_use(p, USE_CLOSED);
    }
    if (p->map != NULL) {
        munmap(p->map, p->bytes);
    }
    if (p->head != NULL) {
        munmap(p->head, HEAD_BYTES);
    }
    if (p->fd >= 0) {
        close(p->fd);
    }
    *p = (struct posfile){.fd = -1};
}

/* ---- Slots -------------------------------------------------------------------- */

int posfile_load(const struct posfile *p, int slot, struct pos_slot *out)
{
    const uint8_t *at = p->map + slot_at(slot);
    uint64_t check;

    if (all_zero(at, SLOT_CHECK_AT + 8)) {
        return FLO_NOTFOUND;
    }
    memcpy(&check, at + SLOT_CHECK_AT, 8);
    if (XXH3_64bits_withSeed(at, SLOT_CHECK_AT, SEED) != check) {
        return FLO_CORRUPT;
    }
    memcpy(out, at, sizeof *out);
    return FLO_OK;
}

void posfile_store(struct posfile *p, int slot, const struct pos_slot *in)
{
    uint8_t *at = p->map + slot_at(slot);
    uint64_t check = XXH3_64bits_withSeed(in, sizeof *in, SEED);

    memcpy(p->map + FILE_SEQUENCE_AT, &in->sequence, sizeof in->sequence);
    memcpy(at, in, sizeof *in);
    __sync_synchronize();
    memcpy(at + SLOT_CHECK_AT, &check, 8);
    __sync_synchronize();
}

/* ---- Origin -------------------------------------------------------------------- */

static uint64_t origin_check(const struct pos_origin *o)
{
    return XXH3_64bits_withSeed(o, sizeof *o, SEED);
}

static struct pos_origin origin_if_valid(const struct stored_origin *s)
{
    return s->check == origin_check(&s->origin) ? s->origin
                                                : (struct pos_origin){0};
}

struct pos_origin posfile_origin(const struct posfile *p)
{
    struct stored_origin s;

    memcpy(&s, p->map + ORIGIN_AT, sizeof s);
    return origin_if_valid(&s);
}

/* Reads from a file that need not be open, and gives zeros if it is too short. It may be somebody's
 * own file of that name, even a pipe. */
static void peek(const char *path, void *out, size_t n, off_t at)
{
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);

    if (fd < 0 || pread(fd, out, n, at) != (ssize_t)n) {
        memset(out, 0, n);
    }
    if (fd >= 0) {
        close(fd);
    }
}

struct pos_origin posfile_origin_of(const char *path)
{
    struct stored_origin s;

    peek(path, &s, sizeof s, ORIGIN_AT);
    return origin_if_valid(&s);
}

void posfile_set_origin(struct posfile *p, const struct pos_origin *in)
{
    struct stored_origin s = {.origin = *in, .check = origin_check(in)};

    memcpy(p->map + ORIGIN_AT, &s, sizeof s);
    __sync_synchronize();
}

static uint64_t term_check(const struct pos_origin *o, uint64_t term)
{
    return XXH3_64bits_withSeed(o, offsetof(struct pos_origin, inode), term);
}

struct life posfile_life(const struct posfile *p)
{
    struct pos_origin o = posfile_origin(p);
    uint64_t stored[2];

    memcpy(stored, p->map + TERM_AT, sizeof stored);
    return (struct life){o.created, stored[1] == term_check(&o, stored[0]) ? stored[0] : 0};
}

struct life posfile_life_of(const char *path)
{
    uint8_t head[HEAD_BYTES];

    peek(path, head, sizeof head, 0);
    return posfile_life(&(struct posfile){.fd = -1, .map = head, .bytes = sizeof head});
}

void posfile_set_term(struct posfile *p, const struct pos_origin *o, uint64_t term)
{
    uint64_t stored[2] = {term, term_check(o, term)};

    memcpy(p->map + TERM_AT, stored, sizeof stored);
}

uint64_t posfile_name_hash(const char *name)
{
    return XXH3_64bits(name, strlen(name)) | 1;
}

uint64_t posfile_name_of(const char *path)
{
    uint64_t hash;

    peek(path, &hash, sizeof hash, NAME_AT);
    return hash;
}

void posfile_set_name(struct posfile *p, const char *name)
{
    uint64_t hash = posfile_name_hash(name);

    memcpy(p->map + NAME_AT, &hash, sizeof hash);
}

/* 0: not known. */
static uint64_t birth_of(int dir, const char *path)
{
    struct statx x = {0};

    if (statx(dir, path, AT_EMPTY_PATH, STATX_INO | STATX_BTIME, &x) != 0) {
        return 0;
    }
    return x.stx_ino ^ ((uint64_t)x.stx_btime.tv_sec * 1000000000 + x.stx_btime.tv_nsec);
}

void posfile_note_birth(struct posfile *p)
{
    uint64_t birth = birth_of(p->fd, "");

    memcpy(p->head + BIRTH_AT, &birth, sizeof birth);
}

bool posfile_is_copy(const char *path)
{
    uint64_t noted, birth = birth_of(AT_FDCWD, path);

    peek(path, &noted, sizeof noted, BIRTH_AT);
    return noted != 0 && birth != 0 && noted != birth && posfile_is_one(path);
}

bool posfile_is_one(const char *path)
{
    char head[sizeof magic];

    peek(path, head, sizeof head, 0);
    return memcmp(head, magic, sizeof magic) == 0;
}

/* ---- Entry --------------------------------------------------------------------- */

static uint64_t entry_check(const struct log_place *e)
{
    return XXH3_64bits_withSeed(e, sizeof *e, SEED);
}

struct log_place posfile_entry_of(const char *path)
{
    struct stored_entry s;

    peek(path, &s, sizeof s, ENTRY_AT);
    return s.check == entry_check(&s.entry) ? s.entry : (struct log_place){0};
}

void posfile_set_entry(const struct posfile *p, struct log_place in)
{
    struct stored_entry s = {.entry = in, .check = entry_check(&in)};

    memcpy(p->head + ENTRY_AT, &s, sizeof s);
}

/* ---- Hashes -------------------------------------------------------------------- */

uint64_t *posfile_hashes(const struct posfile *p)
{
    return (uint64_t *)(void *)(p->map + HEAD_BYTES);
}

uint32_t posfile_capacity(const struct posfile *p)
{
    return (uint32_t)((p->bytes - HEAD_BYTES) / 8);
}

/* Half as much again at least, so that the bases move to where no hash was. */
int posfile_reserve(struct posfile *p, uint32_t n_pages)
{
    size_t had = p->bytes - HEAD_BYTES, bytes = (size_t)n_pages * 16;
    int rc;

    if (bytes <= had) {
        return FLO_OK;
    }
    bytes = bytes > had + had / 2 ? bytes : had + had / 2;
    rc = map_bytes(p, HEAD_BYTES + (bytes <= HEAD_BYTES ? HEAD_BYTES : (bytes + GROWTH - 1) / GROWTH * GROWTH));
    if (rc == FLO_OK) {
        memcpy(p->map + p->bytes - had / 2, p->map + HEAD_BYTES + had / 2, had / 2);
    }
    return rc;
}

uint64_t posfile_hash(const struct posfile *p, uint32_t pgno)
{
    return p->map != NULL && pgno <= posfile_capacity(p)
               ? __atomic_load_n(&posfile_hashes(p)[pgno - 1], __ATOMIC_ACQUIRE) : 0;
}

static uint64_t base_entry(uint32_t pgno, const uint8_t salt[8], uint32_t base)
{
    return XXH3_64bits_withSeed(salt, 8, (uint64_t)pgno << 32 | base) >> 32 << 32 | base;
}

bool posfile_base(const struct posfile *p, uint32_t pgno, const uint8_t salt[8], uint32_t *base)
{
    uint64_t entry;

    if (p->map == NULL || pgno > posfile_capacity(p) / 2) {
        return false;
    }
    entry = posfile_hash(p, posfile_capacity(p) - pgno + 1);
    *base = (uint32_t)entry;
    return entry == base_entry(pgno, salt, *base);
}

void posfile_set_base(struct posfile *p, uint32_t pgno, const uint8_t salt[8])
{
    assert(pgno <= posfile_capacity(p) / 2);
    __atomic_store_n(&posfile_hashes(p)[posfile_capacity(p) - pgno],
                     base_entry(pgno, salt, (uint32_t)posfile_hash(p, pgno)), __ATOMIC_RELEASE);
}

/* Writes what was stored through the mapping too, on Linux; and needs no
 * address, which may be moving meanwhile. */
int posfile_sync(const struct posfile *p)
{
    return fsync(p->fd) == 0 ? FLO_OK : flo_file_error(errno);
}

/* ---- A reader's view --------------------------------------------------------------- */

void posfile_view_close(struct posfile_view *v)
{
    if (v->file.map != NULL) {
        munmap(v->file.map, v->file.bytes);
    }
    *v = (struct posfile_view){0};
}

/* The valid slots, the newest first. Returns how many. */
static int load_slots(const struct posfile *p, struct pos_slot out[2])
{
    int n = 0;

    for (int i = 0; i < 2; i++) {
        n += posfile_load(p, i, &out[n]) == FLO_OK;
    }
    if (n == 2 && out[0].sequence < out[1].sequence) {
        struct pos_slot older = out[0];

        out[0] = out[1];
        out[1] = older;
    }
    return n;
}

/* If it cannot be opened, what is mapped stays. */
void posfile_view_update(struct posfile_view *v, const char *database)
{
    char path[PATH_MAX];
    struct pos_slot slots[2];
    struct stat st;
    void *map = MAP_FAILED;
    int fd = -1;

    snprintf(path, sizeof path, "%s-pos", database);
    if (stat(path, &st) == 0 && (st.st_ino != v->inode || (size_t)st.st_size != v->file.bytes)) {
        fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    }
    if (fd >= 0) {
        if (fstat(fd, &st) == 0 && st.st_size >= HEAD_BYTES) {
            map = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_SHARED, fd, 0);
        }
        close(fd);
    }
    if (map != MAP_FAILED) {
        posfile_view_close(v);
        v->file = (struct posfile){.fd = -1, .map = map, .head = map, .bytes = (size_t)st.st_size};
        v->inode = st.st_ino;
    }
    if (v->file.map != NULL && load_slots(&v->file, slots) > 0 && page_size_valid(slots[0].page_size)) {
        v->page_size = slots[0].page_size;
    }
}

static bool is_reached(const struct posfile *p, const struct pos_slot *s)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < s->n_pages && i < posfile_capacity(p); i++) {
        sum ^= posfile_hash(p, i + 1);
    }
    return sum == s->checksum;
}

/* While commits go on, the hashes of a large database never stand still for a whole sum. But their
 * owner has just stored a position behind one that it had reached. */
bool posfile_view_position(struct posfile_view *v, struct pos_slot *out)
{
    struct posfile *p = &v->file;
    struct pos_slot slots[2], later[2];

    if (p->map != NULL) {
        check_head(p);
    }
    for (int look = 0; look < SUMS_MAX && p->same_boot; look++) {
        int n = load_slots(p, slots);

        for (int i = 0; i < n; i++) {
            if (is_reached(p, &slots[i])) {
                *out = slots[i];
                return true;
            }
        }
        if (n > 0 && load_slots(p, later) == 2 && later[0].sequence > slots[0].sequence && later[1].txid != 0) {
            *out = later[1];
            return true;
        }
        sleep_ms(1);
    }
    return false;
}

/* ---- What the disk may have lost --------------------------------------------------- */

static uint32_t *lost_of(const struct posfile *p)
{
    return (uint32_t *)(void *)(p->head + LOST_AT);
}

int posfile_lost(const struct posfile *p)
{
    return (int)(__atomic_load_n(lost_of(p), __ATOMIC_ACQUIRE) & ~WRITING_AGAIN);
}

void posfile_set_lost(const struct posfile *p, int why)
{
    __atomic_store_n(lost_of(p), (uint32_t)why, __ATOMIC_RELEASE);
}

/* A page that the disk has refused counts as written, until somebody stores into it. */
void posfile_write_again(struct posfile *p)
{
    __atomic_fetch_or(lost_of(p), WRITING_AGAIN, __ATOMIC_ACQ_REL);
    for (size_t at = 0; at < p->bytes; at += HEAD_BYTES) {
        volatile uint8_t *first = p->map + at;

        *first = *first;
    }
}

bool posfile_written_again(struct posfile *p)
{
    uint32_t lost = (uint32_t)posfile_lost(p) | WRITING_AGAIN;

    return __atomic_compare_exchange_n(lost_of(p), &lost, FLO_OK, false, __ATOMIC_ACQ_REL,
                                       __ATOMIC_ACQUIRE);
}

static void poke(const char *path, uint32_t value, off_t at)
{
    int fd = open(path, O_WRONLY | O_CLOEXEC);

    if (fd >= 0) {
        (void)!pwrite(fd, &value, sizeof value, at);
        close(fd);
    }
}

void posfile_note_lost(const char *path, int why)
{
    poke(path, (uint32_t)why, LOST_AT);
}

bool posfile_marks_damage(const struct posfile *p)
{
    return !p->damaged && !all_zero(p->head + DAMAGED_AT, sizeof(uint32_t));
}

void posfile_mark_damage(const char *path, bool is_damaged)
{
    if (posfile_is_one(path)) {
        poke(path, is_damaged, DAMAGED_AT);
    }
}

void posfile_set_boot(struct posfile *p)
{
    uint8_t head[HEAD_CHECK_AT];
    uint64_t check;

    memcpy(head, magic, sizeof magic);
    read_boot_id(head + BOOT_AT);
    check = XXH3_64bits_withSeed(head, sizeof head, SEED);
    memcpy(p->map, head, sizeof head);
    memcpy(p->map + HEAD_CHECK_AT, &check, 8);
    set_use(p, USE_OPEN);
    p->in_use = true;
    __sync_synchronize();
    p->same_boot = true;
}

uint64_t posfile_kept(const struct posfile *p)
{
    uint64_t content;

    memcpy(&content, p->map + KEPT_AT, sizeof content);
    return content;
}

void posfile_set_kept(struct posfile *p, uint64_t content)
{
    memcpy(p->map + KEPT_AT, &content, sizeof content);
}

uint64_t posfile_stamp(const struct posfile *p)
{
    return __atomic_load_n((uint64_t *)(void *)(p->head + STAMP_AT), __ATOMIC_ACQUIRE);
}

void posfile_set_stamp(const struct posfile *p, uint64_t stamp)
{
    __atomic_store_n((uint64_t *)(void *)(p->head + STAMP_AT), stamp, __ATOMIC_RELEASE);
}

uint64_t posfile_file_sum(const struct posfile *p)
{
    return __atomic_load_n((uint64_t *)(void *)(p->head + FILE_SUM_AT), __ATOMIC_ACQUIRE);
}

void posfile_set_file_sum(const struct posfile *p, uint64_t sum)
{
    __atomic_store_n((uint64_t *)(void *)(p->head + FILE_SUM_AT), sum, __ATOMIC_RELEASE);
}

/* After a power loss, the two files may be of different moments. */
void posfile_check_file_sum(const struct posfile *p)
{
    bool is_valid = !p->damaged && posfile_stamp(p) != 0 && (p->same_boot || !p->was_open);
    struct pos_slot s;
    uint64_t sequence;

    memcpy(&sequence, p->head + FILE_SEQUENCE_AT, sizeof sequence);
    for (int i = 0; i < 2; i++) {
        is_valid &= posfile_load(p, i, &s) != FLO_OK || s.sequence <= sequence;
    }
    if (!is_valid) {
        posfile_set_file_sum(p, 0);
    }
}

struct pos_perms *posfile_perms(const struct posfile *p)
{
    return (void *)(p->head + PERMS_AT);
}

uint64_t posfile_relabelled(const struct posfile *p)
{
    uint64_t time;

    memcpy(&time, p->head + RELABELLED_AT, sizeof time);
    return time;
}

void posfile_set_relabelled(const struct posfile *p, uint64_t time)
{
    memcpy(p->head + RELABELLED_AT, &time, sizeof time);
}

uint64_t posfile_misread(const struct posfile *p)
{
    return __atomic_load_n((uint64_t *)(void *)(p->head + MISREAD_AT), __ATOMIC_ACQUIRE);
}

void posfile_set_misread(const struct posfile *p, uint64_t schema)
{
    __atomic_store_n((uint64_t *)(void *)(p->head + MISREAD_AT), schema, __ATOMIC_RELEASE);
}

static enum posfile_subject subject_of(const struct posfile *p)
{
    enum posfile_subject subject = POSFILE_NOTHING;
    struct pos_slot s;

    for (int i = 0; i < 2; i++) {
        if (posfile_load(p, i, &s) != FLO_OK || s.n_pages == 0) {
            continue;
        }
        if (s.txid != 0) {
            return POSFILE_CLUSTER;
        }
        subject = POSFILE_CONTENT;
    }
    return subject;
}

enum posfile_subject posfile_look(const char *path)
{
    uint8_t head[HEAD_BYTES];
    struct posfile p = {.fd = -1, .map = head, .bytes = sizeof head};

    peek(path, head, sizeof head, 0);
    return subject_of(&p);
}

int posfile_slots_of(const char *path, uint64_t inode, struct pos_slot out[2])
{
    uint8_t head[HEAD_BYTES];
    struct posfile p = {.fd = -1, .map = head, .bytes = sizeof head};

    peek(path, head, sizeof head, 0);
    return posfile_origin(&p).inode == inode ? load_slots(&p, out) : 0;
}

/* Older releases noted no name. */
bool posfile_predates_boot(const char *path, uint64_t inode)
{
    uint8_t head[HEAD_BYTES];
    struct posfile p = {.fd = -1, .map = head, .bytes = sizeof head};

    peek(path, head, sizeof head, 0);
    check_head(&p);
    return !p.same_boot && inode != 0 && posfile_origin(&p).inode == inode;
}

bool posfile_describes(const char *path, const char *name, uint64_t inode)
{
    uint8_t head[HEAD_BYTES];
    struct posfile p = {.fd = -1, .map = head, .bytes = sizeof head};
    uint64_t noted;

    peek(path, head, sizeof head, 0);
    memcpy(&noted, head + NAME_AT, sizeof noted);
    return (noted == 0 || noted == posfile_name_hash(name)) && posfile_origin(&p).inode == inode &&
           subject_of(&p) != POSFILE_NOTHING;
}
