/* The client socket (daemon/clients/session.c, daemon/base/link.c): the input is what an
 * application sends, in pieces: u8 length of the piece in units of 8 bytes,
 * then the piece; the last one may be shorter. What is behind a session, the
 * transaction and the requests that wait, are doubles that count.
 *
 *  - HELLO comes first and once, only requests of clients are taken, and the
 *    connection ends at the first message that breaks this, or is garbage
 *  - a reference that decodes the same bytes in one go sees the same messages,
 *    however the bytes were cut
 *  - the end of the connection frees the session and ends its turn */
#include <errno.h>
#include <string.h>

#include "daemon/changes/consumers.h"
#include "daemon/clients/session.c"
#include "daemon/db/files/folders.h"
#include "daemon/history/moments.h"
#include "tests/fuzz/fuzz.h"

#define INPUT_MAX (64u << 10)
#define TURNS_MAX 100

static unsigned handled;   /* messages that reached a double */
static unsigned ended;     /* turns */
static volatile uint8_t header_sum; /* so that the header is read */
static struct db the_db;
static struct catalog no_databases;

/* ---- Doubles --------------------------------------------------------------------------- */

/* session_admin is one, too: nothing was begun. */
void drop_forget(struct drop *d)
{
    (void)d;
    REQUIRE(false);
}

void log_event(enum log_level level, const char *event, const char *fmt, ...)
{
    (void)level;
    (void)event;
    (void)fmt;
}

const char *log_quote(const char *s)
{
    return s;
}

struct db *db_find(struct node *n, const char *name)
{
    (void)n;
    return strcmp(name, "app") == 0 ? &the_db : NULL;
}

int moment_begin(struct node *n, const struct moment_query *q, void (*done)(void *data), void *data,
                 struct moment_request **out, const char **why)
{
    (void)n;
    (void)done;
    (void)data;
    (void)out;
    REQUIRE(db_name_valid(q->db));
    *why = "this node keeps no history";
    return FLO_NOTFOUND;
}

void moment_end(struct moment_request *r)
{
    REQUIRE(r == NULL);
}

void consumer_open(struct consumer *c, struct node *n)
{
    REQUIRE(c->query.tables_bytes == 0 || c->query.tables[c->query.tables_bytes - 1] == '\0');
    c->node = n;
}

int consumer_read(struct consumer *c, struct buf *out, size_t enough)
{
    (void)out;
    (void)enough;
    return fail_with(c->why, FLO_UNKNOWN, "this node keeps no history");
}

void consumer_close(struct consumer *c)
{
    c->node = NULL;
}

bool dbs_can_make_room(const struct node *n)
{
    (void)n;
    return false;
}

bool folder_name_inside(const char *folder, wire_str name)
{
    (void)folder;
    name[0] = '\0';
    return false;
}

bool db_want_file(struct db *db)
{
    (void)db;
    return false;
}

int new_files_explain(struct new_files *a, const char *name, char *text, size_t n)
{
    (void)a;
    (void)name;
    (void)text;
    (void)n;
    return FLO_NOTFOUND;
}

void turn_end(struct turn *t)
{
    REQUIRE(((struct session *)t->data)->gone);
    ended++;
}

void turn_lock(struct turn *t, struct db *db, const struct wire_msg *m)
{
    struct wire_msg answer = {.type = m->lock.timeout_ms % 3 == 0 ? MSG_GRANT : MSG_RESULT};

    REQUIRE(db == &the_db && (m->type == MSG_LOCK || m->type == MSG_SHARE));
    t->grant = m->lock.timeout_ms;
    if (m->lock.timeout_ms % 3 != 2) {
        t->on_lock(t, &answer);
    }
}

void turn_cancel_lock(struct turn *t)
{
    REQUIRE(t->node != NULL);
}

void turn_cancel_commit(struct turn *t)
{
    REQUIRE(t->node != NULL);
}

bool turn_gave_up(struct turn *t, struct db *db, bool polls, wire_str text)
{
    REQUIRE(db == &the_db && t->node != NULL);
    text[0] = '\0';
    return polls;
}

bool turn_is_prolonged(const struct turn *t)
{
    (void)t;
    return false;
}

bool turn_is_collecting(const struct turn *t)
{
    return t->txid != 0;
}

void turn_commit(struct turn *t, const struct wire_msg *m)
{
    for (uint32_t i = 0; i < m->commit.header.len; i++) {
        header_sum ^= m->commit.header.data[i];
    }
    t->on_commit(t, m->commit.commit_id == 0 ? FLO_TOOBIG : FLO_OK, 5);
}

bool turn_pending(struct turn *t, struct db *db, const struct wire_msg *m)
{
    REQUIRE(db == &the_db);
    t->on_commit(t, m->pending.commit_id % 2 == 0 ? FLO_LOST : FLO_OK, m->pending.txid);
    return m->pending.grant != 0;
}

void turn_release(struct turn *t, uint64_t grant, unsigned linger_ms)
{
    t->grant = linger_ms > 0 ? grant : 0;
}

#define DOUBLE(name, TYPE)                                        \
    void name(struct session *s, const struct wire_msg *m)        \
    {                                                             \
        REQUIRE(s->hello && !s->gone && m->type == MSG_##TYPE);   \
        handled++;                                                \
    }
DOUBLE(session_open, OPEN)
DOUBLE(session_init, INIT)
DOUBLE(session_wait, WAIT)
DOUBLE(session_seen, SEEN)
DOUBLE(session_outcome, OUTCOME)
DOUBLE(session_table, TABLE)
DOUBLE(session_admin, ADMIN)
DOUBLE(session_checkpoint, CHECKPOINT)

void session_read(struct session *s, const struct wire_msg *m)
{
    REQUIRE(s->hello && (m->type == MSG_READ || m->type == MSG_READ_FRESH));
    handled++;
}

bool session_is_busy(const struct session *s)
{
    (void)s;
    return false;
}

void session_tell_lame_duck(struct session *s)
{
    REQUIRE(s->hello);
}

void session_op_check(struct session *s)
{
    (void)s;
}

void session_op_cancel(struct session *s)
{
    REQUIRE(s->gone);
}

/* ---- The reference ------------------------------------------------------------------------ */

struct expected
{
    unsigned handled;
    bool refused; /* the connection is closed by the daemon */
};

static bool is_counted(enum wire_type t)
{
    return t == MSG_OPEN || t == MSG_INIT || t == MSG_WAIT || t == MSG_READ || t == MSG_READ_FRESH || t == MSG_SEEN ||
           t == MSG_OUTCOME || t == MSG_TABLE || t == MSG_ADMIN || t == MSG_CHECKPOINT;
}

static bool is_request(enum wire_type t)
{
    return is_counted(t) || t == MSG_HELLO || t == MSG_LOCK ||
           t == MSG_CANCEL || t == MSG_COMMIT || t == MSG_IMPORT ||
           t == MSG_RELEASE || t == MSG_SHARE || t == MSG_PENDING || t == MSG_MOMENT || t == MSG_CHANGES ||
           t == MSG_RUNNER;
}

static void expect(const uint8_t *p, size_t n, struct expected *e)
{
    bool hello = false;
    struct wire_msg m;
    size_t used;

    *e = (struct expected){0};
    for (;; p += used, n -= used) {
        if (wire_decode(p, n, &m, &used) != FLO_OK) {
            e->refused = true;
            return;
        }
        if (used == 0) {
            return;
        }
        if (hello == (m.type == MSG_HELLO) || !is_request(m.type)) {
            e->refused = true;
            return;
        }
        hello = true;
        e->handled += is_counted(m.type);
    }
}

/* ---- One connection ------------------------------------------------------------------------- */

struct client
{
    struct node node;
    struct sessions owner;
    uv_loop_t loop;
    int fd;
    bool hung_up; /* by the daemon */
};

static void turn(struct client *c)
{
    char sink[4096];
    ssize_t n;

    for (int i = 0; i < 3; i++) {
        uv_run(&c->loop, UV_RUN_NOWAIT);
    }
    while ((n = recv(c->fd, sink, sizeof sink, 0)) > 0) {
    }
    /* Reset: it closed with bytes of ours unread. */
    c->hung_up = n == 0 || errno != EAGAIN;
}

static void start(struct client *c)
{
    uv_pipe_t *pipe = malloc(sizeof *pipe);
    int fds[2];

    memset(c, 0, sizeof *c);
    REQUIRE(pipe != NULL && uv_loop_init(&c->loop) == 0);
    c->node.loop = &c->loop;
    c->node.settings.max_clients = 4;
    c->node.settings.buffer_size = 2;
    c->node.catalog = &no_databases;
    c->owner.node = &c->node;
    c->node.sessions = &c->owner;
    REQUIRE(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0,
                       fds) == 0);
    c->fd = fds[1];
    uv_pipe_init(&c->loop, pipe, 0);
    REQUIRE(uv_pipe_open(pipe, fds[0]) == 0);
    session_new(&c->owner, channel_new((uv_stream_t *)pipe));
    REQUIRE(sessions_count(&c->node) == 1);
}

static void finish(struct client *c)
{
    close(c->fd);
    for (int i = 0; i < TURNS_MAX && uv_loop_alive(&c->loop); i++) {
        uv_run(&c->loop, UV_RUN_NOWAIT);
    }
    REQUIRE(sessions_count(&c->node) == 0 && c->owner.list == NULL);
    REQUIRE(uv_loop_close(&c->loop) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct expected e;
    struct client c;
    uint8_t *all;
    size_t len = 0;

    if (n > INPUT_MAX) {
        return 0;
    }
    all = malloc(n + 1);
    REQUIRE(all != NULL);
    handled = ended = 0;
    start(&c);
    while (n > 1 && !c.hung_up) {
        size_t piece = 1 + data[0] * (size_t)8;
        piece = piece < n - 1 ? piece : n - 1;
        REQUIRE(send(c.fd, data + 1, piece, MSG_NOSIGNAL) == (ssize_t)piece);
        memcpy(all + len, data + 1, piece);
        len += piece;
        data += 1 + piece;
        n -= 1 + piece;
        turn(&c);
    }
    expect(all, len, &e);
    REQUIRE(handled == e.handled && c.hung_up == e.refused);
    finish(&c);
    REQUIRE(ended == 1);
    free(all);
    return 0;
}
