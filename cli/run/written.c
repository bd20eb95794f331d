/* See written.h. */
#include "cli/run/written.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/directory/db_place.h"

#define SET_VARIABLE "FLOTILLA_RUN_WRITTEN"
#define SET_SEALS (F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_SEAL)
#define SET_WORDS (1u << 17) /* 1 MiB, of which only the touched pages take memory */
#define LINKS_MAX 8

/* Holds the first path that is put into it. */
struct slot
{
    _Atomic uint64_t hash; /* of path; claims the slot */
    _Atomic bool is_filled;
    char path[DB_PATH_BYTES];
};

static struct set
{
    struct slot nodes[WRITTEN_NODES_MAX];
    _Atomic uint64_t words[SET_WORDS];
    struct slot outside; /* a database that is below no node's directory */
    _Atomic bool has_replica;
} *set;

static bool map(int fd)
{
    void *memory = mmap(NULL, sizeof *set, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);

    set = memory != MAP_FAILED ? memory : NULL;
    return set != NULL;
}

bool written_create(bool for_preload)
{
    int fd = memfd_create("flotilla-written", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    char path[64];

    if (fd < 0) {
        return false;
    }
    if (ftruncate(fd, sizeof *set) != 0 || fcntl(fd, F_ADD_SEALS, SET_SEALS) != 0 || !map(fd)) {
        close(fd);
        return false;
    }
    snprintf(path, sizeof path, "/proc/%d/fd/%d", (int)getpid(), fd);
    return !for_preload || setenv(SET_VARIABLE, path, 1) == 0;
}

/* In another pid namespace the path leads to another file, which its size and seals give away.
 * open() would be the preloaded library's own. */
void written_attach(void)
{
    const char *path = getenv(SET_VARIABLE);
    struct stat st;
    int fd;

    if (path == NULL || db_stat(path, &st) != 0 || st.st_size != sizeof *set) {
        return;
    }
    fd = (int)syscall(SYS_openat, AT_FDCWD, path, O_RDWR | O_CLOEXEC);
    if (fd >= 0) {
        int seals = fcntl(fd, F_GET_SEALS);

        if (seals > 0 && (seals & SET_SEALS) == SET_SEALS) {
            (void)map(fd);
        }
        close(fd);
    }
}

/* ---- The set ------------------------------------------------------------------------------- */

/* The low bits of a hash choose a word, and its high bits choose three bits in that word. */
static uint64_t bits_of(uint64_t hash)
{
    return 1ull << (hash >> 58) | 1ull << (hash >> 52 & 63) | 1ull << (hash >> 46 & 63);
}

static void add(const char *path, size_t n, enum local_choice choice)
{
    uint64_t hash = XXH64(path, n, choice);

    set->words[hash % SET_WORDS] |= bits_of(hash);
}

static bool has(const char *path, enum local_choice choice)
{
    uint64_t hash = XXH64(path, strlen(path), choice);

    return (set->words[hash % SET_WORDS] & bits_of(hash)) == bits_of(hash);
}

enum local_choice written_choose(const char *path)
{
    if (has(path, LOCAL_TAKE)) {
        return LOCAL_TAKE;
    }
    return has(path, LOCAL_ASK_BELOW) ? LOCAL_ASK_BELOW : LOCAL_SKIP;
}

/* False: the slot has another path, or this one is too long. */
static bool put(struct slot *slot, const char *path, size_t n)
{
    uint64_t hash = XXH64(path, n, 0) | 1, unclaimed = 0;

    if (n < DB_PATH_BYTES && atomic_compare_exchange_strong(&slot->hash, &unclaimed, hash)) {
        memcpy(slot->path, path, n);
        slot->is_filled = true;
    }
    return slot->hash == hash;
}

static bool get(const struct slot *slot, char path[DB_PATH_BYTES])
{
    if (!slot->is_filled) {
        return false;
    }
    memcpy(path, slot->path, DB_PATH_BYTES);
    path[DB_PATH_BYTES - 1] = '\0'; /* the program can write to this memory */
    return true;
}

static void add_node(const char *dir, size_t n)
{
    for (unsigned i = 0; i < WRITTEN_NODES_MAX && !put(&set->nodes[i], dir, n); i++) {
    }
}

bool written_node(unsigned i, char dir[DB_PATH_BYTES])
{
    return set != NULL && get(&set->nodes[i], dir);
}

bool written_only_outside(char database[DB_PATH_BYTES])
{
    return set != NULL && !set->has_replica && get(&set->outside, database);
}

/* ---- Operations ---------------------------------------------------------------------------- */

/* realpath() fails on a link to a file that the program is about to create. */
static bool resolve(char path[PATH_MAX], bool follows)
{
    for (int i = 0; i < LINKS_MAX && file_resolve(path, false); i++) {
        char target[DB_PATH_BYTES];
        ssize_t n = follows ? readlink(path, target, sizeof target - 1) : -1;
        char *at;

        if (n <= 0) {
            return true;
        }
        target[n] = '\0';
        at = target[0] == '/' ? path : strrchr(path, '/') + 1;
        if (at - path + n >= PATH_MAX) {
            return false;
        }
        stpcpy(at, target);
    }
    return false;
}

static bool find_target(const struct file_op *op, char path[PATH_MAX])
{
    bool opens = op->verb == FILE_OPEN && (op->flags & O_ACCMODE) != O_RDONLY;
    char *end;

    if (!opens && op->verb != FILE_RENAME && op->verb != FILE_LINK) {
        return false;
    }
    for (end = stpcpy(path, opens ? op->from : op->to); end > path && end[-1] == '/';) {
        *--end = '\0';
    }
    return resolve(path, opens);
}

/* A database shows by its journal or WAL. A look at its header would drop the program's locks. */
static void note_database(const char *path, bool is_below_node)
{
    size_t n = db_side_file(path);

    if (n == 0 || (strcmp(path + n, "-wal") != 0 && strcmp(path + n, "-journal") != 0)) {
        return;
    }
    if (is_below_node) {
        set->has_replica = true;
    } else {
        (void)put(&set->outside, path, n);
    }
}

void written_note(const struct file_op *op)
{
    char path[PATH_MAX];
    const char *name;
    enum file_role role;

    if (set == NULL || !find_target(op, path)) {
        return;
    }
    name = db_below_node(path);
    note_database(path, name != NULL);
    if (name == NULL) {
        return;
    }
    role = file_role_of(path);
    if (role == IS_FOLDER && (op->verb != FILE_RENAME || (op->flags & RENAME_NOREPLACE) != 0)) {
        return; /* `mv FILE FOLDER` tries that first, and has not written all of the folder */
    }
    add(path, strlen(path), LOCAL_TAKE);
    for (const char *slash = strchr(name, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        add(path, (size_t)(slash - path), LOCAL_ASK_BELOW);
    }
    if (role != IS_REPLICA && role != IS_SIDE_FILE) {
        add_node(path, (size_t)(name - 1 - path));
    }
}
