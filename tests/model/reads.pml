/* Read leases: a read that begins after a COMMIT has returned sees that commit. README.md has the bounds.
 *
 * Node 0 leads the first term and node 1 the second. There is one write, and only the node READER asks for
 * leases: those of other nodes would just make the writer wait longer. A read without a lease is left out,
 * because it asks the leader.
 *
 * A time is the number of ticks that are left on its owner's clock. Any number of ticks may pass between two
 * steps, so each daemon may be paused, and each message delayed, for any time. A message is part of its sender's
 * step where a delay could only make the writer wait longer: pledges, reports, and "I follow". */

/* The rules. WITHOUT names the one to leave out. */
#define MARGIN 1              /* the holder takes less time than it was granted */
#define FROM_ASKING 2         /* and counts from before it asked */
#define BOOTTIME 3            /* on a clock that goes on during a suspension */
#define WITHIN_MANDATE 4      /* a leader grants only what is left of its mandate */
#define GRANT_WAITS 5         /* a grant takes effect once the holder has reached its index */
#define RENEWAL_WAITS 6       /* and so does a renewal */
#define HORIZON 7             /* that index covers what a follower has committed early */
#define BEHIND_PROMISE 8      /* and what the leader has promised */
#define SLOT_STAYS_CLOSED 9   /* until the replica has all that was applied */
#define LEASE_THEN_SLOT 10    /* a reader looks at the lease first */
#define RESTART_OPENS_NONE 11 /* a new daemon opens no slot until a grant has taken effect */
#define RETURNS_ALL 12        /* with a lease, the holder gives back the grant in flight */
#define RETURNS_IN_ORDER 13   /* and that message does not cancel a later grant */
#define WRITER_WAITS 14       /* for the leader's word, or for a second */
#define KNOWS_COMMIT 15       /* a leader gives its word only for an index that its own grants cover */
#define SAME_TERM 16          /* a promise ends with its term */
#define PUBLISHED_HERE 17     /* and does not cover the writer's own node */
#define TAKEOVER 18           /* a new leader gives no word and no promise until its takeover has ended */
#define FOLLOWER_DROPS 19     /* a member drops its lease before it says that it follows */
#define FOLLOWER_FORGETS 20   /* and the grant in flight */
#define ONLY_MEMBERS 21       /* a removed node gets no lease */
#define ONLY_COMMITTED 22     /* nor does one whose joining the next leader may not know of */
#define NOT_EARLY 23          /* for a second after a removal, it is not enough that all members follow */
#define NOT_BY_PLEDGES 24     /* nor that a majority is free: the voters that pledged may be gone */
#define RESTART_BARS 25       /* a new daemon assumes that there has just been a removal */
#ifndef WITHOUT
#define WITHOUT 0
#endif
#define rule(r) (WITHOUT != (r))

#ifndef READER /* 0 to 2 are voters; 3 joins without a vote */
#define READER 2
#endif
#ifndef ELECTIONS /* 0 or 1 */
#define ELECTIONS 1
#endif
#ifndef REMOVALS
#define REMOVALS 0
#endif
#ifndef RESTARTS
#define RESTARTS 0
#endif
#ifndef RETURNS /* 1: the holder may give leases back */
#define RETURNS 0
#endif
#ifndef LARGE /* 1: the replica may fall behind the log, with its slot closed */
#define LARGE 0
#endif
#ifndef DRIFTS /* how many clocks may each lose one tick */
#define DRIFTS 0
#endif

/* One tick stands for the tenth by which clocks may differ. A lease lasts up to SECOND - 2 ticks. */
#ifndef SECOND
#define SECOND 3
#endif
#define PLEDGE SECOND
#define despite_drift(ticks) ((ticks) - 1)
#define MANDATE despite_drift(PLEDGE)

#define VOTERS 7
#define only(n) (1 << (n))
#define has(set, n) (((set) >> (n)) & 1)
#define size(s) (has(s, 0) + has(s, 1) + has(s, 2) + has(s, 3))
#define is_majority(s, all) (2 * size((s) & (all) & VOTERS) > size((all) & VOTERS))
#define max(a, b) ((a) > (b) -> (a) : (b))
#define less(a, b) ((a) > (b) -> (a) - (b) : 0)

typedef Leader {
    bool leads, has_taken_over;
    byte members, mandate;
    byte horizon; /* the highest index that any node may take for committed on its authority */
    byte commit;  /* what it knows to be committed; kept only without HORIZON */
    byte promised;
    byte lease, reached /* the reader's, as far as it knows */
}
Leader leader[2]; /* by term, which is also the leader's node */

byte term, committed;
byte members = VOTERS; /* as committed */
byte in_new_term;      /* a set of voters */
byte bound[3];         /* each voter's pledge to the first leader */
byte barred;           /* at node 1: what is left of the second after a removal */
byte drifted, removals, restarts;
hidden byte i, slow;

/* The reader's node. */
byte lease, applied, published;
bool is_closed, is_returning, is_following;
bool is_replaying; /* since a restart, no grant has taken effect */
mtype = {NONE, ASKED, GRANTED, PROPOSED, LOST, DECIDED, RETURNED};
mtype request = NONE;
byte request_age, grant_ticks, grant_index;
bool is_reading; /* a read began after the COMMIT returned, and has passed the first of its two checks */

/* The writer. */
mtype write = NONE;
byte write_index, patience;
bool is_local, has_promise; /* is_local: it runs on the reader's node */

#define followed is_following /* the term of the leader that the reader asks */
#define is_settled(t) (leader[t].has_taken_over || !rule(TAKEOVER))

/* ---- Time ---- */

#define count_down(ticks, n) ticks = less(ticks, !has(slow, n))

inline forget_request() {
    request = NONE;
    request_age = 0;
    grant_ticks = 0;
    grant_index = 0
}

/* The clocks of the nodes in the set miss this tick. A remote writer's clock never does, which is the worst case. */
inline tick(set) {
    slow = set;
    for (i : 0 .. 2) {
        count_down(bound[i], i)
    }
    for (i : 0 .. 1) {
        count_down(leader[i].mandate, i);
        count_down(leader[i].lease, i)
    }
    count_down(barred, 1);
    count_down(lease, READER);
    patience = less(patience, !is_local || !has(slow, READER));
    if
    :: request == ASKED && rule(FROM_ASKING) && !has(slow, READER) -> request_age++
    :: request == GRANTED && rule(FROM_ASKING) -> count_down(grant_ticks, READER)
    :: else
    fi;
    if /* too late to give a lease */
    :: request_age >= MANDATE - rule(MARGIN) || (request == GRANTED && grant_ticks == 0) -> forget_request()
    :: else
    fi
}

#define DRIFT(n) d_step { !has(drifted, n) && size(drifted) < DRIFTS -> drifted = drifted | only(n); tick(only(n)) }

/* ---- Leaders ---- */

inline step_down(t) {
    leader[t].leads = false;
    leader[t].mandate = 0;
    leader[t].horizon = 0;
    leader[t].promised = 0;
    leader[t].lease = 0;
    leader[t].reached = 0
}

/* These nodes vote for node 1 or store its entries. The first leader goes on until it is one of them. */
inline enter_new_term(set) {
    in_new_term = in_new_term | (set) & VOTERS;
    if
    :: has(in_new_term, 0) -> step_down(0)
    :: else
    fi
}

inline decide() {
    write = DECIDED;
    patience = SECOND
}

/* The election and the barrier. A write that is not committed may survive them; otherwise the writer tries again. */
inline elect(set, survives) {
    term = 1;
    enter_new_term(set);
    has_promise = has_promise && !rule(SAME_TERM);
    if
    :: write == PROPOSED && survives -> committed = write_index; decide()
    :: write == PROPOSED && !survives -> write = LOST; write_index = 0
    :: else
    fi;
    committed++;
    leader[1].leads = true;
    leader[1].members = members;
    leader[1].horizon = committed;
    leader[1].commit = (rule(HORIZON) -> 0 : committed)
}

#define ELECT(set, survives) d_step { term < ELECTIONS && is_majority(set, members) -> elect(set, survives) }

#define may_take_over (ELECTIONS && !leader[1].has_taken_over)

/* Pledges to the second leader are not kept, since there is no third. */
#define CANVASS(set) d_step { \
    leader[0].leads && is_majority(set, leader[0].members) && ((set) & in_new_term) == 0 -> \
    leader[0].mandate = MANDATE; \
    for (i : 0 .. 2) { bound[i] = (has(set, i) && may_take_over -> PLEDGE : bound[i]) } \
    skip }

#define free_voters ((bound[0] == 0) | (bound[1] == 0) << 1 | (bound[2] == 0) << 2)

/* Forgetting what no longer matters saves states. */
inline end_takeover() {
    leader[1].has_taken_over = true;
    barred = 0;
    bound[0] = 0;
    bound[1] = 0;
    bound[2] = 0
}

inline follow() {
    enter_new_term(only(READER));
    is_following = true;
    lease = (rule(FOLLOWER_DROPS) -> 0 : lease);
    if
    :: rule(FOLLOWER_FORGETS) || request == ASKED -> forget_request()
    :: else
    fi
}

/* A deposed leader does not hear of a removal, unless it is needed: at most two voters are left, so all store it. */
#define REMOVE(n) d_step { \
    removals < REMOVALS && leader[term].leads && n != term && has(members, n) -> \
    removals++; \
    members = members & ~only(n); \
    leader[term].members = members; \
    if :: term == 1 && n != 3 -> enter_new_term(members) :: else fi; \
    barred = may_take_over * SECOND }

#define may_grant(t) \
    (leader[t].leads && (leader[t].mandate > 0 || !rule(WITHIN_MANDATE)) && \
     (has(leader[t].members, READER) || (removals > 0 && !rule(ONLY_MEMBERS))))

inline grant(t) {
    request = GRANTED;
    grant_ticks = (rule(WITHIN_MANDATE) -> leader[t].mandate : MANDATE);
    leader[t].lease = max(leader[t].lease, grant_ticks);
    grant_ticks = less((rule(MARGIN) -> despite_drift(grant_ticks) : grant_ticks), request_age);
    request_age = 0;
    grant_index = (rule(HORIZON) -> leader[t].horizon : leader[t].commit);
    grant_index = (rule(BEHIND_PROMISE) -> max(grant_index, leader[t].promised) : grant_index)
}

/* ---- The writer ---- */

/* A new leader may append during its takeover, as it does for a database that is younger than its term. */
inline propose(local_writer) {
    write = PROPOSED;
    write_index = committed + 1;
    is_local = local_writer;
    if
    :: is_settled(term) && (is_local || leader[term].lease == 0) ->
        has_promise = true;
        leader[term].promised = write_index
    :: else
    fi
}

#define PROPOSE(local_writer) d_step { \
    leader[term].leads && (write == NONE || (write == LOST && is_local == local_writer)) -> propose(local_writer) }

/* The writer may ask a deposed leader. */
#define gives_word(t) \
    (leader[t].mandate > 0 && is_settled(t) && (leader[t].horizon >= write_index || !rule(KNOWS_COMMIT)) && \
     (leader[t].lease == 0 || leader[t].reached >= write_index))
#define keeps_promise (has_promise && (!is_local || published >= write_index || !rule(PUBLISHED_HERE)))
#define may_return (gives_word(0) || gives_word(1) || keeps_promise || patience == 0 || !rule(WRITER_WAITS))

/* ---- The reader ---- */

/* Applying an entry publishes it or closes the slot, so the node has reached all that it has applied. */
#define may_take_effect (applied >= grant_index || !rule((lease > 0 -> RENEWAL_WAITS : GRANT_WAITS)))
#define first_check (rule(LEASE_THEN_SLOT) -> lease > 0 : !is_closed)
#define second_check (rule(LEASE_THEN_SLOT) -> !is_closed : lease > 0)

/* The new daemon applies the log again from where the replica is. Its connections are new. */
inline restart_reader() {
    lease = 0;
    applied = published;
    is_replaying = rule(RESTART_OPENS_NONE);
    forget_request();
    if
    :: READER <= term -> step_down(READER % 2)
    :: else
    fi
}

active proctype cluster() {
    d_step { leader[0].leads = true; leader[0].has_taken_over = true; leader[0].members = members }
    do
    :: d_step { tick(0) }
    :: DRIFT(0) :: DRIFT(1) :: DRIFT(READER)
    :: d_step { tick(!rule(BOOTTIME) * only(READER)) } /* the reader's machine is suspended */

    /* Mandates and the change of leader. */
    :: CANVASS(only(0) | only(1)) :: CANVASS(only(0) | only(2))
    :: d_step { leader[1].leads -> leader[1].mandate = MANDATE }
    :: ELECT(only(1) | only(0), true) :: ELECT(only(1) | only(2), true) :: ELECT(only(1) | only(2), false)
    :: d_step { term == 1 -> enter_new_term(VOTERS) }
    :: d_step { term == 1 && !is_following && has(members, READER) -> follow() }
    :: d_step { /* the other members have no lease, so they follow at the last moment */
        leader[1].leads && (is_following || !has(members, READER)) && (barred == 0 || !rule(NOT_EARLY)) ->
        enter_new_term(members);
        end_takeover()
    }
    :: d_step {
        leader[1].leads && is_majority(free_voters & in_new_term, members) && (barred == 0 || !rule(NOT_BY_PLEDGES)) ->
        end_takeover()
    }

    /* Members. */
    :: REMOVE(0) :: REMOVE(2) :: REMOVE(3)
    :: d_step { /* Raft uses a configuration before it is committed */
        READER == 3 && leader[0].leads && removals == 0 && !rule(ONLY_COMMITTED) ->
        leader[0].members = members | only(3)
    }
    :: d_step {
        READER == 3 && leader[term].leads && removals == 0 ->
        members = members | only(3);
        leader[term].members = members
    }
    :: d_step { /* node 1 restarts, and no longer knows when the last removal was */
        restarts < RESTARTS && term < ELECTIONS ->
        restarts++;
        barred = (rule(RESTART_BARS) -> SECOND : 0)
    }

    /* A lease. */
    :: d_step { request == NONE -> request = ASKED }
    :: d_step { request != NONE -> forget_request() } /* a message is lost */
    :: d_step {
        request == ASKED && may_grant(followed) && (!is_returning || !rule(RETURNS_IN_ORDER)) ->
        grant(followed)
    }
    :: d_step {
        request == GRANTED && grant_ticks > 0 && may_take_effect ->
        lease = max(lease, grant_ticks);
        is_replaying = false;
        forget_request()
    }
    :: d_step {
        RETURNS && lease > 0 ->
        lease = 0;
        is_returning = true;
        if
        :: rule(RETURNS_ALL) || request == ASKED -> forget_request()
        :: else
        fi
    }
    :: d_step { is_returning -> is_returning = false; leader[followed].lease = 0 }

    /* The reader's replica. */
    :: d_step { applied < committed && published == applied -> applied++; published++ }
    :: d_step { LARGE && applied < committed -> applied++; is_closed = true }
    :: d_step { published < applied -> published++ }
    :: d_step { is_closed && !is_replaying && (published == applied || !rule(SLOT_STAYS_CLOSED)) -> is_closed = false }
    :: d_step {
        leader[followed].leads && write_index > 0 && applied >= write_index ->
        leader[followed].reached = write_index
    }
    :: d_step { restarts < RESTARTS -> restarts++; restart_reader() }

    /* The write. A follower may know of the commit before the leader does. */
    :: PROPOSE(false) :: PROPOSE(true)
    :: d_step {
        write == PROPOSED && leader[term].leads ->
        committed = write_index;
        leader[term].horizon = committed;
        decide()
    }
    :: d_step { !rule(HORIZON) -> leader[term].commit = leader[term].horizon }
    :: d_step {
        write == DECIDED && may_return ->
        write = RETURNED;
        patience = 0;
        is_local = false;
        has_promise = false
    }

    /* A read. It takes its snapshot after both checks. */
    :: d_step { write == RETURNED && first_check -> is_reading = true }
    :: d_step { is_reading && second_check -> assert(published >= write_index); is_reading = false }
    od
}
