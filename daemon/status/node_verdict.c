/* See node_verdict.h. */
#include "daemon/status/node_verdict.h"

#include <inttypes.h>
#include <stdio.h>

#include "daemon/status/notices.h"
#include "daemon/status/sickness.h"

/* True if the other nodes commit without this one, so that its readers see old data. */
static bool is_left_behind(const struct node_status *s)
{
    bool stores_nothing = false, is_behind = false;

    for (const struct member_status *m = s->members; m < s->members + s->n_members; m++) {
        stores_nothing |= m->self && ailment_stops_storing(m->ailment);
        is_behind |= m->leader && m->applied_index > s->last_applied;
    }
    return stores_nothing && is_behind;
}

static enum obstacle obstacle_of(const struct node_status *s)
{
    const bool applies[OBSTACLES] = {[OBSTACLE_DISK_HANGS] = s->disk_hangs,
                                     [OBSTACLE_LAME_DUCK] = s->lame_duck.on,
                                     [OBSTACLE_STANDING] = s->standing != STANDING_MEMBER,
                                     [OBSTACLE_NO_LEADER] = s->leader_id == 0,
                                     [OBSTACLE_REPLAY] = !s->has_replayed,
                                     [OBSTACLE_LEADER_UNREADY] = !s->leader_ready,
                                     [OBSTACLE_LEFT_BEHIND] = is_left_behind(s),
                                     [OBSTACLE_OPENING] = s->summary.opening > 0,
                                     [OBSTACLE_OUTDATED] = s->summary.behind > 0,
                                     [OBSTACLE_REPLICA] = s->summary.unready > 0,
                                     [OBSTACLE_LACKS_PAGES] = s->lack.n_databases > 0,
                                     [OBSTACLE_HISTORY] = s->history.is_returning,
                                     [OBSTACLE_PROCESSES] = s->start_shortage != SHORTAGE_NONE};

    for (enum obstacle o = OBSTACLE_NONE; o < OBSTACLES; o++) {
        if (applies[o]) {
            return o;
        }
    }
    return OBSTACLE_NONE;
}

static void explain(const struct node_status *s, enum obstacle o, char why[READY_REASON_BYTES])
{
    size_t max = READY_REASON_BYTES;

    switch (o) {
        case OBSTACLE_NONE:
        case OBSTACLES:
            why[0] = '\0';
            break;
        case OBSTACLE_DISK_HANGS:
            snprintf(why, max, "disk hangs");
            break;
        case OBSTACLE_LAME_DUCK:
            snprintf(why, max, "lame duck (%s%s)", s->lame_duck.phase, s->lame_duck.exits ? ", then it stops" : "");
            break;
        case OBSTACLE_STANDING:
            snprintf(why, max, "%s", s->standing_text);
            break;
        case OBSTACLE_NO_LEADER:
            snprintf(why, max, "leader unknown: waiting for a majority of members");
            break;
        case OBSTACLE_REPLAY:
            snprintf(why, max, "replaying the log: %" PRIu64 " applied", s->last_applied);
            break;
        case OBSTACLE_LEADER_UNREADY:
            snprintf(why, max, "leader %" PRIu32 " is not ready yet", s->leader_id);
            break;
        case OBSTACLE_LEFT_BEHIND:
            snprintf(why, max, "seconds behind the leader");
            break;
        case OBSTACLE_OPENING:
            snprintf(why, max, "starting: %" PRIu64 " databases that were in use are being opened", s->summary.opening);
            break;
        case OBSTACLE_OUTDATED:
            snprintf(why, max, "catching up: %" PRIu64 " databases wait for a resync", s->summary.behind);
            break;
        case OBSTACLE_REPLICA:
            snprintf(why, max, "%s", s->summary.why_unready);
            break;
        case OBSTACLE_LACKS_PAGES:
            lack_text(&s->lack, why);
            break;
        case OBSTACLE_HISTORY:
            snprintf(why, max, "catching up: its history is being completed");
            break;
        case OBSTACLE_PROCESSES:
            snprintf(why, max, "%s; %s", shortage_text(s->start_shortage), shortage_remedy(s->start_shortage));
            break;
    }
}

static bool are_members_current(const struct node_status *s)
{
    for (const struct member_status *m = s->members; m < s->members + s->n_members; m++) {
        if (!m->self && (!m->connected || m->health != DB_HEALTHY)) {
            return false;
        }
    }
    return true;
}

void judge_node(const struct node_status *s, struct node_verdict *v)
{
    char archive[STATUS_PROBLEM_BYTES];
    bool serves_all;

    v->obstacle = obstacle_of(s);
    explain(s, v->obstacle, v->reason);
    v->is_ready = v->obstacle == OBSTACLE_NONE;
    serves_all = v->is_ready && s->live && !s->disk_low && !s->no_room && s->summary.sick == 0 &&
                 s->history.n_filling + s->history.n_missing == 0 && s->history.error[0] == '\0' &&
                 !s->history.is_in_minority && sickness_each(s, NULL, NULL) == 0;
    v->is_well = serves_all && status_archive_problem(&s->archive, archive)[0] == '\0' &&
                 notices_each(s, NULL, NULL) == 0;
    if (s->leader_id == 0) {
        v->word = "no_leader";
    } else {
        v->word = serves_all && (!s->is_leader || are_members_current(s)) ? "healthy" : "degraded";
    }
}
