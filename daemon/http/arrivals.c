/* Connections that are new; see arrivals.h. Each passes those of these stages that apply to it:
 *
 *   WHOSE     if it is local TCP, a thread asks the kernel for its user. Until then it cannot be
 *             counted against anybody, so none is turned away: the next ones wait in the kernel
 *   SILENT    with a certificate, the first byte is awaited, and looked at without taking it away
 *   PACED     with TLS, it waits for its turn to shake hands
 *   IN_GROUP  if it is another user's than the daemon's, a second thread looks up the groups. The
 *             list of users may be on another machine that does not answer; root and the daemon's
 *             user never wait for it
 *
 * After WHOSE it has a seat, which it may lose to a source that holds fewer. */
#include "daemon/http/arrivals.h"

#include <assert.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <unistd.h>

#include "daemon/base/credentials.h"
#include "daemon/base/descriptors.h"
#include "daemon/base/owner_of.h"

#define TLS_FIRST_BYTE 0x16
#define SILENT_MS 10000 /* the longest wait for a first byte, or for the list of users */
#define SWEEP_MS (SILENT_MS / 4)
#define ACCEPT_AT_ONCE 16 /* then others have their turn */
#define PACE_MS 1         /* after a handshake, for the connections that are open */
#define SPENT_MS 5        /* when no source that waits may have a handshake */
#define ASKED_MAX 64      /* in WHOSE */

enum stage { WHOSE, SILENT, PACED, IN_GROUP, N_STAGES };

struct arrival
{
    struct arrival *next;
    struct arrivals *owner;
    struct caller caller;
    struct sockaddr_storage to;
    struct fair_seat seat;
    uint64_t since; /* its stage began */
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
    struct arrivals_calls calls;
    int listening;
    uv_poll_t poll;
    uv_timer_t sweep, pace;
    struct arrival *list; /* the oldest first */
    unsigned n[N_STAGES];   /* of them */
    bool working[N_STAGES]; /* its thread */
    unsigned refs;
    struct fair_seats seats;
    struct fair_rate handshakes;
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
    fair_seat_leave(&x->owner->seats, &x->seat);
    uv_close((uv_handle_t *)&x->poll, poll_closed);
}

static void refuse(struct arrival *x)
{
    int fd = x->caller.fd;

    if (x->working) {
        x->gone = true; /* the thread looks at it still */
        fair_seat_leave(&x->owner->seats, &x->seat);
        return;
    }
    end(x); /* before the number can be somebody else's */
    close(fd);
}

static void move_on(struct arrival *x, enum stage stage)
{
    assert(stage > x->stage);
    x->owner->n[x->stage]--;
    x->owner->n[stage]++;
    x->stage = stage;
    x->since = uv_now(x->owner->loop);
}

static struct arrival *oldest_in(const struct arrivals *a, enum stage stage)
{
    struct arrival *x = a->list;

    while (x != NULL && x->stage != stage) {
        x = x->next;
    }
    return x;
}

/* ---- The stages, from the last to the first -------------------------------------------------- */

static void ask_next(struct arrivals *a, enum stage stage);

static void hand_over(struct arrival *x)
{
    struct arrivals *a = x->owner;
    const struct caller c = x->caller;

    end(x);
    a->calls.take(a->calls.data, &c);
}

static void find_groups(struct arrival *x)
{
    if (x->caller.known && !user_is_ours(x->caller.user.id)) {
        move_on(x, IN_GROUP);
        ask_next(x->owner, IN_GROUP);
    } else {
        hand_over(x);
    }
}

static void begin_handshake(uv_timer_t *pace)
{
    struct arrivals *a = pace->data;

    for (struct arrival *x = a->list; x != NULL; x = x->next) {
        if (x->stage == PACED &&
            fair_rate_allows(&a->handshakes, ARRIVALS_TLS_PER_S, x->caller.source, uv_now(a->loop))) {
            uv_poll_stop(&x->poll);
            find_groups(x);
            uv_update_time(a->loop);
            uv_timer_start(pace, begin_handshake, PACE_MS, 0);
            return;
        }
    }
    if (a->n[PACED] > 0) {
        uv_timer_start(pace, begin_handshake, SPENT_MS, 0);
    }
}

static void on_given_up(uv_poll_t *poll, int status, int events)
{
    (void)status;
    (void)events;
    refuse(poll->data);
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
    if (!c->tls) {
        find_groups(x);
        return;
    }
    move_on(x, PACED);
    uv_poll_start(poll, UV_DISCONNECT, on_given_up);
    if (!uv_is_active((uv_handle_t *)&a->pace)) {
        begin_handshake(&a->pace);
    }
}

/* A local user can choose among millions of addresses, and can hide from the kernel's answer by
 * closing the socket first. So all local connections without a user count as one source. */
static struct source source_of(const struct caller *c)
{
    return c->known   ? (struct source){SOURCE_USER, c->user.id}
           : c->local ? (struct source){SOURCE_UNKNOWN, 0}
                      : source_of_address(&c->from);
}

static void take_seat(struct arrival *x)
{
    struct arrivals *a = x->owner;
    const struct fair_seat *over;

    x->caller.source = source_of(&x->caller);
    x->seat.data = x;
    fair_seat_take(&a->seats, &x->seat, x->caller.source);
    over = fair_seat_over(&a->seats, descriptors_part(ARRIVALS_MAX, 4));
    if (over != NULL) {
        assert(over != &x->seat);
        refuse(over->data);
    }
    if (a->credentials != NULL && a->credentials->pass != NULL) {
        move_on(x, SILENT);
        uv_poll_start(&x->poll, UV_READABLE, first_byte);
    } else {
        find_groups(x);
    }
}

/* ---- The threads ----------------------------------------------------------------------------- */

static void on_connection(uv_poll_t *poll, int status, int events);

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

static void answered(uv_work_t *work, int status)
{
    struct arrival *x = work->data;
    struct arrivals *a = x->owner;
    enum stage stage = x->stage;

    x->working = a->working[stage] = false;
    if (status != 0 || x->gone) {
        refuse(x);
    } else if (stage == WHOSE) {
        take_seat(x);
    } else {
        hand_over(x);
    }
    if (a->closing) {
        return;
    }
    ask_next(a, stage);
    if (!uv_is_active((uv_handle_t *)&a->poll)) {
        uv_poll_start(&a->poll, UV_READABLE, on_connection);
    }
}

static void ask_next(struct arrivals *a, enum stage stage)
{
    struct arrival *x = a->working[stage] ? NULL : oldest_in(a, stage);

    if (x != NULL) {
        x->work.data = x;
        x->working = a->working[stage] = uv_queue_work(a->loop, &x->work, ask, answered) == 0;
    }
}

/* ---- All of them ----------------------------------------------------------------------------- */

static void wait_for_it(struct arrivals *a, const struct caller *c)
{
    struct arrival *x = calloc(1, sizeof *x), **last = &a->list;
    socklen_t n = sizeof x->to;

    if (x == NULL || uv_poll_init(a->loop, &x->poll, c->fd) != 0) {
        free(x);
        close(c->fd);
        return;
    }
    x->owner = a;
    x->caller = *c;
    x->since = uv_now(a->loop);
    x->caller.local = c->from.ss_family == AF_UNIX || (getsockname(c->fd, (struct sockaddr *)&x->to, &n) == 0 &&
                                                       connection_is_local(&c->from, &x->to));
    while (*last != NULL) {
        last = &(*last)->next;
    }
    *last = x;
    a->refs++;
    x->poll.data = x;
    a->n[WHOSE]++;
    if (c->from.ss_family == AF_UNIX) {
        struct ucred peer = {};

        n = sizeof peer;
        x->caller.known = getsockopt(c->fd, SOL_SOCKET, SO_PEERCRED, &peer, &n) == 0;
        x->caller.user.id = peer.uid;
        take_seat(x);
    } else if (x->caller.local) {
        ask_next(a, WHOSE);
    } else {
        take_seat(x);
    }
}

static void on_connection(uv_poll_t *poll, int status, int events)
{
    struct arrivals *a = poll->data;

    (void)status;
    (void)events;
    for (int i = 0; i < ACCEPT_AT_ONCE; i++) {
        struct caller c = {.from_n = sizeof c.from};

        if (a->n[WHOSE] == ASKED_MAX) {
            uv_poll_stop(poll); /* until the next answer */
            return;
        }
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
        uint64_t limit_ms = x->stage == WHOSE || x->stage == PACED ? ARRIVALS_TURN_MS : SILENT_MS;

        next = x->next;
        if (!x->working && uv_now(a->loop) - x->since > limit_ms) {
            refuse(x);
        }
    }
}

void arrivals_refund_handshake(struct arrivals *a, struct source source)
{
    fair_rate_refund(&a->handshakes, source);
}

struct arrivals *arrivals_start(uv_loop_t *loop, int listening, const struct credentials *c,
                                const struct arrivals_calls *calls)
{
    struct arrivals *a = calloc(1, sizeof *a);

    if (a == NULL || uv_poll_init(loop, &a->poll, listening) != 0) {
        free(a);
        return NULL;
    }
    a->loop = loop;
    a->listening = listening;
    a->credentials = c;
    a->calls = *calls;
    a->refs = 3;
    a->poll.data = a->sweep.data = a->pace.data = a;
    uv_timer_init(loop, &a->pace);
    uv_timer_init(loop, &a->sweep);
    uv_timer_start(&a->sweep, on_sweep, SWEEP_MS, SWEEP_MS);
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
    uv_close((uv_handle_t *)&a->pace, own_closed);
}
