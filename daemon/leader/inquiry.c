/* Who is at an address; see inquiry.h. A probe is told exactly why it is refused (lib/wire/handshake.h). */
#include "daemon/leader/inquiry.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/base/error.h"
#include "lib/wire/handshake.h"
#include "daemon/base/node.h"
#include "daemon/members/members.h"

/* The other member that has this directory; 0: none. */
static uint32_t member_with(const struct node *n, uint64_t identity, uint32_t id)
{
    for (unsigned i = 0; identity != 0 && i < n->members->n; i++) {
        const struct member_record *r = &n->members->list[i].rec;

        if (!r->removed && r->id != id && r->identity == identity) {
            return r->id;
        }
    }
    return 0;
}

/* What the transport's answer means for an order about that number. */
static const char *explain(int status)
{
    switch (status) {
        case FLO_MISMATCH:
            return "a node of another cluster answers there";
        case FLO_EXISTS:
            return "a node with another number answers there: correct the number or the "
                   "address, or start that node with this --id";
        case FLO_IDENTITY:
            return "the node there does not accept this one: check its --id and --cluster, and "
                   "that its --members lists this node";
        case FLO_OPENLY:
            return "the node there requires encryption, and this one has no certificate: see "
                   "'flotilla cert node'";
        case FLO_VERSION:
            return "the node there runs an incompatible release: " HANDSHAKE_UPGRADE;
        default:
            return "that is not a Flotilla node's port for members; is it the HTTP port?";
    }
}

static bool is_nobody(int status)
{
    return status == FLO_IO || status == FLO_TIMEOUT || status == FLO_NOTFOUND ||
           status == FLO_BUSY || status == FLO_SHUTDOWN;
}

static const char *why_nobody(const struct transport_connect *req, int status)
{
    if (status == FLO_BUSY) {
        return "it is starting";
    }
    if (status == FLO_TIMEOUT) { /* as HTTP does, which waits for the end of a line */
        return "timed out; is that the port for members?";
    }
    return req->why[0] != '\0' ? req->why : flo_strerror(status);
}

static int judge(const struct inquiry *q, int status, char text[INQUIRY_TEXT])
{
    const struct transport_connect *req = &q->req;
    uint32_t other = member_with(q->node, req->identity, q->id);

    text[0] = '\0';
    if (other != 0) {
        snprintf(text, INQUIRY_TEXT, "%.95s: node %" PRIu32 " answers there, which is a member already",
                 q->address, other);
        return FLO_EXISTS;
    }
    if (status == FLO_OK || (req->identity == q->node->identity && q->id == q->node->settings.id)) {
        return FLO_OK; /* nobody lets itself in, but that answer is its own */
    }
    if (is_nobody(status)) {
        snprintf(text, INQUIRY_TEXT, "no node answers at %.95s (%.60s)", q->address,
                 why_nobody(req, status));
        return FLO_NOTFOUND;
    }
    if (status == FLO_IDENTITY && req->why[0] != '\0') {
        snprintf(text, INQUIRY_TEXT,
                 "the server at %.95s was not accepted as node %" PRIu32 ": %.100s",
                 q->address, q->id, req->why);
    } else {
        snprintf(text, INQUIRY_TEXT, "%.95s: %.150s", q->address, explain(status));
    }
    return status;
}

static void answered(struct transport_connect *req, struct channel *channel, int status)
{
    struct inquiry *q = req->data;
    char text[INQUIRY_TEXT];

    (void)channel; /* a probe has none */
    if (q->cb != NULL) {
        int rc = judge(q, status, text);

        q->cb(q->data, rc, req->identity, text);
    }
    free(q);
}

struct inquiry *inquiry_start(struct node *n, uint32_t id, const char *address,
                              void (*cb)(void *data, int rc, uint64_t identity,
                                         const char *text),
                              void *data)
{
    struct inquiry *q = calloc(1, sizeof *q);

    if (q == NULL) {
        return NULL;
    }
    q->node = n;
    q->id = id;
    q->data = data;
    q->cb = cb;
    snprintf(q->address, sizeof q->address, "%s", address);
    q->req = (struct transport_connect){.data = q, .cb = answered, .kind = HANDSHAKE_PROBE};
    if (transport_connect(n->transport, &q->req, id, q->address) != FLO_OK) {
        free(q);
        return NULL;
    }
    return q;
}
