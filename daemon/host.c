/* A node's start, its tick and its end; modules.h lists its parts. */
#include "daemon/host.h"

#include <signal.h>
#include <sys/random.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/clients/drain.h"
#include "daemon/clients/session.h"
#include "daemon/config/config.h"
#include "daemon/db/db.h"
#include "daemon/http/http.h"
#include "daemon/members/home.h"
#include "daemon/members/identity.h"
#include "daemon/members/proposal.h"
#include "daemon/modules.h"
#include "daemon/raft/backend.h"

#define TICK_MS 20
#define IDLE_AFTER_MS 1000
#define IDLE_TICK_MS 125 /* at most; ordinarily raft's tick comes sooner */
#define IDLE_HEARTBEATS 5 /* in an election timeout, at least */

/* ---- Stopping --------------------------------------------------------------------------- */

static void finished(struct worker *w)
{
    struct node *n = w->data;

    n->background_running = false;
    uv_close((uv_handle_t *)&n->tick, NULL);
    modules_stop(n, STOP_LAST);
    uv_close((uv_handle_t *)&n->sigterm, NULL);
    uv_close((uv_handle_t *)&n->sigint, NULL);
    uv_close((uv_handle_t *)&n->sighup, NULL);
    log_info("stopped", "uptime_ms=%llu",
             (unsigned long long)(uv_now(n->loop) - n->started_at));
}

void node_close(struct node *n)
{
    n->closing = true;
    for (enum stop_stage stage = STOP_WORK; stage < STOP_LAST; stage++) {
        modules_stop(n, stage);
    }
}

/* One step of closing, at each tick. */
static void close_rest(struct node *n)
{
    proposals_tick(n); /* a COMMIT may have begun to collect its pages before */
    dbs_close(n);
    if (n->n_workers == 0 && n->raft_closed && !n->finished) {
        n->finished = true;
        worker_close(&n->background, finished);
    }
}

void node_stop(struct node *n)
{
    if (n->exits) {
        log_warn("stopped_at_once", "reason=%s", log_quote("second signal"));
        sessions_stop_listening(n);
        _exit(0); /* as safe as SIGKILL */
    }
    drain_and_stop(n);
}

static void signalled(uv_signal_t *handle, int signum)
{
    (void)signum;
    node_stop(handle->data);
}

/* ---- Running ------------------------------------------------------------------------------ */

static void reload(uv_signal_t *handle, int signum)
{
    (void)signum;
    config_reload(handle->data);
}

/* ---- The tick ----------------------------------------------------------------------------- */

/* Waking up is most of what an idle node costs. So a node on which nothing has been under way
 * for IDLE_AFTER_MS lets raft tick half as often, and ticks together with it. Whether it is busy
 * again is checked each time before the loop waits. Work that is_busy does not know of is still
 * done, at the slower pace. */

static bool is_busy(struct node *n)
{
    return raft_last_index(&n->raft) != n->busy_index || raft_last_applied(&n->raft) != n->busy_index ||
           modules_are_busy(n);
}

static void tick(uv_timer_t *timer);

/* An idle node still ticks twice in the time that node_look_for_stall takes for a stall. */
static void set_pace(struct node *n)
{
    const struct settings *s = &n->settings;
    uint64_t now = uv_now(n->loop), quarter_ms = s->election_ms / 4, ms = TICK_MS;

    if (is_busy(n)) {
        n->busy_at = now;
        n->busy_index = raft_last_index(&n->raft);
    }
    n->idle = now - n->busy_at >= IDLE_AFTER_MS && quarter_ms > TICK_MS;
    if (n->idle) {
        ms = quarter_ms < IDLE_TICK_MS ? quarter_ms : IDLE_TICK_MS;
    }
    uv_timer_start(&n->tick, tick, ms, ms);
    backend_slow_down(n->backend,
                      n->idle && 2 * s->heartbeat_ms * IDLE_HEARTBEATS <= s->election_ms);
}

void host_look_for_work(struct node *n)
{
    if (n->idle && is_busy(n)) {
        set_pace(n);
    }
}

void host_raft_ticked(void *data)
{
    struct node *n = data;

    if (n->idle) {
        uv_timer_start(&n->tick, tick, 0, TICK_MS);
    }
}

static void tick(uv_timer_t *timer)
{
    struct node *n = timer->data;

    if (n->closing) {
        close_rest(n);
        return;
    }
    set_pace(n);
    node_look_for_stall(n);
    node_is_alive(n);
    modules_tick(n);
}

/* Before home's tick, which may begin its next look. */
static void restore_sockets(struct node *n)
{
    if (home_has_lost_socket(n->home) && !n->closing) {
        sessions_listen_again(n);
    }
    if (home_has_lost_http_socket(n->home) && !n->closing) {
        http_listen_in_directory(n->http);
    }
}

const struct module sockets_module = {.tick = restore_sockets};

/* ---- Starting ----------------------------------------------------------------------------- */

static int start_background(struct node *n)
{
    if (worker_start(&n->background, n->loop, "background") != FLO_OK) {
        return node_fail_thread(n, "background thread");
    }
    n->background.data = n;
    n->background_running = true;
    return FLO_OK;
}

static int start_signals(struct node *n)
{
    signal(SIGPIPE, SIG_IGN);
    uv_signal_init(n->loop, &n->sigterm);
    uv_signal_init(n->loop, &n->sigint);
    uv_signal_init(n->loop, &n->sighup);
    n->sigterm.data = n->sigint.data = n->sighup.data = n;
    uv_signal_start(&n->sigterm, signalled, SIGTERM);
    uv_signal_start(&n->sigint, signalled, SIGINT);
    uv_signal_start(&n->sighup, reload, SIGHUP);
    uv_timer_init(n->loop, &n->tick);
    n->tick.data = n;
    n->on_tick = tick;
    uv_timer_start(&n->tick, tick, 0, TICK_MS);
    node_is_alive(n);
    return FLO_OK;
}

const struct module host_module = {.start[START_THREADS] = start_background, .start[START_WATCHING] = start_signals};

int host_start(struct node *n, uv_loop_t *loop, const struct settings *s)
{
    n->hooks = &host_hooks;
    n->lock_fd = -1;
    n->settings = *s;
    n->loop = loop;
    n->started_ms = wall_ms();
    n->started_at = uv_now(loop);
    if (getrandom(&n->run, sizeof n->run, 0) != sizeof n->run) {
        return node_fail(n, FLO_IO, "random numbers", "not available");
    }
    n->run |= 1;
    n->next_grant = (n->run & 0x7fffffffffff0000u) | 1;

    int rc = modules_start(n);
    if (rc != FLO_OK) {
        identity_undo(n);
    }
    return rc;
}
