/* The last things that happened on this node, for /events and the page at "/".
 *
 * Each topic has its own places, so that a flood of refused writes pushes no change of the leader
 * out. What happens again within a minute of its last time is one event with a count.
 *
 * Plain data of a fixed size, empty when zeroed, and lost when the process ends. Loop thread only. */
#ifndef FLOTILLA_EVENTS_H
#define FLOTILLA_EVENTS_H

#include <stdint.h>

#include "lib/base/db_name.h"

#define EVENTS_PER_TOPIC 16
#define EVENTS_REPEAT_MS 60000
#define EVENTS_BLIP_MS 2000
#define EVENT_DURATION ", for " /* a repetition may differ from here on, and its text replaces the old one */

enum event_topic { TOPIC_LEADER, TOPIC_NODES, TOPIC_RESYNC, TOPIC_WRITE, TOPIC_FILES, TOPIC_PROGRAMS, N_TOPICS };
#define EVENTS_MAX (N_TOPICS * EVENTS_PER_TOPIC)

enum event_kind {
    EVENT_LEADER,
    EVENT_LEADER_LOST,
    EVENT_NODE_JOINED,
    EVENT_NODE_REMOVED,
    EVENT_NODE_LOST,
    EVENT_NODE_CONNECTED,
    EVENT_NODE_ROLLED_BACK,
    EVENT_RESYNC,
    EVENT_RESYNC_FAILED,
    EVENT_WRITE_REFUSED,
    EVENT_WRITE_UNKNOWN,
    EVENT_FILES_REMOVED,
    EVENT_DATABASE_LOST,
    EVENT_PROGRAM_STARTED,
    EVENT_PROGRAM_FAILED,
    EVENT_PROGRAM_STOPPED
};

struct node_event
{
    uint64_t number; /* the order of their last times, whatever the clock did; 0: a free place */
    enum event_kind kind;
    int64_t first_ms, last_ms; /* UTC */
    uint64_t count;
    char database[DB_NAME_MAX + 1]; /* the last one; "": none */
    bool other_databases;           /* are in the count, too */
    char text[160 + DB_ARGUMENT_BYTES];
};

struct events
{
    uint64_t newest; /* number */
    uint32_t leader; /* the last one that was seen; 0: none yet */
    uint64_t loss;   /* the number of the event that says it was lost; 0: it leads */
    struct node_event of[N_TOPICS][EVENTS_PER_TOPIC];
};

/* database: its name, or NULL. Only events with the same text are counted as one. */
void events_add(struct events *e, int64_t now_ms, enum event_kind kind, const char *database,
                const char *fmt, ...) __attribute__((format(printf, 5, 6)));

/* Node `self` now sees this leader; 0: none. If the leader that was lost returns, that is no new
 * event: its loss is forgotten, or after EVENTS_BLIP_MS says how long it lasted. */
void events_see_leader(struct events *e, int64_t now_ms, uint32_t leader, uint32_t self);

/* A write of a client has ended with rc. why: what the client was told, or "". */
void events_add_write(struct events *e, int64_t now_ms, const char *database, int rc,
                      const char *why);

/* The newest first. Returns how many. */
unsigned events_list(const struct events *e, const struct node_event *list[EVENTS_MAX]);

const char *event_kind_name(enum event_kind kind);

#endif
