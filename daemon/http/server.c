/* libmicrohttpd on the loop; see server.h.
 *
 * It keeps all its sockets in one epoll descriptor. uv_poll watches that, a timer stands for
 * what MHD_get_timeout says, and both call MHD_run. "At once" is the loop's next round, for a
 * timer would run again before the loop looks at any socket; and now and then a moment later,
 * as MHD also says it for as long as it waits for the rest of a client's handshake. */
#include "daemon/http/server.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/worker/log.h"
#include "daemon/http/http.h"
#include "daemon/http/places.h"

#define AT_ONCE_MAX 16 /* without news from a socket or a request; then a pause of 1 ms */
#define IDLE_S 30u /* MHD's own timeout, from the last byte */
#define CONNECTIONS_MAX (PLACES_MAX + 16) /* some are on their way out */
#define PRIORITIES "NORMAL:-VERS-ALL:+VERS-TLS1.3:+VERS-TLS1.2"

struct server
{
    uv_loop_t *loop;
    struct MHD_Daemon *mhd;
    struct fair_log log;
    uv_poll_t poll;
    uv_timer_t timer; /* MHD's timeout */
    uv_idle_t again;  /* one of 0 */
    unsigned n_again;
    unsigned n_open;  /* handles */
    void (*closed)(void *data);
    void *data;
};

static void on_timer(uv_timer_t *timer)
{
    server_run(timer->data);
}

static void on_poll(uv_poll_t *poll, int status, int events)
{
    (void)status;
    (void)events;
    ((struct server *)poll->data)->n_again = 0;
    server_run(poll->data);
}

static void on_again(uv_idle_t *again)
{
    server_run(again->data);
}

static void run_again(struct server *s)
{
    if (!uv_is_closing((uv_handle_t *)&s->again)) {
        uv_idle_start(&s->again, on_again);
    }
}

void server_run(struct server *s)
{
    MHD_UNSIGNED_LONG_LONG ms = 0;

    uv_idle_stop(&s->again);
    MHD_run(s->mhd);
    if (MHD_get_timeout(s->mhd, &ms) != MHD_YES) {
        uv_timer_stop(&s->timer);
    } else if (ms == 0 && ++s->n_again % AT_ONCE_MAX != 0) {
        run_again(s);
    } else {
        uv_timer_start(&s->timer, on_timer, ms > 0 ? ms : 1, 0);
    }
}

void server_wake(struct server *s)
{
    s->n_again = 0;
    run_again(s);
}

bool server_take(struct server *s, const struct caller *c)
{
    if (MHD_add_connection(s->mhd, c->fd, (const struct sockaddr *)&c->from, c->from_n) !=
        MHD_YES) {
        return false;
    }
    /* MHD 1.0 takes one run to begin watching it. The caller's run must read its request, or it
     * passes for idle, and has to give way to the next connection that waits. */
    MHD_run(s->mhd);
    return true;
}

unsigned server_connections(const struct server *s)
{
    return MHD_get_daemon_info(s->mhd, MHD_DAEMON_INFO_CURRENT_CONNECTIONS)->num_connections;
}

static void on_mhd_log(void *cls, const char *fmt, va_list ap)
    __attribute__((format(printf, 2, 0)));

/* What MHD complains of is the client's doing: not worth more than debug. It does not say
 * which client, so all share one line in 10 s. */
static void on_mhd_log(void *cls, const char *fmt, va_list ap)
{
    struct server *s = cls;
    char line[256];

    if (!fair_log_allows(&s->log, (struct source){SOURCE_UNKNOWN, 0}, fmt, 0, uv_now(s->loop))) {
        return;
    }
    vsnprintf(line, sizeof line, fmt, ap);
    line[strcspn(line, "\r\n")] = '\0';
    log_debug("http", "message=%s", log_quote(line));
}

static struct MHD_Daemon *start_mhd(struct server *s, const struct server_calls *calls,
                                    const struct bundle *b)
{
    struct MHD_OptionItem tls[] = {
        {MHD_OPTION_HTTPS_MEM_CERT, 0, b != NULL ? b->certificate : NULL},
        {MHD_OPTION_HTTPS_MEM_KEY, 0, b != NULL ? b->key : NULL},
        {MHD_OPTION_HTTPS_PRIORITIES, 0, (char *)PRIORITIES},
        {MHD_OPTION_END, 0, NULL}};

    return MHD_start_daemon(
        MHD_USE_EPOLL | MHD_USE_NO_LISTEN_SOCKET | MHD_USE_ERROR_LOG | MHD_ALLOW_SUSPEND_RESUME |
            (b != NULL ? MHD_USE_TLS : 0),
        0, NULL, NULL, calls->answer, calls->data, MHD_OPTION_EXTERNAL_LOGGER, on_mhd_log, s,
        MHD_OPTION_URI_LOG_CALLBACK, calls->url, calls->data,
        MHD_OPTION_CONNECTION_LIMIT, CONNECTIONS_MAX, MHD_OPTION_CONNECTION_MEMORY_LIMIT,
        (size_t)HTTP_CONNECTION_MEMORY, MHD_OPTION_CONNECTION_TIMEOUT, IDLE_S,
        MHD_OPTION_NOTIFY_COMPLETED, calls->completed, calls->data, MHD_OPTION_NOTIFY_CONNECTION,
        calls->connection, calls->data, MHD_OPTION_STRICT_FOR_CLIENT, 1, MHD_OPTION_ARRAY,
        b != NULL ? tls : tls + 3, MHD_OPTION_END);
}

struct server *server_start(uv_loop_t *loop, const struct server_calls *calls,
                            const struct bundle *bundle)
{
    struct server *s = calloc(1, sizeof *s);
    const union MHD_DaemonInfo *info;

    if (s == NULL) {
        return NULL;
    }
    s->loop = loop;
    s->mhd = start_mhd(s, calls, bundle);
    info = s->mhd != NULL ? MHD_get_daemon_info(s->mhd, MHD_DAEMON_INFO_EPOLL_FD) : NULL;
    /* The only step that can fail comes first: a handle could only be closed later. */
    if (info == NULL || uv_poll_init(loop, &s->poll, info->epoll_fd) != 0) {
        if (s->mhd != NULL) {
            MHD_stop_daemon(s->mhd);
        }
        free(s);
        return NULL;
    }
    uv_timer_init(loop, &s->timer);
    uv_idle_init(loop, &s->again);
    s->n_open = 3;
    s->poll.data = s->timer.data = s->again.data = s;
    uv_poll_start(&s->poll, UV_READABLE, on_poll);
    return s;
}

static void on_closed(uv_handle_t *handle)
{
    struct server *s = handle->data;

    if (--s->n_open == 0) {
        s->closed(s->data);
        free(s);
    }
}

/* uv_close takes the epoll descriptor out of the loop at once, so MHD may close it right
 * after. */
void server_stop(struct server *s, void (*closed)(void *data), void *data)
{
    s->closed = closed;
    s->data = data;
    uv_close((uv_handle_t *)&s->poll, on_closed);
    uv_close((uv_handle_t *)&s->timer, on_closed);
    uv_close((uv_handle_t *)&s->again, on_closed);
    MHD_stop_daemon(s->mhd);
    s->mhd = NULL;
}
