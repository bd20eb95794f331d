/* The replicated files that are open in this process, and which of them a connection
 * means. */
#include "ext/internal.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

static struct replicated *registry;
static uint64_t last_id;

void registry_enter(void)
{
    sqlite3_mutex_enter(sqlite3_mutex_alloc(SQLITE_MUTEX_STATIC_VFS2));
}

void registry_leave(void)
{
    sqlite3_mutex_leave(sqlite3_mutex_alloc(SQLITE_MUTEX_STATIC_VFS2));
}

struct replicated *registry_first(void)
{
    return registry;
}

void registry_add(struct replicated *r)
{
    registry_enter();
    r->id = ++last_id;
    r->next = registry;
    registry = r;
    registry_leave();
}

void registry_remove(struct replicated *r)
{
    struct replicated **p;

    registry_enter();
    for (p = &registry; *p != NULL; p = &(*p)->next) {
        if (*p == r) {
            *p = r->next;
            break;
        }
    }
    registry_leave();
}

/* ---- The owner of a WAL or a journal ------------------------------------------------ */

/* SQLite locks the database before it opens what belongs to it. */
static thread_local uint64_t last_used;

void registry_note_use(const struct replicated *r)
{
    last_used = r->id;
}

/* Is this path that of the database with some ending? */
static bool belongs_to(const char *path, const struct replicated *r)
{
    size_t n = strlen(r->path);

    return strncmp(path, r->path, n) == 0 && path[n] == '-';
}

/* A connection opens its WAL once, right after it has locked the database. */
static bool opens_wal(const struct replicated *r)
{
    return r->locked && (r->wal == NULL || r->id == last_used);
}

/* id 0: any. */
static struct replicated *find_owner(const char *path, bool is_wal, uint64_t id)
{
    for (struct replicated *r = registry; r != NULL; r = r->next) {
        if ((id == 0 || r->id == id) && belongs_to(path, r) && (!is_wal || opens_wal(r))) {
            return r;
        }
    }
    return NULL;
}

/* This thread's connection comes first, because other threads change theirs without a lock. */
struct replicated *registry_owner_of(const char *path, bool is_wal)
{
    struct replicated *found;

    registry_enter();
    found = find_owner(path, is_wal, last_used);
    if (found == NULL) {
        found = find_owner(path, is_wal, 0);
    }
    registry_leave();
    if (is_wal) {
        last_used = 0; /* the next one that this thread opens is another connection's */
    }
    return found;
}

/* ---- What a connection means ---------------------------------------------------------- */

/* The database with that name, if it is one of ours. */
static struct replicated *named(sqlite3 *db, const char *schema)
{
    sqlite3_file *f = NULL;

    if (sqlite3_file_control(db, schema, SQLITE_FCNTL_FILE_POINTER, &f) !=
            SQLITE_OK || f == NULL || !replicated_is_ours(f)) {
        return NULL;
    }
    return (struct replicated *)f->pMethods;
}

bool replicated_is_main(sqlite3 *db)
{
    return named(db, "main") != NULL;
}

/* SQLite before 3.39 does not tell the names of what is attached. This misses a shared cache
 * that another connection has used since. */
static struct replicated *oldest_used_by(sqlite3 *db, uint64_t after_id)
{
    struct replicated *oldest = NULL;

    registry_enter();
    for (struct replicated *r = registry; r != NULL; r = r->next) {
        if (r->pdb != NULL && *r->pdb == db && r->id > after_id) {
            oldest = r; /* the list is newest first */
        }
    }
    registry_leave();
    return oldest;
}

struct replicated *replicated_after(sqlite3 *db, const struct replicated *r)
{
#if SQLITE_VERSION_NUMBER >= 3039000
    if (sqlite3_libversion_number() >= 3039000) {
        bool is_next = r == NULL;
        const char *schema;

        for (int i = 0; (schema = sqlite3_db_name(db, i)) != NULL; i++) {
            struct replicated *found = named(db, schema);

            if (found != NULL && is_next) {
                return found;
            }
            is_next = is_next || found == r;
        }
        return NULL;
    }
#endif
    return oldest_used_by(db, r != NULL ? r->id : 0);
}

struct replicated *replicated_of(sqlite3 *db)
{
    struct replicated *r = named(db, "main");

    return r != NULL ? r : replicated_after(db, NULL);
}

void replicated_error(struct replicated *r, int log_code, const char *format,
                      ...)
{
    char text[sizeof r->error];
    va_list ap;

    if (r->is_guessing) { /* nothing has failed */
        return;
    }
    va_start(ap, format);
    vsnprintf(text, sizeof text, format, ap);
    va_end(ap);
    registry_enter();
    memcpy(r->error, text, sizeof text);
    registry_leave();
    r->explained = true;
    if (log_code != 0) {
        sqlite3_log(log_code, "flotilla: %s%s: %s", db_label(r->db), db_ending(r->db), text);
    }
}
