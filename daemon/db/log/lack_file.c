/* See lack_file.h. */
#include "daemon/db/log/lack_file.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/raft/raft_guard.h"

#define FILE_NAME "lacking"
#define RETRY_MS 1000

static void write_run(struct job *job)
{
    struct lack_file *f = (struct lack_file *)job;
    char dir[DIRFILE_PATH_BYTES], text[LACK_NOTE_BYTES];

    dirfile_path(f->node->settings.dir, "raft", dir);
    lack_note_print(&f->saving, text);
    errno = ENOSPC; /* a short write sets none */
    f->error = dirfile_write(dir, FILE_NAME, text) == FLO_OK ? 0 : errno;
}

static void write_done(struct job *job)
{
    struct lack_file *f = (struct lack_file *)job;

    if (f->error != 0 && !f->is_failing) {
        log_warn("lacking_not_saved", "reason=%s hint=%s", log_quote(strerror(f->error)),
                 log_quote("this node cannot write raft/" FILE_NAME ", and may fall behind: check its disk"));
    }
    f->is_writing = false;
    f->is_failing = f->error != 0;
    if (f->is_failing) {
        f->retry_at = uv_now(f->node->loop) + RETRY_MS;
    } else {
        f->saved = f->saving;
    }
}

static void add_databases(const struct lack_file *f, struct lack_note *note)
{
    const struct node *n = f->node;
    size_t left = n->catalog->rows.n - n->catalog->n_pages[PAGES_HERE];

    for (const struct db *db = n->dbs; db != NULL && left > 0; db = db->next) {
        if (db->row != NULL && db->row->pages != PAGES_HERE) {
            lack_note_add(note, db->name);
            left--;
        }
    }
    if (left > 0 || n->raft.last_applied < f->manifest) {
        lack_note_add(note, NULL);
    }
    if (n->raft.last_applied < f->record.index) {
        lack_note_add(note, f->record_db[0] != '\0' ? f->record_db : NULL);
    }
}

/* `coming` is replaced only when `stored` can take over from it. */
static void advance_places(const struct lack_file *f, struct lack_note *note)
{
    const struct node *n = f->node;
    uint64_t applied = n->raft.last_applied;
    uint64_t stored = applied < n->raft.last_stored ? applied : n->raft.last_stored;
    bool is_wanted = f->committed > note->stored.index || f->record.index > note->coming.index;

    if (is_wanted && stored >= f->committed && (stored == applied || stored >= note->coming.index)) {
        note->stored = (struct log_place){stored, lineage_term(&n->guard->lineage, &n->raft, stored)};
        note->coming = f->record;
    }
}

void lack_file_tick(struct lack_file *f)
{
    char text[LACK_NOTE_BYTES], saved[LACK_NOTE_BYTES];

    if (f->is_writing || f->node->closing || uv_now(f->node->loop) < f->retry_at) {
        return;
    }
    f->saving = (struct lack_note){.stored = f->saved.stored, .coming = f->saved.coming};
    add_databases(f, &f->saving);
    advance_places(f, &f->saving);
    lack_note_print(&f->saving, text);
    lack_note_print(&f->saved, saved);
    if (f->is_failing || strcmp(text, saved) != 0) {
        f->is_writing = true;
        worker_post(&f->node->parcels->worker, &f->job);
    }
}

static bool names(const struct lack_file *f, const char *db)
{
    return !f->is_failing && lack_note_has(&f->saved, db) && lack_note_has(&f->saving, db);
}

bool lack_file_expects_manifest(struct lack_file *f, uint64_t index)
{
    f->manifest = index;
    lack_file_tick(f);
    return names(f, NULL);
}

bool lack_file_expects_record(struct lack_file *f, const char *db, struct log_place committed)
{
    f->record = committed;
    snprintf(f->record_db, sizeof f->record_db, "%s", db != NULL ? db : "");
    lack_file_tick(f);
    return names(f, db) && f->saved.coming.index >= committed.index;
}

bool lack_file_knows_committed(struct lack_file *f, uint64_t index)
{
    f->committed = index > f->committed ? index : f->committed;
    lack_file_tick(f);
    return f->is_failing || f->saved.stored.index >= index;
}

/* An entry that is not in the log was never stored, or is compacted. */
static void apply_up_to(struct node *n, struct log_place *committed)
{
    if (raft_guard_has(n->guard, *committed)) {
        raft_guard_learn(n->guard, committed->index);
    } else {
        *committed = (struct log_place){0};
    }
}

void lack_file_start(struct lack_file *f, struct node *n)
{
    char text[LACK_NOTE_BYTES];
    int rc = dirfile_read(n->settings.dir, "raft/" FILE_NAME, text, sizeof text);

    *f = (struct lack_file){.job = {.run = write_run, .done = write_done}, .node = n};
    if (rc != FLO_NOTFOUND && (rc != FLO_OK || !lack_note_parse(text, &f->saved))) {
        log_warn("lacking_unreadable", "hint=%s",
                 log_quote("raft/" FILE_NAME " is damaged, so this node checks all its databases first"));
        lack_note_add(&f->saved, NULL);
    }
    apply_up_to(n, &f->saved.stored);
    apply_up_to(n, &f->saved.coming);
    f->saving = f->saved;
    for (size_t i = 0; i < n->catalog->rows.n; i++) {
        struct db_row *row = catalog_at(n->catalog, i);

        db_update_row(row);
        if (row->fsm.txid > 0 && lack_note_has(&f->saved, row->name)) {
            catalog_lack(n->catalog, row, row->fsm.txid);
        }
    }
}

const struct module lack_file_module = {MODULE_STATE(lack_file)};
