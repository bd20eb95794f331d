/* See probe.h. */
#include "workers/archiver/probe.h"

#include <errno.h>
#include <inttypes.h>
#include <libgen.h>
#include <sodium.h>
#include <string.h>
#include <unistd.h>

#include "lib/archive/roster.h"
#include "lib/base/clock.h"
#include "lib/base/error.h"

#define REPLACE_TRIES 3
#define REPLACE_PAUSE_MS 1100 /* some providers take one write to a name per second */

/* Only a leader makes folders, because the other nodes might be unable to write to one that this node made. */
static int probe_unused_folder(struct store *s)
{
    char copy[sizeof s->url.path], *path = memcpy(copy, s->url.path, sizeof copy);

    if (access(path, F_OK) != 0 && errno == ENOENT) {
        path = dirname(path);
    }
    return eaccess(path, W_OK | X_OK) == 0 ? FLO_OK : fail_to_write(s->why, path, errno);
}

static int write_file(struct store *s, const struct store_key *key, bool replaces)
{
    return line_write_text(&(struct line){.store = s, .name = ROSTER_FOLDER}, key->name, "\n", replaces);
}

static int write_and_remove(struct store *s, const struct store_key *key)
{
    int rc = write_file(s, key, true);

    if (rc == FLO_OK) {
        rc = s->methods->peek(s, key, &(char){0}, &(size_t){1});
    }
    return rc == FLO_OK ? s->methods->remove(s, key) : rc;
}

int probe_store(struct store *s, uint64_t cluster, const char *node)
{
    struct store_key key = {.line = ROSTER_FOLDER, .level = LEVEL_NONE};
    struct roster_names names;
    int rc;

    if (cluster == 0 && !s->url.is_s3) {
        return probe_unused_folder(s);
    }
    rc = rosters_list(s, &names);
    if (rc != FLO_OK) {
        return rc;
    }
    if (cluster != 0 && rosters_find(&names, cluster).generation == 0) {
        return fail_with(s->why, FLO_NOTFOUND, "it does not see the leader's files there: all nodes need the same %s",
                         s->url.is_s3 ? "endpoint" : "shared file system");
    }
    snprintf(key.name, sizeof key.name, "probe-%016" PRIx64 "-%s", cluster, node);
    return write_and_remove(s, &key);
}

static void skip_label(void *, const char *, const struct label *)
{
}

static int count_line(void *n, const char *, struct line_id)
{
    ++*(unsigned *)n;
    return FLO_OK;
}

int probe_is_in_clear(struct store *s, uint64_t cluster, bool was_reached)
{
    struct roster_names names;
    struct roster roster = {};
    unsigned n_unlisted = 0; /* ffbe68a wrote no roster */
    int rc = rosters_list(s, &names);
    struct roster_name own = rosters_find(&names, cluster);

    if (rc == FLO_OK && own.generation > 0) {
        rc = roster_read(s, own, &roster, skip_label, nullptr);
    } else if (rc == FLO_OK && names.n == 0) {
        rc = lines_list(s, count_line, &n_unlisted);
    }
    if (rc != FLO_OK && rc != FLO_CORRUPT) {
        return rc;
    }
    if (roster.is_encrypted || (own.generation == 0 && n_unlisted == 0 && !was_reached)) {
        return fail_with(s->why, FLO_INVALID, "it is %s, and this node has no archive_recipients: " AGE_CHOOSE,
                         roster.is_encrypted ? "encrypted" : "new");
    }
    return FLO_OK;
}

bool probe_finds_lock(struct store *s)
{
    struct store_key key = {.line = ROSTER_FOLDER, .level = LEVEL_NONE};

    /* A locked bucket still has the files of earlier trials. */
    snprintf(key.name, sizeof key.name, "trial-%08" PRIx32, randombytes_random());
    if (write_file(s, &key, false) != FLO_OK) {
        return false;
    }
    for (unsigned n = 1; write_file(s, &key, true) != FLO_OK; n++) {
        if (n == REPLACE_TRIES) {
            return true;
        }
        sleep_ms(REPLACE_PAUSE_MS);
    }
    (void)s->methods->remove(s, &key); /* the regular probes report it if that is forbidden */
    return false;
}
