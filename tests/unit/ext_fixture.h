/* What the tests of the extension share: it is loaded into the system's SQLite, and each test has
 * a node directory of its own with a fake daemon (fake_daemon.h) in it.
 *
 * Loads ext/flotilla.so of TEST_BUILDDIR (default: this directory). */
#ifndef FLOTILLA_EXT_FIXTURE_H
#define FLOTILLA_EXT_FIXTURE_H

#include <stdint.h>
#include <sys/types.h>

#include <sqlite3.h>

#include "lib/base/clock.h"
#include "tests/unit/fake_daemon.h"

extern struct fake *fake;
extern pid_t daemon_pid;
extern char top[64];   /* temporary directory */
extern char node[256]; /* node directory in it */
extern char so[4096];  /* the extension */

/* ---- main ------------------------------------------------------------------------------- */

/* main() calls this first. An argument is the name of a single test. */
void ext_main(int argc, char **argv);
int group_setup(void **state);
int group_teardown(void **state);
int setup(void **state);
int teardown(void **state);

#define EXT_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

/* ---- helpers ---------------------------------------------------------------------------- */

void stop_daemon(void);

/* A database of the node. */
sqlite3 *open_flags(const char *name, int flags);
sqlite3 *open_app(void);
/* app.db with a table t of n rows. */
sqlite3 *app_with_rows(int n);

/* The extended result code. */
int run(sqlite3 *db, const char *text);
void ok(sqlite3 *db, const char *text);
/* The first column of the first row, as text; "NULL", "none". */
const char *text_of(sqlite3 *db, const char *sql);
int number(sqlite3 *db, const char *sql);

bool is_there(const char *name);
void no_journal(void);
void assert_wal_never_early(void);
/* After anything that failed: nothing half done, and it goes on. */
void assert_usable(sqlite3 *db, int rows);

/* ---- waiting ---------------------------------------------------------------------------- */

/* For a short busy timeout, or none: the daemon still has a grace to answer in, and SQLITE_BUSY
 * is right only if it did not. Then try again. Returns the number of tries. */
int ok_in_grace(sqlite3 *db, const char *sql, int grace_ms);

/* SQLITE_BUSY comes when the timeout has passed once, and not twice; without
 * one, when the lock was asked for once and was not free. */
void waits_once(sqlite3 *db, const char *begin, int timeout_ms);

/* A busy handler that allows *limit more tries. How often it was called, and its last count: */
int custom_handler(void *limit, int count);
extern int handler_calls, handler_last;

#endif
