/* The clients of a lame duck (drain.h): told of it, and let go one by one. */
#include "lib/base/error.h"

#include "daemon/clients/session.h"
#include "daemon/clients/session_impl.h"
#include "daemon/sql/service.h"
#include "daemon/members/proposal.h"

static void tell(struct session *s, bool lame_duck)
{
    struct wire_msg m = {.type = MSG_LAME_DUCK};

    m.lame_duck.on = lame_duck;
    link_send(&s->link, &m);
}

void session_tell_lame_duck(struct session *s)
{
    if (s->owner->node->lame_duck) {
        tell(s, true);
    }
}

bool session_serves_sql(const struct session *s)
{
    for (enum role r = ROLE_READ; r <= ROLE_ADMIN; r++) {
        if (sql_has_worker(s->owner->node->sql[r], s->pid)) {
            return true;
        }
    }
    return false;
}

static bool is_own(const struct session *s)
{
    return sql_has_worker(s->owner->node->kv, s->pid) || session_serves_sql(s);
}

/* The first of the list that is not gone and not our own, from s on. */
static struct session *client_from(struct session *s)
{
    while (s != NULL && (s->gone || is_own(s))) {
        s = s->next;
    }
    return s;
}

static struct session *first_client(const struct node *n)
{
    return client_from(n->sessions != NULL ? n->sessions->list : NULL);
}

void sessions_tell(struct node *n, bool lame_duck)
{
    struct session *s = n->sessions != NULL ? n->sessions->list : NULL;

    for (; s != NULL; s = s->next) {
        s->leaving = s->leaving && lame_duck;
        if (!s->gone && s->hello) {
            tell(s, lame_duck);
        }
    }
}

bool session_is_busy(const struct session *s)
{
    return s->op != OP_NONE || s->job_running || s->drop != NULL || s->moment != NULL ||
           turn_is_busy(&s->turn);
}

uint32_t sessions_users(const struct node *n)
{
    uint32_t count = 0;

    for (struct session *s = first_client(n); s != NULL;
         s = client_from(s->next)) {
        count += s->wrote || session_is_busy(s);
    }
    return count;
}

uint32_t sessions_leave(struct node *n)
{
    uint32_t count = 0;

    for (struct session *s = first_client(n); s != NULL;
         s = client_from(s->next)) {
        s->leaving = true;
        count++;
    }
    return count;
}

uint32_t sessions_leaving(const struct node *n)
{
    uint32_t count = 0;

    for (struct session *s = first_client(n); s != NULL;
         s = client_from(s->next)) {
        count += s->leaving && !s->link.closing;
    }
    return count;
}

static uint32_t close_some(struct node *n, uint32_t count, bool busy)
{
    for (struct session *s = first_client(n); s != NULL && count > 0;
         s = client_from(s->next)) {
        if (s->leaving && !s->link.closing && session_is_busy(s) == busy) {
            link_close(&s->link, FLO_SHUTDOWN);
            count--;
        }
    }
    return count;
}

void sessions_let_go(struct node *n, uint32_t count)
{
    count = close_some(n, count, false);
    close_some(n, count, true);
}
