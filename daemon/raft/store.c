/* Raft's disk; see store.h.
 *
 * The happy path of an entry:
 *  - store_append puts it into the queue
 *  - store_write begins a write of the first operation, with the entries that follow each
 *    other behind it
 *  - done, on the loop: the callbacks, which may append more
 *
 * A second after the last write the journal is sealed: what changes of the last frame on the
 * disk later is damage then, and not taken for the end of a write that was never finished
 * (journal.h). */
#include "daemon/raft/store.h"

#include <assert.h>
#include <errno.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/raft/fatal.h"

#define RUNS_MAX 64              /* appends in one write */
#define RUN_BYTES_MAX (4u << 20) /* over which no more are added to a write */
#define RETRY_MS 1000
#define SEAL_MS 1000
#define FULL_QUIET_MS 10000

enum op_kind { OP_ENTRIES, OP_VOTE, OP_SNAPSHOT, OP_SEAL, OP_RENEW };

struct store_op
{
    struct store_op *next;
    enum op_kind kind;
    uint64_t first;         /* entry */
    struct journal_run run; /* raft's, until append_cb */
    struct raft_io_append *append;
    raft_io_append_cb append_cb;
    uint64_t term, vote;
    struct raft_snapshot *snapshot; /* owned */
    struct raft_io_snapshot_put *put;
    raft_io_snapshot_put_cb put_cb;
};

/* ---- Snapshots ------------------------------------------------------------------------- */

static void snapshot_free(struct raft_snapshot *s)
{
    if (s != NULL) {
        raft_configuration_close(&s->configuration);
        raft_free(s->bufs[0].base);
        raft_free(s->bufs);
        raft_free(s);
    }
}

static struct raft_snapshot *snapshot_copy(const struct raft_snapshot *s)
{
    struct raft_snapshot *out = raft_need(raft_calloc(1, sizeof *out));

    out->index = s->index;
    out->term = s->term;
    out->configuration_index = s->configuration_index;
    raft_configuration_init(&out->configuration);
    for (unsigned i = 0; i < s->configuration.n; i++) {
        const struct raft_server *from = &s->configuration.servers[i];
        if (raft_configuration_add(&out->configuration, from->id, from->address,
                                   from->role) != 0) {
            raft_fatal("snapshot", "out of memory");
        }
    }
    out->n_bufs = 1;
    out->bufs = raft_need(raft_calloc(1, sizeof *out->bufs));
    out->bufs[0].len = s->bufs[0].len;
    out->bufs[0].base = raft_need(raft_malloc(s->bufs[0].len));
    memcpy(out->bufs[0].base, s->bufs[0].base, s->bufs[0].len);
    return out;
}

struct raft_snapshot *store_get_snapshot(const struct store *s)
{
    return snapshot_copy(s->snapshot);
}

/* ---- Writing --------------------------------------------------------------------------------- */

static struct store *store_of(struct job *job)
{
    return (struct store *)((char *)job - offsetof(struct store, job));
}

static size_t run_bytes(const struct journal_run *run)
{
    size_t bytes = 0;

    for (unsigned i = 0; i < run->n; i++) {
        bytes += run->entries[i].buf.len;
    }
    return bytes;
}

/* How many operations the next write takes. Those behind them may grow meanwhile. */
static unsigned count_runs(const struct store_op *op)
{
    uint64_t next = op->first;
    size_t bytes = 0;
    unsigned n = 0;

    if (op->kind != OP_ENTRIES) {
        return 1;
    }
    while (op != NULL && op->kind == OP_ENTRIES && op->first == next && n < RUNS_MAX &&
           bytes < RUN_BYTES_MAX) {
        next += op->run.n;
        bytes += run_bytes(&op->run);
        op = op->next;
        n++;
    }
    return n;
}

/* What the last one is followed by is the loop's business. */
static void take_runs(const struct store *s, struct journal_run runs[RUNS_MAX])
{
    const struct store_op *op = s->ops;

    runs[0] = op->run;
    for (unsigned n = 1; n < s->n_taken; n++) {
        op = op->next;
        runs[n] = op->run;
    }
}

static void write_next(struct job *job)
{
    struct store *s = store_of(job);
    const struct store_op *op = s->ops;
    struct journal_run runs[RUNS_MAX];

    switch (op->kind) {
        case OP_ENTRIES:
            take_runs(s, runs);
            s->rc = journal_append(&s->journal, op->first, runs, s->n_taken);
            break;
        case OP_VOTE:
            s->rc = journal_vote(&s->journal, op->term, op->vote);
            break;
        case OP_SNAPSHOT:
            s->rc = journal_snapshot(&s->journal, op->snapshot, op->first);
            break;
        case OP_SEAL:
            s->rc = journal_seal(&s->journal);
            break;
        case OP_RENEW:
            s->rc = journal_renew(&s->journal);
            break;
    }
}

static void write_done(struct store *s);

static void job_done(struct job *job)
{
    write_done(store_of(job));
}

static void post_job(struct store *s)
{
    s->job.run = write_next;
    s->job.done = job_done;
    worker_post(&s->worker, &s->job);
}

static void aio_done(struct aio *a, int error)
{
    struct store *s = a->data;

    if (error == EAGAIN) {
        post_job(s);
        return;
    }
    s->rc = journal_planned(&s->journal, error);
    write_done(s);
}

static bool write_without_job(struct store *s)
{
    struct journal_run runs[RUNS_MAX];
    struct journal_write w;

    if (s->ops->kind != OP_ENTRIES || s->avoids_aio) {
        return false;
    }
    take_runs(s, runs);
    return journal_plan(&s->journal, s->ops->first, runs, s->n_taken, &w) &&
           aio_write(&s->aio, w.fd, w.data, w.n, w.at);
}

void store_write(struct store *s)
{
    if (s->busy || s->full || s->ops == NULL || s->closing) {
        return;
    }
    s->busy = true;
    s->n_writes++;
    s->n_taken = count_runs(s->ops);
    if (!write_without_job(s)) {
        post_job(s);
    }
}

static void forget_vote(struct store *s)
{
    s->voted_at = uv_now(s->loop);
    if (--s->n_votes == 0 && !s->closing) {
        s->hooks.voted(s->hooks.data);
    }
}

static void call_back(struct store *s, struct store_op *op, int status)
{
    s->sealed = op->kind == OP_SEAL;
    switch (op->kind) {
        case OP_ENTRIES:
            if (status == 0) {
                unsigned last = op->run.n - 1;

                s->stored = (struct log_place){op->first + last, op->run.entries[last].term};
            }
            op->append_cb(op->append, status);
            break;
        case OP_VOTE:
            forget_vote(s);
            break;
        case OP_SNAPSHOT:
            if (status == 0) {
                snapshot_free(s->snapshot);
                s->snapshot = op->snapshot;
            } else {
                snapshot_free(op->snapshot);
            }
            if (s->renewal == RENEWAL_BEGUN &&
                (s->journal.n_older == 0 || s->journal.older[0].file >= s->journal.fresh_file)) {
                s->renewal = RENEWAL_DONE;
            }
            op->put_cb(op->put, status);
            break;
        case OP_RENEW:
            s->renewal = status == 0 && s->journal.end.file == s->journal.fresh_file ? RENEWAL_BEGUN : RENEWAL_NONE;
            s->renewed_index = s->journal.next;
            break;
        case OP_SEAL:
            break;
    }
    free(op);
}

static struct store_op *take_first(struct store *s)
{
    struct store_op *op = s->ops;

    s->ops = op->next;
    if (s->ops == NULL) {
        s->last_op = &s->ops;
    }
    return op;
}

static struct store_op *add(struct store *s, enum op_kind kind)
{
    struct store_op *op = raft_need(calloc(1, sizeof *op));

    op->kind = kind;
    *s->last_op = op;
    s->last_op = &op->next;
    return op;
}

static void on_timer(uv_timer_t *timer)
{
    struct store *s = timer->data;

    s->full = false;
    if (s->ops == NULL && !s->sealed) {
        add(s, OP_SEAL);
    }
}

static void disk_is_full(struct store *s)
{
    uint64_t now = uv_now(s->loop);

    s->full = true;
    if (s->full_logged == 0 || now - s->full_logged >= FULL_QUIET_MS) {
        s->full_logged = now;
        log_warn("raft_disk_retry", "what=%s hint=\"the disk is full: free some space\"",
                 log_quote(s->journal.errmsg));
    }
    uv_timer_start(&s->timer, on_timer, RETRY_MS, 0);
}

static void make_room(struct store *s);
static void close_rest(struct store *s);

static void write_done(struct store *s)
{
    unsigned n = s->n_taken;

    if (s->rc != FLO_OK && s->rc != FLO_FULL) {
        raft_fatal("write", s->rc == FLO_NOMEM ? "out of memory" : s->journal.errmsg);
    }
    /* What the callbacks append waits until all of them were called. */
    while (n-- > 0 && s->rc == FLO_OK && !s->closing) {
        call_back(s, take_first(s), 0);
    }
    s->busy = false;
    s->was_full = s->rc == FLO_FULL;
    if (s->closing) {
        close_rest(s);
        return;
    }
    if (s->rc == FLO_FULL) {
        disk_is_full(s);
        return;
    }
    make_room(s);
    if (s->ops == NULL && !s->sealed) {
        uv_timer_start(&s->timer, on_timer, SEAL_MS, 0);
    }
}

/* ---- The next file's room ---------------------------------------------------------------------- */

static void room_run(uv_work_t *work)
{
    struct store *s = work->data;
    int rc = journal_prepare(s->journal.dir, s->journal.file_bytes);

    s->room_error = rc == FLO_OK || rc == FLO_FULL ? 0 : errno;
}

static void room_done(uv_work_t *work, int status)
{
    struct store *s = work->data;

    (void)status;
    s->making_room = false;
    if (s->room_error != 0) {
        log_warn("raft_disk_retry",
                 "what=\"room for the next file: %s\" hint=\"nothing is lost; check the health "
                 "of the disk that holds raft/\"",
                 strerror(s->room_error));
    }
    if (s->closing) {
        close_rest(s);
    }
}

/* When half of the newest file is written. */
static void make_room(struct store *s)
{
    struct journal *j = &s->journal;

    if (!s->making_room && j->end.at > j->file_bytes / 2 && j->room_for != j->end.file) {
        j->room_for = j->end.file;
        s->room.data = s;
        s->making_room = uv_queue_work(s->loop, &s->room, room_run, room_done) == 0;
    }
}

/* ---- What raft says ------------------------------------------------------------------------------ */

/* Raft sets a term and then the vote. Nobody hears of either until both are stored, so one write does. */
static void write_vote(struct store *s, uint64_t vote)
{
    struct store_op *op = s->ops;

    while (op != NULL && op->next != NULL) {
        op = op->next;
    }
    if (s->n_votes == 0) {
        s->voting_since = uv_now(s->loop);
    }
    if (op == NULL || op->kind != OP_VOTE || (op == s->ops && s->busy)) {
        op = add(s, OP_VOTE);
        s->n_votes++;
    }
    op->term = s->term;
    op->vote = vote;
}

void store_set_term(struct store *s, uint64_t term)
{
    s->term = term;
    write_vote(s, 0);
}

void store_set_vote(struct store *s, uint64_t id)
{
    write_vote(s, id);
}

void store_renew(struct store *s)
{
    s->renewal = RENEWAL_ASKED;
    add(s, OP_RENEW);
}

void store_truncate(struct store *s, uint64_t index)
{
    assert(index <= s->next);
    s->next = index;
}

void store_append(struct store *s, struct raft_io_append *req,
                  const struct raft_entry *entries, unsigned n, raft_io_append_cb cb)
{
    struct store_op *op = add(s, OP_ENTRIES);

    assert(n > 0);
    op->first = s->next;
    op->run = (struct journal_run){.entries = entries, .n = n};
    op->append = req;
    op->append_cb = cb;
    s->next += n;
}

void store_put_snapshot(struct store *s, unsigned trailing, struct raft_io_snapshot_put *req,
                        const struct raft_snapshot *snapshot, raft_io_snapshot_put_cb cb)
{
    struct store_op *op = add(s, OP_SNAPSHOT);

    op->snapshot = snapshot_copy(snapshot);
    op->put = req;
    op->put_cb = cb;
    if (trailing == 0) { /* installed: nothing of the log is left, and raft may send it on */
        op->first = s->next = snapshot->index + 1;
        snapshot_free(s->snapshot);
        s->snapshot = snapshot_copy(snapshot);
    } else {
        op->first = snapshot->index > trailing ? snapshot->index - trailing + 1 : 1;
    }
}

/* ---- Beginning and end ----------------------------------------------------------------------------- */

int store_start(struct store *s, uv_loop_t *loop, const struct journal_content *content,
                const struct store_hooks *hooks)
{
    s->loop = loop;
    s->hooks = *hooks;
    s->snapshot = content->snapshot != NULL ? snapshot_copy(content->snapshot) : NULL;
    s->term = content->term;
    s->next = content->first + content->n;
    s->last_op = &s->ops;
    uv_timer_init(loop, &s->timer);
    s->timer.data = s;
    s->aio.data = s;
    aio_start(&s->aio, loop, aio_done);
    return worker_start(&s->worker, loop, "journal");
}

static void timer_closed(uv_handle_t *handle)
{
    struct store *s = handle->data;

    snapshot_free(s->snapshot);
    journal_close(&s->journal);
    s->closed(s, s->closed_data);
}

static void aio_closed(struct aio *a)
{
    struct store *s = a->data;

    uv_close((uv_handle_t *)&s->timer, timer_closed);
}

static void worker_closed(struct worker *w)
{
    struct store *s = (struct store *)((char *)w - offsetof(struct store, worker));

    aio_close(&s->aio, aio_closed);
}

/* When nothing is under way any more. */
static void close_rest(struct store *s)
{
    if (s->busy || s->making_room) {
        return;
    }
    while (s->ops != NULL) {
        call_back(s, take_first(s), RAFT_CANCELED);
    }
    worker_close(&s->worker, worker_closed);
}

void store_close(struct store *s, void (*closed)(struct store *s, void *data), void *data)
{
    s->closing = true;
    s->closed = closed;
    s->closed_data = data;
    uv_timer_stop(&s->timer);
    close_rest(s);
}
