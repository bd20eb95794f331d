/* An archive, as `flotilla restore --from` and `flotilla history --from` read it. */
#ifndef FLOTILLA_CLI_ARCHIVE_READER_H
#define FLOTILLA_CLI_ARCHIVE_READER_H

#include "archive/retrieve.h"
#include "cli/cli.h"

struct archived
{
    char db[DB_NAME_MAX + 1];
    unsigned number;
};

struct archive_reader
{
    const char *url;
    struct archive_keys keys;
    struct store store;
    struct archived *lines; /* owned; by name, and of one name the newest first */
    size_t n;
};

/* With the lines of the database that was typed, or all if that is NULL; at least one. The exit code,
 * after a complaint. To be closed in any case. */
int archive_reader_open(struct archive_reader *r, const char *url, const char *typed,
                        const struct args *a);
void archive_reader_close(struct archive_reader *r);

/* The files of lines[i]; to be closed in any case. Damaged ones are complained of when they are
 * met. */
int archive_reader_take(struct archive_reader *r, size_t i, struct inventory *inv);

/* In $TMPDIR or /var/tmp; to be closed in any case. */
int archive_reader_draft(struct archive_reader *r, struct draft *d);

/* Complains of the store's why, and returns the exit code for rc. */
int archive_reader_failed(const struct archive_reader *r, int rc);

#endif
