/* See pull.h. */
#include "daemon/changes/pull.h"

#include <stdio.h>

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/changes/consumers.h"
#include "daemon/members/peers.h"

#define PULL_BYTES (256u << 10)
#define ANSWER_MS 15000 /* then it has no frames, and shows that the daemon is alive */

struct asker
{
    struct node *node;
    uint64_t request;
    uint32_t member;   /* or: */
    struct link *link; /* of a client */
    struct pull **slot;
};

struct pull
{
    struct asker asker;
    struct consumer consumer;
    struct buf frames;
    uint64_t deadline; /* uv_now() */
};

static void answer(const struct asker *a, int rc, uint64_t to, const void *bytes, size_t n)
{
    const struct wire_msg m = {
        .type = MSG_CHANGES_ARE, .request = a->request, .changes_are = {(uint32_t)rc, to, {bytes, (uint32_t)n}}};

    if (a->link != NULL) {
        *a->slot = NULL;
        link_send(a->link, &m);
    } else {
        peers_send(a->node->peers, a->member, &m);
    }
}

static void refuse(const struct asker *a, int rc, const char *why)
{
    answer(a, rc, 0, why, strlen(why));
}

void pull_cancel(struct pull *p)
{
    consumer_close(&p->consumer);
    buf_close(&p->frames);
    free(p);
}

/* The frame that confirms the place is not worth an answer. */
static void go_on(void *data)
{
    struct pull *p = data;
    int rc;

    do {
        rc = consumer_read(&p->consumer, &p->frames, PULL_BYTES);
    } while (rc == FLO_OK && p->frames.len == CHANGES_FRAME_HEADER && !consumer_is_done(&p->consumer));
    if (rc == FLO_STALE && uv_now(p->asker.node->loop) < p->deadline) {
        return;
    }
    if (rc == FLO_OK || rc == FLO_STALE) {
        answer(&p->asker, FLO_OK, p->consumer.to, p->frames.data, p->frames.len);
    } else {
        refuse(&p->asker, rc, p->consumer.why);
    }
    pull_cancel(p);
}

/* Returns NULL, or what is wrong. */
static const char *read_request(struct consumer *c, const struct wire_msg *m)
{
    struct cursor place = cursor_of(m->changes.place.data, m->changes.place.len);
    struct wire_blob tables = m->changes.tables;

    c->place = changes_place_load(&place);
    if (c->query.is_for_member && place.n > 0) {
        c->query.history_from = cursor_u64(&place);
    }
    c->to = m->changes.to;
    c->query.life = m->changes.life;
    c->query.form = m->changes.form;
    if (place.bad || (c->query.form != FORM_FIELDS && (c->query.form & ~(unsigned)(FORM_SSE | FORM_SUMMARY)) != 0) ||
        (tables.len > 0 && tables.data[tables.len - 1] != '\0')) {
        return flo_strerror(FLO_PROTOCOL);
    }
    while (c->query.tables_bytes < tables.len) {
        if (!query_add_table(&c->query, (const char *)tables.data + c->query.tables_bytes)) {
            return QUERY_TOO_MANY_TABLES;
        }
    }
    return NULL;
}

static void begin(const struct asker *a, const char *db, bool is_admin, uint64_t history_from,
                  const struct wire_msg *m)
{
    struct consumer c = {.query = {.is_for_member = a->link == NULL, .history_from = history_from},
                         .is_admin = is_admin, .is_pull = true, .wake = go_on};
    const char *problem = read_request(&c, m);
    struct pull *p;

    if (problem != NULL || snprintf(c.query.db, sizeof c.query.db, "%s", db) > DB_NAME_MAX) {
        refuse(a, FLO_INVALID, problem != NULL ? problem : DB_NAME_RULE);
        return;
    }
    c.claim = claim_of_database(db);
    c.data = p = malloc(sizeof *p);
    if (p == NULL) {
        refuse(a, FLO_NOMEM, flo_strerror(FLO_NOMEM));
        return;
    }
    *p = (struct pull){.asker = *a, .consumer = c, .deadline = uv_now(a->node->loop) + ANSWER_MS};
    buf_init(&p->frames, PULL_BYTES + CHANGES_FRAME_HEADER + CHANGES_FRAME_MAX);
    if (a->link != NULL) {
        *a->slot = p;
    }
    consumer_open(&p->consumer, a->node);
    go_on(p);
}

void pull_for_client(struct node *n, struct link *link, struct pull **slot, const char *db, enum role role,
                     uint64_t history_from, const struct wire_msg *m)
{
    const struct asker a = {n, m->request, 0, link, slot};

    if (*slot != NULL) { /* the client has given up on it */
        pull_cancel(*slot);
    }
    if (role < ROLE_READ) {
        refuse(&a, FLO_INVALID, "permission denied: this user may not read that database");
    } else {
        begin(&a, db, role == ROLE_ADMIN, history_from, m);
    }
}

static void pull_for_member(struct node *n, uint32_t from, const struct wire_msg *m)
{
    begin(&(struct asker){n, m->request, from, NULL, NULL}, m->changes.db, false, 0, m);
}

const struct module pull_module = {.hear[MSG_CHANGES] = pull_for_member};
