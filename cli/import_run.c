/* What `flotilla import` and `flotilla restore` do; see import.h.
 *
 *   1. open the file, check it (import_source.c)
 *   2. find a node of this machine that answers (import_node.c)
 *   3. ask, if something will be replaced
 *   4. copy the file in one transaction, as any application of that node could
 *      (import_copy.c) */
#include <stdlib.h>

#include "cli/cli.h"
#include "cli/databases.h"
#include "cli/files.h"
#include "cli/import.h"
#include "core/wire.h"

/* The node's user could have root write over any database of the machine. */
static int check_replica(const char *path)
{
    return file_check_for_writing(path) && file_check_beside(path) ? CLI_OK : CLI_REFUSED;
}

static int run(struct source *s, const struct args *a, const char *command, import_ask *ask,
               unsigned timeout_s)
{
    char name[DB_NAME_MAX + 1], path[DB_PATH_BYTES];
    struct import_into into = {.path = path, .timeout_s = timeout_s};
    struct progress progress;
    struct imported im;
    char *dir = NULL;
    int rc = source_open(s, a->words[0], !a->no_check);

    if (rc == CLI_OK) {
        rc = import_find_node(a, &dir);
    }
    if (rc == CLI_OK) {
        import_name(dir, a->words[1], name);
        db_path(path, dir, name, "");
        into.name = db_label(name);
        rc = import_make_folder(dir, name, timeout_s) ? check_replica(path) : CLI_REFUSED;
    }
    if (rc == CLI_OK && ask != NULL) {
        rc = ask(&into, a);
    }
    if (rc == CLI_OK) {
        progress_begin(&progress, command);
        rc = import_copy(s, &into, &progress, &im);
    }
    if (rc == CLI_OK) {
        import_show(s, into.name, &im, progress_seconds(&progress), a->json);
    }
    free(dir);
    return rc;
}

int import_run(int argc, char **argv, unsigned more, const char *command, const char *usage,
               import_ask *ask)
{
    unsigned timeout_s = IMPORT_TIMEOUT_S;
    struct source s = {0};
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        more | ARG_WHERE | ARG_NODE | ARG_NO_CHECK | ARG_TIMEOUT | ARG_OUTPUT |
                            ARG_DATABASE | ARG_TWO_WORDS,
                        command, usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 1);
    if (!databases_check_text(command, a.words[1]) || args_timeout(&a, command, &timeout_s) != CLI_OK) {
        return CLI_USAGE;
    }
    rc = run(&s, &a, command, ask, timeout_s);
    source_close(&s);
    return rc;
}
