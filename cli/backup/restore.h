/* The parts of `flotilla restore`: cmd_restore.c (a file), restore_history.c, restore_archive.c,
 * restore_file.c. */
#ifndef FLOTILLA_CLI_RESTORE_H
#define FLOTILLA_CLI_RESTORE_H

#include <jansson.h>

#include "cli/base/cli.h"
#include "cli/backup/import.h"
#include "lib/history/draft.h"

/* Where a moment goes. */
struct restore_to
{
    const struct args *args;
    const char *dir; /* of the node that it goes through; NULL with --to */
    unsigned timeout_s;
    json_t *results; /* owned; an object for each database that was restored */
    json_t *written; /* owned; for backup_copy_note */
    bool is_of_dropped; /* the moment may be of an earlier database than the one that has the name */
};

/* Make the source, which is the database of this name at that moment, the content of the database
 * that --as names, or of the same. Asks if something is replaced. The exit code, after a
 * complaint. */
int restore_moment(struct restore_to *to, const char *db, struct source *s, const struct moment *m);

/* Thread-safe once the extension is loaded, and silent: the same for a database of this name that is not
 * there yet. Returns an object for the results; or NULL, and then restore_moment is to say why.
 * *in_doubt: it may have been committed all the same. */
json_t *restore_new(const struct restore_to *to, const char *db, const struct draft *d, bool *in_doubt);

/* As source_open, for a file without a name in the temporary folder, which has its checksum. */
int restore_open_temporary(struct source *s, int fd, const char *what);

/* Has that database the content of this moment already? Then it counts as restored. Without its draft,
 * only a database that was made of that moment is recognised. */
bool restore_is_there(struct restore_to *to, const char *db, const struct ltx_head *head,
                      const struct draft *d);

/* --to. The draft is sealed. Returns as restore_moment does. */
int restore_to_file(struct restore_to *to, const char *db, struct draft *d);

/* "app as it was after transaction …", malloc'd; and the same for programs. */
char *restore_describe(const char *label, const struct moment *m);
json_t *restore_moment_json(const struct moment *m);

/* --at without --from */
int restore_from_history(struct restore_to *to);

/* --from URL */
int restore_from_archive(struct restore_to *to);

#endif
