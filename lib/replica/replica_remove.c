/* Removing a replica's files, and telling whose they are.
 *
 * A name can be used again at once after its database was dropped. So the files say
 * which database of that name they belong to (struct pos_origin): a node that was away,
 * or is replaying its log, finds out by that whether they are of the one that it is
 * about to open, of one that is no more, or of a later one.
 *
 * The database file goes first, so that what is left after a kill is no database to
 * anybody; and the position file last: as long as it is there, the rest is known to be
 * ours. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

#define REMOVE_WAIT_MS 500

static int unlink_files(struct replica *r, const char *path,
                        const char *const *suffix)
{
    char name[PATH_BYTES + 8];
    int rc = FLO_OK;

    for (; *suffix != NULL; suffix++) {
        snprintf(name, sizeof name, "%s%s", path, *suffix);
        if (strcmp(*suffix, "-key") == 0 && db_key_is_foreign(name)) {
            continue;
        }
        if (unlink(name) != 0 && errno != ENOENT) {
            rc = replica_error(r, FLO_IO, "%s: cannot delete: %s", name,
                               strerror(errno));
        }
    }
    return rc;
}

int replica_unlink(struct replica *r)
{
    static const char *const all[] = {"",       "-wal", "-shm", "-journal",
                                      "-fence", "-key", "-pos", NULL};

    return unlink_files(r, r->impl->path, all);
}

/* ---- Whose they are ----------------------------------------------------------------- */

static struct pos_origin origin_of(const char *dir, const char *name)
{
    char path[PATH_BYTES + 8];

    db_path(path, dir, name, "-pos");
    return posfile_origin_of(path);
}

struct life replica_life(const char *dir, const char *name, uint64_t identity)
{
    char path[PATH_BYTES + 8];

    db_path(path, dir, name, "-pos");
    return posfile_origin_of(path).identity == identity ? posfile_life_of(path) : (struct life){0};
}

struct log_place replica_entry(const char *dir, const char *name, uint64_t identity)
{
    char path[PATH_BYTES + 8];

    db_path(path, dir, name, "-pos");
    return posfile_origin_of(path).identity == identity ? posfile_entry_of(path)
                                                        : (struct log_place){0};
}

void replica_note_entry(const struct replica *r, struct log_place entry)
{
    posfile_set_entry(&r->impl->pos, entry);
}

int replica_set_life(struct replica *r, struct life life, uint64_t identity)
{
    struct posfile *p = &r->impl->pos;
    struct pos_origin is = posfile_origin(p);
    struct pos_origin o = {.created = life.index, .identity = identity};
    int rc;

    o.inode = r->impl->inodes[REPLICA_DB];
    if (life.index == 0 && is.identity == identity) {
        o.created = is.created; /* the caller does not know better */
    }
    if (life.term != 0) {
        posfile_set_term(p, &o, life.term);
    }
    posfile_set_name(p, r->name);
    posfile_note_birth(p);
    if (memcmp(&is, &o, sizeof o) == 0) {
        return FLO_OK;
    }
    if (is.identity != identity) {
        posfile_set_entry(p, (struct log_place){0}); /* of another log */
    }
    posfile_set_origin(p, &o);
    rc = replica_sync_position(r->impl);
    if (rc != FLO_OK) {
        posfile_set_origin(p, &is); /* or the next call would take it for done */
    }
    return rc;
}

/* ---- What nobody knows any more ------------------------------------------------------- */

void replica_mark_damage(const char *dir, const char *name, bool is_damaged)
{
    char path[PATH_BYTES];

    db_path(path, dir, name, "-pos");
    posfile_mark_damage(path, is_damaged);
}

int replica_sync_mark(const struct replica *r)
{
    return r->impl != NULL ? replica_sync_position(r->impl) : FLO_OK;
}

static int keep_damaged(struct replica *r)
{
    char dir[PATH_BYTES];
    int rc;

    replica_dir(r->impl, dir);
    rc = replica_keep_files(dir, r->name, r->kept, sizeof r->kept);
    return rc == FLO_NOTFOUND ? FLO_OK : rc;
}

int replica_discard(struct replica *r, char kept[], size_t n)
{
    int rc;

    r->kept[0] = '\0';
    if (!replica_has_file(r->impl, REPLICA_DB)) {
        rc = replica_keep_impostor(r, r->kept, sizeof r->kept);
    } else if (posfile_marks_damage(&r->impl->pos) && !r->has_lost_commits && replica_in_place(r)) {
        rc = keep_damaged(r);
    } else if (replica_is_touched(r) && replica_check_touched(r, UINT_MAX) == FLO_CORRUPT) {
        rc = replica_keep_alone(r);
    } else {
        r->foreign |= replica_is_overtaken(r);
        rc = replica_keep_foreign(r);
    }
    snprintf(kept, n, "%s", r->kept);
    return rc == FLO_OK ? replica_unlink(r) : rc;
}

/* Were the files another database's until somebody renamed them? Older releases noted no name, and
 * had plain ones only. */
static bool was_moved(const char *dir, const char *name)
{
    char path[PATH_BYTES];
    uint64_t noted;

    db_path(path, dir, name, "-pos");
    noted = posfile_name_of(path);
    return noted != 0 ? noted != posfile_name_hash(name) : !db_name_is_plain(name);
}

bool replica_is_of_other_name(const char *dir, const char *name)
{
    char path[PATH_BYTES];

    db_path(path, dir, name, "-pos");
    return posfile_is_one(path) && posfile_name_of(path) != 0 && was_moved(dir, name);
}

bool replica_is_copy(const char *dir, const char *name)
{
    char path[PATH_BYTES];

    db_path(path, dir, name, "-pos");
    return posfile_is_copy(path);
}

/* A client may have the fence open already, and would look for its grant there. */
int replica_disown(struct replica *r, const char *dir, const char *name)
{
    static const char *const both[] = {"-fence", "-pos", NULL}, *const pos[] = {"-pos", NULL};
    char path[PATH_BYTES], fence[PATH_BYTES];
    bool keeps_fence;

    db_path(path, dir, name, "");
    db_path(fence, dir, name, "-fence");
    keeps_fence = access(path, F_OK) == 0 && eaccess(fence, R_OK | W_OK) == 0;
    return unlink_files(r, path, keeps_fence ? pos : both);
}

int replica_clear(struct replica *r, const char *dir, const char *name,
                  uint64_t identity, char kept[], size_t n)
{
    struct pos_origin o = origin_of(dir, name);
    char path[PATH_BYTES];
    struct stat st;
    bool there, is_copy = replica_is_copy(dir, name);
    int rc;

    kept[0] = '\0';
    db_path(path, dir, name, "");
    there = stat(path, &st) == 0 && st.st_size > 0;
    if (there && (o.identity != identity || (o.inode != (uint64_t)st.st_ino && !is_copy) || was_moved(dir, name))) {
        return replica_disown(r, dir, name);
    }
    rc = replica_open(r, dir, name, REMOVE_WAIT_MS);
    if (rc == FLO_OK) {
        r->foreign |= there && is_copy;
        rc = replica_discard(r, kept, n);
        replica_close(r);
    }
    return rc;
}
