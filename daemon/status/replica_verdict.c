/* See replica_verdict.h. */
#include "daemon/status/replica_verdict.h"

#include <stddef.h>

static bool is_waking(const struct replica_facts *f)
{
    return f->state == DB_IS_OPENING && (f->access == ACCESS_ASLEEP || f->access == ACCESS_UNCHECKED);
}

static enum db_health health_of(const struct replica_facts *f)
{
    bool is_behind = f->place == PLACE_BEHIND || f->place == PLACE_STRAYED;

    if (f->elsewhere >= ELSEWHERE_MISSING) {
        return DB_DESYNCED;
    }
    switch (f->state) {
        case DB_IS_GOOD:
            if (f->place == PLACE_UNPROVEN || f->place == PLACE_STRAYED) {
                return DB_UNKNOWN;
            }
            return is_behind || f->pages != PAGES_HERE ? DB_LAGGING : DB_HEALTHY;
        case DB_IS_DESYNCED:
        case DB_IS_RESYNCING:
            return DB_DESYNCED;
        case DB_IS_SUSPECT:
            return f->may_be_identified || f->is_seeding ? DB_UNKNOWN : DB_DESYNCED;
        case DB_IS_OPENING:
            if (f->is_unopenable) {
                return DB_DESYNCED;
            }
            if (f->access == ACCESS_ASLEEP) {
                return is_behind ? DB_LAGGING : DB_HEALTHY;
            }
            break;
        case DB_IS_CLOSED:
        case DB_IS_DROPPED:
            break;
    }
    return DB_UNKNOWN;
}

/* ---- The condition ------------------------------------------------------------------------- */

static bool is_serving(const struct replica_facts *f)
{
    return f->state == DB_IS_GOOD && f->access == ACCESS_NORMAL && f->place == PLACE_LEVEL &&
           f->pages == PAGES_HERE && !f->has_corrupt_page;
}

/* The states that normally end by themselves. */
static bool is_passing(const struct replica_facts *f)
{
    switch (f->state) {
        case DB_IS_GOOD:
            return (f->access == ACCESS_NORMAL || f->access == ACCESS_DISPLACED) && f->place <= PLACE_AHEAD &&
                   !f->has_corrupt_page;
        case DB_IS_OPENING:
            return (is_waking(f) || f->access == ACCESS_UNFINISHED) && !f->is_unopenable;
        case DB_IS_SUSPECT:
            return f->is_seeding;
        default:
            return false;
    }
}

static bool is_stuck(const struct replica_facts *f)
{
    if (is_serving(f) || f->elsewhere >= ELSEWHERE_MISSING) {
        return false;
    }
    if (is_passing(f) || (f->state == DB_IS_OPENING && f->access != ACCESS_OVERWRITTEN)) {
        return f->is_overdue;
    }
    return f->state == DB_IS_GOOD && f->place <= PLACE_AHEAD;
}

/* An undecided replica is unusable although no node has a better one: it shows data that was never committed. */
static enum condition condition_of(const struct replica_facts *f)
{
    if (f->elsewhere >= ELSEWHERE_MISSING) {
        return CONDITION_IMPAIRED;
    }
    if (is_stuck(f)) { /* files that are still being checked may turn out to be torn */
        return f->elsewhere == ELSEWHERE_GOOD || (f->state == DB_IS_OPENING && f->access == ACCESS_NORMAL)
                   ? CONDITION_UNUSABLE
                   : CONDITION_IMPAIRED;
    }
    if (is_serving(f)) {
        return f->is_held ? CONDITION_IMPAIRED : CONDITION_SERVING;
    }
    if (is_passing(f)) {
        return f->is_held ? CONDITION_IMPAIRED : CONDITION_PASSING;
    }
    return f->state == DB_IS_CLOSED ? CONDITION_RESTING : CONDITION_UNUSABLE;
}

/* The files of a lost database may return, so its entries stay as long as there is room. Files that
 * merely cannot be opened may be intact, so their entries always stay. */
static enum log_need log_need_of(const struct replica_facts *f)
{
    if (f->state == DB_IS_GOOD || f->state == DB_IS_CLOSED || is_waking(f) ||
        (f->state == DB_IS_SUSPECT && f->is_seed_synced)) {
        return LOG_UNTIL_SYNCED;
    }
    return f->pages == PAGES_LOST && f->state != DB_IS_OPENING ? LOG_WHILE_ROOM : LOG_UNTIL_REPAIRED;
}

/* ---- The words ----------------------------------------------------------------------------- */

static const char *state_of_files(const struct replica_facts *f)
{
    static const char *const names[ACCESSES] = {
        [ACCESS_UNCHECKED] = "unchecked",      [ACCESS_OUTDATED] = "unchecked",
        [ACCESS_UNFINISHED] = "being written", [ACCESS_OVERWRITTEN] = "overwritten",
        [ACCESS_DISPLACED] = "restoring",      [ACCESS_FAILED] = "restoring",
        [ACCESS_DENIED] = "not writable",      [ACCESS_FULL] = "disk full"};

    if (f->state == DB_IS_OPENING && (f->access == ACCESS_NORMAL || f->access == ACCESS_FAILED)) {
        return "opening";
    }
    if (names[f->access] != NULL) {
        return names[f->access];
    }
    if (health_of(f) > DB_LAGGING) {
        return f->state == DB_IS_GOOD ? "ahead of the log" : "opening";
    }
    if (is_stuck(f)) {
        return f->has_corrupt_page ? "corrupt" : "stalled";
    }
    return "good";
}

static const char *state_of(const struct replica_facts *f)
{
    static const char *const everywhere[ELSEWHERES] = {
        [ELSEWHERE_MISSING] = "missing", [ELSEWHERE_MAYBE_DAMAGED] = "damaged",
        [ELSEWHERE_LOST] = "lost",       [ELSEWHERE_DAMAGED] = "damaged"};
    static const char *const names[] = {[DB_IS_SUSPECT] = "suspect",  [DB_IS_DESYNCED] = "desynced",
                                        [DB_IS_RESYNCING] = "resync", [DB_IS_CLOSED] = "closed",
                                        [DB_IS_DROPPED] = "dropped"};

    if (everywhere[f->elsewhere] != NULL) {
        return everywhere[f->elsewhere];
    }
    if (f->state == DB_IS_SUSPECT && (f->is_seeding || f->elsewhere == ELSEWHERE_UNDECIDED)) {
        return f->is_seeding ? "adopting" : "undecided";
    }
    return names[f->state] != NULL ? names[f->state] : state_of_files(f);
}

static const char *remedy_of(const struct replica_facts *f)
{
    static const char *const everywhere[ELSEWHERES] = {
        [ELSEWHERE_MISSING] = "no reachable node has its files: start the nodes that are down",
        [ELSEWHERE_LOST] = "no node has its files: 'flotilla restore' brings it back, 'flotilla drop' removes it",
        [ELSEWHERE_MAYBE_DAMAGED] = ("no reachable node has an intact copy: start the nodes that are down, and "
                                     "bring back drained or sick ones (see 'flotilla status'). To give up "
                                     "their copies instead, run 'flotilla drop' and then restore it"),
        [ELSEWHERE_DAMAGED] = ("no node has an intact copy: 'flotilla restore' replaces it from the history "
                               "or a backup, and keeps the damaged files")};
    static const char *const here[ACCESSES] = {
        [ACCESS_UNFINISHED] = "its file is incomplete: finish copying it, or move it away",
        [ACCESS_FAILED] = "its files cannot be put back: the log says why. Do not stop this node meanwhile",
        [ACCESS_DENIED] = "the daemon's user may not write its files: check their mode, or chown them to the directory's owner",
        [ACCESS_FULL] = "free some space outside the node's directory"};

    if (f->elsewhere >= ELSEWHERE_UNDECIDED) {
        return everywhere[f->elsewhere];
    }
    if (f->state == DB_IS_OPENING && (f->is_unopenable || f->access == ACCESS_FAILED)) {
        return "its files cannot be opened: the log says why";
    }
    if (!is_stuck(f)) {
        return health_of(f) == DB_DESYNCED ? "it repairs itself from another node" : NULL;
    }
    if (here[f->access] != NULL) {
        return here[f->access];
    }
    return f->has_corrupt_page ? "it is repaired once a node with an intact copy answers; check the disk"
                               : "unless it is working on a large transaction or file, check the disk and the log";
}

struct replica_verdict judge_replica(struct replica_facts f)
{
    struct replica_verdict v = {.condition = condition_of(&f),
                                .health = health_of(&f),
                                .log = log_need_of(&f),
                                .is_stuck = is_stuck(&f),
                                .state = state_of(&f),
                                .remedy = remedy_of(&f)};

    v.blocks_writes = condition_is_sick(v.condition) ||
                      (v.condition == CONDITION_PASSING && f.state != DB_IS_GOOD && !is_waking(&f));
    return v;
}
