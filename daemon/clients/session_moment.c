/* A client asks for a database's past: MOMENT for daemon/history/moments.h, CHANGES for daemon/changes/pull.h. */
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/changes/pull.h"
#include "daemon/clients/session_impl.h"
#include "daemon/history/moments.h"
#include "daemon/sql/service.h"

static void refuse(struct session *s, uint64_t request, int rc, const char *why)
{
    struct wire_msg m = {.type = MSG_MOMENT_IS, .request = request};

    m.moment_is.code = (uint32_t)rc;
    m.moment_is.text = (struct wire_blob){(const uint8_t *)why, (uint32_t)strlen(why)};
    link_send(&s->link, &m);
}

static void answer(void *data)
{
    struct session *s = data;
    struct moment_request *r = s->moment;
    struct wire_msg m = {.type = MSG_MOMENT_IS, .request = s->moment_request};

    s->moment = NULL;
    if (r->rc != FLO_OK) {
        refuse(s, s->moment_request, r->rc, r->why);
    } else {
        m.moment_is.txid = r->moment.position.txid;
        m.moment_is.checksum = r->moment.position.checksum;
        m.moment_is.time_us = (uint64_t)r->moment.time_us;
        m.moment_is.text = (struct wire_blob){(const uint8_t *)r->file, (uint32_t)strlen(r->file)};
        link_send(&s->link, &m);
    }
    moment_end(r);
}

void session_moment(struct session *s, const struct wire_msg *m)
{
    struct node *n = s->owner->node;
    const struct db_row *row = catalog_resolve(n->catalog, m->moment.db);
    char names[DB_MEANINGS][DB_NAME_MAX + 1];
    struct moment_query q = {
        .db = row != NULL ? row->name : names[0], .at = m->moment.at, .typed = m->moment.db};
    const char *why = "one request at a time";
    enum role role;
    int rc = FLO_BUSY;

    if (db_name_meanings(m->moment.db, names) == 0) {
        refuse(s, m->request, FLO_INVALID, DB_NAME_RULE);
        return;
    }
    role = session_role(s, q.db);
    q.is_admin = role == ROLE_ADMIN;
    if (role < (row != NULL ? ROLE_READ : ROLE_ADMIN)) {
        refuse(s, m->request, FLO_INVALID,
               row != NULL
                   ? "permission denied: this user may not read that database"
                   : "there is no such database; only root and the owner of the node's directory "
                     "may read a dropped one's history");
        return;
    }
    if (s->moment == NULL) {
        s->moment_request = m->request;
        rc = moment_begin(n, &q, answer, s, &s->moment, &why);
    }
    if (rc != FLO_OK) {
        refuse(s, m->request, rc, why);
    }
}

void session_changes(struct session *s, const struct wire_msg *m)
{
    struct node *n = s->owner->node;
    char db[DB_NAME_MAX + 1];
    uint64_t history_from = sql_history_from(n->sql[ROLE_READ], s->pid) | sql_history_from(n->sql[ROLE_WRITE], s->pid);

    catalog_meant(n->catalog, m->changes.db, db);
    pull_for_client(n, &s->link, &s->pull, db, session_role(s, db), history_from, m);
}
