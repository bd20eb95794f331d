/* Client sessions; see session.h.
 *
 *  - HELLO first; then LOCK, COMMIT, RELEASE drive the session's turn, and the
 *    other requests become its `op`: a condition that is looked at again
 *    whenever something moved, until it holds or its deadline passes
 *  - the end of the connection ends the turn; what it has asked to commit goes on
 *
 * Limits: settings.max_clients sessions; a message per WIRE_BODY_MAX; what
 * does not fit the protocol closes the connection with one line. */
#include "daemon/clients/session.h"

#include <assert.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/base/descriptors.h"
#include "daemon/base/link.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/changes/pull.h"
#include "daemon/clients/session_impl.h"
#include "daemon/db/db_sleep.h"
#include "daemon/db/files/new_files.h"
#include "daemon/db/db.h"
#include "daemon/db/files/drop.h"
#include "daemon/history/moments.h"
#include "daemon/members/proposal.h"
#include "daemon/members/standing.h"
#include "daemon/members/voters.h"
#include "daemon/programs/programs.h"
#include "daemon/writers/lease.h"

#define CLIENT_OUT_MAX (8u << 20)
#define HELLO_MS 10000 /* within which a client says who it is */
#define ALIVE_MS 50
#define ROOM_MS 500

uint64_t session_now(const struct session *s)
{
    return uv_now(s->owner->node->loop);
}

void session_result(struct session *s, uint64_t request, int rc, uint64_t txid,
                    const char *text)
{
    struct wire_msg m = {.type = MSG_RESULT, .request = request};

    m.result.code = (uint32_t)rc;
    m.result.txid = txid;
    snprintf(m.result.text, sizeof m.result.text, "%s",
             text[0] != '\0' || rc == FLO_OK ? text : flo_strerror(rc));
    link_send(&s->link, &m);
}

/* ---- The end --------------------------------------------------------------------- */

void session_maybe_free(struct session *s)
{
    if (s->handles > 0 || s->job_running) {
        return;
    }
    if (s->prev != NULL) {
        s->prev->next = s->next;
    } else {
        s->owner->list = s->next;
    }
    if (s->next != NULL) {
        s->next->prev = s->prev;
    }
    s->owner->count--;
    buf_close(&s->record);
    free(s);
}

static void timer_closed(uv_handle_t *handle)
{
    struct session *s = handle->data;

    s->handles--;
    session_maybe_free(s);
}

static void on_close(struct link *l, int reason)
{
    struct session *s = l->data;

    if (reason == FLO_PROTOCOL || reason == FLO_VERSION) {
        s->owner->node->counters.protocol_errors++;
        log_warn("client_protocol", "pid=%u reason=%s", s->pid,
                 log_quote(flo_strerror(reason)));
    }
    s->gone = true;
    s->handles--;
    session_op_cancel(s);
    peers_forget(s->owner->node->peers, &s->report);
    if (s->drop != NULL) {
        drop_forget(s->drop);
        s->drop = NULL;
    }
    if (s->moment != NULL) {
        moment_end(s->moment);
        s->moment = NULL;
    }
    if (s->pull != NULL) {
        pull_cancel(s->pull);
        s->pull = NULL;
    }
    turn_end(&s->turn);
    uv_close((uv_handle_t *)&s->timer, timer_closed);
}

/* ---- LOCK, COMMIT, RELEASE ------------------------------------------------------------------------ */

static void on_lock(struct turn *t, struct wire_msg *answer)
{
    struct session *s = t->data;

    if (answer->type == MSG_RESULT) {
        session_result(s, s->lock_request, (int)answer->result.code, answer->result.txid,
                       answer->result.text);
        return;
    }
    s->wrote = true;
    answer->request = s->lock_request;
    link_send(&s->link, answer);
}

static void on_commit(struct turn *t, int rc, uint64_t txid)
{
    struct session *s = t->data;
    wire_str text = "";

    if (t->is_seen) {
        snprintf(text, sizeof text, WIRE_IS_SEEN);
    } else if (rc == FLO_TOOBIG) {
        snprintf(text, sizeof text, "the transaction is larger than max-transaction: write less at a time, or raise it");
    } else if (rc == FLO_IO) {
        snprintf(text, sizeof text, "a disk failed on this node or on too many others: see the "
                                    "nodes' logs, check the disk, and write again");
    } else if (rc == FLO_LOST && programs_admit(t->node, s->commit_lease) == FLO_LOST) {
        snprintf(text, sizeof text, PROGRAM_LEASE_ENDED);
        txid = WIRE_LEASE_ENDED;
    }
    session_result(s, s->commit_request, rc, txid, text);
}

int session_no_db(const struct session *s)
{
    return s->owner->node->replayed ? FLO_NOTFOUND : FLO_NOLEADER;
}

/* LOCK, and SHARE, which has the same fields. */
static void handle_lock(struct session *s, const struct wire_msg *m)
{
    struct db *db = db_find(s->owner->node, m->lock.db);
    wire_str text = "";
    int rc;

    if (db != NULL && db_want_file(db) && db->state == DB_IS_GOOD) {
        db = NULL; /* its file is no longer the empty one that a grant would be for */
    }
    if (db != NULL) {
        s->lock_request = m->request;
        turn_lock(&s->turn, db, m);
        return;
    }
    rc = new_files_explain(s->owner->node->new_files, m->lock.db, text, sizeof text);
    rc = rc == FLO_NOTFOUND ? session_no_db(s) : rc;
    session_result(s, m->request, rc, 0,
                   text[0] != '\0'      ? text
                   : rc == FLO_NOTFOUND ? "the cluster does not know this database"
                   : rc == FLO_NOLEADER ? standing_why_no_leader(s->owner->node, text, "no leader since this node started")
                                        : "");
}

static void handle_refused(struct session *s, const struct wire_msg *m)
{
    struct db *db = db_find(s->owner->node, m->refused.db);
    wire_str text = "";
    bool is_known = db != NULL && turn_gave_up(&s->turn, db, m->refused.polls, text);

    session_result(s, m->request, is_known ? FLO_BUSY : FLO_NOTFOUND, 0, text);
}

/* COMMIT, COMMIT_PART and PENDING. */
static void handle_commit(struct session *s, const struct wire_msg *m)
{
    struct db *db = m->type == MSG_PENDING ? db_find(s->owner->node, m->pending.db) : NULL;

    s->commit_request = m->request;
    s->commit_lease = commit_id_lease(m->type != MSG_PENDING ? m->commit.commit_id : m->pending.commit_id);
    if (m->type != MSG_PENDING) {
        turn_commit(&s->turn, m);
    } else if (db == NULL && s->owner->node->replayed) {
        session_result(s, m->request, FLO_UNKNOWN, 0, "the database was dropped, before or after this commit");
    } else if (db == NULL || !turn_pending(&s->turn, db, m)) {
        link_close(&s->link, FLO_OK); /* the client then takes the commit over */
    }
}

static void handle_cancel(struct session *s, uint64_t request)
{
    if (s->lock_request == request) {
        turn_cancel_lock(&s->turn);
    } else if (s->commit_request == request) {
        turn_cancel_commit(&s->turn);
    }
}

/* ---- Messages --------------------------------------------------------------------------------------------- */

/* A supervisor of `flotilla run` names the process that it works for. That number means nothing here
 * if it is from another pid namespace. */
static void note_program(struct turn *t, const char *program)
{
    t->is_patient = strncmp(program, WIRE_RUN, strlen(WIRE_RUN)) == 0;
    holder_set_name(t->program, t->is_patient ? "" : program);
    if (t->is_patient && t->seen_pid == t->said_pid) {
        t->pid = t->seen_pid = (uint32_t)strtoul(program + strlen(WIRE_RUN), NULL, 10) & INT32_MAX;
    }
}

/* A client ignores what it does not know. */
static void tell_features(struct session *s)
{
    struct node *n = s->owner->node;
    wire_str text;

    s->told_pipeline = n->settings.pipeline;
    s->told_joins = voters_read_joint(n);
    snprintf(text, sizeof text, WIRE_FEATURES "%s%s", s->told_pipeline ? " " WIRE_PIPELINES : "",
             s->told_joins ? " " WIRE_JOINS : "");
    session_result(s, 0, FLO_OK, WIRE_FEATURES_TXID, text);
}

static void handle_hello(struct session *s, const struct wire_msg *q)
{
    struct node *n = s->owner->node;
    struct wire_msg m = {.type = MSG_WELCOME, .request = q->request};

    s->hello = true;
    s->turn.said_pid = q->hello.pid;
    s->turn.pid = s->pid = s->pid != 0 ? s->pid : q->hello.pid;
    note_program(&s->turn, q->hello.program);
    m.welcome.node_id = n->settings.id;
    m.welcome.max_transaction_bytes = n->settings.max_transaction_bytes;
    snprintf(m.welcome.cluster, sizeof m.welcome.cluster, "%s",
             n->settings.cluster);
    link_gather(&s->link);
    link_send(&s->link, &m);
    tell_features(s);
    session_tell_lame_duck(s);
    link_flush(&s->link);
}

static void on_message(struct link *l, const struct wire_msg *m)
{
    struct session *s = l->data;

    if (s->hello == (m->type == MSG_HELLO)) { /* first, and only once */
        link_close(l, FLO_PROTOCOL);
        return;
    }
    if (!session_permits(s, m)) {
        return;
    }
    if (s->hello && (s->told_pipeline != s->owner->node->settings.pipeline ||
                     (!s->told_joins && voters_read_joint(s->owner->node)))) {
        tell_features(s);
    }
    s->turn.spoke = true;
    switch (m->type) {
        case MSG_HELLO:
            handle_hello(s, m);
            break;
        case MSG_OPEN:
            session_open(s, m);
            break;
        case MSG_INIT:
            session_init(s, m);
            break;
        case MSG_LOCK:
        case MSG_SHARE:
            handle_lock(s, m);
            break;
        case MSG_REFUSED:
            handle_refused(s, m);
            break;
        case MSG_CANCEL:
            handle_cancel(s, m->cancel.cancelled);
            break;
        case MSG_COMMIT:
        case MSG_COMMIT_PART:
        case MSG_PENDING:
            handle_commit(s, m);
            break;
        case MSG_IMPORT:
            session_result(s, m->request, FLO_VERSION, 0,
                           "install the same release of the flotilla command as "
                           "of flotillad");
            break;
        case MSG_RELEASE:
            turn_release(&s->turn, m->release.grant, m->release.linger_ms);
            break;
        case MSG_WAIT:
            session_wait(s, m);
            break;
        case MSG_READ:
        case MSG_READ_FRESH:
            session_read(s, m);
            break;
        case MSG_SEEN:
            session_seen(s, m);
            break;
        case MSG_OUTCOME:
            session_outcome(s, m);
            break;
        case MSG_TABLE:
            session_table(s, m);
            break;
        case MSG_CHANGES:
            session_changes(s, m);
            break;
        case MSG_MOMENT:
            session_moment(s, m);
            break;
        case MSG_CHECKPOINT:
            session_checkpoint(s, m);
            break;
        case MSG_RUNNER:
            session_runner(s, m);
            break;
        case MSG_ADMIN:
            session_admin(s, m);
            break;
        default:
            link_close(l, FLO_PROTOCOL);
    }
}

/* ---- Listening ------------------------------------------------------------------------------------------------ */

static struct ucred peer_of(const uv_stream_t *stream)
{
    struct ucred cred;
    socklen_t n = sizeof cred;
    uv_os_fd_t fd;

    if (uv_fileno((const uv_handle_t *)stream, &fd) != 0 ||
        getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &cred, &n) != 0) {
        return (struct ucred){.uid = (uid_t)-1};
    }
    return cred;
}

/* Who connected first of those that have not said who they are makes room. Else who has been idle
 * for longest: an application may have any number of connections, and one whose session has ended
 * begins another when it needs something. */
static bool make_room(struct sessions *o)
{
    struct session *silent = NULL, *idle = NULL, *goes;

    for (struct session *s = o->list; s != NULL; s = s->next) {
        if (s->link.closing) {
            continue;
        }
        silent = !s->hello ? s : silent;
        if (!session_is_busy(s) && (idle == NULL || s->link.last_in < idle->link.last_in)) {
            idle = s;
        }
    }
    goes = silent != NULL ? silent : idle;
    if (goes != NULL) {
        link_close(&goes->link, FLO_TIMEOUT);
    }
    return goes != NULL;
}

static void session_new(struct sessions *o, struct channel *channel)
{
    struct session *s = descriptors_are_low("client") ? NULL : calloc(1, sizeof *s);
    struct ucred peer = peer_of(channel->stream);

    if (s == NULL || (o->count >= o->node->settings.max_clients && !make_room(o))) {
        if (s != NULL) {
            log_warn("too_many_clients", "limit=%u hint=%s",
                     o->node->settings.max_clients,
                     log_quote("raise max-clients"));
        }
        free(s);
        channel_close(channel, NULL);
        return;
    }
    s->owner = o;
    s->pid = (uint32_t)peer.pid;
    s->turn = (struct turn){
        .node = o->node, .seen_pid = s->pid, .uid = peer.uid, .data = s, .on_lock = on_lock, .on_commit = on_commit};
    buf_init(&s->record, 4096);
    uv_timer_init(o->node->loop, &s->timer);
    s->timer.data = s;
    s->handles = 2;
    s->next = o->list;
    if (s->next != NULL) {
        s->next->prev = s;
    }
    o->list = s;
    o->count++;
    o->node->counters.clients_accepted++;
    s->link.data = s;
    s->link.out_max = CLIENT_OUT_MAX;
    s->link.on_message = on_message;
    s->link.on_close = on_close;
    link_start(&s->link, channel);
}

/* Until the connection is accepted, libuv takes no other. So new clients wait, and are not refused,
 * while databases are closed for them. */
static bool waits_for_descriptors(struct sessions *o)
{
    uint64_t now = uv_now(o->node->loop);

    if (!descriptors_are_short() || !dbs_can_make_room(o->node) ||
        (o->knocks_since != 0 && now - o->knocks_since > ROOM_MS)) {
        o->knocks_since = 0;
    } else if (o->knocks_since == 0) {
        o->knocks_since = now;
    }
    o->node->catalog->is_pressed = o->knocks_since != 0;
    return o->knocks_since != 0;
}

static void connection(uv_stream_t *listener, int status)
{
    struct sessions *o = listener->data;
    struct channel *channel;
    uv_pipe_t *pipe;

    if (status != 0 || waits_for_descriptors(o)) {
        return;
    }
    pipe = malloc(sizeof *pipe);
    if (pipe == NULL) {
        return;
    }
    uv_pipe_init(o->node->loop, pipe, 0);
    if (uv_accept(listener, (uv_stream_t *)pipe) != 0) {
        uv_close((uv_handle_t *)pipe, (uv_close_cb)free);
        return;
    }
    channel = channel_new((uv_stream_t *)pipe);
    if (channel != NULL) {
        session_new(o, channel);
    }
}

/* The path may be longer than a socket address allows; the directory's
 * descriptor gives it a short name. */
static int bind_short(struct sessions *o, const char *dir)
{
    char path[64];
    int fd = open(dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    int rv;

    if (fd < 0) {
        return UV_ENOENT;
    }
    unlinkat(fd, "flotilla.sock", 0);
    snprintf(path, sizeof path, "/proc/self/fd/%d/flotilla.sock", fd);
    rv = uv_pipe_bind(&o->listener, path);
    if (rv == 0) {
        fchmodat(fd, "flotilla.sock", 0660, 0);
    }
    close(fd);
    return rv;
}

/* libuv's error. The handle needs closing either way. */
static int start_listening(struct sessions *o)
{
    int rv;

    uv_pipe_init(o->node->loop, &o->listener, 0);
    o->listener.data = o;
    o->listening = true;
    rv = bind_short(o, o->node->settings.dir);
    return rv != 0 ? rv : uv_listen((uv_stream_t *)&o->listener, 128, connection);
}

/* A failure means that the node cannot make files, which status shows. */
void sessions_listen_again(struct node *n)
{
    if (n->sessions->listening) {
        sessions_stop_listening(n);
    } else if (start_listening(n->sessions) == 0) {
        log_warn("socket_restored", "hint=%s", log_quote("somebody removed flotilla.sock, which applications need"));
    }
}

/* Bind and listen. FLO_IO with n->errmsg. */
static int sessions_start(struct node *n)
{
    struct sessions *o = calloc(1, sizeof *o);
    int rv;

    if (o == NULL) {
        return FLO_NOMEM;
    }
    o->node = n;
    n->sessions = o;
    reserve_file_start(&o->reserve, n);
    rv = start_listening(o);
    if (rv != 0) {
        snprintf(n->errmsg, sizeof n->errmsg, "%.400s/flotilla.sock: %s",
                 n->settings.dir, uv_strerror(rv));
        return FLO_IO;
    }
    return FLO_OK;
}

void sessions_kick(struct node *n)
{
    struct session *next;

    if (n->sessions == NULL) {
        return;
    }
    for (struct session *s = n->sessions->list; s != NULL; s = next) {
        next = s->next;
        if (!s->gone && s->op != OP_NONE) {
            session_op_check(s);
        }
    }
}

/* A large transaction takes a while, and a client would look for another node if its own did
 * not answer. */
static void say_alive(struct session *s)
{
    if (session_now(s) - s->alive_at >= ALIVE_MS) {
        s->alive_at = session_now(s);
        session_result(s, 0, FLO_OK, 0, "");
    }
}

/* Ends connections that do not say who they are. */
static void sessions_tick(struct node *n)
{
    if (n->sessions == NULL) {
        return;
    }
    reserve_file_tick(&n->sessions->reserve);
    if (n->sessions->knocks_since != 0 && n->sessions->listening) {
        connection((uv_stream_t *)&n->sessions->listener, 0);
    }
    for (struct session *s = n->sessions->list; s != NULL; s = s->next) {
        if (!s->hello && uv_now(n->loop) - s->link.last_in > HELLO_MS) {
            link_close(&s->link, FLO_TIMEOUT);
        }
        if (turn_is_collecting(&s->turn) || turn_is_prolonged(&s->turn) ||
            s->op == OP_CHECKPOINT) {
            say_alive(s);
        }
    }
}

void sessions_stop_listening(struct node *n)
{
    struct sessions *o = n->sessions;

    if (o != NULL && o->listening) {
        char path[600];
        o->listening = false;
        snprintf(path, sizeof path, "%s/flotilla.sock", n->settings.dir);
        unlink(path);
        uv_close((uv_handle_t *)&o->listener, NULL);
    }
}

static void sessions_close(struct node *n)
{
    sessions_stop_listening(n);
    if (n->sessions == NULL) {
        return;
    }
    for (struct session *s = n->sessions->list; s != NULL; s = s->next) {
        link_close(&s->link, FLO_SHUTDOWN);
    }
}

uint32_t sessions_count(const struct node *n)
{
    return n->sessions != NULL ? n->sessions->count : 0;
}

const struct module sessions_module = {
    .start[START_CLIENTS] = sessions_start, .stop[STOP_CLIENTS] = sessions_close, .tick = sessions_tick};
