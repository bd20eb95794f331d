/* Whose is a connection that comes in on loopback without encryption? A thread asks the kernel;
 * transport_accept.c judges. */
#include "daemon/transport/transport_impl.h"

#include "lib/base/error.h"
#include "daemon/base/owner_of.h"
#include "daemon/base/user.h"

static void ask(uv_work_t *work)
{
    struct conn *conn = work->data;
    struct user_question *q = &conn->question;
    uid_t user;

    q->is_ours = connection_owner(&q->from, &q->to, &user) && user_is_ours(user);
}

static void answered(uv_work_t *work, int status)
{
    struct conn *conn = work->data;

    conn->asking = false;
    if (!conn->finished) {
        conn->is_ours = status == 0 && conn->question.is_ours;
        conn->complete(conn);
    }
    conn_unref(conn);
}

void conn_find_user(struct conn *conn, void (*complete)(struct conn *conn))
{
    const uv_tcp_t *tcp = (const uv_tcp_t *)conn->channel->stream;
    struct user_question *q = &conn->question;
    int from_n = sizeof q->from, to_n = sizeof q->to;

    q->work.data = conn;
    if (uv_tcp_getpeername(tcp, (struct sockaddr *)&q->from, &from_n) != 0 ||
        uv_tcp_getsockname(tcp, (struct sockaddr *)&q->to, &to_n) != 0 ||
        uv_queue_work(conn->impl->t->loop, &q->work, ask, answered) != 0) {
        conn_finish(conn, FLO_IO);
        return;
    }
    conn->complete = complete;
    conn->asking = true;
    conn->refs++;
}
