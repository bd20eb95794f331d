/* Folding: having the WAL copied into the database file, so that the file alone is the database.
 *
 * SQLite does that when its last connection closes. Here the daemon always has the file open, so
 * the closing connection asks the daemon, and waits. If the daemon is away, it opens the replica
 * itself, as a guest does; that needs no other node.
 *
 * WHO IS LAST. A connection that writes says so by a lock in the fence until it closes. One that
 * closes drops its own lock, and then folds unless it sees another. So of two that close at once
 * at least one folds, and a lock that was lost only costs a fold too many. A reader that is in the
 * way folds when it closes itself.
 *
 * Failure modes: SQLite cannot fail a close. If the daemon hangs, or cannot write, the file stays
 * incomplete beside its WAL, and SQLite's log says why; under `flotilla run`, stderr does too. */
#include <stdio.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/format/wal.h"
#include "ext/checkpoint.h"
#include "ext/guest/failover_impl.h"
#include "ext/lock/lock_impl.h"

#define SILENCE_MS 2000 /* for a daemon that hangs, or for files that change hands */
#define WORK_MS 30000   /* for one that says it is working, plus the time to copy the WAL */
#define AGAIN_MS 2

/* ---- By the daemon ------------------------------------------------------------------------- */

static int await_answer(struct replicated *r, uint64_t request, uint64_t bytes,
                        struct wire_msg *answer)
{
    int64_t until = uptime_ms() + SILENCE_MS;
    int64_t end = uptime_ms() + WORK_MS + (int64_t)(bytes / BYTES_PER_MS);
    int rc;

    do {
        rc = client_receive(&r->client, request, answer, until);
        until = r->client.heard_at + SILENCE_MS;
    } while (rc == FLO_TIMEOUT && uptime_ms() < until && uptime_ms() < end);
    if (rc == FLO_TIMEOUT) {
        client_disconnect(&r->client);
    }
    return rc;
}

static int ask_daemon(struct replicated *r, enum wire_checkpoint kind, uint64_t bytes, wire_str why)
{
    struct wire_msg m = {.type = MSG_CHECKPOINT}, answer;
    int64_t deadline = uptime_ms() + SILENCE_MS;
    int rc;

    snprintf(m.checkpoint.db, sizeof m.checkpoint.db, "%s", r->db);
    m.checkpoint.kind = (uint8_t)kind;
    m.checkpoint.timeout_ms = SILENCE_MS;
    r->client.once = true;
    rc = client_connect(&r->client, deadline);
    if (rc == FLO_OK) {
        rc = client_send(&r->client, &m);
    }
    if (rc == FLO_OK) {
        rc = await_answer(r, m.request, bytes, &answer);
    }
    if (rc != FLO_OK || answer.type != MSG_RESULT) {
        snprintf(why, sizeof(wire_str), "%s", rc == FLO_VERSION ? r->client.error : "flotillad does not answer");
        return rc != FLO_OK ? rc : FLO_PROTOCOL;
    }
    snprintf(why, sizeof(wire_str), "%s", answer.result.text);
    return (int)answer.result.code;
}

/* ---- Without it ---------------------------------------------------------------------------- */

static int copy_here(struct replica *replica, wire_str why)
{
    bool is_complete = false;
    int rc = replica->state == REPLICA_GOOD ? replica_checkpoint(replica, &is_complete)
                                            : FLO_DESYNCED;

    if (rc == FLO_OK && !is_complete) {
        rc = FLO_BUSY;
    }
    snprintf(why, sizeof(wire_str), "%s", flo_strerror(rc));
    return rc;
}

/* FLO_TIMEOUT: another guest has the files, or a daemon that is starting or stopping. */
static int stand_in(struct replicated *r, wire_str why)
{
    struct failover *s = failover_of(r);
    int rc = s != NULL ? failover_open_free(r, s, uptime_ms()) : FLO_NOMEM;

    if (rc != FLO_OK) {
        return rc == FLO_BUSY ? FLO_TIMEOUT : rc;
    }
    rc = copy_here(&s->replica, why);
    failover_close(s);
    return rc;
}

/* A connection that ended while it was idle is no sign that the daemon is away. FLO_NOLEADER: the
 * daemon has started, but has not opened the database. */
static int fold_anywhere(struct replicated *r, enum wire_checkpoint kind, uint64_t bytes,
                         wire_str why)
{
    int64_t deadline = uptime_ms() + SILENCE_MS;

    for (;;) {
        bool was_connected = r->client.frames.fd >= 0;
        int rc = ask_daemon(r, kind, bytes, why);

        if ((!lock_daemon_is_away(r, rc) && rc != FLO_NOLEADER) || r->write != WRITE_NONE) {
            return rc;
        }
        if (rc == FLO_IO && was_connected) {
            continue;
        }
        if (r->readonly || !create_was_known(r)) {
            return FLO_NOTFOUND;
        }
        rc = stand_in(r, why);
        if (rc != FLO_TIMEOUT || uptime_ms() >= deadline) {
            return rc;
        }
        sleep_ms(AGAIN_MS);
    }
}

/* ---- Occasions ----------------------------------------------------------------------------- */

static int fold(struct replicated *r, enum wire_checkpoint kind, uint64_t bytes)
{
    wire_str why = "";
    int rc;

    if (lock_check_files(r) != SQLITE_OK) {
        return FLO_NOTFOUND;
    }
    sqlite3_mutex_enter(r->mutex);
    rc = r->in_failover ? copy_here(&r->failover->replica, why) : fold_anywhere(r, kind, bytes, why);
    sqlite3_mutex_leave(r->mutex);
    if (rc != FLO_OK) {
        replicated_error(r, rc == FLO_BUSY ? 0 : SQLITE_WARNING,
                         "no checkpoint, so do not copy the file without its WAL yet: %s", why);
    }
    return rc;
}

static uint64_t bytes_to_copy(const struct replicated *r)
{
    struct wal_index_hdr h;
    uint32_t copied;

    if (!wal_index_read(r->index.shared, &h)) {
        return 1; /* a commit is being published */
    }
    copied = wal_index_backfill(r->index.shared);
    return copied < h.mx_frame ? (uint64_t)(h.mx_frame - copied) * wal_index_page_size(&h) : 0;
}

int fold_now(struct replicated *r, enum wire_checkpoint kind)
{
    return fold(r, kind, bytes_to_copy(r));
}

void fold_first(struct replicated *r, uint64_t bytes)
{
    int rc = fold(r, WIRE_CHECKPOINT_COPY, bytes);

    r->checkpoint.first_is_unfolded = rc != FLO_OK;
}

/* A connection with SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE will not fold, so others must not count on it. */
void fold_promise(struct replicated *r)
{
    int never_folds = 0;

    if ((r->fence.fd >= 0 && r->checkpoint.promised_in == r->fence_serial) || r->pdb == NULL ||
        *r->pdb == NULL || lock_fence_ready(r) != FLO_OK) {
        return;
    }
    r->checkpoint.promised_in = r->fence_serial;
    (void)sqlite3_db_config(*r->pdb, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, -1, &never_folds);
    if (!never_folds) {
        fence_promise_fold(&r->fence);
    }
}

void fold_at_close(struct replicated *r)
{
    uint64_t bytes = r->checkpoint.first_is_unfolded;
    int rc;

    r->checkpoint.first_is_unfolded = false;
    r->checkpoint.promised_in = 0;
    if (r->fence.fd >= 0) {
        fence_withdraw_fold(&r->fence);
    }
    if (r->index.shared != NULL) {
        bytes = bytes_to_copy(r);
    }
    if (bytes == 0 || r->write != WRITE_NONE ||
        (lock_fence_ready(r) == FLO_OK && fence_fold_is_promised(&r->fence))) {
        return;
    }
    rc = fold(r, WIRE_CHECKPOINT_COPY, bytes);
    if (run_is_on() && rc != FLO_OK && rc != FLO_BUSY && rc != FLO_NOTFOUND) {
        dprintf(STDERR_FILENO, "flotilla: %s%s: %s\n", db_label(r->db), db_ending(r->db), r->error);
    }
}
