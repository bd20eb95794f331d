/* Files that others made; see new_files.h.
 *
 *  - new_files_tick has the tree looked at, and picks a file that may be taken
 *  - the worker looks whether it is finished (lib/directory/newfile.h), then opens it as a
 *    replica: that waits for whoever is writing, puts it into WAL mode and hashes its
 *    pages; and closes it again
 *  - CREATE is proposed; when raft has applied it, db.c opens the file
 *
 * Failure modes: whoever is writing does not end, or there is no leader, or no room:
 * status says so, and it is tried again. Not a database: not until it changes. Killed
 * at any point: what is not in the log yet is found again by the next scan. */
#include "daemon/db/files/new_files.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "lib/base/error.h"
#include "lib/directory/newfile.h"
#include "lib/format/posfile.h"
#include "lib/replica/replica.h"
#include "daemon/base/credentials.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/base/user.h"
#include "daemon/db/db.h"
#include "daemon/db/db_sleep.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/proposal.h"

#define SCAN_MS 500
#define RETRY_MS 500
#define RETRY_WANTED_MS 4
#define RETRY_LATE_MS 5000 /* what somebody has to put right */
#define LOCK_WAIT_MS 50 /* new readers of a rollback-mode file are kept out meanwhile */
#define KEPT_MAX (STATUS_FILES_MAX / 2) /* old copies leave room for new files */
#define FILES_PER_TURN 256 /* are looked at for the next one to take */

struct new_file
{
    const char *name; /* first; as in its sighting */
    enum sighting_kind kind;
    const char *state; /* NULL: it is not known to be a database, and not shown */
    uint64_t bytes;
    uint64_t stamp;    /* of the file, its journal and its WAL */
    uint64_t tried;    /* that stamp was tried, and is not to be adopted */
    uint64_t retry_at; /* uv_now() */
    uint64_t wanted_at; /* the same, if a client waits for it */
    bool is_refused;   /* by the last attempt, for a reason that does not pass by itself */
    bool is_local;     /* for good: state is the reason */
    bool was_seen;     /* by the scan that is being taken in */
    bool is_recent;    /* the scan that is under way may have missed it */
    bool has_lost_commits;
    char text[];
};

struct new_files_scan
{
    struct job job;
    struct new_files *files;
    bool replayed; /* when it began */
    struct tree_look look;
};

struct adopt_take
{
    struct job job;
    struct new_files *files;
    const char *dir;
    char name[DB_NAME_MAX + 1];
    uint64_t stamp;
    uint64_t started_at; /* uv_now() */
    bool is_wanted;      /* by a client */
    bool never; /* not until it changes */
    bool is_known; /* to be a database, or to be named like one */
    int rc;
    const char *why;
    struct buf record;
    struct proposal proposal;
};

static uint64_t now(const struct new_files *a)
{
    return uv_now(a->node->loop);
}

/* ---- Reading the directory --------------------------------------------------------- */

static struct new_file *find(const struct new_files *a, const char *name)
{
    return name_list_find(&a->files, name);
}

static void forget(struct new_files *a, struct new_file *f)
{
    if (f != NULL) {
        name_list_remove(&a->files, f);
        free(f);
    }
}

static struct new_file *add(struct new_files *a, const struct sighting *s)
{
    size_t n = strlen(s->name) + 1;
    struct new_file *f = calloc(1, sizeof *f + n);

    if (f != NULL) {
        f->name = memcpy(f->text, s->name, n);
        f->kind = s->kind;
    }
    if (f == NULL || !name_list_add(&a->files, f)) {
        free(f);
        return NULL; /* the next whole look finds it again */
    }
    if (s->kind == SEEN_KEPT) {
        log_warn("file_kept", "file=%s hint=%s", log_quote(s->name + 1),
                 log_quote("this file may have data that the cluster lacks: copy out what you need. "
                           "A program wrote it without the extension, its -wal or -journal came after the "
                           "database, this node was restored from a later copy than the others, or its "
                           "daemon hung during a commit"));
    }
    return f;
}

static const char *first_state(const struct new_files *a)
{
    return a->node->settings.adopt ? "new" : "on this node only: adopt is off";
}

/* It stays as it was known, unless it has changed. */
static struct new_file *merge(struct new_files *a, struct new_file *f, const struct sighting *s)
{
    f = f != NULL ? f : add(a, s);
    if (f != NULL && f->stamp != s->change) {
        bool is_known = f->state != NULL || db_name_is_plain(s->name);

        f->stamp = s->change;
        f->bytes = s->bytes;
        f->has_lost_commits = s->has_lost_commits;
        f->retry_at = f->wanted_at = 0;
        f->is_refused = false;
        f->is_local = s->kind != SEEN_KEPT && s->never != NULL;
        f->tried = s->kind != SEEN_NAME || s->never != NULL ? f->stamp : 0;
        f->state = s->kind == SEEN_KEPT ? "set aside"
                   : s->never != NULL   ? s->never
                   : is_known           ? first_state(a)
                                        : NULL;
    }
    return f;
}

static bool is_being_taken(const struct new_files *a, const char *name, const struct new_file *f)
{
    return (a->take != NULL && strcmp(a->take->name, name) == 0) ||
           (f != NULL && a->node->settings.adopt && f->tried != f->stamp);
}

static bool is_being_dropped(const struct node *n, const char *name)
{
    const struct db *db = db_leaving(n, name);

    return db != NULL && db->removal.kind == REMOVE_DROPPED;
}

static void take_in(struct new_files *a, const struct sighting *s, bool replayed)
{
    struct node *n = a->node;
    struct db_row *row = catalog_find(n->catalog, s->name);
    struct new_file *f = find(a, s->name);

    if (row != NULL || s->bytes == 0 ||
        (s->was_cluster && (!a->is_swept || is_being_dropped(n, s->name)))) {
        forget(a, f);
        f = NULL;
    } else if ((f = merge(a, f, s)) != NULL) {
        f->was_seen = true;
    }
    if (row != NULL) {
        dbs_files_seen(n, row, s->stamp, tree_is_small(&a->tree));
    } else if (s->stamp != 0 && replayed && !is_being_taken(a, s->name, f)) {
        db_remove_left(n, s->name, a->is_swept);
    }
}

/* What a whole look has not seen is gone. Both lists are in order. */
static void take_in_absences(struct new_files *a, const struct name_list *seen)
{
    const struct catalog *c = a->node->catalog;
    size_t at = 0;

    for (size_t i = a->files.n; i-- > 0;) {
        struct new_file *f = a->files.items[i];

        if (!f->was_seen) {
            forget(a, f);
        }
    }
    for (size_t i = 0; i < c->rows.n; i++) {
        int order = -1;

        while (at < seen->n && (order = strcmp(((const struct sighting *)seen->items[at])->name,
                                               catalog_at(c, i)->name)) < 0) {
            at++;
        }
        if (order != 0) {
            dbs_files_seen(a->node, catalog_at(c, i), 0, tree_is_small(&a->tree));
        }
    }
}

static void scan_run(struct job *job)
{
    struct new_files_scan *s = (struct new_files_scan *)job;

    tree_look(&s->files->tree, &s->look);
    user_show_node(s->files->tree.dir);
}

static void scan_done(struct job *job)
{
    struct new_files_scan *s = (struct new_files_scan *)job;
    struct new_files *a = s->files;
    struct node *n = a->node;

    for (size_t i = 0; s->look.is_whole && i < a->files.n; i++) {
        struct new_file *f = a->files.items[i];

        f->was_seen = f->is_recent;
        f->is_recent = false;
    }
    for (size_t i = 0; i < s->look.seen.n && !n->closing; i++) {
        take_in(a, s->look.seen.items[i], s->replayed);
    }
    if (s->look.is_whole && !n->closing) {
        take_in_absences(a, &s->look.seen);
        a->is_swept = s->replayed;
    }
    n->credentials->keys_are_due = n->credentials->keys_are_due || s->look.rights_changed;
    name_list_free(&s->look.seen);
    a->scan = NULL;
    free(s);
}

/* Which files are the cluster's is known only once the log is replayed. Until then a node with many
 * has better things to do. */
static void scan(struct new_files *a)
{
    struct node *n = a->node;
    bool has_many = n->catalog->rows.n > CATALOG_FEW;
    struct new_files_scan *s = n->replayed || !has_many ? calloc(1, sizeof *s) : NULL;

    a->next_scan = now(a) + SCAN_MS;
    if (s == NULL) {
        return;
    }
    *s = (struct new_files_scan){.job = {.run = scan_run, .done = scan_done},
                                 .files = a,
                                 .replayed = n->replayed,
                                 .look.is_whole = n->replayed && !a->saw_all};
    if (s->look.is_whole && has_many) {
        a->tree.n_entries = SIZE_MAX / 65536; /* it is watched from the first look on */
    }
    a->saw_all = n->replayed;
    a->scan = s;
    worker_post(&a->worker, &s->job);
}

/* ---- Taking a file ----------------------------------------------------------------- */

static const char *reason(int rc)
{
    switch (rc) {
        case FLO_BUSY:
            return "in use: waits for a program that is writing or reading";
        case FLO_FULL:
            return "waits for space on the disk";
        default:
            return "cannot be opened: if it is not the daemon's, chown it to the directory's owner";
    }
}

/* A position file that came with a copy describes the original. */
static int disown_copy(const struct adopt_take *t)
{
    char pos[DB_PATH_BYTES];
    struct replica r = {0};

    db_path(pos, t->dir, t->name, "-pos");
    if (posfile_origin_of(pos).identity == 0 && posfile_look(pos) != POSFILE_CLUSTER) {
        return FLO_OK;
    }
    return replica_disown(&r, t->dir, t->name);
}

static void take_run(struct job *job)
{
    struct adopt_take *t = (struct adopt_take *)job;
    char path[DB_PATH_BYTES];
    struct stat st, after;
    struct replica r;

    db_path(path, t->dir, t->name, "");
    if (stat(path, &st) != 0 || st.st_size == 0) {
        t->rc = FLO_NOTFOUND; /* opening would make it anew */
        return;
    }
    t->is_known = db_name_is_plain(t->name) || newfile_is_database(path);
    if (!t->is_known || t->why != NULL) { /* undisturbed */
        t->never = !t->is_known || t->rc == FLO_INVALID;
        t->rc = FLO_INVALID;
        return;
    }
    t->rc = disown_copy(t);
    if (t->rc != FLO_OK) {
        t->why = reason(t->rc);
        return;
    }
    t->rc = newfile_look(t->dir, t->name, t->is_wanted, &t->why);
    t->never = t->rc == FLO_CORRUPT;
    if (t->rc != FLO_OK) {
        return;
    }
    t->rc = replica_open(&r, t->dir, t->name, LOCK_WAIT_MS);
    if (t->rc != FLO_OK) {
        t->why = reason(t->rc);
    } else if (r.state == REPLICA_BROKEN) {
        t->rc = FLO_CORRUPT;
        t->never = true;
        t->why = "damaged: SQLite cannot read it";
    } else {
        replica_blank_is_content(&r);
    }
    replica_close(&r);
    if (stat(path, &after) != 0 || after.st_ino != st.st_ino || after.st_size == 0) {
        t->rc = FLO_NOTFOUND; /* it has gone meanwhile, and would leave an empty database */
    }
}

static void take_next(struct new_files *a);

static void take_over(struct adopt_take *t, int rc)
{
    struct new_files *a = t->files;
    struct new_file *f = find(a, t->name);
    bool is_quick = rc == FLO_OK || !t->is_known || a->wanted[0] != '\0';

    if (f != NULL && (rc == FLO_OK || rc == FLO_NOTFOUND)) {
        f->retry_at = now(a) + RETRY_MS; /* until this node has heard of it, too */
        f->wanted_at = rc == FLO_OK ? f->retry_at : 0;
    } else if (f != NULL) {
        if (f->state != t->why && t->why != NULL && t->is_known && a->node->settings.adopt) {
            log_event(rc == FLO_BUSY ? LOG_DEBUG : LOG_WARN, "file_not_adopted",
                      "db=%s reason=%s", log_db(t->name), log_quote(t->why));
        }
        f->state = !t->is_known ? NULL : t->why != NULL ? t->why : "new";
        f->retry_at = now(a) + (rc == FLO_BUSY ? RETRY_MS : RETRY_LATE_MS);
        f->tried = t->never ? t->stamp : 0;
        f->is_refused = t->stamp == f->stamp && (t->why == newfile_cut_short || rc == FLO_TOOBIG);
        f->wanted_at = now(a) + RETRY_MS;
        if (rc == FLO_BUSY && !f->is_refused) { /* it may have kept readers out: they get as long */
            f->wanted_at = now(a) + RETRY_WANTED_MS + (now(a) - t->started_at);
        }
    }
    buf_close(&t->record);
    free(t);
    a->take = NULL;
    if (is_quick && !a->node->closing) {
        take_next(a);
    }
}

static void created(struct proposal *p, int rc, uint64_t txid)
{
    struct adopt_take *t = p->data;

    (void)txid;
    t->why = db_why_not_created(rc)[0] != '\0' ? db_why_not_created(rc) : "waits for a leader";
    take_over(t, rc);
}

static void propose(struct adopt_take *t)
{
    struct proposal *p = &t->proposal;
    struct node *n = t->files->node;

    buf_init(&t->record, 4096);
    if (record_encode_simple(&t->record, RECORD_CREATE, t->name) != FLO_OK) {
        take_over(t, FLO_NOMEM);
        return;
    }
    log_info("file_found", "db=%s hint=%s", log_db(t->name),
             log_quote("a program created it without the extension; replicating it to all nodes"));
    *p = (struct proposal){.node = n,
                           .records = &t->record,
                           .n_records = 1,
                           .data = t,
                           .done = created};
    proposal_start(p, n->settings.commit_timeout_ms);
}

static void take_done(struct job *job)
{
    struct adopt_take *t = (struct adopt_take *)job;
    struct node *n = t->files->node;

    t->job.run = NULL; /* the files are closed */
    if (t->rc != FLO_OK || n->closing) {
        take_over(t, t->rc != FLO_OK ? t->rc : FLO_SHUTDOWN);
    } else if (catalog_find(n->catalog, t->name) != NULL) {
        take_over(t, FLO_OK); /* somebody else was first */
    } else {
        propose(t);
    }
}

/* What it has to wait for, whichever file it is; or NULL. */
static const char *obstacle(const struct node *n)
{
    return !n->view.ready                ? "waits for a leader"
           : n->refuses                  ? "waits: this node drains"
           : !upkeep_has_room(n->upkeep) ? "waits for space on the disk"
                                         : NULL;
}

/* With a reason against it, the worker only finds out whether it is a database at all. */
static void take(struct new_files *a, struct new_file *f, bool is_wanted)
{
    const struct node *n = a->node;
    struct adopt_take *t = calloc(1, sizeof *t);
    const char *why = NULL;

    if (t == NULL) {
        return;
    }
    *t = (struct adopt_take){.job = {.run = take_run, .done = take_done},
                             .files = a,
                             .dir = n->settings.dir,
                             .stamp = f->stamp,
                             .started_at = now(a),
                             .is_wanted = is_wanted};
    snprintf(t->name, sizeof t->name, "%s", f->name);
    t->rc = n->settings.adopt ? db_may_create(n, f->name, &why) : FLO_INVALID;
    t->why = t->rc == FLO_OK ? NULL : why != NULL ? why : first_state(a);
    a->take = t;
    worker_post(&a->worker, &t->job);
}

/* Does a database of this node still use the name, or the file? */
static bool is_occupied(const struct node *n, const char *name)
{
    return db_leaving(n, name) != NULL || db_holds_file(n, name);
}

static void take_wanted(struct new_files *a)
{
    const struct node *n = a->node;
    struct new_file *f = find(a, a->wanted);

    if (a->take != NULL) {
        return;
    }
    a->wanted[0] = '\0';
    if (f != NULL && f->tried != f->stamp && now(a) >= f->wanted_at && obstacle(n) == NULL &&
        catalog_find(n->catalog, f->name) == NULL && !is_occupied(n, f->name)) {
        take(a, f, true);
    }
}

static void take_next(struct new_files *a)
{
    const struct node *n = a->node;
    const char *wait = obstacle(n);

    take_wanted(a);
    for (size_t i = 0; i < a->files.n && i < FILES_PER_TURN && a->take == NULL; i++) {
        struct new_file *f = a->files.items[a->next_file++ % a->files.n];

        if (f->tried == f->stamp || now(a) < f->retry_at) {
            continue;
        }
        if (catalog_find(n->catalog, f->name) != NULL) {
            forget(a, f);
        } else if (wait == NULL && is_occupied(n, f->name)) {
            f->retry_at = now(a) + RETRY_MS;
        } else if (wait == NULL && (n->catalog->room == 0 || n->catalog->n_open < n->catalog->room)) {
            take(a, f, false);
        } else if (wait != NULL && f->state != NULL && n->settings.adopt) {
            f->state = wait;
        }
    }
}

/* ---- Its life ------------------------------------------------------------------------ */

static void new_files_tick(struct node *n)
{
    struct new_files *a = n->new_files;

    if (a->scan == NULL && now(a) >= a->next_scan) {
        scan(a);
    }
    take_next(a);
}

static int new_files_start(struct node *n)
{
    struct new_files *a = n->new_files;
    int rc = worker_start(&a->worker, n->loop, "adopt");

    a->node = n;
    tree_init(&a->tree, n->settings.dir);
    a->running = rc == FLO_OK;
    a->worker.data = a;
    n->n_workers += a->running;
    return a->running ? FLO_OK : node_fail_thread(n, "adoption thread");
}

static void closed(struct worker *w)
{
    struct new_files *a = w->data;

    a->node->n_workers--;
    tree_close(&a->tree);
    name_list_free(&a->files);
}

static void new_files_close(struct node *n)
{
    struct new_files *a = n->new_files;

    if (a->take != NULL && a->take->job.run == NULL) {
        proposal_cancel(&a->take->proposal);
        take_over(a->take, FLO_SHUTDOWN);
    }
    if (a->running) {
        a->running = false;
        a->tree.stopping = true;
        worker_close(&a->worker, closed);
    }
}

/* ---- For others ------------------------------------------------------------------------ */

bool new_files_has_open(const struct new_files *a, const char *name)
{
    return a->take != NULL && a->take->job.run != NULL &&
           strcmp(a->take->name, name) == 0;
}

static void show(const char *name, const char *state, uint64_t bytes, struct file_status *out)
{
    bool is_path = name[0] == '/';

    snprintf(out->name, sizeof out->name, "%s%s", is_path ? name + 1 : db_label(name),
             is_path ? "" : db_ending(name));
    out->state = state;
    out->bytes = bytes;
    out->is_local = false;
}

unsigned new_files_status(const struct new_files *a, struct file_status *out)
{
    unsigned n = 0, n_kept = 0;

    for (const struct db *db = a->node->dbs; db != NULL && n < STATUS_FILES_MAX;
         db = db->next) {
        if (db->adoption.seed != NULL || db->opening.unfinished != NULL) {
            show(db->name, db->opening.unfinished != NULL
                               ? db->opening.unfinished
                               : "being adopted: its pages go to the other nodes",
                 (uint64_t)db->n_pages * db->page_size, &out[n++]);
        }
    }
    for (size_t i = 0; i < a->files.n && n < STATUS_FILES_MAX; i++) {
        const struct new_file *f = a->files.items[i];

        if (f->state != NULL && catalog_find(a->node->catalog, f->name) == NULL &&
            (f->kind != SEEN_KEPT || n_kept++ < KEPT_MAX)) {
            show(f->name, f->state, f->bytes, &out[n]);
            out[n++].is_local = f->is_local;
        }
    }
    return n;
}

/* Do for one name now what the next scan and tick would do. */
static void hurry(struct new_files *a, const char *name)
{
    struct tree_look look = {0};
    const struct new_file *f;

    if (catalog_find(a->node->catalog, name) != NULL) {
        forget(a, find(a, name));
        return;
    }
    tree_look_at(a->node->settings.dir, name, &look);
    for (size_t i = 0; i < look.seen.n; i++) {
        take_in(a, look.seen.items[i], true);
    }
    name_list_free(&look.seen);
    f = find(a, name);
    if (f != NULL && now(a) >= f->wanted_at && (a->take == NULL || strcmp(a->take->name, name) != 0)) {
        snprintf(a->wanted, sizeof a->wanted, "%s", name);
        take_wanted(a);
    }
}

/* How the adoption of a file stands. True: there is no point in waiting for it. */
static bool is_hopeless(const struct new_files *a, const char *name, const struct stat *st,
                        const char **state)
{
    const struct db_row *row = catalog_find(a->node->catalog, name);
    const struct new_file *f = find(a, name);

    if (!a->node->settings.adopt) {
        *state = "adopt is off";
        return true;
    }
    if (row != NULL) {
        const char *unfinished = row->db != NULL ? row->db->opening.unfinished : NULL;
        int64_t changed_ms = (int64_t)st->st_ctim.tv_sec * 1000 + st->st_ctim.tv_nsec / 1000000;

        *state = unfinished != NULL ? unfinished : "its pages go to the other nodes";
        return unfinished == newfile_cut_short && wall_ms() - changed_ms >= NEWFILE_QUIET_MS;
    }
    *state = f != NULL && f->state != NULL ? f->state : "found just now";
    return f != NULL && (f->tried == f->stamp || (f->is_refused && now(a) < f->wanted_at));
}

int new_files_explain(struct new_files *a, const char *name, char *text, size_t n)
{
    const struct node *node = a->node;
    const struct new_file *f;
    const char *state;
    char path[DB_PATH_BYTES];
    struct stat st;
    bool never, is_known = catalog_find(node->catalog, name) != NULL;

    db_path(path, node->settings.dir, name, "");
    if (!db_name_valid(name) || stat(path, &st) != 0 || st.st_size == 0 || S_ISDIR(st.st_mode)) {
        return FLO_NOTFOUND;
    }
    db_path(path, node->settings.dir, name, "-pos");
    if ((is_known || !node->replayed || is_being_dropped(node, name)) &&
        posfile_look(path) == POSFILE_CLUSTER) {
        return FLO_NOTFOUND;
    }
    if (!node->replayed || !a->running) {
        snprintf(text, n, "this node is %s", a->running ? "waiting for its first leader" : "stopping");
        return FLO_BUSY;
    }
    hurry(a, name);
    f = find(a, name);
    if (!db_name_is_plain(name) && !is_known &&
        (st.st_size % 512 != 0 || (f != NULL && f->tried == f->stamp && f->state == NULL))) {
        snprintf(text, n, "%.150s is a file that is not an SQLite database", db_label(name));
        return FLO_INVALID;
    }
    never = is_hopeless(a, name, &st, &state);
    snprintf(text, n, "%.63s%s was made without the extension, and %s%.120s", db_label(name),
             db_ending(name), never ? "is on this node only: " : "is being adopted: ", state);
    return never ? FLO_INVALID : FLO_BUSY;
}

const char *new_files_kept(const struct new_files *a, const char *name)
{
    char begin[DB_NAME_MAX + 16];
    size_t n = (size_t)snprintf(begin, sizeof begin, "/%s%s.kept-", db_label(name), db_ending(name));
    const char *newest = NULL;

    for (size_t i = name_list_seek(&a->files, begin); i < a->files.n; i++) {
        const struct new_file *f = a->files.items[i];

        if (strncmp(f->name, begin, n) != 0) {
            break;
        }
        newest = f->kind == SEEN_KEPT ? f->name + 1 : newest;
    }
    return newest;
}

void new_files_see_kept(struct new_files *a, const char *file)
{
    struct tree_look look = {0};

    if (file[0] == '\0' || !a->running) {
        return;
    }
    tree_look_at_kept(a->node->settings.dir, file, &look);
    for (size_t i = 0; i < look.seen.n; i++) {
        const struct sighting *s = look.seen.items[i];
        struct new_file *f = s->has_lost_commits ? merge(a, find(a, s->name), s) : NULL;

        if (f != NULL) {
            f->is_recent = a->scan != NULL;
        }
    }
    name_list_free(&look.seen);
}

uint32_t new_files_lost_commits(const struct new_files *a, wire_str one)
{
    uint32_t n = 0;

    for (size_t i = name_list_seek(&a->files, "/"); i < a->files.n; i++) {
        const struct new_file *f = a->files.items[i];

        if (f->name[0] != '/') {
            break;
        }
        if (f->has_lost_commits && n++ == 0) {
            snprintf(one, sizeof(wire_str), "%s", f->name + 1);
        }
    }
    return n;
}

static bool is_busy(const struct node *n)
{
    return n->new_files->take != NULL;
}

const struct module new_files_module = {
    MODULE_STATE(new_files), .start[START_THREADS] = new_files_start, .stop[STOP_THREADS] = new_files_close,
    .tick = new_files_tick, .is_busy = is_busy};
