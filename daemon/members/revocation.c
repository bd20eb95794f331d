/* See revocation.h. */
#include "daemon/members/revocation.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "daemon/base/credentials.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/members/peers.h"

#define RETRY_MS 1000
#define SEND_BYTES_PER_MS 1000 /* a long list that keeps changing must leave the links to commits */

static int merge(struct credentials *c, const char *text, size_t bytes)
{
    static const struct secrets none;

    return denylist_merge(&c->revoked.list, c->pass != NULL ? &c->pass->bundle.secrets : &none, text, bytes);
}

/* ---- Other members --------------------------------------------------------------------------- */

static void tell(struct node *n, const struct peer *peer, bool with_list)
{
    const struct revoked *r = &n->credentials->revoked;
    struct wire_msg m = {.type = MSG_DENYLIST, .denylist.stored = r->stored};

    if (with_list) {
        m.denylist.text = (struct wire_blob){(const uint8_t *)r->list.text, (uint32_t)r->list.bytes};
    }
    if (r->list.bytes > 0 && !n->closing) {
        peers_send(n->peers, peer->id, &m); /* without a link, the next greeting has it */
    }
}

static void tell_all(struct node *n, bool with_list)
{
    for (unsigned i = 0; i < n->peers->n; i++) {
        tell(n, &n->peers->list[i], with_list);
    }
}

static void revocation_greet(struct node *n, uint32_t id)
{
    struct peer *peer = peers_find(n->peers, id);

    if (peer != NULL) {
        peer->stored_denylist = 0; /* it may have lost its file */
        tell(n, peer, true);
    }
}

static void revocation_hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct peer *peer = peers_find(n->peers, from);
    int rc;

    if (peer == NULL) {
        return;
    }
    peer->stored_denylist = m->denylist.stored;
    rc = merge(n->credentials, (const char *)m->denylist.text.data, m->denylist.text.len);
    if (rc != FLO_OK) {
        log_error("revoked_not_taken", "peer=%u reason=%s hint=\"this node may accept tokens that are "
                  "revoked there: run 'flotilla cert rotate'\"", from, log_quote(flo_strerror(rc)));
    }
}

const char *revocation_state(struct node *n, uint32_t id)
{
    const struct revoked *r = &n->credentials->revoked;
    const struct peer *peer = peers_find(n->peers, id);

    if (id == n->settings.id) {
        return r->stored == r->list.digest ? "revoked" : "pending";
    }
    if (peer == NULL || peer->link == NULL) {
        return "unreachable";
    }
    return peer->stored_denylist == r->list.digest ? "revoked" : "pending";
}

/* ---- The file -------------------------------------------------------------------------------- */

struct saving
{
    uv_work_t work;
    struct node *node;
    uint64_t digest;
    int error; /* errno */
    char text[];
};

static void save(uv_work_t *work)
{
    struct saving *s = work->data;

    errno = 0;
    if (dirfile_write(s->node->credentials->dir, DENYLIST_FILE, s->text) != FLO_OK) {
        s->error = errno != 0 ? errno : ENOSPC;
    }
}

static void saved(uv_work_t *work, int status)
{
    struct saving *s = work->data;
    struct node *n = s->node;
    struct revoked *r = &n->credentials->revoked;

    if (status == 0 && s->error == 0) {
        r->stored = s->digest;
        r->retry_at = 0;
        tell_all(n, false);
    } else {
        if (r->retry_at == 0) {
            log_error("revoked_not_stored", "reason=%s hint=\"the tokens are refused, but a restart "
                      "would forget that: make the directory writable, or free some disk space\"",
                      log_quote(strerror(s->error)));
        }
        r->retry_at = uv_now(n->loop) + RETRY_MS;
    }
    r->is_saving = false;
    free(s);
}

/* If this fails, the next tick tries again. */
static void start_saving(struct node *n, struct revoked *r)
{
    struct saving *s = calloc(1, sizeof *s + r->list.bytes + 1);

    if (s == NULL) {
        return;
    }
    s->work.data = s;
    s->node = n;
    s->digest = r->list.digest;
    memcpy(s->text, r->list.text, r->list.bytes);
    r->is_saving = uv_queue_work(n->loop, &s->work, save, saved) == 0;
    if (!r->is_saving) {
        free(s);
    }
}

int revocation_open(struct node *n)
{
    struct credentials *c = n->credentials;
    char *text = malloc(DENYLIST_BYTES_MAX + 1);
    int rc = text != NULL ? dirfile_read(c->dir, DENYLIST_FILE, text, DENYLIST_BYTES_MAX + 1) : FLO_NOMEM;

    if (rc == FLO_OK) { /* an empty list is never written */
        rc = text[0] != '\0' ? merge(c, text, strlen(text)) : FLO_CORRUPT;
    }
    if (rc != FLO_OK && rc != FLO_NOTFOUND) {
        snprintf(n->errmsg, sizeof n->errmsg, "%.200s/" DENYLIST_FILE ": %s. It lists the revoked tokens: "
                 "copy it from another node, or delete it and revoke them again",
                 c->dir, rc == FLO_IO ? strerror(errno) : flo_strerror(rc));
    }
    free(text);
    c->revoked.stored = c->revoked.sent = c->revoked.list.digest;
    return rc == FLO_NOTFOUND ? FLO_OK : rc;
}

/* ---- Changes --------------------------------------------------------------------------------- */

int revocation_add(struct node *n, const char *name)
{
    struct credentials *c = n->credentials;
    uint64_t before = c->revoked.list.digest;
    int rc;

    if (c->pass == NULL) {
        return FLO_NOTFOUND;
    }
    rc = denylist_add(&c->revoked.list, &c->pass->bundle.secrets, name);
    if (c->revoked.list.digest != before) {
        log_info("token_revoked", "name=%s", name);
    }
    return rc;
}

/* Sending from here lets many changes share one message. */
static void revocation_tick(struct node *n)
{
    struct revoked *r = &n->credentials->revoked;

    if (r->sent != r->list.digest && uv_now(n->loop) >= r->send_at) {
        r->sent = r->list.digest;
        r->send_at = uv_now(n->loop) + r->list.bytes / SEND_BYTES_PER_MS;
        tell_all(n, true);
    }
    if (r->stored != r->list.digest && !r->is_saving && uv_now(n->loop) >= r->retry_at) {
        start_saving(n, r);
    }
}

const struct module revocation_module = {
    .tick = revocation_tick, .greet = revocation_greet, .hear[MSG_DENYLIST] = revocation_hear};
