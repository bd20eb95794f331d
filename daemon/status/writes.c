/* Do writes work? See writes.h. The rules mirror those by which a write lock is refused: in
 * writers/turn.c on the client's node, and in leader/leader_lock.c on the leader. */
#include "daemon/status/writes.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "daemon/status/sickness.h"

static const struct
{
    const char *name, *headline;
} states[] = {
    [WRITES_WORK] = {"work", "Writes work"},
    [WRITES_WORK_PARTLY] = {"work_partly", "Writes work, but not to every database"},
    [WRITES_WAIT] = {"wait", "Writes are waiting"},
    [WRITES_FAIL_HERE] = {"fail_here", "Writes fail on this node"},
    [WRITES_FAIL] = {"fail", "Writes fail on all nodes"},
    [WRITES_UNKNOWN] = {"unknown", "Writes may be failing"},
};

/* Of the voters. A lame duck counts like any other: it votes, and leads if no other can. */
struct census
{
    unsigned there;      /* that answer */
    unsigned hung;       /* of these, whose disk hangs */
    unsigned lacking;    /* of these, that lack pages */
    unsigned with_room;  /* of these, that take more of the log */
    unsigned electors;   /* a bit for each able one that can make the connections for an election */
    unsigned could_lead; /* a bit for each able one whose disk is not low */
    const struct member_status *self, *leader;
    bool has_successor; /* a leader that is short of room would hand over */
    uint32_t led;       /* another member that says it has a leader; 0: none */
};

static struct census count(const struct node_status *s, struct writes_verdict *v)
{
    struct census c = {0};

    for (unsigned i = 0; i < s->n_members; i++) {
        const struct member_status *m = &s->members[i];
        bool has_room = m->connected && (m->leader || !m->no_room);
        bool is_able = has_room && s->leader_ready && m->leader_term == s->term &&
                       !ailment_stops_storing(m->ailment) && m->lack.n_databases == 0 &&
                       m->troubles.shortage != SHORTAGE_DISK_FAILS;

        c.self = m->self ? m : c.self;
        c.leader = m->leader ? m : c.leader;
        c.led = !m->self && m->connected && m->leader_term != 0 ? m->id : c.led;
        if (m->votes) {
            v->voters++;
            v->able += is_able;
            c.there += m->connected;
            c.with_room += has_room;
            c.lacking += m->lack.n_databases > 0;
            c.hung += m->ailment == AILMENT_DISK_HANGS;
            c.electors |= (unsigned)(is_able && m->ailment == AILMENT_NONE) << i;
            c.could_lead |= (unsigned)(is_able && !m->disk_low) << i;
            c.has_successor |= has_room && !m->leader && !m->lame_duck && m->disk_roomy &&
                               m->ailment == AILMENT_NONE && m->lack.n_databases == 0;
        }
    }
    v->needed = v->voters / 2 + 1;
    return c;
}

__attribute__((format(printf, 3, 4)))
static void say(struct writes_verdict *v, enum writes state, const char *fmt, ...)
{
    va_list args;

    v->state = state;
    va_start(args, fmt);
    vsnprintf(v->why, sizeof v->why, fmt, args);
    va_end(args);
}

static void judge_without_leader(const struct node_status *s, const struct census *c,
                                 struct writes_verdict *v)
{
    if (v->voters == 0 || s->standing != STANDING_MEMBER) {
        say(v, WRITES_FAIL_HERE, "This node is not part of a running cluster: %s.", s->verdict.reason);
    } else if (c->there < v->needed && v->voters == 2) {
        say(v, WRITES_FAIL_HERE, "No majority: this node reaches %u of 2 voters, and writes need both.", c->there);
    } else if (c->there < v->needed) {
        say(v, WRITES_FAIL_HERE,
            "No majority: this node reaches %u of %u voters, and writes need %u. If the others are "
            "down, no node can write. If this node is cut off, they may still write: see their pages.",
            c->there, v->voters, v->needed);
    } else if (s->leader_id != 0) {
        say(v, WRITES_WAIT, "Node %" PRIu32 " leads, but %s.", s->leader_id,
            s->leader_id == s->id ? "is not ready yet" : "this node has not caught up with it yet");
    } else if (c->led != 0) {
        say(v, WRITES_WAIT, "This node hears no leader. Node %" PRIu32 " says that it has one: if this "
            "lasts, check the network between this node and the leader.", c->led);
    } else {
        say(v, WRITES_WAIT, "A leader is being elected: %u of %u voters answer. That takes about a "
            "second.", c->there, v->voters);
    }
}

static bool has_blocked_database(const struct node_status *s)
{
    for (unsigned i = 0; i < s->n_databases; i++) {
        if (s->databases[i].verdict.blocks_writes) {
            return true;
        }
    }
    return s->summary.behind > 0;
}

static bool has_long_lock(const struct node_status *s)
{
    for (unsigned i = 0; i < s->n_members; i++) {
        if (s->members[i].blocker.pid != 0 && !s->members[i].blocker.is_stuck) {
            return true;
        }
    }
    return false;
}

/* The cluster takes writes, as far as can be seen. Does this node? */
static void judge_this_node(const struct node_status *s, struct writes_verdict *v)
{
    if (s->verdict.obstacle == OBSTACLE_LEFT_BEHIND) {
        say(v, WRITES_WAIT, "This node's writers wait until it has caught up. Write through another node.");
    } else if (has_long_lock(s)) {
        say(v, WRITES_WORK_PARTLY, "A database is locked.");
    } else if (has_blocked_database(s)) {
        say(v, WRITES_WORK_PARTLY, "A database on this node is stuck, is being repaired, is held by a "
            "process, or waits for a decision.");
    } else if (s->lame_duck.on) {
        say(v, WRITES_WORK, "This node is out of service. Its applications write through the leader, "
            "node %" PRIu32 ".", s->leader_id);
    } else if (v->voters == 1) {
        say(v, WRITES_WORK, "Node %" PRIu32 " is the only voter. It takes three to survive a failure.", s->leader_id);
    } else if (v->voters == 2) {
        say(v, WRITES_WORK, "Node %" PRIu32 " leads. Writes need both voters: add a third to survive a failure.",
            s->leader_id);
    } else {
        say(v, WRITES_WORK, "Node %" PRIu32 " leads. %u of %u voters take part, and writes need %u.",
            s->leader_id, v->able, v->voters, v->needed);
    }
}

static void judge_with_leader(const struct node_status *s, const struct census *c, struct writes_verdict *v)
{
    bool is_leader = c->leader->self;
    bool is_short = is_leader ? s->disk_low || s->log_is_over : c->leader->disk_low || c->leader->no_room;

    if (c->there >= v->needed && c->with_room < v->needed) {
        say(v, WRITES_FAIL, "Only %u of %u voters answer and have free space, and writes need %u.",
            c->with_room, v->voters, v->needed);
    } else if (is_leader && is_short && !c->has_successor) {
        say(v, WRITES_FAIL, "This node leads, %s, and no other node can take over.",
            s->disk_low ? "its disk is full" : "its log cannot be compacted");
    } else if (c->leader->troubles.disk_is_low && !c->has_successor && c->there == v->voters) {
        say(v, WRITES_FAIL, "Node %" PRIu32 " leads, its disk is full, and no other node can take over.", s->leader_id);
    } else if (s->disk_low && !s->lame_duck.on) {
        say(v, WRITES_FAIL_HERE, "This node's disk is full. %s",
            c->could_lead > 0 ? "Write through a node that has room."
                              : "The other voters seem to have no more room: see their pages.");
    } else if (v->able < v->needed && v->able + c->lacking >= v->needed) {
        say(v, WRITES_WAIT, "Only %u of %u voters can count for a commit, and writes need %u.", v->able,
            v->voters, v->needed);
    } else if (c->leader->lack.n_databases > 0) {
        say(v, WRITES_WAIT, "Node %" PRIu32 " leads, and must fetch pages or hand over.", s->leader_id);
    } else if (v->able < v->needed) {
        say(v, WRITES_UNKNOWN, "Node %" PRIu32 " leads, but this node sees only %u of %u voters take "
            "part, and writes need %u.", s->leader_id, v->able, v->voters, v->needed);
    } else if (is_short && !c->has_successor) {
        say(v, WRITES_UNKNOWN, "The leader, node %" PRIu32 ", is low on disk space, and no other node can "
            "take over. Its page says whether it still takes writes.", s->leader_id);
    } else if (!is_leader && (c->leader->no_room || c->leader->troubles.disk_is_low)) {
        say(v, WRITES_UNKNOWN, "The leader, node %" PRIu32 ", has no room, and has not handed over "
            "yet. Its page says whether it still takes writes.", s->leader_id);
    } else {
        judge_this_node(s, v);
    }
}

/* A bit for each member with which this one has no link, or could make none again. */
static unsigned out_of_reach(const struct node_status *s, const struct member_status *m)
{
    unsigned others = m->cut_from;

    for (unsigned k = 0; k < s->n_members; k++) {
        others |= (unsigned)members_distrust(m, &s->members[k]) << k;
    }
    return others;
}

/* Could these voters elect a leader? It needs room, and links to a majority. */
static bool can_elect(const struct node_status *s, const struct census *c, unsigned left, unsigned needed)
{
    for (unsigned i = 0; i < s->n_members; i++) {
        if (((left & c->could_lead) >> i & 1) != 0 &&
            (unsigned)__builtin_popcount(left & ~out_of_reach(s, &s->members[i])) >= needed) {
            return true;
        }
    }
    return false;
}

/* Tries every set of voters that could fail: there are at most 2^MEMBERS_MAX. */
static void judge_margin(const struct node_status *s, const struct census *c, struct writes_verdict *v)
{
    if (v->state == WRITES_FAIL || v->state == WRITES_UNKNOWN || v->able < v->needed ||
        c->could_lead == 0) {
        return;
    }
    v->may_fail = __builtin_popcount(c->electors);
    for (unsigned failed = c->electors; failed != 0; failed = (failed - 1) & c->electors) {
        if (__builtin_popcount(failed) <= v->may_fail &&
            !can_elect(s, c, c->electors & ~failed, v->needed)) {
            v->may_fail = __builtin_popcount(failed) - 1;
        }
    }
    if (v->may_fail == 0) {
        snprintf(v->margin, sizeof v->margin, "No more nodes may fail");
    } else {
        snprintf(v->margin, sizeof v->margin, "%d more node%s may fail", v->may_fail,
                 v->may_fail > 1 ? "s" : "");
    }
}

/* A disk that hangs overrules all else, also an election: that needs disks too. */
static void judge_disks(const struct census *c, struct writes_verdict *v)
{
    bool is_leader = c->leader != NULL && c->leader->self;

    if (c->hung > 0 && (is_leader ? c->there : v->voters) - c->hung < v->needed) {
        say(v, WRITES_FAIL, "Only %u of %u voters can store anything, and writes need %u.",
            c->there - c->hung, v->voters, v->needed);
    } else if (c->self != NULL && c->self->ailment == AILMENT_DISK_HANGS) {
        say(v, WRITES_FAIL_HERE, "Try another node.");
    } else if (c->hung > 0 && c->there - c->hung < v->needed && c->leader == NULL) {
        say(v, WRITES_FAIL_HERE, "No majority: this node reaches %u of %u voters that can store "
            "anything, and writes need %u.", c->there - c->hung, v->voters, v->needed);
    }
}

/* As many as fit. */
static void name_sickness(void *data, const struct problem *p)
{
    struct writes_verdict *v = data;
    size_t at = strlen(v->why), room = sizeof v->why - at;

    if ((size_t)snprintf(v->why + at, room, " Node %" PRIu32 " %s.", p->node, p->why) >= room) {
        v->why[at] = '\0';
    }
}

void judge_writes(const struct node_status *s, struct writes_verdict *v)
{
    struct census c;

    *v = (struct writes_verdict){.may_fail = -1};
    c = count(s, v);
    if (s->leader_ready && c.leader != NULL) {
        judge_with_leader(s, &c, v);
        judge_margin(s, &c, v);
    } else {
        judge_without_leader(s, &c, v);
    }
    judge_disks(&c, v);
    sickness_each(s, name_sickness, v);
    v->name = states[v->state].name;
    v->headline = states[v->state].headline;
}
