/* See worker.h. */
#include "workers/changes/worker.h"

#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/socket.h>

#include "lib/base/child.h"
#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/wire/follow.h"
#include "lib/worker/owner.h"
#include "workers/changes/event.h"
#include "workers/changes/pages.h"
#include "lib/dialect/library.h"
#include "lib/history/listing.h"
#include "lib/history/reach.h"

#define MEMORY_MAX (2ul << 30) /* the page maps of the largest database fit */
#define NICE 10
#define LATE_MS 3000 /* for a parcel to arrive; after that, another node is asked */
#define LOOK_MS 50
#define SPARE_PAGES (1u << 18) /* a follower asks again once its database has outgrown these and half its size */

struct reader
{
    struct changes_order order;
    struct versions *versions;
    struct differ *differ;
    struct output out;
    struct unknown_tables unknown;
    uint64_t expected_txid;
    char why[MOMENT_WHY_BYTES];
};

/* Without a timeout (-1), the daemon ends the wait: it kills a worker that has no consumers. */
static int await_news(struct reader *r, int timeout_ms)
{
    struct pollfd p = {.fd = CHANGES_WORKER_FD, .events = POLLIN};
    uint64_t txids[512];
    ssize_t n;

    if (output_flush(&r->out) != FLO_OK || (timeout_ms >= 0 && poll(&p, 1, timeout_ms) <= 0)) {
        return r->out.rc;
    }
    n = recv(CHANGES_WORKER_FD, txids, sizeof txids, 0);
    if (n < (ssize_t)sizeof *txids) {
        return FLO_SHUTDOWN;
    }
    r->expected_txid = txids[(size_t)n / sizeof *txids - 1];
    return FLO_OK;
}

static bool is_behind(const struct reader *r)
{
    return versions_moment(r->versions).position.txid < r->expected_txid;
}

static int next_step(struct reader *r, struct versions_step *step)
{
    uint64_t deadline = 0;
    int rc = FLO_OK;

    while (rc == FLO_OK && !is_behind(r)) {
        rc = await_news(r, -1);
    }
    while (rc == FLO_OK && (rc = versions_next(r->versions, step)) == FLO_BUSY) {
        if (deadline == 0) {
            deadline = now_ms() + LATE_MS;
        } else if (now_ms() >= deadline) {
            return fail_with(r->why, rc, "this node's history does not have transaction %" PRIu64 " yet: "
                             "see 'flotilla status'", versions_moment(r->versions).position.txid + 1);
        }
        rc = await_news(r, LOOK_MS);
    }
    return rc;
}

static int write_step(struct reader *r, const struct versions_step *step)
{
    const struct changes_place start = {PLACE_IN_TRANSACTION, r->order.query.life, step->change.after, 0, 0};

    return event_write_all(&r->out, &r->order.query, r->differ, step, &start, &r->unknown);
}

static int check_reach(struct reader *r, const char *dir)
{
    const struct changes_query *q = &r->order.query;
    const struct changes_place *from = &r->order.from;
    struct listing l = {.track = {.dir = dir, .db = q->db}, .life = q->life};
    int rc = listing_refresh(&l, r->why);

    if (rc == FLO_OK) {
        rc = reach_check(&l.own, q->history_from, from->at.position.txid - (from->kind == PLACE_IN_TRANSACTION),
                         &(struct moment){.position.txid = r->expected_txid}, r->why);
    }
    track_close(&l.track);
    return rc;
}

/* The step after the place is read before the place is confirmed. A consumer at the edge of a gap then gets
 * an error instead of a stream that fails each time. */
static int begin(struct reader *r, const char *dir)
{
    const struct changes_query *q = &r->order.query;
    const struct changes_place *wanted = &r->order.from;
    struct changes_place from = *wanted;
    struct versions_step step = {0};
    bool is_inside = from.kind == PLACE_IN_TRANSACTION, has_step;
    int rc = versions_open(&r->versions, dir, q->db, q->life, from.at.position.txid - is_inside, r->why);

    if (rc != FLO_OK) {
        return rc;
    }
    from.life = q->life;
    from.at = versions_moment(r->versions);
    has_step = is_inside || (from.kind == PLACE_AFTER && is_behind(r));
    step.after = versions_source(r->versions);
    rc = unknown_tables_begin(&r->unknown, q, r->differ, &step.after, &r->out);
    if (rc != FLO_OK || (has_step && (rc = next_step(r, &step)) != FLO_OK)) {
        return rc;
    }
    if (is_inside) {
        from.at = step.change.after;
    }
    if (wanted->life != LIFE_UNKNOWN && !position_equal(wanted->at.position, from.at.position)) {
        return FLO_MISMATCH;
    }
    output_arrive(&r->out, &from);
    output_flush(&r->out);
    if (from.kind != PLACE_AFTER) {
        return event_write_all(&r->out, q, r->differ, &step, &from, &r->unknown);
    }
    return has_step ? write_step(r, &step) : r->out.rc;
}

/* Returns why it has ended. Events wait in the buffer only while the steps are small. */
static int stream(struct reader *r, const char *dir)
{
    struct versions_step step;
    int rc = await_news(r, -1);

    if (rc == FLO_OK && r->order.query.history_from != 0) {
        rc = check_reach(r, dir);
    }
    if (rc == FLO_OK) {
        rc = begin(r, dir);
    }
    while (rc == FLO_OK && (rc = next_step(r, &step)) == FLO_OK) {
        if (step.change.has_parcel) {
            output_flush(&r->out);
        }
        rc = write_step(r, &step);
    }
    if (rc == FLO_MISMATCH) {
        return fail_with(r->why, rc, "that cursor is not from this database's history: begin again with a snapshot");
    }
    if (rc == FLO_STALE) {
        return fail_with(r->why, FLO_MISMATCH, "the database was dropped");
    }
    return r->out.rc == FLO_OK ? rc : fail_with(r->why, r->out.rc, "%s", flo_strerror(r->out.rc));
}

/* The stream for FORM_PAGES. All steps that are due make one transaction, so that a busy page is sent once. Before a
 * drop they are sent one by one, because nothing can be read after it. */
static int stream_pages(struct reader *r, const char *dir, const char *folder)
{
    static uint8_t bytes[FOLLOW_REQUEST_MAX];
    const struct changes_order *o = &r->order;
    struct cursor request = cursor_of(bytes, o->copy_bytes);
    int rc = read_all(CHANGES_WORKER_FD, bytes, request.n) == (ssize_t)request.n ? await_news(r, -1) : FLO_SHUTDOWN;

    (void)cursor_bytes(&request, FOLLOW_ENTRY_BYTES);
    if (rc == FLO_OK) {
        rc = versions_open(&r->versions, dir, o->query.db, o->query.life, o->from.at.position.txid, r->why);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    struct versions_step step = {.after = versions_source(r->versions)};
    struct changes_place place = {.kind = PLACE_IN_SNAPSHOT, .life = o->query.life, .at = versions_moment(r->versions)};
    uint32_t room = step.after.n_pages + step.after.n_pages / 2 + SPARE_PAGES;
    struct pages p = {.out = &r->out, .wipe = wipe_new_following(room, folder, r->why),
                      .hashes = calloc(room, sizeof *p.hashes)};

    output_arrive(&r->out, &place);
    if (p.wipe == nullptr || p.hashes == nullptr) {
        rc = fail_with(r->why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    }
    while (rc == FLO_OK) {
        place.at = versions_moment(r->versions);
        if (!wipe_advance(p.wipe, step.after, step.written, step.n_written)) {
            rc = fail_with(r->why, FLO_BUSY, "the database's size has changed too much: ask again");
        } else if (place.kind == PLACE_IN_SNAPSHOT || !is_behind(r) || r->expected_txid == CHANGES_ENDLESS) {
            rc = pages_send(&p, step.after, place, request);
            place.kind = PLACE_IN_TRANSACTION;
            request.n = 0;
        }
        rc = rc == FLO_OK ? next_step(r, &step) : rc;
    }
    free(p.wipe);
    free(p.hashes);
    return rc;
}

/* setrlimit fails only if a limit is lower already. */
static void limit_resources(const struct changes_order *order)
{
#if !defined(__SANITIZE_ADDRESS__) && !defined(__SANITIZE_THREAD__)
    (void)setrlimit(RLIMIT_DATA, &(struct rlimit){MEMORY_MAX, MEMORY_MAX});
#endif
    signal(SIGXFSZ, SIG_IGN);
    (void)setrlimit(RLIMIT_FSIZE, &(struct rlimit){order->file_bytes_max, order->file_bytes_max});
    child_die_first();
    setpriority(PRIO_PROCESS, 0, getpriority(PRIO_PROCESS, 0) + NICE);
}

int changes_worker_main(int argc, char **argv)
{
    static struct reader r;
    static char folder[TRACK_PATH_BYTES], why[LIBRARY_WHY_BYTES];
    pid_t parent;

    if (argc != 4 || recv(CHANGES_WORKER_FD, &r.order, sizeof r.order, MSG_WAITALL) != sizeof r.order) {
        fputs(WORKER_PROGRAM ": " CHANGES_WORKER_FLAG " is for internal use only\n", stderr);
        return 2;
    }
    parent = (pid_t)strtol(argv[3], NULL, 10);
    child_leave_parent(CHANGES_WORKER_NAME, parent);
    closefrom(CHANGES_WORKER_FD + 1);
    limit_resources(&r.order);
    owner_follow(argv[2]);
    child_die_with(parent);
    snprintf(folder, sizeof folder, "%s/" MOMENTS_DIRECTORY, argv[2]);
    output_init(&r.out, CHANGES_WORKER_FD);
    if (!library_check(why)) {
        output_fail(&r.out, fail_with(r.why, FLO_IO, "%s", why), r.why);
    } else if (r.order.query.form == FORM_PAGES) {
        int rc = stream_pages(&r, argv[2], folder);

        /* Only a drop may sound like "gone", which ends a follower. */
        rc = rc == FLO_NOTFOUND || rc == FLO_MISMATCH ? FLO_BUSY : rc;
        output_fail(&r.out, rc == FLO_STALE ? FLO_MISMATCH : rc, r.why);
    } else if ((r.differ = differ_new(folder, r.why)) == NULL) {
        output_fail(&r.out, FLO_NOMEM, flo_strerror(FLO_NOMEM));
    } else {
        output_fail(&r.out, stream(&r, argv[2]), r.why);
        differ_free(r.differ);
    }
    if (r.versions != NULL) {
        versions_close(r.versions);
    }
    output_close(&r.out);
    return 1;
}
