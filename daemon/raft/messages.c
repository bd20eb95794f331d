/* The bytes of raft's messages; see messages.h. */
#include "daemon/raft/messages.h"

#include <assert.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/journal/configuration.h"

enum { DISRUPT_LEADER = 1, PRE_VOTE = 2 };
enum { RESULT_OF_PRE_VOTE = 1 };

/* ---- Writing ---------------------------------------------------------------------------- */

static int put_u64s(struct buf *out, const uint64_t *v, unsigned n)
{
    int rc = FLO_OK;

    for (unsigned i = 0; i < n && rc == FLO_OK; i++) {
        rc = buf_put_u64(out, v[i]);
    }
    return rc;
}

static int put_entries(struct buf *out, const struct raft_append_entries *p)
{
    const uint64_t words[] = {p->term, p->prev_log_index, p->prev_log_term,
                              p->leader_commit, p->n_entries};
    int rc = put_u64s(out, words, 5);

    for (unsigned i = 0; i < p->n_entries && rc == FLO_OK; i++) {
        const struct raft_entry *e = &p->entries[i];
        rc = buf_put_u64(out, e->term);
        rc = rc != FLO_OK ? rc : buf_put_u32(out, e->type);
        rc = rc != FLO_OK ? rc : buf_put_u32(out, (uint32_t)e->buf.len);
    }
    return rc != FLO_OK ? rc : buf_put_u64(out, 0);
}

static int put_install(struct buf *out, const struct raft_install_snapshot *p)
{
    struct raft_buffer conf;
    int rc;

    if (raft_configuration_encode(&p->conf, &conf) != 0) {
        return FLO_NOMEM;
    }
    const uint64_t words[] = {p->term, p->last_index, p->last_term, p->conf_index, conf.len};
    rc = put_u64s(out, words, 5);
    rc = rc != FLO_OK ? rc : buf_append(out, conf.base, conf.len);
    rc = rc != FLO_OK ? rc : put_u64s(out, (const uint64_t[]){p->data.len, 0}, 2);
    raft_free(conf.base);
    return rc;
}

static int put_head(struct buf *out, const struct raft_message *m)
{
    const struct raft_request_vote *v = &m->request_vote;
    const struct raft_request_vote_result *r = &m->request_vote_result;
    const struct raft_append_entries_result *a = &m->append_entries_result;
    const struct raft_timeout_now *t = &m->timeout_now;

    switch (m->type) {
        case RAFT_REQUEST_VOTE:
            return put_u64s(out,
                            (const uint64_t[]){v->term, v->candidate_id, v->last_log_index,
                                               v->last_log_term,
                                               (v->disrupt_leader ? DISRUPT_LEADER : 0) |
                                                   (v->pre_vote ? PRE_VOTE : 0)},
                            5);
        case RAFT_REQUEST_VOTE_RESULT:
            return put_u64s(out,
                            (const uint64_t[]){r->term, r->vote_granted,
                                               (r->pre_vote ? RESULT_OF_PRE_VOTE : 0) |
                                                   (uint64_t)r->features << 16 |
                                                   (uint64_t)r->capacity << 32},
                            3);
        case RAFT_APPEND_ENTRIES:
            return put_entries(out, &m->append_entries);
        case RAFT_APPEND_ENTRIES_RESULT:
            return put_u64s(out,
                            (const uint64_t[]){a->term, a->rejected, a->last_log_index,
                                               a->features | (uint64_t)a->capacity << 16},
                            4);
        case RAFT_INSTALL_SNAPSHOT:
            return put_install(out, &m->install_snapshot);
        case RAFT_TIMEOUT_NOW:
            return put_u64s(
                out, (const uint64_t[]){t->term, t->last_log_index, t->last_log_term}, 3);
        default:
            return FLO_INVALID;
    }
}

/* Each of raft's structures begins with it. */
static uint8_t version_of(const struct raft_message *m)
{
    return m->request_vote.version;
}

int message_encode(const struct raft_message *m, struct buf *out)
{
    size_t begin = out->len;
    int rc = buf_put_u64(out, m->type | (uint64_t)version_of(m) << 16);

    rc = rc != FLO_OK ? rc : buf_put_u64(out, 0);
    rc = rc != FLO_OK ? rc : put_head(out, m);
    if (rc == FLO_OK) {
        store_u64(out->data + begin + 8, out->len - begin - MESSAGE_START);
    }
    return rc;
}

/* ---- Reading: any bytes will do -------------------------------------------------------------- */

int message_start(const uint8_t start[MESSAGE_START], size_t *head)
{
    uint64_t n = load_u64(start + 8);

    if (start[0] < RAFT_APPEND_ENTRIES || start[0] > RAFT_TIMEOUT_NOW || n < 16 ||
        n > MESSAGE_HEAD_MAX) {
        return FLO_PROTOCOL;
    }
    *head = n;
    return FLO_OK;
}

static int get_entries(struct cursor *c, struct raft_append_entries *p, size_t *body)
{
    uint64_t n;

    p->term = cursor_u64(c);
    p->prev_log_index = cursor_u64(c);
    p->prev_log_term = cursor_u64(c);
    p->leader_commit = cursor_u64(c);
    n = cursor_u64(c);
    if (c->bad || n > c->n / 16) {
        return FLO_PROTOCOL;
    }
    if (n == 0) {
        return FLO_OK;
    }
    p->entries = raft_calloc(n, sizeof *p->entries);
    if (p->entries == NULL) {
        return FLO_NOMEM;
    }
    p->n_entries = (unsigned)n;
    for (unsigned i = 0; i < n; i++) {
        struct raft_entry *e = &p->entries[i];
        e->term = cursor_u64(c);
        e->type = (enum raft_entry_type)(cursor_u32(c) & 0xff);
        e->buf.len = cursor_u32(c);
        *body += e->buf.len;
        if (e->type < RAFT_COMMAND || e->type > RAFT_CHANGE || e->term == 0 ||
            e->buf.len == 0 || e->buf.len % 8 != 0 || *body > MESSAGE_BODY_MAX) {
            return FLO_PROTOCOL;
        }
    }
    return FLO_OK;
}

static int get_install(struct cursor *c, struct raft_install_snapshot *p, size_t *body)
{
    const uint8_t *conf;
    uint64_t n;

    p->term = cursor_u64(c);
    p->last_index = cursor_u64(c);
    p->last_term = cursor_u64(c);
    p->conf_index = cursor_u64(c);
    n = cursor_u64(c);
    conf = cursor_bytes(c, n);
    p->data.len = cursor_u64(c);
    *body = p->data.len;
    if (c->bad || *body == 0 || *body > MESSAGE_BODY_MAX) {
        return FLO_PROTOCOL;
    }
    return configuration_decode(conf, n, &p->conf);
}

static void get_vote(struct cursor *c, struct raft_request_vote *v)
{
    uint64_t flags;

    v->term = cursor_u64(c);
    v->candidate_id = cursor_u64(c);
    v->last_log_index = cursor_u64(c);
    v->last_log_term = cursor_u64(c);
    flags = cursor_u64(c);
    v->disrupt_leader = (flags & DISRUPT_LEADER) != 0;
    v->pre_vote = (flags & PRE_VOTE) != 0;
}

static void get_vote_result(struct cursor *c, struct raft_request_vote_result *r)
{
    uint64_t more;

    r->term = cursor_u64(c);
    r->vote_granted = cursor_u64(c) != 0;
    more = cursor_u64(c);
    r->pre_vote = (more & RESULT_OF_PRE_VOTE) != 0;
    r->features = (unsigned short)(more >> 16);
    r->capacity = (unsigned short)(more >> 32);
}

static void get_result(struct cursor *c, struct raft_append_entries_result *a)
{
    uint64_t more;

    a->term = cursor_u64(c);
    a->rejected = cursor_u64(c);
    a->last_log_index = cursor_u64(c);
    more = cursor_u64(c);
    a->features = (unsigned short)more;
    a->capacity = (unsigned short)(more >> 16);
}

static int get_head(struct cursor *c, struct raft_message *m, size_t *body)
{
    switch (m->type) {
        case RAFT_REQUEST_VOTE:
            get_vote(c, &m->request_vote);
            return FLO_OK;
        case RAFT_REQUEST_VOTE_RESULT:
            get_vote_result(c, &m->request_vote_result);
            return FLO_OK;
        case RAFT_APPEND_ENTRIES:
            return get_entries(c, &m->append_entries, body);
        case RAFT_APPEND_ENTRIES_RESULT:
            get_result(c, &m->append_entries_result);
            return FLO_OK;
        case RAFT_INSTALL_SNAPSHOT:
            return get_install(c, &m->install_snapshot, body);
        case RAFT_TIMEOUT_NOW:
            m->timeout_now.term = cursor_u64(c);
            m->timeout_now.last_log_index = cursor_u64(c);
            m->timeout_now.last_log_term = cursor_u64(c);
            return FLO_OK;
        default:
            return FLO_PROTOCOL;
    }
}

int message_decode(const uint8_t start[MESSAGE_START], const void *head, size_t n,
                   struct raft_message *m, size_t *body)
{
    struct cursor c = cursor_of(head, n);
    int rc;

    memset(m, 0, sizeof *m);
    m->type = (enum raft_message_type)start[0];
    m->request_vote.version = start[2]; /* each of raft's structures begins with it */
    *body = 0;
    rc = get_head(&c, m, body);
    rc = rc == FLO_OK && c.bad ? FLO_PROTOCOL : rc;
    if (rc != FLO_OK) {
        message_free(m);
    }
    return rc;
}

void message_take_body(struct raft_message *m, void *body)
{
    uint8_t *at = body;

    if (m->type == RAFT_INSTALL_SNAPSHOT) {
        m->install_snapshot.data.base = body;
        return;
    }
    for (unsigned i = 0; i < m->append_entries.n_entries; i++) {
        struct raft_entry *e = &m->append_entries.entries[i];
        e->batch = body;
        e->buf.base = at;
        at += e->buf.len;
    }
}

void message_free(struct raft_message *m)
{
    if (m->type == RAFT_INSTALL_SNAPSHOT) {
        raft_configuration_close(&m->install_snapshot.conf);
        raft_free(m->install_snapshot.data.base);
    } else if (m->type == RAFT_APPEND_ENTRIES && m->append_entries.n_entries > 0) {
        raft_free(m->append_entries.entries[0].batch);
        raft_free(m->append_entries.entries);
    }
}

size_t message_body_bytes(const struct raft_message *m)
{
    size_t bytes = 0;

    if (m->type == RAFT_APPEND_ENTRIES) {
        for (unsigned i = 0; i < m->append_entries.n_entries; i++) {
            bytes += m->append_entries.entries[i].buf.len;
        }
    } else if (m->type == RAFT_INSTALL_SNAPSHOT) {
        bytes = m->install_snapshot.data.len;
    }
    return bytes;
}

struct raft_message message_heartbeat(const struct raft_message *m)
{
    struct raft_message heartbeat = *m;
    struct raft_append_entries *p = &heartbeat.append_entries;

    assert(m->type == RAFT_APPEND_ENTRIES || m->type == RAFT_INSTALL_SNAPSHOT);
    if (m->type == RAFT_INSTALL_SNAPSHOT) { /* every log matches at index 0 */
        heartbeat.type = RAFT_APPEND_ENTRIES;
        *p = (struct raft_append_entries){.term = m->install_snapshot.term};
    }
    p->entries = NULL;
    p->n_entries = 0;
    if (p->leader_commit > p->prev_log_index) { /* it could move the follower's commit index back (G3) */
        p->leader_commit = p->prev_log_index;
    }
    return heartbeat;
}
