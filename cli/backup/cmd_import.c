/* flotilla import: make an existing SQLite file a replicated database (import_run.c). Until it is
 * committed, every reader on every node sees an empty database, then all of it at once. */
#include "cli/base/cli.h"
#include "cli/backup/import.h"
#include "cli/base/own_sqlite.h"

static const char usage[] =
    "usage: flotilla import FILE DB [--dir D | --nodes HOST:PORT,…] [--node N]\n"
    "                       [--no-check] [--timeout S] [-o table|json]\n"
    "\n"
    "Make an SQLite file a replicated database. Readers see an empty database\n"
    "until all of it is there.\n"
    "\n"
    "  FILE             an SQLite database; it is only read\n"
    "  DB               the name it gets; a database of that name must be empty:\n"
    "                   'flotilla restore' replaces one that is not\n"
    "  --node N         through this node; else through any that runs here\n"
    "  --no-check       do not run PRAGMA quick_check on FILE\n"
    "  --timeout S      seconds to wait for other writers (default 30)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if it is committed, 1 if refused or failed (run it again), 3 if\n"
    "no node answers, 4 if it is not known whether it is committed.\n";

int cmd_import(int argc, char **argv)
{
    struct args a;
    int rc = args_parse(&a, argc, argv, IMPORT_OPTIONS | ARG_TWO_WORDS, "import", usage);

    if (rc != -1) {
        return rc;
    }
    if (!a.no_check && !own_sqlite_choose(&a)) {
        return CLI_USAGE;
    }
    args_place_database(&a, 1);
    return import_file(&a, "import", NULL);
}
