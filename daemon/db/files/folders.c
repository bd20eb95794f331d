/* See folders.h. One at a time and in order, since a folder comes after those in it. */
#include "daemon/db/files/folders.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "lib/directory/db_place.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/members/peers.h"

#define WAITING_MAX 1024
#define WAIT_MS 10000 /* later, a program here may have a new use for the folder */

struct gone_folder
{
    struct gone_folder *next;
    struct node *node;
    uint64_t index, until;
    wire_str inside;
    uv_work_t work;
    bool is_running;
};

bool folder_name_inside(const char *folder, wire_str name)
{
    return snprintf(name, sizeof(wire_str), "%s/x", folder) <= DB_NAME_MAX && db_name_valid(name) &&
           db_label(name) == name;
}

void folders_announce(struct node *n, const char *folder)
{
    struct wire_msg m = {.type = MSG_FOLDER_GONE, .folder_gone.index = raft_last_applied(&n->raft)};

    snprintf(m.folder_gone.folder, sizeof m.folder_gone.folder, "%s", folder);
    for (unsigned i = 0; i < n->peers->n; i++) {
        peers_send(n->peers, n->peers->list[i].id, &m);
    }
}

static void remove_run(uv_work_t *work)
{
    const struct gone_folder *f = work->data;
    const char *dir = f->node->settings.dir;
    char path[DB_PATH_BYTES];

    if (db_place_obstacle(dir, f->inside) == NULL) { /* such as a link that leads elsewhere */
        db_path(path, dir, f->inside, "");
        *strrchr(path, '/') = '\0';
        (void)rmdir(path);
    }
}

static void forget_first(struct node *n)
{
    struct gone_folder *f = n->gone_folders;

    n->gone_folders = f->next;
    free(f);
}

static void folders_tick(struct node *n);

static void remove_done(uv_work_t *work, int status)
{
    struct node *n = ((struct gone_folder *)work->data)->node;

    (void)status;
    n->n_workers--;
    forget_first(n);
    folders_tick(n);
}

static bool is_removing_files(const struct node *n)
{
    const struct db *db = n->dbs;

    while (db != NULL && !db_is_leaving(db)) {
        db = db->next;
    }
    return db != NULL;
}

/* Also called while the node closes, so that the waiting folders are freed. */
static void folders_tick(struct node *n)
{
    struct gone_folder *f;

    while ((f = n->gone_folders) != NULL && !f->is_running) {
        if (n->closing || uv_now(n->loop) > f->until) {
            forget_first(n);
            continue;
        }
        if (raft_last_applied(&n->raft) >= f->index && !is_removing_files(n)) {
            f->is_running = uv_queue_work(n->loop, &f->work, remove_run, remove_done) == 0;
            n->n_workers += f->is_running;
        }
        return;
    }
}

static void folders_handle(struct node *n, uint32_t, const struct wire_msg *m)
{
    struct gone_folder **link = &n->gone_folders, *f = calloc(1, sizeof *f);
    unsigned n_waiting = 0;

    for (; *link != NULL; link = &(*link)->next) {
        n_waiting++;
    }
    if (f == NULL || n_waiting >= WAITING_MAX || !folder_name_inside(m->folder_gone.folder, f->inside)) {
        free(f);
        return;
    }
    f->node = n;
    f->index = m->folder_gone.index;
    f->until = uv_now(n->loop) + WAIT_MS;
    f->work.data = f;
    *link = f;
    folders_tick(n);
}

const struct module folders_module = {
    .stop[STOP_WORK] = folders_tick, .tick = folders_tick, .hear[MSG_FOLDER_GONE] = folders_handle};
