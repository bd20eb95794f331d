/* Standing in for the daemon; see failover.h.
 *
 * A replica is open here from the lock to the end of the transaction, no longer:
 * a process that dies lets go of it, and one that goes on does not keep it from
 * others.
 *
 * Failure modes: the files are held by a daemon that hangs, or are of no known
 * position: FLO_BUSY and FLO_DESYNCED, which are waited out like a daemon's. */
#include "ext/guest/failover_impl.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/directory/home_record.h"
#include "lib/base/this_process.h"
#include "ext/lock/lock_impl.h"

#define NEXT_MS 25        /* for who is next; it may have been stopped */
#define LEADER_MS 100     /* to find a leader; then look for a daemon */
#define WAL_FRAMES_MAX 4000 /* then it is begun anew: no daemon does it */
#define WAL_AGAIN_MS 200    /* between two attempts at that */
#define LEVEL_ATTEMPTS 3

static thread_local bool inside;

bool failover_inside(void)
{
    return inside;
}

/* ---- Its life -------------------------------------------------------------------- */

struct failover *failover_of(struct replicated *r)
{
    struct failover *s = r->failover;

    if (s != NULL && s->pid != this_process()) {
        s = NULL; /* the parent's; what it has open, it has */
    }
    if (s == NULL) {
        s = calloc(1, sizeof *s);
        if (s == NULL) {
            return NULL;
        }
        s->pid = this_process();
        leader_link_init(&s->link, r->dir);
        s->link.database = r->db;
        registry_enter(); /* fork.c reads it from other threads */
        r->failover = s;
        registry_leave();
    }
    return s;
}

/* Reads files: with a daemon there, the first answer will do. */
bool failover_has_members(struct replicated *r)
{
    struct failover *s = failover_of(r);

    if (s == NULL) {
        return false;
    }
    if (r->client.frames.fd < 0 || !s->looked) {
        s->looked = true;
        s->possible = leader_link_members(&s->link) == FLO_OK;
    }
    return s->possible;
}

bool failover_possible(struct replicated *r)
{
    return !r->readonly && failover_has_members(r);
}

bool failover_was_denied(const struct replicated *r)
{
    return r->failover != NULL && r->failover->link.is_of_copy;
}

const char *failover_holder(const struct replicated *r)
{
    return r->failover != NULL ? strstr(r->failover->link.error, WIRE_LOCK_IS_HELD) : NULL;
}

/* SQLite has only a code to tell, so a person at a terminal is told directly. */
int failover_refuse_copy(struct replicated *r, int rc)
{
    static const char of_copy[] = "this is a copy of a node's directory, so it can only be read: " HOME_COPY_ADVICE;
    static atomic_bool has_told;
    const char *why;

    if (rc != SQLITE_BUSY || r->client.frames.fd >= 0 || !(failover_was_denied(r) || home_is_copy(r->dir))) {
        return rc;
    }
    why = home_explain(r->dir, of_copy);
    replicated_error(r, SQLITE_READONLY, "%s", why);
    if ((run_is_on() || r->client.program != 0 || isatty(STDERR_FILENO)) && !atomic_exchange(&has_told, true)) {
        run_tell(r->dir, why);
    }
    return SQLITE_READONLY;
}

void failover_close(struct failover *s)
{
    if (s->open) {
        s->open = false; /* first: see fork.c */
        replica_close(&s->replica);
    }
}

void failover_free(struct replicated *r)
{
    struct failover *s = r->failover;

    r->failover = NULL;
    if (s == NULL || s->pid != this_process()) {
        return;
    }
    failover_close(s);
    failover_drop_records(s);
    leader_link_close(&s->link);
    free(s);
}

/* ---- The replica ------------------------------------------------------------------ */

/* Files from the first release do not know their CREATE, but a later entry does as well. */
static void note_life(const struct replicated *r, struct leader_link *g)
{
    uint64_t life = replica_life(r->dir, r->db, g->self.identity).index;

    if (life == 0) {
        life = replica_entry(r->dir, r->db, g->self.identity).index;
    }
    g->has_told_life = g->has_told_life && life == g->life;
    g->life = life;
}

static int opened(struct replicated *r, struct failover *s, int rc)
{
    inside = false;
    s->open = rc == FLO_OK;
    if (s->open) {
        note_life(r, &s->link);
    }
    if (rc != FLO_OK && rc != FLO_BUSY) {
        replicated_error(r, 0, "writing without the daemon: %s", s->replica.errmsg);
    }
    return rc;
}

int failover_open(struct replicated *r, struct failover *s, bool has_fence, int64_t deadline)
{
    int64_t left = deadline - uptime_ms();
    unsigned ms = left < 0 ? 0 : left < FAILOVER_FILES_MS ? (unsigned)left : FAILOVER_FILES_MS;

    failover_close(s);
    inside = true;
    return opened(r, s,
                  (has_fence ? replica_open_away : replica_open)(&s->replica, r->dir, r->db, ms));
}

int failover_open_beside(struct replicated *r, struct failover *s)
{
    failover_close(s);
    inside = true;
    return opened(r, s, replica_open_beside(&s->replica, r->dir, r->db, r->txn.txid));
}

int failover_decode(const struct failover *s, struct wire_blob bytes,
                    struct record *rec)
{
    int rc = record_decode(bytes.data, bytes.len, rec);

    if (rc == FLO_OK && (rec->kind != RECORD_TRANSACTION ||
                         strcmp(rec->db, s->replica.name) != 0)) {
        rc = FLO_PROTOCOL;
    }
    return rc;
}

/* What the replica lacks. */
static int apply_entry(void *arg, struct wire_blob bytes)
{
    struct failover *s = arg;
    struct record rec;
    int rc = failover_decode(s, bytes, &rec);

    if (rc == FLO_OK) {
        rc = replica_apply(&s->replica, &rec);
    }
    return rc == FLO_DUPLICATE ? FLO_OK : rc;
}

static int take_page(void *arg, uint32_t page_size, uint32_t pgno,
                     const uint8_t *image)
{
    struct failover *s = arg;

    return page_size == s->replica.page_size
               ? replica_replace_page(&s->replica, pgno, image)
               : FLO_MISMATCH;
}

/* The leader does not remember as far back as this replica is: get the pages in
 * which it differs. Without pages of its own its files would be made anew, under
 * the connection that this is done for: that is left to the daemon.
 *
 * The leader's own files may be behind this replica, and readers here must not see it go
 * back. least: the last commit, for a replica that does not know its own position. */
static int level_by_pages(struct failover *s, uint64_t least, int64_t deadline)
{
    struct replica *rep = &s->replica;
    bool known = rep->state == REPLICA_GOOD;
    struct link_resync_end end;
    int rc;

    if (replica_hashes(rep) == NULL) {
        return FLO_DESYNCED;
    }
    rc = replica_replace_begin(rep, rep->page_size);
    if (rc == FLO_OK) {
        rc = leader_link_resync(&s->link, rep->name, rep->page_size, rep->n_pages,
                                replica_hashes(rep), deadline, take_page, s, &end);
    }
    if (rc == FLO_OK && (known ? end.txid > rep->position.txid : end.txid >= least)) {
        return replica_replace_commit(
            rep, end.n_pages, (struct position){end.txid, end.checksum});
    }
    replica_replace_abort(rep);
    return rc == FLO_OK && !known ? FLO_BUSY : rc;
}

static uint64_t position_to_name(const struct failover *s)
{
    return s->replica.state == REPLICA_GOOD ? s->replica.position.txid : 0;
}

/* ---- What flotilla_client shows ---------------------------------------------------- */

/* The first lock through another node is the swap; a later one is a write. */
static void count_swap(struct replicated *r, struct failover *s, int rc,
                       int64_t begun)
{
    struct counters *c = &r->counters;
    uint64_t us = (uint64_t)(uptime_us() - begun);

    if (rc != FLO_OK) {
        atomic_fetch_add(&c->swaps_failed, rc != FLO_BUSY && rc != FLO_STALE);
        return;
    }
    atomic_store(&c->swapped_to, s->link.leader);
    if (atomic_exchange(&c->swapped, true)) {
        return;
    }
    atomic_fetch_add(&c->swaps, 1);
    atomic_store(&c->swap_last_us, us);
    if (us > atomic_load(&c->swap_worst_us)) {
        atomic_store(&c->swap_worst_us, us);
    }
    sqlite3_log(SQLITE_NOTICE, "flotilla: %s%s: the daemon in %s is unavailable; "
                "writes go through node %u", db_label(r->db), db_ending(r->db), r->dir,
                s->link.leader);
}

void failover_not_needed(struct replicated *r)
{
    if (r->failover != NULL) {
        r->failover->link.is_of_copy = false;
    }
    if (atomic_exchange(&r->counters.swapped, false)) {
        sqlite3_log(SQLITE_NOTICE, "flotilla: %s%s: the daemon in %s is back",
                    db_label(r->db), db_ending(r->db), r->dir);
    }
}

/* ---- The lock --------------------------------------------------------------------- */

static uint32_t ms_left(int64_t deadline)
{
    int64_t left = deadline - uptime_ms();

    return left > 0 ? (uint32_t)left : 0;
}

int failover_ask_lock(struct failover *s, const char *db, uint64_t txid,
                      int64_t deadline, link_entry_cb *on_entry)
{
    int rc = leader_link_connect(&s->link, deadline);

    if (rc == FLO_OK) {
        rc = leader_link_lock(&s->link, db, ms_left(deadline), txid, deadline,
                              on_entry, s, &s->grant);
    }
    s->granted = rc == FLO_OK;
    return rc;
}

void failover_give_lock_back(struct failover *s)
{
    if (s->granted) {
        leader_link_release(&s->link, &s->grant);
    }
    s->granted = false;
}

static bool is_at(const struct replica *rep, const struct leader_grant *g)
{
    return rep->state == REPLICA_GOOD && rep->position.txid == g->txid &&
           rep->position.checksum == g->checksum;
}

/* Content of no known position is looked for in the log; what follows is applied. */
static int recognize(void *arg, struct wire_blob bytes)
{
    struct failover *s = arg;
    struct replica *rep = &s->replica;
    struct record rec;
    int rc = failover_decode(s, bytes, &rec);

    if (rc == FLO_OK && rep->state == REPLICA_GOOD) {
        return apply_entry(arg, bytes);
    }
    if (rc == FLO_OK && rec.fragment + 1 == rec.n_fragments) {
        (void)replica_identify(rep, (struct position){rec.txid, rec.after});
    }
    return rc;
}

/* A client that committed beside a daemon that hung could not note the position: if the
 * daemon died, the log has it. What else is of no known position is made that of the
 * leader's. */
static int level_unknown(struct failover *s, int64_t deadline)
{
    struct replica *rep = &s->replica;
    uint64_t committed = 0;
    int rc;

    if (rep->state == REPLICA_GOOD || rep->state == REPLICA_PRISTINE) {
        return FLO_OK;
    }
    rc = leader_link_connect(&s->link, deadline);
    if (rc == FLO_OK) {
        rc = leader_link_read(&s->link, rep->name, rep->was_at, deadline, recognize, s, &committed);
    }
    if (rc != FLO_OK && rc != FLO_STALE) {
        return rc;
    }
    return rep->state == REPLICA_GOOD ? FLO_OK : level_by_pages(s, committed, deadline);
}

/* Lock, and the replica where it says. */
static int lock_and_level(struct replicated *r, struct failover *s,
                          int64_t deadline)
{
    int rc = level_unknown(s, deadline);

    rc = rc == FLO_OK ? FLO_STALE : rc;
    for (int i = 0; i < LEVEL_ATTEMPTS && rc == FLO_STALE; i++) {
        rc = failover_ask_lock(s, r->db, position_to_name(s), deadline, apply_entry);
        if (rc == FLO_STALE) {
            rc = level_by_pages(s, 0, deadline);
            rc = rc == FLO_OK ? FLO_STALE : rc; /* and ask again */
        }
    }
    if (rc == FLO_OK && !is_at(&s->replica, &s->grant)) {
        rc = FLO_DESYNCED;
    }
    return rc == FLO_STALE ? FLO_DESYNCED : rc;
}

/* Nobody else keeps it short meanwhile. All of it can be brought to the database
 * file; but the writer itself reads from it, so it is sent away once, and comes back reading
 * the file alone. One that cannot retry would be refused its write after that. */
static int keep_wal_short(struct replicated *r, struct failover *s)
{
    bool done = false, bounced = s->wal_bounced;

    s->wal_bounced = false;
    if (s->replica.wal_frames <= WAL_FRAMES_MAX || !lock_can_retry(r) ||
        uptime_ms() - s->wal_at < WAL_AGAIN_MS) {
        return FLO_OK;
    }
    if (replica_checkpoint(&s->replica, &done) != FLO_OK || !done ||
        replica_restart_wal_now(&s->replica) != FLO_BUSY || bounced) {
        s->wal_at = uptime_ms();
        return FLO_OK; /* or another time */
    }
    s->wal_bounced = true;
    return FLO_STALE;
}

/* Is the WAL's WRITE lock free? The daemon has it for as long as it has the
 * replica, also while a client that it has granted the lock to is on its way to
 * the fence: which must not be touched then. A connection that has not read the WAL yet cannot
 * tell, and finds out by opening the replica. */
static bool files_are_free(struct replicated *r)
{
    const sqlite3_io_methods *m = r->under;
    int rc;

    if (r->index.shared == NULL) {
        return true;
    }
    rc = m->xShmLock(r->file, 0, 1, SQLITE_SHM_LOCK | SQLITE_SHM_EXCLUSIVE);
    if (rc == SQLITE_OK) {
        m->xShmLock(r->file, 0, 1, SQLITE_SHM_UNLOCK | SQLITE_SHM_EXCLUSIVE);
    }
    return rc == SQLITE_OK;
}

/* The guests of one directory wait in line. Otherwise a guest that never pauses between its
 * transactions would always get the files first. */
static bool wait_for_files(struct replicated *r, int64_t came_us, int64_t deadline)
{
    int64_t begun = uptime_ms(), used_at = begun;

    for (;;) {
        int64_t now = uptime_ms();
        bool is_next = fence_try_next(&r->fence, came_us) == FLO_OK;

        if (!files_are_free(r)) {
            used_at = now;
        } else if (is_next || now >= used_at + NEXT_MS) {
            return true;
        }
        if (now >= begun + FAILOVER_FILES_MS || now >= deadline) {
            return false;
        }
        sleep_ms(1);
    }
}

int failover_open_free(struct replicated *r, struct failover *s, int64_t deadline)
{
    int rc = lock_fence_ready(r);

    if (rc == FLO_OK) {
        s->came_us = s->came_us != 0 ? s->came_us : uptime_us();
        rc = wait_for_files(r, s->came_us, deadline) ? failover_open(r, s, false, deadline) : FLO_BUSY;
        fence_leave_line(&r->fence, s->came_us);
        s->came_us = rc == FLO_BUSY ? s->came_us : 0;
    }
    return rc;
}

/* A leader is looked for first, so that the files are not kept from a daemon
 * that comes back while there is none. */
static int find_leader(struct failover *s, int64_t deadline)
{
    int64_t soon = uptime_ms() + LEADER_MS;

    return leader_link_connect(&s->link, soon < deadline ? soon : deadline);
}

static int find_leader_and_open(struct replicated *r, struct failover *s,
                                int64_t deadline)
{
    int rc = find_leader(s, deadline);

    return rc == FLO_OK ? failover_open_free(r, s, deadline) : rc;
}

/* As the daemon would. This connection ends with the old files, and the next one can write.
 * `flotilla run` would take the rename for the program's, so there it is left to the daemon. */
static int renew_files(struct replicated *r, struct failover *s)
{
    char kept[sizeof s->replica.kept];

    if (create_owns_directory(r) && !run_is_on()) {
        inside = true;
        (void)replica_restore(&s->replica, kept, sizeof kept);
        inside = false;
    }
    return FLO_DESYNCED;
}

static int lock_here(struct replicated *r, struct failover *s, int64_t deadline)
{
    int rc = find_leader_and_open(r, s, deadline);

    if (rc != FLO_OK) {
        return rc;
    }
    rc = keep_wal_short(r, s);
    if (rc == FLO_OK) {
        rc = lock_and_level(r, s, deadline);
    }
    if (rc == FLO_OK && replica_was_misread(&s->replica)) {
        rc = renew_files(r, s);
    }
    if (rc == FLO_OK) {
        rc = replica_give_fence(&s->replica, s->grant.grant);
    }
    if (rc != FLO_OK) {
        failover_give_lock_back(s);
        failover_close(s);
    }
    return rc;
}

/* A transaction that only reads must not make a write fail. */
static int lock_after_guesses(struct replicated *r, struct failover *s, int64_t deadline)
{
    int64_t end = r->is_guessing ? 0 : deadline + WIRE_GUESSES_MS;
    int rc;

    do {
        s->link.error[0] = '\0';
        s->link.is_excused = false;
        rc = lock_here(r, s, deadline);
        deadline = uptime_ms();
    } while (rc == FLO_BUSY && s->link.is_excused && !s->interrupted && deadline < end);
    return rc;
}

/* Back, and in service: a lame duck says so right after the connection is made,
 * so that is looked at the next time. */
static bool daemon_is_back(struct replicated *r)
{
    if (r->client.frames.fd < 0) {
        (void)client_connect(&r->client, uptime_ms());
        return false;
    }
    client_listen(&r->client);
    return r->client.frames.fd >= 0 && !r->client.lame_duck;
}

/* While it waits in the leader's queue: by the application, or by a daemon that is
 * back and needs the files. */
static bool is_interrupted(void *arg)
{
    struct replicated *r = arg;

    r->failover->interrupted = lock_busy_timeout(r) < 0;
    return r->failover->interrupted || daemon_is_back(r);
}

int failover_lock(struct replicated *r, int64_t deadline, uint64_t *grant,
                  uint64_t *txid, bool *interrupted)
{
    struct failover *s = failover_of(r);
    int64_t begun = uptime_us();
    int rc;

    if (s == NULL) {
        return FLO_NOMEM;
    }
    s->interrupted = false;
    s->link.interrupted = is_interrupted;
    s->link.interrupted_arg = r;
    rc = lock_after_guesses(r, s, deadline);
    s->link.interrupted = NULL;
    *interrupted = s->interrupted;
    count_swap(r, s, rc, begun);
    if (rc == FLO_OK) {
        *grant = s->grant.grant;
        *txid = s->grant.txid;
    }
    return rc;
}

/* ---- Page 1 ----------------------------------------------------------------------- */

/* If the cluster has one already, it comes with the lock. */
static int commit_page_1(struct replicated *r, struct failover *s, uint32_t page_size,
                         int64_t deadline)
{
    int rc = failover_claim(r, s, 0, deadline);

    rc = rc == FLO_OK ? rc : failover_ask_lock(s, r->db, 0, deadline, apply_entry);
    if (rc != FLO_OK || s->grant.txid > 0) {
        return rc;
    }
    rc = replica_make_first(&s->replica, page_size, 0, (uint64_t)uptime_us(), s->link.self.node,
                            &s->txn);
    rc = rc == FLO_OK ? failover_propose_once(s, deadline) : rc;
    if (rc == FLO_OK) {
        const struct buf *record = &s->txn.records[0];

        rc = apply_entry(s, (struct wire_blob){record->data, (uint32_t)record->len});
    }
    return rc;
}

int failover_init(struct replicated *r, uint32_t page_size, int64_t deadline)
{
    struct failover *s = failover_of(r);
    int rc;

    if (s == NULL) {
        return FLO_NOMEM;
    }
    rc = find_leader(s, deadline);
    rc = rc == FLO_OK ? failover_open(r, s, false, deadline) : rc;
    if (rc == FLO_OK && s->replica.state == REPLICA_PRISTINE) {
        inside = true; /* SQLite makes the files */
        rc = commit_page_1(r, s, page_size, deadline);
        inside = false;
    }
    failover_give_lock_back(s);
    failover_close(s);
    failover_drop_records(s);
    return rc;
}

/* ---- The end ---------------------------------------------------------------------- */

void failover_end(struct replicated *r)
{
    struct failover *s = r->failover;
    int rc = FLO_OK;

    if (s == NULL || s->pid != this_process() || !s->open) {
        return;
    }
    rc = replica_take_fence(&s->replica);
    if (rc == FLO_OK && s->committed) {
        rc = replica_settle(&s->replica, &s->txn);
    }
    if (rc != FLO_OK) {
        replicated_error(r, 0, "writing without the daemon: %s: %s; the replica's position is "
                         "recomputed when it is next opened",
                         flo_strerror(rc), s->replica.errmsg);
    }
    s->committed = false;
    failover_give_lock_back(s);
    failover_close(s);
    failover_drop_records(s);
}

/* ---- Reading ---------------------------------------------------------------------- */

static int read_and_level(struct replicated *r, struct failover *s,
                          uint64_t txid, int64_t deadline)
{
    uint64_t reached = 0;
    int rc = level_unknown(s, deadline);

    while (rc == FLO_OK && uptime_ms() < deadline) {
        rc = leader_link_connect(&s->link, deadline);
        if (rc == FLO_OK) {
            rc = leader_link_read(&s->link, r->db, position_to_name(s), deadline,
                                  apply_entry, s, &reached);
        }
        if (rc == FLO_OK && s->replica.position.txid >= reached &&
            s->replica.position.txid >= txid) {
            return FLO_OK;
        }
        if (rc == FLO_STALE) {
            /* The pages are of no position that a majority has confirmed: it is
             * asked again. */
            rc = level_by_pages(s, 0, deadline);
        }
        if (rc == FLO_OK) {
            sleep_ms(FAILOVER_AGAIN_MS); /* it is not committed yet */
            rc = daemon_is_back(r) ? FLO_BUSY : FLO_OK;
        }
    }
    return rc == FLO_OK ? FLO_TIMEOUT : rc;
}

static int skip_entry(void *arg, struct wire_blob bytes)
{
    (void)arg;
    (void)bytes;
    return FLO_OK;
}

/* There is no replica with pages here, and making one is left to the daemon. That will do only if
 * the leader has no pages, either. */
static int confirm_empty(struct replicated *r, struct failover *s, int64_t deadline)
{
    uint64_t reached = 0;
    int rc = find_leader(s, deadline);

    if (rc == FLO_OK) {
        rc = leader_link_read(&s->link, r->db, 0, deadline, skip_entry, NULL, &reached);
    }
    return reached > 0 ? FLO_DESYNCED : rc;
}

/* This leaves the files alone: they may be another guest's, or not writable. *needed is kept between calls.
 * A cluster's only member has published every commit that has returned since its machine started. */
static bool has_all_commits(struct replicated *r, struct failover *s, uint64_t *needed, int64_t deadline)
{
    struct position p;

    if (*needed == 0 && read_position(r, &p)) {
        if (s->link.n_members == 1 && s->link.members[0].id == s->link.self.node) {
            return true;
        }
        note_life(r, &s->link);
        if (find_leader(s, deadline) == FLO_OK) {
            (void)leader_link_read(&s->link, r->db, p.txid, deadline, skip_entry, NULL, needed); /* sets it or not */
        }
    }
    return *needed != 0 && read_position(r, &p) && p.txid >= *needed;
}

int failover_read(struct replicated *r, uint64_t txid, int64_t deadline)
{
    struct failover *s = failover_of(r);
    bool lacks_pages = txid > 0; /* if there is no replica here */
    uint64_t needed = 0;
    int rc;

    if (s == NULL) {
        return FLO_NOMEM;
    }
    for (;;) {
        bool is_empty = (create_is_empty(r) && !create_has_content(r->path)) || !create_is_replica(r);

        if (txid == 0 && has_all_commits(r, s, &needed, deadline)) {
            return FLO_OK;
        }
        if (txid == 0 && (daemon_is_back(r) || lock_busy_timeout(r) < 0)) {
            return FLO_BUSY;
        }
        rc = is_empty ? FLO_NOTFOUND : find_leader_and_open(r, s, deadline);
        if (rc == FLO_OK) {
            rc = read_and_level(r, s, txid, deadline);
        } else if (rc == FLO_NOTFOUND) {
            rc = lacks_pages ? FLO_TIMEOUT : confirm_empty(r, s, deadline);
            lacks_pages = lacks_pages || rc == FLO_DESYNCED;
        }
        failover_close(s);
        if (!lock_transient(rc) || uptime_ms() >= deadline) {
            return rc;
        }
        if (daemon_is_back(r)) {
            return FLO_BUSY;
        }
        sleep_ms(FAILOVER_AGAIN_MS);
    }
}

/* A leader of the previous release grants no leases. */
int failover_seen(struct replicated *r, struct wire_msg *m, int64_t deadline)
{
    struct failover *s = failover_of(r);
    int rc;

    if (s == NULL || s->link.seen_txid == m->seen.txid) {
        return s != NULL ? FLO_OK : FLO_NOMEM;
    }
    rc = find_leader(s, deadline);
    return rc == FLO_OK && s->link.frames.version >= WIRE_READERS_VERSION ? leader_link_ask(&s->link, m, deadline) : rc;
}

int failover_outcome(struct replicated *r, uint64_t txid, uint64_t commit_id,
                     int64_t deadline, wire_str text)
{
    struct failover *s = failover_of(r);
    int rc = s != NULL ? leader_link_outcome(&s->link, r->db, txid, commit_id, deadline) : FLO_UNKNOWN;

    if (rc == FLO_NOTFOUND && strstr(s->link.error, WIRE_ORIGIN_CHECKED) != NULL) {
        memcpy(text, WIRE_ORIGIN_CHECKED, sizeof WIRE_ORIGIN_CHECKED);
    }
    return rc;
}
