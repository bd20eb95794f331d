/* Raft's messages, and what check.c sees of its log.
 *
 * Messages (daemon/raft/streams.h). Each is copied when it is sent and comes after a delay of
 * its own, so messages overtake each other. It may be dropped or come twice, or much later;
 * on a cut link it is lost. Production keeps the order, so this is worse than what it can do.
 *
 * The log. It is the journal's, in files; here is noted what was submitted, completed or not:
 * a leader may count itself only for what it has stored, but commits what it has sent. The
 * linker sends the calls here (--wrap). */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <xxhash.h>

#include "daemon/journal/configuration.h"
#include "daemon/raft/backend.h"
#include "daemon/raft/messages.h"
#include "tests/sim/sim.h"

static int node_of(const uv_loop_t *loop)
{
    return ((const struct proc *)loop->data)->node;
}

/* ---- The log ------------------------------------------------------------------------ */

static struct log
{
    uint64_t first, n; /* views[0] is that of entry `first` */
    struct log_view *views;
    uint64_t stored; /* when the daemon ended: the next entry's index */
} logs[SIM_NODES_MAX];

int __real_journal_begin(struct journal *j, const char *dir,
                         const struct raft_configuration *first, format1_covers covers,
                         struct journal_content *out);
int __wrap_journal_begin(struct journal *j, const char *dir,
                         const struct raft_configuration *first, format1_covers covers,
                         struct journal_content *out);
void __real_journal_close(struct journal *j);
void __wrap_journal_close(struct journal *j);
void __real_store_truncate(struct store *s, uint64_t index);
void __wrap_store_truncate(struct store *s, uint64_t index);
void __real_store_append(struct store *s, struct raft_io_append *req,
                         const struct raft_entry *entries, unsigned n, raft_io_append_cb cb);
void __wrap_store_append(struct store *s, struct raft_io_append *req,
                         const struct raft_entry *entries, unsigned n, raft_io_append_cb cb);
void __real_store_put_snapshot(struct store *s, unsigned trailing,
                               struct raft_io_snapshot_put *req,
                               const struct raft_snapshot *snapshot,
                               raft_io_snapshot_put_cb cb);
void __wrap_store_put_snapshot(struct store *s, unsigned trailing,
                               struct raft_io_snapshot_put *req,
                               const struct raft_snapshot *snapshot,
                               raft_io_snapshot_put_cb cb);

node_set raft_voters(const struct raft_configuration *c)
{
    node_set voters = 0;

    for (unsigned i = 0; i < c->n; i++) {
        voters |= (node_set)(c->servers[i].role == RAFT_VOTER) << (c->servers[i].id - 1);
    }
    return voters;
}

static node_set voters_in(const struct raft_buffer *change)
{
    struct raft_configuration c;
    node_set voters;

    if (configuration_decode(change->base, change->len, &c) != 0) {
        broken("a configuration cannot be read");
    }
    voters = raft_voters(&c);
    raft_configuration_close(&c);
    return voters;
}

static void log_add(struct log *l, const struct raft_entry *entries, uint64_t n)
{
    l->views = reallocarray(l->views, l->n + n + 1, sizeof *l->views);
    for (uint64_t i = 0; i < n; i++) {
        l->views[l->n++] = (struct log_view){
            .term = entries[i].term,
            .type = entries[i].type,
            .voters = entries[i].type == RAFT_CHANGE ? voters_in(&entries[i].buf) : 0,
            .hash = XXH3_64bits(entries[i].buf.base, entries[i].buf.len)};
    }
}

static void log_begin_at(struct log *l, uint64_t first)
{
    uint64_t drop = first > l->first ? first - l->first : 0;

    drop = drop < l->n ? drop : l->n;
    l->n -= drop;
    memmove(l->views, l->views + drop, l->n * sizeof *l->views);
    l->first = first > l->first ? first : l->first;
}

bool raft_log_entry(int i, uint64_t index, struct log_view *out)
{
    const struct log *l = &logs[i];

    if (index < l->first || index >= l->first + l->n) {
        return false;
    }
    *out = l->views[index - l->first];
    return true;
}

uint64_t raft_log_first(int i)
{
    return logs[i].first;
}

/* A journal that is closed has forgotten where it ends. */
static uint64_t next_on_disk(int i)
{
    uint64_t next = nodes[i].daemon != NULL ? nodes[i].node->backend->store.journal.next : 0;

    return next != 0 ? next : logs[i].stored;
}

bool raft_log_stored(int i, uint64_t index)
{
    return index < next_on_disk(i);
}

void __wrap_journal_close(struct journal *j)
{
    logs[sim.cur->node].stored = next_on_disk(sim.cur->node);
    __real_journal_close(j);
}

/* Small files, so that there are several. */
int __wrap_journal_begin(struct journal *j, const char *dir,
                         const struct raft_configuration *first, format1_covers covers,
                         struct journal_content *out)
{
    struct log *l = &logs[sim.cur->node];
    int rc = __real_journal_begin(j, dir, first, covers, out);

    if (rc != 0) {
        broken("the journal of node %d: %s", sim.cur->node + 1, j->errmsg);
    }
    j->file_bytes = rnd_between(8, 256) << 10;
    if (ftruncate(j->end.fd, (off_t)j->end.at) != 0) {
        broken("cannot shorten a journal");
    }
    l->first = out->first;
    l->n = 0;
    log_add(l, out->entries, out->n);
    rebuild_journal_loaded(out);
    return rc;
}

void __wrap_store_truncate(struct store *s, uint64_t index)
{
    struct log *l = &logs[node_of(s->loop)];

    if (index < l->first + l->n) {
        l->n = index > l->first ? index - l->first : 0;
    }
    __real_store_truncate(s, index);
}

void __wrap_store_append(struct store *s, struct raft_io_append *req,
                         const struct raft_entry *entries, unsigned n, raft_io_append_cb cb)
{
    log_add(&logs[node_of(s->loop)], entries, n);
    __real_store_append(s, req, entries, n, cb);
}

void __wrap_store_put_snapshot(struct store *s, unsigned trailing,
                               struct raft_io_snapshot_put *req,
                               const struct raft_snapshot *snapshot,
                               raft_io_snapshot_put_cb cb)
{
    struct log *l = &logs[node_of(s->loop)];

    if (trailing == 0) {
        count(snapshot_installed);
        l->n = 0;
        l->first = snapshot->index + 1;
    } else {
        count(snapshot_taken);
        log_begin_at(l, snapshot->index > trailing ? snapshot->index - trailing + 1 : 1);
    }
    __real_store_put_snapshot(s, trailing, req, snapshot, cb);
}

void raft_daemon_died(int i)
{
    sim.counters[COUNT_log_write_torn] += nodes[i].torn;
    nodes[i].torn = false;
    logs[i].stored = next_on_disk(i);
}

/* ---- Messages ------------------------------------------------------------------------- */

void (*raft_filter)(int from, int to, struct raft_message *m, bool *drop);

/* A copy of a message: head, and what follows it, as on the wire. */
struct flight
{
    struct raft_message m; /* its pointers are not to be used */
    struct raft_entry *entries;
    struct raft_configuration conf;
    struct raft_buffer data;
    int from, to;
    uint64_t identity; /* of the sender's directory */
};

static struct raft_buffer copy_of(const struct raft_buffer *b)
{
    struct raft_buffer out = {.base = raft_malloc(b->len + 1), .len = b->len};

    memcpy(out.base, b->base, b->len);
    return out;
}

static void copy_configuration(struct raft_configuration *to,
                               const struct raft_configuration *from)
{
    raft_configuration_init(to);
    for (unsigned i = 0; i < from->n; i++) {
        raft_configuration_add(to, from->servers[i].id, from->servers[i].address,
                               from->servers[i].role);
    }
}

/* What raft frees: one batch. */
static struct raft_entry *copy_entries(const struct raft_entry *e, unsigned n)
{
    struct raft_entry *out = n > 0 ? raft_calloc(n, sizeof *out) : NULL;
    size_t bytes = 0;
    uint8_t *batch;

    for (unsigned i = 0; i < n; i++) {
        bytes += e[i].buf.len;
    }
    batch = n > 0 ? raft_malloc(bytes + 1) : NULL;
    for (unsigned i = 0, at_byte = 0; i < n; at_byte += (unsigned)e[i++].buf.len) {
        out[i] = e[i];
        out[i].batch = batch;
        out[i].buf.base = batch + at_byte;
        memcpy(batch + at_byte, e[i].buf.base, e[i].buf.len);
    }
    return out;
}

static struct flight *flight_new(int from, const struct raft_message *m)
{
    struct flight *f = calloc(1, sizeof *f);

    f->m = *m;
    f->from = from;
    f->identity = nodes[from].node->identity;
    f->to = (int)m->server_id - 1;
    if (m->type == RAFT_APPEND_ENTRIES) {
        f->entries = copy_entries(m->append_entries.entries, m->append_entries.n_entries);
    } else if (m->type == RAFT_INSTALL_SNAPSHOT) {
        copy_configuration(&f->conf, &m->install_snapshot.conf);
        f->data = copy_of(&m->install_snapshot.data);
    }
    return f;
}

static void arrive(void *arg, uint64_t number)
{
    struct flight *f = arg;
    struct streams *s = &nodes[f->to].node->backend->streams;
    struct raft_message m = f->m;
    char label[40]; /* as transport.h has it */

    (void)number;
    if (s->recv == NULL || s->closing || !nodes[f->to].node->raft_started ||
        !net_admits(f->from, f->to, f->identity)) {
        return;
    }
    m.server_id = (raft_id)f->from + 1;
    snprintf(label, sizeof label, "%d %016llx", f->from + 1, (unsigned long long)f->identity);
    m.server_address = label;
    if (m.type == RAFT_APPEND_ENTRIES) {
        m.append_entries.entries = copy_entries(f->entries, m.append_entries.n_entries);
    } else if (m.type == RAFT_INSTALL_SNAPSHOT) {
        copy_configuration(&m.install_snapshot.conf, &f->conf);
        m.install_snapshot.data = copy_of(&f->data);
    }
    note("raft %d>%d type %d term %llu", f->from, f->to, (int)m.type,
         (unsigned long long)m.request_vote.term);
    s->recv(s->data, &m);
}

/* Looked up only now: the daemon may be another one. */
static void depart(void *arg, uint64_t number)
{
    struct flight *f = arg;

    (void)number;
    if (nodes[f->to].daemon == NULL || nodes[f->from].destroyed || net_cut(f->from, f->to)) {
        count(message_cut);
        return;
    }
    at(nodes[f->to].daemon, 0, arrive, f, 0);
}

static struct proc *the_network(void)
{
    static struct proc *p;

    if (p == NULL) {
        p = proc_new(-1, false);
    }
    return p;
}

static size_t flight_bytes(const struct flight *f)
{
    size_t bytes = 64 + f->data.len;

    for (unsigned i = 0; f->entries != NULL && i < f->m.append_entries.n_entries; i++) {
        bytes += f->entries[i].buf.len;
    }
    return bytes;
}

/* As in streams_in.c, the first seconds of a long message count as heartbeats. */
static void beat_meanwhile(const struct flight *f, uint64_t ends_us)
{
    uint64_t takes_us = flight_bytes(f) * 1000000 / sick.links[f->from][f->to].bytes_per_s;
    struct raft_message beat = message_heartbeat(&f->m);

    beat.server_id = f->m.server_id;
    for (uint64_t us = 20000; us < takes_us && us <= 2000000; us += 20000) {
        at(the_network(), ends_us - takes_us + us, depart, flight_new(f->from, &beat), 0);
    }
}

static void fly(struct flight *f)
{
    uint64_t slow_us = sick_link_us(f->from, f->to, flight_bytes(f));
    uint64_t us = slow_us > 0 ? slow_us : sim.distance_us + rnd_between(50, 500);

    if (slow_us > 0 && f->entries != NULL) {
        beat_meanwhile(f, slow_us);
    }
    if (chance(sim.delay)) {
        count(message_delayed);
        us = rnd_between(1000, 600000);
    }
    at(the_network(), us, depart, f, 0);
}

struct sent
{
    struct raft_io_send *req;
    raft_io_send_cb cb;
};

static void sent(void *arg, uint64_t number)
{
    struct sent *s = arg;

    (void)number;
    s->cb(s->req, 0);
    free(s);
}

void streams_start(struct streams *s)
{
    (void)s;
}

void streams_send(struct streams *s, struct raft_io_send *req, const struct raft_message *m,
                  raft_io_send_cb cb)
{
    struct sent *done = malloc(sizeof *done);
    struct flight *f = flight_new(node_of(s->loop), m);
    bool drop = chance(sim.drop);

    sim.counters[COUNT_message_dropped] += drop;
    if (raft_filter != NULL) {
        raft_filter(f->from, f->to, &f->m, &drop);
    }
    if (!drop) {
        fly(f);
        if (chance(sim.duplicate)) {
            count(message_duplicated);
            fly(f);
        }
    }
    *done = (struct sent){.req = req, .cb = cb};
    at(s->loop->data, rnd_between(5, 50), sent, done, 0);
}

static void closed(void *arg, uint64_t number)
{
    struct streams *s = arg;

    (void)number;
    s->closed(s);
}

void streams_flush(struct streams *s)
{
    (void)s;
}

void streams_tick(struct streams *s)
{
    (void)s;
}

void streams_renew(struct streams *s, streams_may_stay *, void *)
{
    (void)s;
}

void streams_close(struct streams *s, void (*cb)(struct streams *s))
{
    s->closing = true;
    s->closed = cb;
    at(s->loop->data, 1000, closed, s, 0);
}
