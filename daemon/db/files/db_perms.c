/* See db_perms.h. */
#include "daemon/db/files/db_perms.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/directory/db_place.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "lib/worker/log.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/files/perms_text.h"
#include "daemon/members/registry.h"
#include "daemon/members/voters.h"

#define LIVE "access/db/"
#define DROPPED "access/was/"
#define FORGOTTEN "access/forgotten" /* some keys below DROPPED were removed */
#define DROPPED_MAX 10000
#define KEY(prefix, name) key_of((char[REGISTRY_KEY_MAX + 1]){}, prefix, name)

#define AWAITS_UPGRADE 2       /* in place of a value's hash, which is odd */
#define UNDECIDED_MODE 01600 /* of a new file. It is made in one call, so no crash leaves it looking like a chmod */

/* A dropped database whose last chmod is not in the registry. */
struct overtaken
{
    const char *name; /* first */
    char letters[];
};

struct perms_step
{
    struct db *db;
    perms_text value, wish; /* the registry's, "" while it is not known; what it should be */
    uint64_t index;         /* of that value; 0: the key is absent */
    struct pos_perms asked; /* the note that holds once this node's last proposal is in effect */
    uint64_t file;          /* its hash afterwards; 0: it was not there */
    bool has_failed;
};

static const char *key_of(char *key, const char *prefix, const char *name)
{
    snprintf(key, REGISTRY_KEY_MAX + 1, "%s%s", prefix, name);
    return key;
}

static const char *find(const struct node *n, const char *key, const char *otherwise)
{
    const struct registry_entry *e = registry_table_find(&n->registry->log, key);

    return e != nullptr ? e->value : otherwise;
}

static const char *value_for(const struct node *n, const char *name)
{
    const struct registry_entry *e = registry_table_find(&n->registry->log, KEY(LIVE, name));

    if (e == nullptr) {
        return n->replayed ? PERMS_DEFAULT : "";
    }
    return n->replayed || e->index > n->start_index ? e->value : "";
}

static bool is_same(const char *a, const char *b)
{
    return strcmp(a, b) == 0;
}

static uint64_t text_hash(const char *text)
{
    return XXH3_64bits(text, strlen(text)) | 1;
}

/* ---- The file ------------------------------------------------------------------------------ */

/* The group that new files get. */
static gid_t home_group(const struct node *n)
{
    struct stat st;

    return stat(n->settings.dir, &st) == 0 && (st.st_mode & S_ISGID) != 0 ? st.st_gid : getegid();
}

static uint64_t hash_of(const struct node *n, struct perms *p)
{
    char path[DIRFILE_PATH_BYTES];
    struct stat st;

    dirfile_path(n->settings.dir, IDENTITY_FILE, path);
    if (p->group == home_group(n) || (stat(path, &st) == 0 && p->group == st.st_gid)) {
        p->group = PERMS_HOME;
    }
    return XXH3_64bits(p, perms_bytes(p)) | 1;
}

static uint64_t file_hash(const struct node *n, const char *name)
{
    char path[DB_PATH_BYTES];
    struct perms p;
    struct stat st;

    db_path(path, n->settings.dir, name, "");
    return perms_read(path, &p, &st) ? hash_of(n, &p) : 0;
}

uint64_t db_perms_hash(const struct db *db)
{
    return file_hash(db->node, db->name);
}

void perms_step_make_file(const struct perms_step *s)
{
    const char *dir = s->db->node->settings.dir, *name = s->db->name;
    char path[DB_PATH_BYTES];

    db_path(path, dir, name, "");
    if (!is_same(s->value, PERMS_DEFAULT) && db_inode(path, "") == 0 && db_inode(path, "-wal") == 0 &&
        db_place_obstacle(dir, name) == nullptr && db_make_folders(dir, name)) {
        (void)mknod(path, S_IFREG | UNDECIDED_MODE, 0); /* opening reports what is wrong */
    }
}

/* The table in db_perms.h. Without a note, other nodes may be more closed, so "others" get nothing. */
static void decide(struct perms_step *s, struct perms p, const char *local, struct pos_perms note, uint64_t inode)
{
    bool is_noted = note.inode == inode;

    if (s->file == note.file || (!is_noted && is_same(local, PERMS_DEFAULT))) {
        memcpy(s->wish, s->value, sizeof s->wish);
    } else if (is_noted ? note.value == text_hash(s->value) : is_same(s->value, PERMS_DEFAULT)) {
        p.of[p.n - 1].bits &= is_noted ? MAY_USE : 0;
        perms_print(&p, s->wish);
    } else {
        perms_meet(s->value, local, s->wish);
    }
}

void perms_step_run(struct perms_step *s)
{
    struct replica *r = &s->db->replica;
    char path[DB_PATH_BYTES];
    struct pos_perms note;
    perms_text local;
    struct perms p;
    struct stat st;
    bool is_undecided;

    db_path(path, s->db->node->settings.dir, s->db->name, "");
    if (!perms_read(path, &p, &st) || st.st_ino != replica_inode(r)) {
        return;
    }
    s->file = hash_of(s->db->node, &p);
    is_undecided = (st.st_mode & ALLPERMS) == UNDECIDED_MODE;
    if (is_undecided) {
        *replica_perms_note(r) = (struct pos_perms){.inode = st.st_ino, .file = s->file};
    }
    if (s->value[0] == '\0') {
        return;
    }
    note = s->asked.value == text_hash(s->value) ? s->asked : *replica_perms_note(r);
    note = s->index >= note.index ? note : (struct pos_perms){};
    if (note.file != s->file || note.value != text_hash(s->value)) {
        perms_print(&p, local);
        decide(s, p, local, note, st.st_ino);
        if (is_undecided || !is_same(local, s->wish)) {
            struct perms wanted = perms_parse(s->wish);

            wanted.of[0] = p.of[0];
            wanted.group = wanted.group != PERMS_HOME ? wanted.group : p.group == PERMS_HOME ? st.st_gid : home_group(s->db->node);
            s->has_failed = !perms_write(path, &wanted);
            s->file = hash_of(s->db->node, &wanted);
        }
    }
    s->asked = (struct pos_perms){st.st_ino, s->file, text_hash(s->wish), s->index};
    if (is_same(s->wish, s->value)) {
        s->asked.value = s->has_failed ? 0 : s->asked.value; /* the next opening tries again */
        *replica_perms_note(r) = s->asked;
        s->asked = (struct pos_perms){};
    }
    s->has_failed |= !replica_follow_mode(r);
}

/* ---- Steps --------------------------------------------------------------------------------- */

struct perms_step *perms_step_new(struct db *db)
{
    const struct registry_entry *e = registry_table_find(&db->node->registry->log, KEY(LIVE, db->name));
    struct perms_step *s = db_allocate(db, sizeof *s);

    s->index = e != nullptr ? e->index : 0;
    s->db = db;
    s->asked = db->perms.asked;
    snprintf(s->value, sizeof s->value, "%s", value_for(db->node, db->name));
    memcpy(s->wish, s->value, sizeof s->wish);
    db->perms.n_steps++;
    return s;
}

void perms_step_end(struct perms_step *s)
{
    struct db *db = s->db;
    int rc = FLO_OK;

    db->perms.n_steps--;
    db->perms.are_proposed = false;
    db->perms.have_failed = s->has_failed;
    if (s->file != 0 && s->value[0] != '\0' && db->row != nullptr && !db->node->closing) {
        if (!is_same(s->wish, s->value)) {
            rc = is_same(s->value, value_for(db->node, db->name))
                     ? registry_propose(db->node, KEY(LIVE, db->name), s->wish)
                     : FLO_BUSY;
        }
        db->perms.asked = s->asked;
        db->perms.are_proposed = rc == FLO_BUSY || rc == FLO_NOTLEADER;
        db->row->perms_file = s->file;
        db->row->perms_value = rc == FLO_VERSION ? AWAITS_UPGRADE : text_hash(s->value);
    }
    if (s->has_failed || rc == FLO_TOOBIG || rc == FLO_INVALID) {
        log_warn("mode_not_followed", "db=%s wanted=%s hint=%s", log_db(db->name), log_quote(s->wish),
                 log_quote(s->has_failed ? "this daemon cannot give its files these permissions: it must own them and be "
                                           "in their group, and the file system must have access control lists"
                                         : "the cluster cannot record these permissions: set them on every node"));
    }
    free(s);
}

static void step_run(struct job *job)
{
    perms_step_run(((struct db_job *)job)->perms);
}

static void step_done(struct job *job)
{
    perms_step_end(((struct db_job *)job)->perms);
    free(job);
}

static bool has_files(const struct db *db)
{
    return db->state != DB_IS_OPENING && db->state != DB_IS_CLOSED && db->state != DB_IS_DROPPED;
}

/* The worker takes its jobs in order, so whatever is applied after this call finds the new permissions. */
static void post_step(struct db *db)
{
    struct db_job *j = db_job_new(db, step_run, step_done);

    j->perms = perms_step_new(db);
    worker_post(&db->worker, &j->job);
}

/* ---- When ---------------------------------------------------------------------------------- */

static bool is_upgraded(const struct node *n)
{
    return voters_format(n) >= ENTRY_FORMAT_REGISTRY;
}

bool db_perms_are_due(const struct node *n, const struct db_row *row)
{
    const char *value = value_for(n, row->name);

    return row->perms_value == AWAITS_UPGRADE ? is_upgraded(n) : value[0] != '\0' && row->perms_value != text_hash(value);
}

void db_follow_perms(struct db *db)
{
    if (db->perms.version != db->node->registry->version && has_files(db)) {
        db->perms.version = db->node->registry->version;
        if (db_perms_are_due(db->node, db->row)) {
            post_step(db);
        }
    }
}

void db_perms_seen(struct db *db, uint64_t hash)
{
    if (has_files(db) && db->node->replayed && db->perms.n_steps == 0 && hash != 0 &&
        (hash != db->row->perms_file || db_perms_are_due(db->node, db->row))) {
        post_step(db);
    }
}

bool db_perms_are_new(const struct db *db, uint64_t hash)
{
    return hash != 0 && db->row->perms_file != 0 && hash != db->row->perms_file && !db->perms.have_failed;
}

bool db_perms_are_pending(struct db *db)
{
    db_follow_perms(db);
    return db->perms.n_steps > 0 || db->perms.are_proposed;
}

void dbs_perms_tick(struct node *n)
{
    struct catalog *c = n->catalog;
    uint64_t version = n->replayed ? 2 * n->registry->version + is_upgraded(n) : 0;

    for (struct db *db = n->dbs; db != nullptr; db = db->next) {
        db_follow_perms(db);
        if (db->perms.are_proposed && db->perms.n_steps == 0 && has_files(db) && n->view.ready) {
            post_step(db);
        }
    }
    for (size_t i = 0; i < c->rows.n && version != c->perms_version; i++) {
        struct db_row *row = catalog_at(c, i);

        if (row->db == nullptr && row->files == ROW_GOOD && db_perms_are_due(n, row)) {
            catalog_set_files(c, row, ROW_UNCHECKED);
        }
    }
    c->perms_version = version;
    for (size_t i = c->overtaken.n; i-- > 0;) {
        struct overtaken *o = c->overtaken.items[i];
        int rc = registry_propose(n, KEY(DROPPED, o->name), PERMS_CLOSED);

        if (rc != FLO_BUSY && rc != FLO_NOTLEADER) {
            name_list_remove(&c->overtaken, o);
            free(o);
        }
    }
}

/* ---- From one database to another ---------------------------------------------------------- */

static void note_overtaken(struct node *n, const struct db_row *row)
{
    uint64_t hash = n->replayed && row->perms_file != 0 ? file_hash(n, row->name) : 0;
    struct overtaken *o;

    if (hash == 0 || (hash == row->perms_file && (row->db == nullptr || !row->db->perms.are_proposed)) ||
        name_list_find(&n->catalog->overtaken, row->name) != nullptr) {
        return;
    }
    o = malloc(sizeof *o + strlen(row->name) + 1);
    if (o != nullptr) {
        o->name = memcpy(o->letters, row->name, strlen(row->name) + 1);
    }
    if (o == nullptr || !name_list_add(&n->catalog->overtaken, o)) {
        log_warn("mode_not_followed", "db=%s hint=\"out of memory: check its mode if you restore it\"", log_db(row->name));
        free(o);
    }
}

void db_perms_dropped(struct node *n, const struct db_row *row, uint64_t index)
{
    const char *name = row->name, *last = find(n, KEY(LIVE, name), nullptr);
    const struct registry_entry *e, *oldest = nullptr;
    size_t at = 0, count = 0;
    perms_text all;

    note_overtaken(n, row);
    if (last == nullptr && find(n, KEY(DROPPED, name), nullptr) == nullptr) {
        return;
    }
    last = last != nullptr ? last : PERMS_DEFAULT;
    perms_meet(last, find(n, KEY(DROPPED, name), last), all);
    registry_set(n, KEY(LIVE, name), "", index);
    registry_set(n, KEY(DROPPED, name), all, index);
    for (; (e = registry_table_next(&n->registry->log, DROPPED, &at)) != nullptr; count++) {
        oldest = oldest == nullptr || e->index < oldest->index ? e : oldest;
    }
    if (count > DROPPED_MAX) {
        registry_set(n, KEY("", oldest->key), "", index);
        registry_set(n, FORGOTTEN, "yes", index);
    }
}

/* A chmod just before the request counts. */
static bool is_changing(struct db *db)
{
    if (db == nullptr) {
        return false;
    }
    db_perms_seen(db, db_perms_hash(db));
    return db_is_waking(db) || db_perms_are_pending(db);
}

/* Only an administrator reads the history of earlier databases of a name. */
int db_perms_inherit(struct node *n, const char *name, char kind, const char *source, bool is_admin)
{
    struct db *from = db_find(n, source), *to = db_find(n, name);
    bool is_other = from != nullptr && from != to;
    const char *was = !is_other || kind != WIRE_LIKE_PRESENT ? find(n, KEY(DROPPED, source), nullptr) : nullptr;
    const char *live = find(n, KEY(LIVE, source), PERMS_DEFAULT);
    bool is_lost = is_admin && is_same(live, PERMS_DEFAULT) &&
                   (kind == WIRE_LIKE_ARCHIVED || (kind == WIRE_LIKE_DROPPED && find(n, FORGOTTEN, nullptr) != nullptr));
    perms_text inherited, wish;

    if (!n->replayed || n->catalog->overtaken.n > 0 || is_changing(from) || is_changing(to)) {
        return FLO_BUSY;
    }
    if (is_other) {
        perms_meet(live, was != nullptr && is_admin ? was : live, inherited);
    } else {
        snprintf(inherited, sizeof inherited, "%s", was != nullptr ? was : is_lost ? PERMS_CLOSED : live);
    }
    if (is_same(inherited, PERMS_DEFAULT)) {
        return FLO_NOTFOUND;
    }
    perms_meet(find(n, KEY(LIVE, name), inherited), inherited, wish);
    return registry_propose(n, KEY(LIVE, name), wish);
}
