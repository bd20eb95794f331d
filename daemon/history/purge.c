/* See purge.h. */
#include "daemon/history/purge.h"

#include <dirent.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <xxhash.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/base/plain_text.h"
#include "lib/format/wal.h"
#include "daemon/db/db.h"
#include "daemon/db/files/new_files.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/db/upkeep.h"
#include "daemon/history/history.h"
#include "daemon/members/members.h"
#include "daemon/members/registry.h"
#include "daemon/raft/backend.h"

#define ORDERS "purge/"
#define FORMER "former/"
#define FORMER_MAX 10000
#define DONE_FILE "purged" /* in raft/ */
#define STEP_MS 100
#define HURRY_MS 500
#define IDLE_MS 10000
#define WAL_DOUBLINGS 3
#define REPORT_MS 86400000

enum step { STEP_REPLICA = 1, STEP_HISTORY = 2, STEP_LOG = 4, STEP_LOOK = 8, ALL_STEPS = 15 };

struct purge
{
    const char *name; /* first */
    uint64_t index;
    struct purge_point point;
    unsigned steps; /* that are left */
    bool is_told;   /* to the recorder */
    bool is_archived;
    uint32_t wal_frames;   /* when last seen; fewer show that the WAL was truncated */
    uint64_t wal_at;       /* uv_now() of the next attempt */
    unsigned n_doublings;  /* of the pause between attempts */
    uint64_t report_until; /* uv_now(); 0: there is no report */
    char *remains, *archive_remains; /* owned; NULL: nothing */
    char letters[];
};

/* ---- The registry -------------------------------------------------------------------------- */

static const char *report_key(const char *db, uint32_t id, char key[REGISTRY_KEY_MAX + 1])
{
    snprintf(key, REGISTRY_KEY_MAX + 1, "purged/%s/%u", db, id);
    return key;
}

static const char *parse_point(const char *text, struct purge_point *out)
{
    char *end;

    out->life = strtoull(text, &end, 10);
    out->txid = strtoull(end, &end, 10);
    return end + (*end != '\0');
}

uint64_t purge_find(const struct node *n, const char *db, struct purge_point *out)
{
    char key[REGISTRY_KEY_MAX + 1];
    const struct registry_entry *e;

    snprintf(key, sizeof key, ORDERS "%s", db);
    e = registry_find(n, key);
    parse_point(e != nullptr ? e->value : "", out);
    return e != nullptr ? e->index : 0;
}

void purge_explain(const struct node *n, const char *db, char why[MOMENT_WHY_BYTES])
{
    struct purge_point point;

    if (purge_find(n, db, &point) != 0 && point.txid > 0) {
        add_reason(why, FLO_OK, "; 'flotilla purge' has erased the past up to transaction %" PRIu64, point.txid);
    } else if (point.life != LIFE_UNKNOWN) {
        add_reason(why, FLO_OK, "; 'flotilla purge' has erased the earlier databases of this name");
    }
}

int purge_order(struct node *n, const char *db, const uint64_t *txid, uint64_t after)
{
    const struct db_row *row = catalog_find(n->catalog, db);
    struct purge_point was, point = {row != nullptr ? history_life(row) : n->raft.last_applied + 1,
                                     txid != nullptr ? *txid : 0};
    uint64_t index = purge_find(n, db, &was);
    char key[REGISTRY_KEY_MAX + 1], value[80];

    if (!n->replayed || !n->view.ready) {
        return FLO_NOTLEADER;
    }
    if ((row != nullptr) != (txid != nullptr) || (row != nullptr && point.txid > history_txid(row))) {
        return FLO_STALE;
    }
    if (index > after && (row != nullptr ? !is_purged(point, was.life, was.txid) : was.life > after && was.txid == 0)) {
        return FLO_OK;
    }
    point.txid = was.life == point.life && was.txid > point.txid ? was.txid : point.txid;
    snprintf(key, sizeof key, ORDERS "%s", db);
    snprintf(value, sizeof value, "%" PRIu64 " %" PRIu64 " %" PRIu64, point.life, point.txid, index);
    return registry_propose(n, key, value);
}

static const char *former_key(const char *db, const char *former, char key[REGISTRY_KEY_MAX + 1])
{
    snprintf(key, REGISTRY_KEY_MAX + 1, FORMER "%016" PRIx64 "/%s", XXH3_64bits(db, strlen(db)), former);
    return key;
}

int purge_note_former(struct node *n, const char *db, const char *former)
{
    const struct registry_entry *e, *oldest = nullptr;
    char key[REGISTRY_KEY_MAX + 1], order[24];
    struct purge_point unused;
    size_t at = 0, count = 0;

    for (; (e = registry_table_next(registry_current(n), FORMER, &at)) != nullptr; count++) {
        oldest = oldest == nullptr || e->index < oldest->index ? e : oldest;
    }
    if (count > FORMER_MAX) {
        (void)registry_propose(n, oldest->key, nullptr); /* else the next call does it */
    }
    snprintf(order, sizeof order, "%" PRIu64, purge_find(n, former, &unused));
    return registry_propose(n, former_key(db, former, key), order);
}

const char *purge_next_former(const struct node *n, const char *db, size_t *at)
{
    char prefix[REGISTRY_KEY_MAX + 1];
    size_t n_prefix = strlen(former_key(db, "", prefix));
    const struct registry_entry *e;
    struct purge_point unused;

    while ((e = registry_table_next(registry_current(n), prefix, at)) != nullptr) {
        if (purge_find(n, e->key + n_prefix, &unused) <= strtoull(e->value, nullptr, 10)) {
            return e->key + n_prefix;
        }
    }
    return nullptr;
}

enum purge_state purge_report(const struct node *n, const char *db, uint32_t id, const char **text)
{
    char key[REGISTRY_KEY_MAX + 1], *end;
    const struct registry_entry *e = registry_find(n, report_key(db, id, key));
    struct purge_point unused;
    unsigned long state;

    if (e == nullptr || strtoull(e->value, &end, 10) != purge_find(n, db, &unused)) {
        *text = "has not answered; it purges when it is back";
        return PURGE_WAITING;
    }
    state = strtoul(end, &end, 10);
    *text = end + (*end != '\0');
    return state <= PURGE_INCOMPLETE ? (enum purge_state)state : PURGE_WAITING;
}

/* Only one of the two texts is given, or none. True: the registry has the report. */
static bool report(struct node *n, const struct purge *p, uint32_t id, const char *awaited, const char *remains)
{
    char key[REGISTRY_KEY_MAX + 1], value[REGISTRY_VALUE_MAX + 1];

    snprintf(value, sizeof value, "%" PRIu64 " %d %s", p->index,
             awaited != nullptr ? PURGE_WAITING : remains != nullptr ? PURGE_INCOMPLETE : PURGE_DONE,
             awaited != nullptr ? awaited : remains != nullptr ? remains : "done");
    plain_text(value, '?');
    return registry_propose(n, report_key(p->name, id, key), value) == FLO_OK;
}

/* This node's, and those that nobody else would remove. True: they are gone. */
static bool remove_reports(struct node *n, const struct purge *p)
{
    char key[REGISTRY_KEY_MAX + 1];
    bool are_gone = registry_propose(n, report_key(p->name, PURGE_ARCHIVE, key), nullptr) == FLO_OK;

    for (unsigned i = 0; i < n->members->n; i++) {
        const struct member_record *m = &n->members->list[i].rec;

        if (m->removed || m->id == n->settings.id) {
            are_gone &= registry_propose(n, report_key(p->name, m->id, key), nullptr) == FLO_OK;
        }
    }
    return are_gone;
}

static void set_text(char **field, const char *text)
{
    free(*field);
    *field = text[0] != '\0' ? strdup(text) : nullptr;
    if (text[0] != '\0' && *field == nullptr) {
        abort(); /* rather than report that nothing remains */
    }
}

/* False: out of memory. */
static bool take_order(struct purges *all, const struct registry_entry *e)
{
    struct node *n = all->node;
    const char *name = e->key + strlen(ORDERS);
    const struct db_row *row = catalog_find(n->catalog, name);
    struct purge *p = name_list_find(&all->list, name);
    char key[REGISTRY_KEY_MAX + 1];
    struct purge_point point;

    parse_point(e->value, &point);
    if (row != nullptr && point.txid > 0 && history_life(row) < e->index &&
        life_may_equal(history_life(row), point.life)) {
        point.life = history_life(row);
    }
    /* An order beyond the present is of another log, and would take the present. */
    if ((p != nullptr && p->index == e->index) || !db_name_valid(name) ||
        (row != nullptr && is_purged(point, history_life(row), history_txid(row)))) {
        return true;
    }
    if (p == nullptr) {
        p = calloc(1, sizeof *p + strlen(name) + 1);
        if (p == nullptr) {
            return false;
        }
        p->name = memcpy(p->letters, name, strlen(name) + 1);
        if (!name_list_add(&all->list, p)) {
            free(p);
            return false;
        }
    }
    p->index = e->index;
    p->point = point;
    p->steps = e->index > all->done_index ? ALL_STEPS : 0;
    if (registry_find(n, report_key(name, n->settings.id, key)) != nullptr) {
        p->steps |= STEP_LOOK; /* the report is kept up */
    }
    p->report_until = p->steps != 0 ? uv_now(n->loop) + REPORT_MS : 0;
    p->is_told = p->is_archived = false;
    p->wal_at = p->wal_frames = p->n_doublings = 0;
    return true;
}

/* ---- The steps. Each returns what it waits for, or NULL ------------------------------------- */

static const char *empty_replica(struct node *n, struct purge *p)
{
    struct db *db = db_find(n, p->name);
    char wal[DB_PATH_BYTES];
    struct stat st;
    bool is_cut;

    if (db_leaving(n, p->name) != nullptr || !n->new_files->is_swept) {
        return "has not yet removed the files of dropped databases";
    }
    if (db != nullptr && (db->state != DB_IS_GOOD || is_purged(p->point, history_life(db->row), db->applied.txid))) {
        p->wal_frames = 0;
        return "has no current replica: it is behind, drained or being repaired";
    }
    if (parcels_has_any(n->parcels, p->name, db != nullptr ? p->point.txid : UINT64_MAX, p->index)) {
        return "still has a large transaction in parcels/";
    }
    db_path(wal, n->settings.dir, p->name, "-wal");
    if (db == nullptr) {
        return nullptr;
    }
    is_cut = db->wal_frames < p->wal_frames && !db->replica.has_old_frames;
    db->checkpoint.wal_is_purged =
        db->checkpoint.is_failing || !(is_cut || stat(wal, &st) != 0 || st.st_size <= WAL_HEADER_BYTES);
    if (!db->checkpoint.wal_is_purged) {
        return nullptr;
    }
    p->wal_frames = db->wal_frames;
    if (uv_now(n->loop) >= p->wal_at && upkeep_restart_wal(db)) {
        p->wal_at = uv_now(n->loop) + ((uint64_t)CHECKPOINT_RETRY_MS << p->n_doublings);
        p->n_doublings += p->n_doublings < WAL_DOUBLINGS;
    }
    return "has not truncated the WAL: end any read transaction or backup that holds it";
}

static const char *await_archive(const struct node *n, const struct purge *p)
{
    const char *error = n->history->archiver.error;
    bool has_one = n->settings.archive[0] != '\0';

    for (unsigned i = 0; i < n->peers->n; i++) {
        has_one |= n->peers->list[i].link != nullptr && n->peers->list[i].has_archive;
    }
    if (!has_one || p->is_archived) {
        return nullptr;
    }
    return error[0] != '\0' ? error : "has not been purged yet: see 'flotilla status'";
}

/* Entries get into the journal's old files until the new one begins, so the log must be compacted up to there. That
 * takes an entry in the new file, and one after the last manifest. */
static void forget_log(struct purges *all, uint64_t index)
{
    struct node *n = all->node;
    struct store *s = &n->backend->store;
    char number[24];

    if (all->log_index == 0 || s->renewal == RENEWAL_NONE) {
        all->log_index = index;
        store_renew(s);
    } else if (s->renewal == RENEWAL_BEGUN) {
        upkeep_forget_before(n->upkeep, s->renewed_index);
        if (n->raft.last_applied < s->renewed_index || n->raft.last_applied == n->raft.trail.snapshot.index) {
            snprintf(number, sizeof number, "%llu", n->raft.last_applied);
            (void)registry_propose(n, "purged/log", number); /* any entry will do */
        }
    } else if (s->renewal == RENEWAL_DONE) {
        for (size_t i = 0; i < all->list.n; i++) {
            struct purge *p = all->list.items[i];

            p->steps &= p->index <= all->log_index ? ~(unsigned)STEP_LOG : ALL_STEPS;
        }
        all->log_index = 0;
        upkeep_forget_before(n->upkeep, 0);
    }
}

/* ---- The job, on the thread that has the moments -------------------------------------------- */

static struct purges *purges_of(struct job *job)
{
    return (struct purges *)((char *)job - offsetof(struct purges, job));
}

/* A database may be called app.db.kept-1. */
static bool is_kept(const char *file)
{
    size_t n = db_side_file(file);
    char stem[NAME_MAX + 1];

    snprintf(stem, sizeof stem, "%.*s", n > 0 ? (int)n : NAME_MAX, file);
    return db_kept_file(stem) || (n > 0 && strcmp(strrchr(file, '.'), ".kept-wal") == 0);
}

/* Add the names in that folder that begin with `kept`, and with has_logs the logs that were set aside. */
static void find_kept(struct purges *all, const char *folder, const char *kept, bool has_logs)
{
    DIR *d = opendir(folder);
    const struct dirent *e;
    struct stat st;

    while (d != nullptr && (e = readdir(d)) != nullptr) {
        size_t n = strlen(all->found);

        if ((strncmp(e->d_name, kept, strlen(kept)) == 0 && is_kept(e->d_name)) ||
            (has_logs && strncmp(e->d_name, "raft.", 5) == 0 && db_node_file(e->d_name) &&
             fstatat(dirfd(d), e->d_name, &st, 0) == 0 && S_ISDIR(st.st_mode))) {
            snprintf(all->found + n, sizeof all->found - n, "%s %s/%s",
                     n > 0 ? "," : "keeps what was set aside, perhaps the last copy of some rows; look into it, and move it off the node:", folder, e->d_name);
        }
    }
    if (d != nullptr) {
        closedir(d);
    }
}

static void job_run(struct job *job)
{
    struct purges *all = purges_of(job);
    const char *dir = all->node->settings.dir;
    char path[DB_PATH_BYTES], flat[DB_PATH_BYTES], *slash;

    if (all->looked == nullptr) {
        snprintf(path, sizeof path, "%" PRIu64 "\n", all->saved_index);
        snprintf(flat, sizeof flat, "%s/raft", dir);
        (void)dirfile_write(flat, DONE_FILE, path); /* else the next start repeats them */
        return;
    }
    moments_forget(&all->node->history->moments, all->looked->name);
    db_path(path, dir, all->looked->name, ".kept-");
    snprintf(flat, sizeof flat, "%s", path + strlen(dir) + 1);
    while ((slash = strchr(flat, '/')) != nullptr) {
        *slash = '+';
    }
    all->found[0] = '\0';
    find_kept(all, dir, flat, true);
    slash = strrchr(path, '/');
    *slash = '\0';
    if (strcmp(path, dir) != 0) {
        find_kept(all, path, slash + 1, false);
    }
}

static void job_done(struct job *job)
{
    struct purges *all = purges_of(job);

    if (all->looked == nullptr) {
        all->done_index = all->saved_index;
    } else if (!all->node->closing && all->looked->index == all->looked_index) {
        set_text(&all->looked->remains, all->found);
        all->looked->steps = 0;
    }
    all->is_working = false;
    all->step_at = 0;
    if (all->node->closing) {
        purges_close(all);
    }
}

/* p NULL: save that index. */
static void post(struct purges *all, struct purge *p, uint64_t index)
{
    if (!all->is_working) {
        all->looked = p;
        *(p != nullptr ? &all->looked_index : &all->saved_index) = index;
        all->job = (struct job){.run = job_run, .done = job_done};
        all->is_working = moments_post(all->node, &all->job);
    }
}

/* ---- Going on ------------------------------------------------------------------------------ */

/* True if it is done and reported. */
static bool go_on(struct purges *all, struct purge *p)
{
    struct node *n = all->node;
    const char *awaited = p->steps & STEP_REPLICA ? empty_replica(n, p) : nullptr;
    struct db_row *row = catalog_find(n->catalog, p->name);
    bool is_reported;

    p->steps &= awaited == nullptr ? ~(unsigned)STEP_REPLICA : ALL_STEPS;
    p->steps &= !n->history->is_running ? ~(unsigned)STEP_HISTORY : ALL_STEPS;
    if (row != nullptr) {
        row->is_purging = p->steps & STEP_HISTORY && history_life(row) == p->point.life;
    }
    if (p->steps & STEP_HISTORY && uv_now(n->loop) >= all->hurry_at) {
        all->hurry_at = uv_now(n->loop) + HURRY_MS;
        history_hurry(n->history);
    }
    if (p->steps == STEP_LOOK) {
        post(all, p, p->index);
    }
    if (awaited == nullptr && p->steps != 0) {
        awaited = p->steps & STEP_LOG ? "has not compacted raft's log yet: see 'flotilla status'"
                                      : "has not replaced its history by a new copy yet: see 'flotilla status'";
    }
    is_reported = report(n, p, n->settings.id, awaited, p->remains);
    if (n->view.id == n->settings.id) {
        is_reported &= report(n, p, PURGE_ARCHIVE, await_archive(n, p), p->archive_remains);
    }
    return is_reported && p->steps == 0;
}

static void step(struct purges *all)
{
    struct node *n = all->node;
    uint64_t now = uv_now(n->loop), done_index = 0, open_index = UINT64_MAX, log_index = 0;
    bool is_busy = false;

    for (size_t i = 0; i < all->list.n; i++) {
        struct purge *p = all->list.items[i];

        p->is_told = p->is_told || history_purge(n->history, p->name, p->point);
        if (p->report_until == 0) {
            continue;
        }
        if (p->steps == 0 && now >= p->report_until) {
            p->report_until = remove_reports(n, p) ? 0 : p->report_until;
        } else if (!go_on(all, p)) {
            is_busy = true;
            open_index = p->index < open_index ? p->index : open_index;
        }
        done_index = p->index > done_index ? p->index : done_index;
        log_index = p->steps & STEP_LOG && p->index > log_index ? p->index : log_index;
    }
    if (log_index != 0) {
        forget_log(all, log_index);
    }
    done_index = done_index < open_index ? done_index : open_index - 1;
    if (done_index > all->done_index) {
        post(all, nullptr, done_index);
    }
    all->step_at = now + (is_busy ? STEP_MS : IDLE_MS);
}

void purges_tick(struct purges *all)
{
    struct node *n = all->node;
    const struct registry_entry *e;
    bool has_all = true;

    if (!n->replayed) {
        return;
    }
    if (!all->has_read || all->version != n->registry->version || all->leader != n->view.id) {
        for (size_t at = 0; (e = registry_table_next(registry_current(n), ORDERS, &at)) != nullptr;) {
            has_all &= take_order(all, e);
        }
        if (!has_all) {
            return;
        }
        all->version = n->registry->version;
        all->has_read = true;
        all->leader = n->view.id;
        all->step_at = 0;
    }
    if (uv_now(n->loop) >= all->step_at) {
        step(all);
    }
}

void purges_retell(struct purges *all)
{
    for (size_t i = 0; i < all->list.n; i++) {
        ((struct purge *)all->list.items[i])->is_told = false;
    }
    all->step_at = 0;
}

void purges_hear(struct purges *all, const char *line, const char *remains)
{
    struct purge_point point;
    struct purge *p = name_list_find(&all->list, parse_point(line, &point));

    if (p == nullptr || memcmp(&point, &p->point, sizeof point) != 0) {
        return;
    }
    if (remains == nullptr) {
        p->steps &= ~(unsigned)STEP_HISTORY;
    } else {
        p->is_archived = true;
        set_text(&p->archive_remains, remains);
    }
    all->step_at = 0;
}

void purges_init(struct purges *all, struct node *n)
{
    char text[32];

    *all = (struct purges){.node = n};
    if (dirfile_read(n->settings.dir, "raft/" DONE_FILE, text, sizeof text) == FLO_OK) {
        all->done_index = strtoull(text, nullptr, 10);
    }
}

void purges_close(struct purges *all)
{
    if (all->is_working) {
        return; /* job_done calls it again */
    }
    for (size_t i = 0; i < all->list.n; i++) {
        set_text(&((struct purge *)all->list.items[i])->remains, "");
        set_text(&((struct purge *)all->list.items[i])->archive_remains, "");
    }
    name_list_free(&all->list);
}
