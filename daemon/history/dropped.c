/* See dropped.h.
 *
 *   1. the thread reads a batch of folder names, and the loop strikes out the live databases
 *   2. the thread ranks the others by their files' times, which needs no file to be read; back to 1
 *   3. the thread reads the tracks that made the list, one per turn */
#include "daemon/history/dropped.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/catalog.h"
#include "daemon/history/moments.h"

#define BATCH 256

struct dropped_search
{
    struct job job; /* first */
    struct node *node;
    void (*done)(void *data); /* NULL: nobody waits any more */
    void *data;
    bool is_done;

    /* The thread's during its turn. */
    DIR *folder;
    char batch[BATCH][DB_NAME_MAX + 1]; /* "": struck out */
    unsigned n_batch;
    bool is_ranked;
    unsigned n_read; /* of the list */
    struct overview overview;
    struct dropped_list list;
};

/* ---- On the thread ------------------------------------------------------------------------- */

static int read_batch(struct dropped_search *s)
{
    char path[DB_PATH_BYTES];

    snprintf(path, sizeof path, "%s/" TRACKS_DIRECTORY, s->node->settings.dir);
    if (s->folder == NULL) {
        s->folder = opendir(path);
    }
    if (s->folder == NULL) {
        return errno == ENOENT ? FLO_OK : fail_at(s->list.why, path);
    }
    for (s->n_batch = 0; s->n_batch < BATCH;) {
        const struct dirent *e;

        errno = 0;
        e = readdir(s->folder);
        if (e == NULL) {
            return errno == 0 ? FLO_OK : fail_at(s->list.why, path);
        }
        s->n_batch += track_database(e->d_name, s->batch[s->n_batch]);
    }
    return FLO_OK;
}

static void insert(struct dropped_list *l, const char *db, int64_t written_us)
{
    unsigned at = l->n;

    while (at > 0 && l->of[at - 1].written_us < written_us) {
        at--;
    }
    if (l->n < DROPPED_MAX) {
        l->n++;
    } else {
        l->has_more = true;
    }
    if (at < l->n) {
        memmove(l->of + at + 1, l->of + at, (l->n - at - 1) * sizeof *l->of);
        l->of[at] = (struct dropped){.written_us = written_us};
        memcpy(l->of[at].db, db, strlen(db) + 1);
    }
}

static void rank(struct dropped_search *s, const char *db)
{
    struct track t = {.dir = s->node->settings.dir, .db = db};
    const struct track_file *last = track_list(&t) == FLO_OK ? track_last_segment(&t) : NULL;
    char path[TRACK_PATH_BYTES];
    struct stat st;

    if (last != NULL && stat(track_path(t.dir, db, last, path), &st) == 0) {
        insert(&s->list, db, st.st_mtim.tv_sec * SECOND_US + st.st_mtim.tv_nsec / 1000);
    }
    track_close(&t);
}

/* A track from which nothing can be restored leaves the list. */
static void read_track(struct dropped_search *s)
{
    struct dropped *d = &s->list.of[s->n_read];
    struct track t = {.dir = s->node->settings.dir, .db = d->db};
    struct overview *o = &s->overview;
    char unused[MOMENT_WHY_BYTES];

    if (track_list(&t) == FLO_OK && rewind_overview(&t, NULL, 0, o, unused) == FLO_OK &&
        o->n_stretches > 0) {
        d->last = o->stretches[o->n_stretches - 1];
        s->n_read++;
    } else {
        memmove(d, d + 1, (--s->list.n - s->n_read) * sizeof *d);
    }
    track_close(&t);
}

static void turn_run(struct job *job)
{
    struct dropped_search *s = (struct dropped_search *)job;

    if (s->is_ranked) {
        read_track(s);
        return;
    }
    for (unsigned i = 0; i < s->n_batch; i++) {
        if (s->batch[i][0] != '\0') {
            rank(s, s->batch[i]);
        }
    }
    s->list.rc = read_batch(s);
    s->is_ranked = s->n_batch == 0;
}

/* ---- On the loop --------------------------------------------------------------------------- */

static void turn_done(struct job *job)
{
    struct dropped_search *s = (struct dropped_search *)job;

    for (unsigned i = 0; i < s->n_batch; i++) {
        if (catalog_find(s->node->catalog, s->batch[i]) != NULL) {
            s->batch[i][0] = '\0';
        }
    }
    if (s->done != NULL && s->list.rc == FLO_OK && (!s->is_ranked || s->n_read < s->list.n)) {
        if (moments_post(s->node, job)) {
            return;
        }
        s->list.rc = fail_with(s->list.why, FLO_SHUTDOWN, "this node is stopping: ask another one");
    }
    s->is_done = true;
    if (s->done != NULL) {
        s->done(s->data);
    } else {
        dropped_end(s);
    }
}

struct dropped_search *dropped_begin(struct node *n, void (*done)(void *data), void *data)
{
    struct dropped_search *s = calloc(1, sizeof *s);

    if (s == NULL) {
        return NULL;
    }
    s->job = (struct job){.run = turn_run, .done = turn_done};
    s->node = n;
    s->done = done;
    s->data = data;
    if (!moments_post(n, &s->job)) {
        free(s);
        return NULL;
    }
    return s;
}

const struct dropped_list *dropped_result(const struct dropped_search *s)
{
    return s->is_done ? &s->list : NULL;
}

void dropped_end(struct dropped_search *s)
{
    s->done = NULL;
    if (!s->is_done) {
        return;
    }
    if (s->folder != NULL) {
        closedir(s->folder);
    }
    free(s);
}
