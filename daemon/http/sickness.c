/* See sickness.h. */
#include "daemon/http/sickness.h"

#include <stdarg.h>
#include <stdio.h>

struct listener
{
    problem_cb *cb;
    void *data;
    unsigned n;
};

/* "node 2", followed by fmt. */
__attribute__((format(printf, 4, 5)))
static void tell(struct listener *l, const struct member_status *m, struct problem p, const char *fmt, ...)
{
    char name[24], why[LACK_TEXT_BYTES];
    va_list args;

    va_start(args, fmt);
    vsnprintf(why, sizeof why, fmt, args);
    va_end(args);
    snprintf(name, sizeof name, "node %u", m->id);
    p.check = name;
    p.why = why;
    p.node = m->id;
    p.fix.member = m;
    l->n++;
    if (l->cb != NULL) {
        l->cb(l->data, &p);
    }
}

static void tell_ailment(struct listener *l, const struct node_status *s, const struct member_status *m)
{
    struct problem p = {.cause = ailment_name(m->ailment), .serious = true};

    switch (m->ailment) {
        case AILMENT_NONE:
            break;
        case AILMENT_CERTIFICATE:
            p.remedy = "make and install a new one with 'flotilla cert'";
            p.fix.kind = FIX_CERTIFICATE;
            tell(l, m, p, "has a certificate that has expired, and cannot open new connections");
            break;
        case AILMENT_BEHIND:
            p.remedy = "if it does not catch up, check the network between them, and that machine's load";
            p.fix.kind = FIX_LINK;
            p.peer = s->leader_id;
            tell(l, m, p, "is seconds behind: its link with the leader, node %u, is slow", p.peer);
            break;
        case AILMENT_DISK_SLOW:
            p.remedy = "if it does not catch up, check that disk and what else uses it";
            p.fix.kind = FIX_DISK;
            tell(l, m, p, "is seconds behind: its disk is slow");
            break;
        case AILMENT_DISK_HANGS:
            p.remedy = "check that disk; the node resumes when it answers";
            p.fix.kind = FIX_DISK;
            tell(l, m, p, "stores nothing: its disk hangs");
            break;
        case AILMENT_SILENT:
            p.remedy = "if the disk is the cause, its log says daemon_waits_for_disk";
            p.fix.kind = FIX_DISK;
            tell(l, m, p, "does not answer, although its machine was still reachable: its disk "
                 "hangs, or its daemon is stopped");
            break;
    }
}

static void tell_lack(struct listener *l, const struct member_status *m)
{
    struct problem p = {.cause = "lacks_pages",
                        .remedy = "it counts for commits again once it has them; keep the other nodes running",
                        .fix.kind = FIX_LOG};
    char text[LACK_TEXT_BYTES];

    if (m->lack.n_databases > 0) {
        tell(l, m, p, "%s", lack_text(&m->lack, text));
    }
}

static void tell_blocker(struct listener *l, const struct member_status *m)
{
    const struct blocker *b = &m->blocker;
    struct problem p = {.fix = {.kind = FIX_BLOCKER, .pid = b->pid}};

    if (b->pid != 0 && b->is_stuck) {
        p.cause = "client_stuck";
        p.remedy = "continue or end that process";
        tell(l, m, p, "cannot update %s: process %u is stuck in a transaction there", b->database, b->pid);
    } else if (b->pid != 0) {
        p.cause = "lock_held";
        p.remedy = "wait for it, or end that process, which rolls its transaction back";
        tell(l, m, p, "keeps other writers of %s waiting: its process %u holds the write lock",
             b->database, b->pid);
    }
}

unsigned sickness_each(const struct node_status *s, problem_cb *cb, void *data)
{
    struct listener l = {cb, data, 0};

    for (unsigned i = 0; i < s->n_members; i++) {
        const struct member_status *m = &s->members[i];

        tell_ailment(&l, s, m);
        for (unsigned k = 0; k < s->n_members; k++) {
            struct problem p = {.cause = "link_down",
                                .peer = s->members[k].id,
                                .remedy = "check the network and the firewalls between them",
                                .fix.kind = FIX_LINK};

            if ((m->cut_from >> k & 1) != 0 && m->id < p.peer) {
                tell(&l, m, p, "has no link with node %u, although both are running", p.peer);
            }
        }
        if (m->ailment != AILMENT_DISK_HANGS || !m->blocker.is_stuck) { /* else the disk is to blame */
            tell_blocker(&l, m);
        }
        tell_lack(&l, m);
    }
    return l.n;
}
