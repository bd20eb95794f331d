/* The last events; see events.h. */
#include "daemon/base/events.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"

static const struct
{
    const char *name;
    enum event_topic topic;
} kinds[] = {
    [EVENT_LEADER] = {"leader", TOPIC_LEADER},
    [EVENT_LEADER_LOST] = {"leader_lost", TOPIC_LEADER},
    [EVENT_NODE_JOINED] = {"node_joined", TOPIC_NODES},
    [EVENT_NODE_REMOVED] = {"node_removed", TOPIC_NODES},
    [EVENT_NODE_LOST] = {"node_lost", TOPIC_NODES},
    [EVENT_NODE_CONNECTED] = {"node_connected", TOPIC_NODES},
    [EVENT_NODE_ROLLED_BACK] = {"node_rolled_back", TOPIC_NODES},
    [EVENT_RESYNC] = {"resync", TOPIC_RESYNC},
    [EVENT_RESYNC_FAILED] = {"resync_failed", TOPIC_RESYNC},
    [EVENT_WRITE_REFUSED] = {"write_refused", TOPIC_WRITE},
    [EVENT_WRITE_UNKNOWN] = {"write_unknown", TOPIC_WRITE},
    [EVENT_FILES_REMOVED] = {"files_removed", TOPIC_FILES},
    [EVENT_DATABASE_LOST] = {"database_lost", TOPIC_FILES},
    [EVENT_PROGRAM_STARTED] = {"program_started", TOPIC_PROGRAMS},
    [EVENT_PROGRAM_FAILED] = {"program_failed", TOPIC_PROGRAMS},
    [EVENT_PROGRAM_STOPPED] = {"program_stopped", TOPIC_PROGRAMS},
};

const char *event_kind_name(enum event_kind kind)
{
    return kinds[kind].name;
}

/* The event that this one repeats; or else the place of the oldest, filled with the new one. Changes
 * of the leader are never merged: their order is what they tell. */
static struct node_event *place_for(struct events *e, const struct node_event *new)
{
    enum event_topic topic = kinds[new->kind].topic;
    struct node_event *oldest = e->of[topic];
    const char *duration = strstr(new->text, EVENT_DURATION);
    size_t n = duration != NULL ? (size_t)(duration + 1 - new->text) : sizeof new->text;

    for (unsigned i = 0; i < EVENTS_PER_TOPIC; i++) {
        struct node_event *old = &e->of[topic][i];

        if (topic != TOPIC_LEADER && old->kind == new->kind && old->last_ms <= new->first_ms &&
            new->first_ms - old->last_ms <= EVENTS_REPEAT_MS && strncmp(old->text, new->text, n) == 0) {
            memcpy(old->text, new->text, sizeof old->text);
            return old;
        }
        oldest = old->number < oldest->number ? old : oldest;
    }
    *oldest = *new;
    return oldest;
}

void events_add(struct events *e, int64_t now_ms, enum event_kind kind, const char *database,
                const char *fmt, ...)
{
    const char *label = database != NULL ? db_log_label(database) : "";
    struct node_event new = {.kind = kind, .first_ms = now_ms};
    struct node_event *kept;
    va_list args;

    va_start(args, fmt);
    vsnprintf(new.text, sizeof new.text, fmt, args);
    va_end(args);
    kept = place_for(e, &new);
    kept->other_databases |= kept->count > 0 && strcmp(kept->database, label) != 0;
    snprintf(kept->database, sizeof kept->database, "%s", label);
    kept->number = ++e->newest;
    kept->last_ms = now_ms;
    kept->count++;
}

static void end_loss(struct events *e, int64_t now_ms)
{
    for (unsigned i = 0; i < EVENTS_PER_TOPIC; i++) {
        struct node_event *loss = &e->of[TOPIC_LEADER][i];

        if (loss->number == e->loss && now_ms - loss->first_ms < EVENTS_BLIP_MS) {
            loss->number = 0;
        } else if (loss->number == e->loss) {
            snprintf(loss->text, sizeof loss->text, "no leader was known for %lld s; then node %u led again",
                     (long long)(now_ms - loss->first_ms) / 1000, e->leader);
        }
    }
}

void events_see_leader(struct events *e, int64_t now_ms, uint32_t leader, uint32_t self)
{
    if (leader == 0) {
        if (e->leader != 0 && e->loss == 0) {
            events_add(e, now_ms, EVENT_LEADER_LOST, NULL,
                       e->leader == self ? "node %u stopped leading" : "lost contact with the leader, node %u",
                       e->leader);
            e->loss = e->newest;
        }
        return;
    }
    if (e->leader == 0 && leader != self) { /* it may have led for months */
        events_add(e, now_ms, EVENT_LEADER, NULL, "node %u started, and follows node %u", self, leader);
    } else if (leader != e->leader) {
        events_add(e, now_ms, EVENT_LEADER, NULL, "node %u leads", leader);
    } else if (e->loss != 0) {
        end_loss(e, now_ms);
    }
    e->leader = leader;
    e->loss = 0;
}

void events_add_write(struct events *e, int64_t now_ms, const char *database, int rc,
                      const char *why)
{
    why = why[0] != '\0' ? why : flo_strerror(rc);
    if (rc == FLO_UNKNOWN) {
        events_add(e, now_ms, EVENT_WRITE_UNKNOWN, database,
                   "a write may or may not have been committed");
    } else {
        /* After a colon or semicolon come advice, figures and names of files. */
        events_add(e, now_ms, EVENT_WRITE_REFUSED, database, "write refused: %.*s",
                   (int)strcspn(why, ":;"), why);
    }
}

unsigned events_list(const struct events *e, const struct node_event *list[EVENTS_MAX])
{
    unsigned n = 0;

    for (unsigned i = 0; i < EVENTS_MAX; i++) {
        const struct node_event *next = &e->of[i / EVENTS_PER_TOPIC][i % EVENTS_PER_TOPIC];
        unsigned at = n;

        if (next->number == 0) {
            continue;
        }
        for (; at > 0 && list[at - 1]->number < next->number; at--) {
            list[at] = list[at - 1];
        }
        list[at] = next;
        n++;
    }
    return n;
}
