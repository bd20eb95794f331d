/* The client side of a node's unix socket; see client.h, and frames.h for how
 * it waits. */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE /* O_PATH */
#endif
#include "lib/wire/client.h"

#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/base/fileio.h"

#define SOCKET_NAME "flotilla.sock"
#define BACKOFF_FIRST_MS 5
#define BACKOFF_MAX_MS 100
#define SLICE_MS 100

/* ---- Connection -------------------------------------------------------------- */

static int fail(struct client *c, int rc, const char *what, int err)
{
    c->err = err;
    snprintf(c->error, sizeof c->error, "%.80s%s%.40s (in %.100s)", what,
             err != 0 ? ": " : "", err != 0 ? strerror(err) : "", c->dir);
    return rc;
}

/* What the connection says of its failure. */
static int fail_frames(struct client *c, int rc)
{
    return fail(c, rc, c->frames.what, c->frames.err);
}

void client_init(struct client *c, const char *dir)
{
    memset(c, 0, sizeof *c);
    c->dir = dir;
    frames_init(&c->frames);
}

void client_disconnect(struct client *c)
{
    frames_drop(&c->frames);
}

void client_close(struct client *c)
{
    frames_close(&c->frames);
}

/* Fill the address. A path too long for it goes through a descriptor of the
 * directory, which the caller closes; -1 when none was needed. */
static int socket_address(const char *dir, struct sockaddr_un *a, int *dir_fd)
{
    int n;

    memset(a, 0, sizeof *a);
    a->sun_family = AF_UNIX;
    *dir_fd = -1;
    if (strlen(dir) + sizeof "/" SOCKET_NAME <= sizeof a->sun_path) {
        n = snprintf(a->sun_path, sizeof a->sun_path, "%s/" SOCKET_NAME, dir);
    } else {
        *dir_fd = open(dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
        if (*dir_fd < 0) {
            return -1;
        }
        n = snprintf(a->sun_path, sizeof a->sun_path,
                     "/proc/self/fd/%d/" SOCKET_NAME, *dir_fd);
    }
    return n > 0 && (size_t)n < sizeof a->sun_path ? 0 : -1;
}

/* FLO_IO: nobody listens. FLO_TIMEOUT: somebody does, and too many are waiting to
 * be let in: their turn will come, so this is no daemon that is away. */
static int connect_once(struct client *c)
{
    struct sockaddr_un a;
    int dir_fd, err = 0;
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    if (fd < 0) {
        return fail(c, errno == EMFILE || errno == ENFILE ? FLO_FILES : FLO_IO,
                    "cannot make a socket", errno);
    }
    if (socket_address(c->dir, &a, &dir_fd) != 0 ||
        connect(fd, (struct sockaddr *)&a, sizeof a) != 0) {
        err = errno;
        close(fd);
        fd = -1;
    }
    if (dir_fd >= 0) {
        close(dir_fd);
    }
    if (fd < 0 && err == EAGAIN) {
        return fail(c, FLO_TIMEOUT, "flotillad has not accepted the connection", 0);
    }
    if (fd < 0 && (err == EMFILE || err == ENFILE)) {
        return fail(c, FLO_FILES, "cannot open a connection to flotillad", err);
    }
    if (fd < 0) {
        return fail(c, FLO_IO, "flotillad does not answer", err);
    }
    frames_attach(&c->frames, fd);
    c->frames.version = 1; /* a daemon that is too old would hang up at any other, as if it had died */
    return FLO_OK;
}

void client_program_name(char *name, size_t n)
{
    read_string("/proc/self/comm", name, n);
    name[strcspn(name, "\n")] = '\0';
}

static int say_hello(struct client *c)
{
    struct wire_msg m = {.type = MSG_HELLO};
    int rc;

    m.hello.pid = (uint32_t)getpid();
    if (c->is_run) {
        snprintf(m.hello.program, sizeof m.hello.program, WIRE_RUN "%u",
                 c->program != 0 ? c->program : m.hello.pid);
    } else {
        client_program_name(m.hello.program, 64);
    }
    rc = client_send(c, &m);
    c->hello_request = m.request;
    return rc;
}

static void note_features(struct client *c, const char *text)
{
    c->joins = c->joins || strstr(text, WIRE_JOINS) != NULL;
    c->has_readers = strstr(text, WIRE_READERS) != NULL;
    c->pipelines = strstr(text, WIRE_PIPELINES) != NULL;
}

/* A supported daemon sends its features in the same write as WELCOME, and WIRE_HOLDERS is among them. */
static int await_features(struct client *c)
{
    struct wire_msg m;
    int rc = client_receive(c, 0, &m, uptime_ms() + CLIENT_GRACE_MS);

    if (rc != FLO_OK && rc != FLO_TIMEOUT) {
        return rc;
    }
    if (rc == FLO_TIMEOUT || m.type != MSG_RESULT || strstr(m.result.text, WIRE_HOLDERS) == NULL) {
        client_disconnect(c);
        return fail(c, FLO_VERSION, "flotillad is too old: stop all nodes, and upgrade them together", 0);
    }
    note_features(c, m.result.text);
    c->frames.version = WIRE_CLIENT_VERSION;
    return FLO_OK;
}

int client_await_welcome(struct client *c, int64_t deadline)
{
    int64_t least = uptime_ms() + CLIENT_GRACE_MS;
    struct wire_msg answer;
    int rc = client_receive(c, c->hello_request, &answer, deadline > least ? deadline : least);

    if (rc == FLO_OK && answer.type == MSG_WELCOME) {
        c->node_id = answer.welcome.node_id;
        c->max_transaction_bytes = answer.welcome.max_transaction_bytes;
        c->lame_duck = false; /* else it follows */
        c->error[0] = '\0';
        return await_features(c);
    }
    if (rc == FLO_OK && answer.type == MSG_RESULT) {
        rc = (int)answer.result.code;
        fail(c, rc, answer.result.text, 0);
    } else if (rc == FLO_OK) {
        rc = fail(c, FLO_PROTOCOL, "unexpected answer to HELLO", 0);
    }
    client_disconnect(c);
    return rc == FLO_OK || rc == FLO_TIMEOUT ? FLO_IO : rc;
}

bool client_connect_ahead(struct client *c)
{
    return c->frames.fd < 0 && connect_once(c) == FLO_OK && say_hello(c) == FLO_OK;
}

static int handshake(struct client *c, int64_t deadline)
{
    if (say_hello(c) != FLO_OK) {
        client_disconnect(c);
        return FLO_IO;
    }
    return client_await_welcome(c, deadline);
}

int client_connect(struct client *c, int64_t deadline)
{
    int pause = BACKOFF_FIRST_MS;

    if (!frames_usable(&c->frames)) {
        client_disconnect(c);
    }
    for (;;) {
        int64_t left;
        int rc = FLO_OK;

        if (c->frames.fd < 0) {
            rc = connect_once(c);
            rc = rc != FLO_OK ? rc : handshake(c, deadline);
        }
        left = deadline - uptime_ms();
        if (rc == FLO_OK || rc == FLO_PROTOCOL || rc == FLO_VERSION || rc == FLO_FILES ||
            left <= 0 || (c->once && rc != FLO_TIMEOUT)) {
            return rc;
        }
        sleep_ms(pause < left ? pause : (int)left);
        pause = pause * 2 > BACKOFF_MAX_MS ? BACKOFF_MAX_MS : pause * 2;
    }
}

/* ---- Messages ---------------------------------------------------------------- */

int client_send(struct client *c, struct wire_msg *m)
{
    int rc;

    m->request = ++c->last_request;
    rc = frames_send(&c->frames, m);
    return rc != FLO_OK ? fail_frames(c, rc) : FLO_OK;
}

/* Something that nobody waits for. A lock granted too late goes back. */
static int drop_answer(struct client *c, const struct wire_msg *m)
{
    struct wire_msg release = {.type = MSG_RELEASE};

    if (m->type == MSG_LAME_DUCK) {
        c->lame_duck = m->lame_duck.on != 0;
    }
    if (m->type == MSG_RESULT && m->request == 0 && m->result.txid == WIRE_FEATURES_TXID) {
        note_features(c, m->result.text);
    }
    if (m->type != MSG_GRANT) {
        return FLO_OK;
    }
    release.release.grant = m->grant.grant;
    return client_send(c, &release);
}

int client_receive(struct client *c, uint64_t request, struct wire_msg *answer,
                   int64_t deadline)
{
    int rc;

    while ((rc = frames_next(&c->frames, answer, deadline)) == FLO_OK) {
        c->heard_at = uptime_ms();
        if (answer->request == request) {
            return FLO_OK;
        }
        rc = drop_answer(c, answer);
        if (rc != FLO_OK) {
            client_disconnect(c);
            return rc;
        }
    }
    return rc != FLO_TIMEOUT ? fail_frames(c, rc) : rc;
}

void client_listen(struct client *c)
{
    struct wire_msg m;

    if (frames_usable(&c->frames)) {
        client_receive(c, UINT64_MAX, &m, 0); /* no request has that number */
    }
}

static int await_answer(struct client *c, uint64_t request, struct wire_msg *answer, int64_t deadline)
{
    while (c->is_interrupted != NULL && uptime_ms() + SLICE_MS < deadline) {
        int rc = client_receive(c, request, answer, uptime_ms() + SLICE_MS);

        if (rc != FLO_TIMEOUT || c->is_interrupted(c->interrupted_arg)) {
            return rc;
        }
    }
    return client_receive(c, request, answer, deadline);
}

int client_call(struct client *c, struct wire_msg *m, struct wire_msg *answer,
                int64_t deadline)
{
    /* A second drop might meet the next database of that name. */
    bool is_repeatable = m->type != MSG_ADMIN || strcmp(m->admin.verb, "drop") != 0;
    int64_t least;
    int attempt, rc = FLO_IO;

    if (!is_repeatable) {
        client_listen(c);
    }
    /* A connection that died while idle is noticed only when it is used. */
    for (attempt = 0; attempt < 2 && rc == FLO_IO; attempt++) {
        rc = client_connect(c, deadline);
        if (rc != FLO_OK) {
            return rc;
        }
        least = uptime_ms() + CLIENT_GRACE_MS;
        rc = client_send(c, m);
        if (rc == FLO_OK) {
            rc = await_answer(c, m->request, answer, deadline > least ? deadline : least);
            if (rc == FLO_IO && !is_repeatable) {
                return fail(c, FLO_UNKNOWN, "flotillad ended before it answered: check whether the database is gone", 0);
            }
        }
    }
    if (rc == FLO_TIMEOUT) {
        client_disconnect(c);
        fail(c, rc, "flotillad did not answer in time", 0);
    }
    return rc;
}
