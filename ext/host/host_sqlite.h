/* The host program's SQLite, which the extension calls.
 *
 * SQLite hands a table of its routines to each extension, and sqlite3ext.h makes every
 * call one through sqlite3_api. But a routine that SQLite was built without is a null
 * pointer there, and the table of an older release is shorter. So the extension has a
 * table of its own, with the routines that it uses and no others: what is not listed here
 * does not compile, and what is listed was checked when the extension was loaded.
 *
 * Included before everything else where lib/ is compiled into flotilla.so: its calls then
 * go to the host's SQLite, too. */
#ifndef FLOTILLA_EXT_HOST_SQLITE_H
#define FLOTILLA_EXT_HOST_SQLITE_H

#include <sqlite3ext.h>

/* As the members of sqlite3_api_routines are called. */
#define HOST_ROUTINES(R)                                                                     \
    R(auto_extension) R(backup_finish) R(backup_init) R(backup_step) R(busy_handler)         \
    R(busy_timeout) R(close) R(column_count) R(column_int) R(column_text)                    \
    R(context_db_handle) R(create_filename) R(create_function_v2) R(create_module)           \
    R(db_config) R(db_filename) R(db_readonly) R(db_status) R(declare_vtab) R(errmsg)        \
    R(errstr) R(exec) R(extended_result_codes) R(file_control) R(finalize) R(free)           \
    R(free_filename) R(get_autocommit) R(interruptx) R(libversion_number) R(log) R(malloc)   \
    R(malloc64) R(mprintf) R(msize) R(next_stmt) R(open_v2) R(prepare_v2) R(randomness)      \
    R(result_error) R(result_error_nomem) R(result_int) R(result_int64) R(result_text)       \
    R(sql) R(step) R(stmt_busy) R(stmt_readonly) R(stricmp) R(strnicmp) R(txn_state)         \
    R(uri_boolean) R(uri_key) R(uri_parameter) R(value_bytes) R(value_int64) R(value_text)   \
    R(value_type) R(vfs_find) R(vfs_register) R(vtab_collation) R(vtab_config)               \
    R(wal_autocheckpoint) R(wal_checkpoint_v2) R(changes64) R(total_changes64)               \
    R(last_insert_rowid) R(set_last_insert_rowid) R(db_release_memory) R(user_data)          \
    R(commit_hook) R(rollback_hook) R(update_hook) R(create_collation) R(reset)

/* An SQLite for one thread has none: then they are ours. */
#define HOST_MUTEX_ROUTINES(R)                                                               \
    R(mutex_alloc) R(mutex_enter) R(mutex_free) R(mutex_leave) R(mutex_try)

/* Null before 3.39: callers ask for the version first. */
#if SQLITE_VERSION_NUMBER >= 3039000
#define HOST_ROUTINES_3_39(R) R(db_name)
#else
#define HOST_ROUTINES_3_39(R)
#endif

struct host_sqlite
{
#define HOST_MEMBER(name) typeof(((sqlite3_api_routines *)0)->name) name;
    HOST_ROUTINES(HOST_MEMBER)
    HOST_MUTEX_ROUTINES(HOST_MEMBER)
    HOST_ROUTINES_3_39(HOST_MEMBER)
#undef HOST_MEMBER
};

extern struct host_sqlite host_sqlite;
#define sqlite3_api (&host_sqlite)

/* Call this SQLite from now on. SQLITE_OK; or SQLITE_ERROR, and *error, the caller's to free,
 * says why not and what to do: nothing has changed then. */
int host_sqlite_use(const sqlite3_api_routines *api, char **error);

#endif
