/* POST /_raft/force-resync?from=NODE&db=NAME: of all copies of a database that were
 * changed while the nodes were down, NODE's is right (log_reset.c). Only the node that has
 * it can make raft's log follow it; /status shows how it goes on. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/db/db.h"
#include "daemon/http/http_routes.h"

static const struct http_refusal refusals[] = {
    {FLO_NOTFOUND, MHD_HTTP_NOT_FOUND, "not_found"},
    {FLO_NOLEADER, MHD_HTTP_SERVICE_UNAVAILABLE, "no_leader"},
    {FLO_INVALID, MHD_HTTP_CONFLICT, "not_undecided"},
    {FLO_DESYNCED, MHD_HTTP_CONFLICT, "unusable"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

static const char *argument(struct MHD_Connection *c, const char *name)
{
    const char *v = MHD_lookup_connection_value(c, MHD_GET_ARGUMENT_KIND, name);

    return v != NULL ? v : "";
}

/* The member with that number or address. */
static const struct member_status *find_member(const struct node_status *s,
                                               const char *name)
{
    char id[16];

    for (unsigned i = 0; i < s->n_members; i++) {
        const struct member_status *m = &s->members[i];

        snprintf(id, sizeof id, "%u", m->id);
        if (strcmp(m->address, name) == 0 || strcmp(id, name) == 0) {
            return m;
        }
    }
    return NULL;
}

enum MHD_Result http_resync_from(struct node *n, struct MHD_Connection *c,
                                 const struct node_status *s)
{
    const struct member_status *m = find_member(s, argument(c, "from"));
    const struct db_row *row = catalog_resolve(n->catalog, argument(c, "db"));
    const char *db = row != NULL ? row->name : argument(c, "db");
    char text[400] = "";
    int rc;

    if (m == NULL || !db_name_valid(db)) {
        return http_reply_error(c, MHD_HTTP_BAD_REQUEST, "bad_request",
                                "name the database and the node with the right copy: "
                                "?from=NODE&db=NAME",
                                s);
    }
    if (!m->self) {
        snprintf(text, sizeof text,
                 "send this to node %u itself: it has the copy (its peer address is %.100s; by "
                 "default, its HTTP port is one higher)",
                 m->id, m->address);
        return http_reply_error(c, MHD_HTTP_CONFLICT, "other_node", text, s);
    }
    rc = db_order_adoption(n, db, text, sizeof text);
    if (rc != FLO_OK) {
        return http_reply_refusal(c, refusals, rc, text, s);
    }
    log_info("adoption_ordered", "db=%s by=http", log_db(db));
    return http_reply_started(c, text, "/status");
}
