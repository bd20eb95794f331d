/* Rides and careful transactions. README.md has the bounds.
 *
 * A follower proposes a GROUP to the first leader. On that leader's node a RIDER is written behind it, and a CAREFUL
 * transaction behind those. A stranger on a third node may write once, and the follower runs its statement again if
 * it hears "lost". The leader may be replaced, and the daemon of the riders' node may die.
 *
 * A request and its answer are one step, which may come at any time or never, and the answer may be lost. Raft is
 * one log, of which the next leader keeps any part that includes what is committed. */

/* The rules. WITHOUT names the one to leave out. */
#define BEHIND_ITS_BASE 1 /* a leader takes a transaction only behind the one that it was written on */
#define LOOKS_FIRST 2     /* and looks for it in its log before it refuses it */
#define READY_FIRST 3     /* once all of that log is committed */
#define ONLY_ASKS 4       /* the riders' daemon asks for the group's outcome, and never proposes it */
#define GUEST_ONLY_ASKS 5 /* nor does a guest */
#define FRAMES_GO 6       /* who calls the riders lost removes their frames first */
#define WAITS 7           /* a careful transaction waits where it would read a pending page */
#define GROUP_COUNTS 8    /* the group's pages are among those */
#define ROOT_COUNTS 9     /* and so is the root of a b-tree where it has appended among pending rows */
#define FAILS_IF_LOST 10  /* it reads no more if it has waited in vain */
#ifndef WITHOUT
#define WITHOUT 0
#endif
#define rule(r) (WITHOUT != (r))

#ifndef ELECTIONS
#define ELECTIONS 2
#endif

/* Transactions, and sets of them. The first three are the riders' WAL, in this order. */
#define NONE 0
#define GROUP 1
#define RIDER 2
#define CAREFUL 3
#define RERUN 4
#define STRANGER 5
#define only(t) (1 << (t))
#define has(set, t) (((set) >> (t)) & 1)
#define up_to(t) ((only((t) + 1) - 1) & ~1)

byte entries[6], length, committed; /* the log */
byte in_log, is_committed;          /* its two sets */
byte base[6];                       /* on which transaction each was written */
byte called_lost;
byte term, inherited; /* the length of the log when this term began */
bool is_locked; /* by the stranger */
#define tail (length > 0 -> entries[length - 1] : NONE)
#define is_ready (committed >= inherited || !rule(READY_FIRST))

byte proposing = GROUP; /* the follower */

/* The riders' node. */
byte written, published; /* the last transaction in its WAL, and the last that readers see */
bool has_frames, has_daemon = true;
bool has_given_up;       /* its daemon */

/* Two b-trees. A transaction adds a row to one of them, and the careful one may move rows to a new page. */
bit rider_tree; /* the group's is 0 */
bool is_open, is_doomed;
byte moved; /* a set of trees */
#define rows(t) (((t) == 0 -> only(GROUP) : 0) | ((t) == rider_tree -> only(RIDER) : 0))
#define pending (up_to(written) & ~up_to(published) & (rule(GROUP_COUNTS) -> 255 : ~only(GROUP)))
#define is_met(t) (has(moved, t) -> rule(ROOT_COUNTS) && pending != 0 : (rows(t) & pending) != 0)

mtype = {TAKEN, COMMITTED, LOST};
mtype answer;
hidden byte next;

inline call_lost(set) {
    called_lost = called_lost | (set);
    assert((called_lost & is_committed) == 0)
}

inline append(t) {
    assert(!has(in_log, t));
    entries[length] = t;
    length++;
    in_log = in_log | only(t)
}

/* The leader's part. */
inline propose(t, may_take) {
    if
    :: has(in_log, t) && rule(LOOKS_FIRST) && committed >= inherited ->
        answer = (has(is_committed, t) -> COMMITTED : TAKEN)
    :: else ->
        if
        :: may_take && !is_locked && (tail == base[t] || !rule(BEHIND_ITS_BASE)) ->
            append(t);
            answer = TAKEN
        :: else -> answer = LOST
        fi
    fi
}

/* The daemon or a guest takes the next step for the first pending transaction. Each client that has written behind
 * it may be the one that hears "lost", while another has yet to look. */
inline finish(may_take_group) {
    propose(published + 1, (published > 0 || may_take_group));
    if
    :: answer == COMMITTED -> published++
    :: answer == LOST ->
        call_lost(up_to(written) & ~up_to(published) & ~only(GROUP));
        has_frames = !rule(FRAMES_GO);
        has_given_up = true
    :: skip
    fi;
    answer = 0
}

inline read(t) {
    if
    :: is_doomed && rule(FAILS_IF_LOST)
    :: !is_doomed && is_met(t) && rule(WAITS) -> is_doomed = has_given_up /* else it tries again */
    :: else -> assert((rows(t) & ~is_committed) == 0)
    fi
}

active proctype cluster() {
end:
    do
    /* Raft */
    :: d_step {
        committed < length ->
        assert(base[entries[committed]] == (committed > 0 -> entries[committed - 1] : NONE));
        is_committed = is_committed | only(entries[committed]);
        assert((called_lost & is_committed) == 0);
        committed++
    }
    :: atomic {
        term < ELECTIONS ->
        do
        :: length > committed -> length--; in_log = in_log & ~only(entries[length]); entries[length] = NONE
        :: break
        od;
        term++;
        inherited = length;
        is_locked = false
    }

    /* The follower sends its proposal until it hears a verdict. */
    :: atomic {
        proposing != NONE && is_ready ->
        propose(proposing, true);
        if
        :: answer == COMMITTED -> proposing = NONE
        :: answer == LOST -> call_lost(only(proposing)); proposing = NONE
        :: skip
        fi;
        answer = 0
    }
    :: d_step {
        proposing == NONE && has(called_lost, GROUP) && !has(called_lost | in_log, RERUN) && committed == length &&
            !is_locked ->
        base[RERUN] = tail;
        proposing = RERUN
    }

    /* The stranger commits or rolls back. */
    :: d_step { !is_locked && committed == length && term > 0 && !has(in_log, STRANGER) -> is_locked = true }
    :: d_step { is_locked -> is_locked = false }
    :: d_step { is_locked -> base[STRANGER] = tail; append(STRANGER); is_locked = false }

    /* The riders' node writes. */
    :: atomic {
        written == NONE && term == 0 && tail == GROUP && has_daemon ->
        written = GROUP;
        has_frames = true
    }
    :: atomic {
        written == GROUP && !is_open && has_daemon && !has_given_up ->
        written = RIDER;
        base[RIDER] = GROUP;
        if :: rider_tree = 0 :: rider_tree = 1 fi
    }
    :: d_step { written == RIDER && !is_open && has_daemon && !has_given_up -> is_open = true }
    :: atomic { is_open -> read(0) }
    :: atomic { is_open -> read(1) }
    :: atomic {
        is_open && !is_doomed ->
        if :: moved = moved | 1 :: moved = moved | 2 fi
    }
    :: d_step {
        is_open && !is_doomed && !has_given_up ->
        written = CAREFUL;
        base[CAREFUL] = RIDER;
        is_open = false;
        moved = 0
    }

    /* It appends riders while it leads, and finishes what is pending. */
    :: d_step { term == 0 && has_daemon && tail != NONE && tail < written -> next = tail + 1; append(next) }
    :: atomic { has_daemon && !has_given_up && published < written && is_ready -> finish(!rule(ONLY_ASKS)) }
    :: d_step { has_daemon -> has_daemon = false }
    :: atomic {
        !has_daemon && has_frames && published < written && term > 0 && is_ready ->
        finish(!rule(GUEST_ONLY_ASKS))
    }
    od
}
