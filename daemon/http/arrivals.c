/* Connections that are new; see arrivals.h.
 *
 *  - with a certificate, the first byte is awaited, and looked at without taking it away
 *  - if the connection is local, a thread asks the kernel for its user
 *  - if that is not the daemon's user, another thread looks up the user's groups. The list of
 *    users may be on another machine that does not answer; root and the daemon's user never wait
 *    for it */
#include "daemon/http/arrivals.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <unistd.h>

#include "daemon/base/credentials.h"
#include "daemon/base/descriptors.h"
#include "daemon/base/owner_of.h"
#include "daemon/base/rate.h"

#define TLS_FIRST_BYTE 0x16
#define SILENT_MS 10000
#define ACCEPT_AT_ONCE 16 /* then others have their turn */
#define ASKED_MAX 256    /* that wait for an answer */

enum stage { SILENT, WHOSE, IN_GROUP, N_STAGES };

/* Threads for each. */
static const unsigned threads[N_STAGES] = {[WHOSE] = 1, [IN_GROUP] = 1};

struct arrival
{
    struct arrival *next;
    struct arrivals *owner;
    struct caller caller;
    struct sockaddr_storage to;
    uint64_t since;
    uv_poll_t poll; /* for the first byte */
    enum stage stage;
    uv_work_t work; /* asks */
    bool working;
    bool gone; /* its end is under way */
};

struct arrivals
{
    uv_loop_t *loop;
    const struct credentials *credentials;
    void (*take)(void *data, const struct caller *c);
    void *data;
    int listening;
    uv_poll_t poll;
    uv_timer_t sweep;
    struct arrival *list; /* the newest first */
    unsigned n[N_STAGES];       /* of them */
    unsigned working[N_STAGES]; /* on threads */
    unsigned refs;
    struct rate handshakes;
    bool held; /* see arrivals_hold() */
    bool closing;
    void (*closed)(void *data);
    void *closed_data;
};

static void unref(struct arrivals *a)
{
    if (--a->refs == 0) {
        close(a->listening);
        a->closed(a->closed_data);
        free(a);
    }
}

/* ---- One of them --------------------------------------------------------------------------- */

static void poll_closed(uv_handle_t *handle)
{
    struct arrival *x = handle->data;

    unref(x->owner);
    free(x);
}

/* Out of the list; its connection is closed, or somebody else's by now. */
static void end(struct arrival *x)
{
    struct arrival **at = &x->owner->list;

    while (*at != x) {
        at = &(*at)->next;
    }
    *at = x->next;
    x->owner->n[x->stage]--;
    uv_close((uv_handle_t *)&x->poll, poll_closed);
}

static void refuse(struct arrival *x)
{
    int fd = x->caller.fd;

    if (x->working) {
        x->gone = true; /* the thread looks at it still */
        return;
    }
    end(x); /* before the number can be somebody else's */
    close(fd);
}

static void hand_over(struct arrival *x)
{
    struct arrivals *a = x->owner;
    const struct caller c = x->caller;

    end(x);
    a->take(a->data, &c);
}

/* ---- Whose is it? ---------------------------------------------------------------------------- */

static void ask(uv_work_t *work)
{
    struct arrival *x = work->data;
    struct caller *c = &x->caller;

    if (x->stage == WHOSE) {
        c->known = connection_owner(&c->from, &x->to, &c->user.id);
    } else {
        user_find_groups(&c->user);
    }
}

static void move_on(struct arrival *x, enum stage stage)
{
    x->owner->n[x->stage]--;
    x->owner->n[stage]++;
    x->stage = stage;
}

static void answered(uv_work_t *work, int status);

/* The oldest first. */
static void ask_next(struct arrivals *a, enum stage stage)
{
    struct arrival *next = NULL;

    if (a->working[stage] == threads[stage] || a->held || a->closing) {
        return;
    }
    for (struct arrival *x = a->list; x != NULL; x = x->next) {
        next = x->stage == stage && !x->working ? x : next;
    }
    if (next != NULL) {
        next->work.data = next;
        next->working = uv_queue_work(a->loop, &next->work, ask, answered) == 0;
        a->working[stage] += next->working;
    }
}

static void answered(uv_work_t *work, int status)
{
    struct arrival *x = work->data;
    struct arrivals *a = x->owner;
    enum stage stage = x->stage;

    x->working = false;
    a->working[stage]--;
    if (status != 0 || x->gone || a->closing) {
        refuse(x);
    } else if (stage == IN_GROUP || !x->caller.known || user_is_ours(x->caller.user.id)) {
        hand_over(x);
    } else if (a->n[IN_GROUP] < ASKED_MAX) {
        move_on(x, IN_GROUP);
        ask_next(a, IN_GROUP);
    } else {
        refuse(x);
    }
    ask_next(a, stage);
}

static void identify(struct arrival *x)
{
    if (x->caller.local) {
        move_on(x, WHOSE);
        ask_next(x->owner, WHOSE);
    } else {
        hand_over(x);
    }
}

static void first_byte(uv_poll_t *poll, int status, int events)
{
    struct arrival *x = poll->data;
    struct arrivals *a = x->owner;
    struct caller *c = &x->caller;
    unsigned char byte;

    (void)events;
    if (status != 0 || recv(c->fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT) != 1) {
        refuse(x);
        return;
    }
    uv_poll_stop(poll);
    c->tls = byte == TLS_FIRST_BYTE;
    if (c->tls && !rate_allows(&a->handshakes, ARRIVALS_TLS_PER_S, uv_now(a->loop))) {
        refuse(x);
    } else {
        identify(x);
    }
}

/* ---- All of them ----------------------------------------------------------------------------- */

/* Who has been silent for longest makes room. */
static void end_oldest(struct arrivals *a)
{
    struct arrival *oldest = NULL;

    for (struct arrival *x = a->list; x != NULL; x = x->next) {
        oldest = x->stage == SILENT ? x : oldest;
    }
    refuse(oldest);
}

static void wait_for_it(struct arrivals *a, const struct caller *c)
{
    struct arrival *x = calloc(1, sizeof *x);
    socklen_t n = sizeof x->to;

    if (x == NULL || uv_poll_init(a->loop, &x->poll, c->fd) != 0) {
        free(x);
        close(c->fd);
        return;
    }
    x->owner = a;
    x->caller = *c;
    x->since = uv_now(a->loop);
    x->caller.local = getsockname(c->fd, (struct sockaddr *)&x->to, &n) == 0 &&
                      connection_is_local(&c->from, &x->to);
    x->next = a->list;
    a->list = x;
    a->refs++;
    x->poll.data = x;
    a->n[SILENT]++;
    if (a->credentials == NULL || a->credentials->pass == NULL) {
        identify(x);
        return;
    }
    uv_poll_start(&x->poll, UV_READABLE, first_byte);
    if (a->n[SILENT] > ARRIVALS_MAX) {
        end_oldest(a);
    }
}

static void on_connection(uv_poll_t *poll, int status, int events)
{
    struct arrivals *a = poll->data;

    (void)status;
    (void)events;
    for (int i = 0; i < ACCEPT_AT_ONCE && !a->held && a->n[WHOSE] < ASKED_MAX; i++) {
        struct caller c = {.from_n = sizeof c.from};

        c.fd = accept4(a->listening, (struct sockaddr *)&c.from, &c.from_n,
                       SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (c.fd < 0) {
            return;
        }
        if (descriptors_are_low("http")) {
            close(c.fd);
        } else {
            wait_for_it(a, &c);
        }
    }
}

static void on_sweep(uv_timer_t *timer)
{
    struct arrivals *a = timer->data;
    struct arrival *next;

    for (struct arrival *x = a->list; x != NULL; x = next) {
        next = x->next;
        if (!x->working && uv_now(a->loop) - x->since > SILENT_MS) {
            refuse(x);
        }
    }
}

void arrivals_hold(struct arrivals *a, bool full)
{
    a->held = full;
    if (full) {
        uv_poll_stop(&a->poll);
    } else if (!uv_is_active((uv_handle_t *)&a->poll)) {
        uv_poll_start(&a->poll, UV_READABLE, on_connection);
        ask_next(a, WHOSE);
        ask_next(a, IN_GROUP);
    }
}

struct arrivals *arrivals_start(uv_loop_t *loop, int listening, const struct credentials *c,
                                void (*take)(void *data, const struct caller *c), void *data)
{
    struct arrivals *a = calloc(1, sizeof *a);

    if (a == NULL || uv_poll_init(loop, &a->poll, listening) != 0) {
        free(a);
        return NULL;
    }
    a->loop = loop;
    a->listening = listening;
    a->credentials = c;
    a->take = take;
    a->data = data;
    a->refs = 2;
    a->poll.data = a->sweep.data = a;
    uv_timer_init(loop, &a->sweep);
    uv_timer_start(&a->sweep, on_sweep, SILENT_MS / 4, SILENT_MS / 4);
    uv_unref((uv_handle_t *)&a->sweep);
    uv_poll_start(&a->poll, UV_READABLE, on_connection);
    return a;
}

static void own_closed(uv_handle_t *handle)
{
    unref(handle->data);
}

void arrivals_close(struct arrivals *a, void (*closed)(void *data), void *data)
{
    struct arrival *next;

    a->closing = true;
    a->closed = closed;
    a->closed_data = data;
    for (struct arrival *x = a->list; x != NULL; x = next) {
        next = x->next;
        refuse(x);
    }
    uv_close((uv_handle_t *)&a->poll, own_closed);
    uv_close((uv_handle_t *)&a->sweep, own_closed);
}
