/* What `flotilla import` and `flotilla restore` do; see import.h.
 *
 *   1. open the file, check it (import_source.c)
 *   2. find a node of this machine that answers (import_node.c)
 *   3. ask, if something will be replaced
 *   4. copy the file in one transaction, as any application of that node could
 *      (import_copy.c) */
#include <stdlib.h>

#include "cli/base/cli.h"
#include "cli/base/databases.h"
#include "cli/base/files.h"
#include "cli/backup/import.h"
#include "lib/wire/wire.h"

/* The node's user could have root write over any database of the machine. */
static int check_replica(const char *path)
{
    return file_check_for_writing(path) && file_check_beside(path) ? CLI_OK : CLI_REFUSED;
}

int import_into(const struct source *s, const struct import_order *o, struct imported *out)
{
    char path[DB_PATH_BYTES], *argument = database_argument(o->name, o->args);
    struct import_into into = {.path = path,
                               .name = import_label(o->dir, o->name),
                               .argument = argument,
                               .timeout_s = o->timeout_s};
    struct progress progress;
    int rc;

    db_path(path, o->dir, o->name, "");
    if (!import_clear_damaged(o, &into) || !import_clear_lost(o, path)) {
        free(argument);
        return CLI_REFUSED;
    }
    rc = import_make_folder(o->dir, o->name, o->timeout_s) ? check_replica(path) : CLI_REFUSED;
    if (rc == CLI_OK && o->ask != NULL && !into.is_damaged) {
        rc = o->ask(&into, o->args, o->what);
    }
    if (rc == CLI_OK && o->like != NULL && (!into.had_content || o->is_of_dropped)) {
        char kind = !into.had_content && o->args->archive != NULL ? WIRE_LIKE_ARCHIVED
                    : o->is_of_dropped                            ? WIRE_LIKE_DROPPED
                                                                  : WIRE_LIKE_PRESENT;

        rc = import_inherit(o->dir, o->name, kind, o->like, o->timeout_s) ? CLI_OK : CLI_REFUSED;
    }
    if (rc == CLI_OK) {
        progress_begin(&progress, o->command);
        rc = import_copy(s, &into, &progress, out);
    }
    if (rc == CLI_OK) {
        snprintf(out->name, sizeof out->name, "%s", into.name);
        out->has_replaced = into.had_content;
        out->seconds = progress_seconds(&progress);
    }
    free(argument);
    return rc;
}

int import_file(const struct args *a, const char *command, import_ask *ask)
{
    char name[DB_NAME_MAX + 1], *dir = NULL;
    struct import_order o = {a, NULL, name, command, IMPORT_TIMEOUT_S, ask, a->words[0], ask != NULL ? name : NULL, false};
    struct imported im;
    struct source s;
    int rc;

    if (!databases_check_text(command, a->words[1]) ||
        args_timeout(a, command, &o.timeout_s) != CLI_OK) {
        return CLI_USAGE;
    }
    rc = source_open(&s, a->words[0], a->no_check ? SOURCE_UNCHECKED : SOURCE_CHECKED);
    rc = rc == CLI_OK ? import_find_node(a, &dir) : rc;
    if (rc == CLI_OK) {
        o.dir = dir;
        rc = import_name(dir, a->words[1], false, name) ? import_into(&s, &o, &im) : CLI_REFUSED;
    }
    if (rc == CLI_OK) {
        import_show(&s, &im, a->json);
    }
    source_close(&s);
    free(dir);
    return rc;
}
