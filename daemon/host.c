/* A node: start, stop, and what connects the parts; see node.h.
 *
 * Start: directory, ports and socket first, so that a name that is taken ends
 * the start before anything else exists; then raft. Stop: drain (drain.h), then
 * close from the outside inwards. */
#include "daemon/host.h"

#include <assert.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/base/descriptors.h"
#include "lib/worker/log.h"
#include "daemon/base/manual.h"
#include "daemon/base/worker_program.h"
#include "daemon/clients/node_status.h"
#include "daemon/db/db_facts.h"
#include "daemon/db/db_sleep.h"
#include "daemon/db/schema_check.h"
#include "daemon/http/relay.h"
#include "daemon/members/copied.h"
#include "daemon/members/early_commit.h"
#include "daemon/members/proposal.h"
#include "daemon/members/rollback.h"
#include "daemon/members/standing.h"
#include "daemon/members/vouch.h"
#include "daemon/writers/lease.h"
#include "daemon/clients/session.h"
#include "daemon/db/backup.h"
#include "daemon/db/files/drop.h"
#include "daemon/db/files/folders.h"
#include "daemon/db/repair/resync.h"
#include "daemon/fsm.h"
#include "daemon/http/http.h"
#include "daemon/sql/service.h"
#include "lib/worker/start.h"
#include "daemon/members/encryption.h"
#include "daemon/members/identity.h"
#include "daemon/members/removal.h"
#include "daemon/members/revocation.h"
#include "daemon/members/tokens.h"
#include "daemon/raft/begin.h"
#include "daemon/recover_db.h"

#define TICK_MS 20
#define IDLE_AFTER_MS 1000
#define IDLE_TICK_MS 125 /* at most; ordinarily raft's tick comes sooner */
#define IDLE_HEARTBEATS 5 /* in an election timeout, at least */
#define SQL_QUEUE_MAX 160 /* a large pool of connections may ask all at once */
#define SQL_BODY_MAX (4u << 20)

/* ---- Stopping --------------------------------------------------------------------------- */

static void finished(struct worker *w)
{
    struct node *n = w->data;

    n->background_running = false;
    uv_close((uv_handle_t *)&n->tick, NULL);
    upkeep_close(n->upkeep);
    scrub_close(n->scrub);
    catalog_close(n->catalog);
    log_tail_close(n->log_tail);
    credentials_close(n->credentials);
    registry_close(n);
    uv_close((uv_handle_t *)&n->sigterm, NULL);
    uv_close((uv_handle_t *)&n->sigint, NULL);
    uv_close((uv_handle_t *)&n->sighup, NULL);
    raft_guard_close(n->guard);
    log_info("stopped", "uptime_ms=%llu",
             (unsigned long long)(uv_now(n->loop) - n->started_at));
}

/* libraft has freed its lists of members, but left the pointers. A background job that ends later reads those lists. */
static void raft_closed(struct raft *r)
{
    struct node *n = r->data;

    raft_configuration_init(&r->configuration);
    raft_configuration_init(&r->configuration_committed);
    n->raft_closed = true;
}

void node_close(struct node *n)
{
    struct db *next;

    n->closing = true;
    read_lease_close(n->read_lease);
    drops_close(n);
    folders_tick(n);
    consumers_close(n);
    history_stop(n->history);
    sessions_close(n);
    for (struct db *db = n->dbs; db != NULL; db = next) {
        next = db->next;
        db_close(db);
    }
    health_close(n->health);
    new_files_close(n->new_files);
    peers_close(n->peers);
    parcels_close(n->parcels);
    client_links_close(n->client_links);
    leader_close(n->leader);
    http_stop(n->http, NULL, NULL);
    relay_forget(n, 0);
    if (n->kv != NULL) {
        sql_close(n->kv, NULL, NULL);
        n->kv = NULL;
    }
    for (enum role r = ROLE_READ; r <= ROLE_ADMIN; r++) {
        if (n->sql[r] != NULL) {
            sql_close(n->sql[r], NULL, NULL);
            n->sql[r] = NULL;
        }
    }
    raft_close(&n->raft, raft_closed);
}

/* One step of closing, at each tick. */
static void close_rest(struct node *n)
{
    struct db *next;

    proposals_tick(n); /* a COMMIT may have begun to collect its pages before */
    for (struct db *db = n->dbs; db != NULL; db = next) {
        next = db->next;
        db_close(db);
    }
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

/* The source of a resync needs no ticks, and on a thin link a busy node's heartbeats would crowd
 * out the pages. */
static bool db_is_busy(const struct db *db)
{
    return db->state != DB_IS_GOOD || !position_equal(db->applied, db->fsm) ||
           db->lockq.holder != 0 || db->lockq.n_waiters > 0 ||
           (db->n_readers > 0 && resync_idle(db->node)) || db->seed != NULL || db->displaced;
}

static bool is_busy(struct node *n)
{
    bool busy = !n->view.ready || raft_last_index(&n->raft) != n->busy_index ||
                raft_last_applied(&n->raft) != n->busy_index || n->proposals != NULL ||
                n->n_waiting > 0 || n->read_lease->is_wanted || leases_in_use(n) || n->drops != NULL ||
                n->parcels->list != NULL || history_is_busy(n->history) ||
                n->peers->n_requests > 0 || n->client_links->n > 0 || n->membership->active ||
                n->new_files->take != NULL || n->drain->phase != DRAIN_OFF ||
                n->upkeep->snapshot_waiting || n->upkeep->disk_low ||
                n->lack.n_databases > 0 || raft_guard_entries_wait(n->guard) ||
                n->catalog->n_files[ROW_GOOD] < n->catalog->rows.n;

    for (unsigned i = 0; i < n->peers->n && !busy; i++) {
        const struct peer *peer = &n->peers->list[i];

        busy = !peer->gone && (peer->link == NULL || peer->lame_duck);
    }
    for (const struct db *db = n->dbs; db != NULL && !busy; db = db->next) {
        busy = db_is_busy(db);
    }
    return busy;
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

static void raft_ticked(void *data)
{
    struct node *n = data;

    if (n->idle) {
        uv_timer_start(&n->tick, tick, 0, TICK_MS);
    }
}

static void tick(uv_timer_t *timer)
{
    struct node *n = timer->data;
    struct db *next;

    if (n->closing) {
        close_rest(n);
        return;
    }
    set_pace(n);
    node_look_for_stall(n);
    node_is_alive(n);
    for (struct db *db = n->dbs; db != NULL; db = next) {
        next = db->next;
        if (db->state == DB_IS_DROPPED) {
            db_close(db);
        } else {
            db_retry(db);
        }
    }
    standing_tick(n);
    peers_tick(n->peers);
    health_tick(n->health, leases_blocker(n));
    discovery_tick(n->discovery);
    if (home_has_lost_socket(n->home) && !n->closing) {
        sessions_listen_again(n);
    }
    if (home_has_lost_http_socket(n->home) && !n->closing) {
        http_listen_in_directory(n->http);
    }
    home_tick(n->home);
    drops_tick(n);
    folders_tick(n);
    leader_tick(n->leader);
    read_lease_tick(n->read_lease);
    programs_tick(n);
    reach_tick(&n->leader->reach, n);
    prefer_tick(&n->leader->prefer, n);
    client_links_tick(n->client_links);
    members_tick(n->members);
    bootstrap_tick(n->bootstrap);
    log_divergence_tick(n->log_divergence);
    rollback_tick(n);
    copied_tick(n);
    membership_tick(n->membership);
    moved_tick(n->moved);
    proposals_tick(n);
    sessions_tick(n);
    relay_tick(n);
    revocation_tick(n);
    registry_tick(n);
    removal_tick(n);
    tokens_tick(n);
    leases_kick(n);
    leases_renew(n);
    parcels_tick(n->parcels);
    resync_tick(n);
    gate_tick(n->gate);
    backup_tick(n);
    config_tick(n); /* first, so that a new leader archives by the current settings */
    history_tick(n->history);
    upkeep_tick(n->upkeep);
    scrub_tick(n->scrub);
    dbs_tick(n, sessions_count(n) + n->client_links->n);
    schema_checks_tick(n);
    new_files_tick(n->new_files);
    dbs_watch_progress(n);
    node_report_troubles(n);
    node_changed(n);
    drain_tick(n);
    samples_tick(n);
}

/* ---- Starting ----------------------------------------------------------------------------- */

static void raft_moved(void *data)
{
    node_changed(data);
    proposals_go_on(data);
    leases_go_on(data);
}

static bool admit(void *data, raft_id id, const char *accepted,
                  const char **label)
{
    struct node *n = data;

    return members_admit(n->members, (uint32_t)id, accepted, label);
}

static bool has_room(void *data)
{
    const struct node *n = data;

    return upkeep_takes_entries(n->upkeep) || upkeep_takes_last_entries(n->upkeep);
}

static bool may_store(void *data, const struct raft_arrival *arrival)
{
    const struct node *n = data;

    return gate_admits_entry(n->gate, arrival);
}

static bool may_install(void *data, const struct raft_install_snapshot *s)
{
    struct node *n = data;
    struct lineage terms;

    fsm_lineage(s, &terms);
    return log_divergence_admits(n->log_divergence, &terms) &&
           gate_admits_manifest(n->gate, s->last_index, fsm_shared_index(n, s));
}

static bool is_voting(void *data)
{
    const struct node *n = data;

    return health_awaits_votes(n->health);
}

static void contradicted(void *data)
{
    const struct node *n = data;

    log_divergence_contradicted(n->log_divergence);
}

static void before_snapshot(void *data)
{
    struct node *n = data;

    history_sync(n->history);
    upkeep_before_snapshot(n->upkeep);
}

static void before_waiting(void *data)
{
    struct node *n = data;

    early_commit_step(n);
    read_lease_step(n->read_lease);
    if (n->lack.n_databases == 0 && !n->closing) {
        gate_report(n); /* a new lack does not wait for the tick */
    }
    relay_deliver_held(n);
    consumers_step(n);
    streams_flush(&n->backend->streams);
    peers_flush(n->peers);
    store_write(&n->backend->store);
    if (n->idle && is_busy(n)) {
        set_pace(n);
    }
}

static void heard_of(void *data, const struct hello *hello)
{
    struct node *n = data;

    members_heard_of(n->members, hello);
    standing_called(n, hello);
}

static bool has_met(void *data, uint32_t id)
{
    const struct node *n = data;
    const struct known_member *k = members_live(n->members, id);

    return k != NULL && k->index > 0;
}

static bool are_relocated(void *data, uint32_t id)
{
    const struct node *n = data;
    const struct known_member *k = members_live(n->members, id);

    return k != NULL && k->is_relocated && members_are_relocated(n->members) && !n->refusals.is_copy;
}

static int check_identity(void *data, uint32_t id, uint64_t identity)
{
    struct node *n = data;

    return members_check(n->members, id, identity);
}

static int knows_identity(void *data, uint32_t id, uint64_t identity)
{
    const struct node *n = data;

    return members_know(n->members, id, identity);
}

static const char *address_of(void *data, uint32_t id, unsigned attempt)
{
    const struct node *n = data;

    return members_address(n->members, id, attempt);
}

static void reached(void *data, uint32_t id, const char *address)
{
    struct node *n = data;

    members_reached(n->members, id, address);
    standing_accepted(n, id);
}

static void resolved(void *data, uint32_t id, const char *ip)
{
    const struct node *n = data;

    members_resolved(n->members, id, ip);
}

static void found(void *data, uint32_t id, const char *address, bool has_moved)
{
    const struct node *n = data;

    if (has_moved) {
        members_reached(n->members, id, address); /* raft's answers must find it too */
    }
    members_found(n->members, id, address);
}

static void refused(void *data, uint32_t id, int rc)
{
    standing_refused(data, id, rc);
}

static void peer_accepted(void *data, uint32_t id, struct channel *channel,
                          uint16_t version)
{
    struct node *n = data;

    peers_accept(n->peers, id, channel, version);
}

static int check_guest(void *data, uint32_t id)
{
    struct node *n = data;

    (void)id;
    return client_links_check(n->client_links);
}

static void guest_accepted(void *data, uint32_t id, struct channel *channel,
                           uint16_t version, const struct guest_scope *scope)
{
    struct node *n = data;

    client_links_accept(n->client_links, id, channel, version, scope);
}

static void guest_refused(void *data, uint32_t id, int rc)
{
    struct node *n = data;

    (void)id;
    (void)rc;
    n->counters.guest_refused++;
}

static int fail(struct node *n, int rc, const char *what, const char *why)
{
    snprintf(n->errmsg, sizeof n->errmsg, "%.100s: %.350s", what, why);
    return rc;
}

static int start_credentials(struct node *n)
{
    struct credentials *c = n->credentials;
    char why[BUNDLE_WHY_BYTES], host[ADDRESS_MAX + 1] = "", port[ADDRESS_MAX + 1];
    int rc;

    (void)address_split(settings_self(&n->settings)->address, host, port); /* the settings are valid */
    snprintf(c->names, sizeof c->names, "%s,%s", host, n->settings.http_names);
    snprintf(c->dir, sizeof c->dir, "%s", n->settings.dir);
    snprintf(c->cluster, sizeof c->cluster, "%s", n->settings.cluster);
    c->node = n->settings.id;
    c->identity = n->identity;
    c->pepper = pepper_in(registry_current(n));
    rc = credentials_open(c, n->fresh, why);
    if (rc != FLO_OK) {
        return fail(n, rc, n->settings.dir, why);
    }
    rc = encryption_check(n);
    return rc == FLO_OK ? revocation_open(n) : rc;
}

static int start_transport(struct node *n)
{
    const struct settings *s = &n->settings;
    struct transport_hooks hooks = {.data = n,
                                    .check_identity = check_identity,
                                    .knows_identity = knows_identity,
                                    .trusts = removal_trusts,
                                    .heard_of = heard_of,
                                    .present = vouch_present,
                                    .presented = vouch_presented,
                                    .has_met = has_met,
                                    .are_relocated = are_relocated,
                                    .peer_accepted = peer_accepted,
                                    .check_guest = check_guest,
                                    .guest_accepted = guest_accepted,
                                    .guest_refused = guest_refused,
                                    .address_of = address_of,
                                    .reached = reached,
                                    .resolved = resolved,
                                    .found = found,
                                    .refused = refused};
    int rc = transport_init(n->transport, n->loop, s->id, s->cluster, n->identity, node_address(n),
                            s->listen[0] != '\0' ? s->listen : node_address(n), &hooks);

    if (rc == FLO_OK) {
        n->transport->run = n->run;
        n->transport->credentials = n->credentials;
        n->transport->other_users = encryption_other_users(n);
        n->transport->http = s->http;
        rc = transport_bind(n->transport);
    }
    if (rc != FLO_OK) {
        snprintf(n->errmsg, sizeof n->errmsg,
                 "cannot listen for peers: %.300s; %s", n->transport->errmsg,
                 home_is_copy(s->dir) ? "this directory is a copy: if its original runs there, see 'flotilla fork'"
                                      : "change --listen, or this node's address in --members");
    }
    return rc;
}

/* Of the entries that are here. */
static uint32_t newest_format(const struct journal_content *c)
{
    uint32_t newest = 1;

    for (size_t i = 0; i < c->n; i++) {
        const struct raft_buffer *b = &c->entries[i].buf;
        uint32_t format = entry_format(b->base, b->len);

        newest = format > newest ? format : newest;
    }
    return newest;
}

/* From there on the log has as much as the rings keep. */
static uint64_t recent_from(const struct journal_content *c)
{
    size_t bytes = 0, i = c->n;

    while (i > 0 && bytes + c->entries[i - 1].buf.len <= DB_RING_BYTES) {
        bytes += c->entries[--i].buf.len;
    }
    return c->first + i;
}

/* Without a log, it gets its configuration from the leader, or by bootstrap.h. */
static int open_log(struct node *n)
{
    const struct settings *s = &n->settings;
    struct raft_configuration conf;
    char dir[600];
    int rc;

    snprintf(dir, sizeof dir, "%s/raft", s->dir);
    if (journal_is_disowned(dir)) {
        salvage_disowned(n, dir);
    }
    rc = bootstrap_members(s, &conf);
    if (rc == FLO_OK) {
        rc = backend_open(n->backend, n->loop, dir, n->transport,
                          bootstrap_at_once(s) ? &conf : NULL, fsm_covers);
        n->recent_from = recent_from(&n->backend->content);
        n->log_format = newest_format(&n->backend->content);
        upkeep_log_found(n->upkeep, &n->backend->content);
    }
    raft_configuration_close(&conf);
    if (rc == FLO_OK) {
        rc = log_tail_read(n, &n->backend->content);
    }
    if (rc == FLO_CORRUPT) {
        snprintf(n->errmsg, sizeof n->errmsg,
                 "%.100s: %.240s; keep this directory, and read %.100s",
                 dir, n->backend->store.journal.errmsg, manual_page("troubleshooting.md"));
    } else if (rc != FLO_OK) {
        fail(n, rc, dir, rc == FLO_NOMEM ? "out of memory" : n->backend->store.journal.errmsg);
    }
    return rc;
}

static int raft_failed(struct node *n, int rv)
{
    int rc = rv == RAFT_NOMEM ? FLO_NOMEM : rv == RAFT_IOERR || rv == RAFT_NOSPACE ? FLO_IO : FLO_CORRUPT;

    return fail(n, rc, "raft", raft_errmsg(&n->raft));
}

static int start_raft(struct node *n)
{
    const struct settings *s = &n->settings;
    struct raft_guard_hooks hooks = {.data = n,
                                     .admit = admit,
                                     .heeds = copied_heeds,
                                     .has_room = has_room,
                                     .may_store = may_store,
                                     .may_install = may_install,
                                     .is_voting = is_voting,
                                     .contradicted = contradicted,
                                     .changed = raft_moved,
                                     .before_snapshot = before_snapshot,
                                     .before_waiting = before_waiting};
    struct raft_io *io = &n->backend->io;
    char label[16];
    int rc = open_log(n);

    if (rc != FLO_OK) {
        return rc;
    }
    if (raft_guard_init(n->guard, n->loop, &n->raft, io, s->heartbeat_ms, &hooks) != FLO_OK) {
        return fail(n, FLO_NOMEM, "raft", "out of memory");
    }
    fsm_init(n);
    snprintf(label, sizeof label, "%u", s->id);
    rc = raft_init(&n->raft, io, &n->fsm, s->id, label);
    if (rc != 0) {
        return raft_failed(n, rc);
    }
    n->raft.data = n->backend->data = n;
    n->backend->ticked = raft_ticked;
    raft_guard_configure(n->guard, s->election_ms);
    n->start_index = n->gate->counted_index = UINT64_MAX; /* starting may apply entries */
    rc = raft_start(&n->raft);
    if (rc != 0) {
        return raft_failed(n, rc);
    }
    raft_guard_started(n->guard);
    log_divergence_start(n->log_divergence);
    gate_start(n->gate, n);
    n->raft_started = true;
    n->start_index = raft_last_index(&n->raft);
    bootstrap_start(n->bootstrap, n);
    if (raft_last_index(&n->raft) == 0) {
        n->must_join = true; /* waits to be added; members.c sees when it was */
        return 0;
    }
    return identity_joined(n);
}

static int start_threads(struct node *n)
{
    static const char why[] = "cannot be started: too little memory, or too many processes";
    int rc;

    if (worker_start(&n->background, n->loop, "background") != FLO_OK) {
        return fail(n, FLO_NOMEM, "background thread", why);
    }
    n->background.data = n;
    n->background_running = true;
    if (new_files_start(n->new_files, n) != FLO_OK) {
        return fail(n, FLO_NOMEM, "adoption thread", why);
    }
    if (health_start(n->health, n) != FLO_OK) {
        return fail(n, FLO_NOMEM, "disk probe's thread", why);
    }
    rc = parcels_start(n->parcels, n);
    if (rc != FLO_OK) {
        return fail(n, rc, "parcels/, or its thread", flo_strerror(rc));
    }
    return history_start(n->history, n) == FLO_OK ? FLO_OK
                                                  : fail(n, FLO_NOMEM, "history thread", why);
}

static void start_signals(struct node *n)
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
}

/* SQL over HTTP, for all databases. Workers are started when somebody asks. */
static int start_sql(struct node *n)
{
    const struct settings *s = &n->settings;
    char path[sizeof s->dir + 8];
    struct sql_options o = {.program = worker_program(),
                           .path = path,
                           .name = SQL_ANY_DATABASE,
                           .sql = true,
                           .node = s->id,
                           .log_level = s->log_level,
                           .queue_max = SQL_QUEUE_MAX,
                           .body_max = SQL_BODY_MAX};

    snprintf(path, sizeof path, "%s/" SQL_ANY_DATABASE, s->dir);
    for (enum role r = ROLE_READ; r <= ROLE_ADMIN; r++) {
        if (sql_start(&n->sql[r], n->loop, &o) != FLO_OK) {
            return fail(n, FLO_NOMEM, "SQL over HTTP", "out of memory");
        }
    }
    return 0;
}

/* The worker is a client of the sessions: after them. */
static int start_kv(struct node *n)
{
    const struct settings *s = &n->settings;
    char path[DB_PATH_BYTES];
    struct sql_options o = {.program = worker_program(),
                           .path = path,
                           .name = s->kv,
                           .node = s->id,
                           .log_level = s->log_level,
                           .timeout_ms = s->kv_timeout_ms,
                           .queue_max = s->kv_queue,
                           .body_max = s->kv_max_body_bytes};

    if (s->kv[0] == '\0') {
        return 0;
    }
    db_path(path, s->dir, s->kv, "");
    if (sql_start(&n->kv, n->loop, &o) != FLO_OK) {
        return fail(n, FLO_NOMEM, "key-value API", "out of memory");
    }
    http_serve_kv(n->http, n->kv);
    return 0;
}

static int start_all(struct node *n, uv_loop_t *loop, const struct settings *s)
{
    int rc;

    n->settings = *s;
    n->loop = loop;
    n->started_ms = wall_ms();
    n->started_at = uv_now(loop);
    if (getrandom(&n->run, sizeof n->run, 0) != sizeof n->run) {
        return fail(n, FLO_IO, "random numbers", "not available");
    }
    n->run |= 1;
    n->next_grant = (n->run & 0x7fffffffffff0000u) | 1;
    config_start(n);
    leader_init(n->leader, n);
    client_links_init(n->client_links, n);
    membership_init(n->membership, n);
    moved_init(n->moved, n);
    log_divergence_init(n->log_divergence, n);
    read_index_init(n->read_index, n);
    n->confirmation->at = node_now_ms();
    upkeep_init(n->upkeep, n);
    scrub_init(n->scrub, n);
    dbs_measure_room(n);
    rc = identity_open(n);
    rc = rc != FLO_OK ? rc : home_open(n);
    rc = rc != FLO_OK ? rc : discovery_start(n->discovery, n);
    if (rc != FLO_OK) {
        return rc;
    }
    members_init(n->members, n);
    rc = registry_open(n);
    rc = rc != FLO_OK ? rc : start_credentials(n);
    rc = rc != FLO_OK ? rc : start_transport(n);
    rc = rc != FLO_OK ? rc : start_threads(n);
    rc = rc != FLO_OK ? rc : http_start(&n->http, loop, n, s->http, n->errmsg, sizeof n->errmsg);
    if (rc != FLO_OK) {
        return rc;
    }
    if (n->transport->hidden[0] == '\0') {
        strcpy(n->transport->hidden, n->hidden_http);
    }
    peers_start(n->peers, n);
    read_lease_start(n->read_lease, n);
    rc = start_raft(n);
    rc = rc != FLO_OK ? rc : sessions_start(n);
    rc = rc != FLO_OK ? rc : start_sql(n);
    rc = rc != FLO_OK ? rc : start_kv(n);
    if (rc != FLO_OK) {
        return rc;
    }
    start_signals(n);
    home_start(n->home, n);
    credentials_watch(n->credentials, loop);
    encryption_start(n);
    return 0;
}

int host_start(struct host *h, uv_loop_t *loop, const struct settings *s)
{
    int rc;

    memset(h, 0, sizeof *h);
    host_connect(h);
    h->node.hooks = &host_hooks;
    h->node.lock_fd = -1;
    rc = start_all(&h->node, loop, s);
    if (rc != 0) {
        identity_undo(&h->node);
    }
    return rc;
}
