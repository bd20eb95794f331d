/* /_raft/purge?db=NAME: GET tells how the name's last purge stands (daemon/history/purge.h).
 *
 * POST with &after=ORDER, the last one that the caller knows, and for a live database &txid=N, orders a new one. It
 * answers 202 until that is committed, so the caller repeats it. */
#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/catalog.h"
#include "daemon/history/purge.h"
#include "daemon/http/http_routes.h"
#include "daemon/members/members.h"

static const struct http_refusal refusals[] = {
    {FLO_INVALID, MHD_HTTP_BAD_REQUEST, "bad_request"},
    {FLO_STALE, MHD_HTTP_CONFLICT, "database_changed"},
    {FLO_VERSION, MHD_HTTP_CONFLICT, "old_member"},
    {FLO_NOTLEADER, MHD_HTTP_SERVICE_UNAVAILABLE, "no_leader"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

static const char *explain(int rc)
{
    switch (rc) {
        case FLO_INVALID:
            return "name the database with ?db=NAME; a POST needs the number after=, and txid= must be a number";
        case FLO_STALE:
            return "the database was created or dropped meanwhile, or this node lacks that transaction: try again";
        case FLO_VERSION:
            return "a member runs 0.5.0, which cannot purge, or has not been heard since: upgrade all nodes first";
        case FLO_NOTLEADER:
            return "this node has no leader, or is not up to date: try again";
        case FLO_TOOBIG:
            return "the cluster's registry has no room for another purged name";
        default:
            return "";
    }
}

static bool parse_number(const char *text, uint64_t *out)
{
    *out = text != nullptr ? strtoull(text, nullptr, 10) : 0;
    return text != nullptr && text[0] != '\0' && strlen(text) < 20 && text[strspn(text, "0123456789")] == '\0';
}

static json_t *place_json(const struct node *n, const char *db, uint32_t id)
{
    static const char *const states[] = {"waiting", "done", "incomplete"};
    const char *text;
    enum purge_state state = purge_report(n, db, id, &text);

    return json_pack("{s:o, s:s, s:s}", "node_id", id != PURGE_ARCHIVE ? json_integer(id) : json_null(),
                     "state", states[state], "message", text);
}

static json_t *purge_json(const struct node *n, const char *db)
{
    struct purge_point point;
    uint64_t order = purge_find(n, db, &point);
    json_t *places = json_array(), *formers = json_array();
    char exact[DB_EXACT_MAX + 1];
    const char *former;
    int failed = json_array_append_new(places, place_json(n, db, PURGE_ARCHIVE));

    for (unsigned i = 0; i < n->members->n; i++) {
        if (!n->members->list[i].rec.removed) {
            failed |= json_array_append_new(places, place_json(n, db, n->members->list[i].rec.id));
        }
    }
    for (size_t at = 0; (former = purge_next_former(n, db, &at)) != nullptr;) {
        failed |= json_array_append_new(formers, json_string(db_exact(former, exact)));
    }
    if (failed != 0) {
        json_decref(formers);
        json_decref(places);
        return nullptr;
    }
    return json_pack("{s:s, s:b, s:o, s:o, s:o, s:o}", "database", db_label(db),
                     "exists", catalog_find(n->catalog, db) != nullptr, "order", json_sprintf("%" PRIu64, order),
                     "txid", json_sprintf("%" PRIu64, point.txid), "places", places, "former_names", formers);
}

enum MHD_Result http_purge(struct http_request *req, const char *path, const char *name, const char *method)
{
    const char *typed = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "db");
    const char *txid_text = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "txid");
    char db[DB_NAME_MAX + 1];
    uint64_t txid = 0, after;
    int rc = req->node->replayed ? FLO_OK : FLO_NOTLEADER;

    (void)path;
    (void)name;
    if (typed == nullptr || catalog_meant(req->node->catalog, typed, db)[0] == '\0') {
        rc = FLO_INVALID;
    } else if (strcmp(method, "POST") == 0) {
        bool is_valid = parse_number(MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "after"), &after) &&
                        (txid_text == nullptr || parse_number(txid_text, &txid));

        rc = is_valid ? purge_order(req->node, db, txid_text != nullptr ? &txid : nullptr, after) : FLO_INVALID;
    }
    if (rc != FLO_OK && rc != FLO_BUSY) {
        return http_reply_refusal(req->c, refusals, rc, explain(rc), nullptr);
    }
    return http_reply_json(req->c, rc == FLO_OK ? MHD_HTTP_OK : MHD_HTTP_ACCEPTED, purge_json(req->node, db), nullptr);
}
