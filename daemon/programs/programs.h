/* The programs that run on one node at a time (lib/format/program.h), as the rest of the daemon sees them.
 *
 *   ledger.c        the rules
 *   endings.c       how often programs have ended
 *   programs.c      connects the rules to Raft's log and to the runners
 *   whereabouts.c   where each program runs, as any node can tell
 *
 * Loop thread only. */
#ifndef FLOTILLA_PROGRAMS_H
#define FLOTILLA_PROGRAMS_H

#include "daemon/status/status.h"
#include "daemon/programs/ledger.h"
#include "daemon/raft/raft_guard.h"

struct node;

struct local_holder
{
    char name[PROGRAM_NAME_MAX + 1];
    uint32_t lease;
    uint64_t runner, until;
};

/* Ready when zeroed. Times are node_now_ms(). */
struct programs
{
    struct ledger ledger;
    uint64_t term, led_since; /* in which this node last led */
    uint64_t led_at;          /* when it last acted as the leader */
    uint64_t configuration, configured_at; /* the index of Raft's latest, and when this node first saw it */
    struct raft_guard_apply apply;
    bool is_applying;
    unsigned n_unconfirmed; /* answers */
    uint64_t late_logged_at;
    uint64_t listed_term; /* of the leader that the list of runners is from */
    uint64_t announced;   /* a digest of the list that all members have; 0: send it again */
    struct local_holder local[LEDGER_LEASES];
};

void programs_tick(struct node *n);

/* ---- Raft's state machine ------------------------------------------------------------------ */

/* False: the record, or the end of the manifest (daemon/fsm.h), is damaged. */
bool programs_apply(struct node *n, const struct program_lease *record);
bool programs_decode(struct node *n, struct cursor *c);
int programs_encode(const struct node *n, struct buf *out);

/* As ledger_admits. */
int programs_admit(const struct node *n, uint32_t lease);

/* The leader has refused a commit for that reason. */
void programs_count_late(struct node *n, const char *db);

/* ---- Messages ------------------------------------------------------------------------------ */

/* Checks a RUNNER from that node. */
bool programs_read_report(const struct wire_msg *m, uint32_t node, struct runner_report *r);

/* Answers a RUNNER. `from` is that member, or one of its guests. */
void programs_hear(struct node *n, uint32_t from, uint32_t member, const struct wire_msg *m);

/* A runner on this node has reported. */
void programs_note_local(struct node *n, const struct runner_report *r, uint32_t left_ms);

/* RUNNERS and ENDINGS: the leader sends them if a list has changed, or for a new link. */
void programs_announce(struct node *n);
void programs_hear_runners(struct node *n, uint32_t, const struct wire_msg *m);
void programs_hear_endings(struct node *n, uint32_t, const struct wire_msg *m);

/* Adds the event that a program has ended by itself on that node, or was found hung. */
void programs_note_failure(struct node *n, const char *name, uint32_t node);

/* ---- For administrators -------------------------------------------------------------------- */

/* Fills s->programs, in the order of their names. FLO_NOMEM. */
int programs_status(const struct node *n, struct node_status *s);

/* True if the program runs on this node under a valid lease and passes its check, even if the node drains
 * or has no leader for a moment. */
bool programs_runs_here(const struct node *n, const char *name);

/* These only begin the change, which status then shows. A change of leader may lose it, and it can be
 * repeated. Errors: FLO_NOTLEADER; FLO_NOTFOUND: no such program; FLO_INVALID: refused, and `why` says
 * what to do; FLO_BUSY: try again in a moment.
 *
 * If *to is 0, it is set to the best node that stands by. FLO_OK also if the program is there already. */
int programs_move(struct node *n, const char *name, uint32_t *to, wire_str why);

/* Stops a singleton on all nodes, or lets it start again. FLO_OK also if nothing changes. */
int programs_set_stopped(struct node *n, const char *name, bool is_stopped, wire_str why);

/* Removes a program that has no runner any more from the list. */
int programs_forget(struct node *n, const char *name, wire_str why);

#endif
