/* See copy.h. */
#include "cli/follow/copy.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "cli/base/files.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/directory/db_place.h"
#include "lib/replica/replica_xattr.h"
#include "lib/wire/follow.h"

#define CHANGED "no longer matches its checksum: another program or the disk has changed it"

enum { AT_JOURNAL_MODE = 18, WAL_MODE = 2, NOTE_BYTES = DB_NAME_MAX + 64 };
enum { OPEN_WAIT_MS = 1000, LONG_WAL_BYTES = 32 << 20, PAUSE_MS = 500 };

static bool refuse(const char *path, const char *why)
{
    complain("%s %s; it is left as it is: move it away, or follow into another file", path, why);
    return false;
}

static bool fail(const char *path, const char *why)
{
    complain("%s: %s", path, why);
    return false;
}

static bool check(const struct copy *c, int rc)
{
    const char *why = c->replica.errmsg[0] != '\0' ? c->replica.errmsg : flo_strerror(rc);

    return rc == FLO_OK || fail(c->path, rc == FLO_BUSY ? "another follower or program is writing to it" : why);
}

/* Returns the database's name, or nullptr. */
static const char *parse_note(const char *line, struct life *life)
{
    int at = 0;

    sscanf(line, "database %" SCNu64 " %" SCNu64 "%*1[ ]%n", &life->index, &life->term, &at);
    return at > 0 ? line + at : nullptr;
}

static bool stamp(const struct copy *c, const char *note)
{
    const struct timespec at = {c->current_at / 1000, c->current_at % 1000 * 1'000'000};

    return utimensat(AT_FDCWD, note, (struct timespec[]){at, at}, AT_SYMLINK_NOFOLLOW) == 0 ||
           fail(note, strerror(errno));
}

/* It gets its name last, because the time of a new file would claim that the copy is current. */
static bool write_note(struct copy *c, const char *line)
{
    char draft[DB_PATH_BYTES];

    snprintf(draft, sizeof draft, "%s-new", c->note);
    c->current_at = 0;
    return file_replace(draft, line, 0644, nullptr) == CLI_OK && stamp(c, draft) &&
           ((rename(draft, c->note) == 0 && sync_name(c->note) == FLO_OK) || fail(c->note, strerror(errno)));
}

/* Opening would put another program's file into WAL mode, and give an unmarked one a replica's permissions. */
static bool open_replica(struct copy *c)
{
    struct replica *r = &c->replica;
    uint8_t head[AT_JOURNAL_MODE + 1] = {};
    struct stat st;
    bool is_marked = replica_xattr_has(c->path), has_mode = stat(c->path, &st) == 0;

    if (read_start(c->path, O_NOFOLLOW, head, sizeof head) > 0 && head[AT_JOURNAL_MODE] != WAL_MODE) {
        return refuse(c->path, CHANGED);
    }
    int rc = replica_open(r, c->dir, c->name, OPEN_WAIT_MS);

    if (has_mode && !is_marked) {
        (void)chmod(c->path, st.st_mode & ALLPERMS); /* if it fails, so has the replica's own */
    }
    if (!check(c, rc) || (r->foreign && !refuse(c->path, CHANGED)) || !check(c, replica_rehash(r))) {
        return false;
    }
    /* After a power loss any content passes as ours. Somebody may have written it, so it is set aside first. */
    r->foreign = r->state == REPLICA_SUSPECT || r->state == REPLICA_BROKEN;
    r->errmsg[0] = '\0';
    c->txid = MAX(r->position.txid, r->was_at);
    return true;
}

bool copy_open(struct copy *c, const char *path)
{
    static const char *const suffixes[] = {"", "-wal", "-shm", "-journal", "-pos", "-fence", "-follow"};
    char *dir = directory_of(path), text[NOTE_BYTES], file[DB_PATH_BYTES];
    const char *name = strrchr(path, '/') != nullptr ? strrchr(path, '/') + 1 : path, *why;
    struct stat st;

    c->dir = realpath(dir, nullptr);
    free(dir);
    if (c->dir == nullptr || eaccess(c->dir, W_OK | X_OK) != 0) {
        return fail(path, strerror(errno));
    }
    c->path = format("%s/%s", c->dir, name);
    c->note = format("%s-follow", c->path);
    why = db_below_node(c->path) != nullptr ? "it is inside a node's directory" : db_name_of_file(name, c->name);
    if (why != nullptr || (why = db_place_obstacle(c->dir, c->name)) != nullptr) {
        return fail(path, why);
    }
    bool has_note = read_string(c->note, text, sizeof text) > 0 && parse_note(text, &(struct life){}) != nullptr;

    for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++) {
        db_path(file, c->dir, c->name, suffixes[i]);
        if (!file_check_for_writing(file)) {
            return false;
        }
        if (lstat(file, &st) == 0 && (!S_ISREG(st.st_mode) || (!has_note && st.st_size > 0))) {
            return refuse(file, "exists, and is not a follower's");
        }
    }
    if (stat(c->path, &st) != 0 || st.st_size == 0 || stat(c->note, &st) != 0) {
        return true;
    }
    c->current_at = st.st_mtim.tv_sec * 1000 + st.st_mtim.tv_nsec / 1'000'000;
    return open_replica(c);
}

bool copy_take_database(struct copy *c, const char *line)
{
    char note[NOTE_BYTES];
    struct life life, own_life;
    const char *db = parse_note(line, &life), *own_db;

    if (c->replica.impl == nullptr) { /* the note comes first: without it, the files would be nobody's */
        (void)mknod(c->path, S_IFREG | S_IRUSR | S_IWUSR, 0); /* it may be there; a replica's own mode is 660 */
        if ((access(c->note, F_OK) != 0 && !write_note(c, line)) || !open_replica(c)) {
            return false;
        }
    }
    if (c->replica.state == REPLICA_PRISTINE) {
        return write_note(c, line);
    }
    read_string(c->note, note, sizeof note);
    own_db = parse_note(note, &own_life);
    return (db != nullptr && own_db != nullptr && strcmp(db, own_db) == 0 && life_matches(life, own_life)) ||
           refuse(c->path, "is a copy of another database, perhaps of a dropped one with this name");
}

void copy_make_request(struct copy *c, struct buf *out)
{
    struct replica *r = &c->replica;
    const uint64_t *hashes = r->state != REPLICA_PRISTINE ? replica_hashes(r) : nullptr;
    uint64_t n_pages = hashes != nullptr ? r->n_pages : 0, sum = 0;
    struct log_place entry = r->state != REPLICA_PRISTINE ? replica_entry(c->dir, c->name, 0) : (struct log_place){};

    if (c->is_in_transaction) {
        replica_replace_abort(r);
        c->is_in_transaction = false;
    }
    *out = (struct buf){.data = mem_zero(FOLLOW_REQUEST_MAX, 1), .cap = FOLLOW_REQUEST_MAX, .max = FOLLOW_REQUEST_MAX};
    (void)buf_put_u64(out, entry.index);
    (void)buf_put_u64(out, entry.term);
    (void)buf_put_u64(out, r->page_size);
    (void)buf_put_u64(out, n_pages);
    for (uint64_t pgno = 1; pgno <= n_pages; pgno++) {
        sum ^= hashes[pgno - 1];
        if (pgno % follow_range_pages(n_pages) == 0 || pgno == n_pages) {
            (void)buf_put_u64(out, sum);
            sum = 0;
        }
    }
}

/* Pages that go into another program's file, or into one that was moved away, would only do harm. */
static bool is_untouched(struct copy *c)
{
    struct replica *r = &c->replica;
    enum files_state state = replica_look(r);

    if (state == FILES_OVERWRITTEN || replica_is_overtaken(r) || replica_check_foreign(r) == FLO_MISMATCH ||
        (state == FILES_TOUCHED && replica_check_touched(r, UINT_MAX) == FLO_CORRUPT)) {
        return refuse(c->path, CHANGED);
    }
    return state != FILES_DISPLACED || fail(c->path, "it was moved, replaced or deleted, or a file beside it was");
}

int copy_take_change(struct copy *c, const char *line)
{
    static uint8_t page[1 << 16];
    struct replica *r = &c->replica;
    struct position after = {};
    uint32_t size = 0, number = 0;
    size_t n = 0;
    int at = 0, rc = FLO_OK;
    bool is_commit =
        sscanf(line, "commit %u %u %" SCNu64 " %" SCNu64, &size, &number, &after.txid, &after.checksum) == 4;

    if (sscanf(line, "entry %" SCNu64 " %" SCNu64, &c->entry.index, &c->entry.term) == 2) {
        return FLO_OK;
    }
    if (is_commit && after.txid < c->txid) {
        refuse(c->path, "has transactions that the cluster has lost");
        return FLO_STALE;
    }
    if (is_commit && !c->is_in_transaction && position_equal(after, r->position)) {
        return FLO_OK;
    }
    if (!is_commit && (sscanf(line, "page %u %u %n", &size, &number, &at) != 2 ||
                       sodium_base642bin(page, sizeof page, line + at, strlen(line + at), nullptr, &n, nullptr,
                                         sodium_base64_VARIANT_ORIGINAL) != 0)) {
        return FLO_MISMATCH;
    }
    if (!page_size_valid(size) || n > size || number == 0 || (c->is_in_transaction && size != r->page_size)) {
        return FLO_MISMATCH;
    }
    if (r->state == REPLICA_GOOD && size != r->page_size) { /* the file would be emptied first */
        refuse(c->path, "has another page size than the database");
        return FLO_STALE;
    }
    if (!c->is_in_transaction && (!is_untouched(c) || !check(c, replica_replace_begin(r, size)))) {
        return FLO_IO;
    }
    memset(page + n, 0, size - n);
    if (is_commit && c->entry.index != 0) {
        replica_note_entry(r, c->entry);
    }
    c->is_in_transaction = !is_commit;
    rc = is_commit ? replica_replace_commit(r, number, after) : replica_replace_page(r, number, page);
    c->txid = MAX(c->txid, r->position.txid);
    return rc == FLO_MISMATCH || check(c, rc) ? rc : FLO_IO;
}

/* Readers that overlap would keep a busy WAL from ever starting over. So a long one takes no pages for a moment, in
 * which short readers finish. */
static int checkpoint(struct replica *r)
{
    uint64_t until = now_ms() + ((uint64_t)r->wal_frames * r->page_size > LONG_WAL_BYTES ? PAUSE_MS : 0);

    for (bool is_done;; sleep_ms(10)) {
        int rc = replica_checkpoint(r, &is_done);

        if (rc == FLO_OK) {
            rc = is_done ? replica_restart_wal_now(r) : FLO_BUSY;
        }
        if (rc != FLO_BUSY || now_ms() >= until) {
            return rc == FLO_BUSY ? FLO_OK : rc;
        }
    }
}

bool copy_keep_up(struct copy *c)
{
    struct replica *r = &c->replica;

    if (r->impl == nullptr) {
        return true;
    }
    (void)replica_follow_mode(r); /* fails only for files of another owner */
    return is_untouched(c) &&
           (r->state != REPLICA_GOOD || r->wal_frames == 0 ||
            (check(c, replica_write_again(r)) && check(c, replica_sync(r)) && check(c, checkpoint(r)))) &&
           stamp(c, c->note);
}
