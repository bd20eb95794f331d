/* How each fault is made, and ended; see fault.h. */
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/attack/fault.h"
#include "cli/base/fetch.h"
#include "cli/base/process.h"
#include "cli/cluster/proxy.h"
#include "lib/base/process_state.h"

#define GONE_MS 40000   /* a process to end: draining takes a while */
#define LOW_MS 15000    /* a node to say that its disk is low */
#define RESYNC_MS 60000 /* to begin and to end */
#define POLL_MS 20
#define LEAVE_MS 500    /* clients to finish on the nodes that they now avoid */
#define LARGE_MISSED 10 /* so that a resync takes longer than one more of them */
#define NO_DISK_HAS "1024G" /* the greatest --min-free */

/* ---- What nodes say ------------------------------------------------------ */

unsigned fault_leader(const struct targets *t)
{
    struct fetch f[MEMBERS_MAX];
    long long term = -1;
    unsigned leader = 0;

    targets_ask(t, "/_raft/health", f);
    for (unsigned i = 0; i < t->n; i++) {
        if (json_flag(f[i].json, "is_leader") &&
            json_number(f[i].json, "term", 0) > term) {
            term = json_number(f[i].json, "term", 0);
            leader = i + 1;
        }
    }
    targets_forget(t, f);
    return leader;
}

bool fault_whole(const struct targets *t, unsigned lost)
{
    struct fetch f[MEMBERS_MAX];
    bool whole = true;

    targets_ask(t, "/readyz", f);
    for (unsigned i = 0; i < t->n; i++) {
        whole = whole && (f[i].code == 200 || i + 1 == lost);
    }
    targets_forget(t, f);
    return whole;
}

/* A member of the node's /status. */
static bool says(const struct layout *l, unsigned node, const char *flag)
{
    char *http = layout_http(l, node);
    struct fetch f;
    bool yes;

    fetch_init(&f, http, "/status");
    fetch_all(&f, 1);
    yes = json_flag(f.json, flag);
    fetch_close(&f);
    free(http);
    return yes;
}

/* ---- Processes ----------------------------------------------------------- */

static pid_t process_of(const struct faults *f, unsigned node)
{
    /* Those that this process started itself are its children. */
    while (waitpid(-1, NULL, WNOHANG) > 0) {
    }
    return node_process(f->l, node, f->flotillad);
}

static bool wait_gone(const struct faults *f, unsigned node)
{
    uint64_t deadline = now_ms() + GONE_MS;

    while (process_of(f, node) != 0) {
        if (now_ms() > deadline) {
            return false;
        }
        sleep_ms(POLL_MS);
    }
    return true;
}

static void start_again(struct faults *f, unsigned node)
{
    if (process_of(f, node) == 0 &&
        node_spawn(f->l, node, f->flotillad) < 0) {
        snprintf(f->s->error, sizeof f->s->error,
                 "node %u could not be started again", node);
    }
}

/* End it and start it after a while. */
static void bounce(struct faults *f, struct fault_event *e, int sig)
{
    pid_t pid = process_of(f, e->node);

    if (pid == 0 || kill(pid, sig) != 0) {
        snprintf(e->note, sizeof e->note, "was not running");
    } else {
        e->fired = wait_gone(f, e->node);
    }
    (void)fault_sleep(f, e->step.for_ms);
    start_again(f, e->node);
}

static void pause_it(struct faults *f, struct fault_event *e)
{
    pid_t pid = process_of(f, e->node);

    if (pid == 0 || kill(pid, SIGSTOP) != 0) {
        snprintf(e->note, sizeof e->note, "was not running");
        return;
    }
    (void)fault_sleep(f, e->step.for_ms);
    e->fired = process_state(pid) == 'T';
    kill(pid, SIGCONT);
    sleep_ms(POLL_MS); /* killed just now, it takes a moment to be gone */
    if (process_of(f, e->node) == 0) {
        e->fired = true;
        snprintf(e->note, sizeof e->note, "ended by its watchdog");
        start_again(f, e->node);
    }
}

/* ---- Network ------------------------------------------------------------- */

static void cut_off(struct faults *f, struct fault_event *e)
{
    long long before = 0, after = 0;
    bool good = proxy_held(f->l, &before);

    for (unsigned i = 1; good && i <= f->l->nodes; i++) {
        good = i == e->node || proxy_cut(f->l, e->node, i);
    }
    (void)fault_sleep(f, e->step.for_ms);
    if (!proxy_heal(f->l)) {
        snprintf(f->s->error, sizeof f->s->error,
                 "the proxy between the nodes does not answer");
        return;
    }
    e->fired = good && proxy_held(f->l, &after) && after > before;
    snprintf(e->note, sizeof e->note, "%lld bytes held", after - before);
}

/* ---- Disk ---------------------------------------------------------------- */

static bool wait_low(const struct faults *f, unsigned node)
{
    uint64_t deadline = now_ms() + LOW_MS;

    while (!says(f->l, node, "disk_low")) {
        if (now_ms() > deadline) {
            return false;
        }
        sleep_ms(POLL_MS);
    }
    return true;
}

static bool stop_softly(struct faults *f, unsigned node)
{
    pid_t pid = process_of(f, node);

    return pid != 0 && kill(pid, SIGTERM) == 0 && wait_gone(f, node);
}

static void restart(struct faults *f, struct fault_event *e, const char *free)
{
    const char *setting = getenv("FLOTILLA_MIN_FREE");
    char *before = setting != NULL ? must(strdup(setting)) : NULL;

    if (free != NULL) {
        setenv("FLOTILLA_MIN_FREE", free, 1);
    }
    start_again(f, e->node);
    if (before != NULL) {
        setenv("FLOTILLA_MIN_FREE", before, 1);
    } else {
        unsetenv("FLOTILLA_MIN_FREE");
    }
}

static void fill_disk(struct faults *f, struct fault_event *e)
{
    if (!stop_softly(f, e->node)) {
        snprintf(e->note, sizeof e->note, "was not running, or did not end");
        start_again(f, e->node);
        return;
    }
    restart(f, e, NO_DISK_HAS);
    e->fired = wait_low(f, e->node);
    (void)fault_sleep(f, e->step.for_ms);
    if (!stop_softly(f, e->node)) {
        snprintf(f->s->error, sizeof f->s->error,
                 "node %u did not stop, so its disk fault could not be undone", e->node);
        return;
    }
    restart(f, e, NULL);
    snprintf(e->note, sizeof e->note, "min-free above what the disk has");
}

/* ---- Resync -------------------------------------------------------------- */

/* The newest finished record of this node that began after `since`; the
 * document stays the caller's. NULL: none yet. */
static json_t *finished_record(json_t *doc, unsigned node, const char *db,
                               const char *since)
{
    json_t *last = json_at(doc, "last");

    for (size_t i = 0; i < json_array_size(last); i++) {
        json_t *x = json_array_get(last, i);

        if (json_number(x, "target", -1) == node &&
            strcmp(json_text(x, "database", ""), db) == 0 &&
            strcmp(json_text(x, "started_at", ""), since) > 0 &&
            strcmp(json_text(x, "result", ""), "finished") == 0) {
            return x;
        }
    }
    return NULL;
}

static char *newest(json_t *doc)
{
    json_t *last = json_at(doc, "last");
    const char *at = "";

    for (size_t i = 0; i < json_array_size(last); i++) {
        const char *t = json_text(json_array_get(last, i), "started_at", "");

        at = strcmp(t, at) > 0 ? t : at;
    }
    return must(strdup(at));
}

static void get(const char *http, const char *path, bool post, struct fetch *g)
{
    fetch_init(g, http, path);
    g->post = post;
    fetch_all(g, 1);
}

/* Its size, as this node has it. */
static uint64_t size_of(const char *http, const char *db)
{
    uint64_t size = 0;
    struct fetch g;
    json_t *list;

    get(http, "/status", false, &g);
    list = json_at(g.json, "databases");
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *x = json_array_get(list, i);

        if (strcmp(json_text(x, "name", ""), db) == 0) {
            size = (uint64_t)json_number(x, "size_bytes", 0);
        }
    }
    fetch_close(&g);
    return size;
}

static void note_resync(struct fault_event *e, json_t *record, uint64_t size)
{
    char *sent = format_bytes((uint64_t)json_number(record, "bytes_sent", 0));
    char *all = format_bytes(size);

    snprintf(e->note, sizeof e->note,
             "%lld of %lld pages sent: %s; the database has %s",
             json_number(record, "pages_sent", 0),
             json_number(record, "pages_compared", 0), sent, all);
    free(sent);
    free(all);
}

/* The node itself knows: it may fetch from another one than the leader. */
static void await_resync(struct faults *f, struct fault_event *e,
                         const char *since)
{
    uint64_t deadline = now_ms() + RESYNC_MS;
    char *http = layout_http(f->l, e->node);

    while (!e->fired && now_ms() < deadline) {
        struct fetch g;
        json_t *record;

        get(http, "/_raft/resync_stats", false, &g);
        record = finished_record(g.json, e->node, f->s->db, since);
        if (record != NULL) {
            e->fired = true;
            note_resync(e, record, size_of(http, f->s->db));
        }
        fetch_close(&g);
        sleep_ms(POLL_MS);
    }
    free(http);
}

/* When its newest resync began; malloc'd. */
static char *newest_of(const struct layout *l, unsigned node)
{
    char *http = layout_http(l, node), *since;
    struct fetch g;

    get(http, "/_raft/resync_stats", false, &g);
    since = newest(g.json);
    fetch_close(&g);
    free(http);
    return since;
}

static void resync(struct faults *f, struct fault_event *e)
{
    unsigned leader = fault_leader(f->t);
    char *path = format("/_raft/force-resync?target=%u", e->node);
    char *http, *since;
    struct fetch g;

    if (leader == 0 || leader == e->node) {
        snprintf(e->note, sizeof e->note, "there is no other leader");
        free(path);
        return;
    }
    http = layout_http(f->l, leader);
    since = newest_of(f->l, e->node);
    get(http, path, true, &g);
    if (g.code == 202) {
        await_resync(f, e, since);
    } else {
        snprintf(e->note, sizeof e->note, "refused: %.60s",
                 json_text(g.json, "error.message", g.error));
    }
    fetch_close(&g);
    free(since);
    free(http);
    free(path);
}

/* ---- Loss ---------------------------------------------------------------- */

/* The largest minority without the nodes in `taken`. In such sets, node I is bit I. */
static unsigned minority(const struct faults *f, unsigned taken)
{
    unsigned nodes = 0, left = (f->l->nodes - 1) / 2;

    for (unsigned i = 1; i <= f->l->nodes && left > 0; i++) {
        if ((taken & 1u << i) == 0) {
            nodes |= 1u << i;
            left--;
        }
    }
    return nodes;
}

static bool kill_nodes(const struct faults *f, unsigned nodes)
{
    for (unsigned i = 1; i <= f->l->nodes; i++) {
        if ((nodes & 1u << i) != 0) {
            pid_t pid = process_of(f, i);

            if (pid == 0 || kill(pid, SIGKILL) != 0 || !wait_gone(f, i)) {
                return false;
            }
        }
    }
    return true;
}

static void start_nodes(struct faults *f, unsigned nodes)
{
    for (unsigned i = 1; i <= f->l->nodes; i++) {
        if ((nodes & 1u << i) != 0) {
            start_again(f, i);
        }
    }
}

static bool move_clients(struct faults *f, unsigned nodes)
{
    __atomic_store_n(&f->s->avoided, ~nodes, __ATOMIC_SEQ_CST);
    return fault_sleep(f, LEAVE_MS);
}

/* Asks the first client for n large commits. False if they take too long, or the run ends. */
static bool commit_large(struct faults *f, unsigned n, const char *when)
{
    unsigned wanted = __atomic_add_fetch(&f->s->large_wanted, n, __ATOMIC_SEQ_CST);
    uint64_t deadline = now_ms() + f->settle_ms;

    while (__atomic_load_n(&f->s->large_done, __ATOMIC_SEQ_CST) < wanted) {
        if (now_ms() > deadline) {
            snprintf(f->s->error, sizeof f->s->error,
                     "large transactions did not commit in %u s %s", f->settle_ms / 1000, when);
            return false;
        }
        if (!fault_sleep(f, 1)) {
            return false;
        }
    }
    return true;
}

/* The nodes that are `behind` return with a log that catches up long before their pages do. With
 * the others `away`, a commit needs them. If they acknowledge it too early, it dies with the leader. */
static void lose(struct faults *f, struct fault_event *e)
{
    unsigned leader = 1u << e->node;
    unsigned behind = minority(f, leader), away = minority(f, leader | behind);
    struct fault_event resynced = {.node = (unsigned)__builtin_ctz(behind)};
    bool good;

    /* A writer's node that stayed up would deliver what was missed, and there would be no resync. */
    good = move_clients(f, away) && kill_nodes(f, behind) &&
           commit_large(f, LARGE_MISSED, "while a minority was down") &&
           move_clients(f, leader) && kill_nodes(f, away);
    start_nodes(f, behind);
    if (good && commit_large(f, 1, "while a minority resynced")) {
        __atomic_store_n(&f->s->avoided, leader | away, __ATOMIC_SEQ_CST);
        e->fired = kill_nodes(f, leader);
    }
    start_nodes(f, away);
    if (!e->fired) {
        return;
    }
    f->s->lost = e->node;
    if (commit_large(f, 1, "after the loss")) {
        __atomic_store_n(&f->s->avoided, leader, __ATOMIC_SEQ_CST);
        await_resync(f, &resynced, "");
        e->fired = resynced.fired;
        snprintf(e->note, sizeof e->note, "resync of node %u: %.68s", resynced.node,
                 resynced.fired ? resynced.note : "none");
    }
}

void fault_inject(struct faults *f, struct fault_event *e)
{
    switch (e->step.kind) {
    case FAULT_KILL:
        bounce(f, e, SIGKILL);
        break;
    case FAULT_STOP:
        pause_it(f, e);
        break;
    case FAULT_PARTITION:
        cut_off(f, e);
        break;
    case FAULT_DISK:
        fill_disk(f, e);
        break;
    case FAULT_RESTART:
        bounce(f, e, SIGTERM);
        break;
    case FAULT_RESYNC:
        resync(f, e);
        break;
    case FAULT_LOSS:
        lose(f, e);
        break;
    case FAULT_KINDS:
        break;
    }
}
