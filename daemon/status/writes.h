/* Do writes work, and how many more nodes may fail? "writes" in /status, and the first lines of the
 * page. A pure function of the node's status.
 *
 * A node says only what it can know. Without a majority in reach it cannot tell whether the others
 * are down or it is cut off, so it speaks for itself. */
#ifndef FLOTILLA_WRITES_H
#define FLOTILLA_WRITES_H

#include "daemon/status/status.h"

enum writes {
    WRITES_WORK,
    WRITES_WORK_PARTLY, /* not to all of this node's databases */
    WRITES_WAIT,        /* a majority is there; a leader or pages are not, or not for this node */
    WRITES_FAIL_HERE,   /* they may work on other nodes */
    WRITES_FAIL,        /* on all nodes */
    WRITES_UNKNOWN      /* only the leader can tell */
};

struct writes_verdict
{
    enum writes state;
    int may_fail; /* whichever they are, and some node still takes writes; -1: not known */
    unsigned voters, needed;
    unsigned able; /* voters that answer, follow the leader, lack no pages and have lately stored what it sent */
    const char *name, *headline; /* of the state: for programs, for people */
    char margin[48];             /* may_fail in words; "": not known */
    char why[READY_REASON_BYTES + 64];
};

void judge_writes(const struct node_status *s, struct writes_verdict *v);

#endif
