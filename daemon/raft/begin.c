/* What a node starts from; see begin.h.
 *
 * The old files are closed to older releases before the journal is there, and deleted after
 * that: a node that is killed at any point starts from one of the two, which are the same
 * until then. */
#include "daemon/raft/begin.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "daemon/journal/configuration.h"

static int fail(struct journal *j, int rc, const char *why)
{
    snprintf(j->errmsg, sizeof j->errmsg, "%.300s", why);
    return rc;
}

/* Entry 1 of each log: a change of the configuration from none. */
static int add_first(const struct raft_configuration *first, struct journal_content *out)
{
    struct raft_entry *e = raft_malloc(sizeof *e);

    if (e == NULL || configuration_entry(first, 1, e) != FLO_OK) {
        raft_free(e);
        return FLO_NOMEM;
    }
    out->term = 1;
    out->entries = e;
    out->n = 1;
    return FLO_OK;
}

static int make(struct journal *j, const char *dir, const struct raft_configuration *first,
                format1_covers covers, struct journal_content *out)
{
    char why[300] = "cannot be written to";
    int rc = format1_read(dir, covers, out, why, sizeof why);

    if (rc != FLO_OK && rc != FLO_NOTFOUND) {
        return fail(j, rc, why);
    }
    rc = format1_close_door(dir, out, false);
    if (rc == FLO_OK && out->term == 0 && first != NULL) {
        rc = add_first(first, out);
    }
    return rc != FLO_OK ? fail(j, rc, why) : journal_create(j, dir, out);
}

/* ---- Beginning anew --------------------------------------------------------------------------- */

#define DISOWNED "disowned"
#define NAMES 100 /* tried for what is set aside */

/* As DIR.KIND-TIME, or a little later if that is taken. */
static int set_aside(const char *what, const char *dir, const char *kind, char *kept,
                     size_t kept_size)
{
    long long now = time(NULL);
    int rc = -1;

    for (unsigned i = 0; rc != 0 && i < NAMES; i++) {
        snprintf(kept, kept_size, "%s.%s-%lld", dir, kind, now + i);
        rc = rename(what, kept);
        if (rc != 0 && errno != EEXIST && errno != ENOTEMPTY) {
            break;
        }
    }
    return rc == 0 ? FLO_OK : FLO_IO;
}

/* Two names change places; where the file system cannot do that, one after the other. */
static int swap_in(const char *begun, const char *dir, const char *kind, char *kept,
                   size_t kept_size)
{
    int rc;

    if (renameat2(AT_FDCWD, begun, AT_FDCWD, dir, RENAME_EXCHANGE) == 0) {
        return set_aside(begun, dir, kind, kept, kept_size);
    }
    rc = set_aside(dir, dir, kind, kept, kept_size);
    if (rc == FLO_OK && rename(begun, dir) != 0) {
        (void)rename(kept, dir); /* as it was */
        rc = FLO_IO;
    }
    return rc;
}

int journal_replace(struct journal *j, const char *dir, const struct journal_content *c,
                    const char *kind, char *kept, size_t kept_size)
{
    char begun[DIRFILE_PATH_BYTES + 16];
    int rc;

    snprintf(begun, sizeof begun, "%s.new", dir);
    rc = mkdir(begun, 0700);
    if (rc != 0 && errno == EEXIST) {
        /* Of a replacement that was cut short: it may be the old log. */
        rc = set_aside(begun, dir, kind, kept, kept_size) == FLO_OK ? mkdir(begun, 0700) : -1;
    }
    if (rc != 0) {
        rc = flo_file_error(errno);
        snprintf(j->errmsg, sizeof j->errmsg, "%.300s: %s", begun, strerror(errno));
        return rc;
    }
    rc = journal_create(j, begun, c);
    if (rc != FLO_OK) {
        return rc;
    }
    rc = format1_close_door(begun, c, true);
    rc = rc != FLO_OK ? rc : swap_in(begun, dir, kind, kept, kept_size);
    /* dir's own name is on the disk before anybody relies on what is in it. */
    if (rc == FLO_OK && sync_name(dir) != FLO_OK) {
        /* The disk may never get the names, whatever the next sync says: all of it once more. */
        (void)renameat2(AT_FDCWD, kept, AT_FDCWD, dir, RENAME_EXCHANGE);
        rc = FLO_IO;
    }
    if (rc != FLO_OK) {
        snprintf(j->errmsg, sizeof j->errmsg, "the new log cannot take the old one's place: %s",
                 flo_strerror(rc));
    }
    return rc;
}

int journal_disown(const char *dir)
{
    return dirfile_write(dir, DISOWNED, "");
}

int journal_own(const char *dir)
{
    char path[DIRFILE_PATH_BYTES];

    dirfile_path(dir, DISOWNED, path);
    return unlink(path) == 0 || errno == ENOENT ? FLO_OK : FLO_IO;
}

bool journal_is_disowned(const char *dir)
{
    char path[DIRFILE_PATH_BYTES];

    dirfile_path(dir, DISOWNED, path);
    return access(path, F_OK) == 0;
}

static int replace_disowned(struct journal *j, const char *dir)
{
    char kept[DIRFILE_PATH_BYTES + 40];
    struct journal_content old = {0}, anew = {.first = 1};
    int rc;

    if (!journal_is_disowned(dir)) {
        return FLO_OK;
    }
    rc = journal_open(j, dir, &old);
    anew.term = old.term + 1; /* this term's leader would never resend what the old log acknowledged */
    journal_content_free(&old);
    if (rc == FLO_OK) {
        journal_close(j);
        rc = journal_replace(j, dir, &anew, DISOWNED, kept, sizeof kept);
    }
    if (rc == FLO_OK) {
        journal_close(j);
    }
    return rc;
}

int journal_begin(struct journal *j, const char *dir, const struct raft_configuration *first,
                  format1_covers covers, struct journal_content *out)
{
    int rc = replace_disowned(j, dir);

    *out = (struct journal_content){.first = 1};
    rc = rc != FLO_OK ? rc : journal_open(j, dir, out);
    if (rc == FLO_NOTFOUND) {
        journal_close(j);
        rc = make(j, dir, first, covers, out);
    }
    if (rc == FLO_OK) {
        rc = format1_close_door(dir, out, true);
        rc = rc != FLO_OK ? fail(j, rc, "metadata1 cannot be written") : rc;
    }
    if (rc == FLO_OK) {
        rc = sync_name(dir);
        rc = rc != FLO_OK ? fail(j, rc, "its parent directory cannot be synced") : rc;
    }
    if (rc == FLO_OK) {
        format1_remove(dir);
    }
    return rc;
}
