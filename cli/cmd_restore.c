/* flotilla restore: replace the content of a replicated database by that of an SQLite file
 * (import_run.c). Until it is committed, every reader on every node has the old content, then all
 * of the new. */
#include <stdlib.h>
#include <unistd.h>

#include "cli/cli.h"
#include "cli/import.h"

static const char usage[] =
    "usage: flotilla restore FILE DB [--yes] [--dir D | --nodes HOST:PORT,…]\n"
    "                        [--node N] [--no-check] [--timeout S]\n"
    "                        [-o table|json]\n"
    "\n"
    "Replace the content of a database by that of an SQLite file, for example a\n"
    "backup, on all nodes. Others read what was there until all of it is replaced.\n"
    "A database that is not there is made.\n"
    "\n"
    "  FILE             an SQLite database; it is only read\n"
    "  DB               the name of the database\n"
    "  --yes            do not ask; without a terminal it has to be given, unless\n"
    "                   DB is new or empty\n"
    "  --node N         through this node; else through any that runs here\n"
    "  --no-check       do not run PRAGMA quick_check on FILE\n"
    "  --timeout S      wait so many seconds for others who write (default 30)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if it is committed, 1 if refused or failed (all is as before), 3 if\n"
    "no node answers, 4 if it is not known whether it is committed.\n";

/* What this node's replica has: "1.2 MiB, 3 tables"; malloc'd. NULL: nothing. */
static char *describe(const struct import_into *into)
{
    char *size, *text = NULL;
    uint32_t n = 0, tables = 0, pages = 0, page_size = 0;
    sqlite3 *db = NULL;

    if (sqlite3_open_v2(into->path, &db, SQLITE_OPEN_READONLY, NULL) == SQLITE_OK &&
        query_number(db, "SELECT count(*) FROM sqlite_schema", &n) && n > 0 &&
        query_number(db, "SELECT count(*) FROM sqlite_schema WHERE type = 'table'", &tables) &&
        query_number(db, "PRAGMA page_count", &pages) &&
        query_number(db, "PRAGMA page_size", &page_size)) {
        size = format_bytes((uint64_t)pages * page_size);
        text = format("%s, %u table%s", size, tables, tables == 1 ? "" : "s");
        free(size);
    }
    (void)sqlite3_close(db);
    return text;
}

static bool confirmed(const char *name, const char *what, const char *file)
{
    if (!isatty(STDIN_FILENO)) {
        complain("%s (%s) would be replaced on all nodes by %s: --yes does it", name, what, file);
        return false;
    }
    say(stderr, "This replaces %s (%s) on all nodes by %s.", name, what, file);
    return confirm_loss("its name", name, "nothing was replaced");
}

/* Only what was named is written over: one that is empty now must be so when it is locked. */
static int ask(struct import_into *into, const struct args *a)
{
    char *what = describe(into);

    into->replace = a->yes || (what != NULL && confirmed(into->name, what, a->words[0]));
    if (!into->replace && what != NULL) {
        free(what);
        return CLI_REFUSED;
    }
    free(what);
    return CLI_OK;
}

int cmd_restore(int argc, char **argv)
{
    return import_run(argc, argv, ARG_YES, "restore", usage, ask);
}
