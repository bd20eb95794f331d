/* See registry.h. */
#include "daemon/members/registry.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/members/peers.h"
#include "daemon/members/voters.h"
#include "lib/trust/pepper.h"

#define REPEAT_MS 250
#define SAVE_AGAIN_MS 1000
#define PROPOSALS_MAX 32 /* under way at once; the rest of Raft's window is for commits */
#define RESERVE_BYTES (1u << 20) /* for the keys without a slash, which a removal depends on */

const struct registry_table *registry_current(const struct node *n)
{
    return n->registry->is_replayed ? &n->registry->log : &n->registry->saved;
}

/* ---- Raft's state machine ------------------------------------------------------------------ */

static bool is_due(const struct registry_table *t, const struct registry_line *change)
{
    const struct registry_entry *e = registry_table_find(t, change->key);

    return change->index == (e != nullptr ? e->index : 0);
}

/* A table that is full is so on all nodes. */
void registry_set(struct node *n, const char *key, const char *value, uint64_t index)
{
    if (registry_table_set(&n->registry->log, key, value, index) == FLO_NOMEM) {
        log_error("fsm_stopped", "what=registry reason=%s", log_quote(flo_strerror(FLO_NOMEM)));
        abort();
    }
    n->registry->version++;
}

bool registry_apply(struct node *n, struct cursor body, uint64_t index)
{
    struct registry_line change;

    if (registry_change_decode(&body, &change) != FLO_OK) {
        return false;
    }
    if (is_due(&n->registry->log, &change)) {
        registry_set(n, change.key, change.value, index);
    }
    return true;
}

/* Nothing while it is empty, so that 0.5.0 reads the manifest. */
int registry_encode(const struct node *n, struct buf *out)
{
    struct buf text;
    int rc;

    if (n->registry->log.n == 0) {
        return FLO_OK;
    }
    buf_init(&text, REGISTRY_BYTES_MAX + 1);
    rc = registry_table_print(&n->registry->log, &text);
    if (rc == FLO_OK) {
        rc = setting_text_encode(out, (const char *)text.data);
    }
    buf_close(&text);
    return rc;
}

bool registry_decode(struct node *n, struct cursor *c)
{
    uint64_t bytes = c->n >= 8 ? cursor_u64(c) : 0;
    const uint8_t *text = bytes <= c->n ? cursor_bytes(c, (bytes + 7) / 8 * 8) : nullptr;

    registry_table_close(&n->registry->log);
    n->registry->version++;
    return text != nullptr && registry_table_parse(&n->registry->log, cursor_of(text, bytes)) == FLO_OK;
}

/* ---- Proposals ----------------------------------------------------------------------------- */

static void appended(struct raft_guard_apply *apply, int rc)
{
    struct node *n = apply->data;

    n->registry->n_proposals--;
    free(apply);
    if (rc == FLO_OK) {
        raft_guard_announce(n->guard);
    }
}

/* After any failure the proposer asks again. */
static void append(struct node *n, const char *line)
{
    struct raft_guard_apply *apply = calloc(1, sizeof *apply);
    struct buf record;
    void *entry;
    size_t entry_n;

    buf_init(&record, WIRE_BODY_MAX);
    if (apply != nullptr && record_encode_registry(&record, line) == FLO_OK &&
        entry_wrap(record.data, record.len, 1, voters_format(n), &entry, &entry_n) == FLO_OK &&
        raft_guard_apply(n->guard, apply, entry, entry_n, appended) == FLO_OK) {
        apply->data = n;
        n->registry->n_proposals++;
    } else {
        free(apply);
    }
    buf_close(&record);
}

static uint64_t pepper_index(const struct node *n)
{
    const struct registry_entry *e = registry_find(n, PEPPER_KEY);

    return e != nullptr ? e->index : 0;
}

/* A node that is being removed has no say. One that has missed a removal may speak for the removed machine. */
static void registry_hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct cursor c = cursor_of(m->registry.change.data, m->registry.change.len);
    struct registry_line change;
    char line[REGISTRY_LINE_BYTES];

    if (n->view.ready && n->view.id == n->settings.id && voters_format(n) >= ENTRY_FORMAT_REGISTRY &&
        voters_role(n, from) >= 0 && m->registry.pepper == pepper_index(n) &&
        n->registry->n_proposals < PROPOSALS_MAX && registry_line_parse(&c, &change) && is_due(&n->registry->log, &change)) {
        snprintf(line, sizeof line, "%" PRIu64 "\t%s\t%s\n", change.index, change.key, change.value);
        append(n, line);
    }
}

static void send_unless_recent(struct node *n, const char *line)
{
    struct registry *r = n->registry;
    struct wire_msg m = {.type = MSG_REGISTRY, .registry = {pepper_index(n), {(const uint8_t *)line, (uint32_t)strlen(line)}}};
    uint64_t hash = XXH3_64bits(line, strlen(line)), now = uv_now(n->loop);
    auto last = &r->sent[hash % (sizeof r->sent / sizeof r->sent[0])];

    if (last->hash != hash || now - last->at >= REPEAT_MS) {
        last->hash = hash;
        last->at = now;
        (void)peers_send(n->peers, n->view.id, &m); /* the caller asks again */
    }
}

int registry_propose(struct node *n, const char *key, const char *value)
{
    const struct registry_entry *e = registry_find(n, key);
    char line[REGISTRY_LINE_BYTES];
    struct registry_line parsed;
    struct cursor c;

    value = value != nullptr ? value : "";
    if (strcmp(e != nullptr ? e->value : "", value) == 0) {
        return FLO_OK;
    }
    snprintf(line, sizeof line, "%" PRIu64 "\t%s\t%s\n", e != nullptr ? e->index : 0, key, value);
    c = cursor_of(line, strlen(line));
    if (!registry_line_parse(&c, &parsed) || c.n > 0 || strcmp(parsed.key, key) != 0) {
        return FLO_INVALID;
    }
    if (!n->registry->is_replayed || !n->view.ready || n->closing) {
        return FLO_NOTLEADER;
    }
    if (voters_format(n) < ENTRY_FORMAT_REGISTRY) {
        return FLO_VERSION;
    }
    if (value[0] != '\0' && strchr(key, '/') != nullptr && n->registry->log.bytes > REGISTRY_BYTES_MAX - RESERVE_BYTES) {
        return FLO_TOOBIG;
    }
    send_unless_recent(n, line);
    return FLO_BUSY;
}

/* ---- The file ------------------------------------------------------------------------------ */

struct saving
{
    struct job job;
    struct node *node;
    uint64_t version;
    struct buf text;
    int error;
};

static void save_run(struct job *job)
{
    struct saving *s = (struct saving *)job;

    errno = ENOSPC; /* a short write sets none */
    if (dirfile_write_mode(s->node->settings.dir, REGISTRY_FILE, (const char *)s->text.data, 0600) != FLO_OK) {
        s->error = errno;
    }
}

static void save_done(struct job *job)
{
    struct saving *s = (struct saving *)job;
    struct registry *r = s->node->registry;

    if (s->error != 0 && r->save_at == 0) {
        log_error("registry_not_saved", "reason=%s hint=\"after a restart this node would go by old access rights "
                  "until it has a leader: make its directory writable, or free some disk space\"", log_quote(strerror(s->error)));
    }
    r->is_saving = false;
    r->saved_version = s->error == 0 ? s->version : r->saved_version;
    r->save_at = s->error == 0 ? 0 : uv_now(s->node->loop) + SAVE_AGAIN_MS;
    buf_close(&s->text);
    free(s);
}

/* If this fails, the next tick tries again. */
static void save(struct node *n)
{
    struct saving *s = malloc(sizeof *s);

    if (s == nullptr) {
        return;
    }
    *s = (struct saving){.job = {.run = save_run, .done = save_done}, .node = n, .version = n->registry->version};
    buf_init(&s->text, REGISTRY_BYTES_MAX + 1);
    if (registry_table_print(&n->registry->log, &s->text) != FLO_OK) {
        free(s);
        return;
    }
    n->registry->is_saving = true;
    worker_post(&n->background, &s->job);
}

static bool are_equal(const struct registry_table *a, const struct registry_table *b)
{
    size_t i = 0;

    while (i < a->n && i < b->n && a->of[i]->index == b->of[i]->index && strcmp(a->of[i]->key, b->of[i]->key) == 0 &&
           strcmp(a->of[i]->value, b->of[i]->value) == 0) {
        i++;
    }
    return i == a->n && i == b->n;
}

void registry_replayed(struct node *n)
{
    struct registry *r = n->registry;

    r->is_replayed = true;
    r->version++;
    if (are_equal(&r->log, &r->saved)) {
        r->saved_version = r->version;
    }
    registry_table_close(&r->saved);
}

static void registry_tick(struct node *n)
{
    struct registry *r = n->registry;

    if (r->is_replayed && r->saved_version != r->version && !r->is_saving && uv_now(n->loop) >= r->save_at) {
        save(n);
    }
}

static int registry_open(struct node *n)
{
    int rc = registry_table_read(&n->registry->saved, n->settings.dir);

    if (rc != FLO_OK && rc != FLO_NOTFOUND) {
        snprintf(n->errmsg, sizeof n->errmsg, "%.200s/" REGISTRY_FILE ": %s. It says who has access until this node "
                 "has a leader: copy it from another node, or delete it", n->settings.dir,
                 rc == FLO_IO ? strerror(errno) : flo_strerror(rc));
        return rc;
    }
    return FLO_OK;
}

static void registry_close(struct node *n)
{
    registry_table_close(&n->registry->log);
    registry_table_close(&n->registry->saved);
}

const struct module registry_module = {
    MODULE_STATE(registry), .start[START_MEMBERS] = registry_open, .stop[STOP_LAST] = registry_close,
    .tick = registry_tick, .hear[MSG_REGISTRY] = registry_hear};
