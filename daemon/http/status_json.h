/* struct node_status in the forms that people and programs read: JSON
 * documents and Prometheus text.
 *
 * Pure functions of their arguments: no clock, no socket, no global. What they
 * return is the caller's (json_decref, free); NULL means out of memory.
 *
 * Names are snake_case with _bytes and _ms; times are RFC 3339 in UTC; a txid
 * is a decimal string and a checksum 16 hex digits, because they use all 64
 * bits and JSON numbers do not. What is not known is null. Later versions add
 * members, and never change or remove one. */
#ifndef FLOTILLA_STATUS_JSON_H
#define FLOTILLA_STATUS_JSON_H

#include <stdint.h>

#include "daemon/http/commands.h"
#include "daemon/status/checks.h"
#include "daemon/status/sickness.h"

struct json_t; /* jansson's */
struct events;
struct samples;

/* The documents. sync-status has another shape on the leader. */
struct json_t *status_health_json(const struct node_status *s);
struct json_t *status_sync_json(const struct node_status *s);
struct json_t *status_members_json(const struct node_status *s);
struct json_t *status_resync_json(const struct node_status *s);
struct json_t *status_node_json(const struct node_status *s, const struct site *site);

/* One database, as /status lists it. */
struct json_t *status_database_json(const struct db_status *d);

/* The last minutes, a value for each second after that one; samples.h. */
struct json_t *status_history_json(const struct samples *s, uint64_t after);

/* The last events, the newest first; events.h. */
struct json_t *status_events_json(const struct events *e);

/* {"id", "address", "http"} of the leader this node knows of, else null. */
struct json_t *status_leader_json(const struct node_status *s);

/* {"error": {"code", "message", "leader"}}; s may be NULL. */
struct json_t *status_error_json(const char *code, const char *message,
                                 const struct node_status *s);

/* What Prometheus wants to know of any process. */
struct process_usage
{
    uint64_t resident_bytes;
    uint64_t open_fds;
    double cpu_seconds;
};
char *status_metrics_text(const struct node_status *s,
                          const struct process_usage *u);

#endif
