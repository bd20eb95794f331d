/* See journal_model.h. */
#include "tests/unit/journal_model.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"

uint64_t model_seed;

uint32_t model_random(uint32_t below)
{
    model_seed = model_seed * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(model_seed >> 33) % below;
}

void model_begin(struct model *m)
{
    memset(m, 0, sizeof *m);
    m->term = m->first = 1;
}

/* ---- Entries ------------------------------------------------------------------------ */

static enum raft_entry_type type_of(uint32_t salt)
{
    return salt % 50 == 0 ? RAFT_CHANGE : salt % 50 == 1 ? RAFT_BARRIER : RAFT_COMMAND;
}

static size_t length_of(uint32_t salt)
{
    return (salt % 100 == 0 ? salt % 300000 : salt % 600) / 8 * 8 + 8;
}

static void fill(uint8_t *p, uint32_t salt)
{
    for (size_t i = 0; i < length_of(salt); i++) {
        p[i] = (uint8_t)(salt * 31 + i * 7);
    }
}

static bool is_entry(const struct raft_entry *e, uint64_t term, uint32_t salt)
{
    uint8_t *want = malloc(length_of(salt));
    bool is;

    fill(want, salt);
    is = e->term == term && e->type == type_of(salt) && e->buf.len == length_of(salt) &&
         memcmp(e->buf.base, want, e->buf.len) == 0;
    free(want);
    return is;
}

/* ---- Snapshots ------------------------------------------------------------------------ */

/* The members differ from one to the next. */
static struct raft_snapshot *snapshot_of(uint64_t index, uint64_t term)
{
    struct raft_snapshot *s = raft_calloc(1, sizeof *s);
    char address[24];

    s->index = index;
    s->term = term;
    s->configuration_index = index;
    raft_configuration_init(&s->configuration);
    for (uint64_t id = 1; id <= 1 + index % 5; id++) {
        snprintf(address, sizeof address, "%" PRIu64, id + index);
        raft_configuration_add(&s->configuration, id, address,
                               id % 2 == 1 ? RAFT_VOTER : RAFT_STANDBY);
    }
    s->bufs = raft_calloc(1, sizeof *s->bufs);
    s->n_bufs = 1;
    s->bufs[0].len = 16 + index % 100 * 8;
    s->bufs[0].base = raft_calloc(1, s->bufs[0].len);
    memcpy(s->bufs[0].base, &index, sizeof index);
    return s;
}

static void snapshot_free(struct raft_snapshot *s)
{
    raft_configuration_close(&s->configuration);
    raft_free(s->bufs[0].base);
    raft_free(s->bufs);
    raft_free(s);
}

static bool is_snapshot(const struct raft_snapshot *s, uint64_t index, uint64_t term)
{
    struct raft_snapshot *want;
    bool is;

    if (index == 0 || s == NULL) {
        return index == 0 && s == NULL;
    }
    want = snapshot_of(index, term);
    is = s->index == index && s->term == term && s->configuration_index == index &&
         s->configuration.n == want->configuration.n &&
         s->bufs[0].len == want->bufs[0].len &&
         memcmp(s->bufs[0].base, want->bufs[0].base, want->bufs[0].len) == 0;
    for (unsigned i = 0; is && i < s->configuration.n; i++) {
        const struct raft_server *a = &s->configuration.servers[i];
        const struct raft_server *b = &want->configuration.servers[i];
        is = a->id == b->id && a->role == b->role && strcmp(a->address, b->address) == 0;
    }
    snapshot_free(want);
    return is;
}

/* ---- What raft does --------------------------------------------------------------------- */

void model_append(struct model *m, struct change *out)
{
    unsigned n = 1 + model_random(model_random(4) == 0 ? 40 : 3);
    bool replaces = model_random(8) == 0 && m->n > 0;

    m->n = replaces ? model_random((uint32_t)m->n) : m->n;
    *out = (struct change){.kind = CHANGE_ENTRIES,
                           .first = m->first + m->n,
                           .n = n,
                           .planned = model_random(2) == 0};
    for (unsigned i = 0; i < n; i++) {
        uint32_t salt = model_random(1u << 30);
        struct raft_entry *e = &out->entries[i];
        e->term = m->term;
        e->type = type_of(salt);
        e->buf.len = length_of(salt);
        e->buf.base = malloc(e->buf.len);
        fill(e->buf.base, salt);
        m->salt[m->n] = salt;
        m->terms[m->n++] = m->term;
    }
}

static void forget(struct model *m, uint64_t first)
{
    uint64_t drop = first - m->first;

    drop = drop < m->n ? drop : m->n;
    m->n -= drop;
    memmove(m->salt, m->salt + drop, m->n * sizeof *m->salt);
    memmove(m->terms, m->terms + drop, m->n * sizeof *m->terms);
    m->first = first;
}

static void snapshot_at(struct model *m, uint64_t index, uint64_t first, struct change *out)
{
    *out = (struct change){.kind = CHANGE_SNAPSHOT,
                           .first = first,
                           .snapshot = snapshot_of(index, m->term)};
    m->snap_index = index;
    m->snap_term = m->term;
    forget(m, first);
}

/* From a leader whose log no longer reaches back to this one. */
void model_install(struct model *m, struct change *out)
{
    uint64_t index = m->first + m->n + model_random(50);

    snapshot_at(m, index, index + 1, out);
}

void model_change(struct model *m, struct change *out)
{
    uint32_t what = model_random(100);

    if (what < 3) {
        m->term += model_random(2);
        m->vote = model_random(4);
        *out = (struct change){.kind = CHANGE_VOTE, .term = m->term, .vote = m->vote};
    } else if (m->n > MODEL_ENTRIES - 50 || (what < 6 && m->n > 0)) {
        uint64_t index = m->first + model_random((uint32_t)m->n);
        snapshot_at(m, index, m->first + model_random((uint32_t)(index - m->first) + 1), out);
    } else if (what < 7) {
        model_install(m, out);
    } else {
        model_append(m, out);
    }
}

static int append(struct journal *j, const struct change *c)
{
    const struct journal_run runs[2] = {{c->entries, c->n / 2},
                                        {c->entries + c->n / 2, c->n - c->n / 2}};
    struct journal_write w;
    ssize_t done;

    if (!c->planned || !journal_plan(j, c->first, runs, 2, &w)) {
        return journal_append(j, c->first, runs, 2);
    }
    done = pwrite(w.fd, w.data, w.n, (off_t)w.at);
    if (done == (ssize_t)w.n || (done < 0 && errno == EIO)) { /* as in daemon/raft/aio.c */
        return journal_planned(j, done < 0 ? EIO : 0);
    }
    return journal_append(j, c->first, runs, 2);
}

int change_do(struct journal *j, const struct change *c)
{
    switch (c->kind) {
        case CHANGE_VOTE:
            return journal_vote(j, c->term, c->vote);
        case CHANGE_SNAPSHOT:
            return journal_snapshot(j, c->snapshot, c->first);
        default:
            return append(j, c);
    }
}

void change_free(struct change *c)
{
    for (unsigned i = 0; i < c->n; i++) {
        free(c->entries[i].buf.base);
    }
    if (c->snapshot != NULL) {
        snapshot_free(c->snapshot);
    }
}

bool model_is(const struct model *m, const struct journal_content *c)
{
    bool is = c->term == m->term && c->vote == m->vote && c->first == m->first &&
              c->n == m->n && is_snapshot(c->snapshot, m->snap_index, m->snap_term);

    for (uint64_t i = 0; is && i < m->n; i++) {
        is = is_entry(&c->entries[i], m->terms[i], m->salt[i]);
    }
    return is;
}
