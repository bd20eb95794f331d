/* Orders about members, leadership and this node's service: POST
 * /_raft/members/VERB, /_raft/join, /_raft/transfer and /_raft/lame-duck. They only begin
 * something; GET /_raft/members and /status show how it goes on. All arguments
 * are in the query. */
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/clients/drain.h"
#include "daemon/config/config.h"
#include "daemon/http/http_routes.h"
#include "daemon/leader/membership.h"

static const char *argument(struct MHD_Connection *c, const char *name)
{
    return MHD_lookup_connection_value(c, MHD_GET_ARGUMENT_KIND, name);
}

/* Milliseconds, up to an hour; false: something else. Missing: *ms stays. */
static bool milliseconds(const char *v, uint32_t *ms)
{
    char *end;
    unsigned long n;

    if (v == NULL) {
        return true;
    }
    n = strtoul(v, &end, 10);
    if (v[0] < '0' || v[0] > '9' || *end != '\0' || n > 3600000) {
        return false;
    }
    *ms = (uint32_t)n;
    return true;
}

static bool verb_of(const char *word, enum member_verb *verb)
{
    for (int v = MEMBER_ADD; v <= MEMBER_ADDRESS; v++) {
        if (strcmp(word, member_verb_name((enum member_verb)v)) == 0) {
            *verb = (enum member_verb)v;
            return true;
        }
    }
    return false;
}

static const struct http_refusal refusals[] = {
    {FLO_NOTLEADER, MHD_HTTP_CONFLICT, "not_leader"},
    {FLO_BUSY, MHD_HTTP_CONFLICT, "change_running"},
    {FLO_EXISTS, MHD_HTTP_CONFLICT, "exists"},
    {FLO_MISMATCH, MHD_HTTP_CONFLICT, "quorum_lost"},
    {FLO_IDENTITY, MHD_HTTP_CONFLICT, "is_leader"},
    {FLO_TOOBIG, MHD_HTTP_CONFLICT, "too_many"},
    {FLO_NOLEADER, MHD_HTTP_CONFLICT, "not_connected"},
    {FLO_NOTFOUND, MHD_HTTP_NOT_FOUND, "not_found"},
    {FLO_INVALID, MHD_HTTP_BAD_REQUEST, "bad_request"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

static enum MHD_Result outcome(struct MHD_Connection *c,
                               const struct node_status *s, int rc,
                               const char *text)
{
    if (rc != FLO_OK) {
        return http_reply_refusal(c, refusals, rc, text, s);
    }
    return http_reply_started(c, text, "/_raft/members");
}

enum MHD_Result http_members_order(struct node *n, struct MHD_Connection *c,
                                   const struct node_status *s,
                                   const char *word)
{
    struct member_order order = {.id = http_node_number(argument(c, "id")),
                                 .standby = http_is_on(c, "standby"),
                                 .force = http_is_on(c, "force")};
    const char *address = argument(c, "address");
    char text[256] = "";
    int rc = FLO_INVALID;

    if (!verb_of(word, &order.verb)) {
        return http_reply_error(c, MHD_HTTP_NOT_FOUND, "not_found",
                                "unknown verb; there are add, promote, demote, remove, "
                                "replace and address",
                                s);
    }
    if (order.id == 0) {
        snprintf(text, sizeof text, "say which node: ?id=NUMBER");
    } else if (address != NULL && strlen(address) > MEMBER_ADDRESS_MAX) {
        snprintf(text, sizeof text, "an address is at most %d bytes",
                 MEMBER_ADDRESS_MAX);
    } else {
        snprintf(order.address, sizeof order.address, "%s",
                 address != NULL ? address : "");
        rc = membership_order(n->membership, &order, text, sizeof text);
    }
    return outcome(c, s, rc, text);
}

/* The value of the setting `members` for the new node. Its status lists them in this order. */
static void print_members(const struct node_status *s, const struct applicant *a, char *out, size_t size)
{
    size_t at = 0;
    bool is_listed = false;

    for (unsigned i = 0; i <= s->n_members; i++) {
        const struct member_status *m = i < s->n_members ? &s->members[i] : NULL;

        if (!is_listed && (m == NULL || m->id >= a->id)) {
            at += (size_t)snprintf(out + at, size - at, "%u=%s,", a->id, a->address);
            is_listed = true;
        }
        if (m != NULL && m->id != a->id) {
            at += (size_t)snprintf(out + at, size - at, "%u=%.*s,", m->id, MEMBER_ADDRESS_MAX, m->address);
        }
    }
    out[at - 1] = '\0';
}

enum MHD_Result http_join(struct node *n, struct MHD_Connection *c, const struct node_status *s)
{
    const char *identity = argument(c, "identity"), *replace = argument(c, "replace");
    char text[256] = "", members[(STATUS_MEMBERS_MAX + 1) * (MEMBER_ADDRESS_MAX + 12)], *end = NULL;
    struct applicant a = {.address = argument(c, "address"),
                          .identity = strtoull(identity != NULL ? identity : "0", &end, 16),
                          .has_joined = http_is_on(c, "joined"),
                          .replaces = http_node_number(replace),
                          .standby = http_is_on(c, "standby")};
    int rc;

    if (a.address == NULL || strlen(a.address) > MEMBER_ADDRESS_MAX || *end != '\0' ||
        (replace != NULL && a.replaces == 0)) {
        return outcome(c, s, FLO_INVALID, "give ?address=HOST:PORT, and optionally identity=HEX and replace=NUMBER");
    }
    if (s->encryption.is_rotating && !a.has_joined) {
        return http_reply_error(c, MHD_HTTP_CONFLICT, "rotating", "the cluster's authority is being replaced: when "
                                "that is done, join with an empty directory and a new invitation", s);
    }
    rc = membership_join(n->membership, &a, text, sizeof text);
    if (rc != FLO_OK) {
        return outcome(c, s, rc, text);
    }
    print_members(s, &a, members, sizeof members);
    return http_reply_json(c, a.is_done ? MHD_HTTP_OK : MHD_HTTP_ACCEPTED,
                           json_pack("{s:I, s:s, s:s}", "node_id", (json_int_t)a.id, "members", members, "settings",
                                     n->config->lines),
                           NULL);
}

enum MHD_Result http_transfer(struct node *n, struct MHD_Connection *c,
                              const struct node_status *s)
{
    const char *to = argument(c, "to");
    char text[256] = "";
    int rc = FLO_INVALID;

    if (to != NULL && http_node_number(to) == 0) {
        snprintf(text, sizeof text, "say to which node: ?to=NUMBER");
    } else {
        rc = membership_transfer(n, http_node_number(to), text, sizeof text);
    }
    return outcome(c, s, rc, text);
}

static const struct http_refusal drain_refusals[] = {
    {FLO_SHUTDOWN, MHD_HTTP_CONFLICT, "stopping"},
    {FLO_INVALID, MHD_HTTP_BAD_REQUEST, "bad_request"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

enum MHD_Result http_lame_duck(struct node *n, struct MHD_Connection *c,
                               const struct node_status *s)
{
    uint32_t grace_ms = DRAIN_AS_SET, duration_ms = DRAIN_AS_SET;
    char text[256] = "grace_ms and duration_ms are 0 to 3600000";
    int rc = FLO_INVALID;

    if (milliseconds(argument(c, "grace_ms"), &grace_ms) &&
        milliseconds(argument(c, "duration_ms"), &duration_ms)) {
        rc = drain_order(n, !http_is_on(c, "off"), grace_ms, duration_ms, text,
                         sizeof text);
    }
    if (rc != FLO_OK) {
        return http_reply_refusal(c, drain_refusals, rc, text, s);
    }
    return http_reply_started(c, text, "/status");
}
