/* What SQLite's pager keeps to itself: a file's locking mode, whether its transaction has changed a page, and the
 * function by which it gets pages.
 *
 * With locking_mode=EXCLUSIVE SQLite would lock everybody else out, the daemon first of
 * all. A PRAGMA is told to the file that it names, and refused there (options.c). But one
 * without a schema's name is told to the main database's file only, and changes all that
 * are attached; and SQLite can be built to begin with that mode. No function can take it
 * back while a schema is being read, which is when a database is first locked.
 *
 * So it is put back where SQLite has it. That is a byte of its Pager, which lies at the same
 * distance before the Pager's sqlite3_file in each connection of a build, and is found out at
 * loading, as in sqlite_private.c: the PRAGMA changes it on a connection made for that.
 *
 * A file that another VFS opens, in front of the default one, is not the Pager's. The path,
 * which SQLite has behind its file, is at another distance then, and the mode is left alone.
 * So it is if the byte was not found. SQLite is then refused its exclusive lock, and the statement fails. */
#include "ext/internal.h"

#include <stddef.h>
#include <string.h>

#include "lib/replica/replica.h"

#define NO_FILE "/dev/null"
#define PAGER_BYTES_MAX 2048
#define STATE_BEHIND_MAX 32

enum { PAGER_WRITER_LOCKED = 2, PAGER_WRITER_CACHEMOD = 3 }; /* of Pager.eState */

/* From a Pager's file back to the mode, and on to the path; from the mode on to the state. 0: not known. */
static size_t mode_before, path_behind, state_behind;

/* A Pager begins with a pointer and the mode. From the mode on to its getter: as guessed, and once proved. */
#define MODE_AT sizeof(void *)
static size_t guessed_getter, getter_behind;
static pager_getter *plain_getter;
static void *scratch_pager;
static bool was_asked;

static void set_mode(sqlite3 *db, bool exclusive)
{
    (void)sqlite3_exec(db, exclusive ? "PRAGMA main.locking_mode=exclusive"
                                     : "PRAGMA main.locking_mode=normal", NULL, NULL, NULL);
}

/* The nearest byte that follows the PRAGMA: nothing before the Pager is looked at. */
static size_t find_mode(sqlite3 *db, const uint8_t *file)
{
    set_mode(db, true);
    for (size_t n = 1; n < PAGER_BYTES_MAX; n++) {
        if (file[-(ptrdiff_t)n] == 1) {
            set_mode(db, false);
            if (file[-(ptrdiff_t)n] == 0) {
                return n;
            }
            set_mode(db, true);
        }
    }
    return 0;
}

/* The last word that changes when pages are mapped instead of read. */
static size_t find_getter(sqlite3 *db, const uint8_t *mode)
{
    uint8_t mapped[PAGER_BYTES_MAX];
    size_t found = 0;

    (void)sqlite3_exec(db, "PRAGMA main.mmap_size=65536", NULL, NULL, NULL); /* after a failure, no word changes */
    memcpy(mapped, mode, mode_before);
    (void)sqlite3_exec(db, "PRAGMA main.mmap_size=0", NULL, NULL, NULL);
    for (size_t at = 0; at + sizeof(void *) <= mode_before; at += sizeof(void *)) {
        found = memcmp(mapped + at, mode + at, sizeof(void *)) != 0 ? at : found;
    }
    memcpy(&plain_getter, mode + found, sizeof plain_getter);
    return found;
}

bool pager_learn(void)
{
    sqlite3 *db = NULL;
    sqlite3_file *f = NULL;

    if (sqlite3_open_v2(NO_FILE, &db, SQLITE_OPEN_READONLY, REPLICA_VFS) == SQLITE_OK &&
        sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &f) == SQLITE_OK) {
        path_behind = (uintptr_t)sqlite3_db_filename(db, "main") - (uintptr_t)f;
        mode_before = find_mode(db, (const uint8_t *)f);
        guessed_getter = mode_before != 0 ? find_getter(db, (const uint8_t *)f - mode_before) : 0;
    }
    sqlite3_close(db);
    return mode_before != 0;
}

/* The byte that follows a transaction from its lock to its first change, and to its end. */
bool pager_learn_state(sqlite3 *scratch)
{
    static const char *const steps[] = {"BEGIN IMMEDIATE", "PRAGMA user_version = 1", "ROLLBACK"};
    uint8_t seen[3][STATE_BEHIND_MAX];
    sqlite3_file *f = NULL;

    if (mode_before < STATE_BEHIND_MAX ||
        sqlite3_file_control(scratch, "main", SQLITE_FCNTL_FILE_POINTER, &f) != SQLITE_OK) {
        return false;
    }
    for (size_t i = 0; i < 3; i++) {
        (void)sqlite3_exec(scratch, steps[i], NULL, NULL, NULL); /* after a failure, no byte fits */
        memcpy(seen[i], (uint8_t *)f - mode_before, STATE_BEHIND_MAX);
    }
    for (size_t at = 1; at < STATE_BEHIND_MAX && state_behind == 0; at++) {
        if (seen[0][at] == PAGER_WRITER_LOCKED && seen[1][at] == PAGER_WRITER_CACHEMOD &&
            seen[2][at] < PAGER_WRITER_LOCKED) {
            state_behind = at;
        }
    }
    return state_behind != 0;
}

static int marked_getter(void *pager, uint32_t pgno, void **page, int flags)
{
    was_asked = was_asked || (pager == scratch_pager && pgno == 2);
    return plain_getter(pager, pgno, page, flags);
}

/* The page is in the cache, as all of a database in memory are. */
bool pager_learn_getter(sqlite3 *scratch)
{
    sqlite3_file *f = NULL;
    pager_getter **getter;

    if (guessed_getter == 0 || sqlite3_file_control(scratch, "main", SQLITE_FCNTL_FILE_POINTER, &f) != SQLITE_OK) {
        return false;
    }
    scratch_pager = (uint8_t *)f - mode_before - MODE_AT;
    getter = (void *)((uint8_t *)f - mode_before + guessed_getter);
    if (*getter == plain_getter && plain_getter != NULL) {
        *getter = marked_getter;
        (void)sqlite3_exec(scratch, "SELECT * FROM t NOT INDEXED", NULL, NULL, NULL);
        *getter = plain_getter;
    }
    getter_behind = was_asked ? guessed_getter : 0;
    return was_asked;
}

pager_getter **pager_getter_of(uint8_t *mode)
{
    return mode != NULL && getter_behind != 0 ? (void *)(mode + getter_behind) : NULL;
}

sqlite3_file *pager_file(void *pager)
{
    return (void *)((uint8_t *)pager + MODE_AT + mode_before);
}

enum pager_changes pager_changes(const uint8_t *mode)
{
    if (mode == NULL || state_behind == 0) {
        return PAGER_NOT_KNOWN;
    }
    return mode[state_behind] >= PAGER_WRITER_CACHEMOD ? PAGER_CHANGED : PAGER_UNCHANGED;
}

/* Puts the pager in the state that follows a first change. If no page is dirty at COMMIT, SQLite then writes page 1. */
bool pager_mark_changed(uint8_t *mode)
{
    if (pager_changes(mode) == PAGER_UNCHANGED && mode[state_behind] == PAGER_WRITER_LOCKED) {
        mode[state_behind] = PAGER_WRITER_CACHEMOD;
    }
    return pager_changes(mode) == PAGER_CHANGED;
}

uint8_t *pager_locking_mode(sqlite3_file *f, const char *path)
{
    bool is_known = mode_before != 0 && (uintptr_t)path - (uintptr_t)f == path_behind;

    /* An immutable file is to the Pager a temporary one, and those are always exclusive. */
    return is_known && !sqlite3_uri_boolean(path, "immutable", 0)
               ? (uint8_t *)f - mode_before : NULL;
}
