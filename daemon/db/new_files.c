/* Files that others made; see new_files.h.
 *
 *  - new_files_tick has the directory read, and picks a file that may be taken
 *  - the worker looks whether it is finished (core/newfile.h), then opens it as a
 *    replica: that waits for whoever is writing, puts it into WAL mode and hashes its
 *    pages; and closes it again
 *  - CREATE is proposed; when raft has applied it, db.c opens the file
 *
 * Failure modes: whoever is writing does not end, or there is no leader, or no room:
 * status says so, and it is tried again. Not a database: not until it changes. Killed
 * at any point: what is not in the log yet is found again by the next scan. */
#include "daemon/db/new_files.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <xxhash.h>

#include "core/error.h"
#include "core/newfile.h"
#include "core/posfile.h"
#include "core/replica.h"
#include "daemon/base/log.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/db/upkeep.h"

#define SCAN_MS 500
#define RETRY_MS 500
#define RETRY_LATE_MS 5000 /* what somebody has to put right */
#define LOCK_WAIT_MS 50 /* new readers of a rollback-mode file are kept out meanwhile */
#define KEPT_MAX (STATUS_FILES_MAX / 2) /* old copies leave room for new files */
#define PATH_MAX_BYTES 700

struct found
{
    char name[DB_NAME_MAX + 40];
    bool kept;
    const char *never; /* why it cannot be adopted, as it is */
    uint64_t bytes, stamp;
};

struct new_files_scan
{
    struct job job;
    struct new_files *files;
    char dir[512];
    struct found found[STATUS_FILES_MAX];
    unsigned n;
};

struct adopt_take
{
    struct job job;
    struct new_files *files;
    char dir[512];
    char name[DB_NAME_MAX + 1];
    uint64_t stamp;
    bool never; /* not until it changes */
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

/* NAME.db, or NAME.db.kept-TIME, without anything behind it. */
static bool is_of_interest(const char *file, struct found *f)
{
    const char *end = strstr(file, ".db.kept-2");
    size_t n = strlen(file);

    f->kept = end != NULL && strchr(end + 9, '-') == NULL;
    if (!f->kept) {
        end = n > 3 && strcmp(file + n - 3, ".db") == 0 ? file + n - 3 : NULL;
    }
    if (end == NULL) {
        return false;
    }
    snprintf(f->name, sizeof f->name, "%.*s", (int)(f->kept ? n : n - 3), file);
    if (!f->kept && (n - 3 > DB_NAME_MAX || !db_name_valid(f->name))) {
        f->never = "on this node only: a name has up to 63 letters, digits, '_', '.' and "
                   "'-'";
    }
    return true;
}

static void add_change(const struct stat *st, struct found *f)
{
    uint64_t parts[5] = {f->stamp, (uint64_t)st->st_ino, (uint64_t)st->st_size,
                         (uint64_t)st->st_ctim.tv_sec,
                         (uint64_t)st->st_ctim.tv_nsec};

    f->stamp = XXH3_64bits(parts, sizeof parts);
}

/* Size and times of the file, and of what belongs to it. False: it is empty, or was
 * the cluster's. */
static bool examine(const struct new_files_scan *s, const char *file, struct found *f)
{
    static const char *const suffix[] = {"-journal", "-wal"};
    char path[PATH_MAX_BYTES];
    struct stat st;

    snprintf(path, sizeof path, "%s/%s", s->dir, file);
    if (lstat(path, &st) != 0 || st.st_size == 0 ||
        !(S_ISREG(st.st_mode) || S_ISLNK(st.st_mode))) {
        return false;
    }
    if (S_ISLNK(st.st_mode)) { /* its WAL is where the link leads */
        f->never = "on this node only: a symbolic link";
    }
    f->bytes = (uint64_t)st.st_size;
    add_change(&st, f);
    for (unsigned i = 0; i < 2 && !f->kept; i++) {
        snprintf(path, sizeof path, "%s/%s%s", s->dir, file, suffix[i]);
        if (stat(path, &st) == 0) {
            add_change(&st, f);
        }
    }
    snprintf(path, sizeof path, "%s/%s-pos", s->dir, file);
    return f->kept || posfile_look(path) != POSFILE_CLUSTER;
}

static void scan_run(struct job *job)
{
    struct new_files_scan *s = (struct new_files_scan *)job;
    struct dirent *e;
    DIR *d = opendir(s->dir);
    unsigned n_kept = 0;

    while (d != NULL && s->n < STATUS_FILES_MAX && (e = readdir(d)) != NULL) {
        struct found *f = &s->found[s->n];

        *f = (struct found){0};
        if (is_of_interest(e->d_name, f) && !(f->kept && n_kept == KEPT_MAX) &&
            examine(s, e->d_name, f)) {
            s->n++;
            n_kept += f->kept;
        }
    }
    if (d != NULL) {
        closedir(d);
    }
}

static struct adopt_file *find(struct new_files *a, const char *name, bool kept)
{
    for (unsigned i = 0; i < a->n_files; i++) {
        if (a->files[i].kept == kept && strcmp(a->files[i].shown.name, name) == 0) {
            return &a->files[i];
        }
    }
    return NULL;
}

/* The file as it was known, or as it is seen for the first time. */
static struct adopt_file merge(struct new_files *a, const struct found *f)
{
    const struct adopt_file *old = find(a, f->name, f->kept);
    struct adopt_file new = {.kept = f->kept, .stamp = f->stamp};

    if (old != NULL && old->stamp == f->stamp) {
        return *old;
    }
    if (f->kept && old == NULL) {
        log_warn("file_kept", "file=%s hint=%s", f->name,
                 log_quote("it has what the cluster does not: a program without the "
                           "extension wrote it, or this node came back from a later copy "
                           "than the others: take from it what you need"));
    }
    snprintf(new.shown.name, sizeof new.shown.name, "%s", f->name);
    new.shown.bytes = f->bytes;
    new.shown.state = f->kept                   ? "set aside"
                      : a->node->settings.adopt ? "new"
                                                : "on this node only: adopt is off";
    if (f->never != NULL) {
        new.tried = f->stamp;
        new.shown.state = f->never;
    }
    return new;
}

/* Known to be empty, with a file of 0 bytes; and somebody wrote to that. */
static void look_at_known(struct db *db)
{
    if (db->node->settings.adopt && db->applied.txid == 0 && db_may_claim(db, DB_FOR_REOPEN) &&
        replica_is_overtaken(&db->replica)) {
        db_reopen(db);
    }
}

static void scan_done(struct job *job)
{
    struct new_files_scan *s = (struct new_files_scan *)job;
    struct new_files *a = s->files;
    struct adopt_file files[STATUS_FILES_MAX];
    unsigned n = 0;

    for (unsigned i = 0; i < s->n && !a->node->closing; i++) {
        const struct found *f = &s->found[i];
        struct db *db = f->kept ? NULL : db_find(a->node, f->name);

        if (db != NULL) {
            look_at_known(db);
        } else {
            files[n++] = merge(a, f);
        }
    }
    memcpy(a->files, files, n * sizeof files[0]);
    a->n_files = n;
    a->scan = NULL;
    free(s);
}

static void scan(struct new_files *a)
{
    struct new_files_scan *s = calloc(1, sizeof *s);

    a->next_scan = now(a) + SCAN_MS;
    if (s == NULL) {
        return;
    }
    s->files = a;
    snprintf(s->dir, sizeof s->dir, "%s", a->node->settings.dir);
    s->job.run = scan_run;
    s->job.done = scan_done;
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
            return "cannot be opened: may flotillad write to it?";
    }
}

static void take_run(struct job *job)
{
    struct adopt_take *t = (struct adopt_take *)job;
    char path[PATH_MAX_BYTES];
    struct stat st;
    struct replica r;

    snprintf(path, sizeof path, "%s/%s.db", t->dir, t->name);
    if (stat(path, &st) != 0 || st.st_size == 0) {
        t->rc = FLO_NOTFOUND; /* opening would make it anew */
        return;
    }
    t->rc = newfile_look(t->dir, t->name, &t->why);
    t->never = t->rc == FLO_CORRUPT;
    if (t->rc != FLO_OK) {
        return;
    }
    t->rc = replica_open(&r, t->dir, t->name, LOCK_WAIT_MS);
    if (t->rc != FLO_OK) {
        t->why = reason(t->rc);
        return;
    }
    if (r.state == REPLICA_BROKEN) {
        t->rc = FLO_CORRUPT;
        t->never = true;
        t->why = "damaged: SQLite cannot read it";
    }
    replica_close(&r);
}

static void take_over(struct adopt_take *t, int rc)
{
    struct new_files *a = t->files;
    struct adopt_file *f = find(a, t->name, false);

    if (f != NULL && rc != FLO_OK) {
        if (f->shown.state != t->why && t->why != NULL) {
            log_event(rc == FLO_BUSY ? LOG_DEBUG : LOG_WARN, "file_not_adopted",
                      "db=%s reason=%s", t->name, log_quote(t->why));
        }
        f->shown.state = t->why != NULL ? t->why : "new";
        f->retry_at = now(a) + (rc == FLO_BUSY ? RETRY_MS : RETRY_LATE_MS);
        f->tried = t->never ? t->stamp : 0;
    }
    buf_close(&t->record);
    free(t);
    a->take = NULL;
}

static void created(struct proposal *p, int rc, uint64_t txid)
{
    struct adopt_take *t = p->data;

    (void)txid;
    t->why = rc == FLO_TOOBIG ? "max-databases is reached" : "waits for a leader";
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
    log_info("file_found", "db=%s hint=%s", t->name,
             log_quote("a program without the extension made it; all nodes get it"));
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
    } else if (db_find(n, t->name) != NULL) {
        take_over(t, FLO_OK); /* somebody else was first */
    } else {
        propose(t);
    }
}

static bool may_take(struct new_files *a, struct adopt_file *f)
{
    return a->node->settings.adopt && !f->kept && f->tried != f->stamp && now(a) >= f->retry_at;
}

static void take(struct new_files *a, struct adopt_file *f)
{
    struct adopt_take *t = calloc(1, sizeof *t);

    if (t == NULL) {
        return;
    }
    t->files = a;
    t->stamp = f->stamp;
    snprintf(t->dir, sizeof t->dir, "%s", a->node->settings.dir);
    snprintf(t->name, sizeof t->name, "%.*s", DB_NAME_MAX, f->shown.name);
    t->job.run = take_run;
    t->job.done = take_done;
    a->take = t;
    worker_post(&a->worker, &t->job);
}

/* ---- Its life ------------------------------------------------------------------------ */

/* What it has to wait for, whichever file it is; or NULL. */
static const char *obstacle(const struct node *n)
{
    return !n->view.ready             ? "waits for a leader"
           : n->refuses ? "waits: this node drains"
           : !upkeep_has_room(n->upkeep) ? "waits for space on the disk"
                                          : NULL;
}

void new_files_tick(struct new_files *a)
{
    const char *wait = obstacle(a->node);

    if (a->scan == NULL && now(a) >= a->next_scan) {
        scan(a);
    }
    for (unsigned i = 0; i < a->n_files && a->take == NULL; i++) {
        struct adopt_file *f = &a->files[i];

        if (!may_take(a, f)) {
            continue;
        }
        if (wait != NULL) {
            f->shown.state = wait;
        } else if (db_find(a->node, f->shown.name) == NULL) {
            take(a, f);
        }
    }
}

int new_files_start(struct new_files *a, struct node *n)
{
    int rc = worker_start(&a->worker, n->loop, "adopt");

    a->node = n;
    a->running = rc == FLO_OK;
    a->worker.data = a;
    n->n_workers += a->running;
    return rc;
}

static void closed(struct worker *w)
{
    struct new_files *a = w->data;

    a->node->n_workers--;
}

void new_files_close(struct new_files *a)
{
    if (a->take != NULL && a->take->job.run == NULL) {
        proposal_cancel(&a->take->proposal);
        take_over(a->take, FLO_SHUTDOWN);
    }
    if (a->running) {
        a->running = false;
        worker_close(&a->worker, closed);
    }
}

/* ---- For others ------------------------------------------------------------------------ */

bool new_files_has_open(const struct new_files *a, const char *name)
{
    return a->take != NULL && a->take->job.run != NULL &&
           strcmp(a->take->name, name) == 0;
}

bool new_files_takes(struct new_files *a, const char *name)
{
    const struct adopt_file *f = find(a, name, false);

    return (a->take != NULL && strcmp(a->take->name, name) == 0) ||
           (f != NULL && a->node->settings.adopt && f->tried != f->stamp);
}

static void show(const char *name, const char *state, uint64_t bytes,
                 struct file_status *out)
{
    snprintf(out->name, sizeof out->name, "%s.db", name);
    out->state = state;
    out->bytes = bytes;
}

unsigned new_files_status(const struct new_files *a, struct file_status *out)
{
    unsigned n = 0;

    for (const struct db *db = a->node->dbs; db != NULL && n < STATUS_FILES_MAX;
         db = db->next) {
        if (db->seed != NULL || db->unfinished != NULL) {
            show(db->name, db->unfinished != NULL
                               ? db->unfinished
                               : "being adopted: its pages go to the other nodes",
                 (uint64_t)db->n_pages * db->page_size, &out[n++]);
        }
    }
    for (unsigned i = 0; i < a->n_files && n < STATUS_FILES_MAX; i++) {
        const struct adopt_file *f = &a->files[i];

        if (f->kept) {
            out[n++] = f->shown;
        } else if (db_find(a->node, f->shown.name) == NULL) {
            show(f->shown.name, f->shown.state, f->shown.bytes, &out[n++]);
        }
    }
    return n;
}

int new_files_explain(struct new_files *a, const char *name, char *text, size_t n)
{
    const struct adopt_file *f = find(a, name, false);
    char path[PATH_MAX_BYTES];
    struct stat st;
    bool never;

    snprintf(path, sizeof path, "%s/%s.db", a->node->settings.dir, name);
    if (!a->node->replayed || stat(path, &st) != 0 || st.st_size == 0) {
        return FLO_NOTFOUND;
    }
    snprintf(path, sizeof path, "%s/%s.db-pos", a->node->settings.dir, name);
    if (posfile_look(path) == POSFILE_CLUSTER) {
        return FLO_NOTFOUND;
    }
    never = !a->node->settings.adopt || (f != NULL && f->tried == f->stamp);
    snprintf(text, n, "%.63s.db was made without the extension, and %s%.80s", name,
             never ? "is on this node only: " : "is being adopted: ",
             !a->node->settings.adopt          ? "adopt is off"
             : db_find(a->node, name) != NULL ? "its pages go to the other nodes"
             : f != NULL                       ? f->shown.state
                                               : "found just now");
    return never ? FLO_INVALID : FLO_BUSY;
}

const char *new_files_kept(const struct new_files *a, const char *name)
{
    size_t n = strlen(name);
    const char *newest = NULL;

    for (unsigned i = 0; i < a->n_files; i++) {
        const char *file = a->files[i].shown.name;

        if (a->files[i].kept && strncmp(file, name, n) == 0 &&
            strncmp(file + n, ".db.kept-", 9) == 0 &&
            (newest == NULL || strcmp(file, newest) > 0)) {
            newest = file;
        }
    }
    return newest;
}
