/* A source's worker (workers/changes/worker.h) as the daemon sees it. */
#include "lib/base/error.h"
#include "daemon/base/descriptors.h"
#include "daemon/base/node.h"
#include "daemon/base/shortage.h"
#include "daemon/base/subprocess.h"
#include "daemon/base/worker_program.h"
#include "daemon/changes/source.h"
#include "lib/worker/start.h"
#include "daemon/db/upkeep.h"
#include "daemon/history/history.h"
#include "daemon/sql/service.h"

#define DISK_SHARE 10 /* as for SQL over HTTP */

void changes_process_stop(struct changes_source *s)
{
    if (s->process != NULL) {
        subprocess_release(s->process);
        s->process = NULL;
    }
}

static void on_input(void *data)
{
    struct changes_source *s = data;
    struct subprocess *p = s->process;
    struct cursor frames = cursor_of(p->in.data, p->in.len);

    if (source_take(s, &frames)) {
        buf_consume(&p->in, p->in.len - frames.n);
        subprocess_read(p, backlog_wants_more(&s->backlog));
    }
}

/* A worker for SQL runs the same program, so starting one shows whether the node is to blame, and until when. */
static void give_up(struct changes_source *s, int rv)
{
    char why[MOMENT_WHY_BYTES] = "the process " CHANGES_WORKER_NAME " was killed, lacks memory or has crashed: try "
                                 "again, and see 'flotilla status'";

    if (rv != 0) {
        shortage_explain(why, sizeof why, WORKER_PROGRAM, rv, 0, 0);
    }
    sql_try_start(s->node->sql[ROLE_READ]);
    source_give_up(s, rv != 0 ? FLO_BUFFER_FULL : FLO_IO, why);
}

/* The socket may still have frames when the process has ended, so only the socket's end counts. */
static void on_broken(void *data, int status)
{
    give_up(data, status == UV_ENOBUFS ? UV_ENOMEM : worker_program_has_changed() ? -ENOEXEC : 0);
}

/* A local socket takes so few bytes whole or not at all. Returns libuv's code. */
static int tell(struct subprocess *p, void *bytes, unsigned n)
{
    uv_buf_t b = uv_buf_init(bytes, n);
    int rc = uv_try_write((uv_stream_t *)&p->pipe, &b, 1);

    return rc < 0 ? rc : 0;
}

/* Returns libuv's code. */
static int start(struct changes_source *s)
{
    static const struct subprocess_kind kind = {CHANGES_WORKER_FD, CHANGES_FRAME_HEADER + CHANGES_FRAME_MAX,
                                                on_input, on_broken, NULL};
    const char *args[] = {CHANGES_WORKER_NAME, CHANGES_WORKER_FLAG, s->node->settings.dir, NULL};
    struct changes_order order = {s->query, s->backlog.end, upkeep_spare_bytes(s->node->upkeep) / DISK_SHARE,
                                  s->copy.len};
    int rc;

    if (descriptors_are_low(CHANGES_WORKER_NAME)) {
        return UV_EMFILE;
    }
    s->told_round = 0;
    rc = subprocess_start(&s->process, s->node->loop, &kind, worker_program(), args, s);
    rc = rc != 0 ? rc : tell(s->process, &order, sizeof order);
    return rc != UV_EPIPE ? rc : 0; /* on_broken follows */
}

void changes_process_step(struct changes_source *s)
{
    int rc = s->process == NULL ? start(s) : 0;

    if (rc != 0) {
        give_up(s, rc);
        return;
    }
    if (s->copy.len > 0) {
        subprocess_send(s->process, &s->copy);
    }
    if (s->process == nullptr) { /* that has failed */
        return;
    }
    subprocess_read(s->process, backlog_wants_more(&s->backlog));
    /* A full socket is tried again, and a broken one shows when it is read. */
    if (backlog_wants_more(&s->backlog) && s->told_round != s->round && s->node->history->n_done >= s->round &&
        tell(s->process, &s->newest_txid, sizeof s->newest_txid) == 0) {
        s->told_round = s->round;
    }
}
