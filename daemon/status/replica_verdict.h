/* The one judgement of a replica. daemon/db/db_facts.c collects its input. */
#ifndef FLOTILLA_REPLICA_VERDICT_H
#define FLOTILLA_REPLICA_VERDICT_H

#include "lib/wire/wire.h"
#include "daemon/status/replica_state.h"

#define PASSING_MS 10000 /* how long any passing state counts as healthy */

/* What the daemon last found when it used the files. */
enum replica_access {
    ACCESS_NORMAL,
    ACCESS_ASLEEP,     /* they are closed or being opened, and known to be good */
    ACCESS_UNCHECKED,  /* the same, but this process has not seen them yet */
    ACCESS_OUTDATED,   /* closed, and a manifest has moved the database past them */
    ACCESS_UNFINISHED, /* another program is still making them */
    ACCESS_OVERWRITTEN,
    ACCESS_DISPLACED,  /* somebody has removed them, and they are being put back */
    ACCESS_FAILED,     /* opening them, or putting them back */
    ACCESS_DENIED,     /* they are open, but could not be opened again */
    ACCESS_FULL,
    ACCESSES
};

/* The replica's position, compared with this node's log. */
enum replica_place {
    PLACE_LEVEL,
    PLACE_BEHIND,
    PLACE_AHEAD,    /* a leader or a guest has brought transactions before the log did */
    PLACE_UNPROVEN, /* ahead since it was opened */
    PLACE_STRAYED,  /* behind, and what follows in the log does not fit */
    PLACES
};

/* What the other nodes have. */
enum replica_elsewhere {
    ELSEWHERE_NO_BETTER, /* as far as is known */
    ELSEWHERE_GOOD,
    ELSEWHERE_UNDECIDED, /* daemon/db/repair/db_copies.h */
    ELSEWHERE_MISSING,   /* daemon/db/repair/db_missing.c */
    ELSEWHERE_LOST,
    ELSEWHERE_MAYBE_DAMAGED, /* daemon/db/repair/db_damage.h */
    ELSEWHERE_DAMAGED,
    ELSEWHERES
};

struct replica_facts
{
    enum db_state state;
    enum replica_access access;
    enum replica_place place;
    enum row_pages pages;
    enum replica_elsewhere elsewhere;
    bool is_seeding, is_seed_synced; /* it is being adopted from this node's file */
    bool may_be_identified;          /* its content may yet be found in the log */
    bool is_unopenable;              /* opening has failed for so long that the node lacks its pages */
    bool has_corrupt_page;
    bool is_held;    /* by a client that is stuck, or whose commit is in doubt */
    bool is_overdue; /* for PASSING_MS it has neither served nor caught up */
};

enum condition {        /* ready  well */
    CONDITION_SERVING,  /* yes    yes */
    CONDITION_PASSING,  /* yes    yes */
    CONDITION_RESTING,  /* no     no: its node is drained */
    CONDITION_IMPAIRED, /* yes    no: sending all clients to other nodes would do more harm than good */
    CONDITION_UNUSABLE  /* no     no */
};

/* How long compaction keeps the database's entries. */
enum log_need { LOG_UNTIL_SYNCED, LOG_WHILE_ROOM, LOG_UNTIL_REPAIRED };

struct replica_verdict
{
    enum condition condition;
    enum db_health health; /* the other nodes choose sources by it, so a stuck replica only lags */
    enum log_need log;
    bool is_stuck;      /* it stands still or is corrupt, and no resync is due */
    bool blocks_writes; /* of this node's clients */
    const char *state;  /* the word that status shows; a literal */
    const char *remedy; /* a literal; NULL if it is well or resting, or if a choice or a client is awaited */
};

struct replica_verdict judge_replica(struct replica_facts f);

static inline bool condition_is_ready(enum condition c)
{
    return c != CONDITION_RESTING && c != CONDITION_UNUSABLE;
}

static inline bool condition_is_sick(enum condition c)
{
    return c >= CONDITION_IMPAIRED;
}

#endif
