/* See sickness.h. */
#include "daemon/status/sickness.h"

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
    char name[24], why[WIRE_STR_MAX + 160];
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

    if (m->rollback == ROLLBACK_BEHIND) {
        tell(l, m,
             (struct problem){.cause = "rolled_back",
                              .remedy = "it catches up by itself; keep the other nodes running until then",
                              .serious = true,
                              .fix.kind = FIX_LOG},
             "has lost writes that it had acknowledged: its disk was rolled back");
        if (m->ailment == AILMENT_BEHIND) {
            return;
        }
    }
    switch (m->ailment) {
        case AILMENT_NONE:
            break;
        case AILMENT_CERTIFICATE:
            if (s->encryption.has_expired && s->encryption.authority_expires_ms == s->encryption.expires_ms) {
                p.remedy = "a new certificate does not help: see \"An expired authority\" in security.md";
                p.fix.kind = FIX_LOG;
                tell(l, m, p, "cannot open new connections: the cluster's authority has expired");
                break;
            }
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

static const struct
{
    const char *cause;
    enum fix_kind fix;
    const char *text, *remedy;
} shortages[SHORTAGES] = {
    [SHORTAGE_INODES] = {"no_files", FIX_INODES, "cannot make files: its disk is out of inodes",
                         "delete some files outside the node's directory, or grow the file system"},
    [SHORTAGE_ACCESS] = {"no_files", FIX_LOG, "cannot make files: its directory is not writable",
                         "give the directory back to the daemon's user, or remount the disk read-write"},
    [SHORTAGE_DESCRIPTORS] = {"no_files", FIX_LOG, "cannot open files: it is out of descriptors",
                              "raise the daemon's limit (ulimit -Hn, LimitNOFILE), or have fewer clients"},
    [SHORTAGE_PROCESSES] = {"no_processes", FIX_LOG,
                            "cannot start processes or threads, which SQL over HTTP and streams of changes need",
                            "raise the daemon's limit (ulimit -u, TasksMax, pids.max), or free some memory"},
    [SHORTAGE_DISK_FAILS] = {"disk_fails", FIX_DISK, "cannot write files: its disk answers with errors",
                             "check that disk and its file system; if it is broken, replace the node"},
    [SHORTAGE_PROGRAM] = {"no_processes", FIX_LOG,
                          "cannot run flotilla-worker, which SQL over HTTP and streams of changes need",
                          "make that program executable; if it or its SQLite was changed, reinstall it and restart"}};

const char *shortage_text(enum shortage s)
{
    return shortages[s].text;
}

const char *shortage_remedy(enum shortage s)
{
    return shortages[s].remedy;
}

static const char *and_more(uint32_t n, char out[32])
{
    snprintf(out, 32, " and %u more", n - 1);
    return n > 1 ? out : "";
}

static void tell_troubles(struct listener *l, const struct member_status *m)
{
    const struct troubles *t = &m->troubles;
    struct problem p = {.serious = true, .fix.kind = FIX_LOG};
    char more[32];

    if (t->n_stuck > 0 && !ailment_stops_storing(m->ailment) && !m->blocker.is_stuck && m->lack.n_databases == 0) {
        p.cause = "replica_stuck"; /* and no other sickness is the cause */
        p.remedy = "that node's status and log say why";
        tell(l, m, p, "cannot keep its copy of %s%s up to date", t->stuck, and_more(t->n_stuck, more));
    }
    if (t->n_set_aside > 0) {
        p.cause = "commits_set_aside";
        p.remedy = "this may be their only copy: take out what you need, then move it out of the node's directory";
        tell(l, m, p, "has set aside commits that the cluster has lost: %s%s", t->set_aside,
             and_more(t->n_set_aside, more));
    }
    if (t->shortage != SHORTAGE_NONE) {
        p.cause = shortages[t->shortage].cause;
        p.remedy = shortage_remedy(t->shortage);
        p.fix.kind = shortages[t->shortage].fix;
        tell(l, m, p, "%s", shortage_text(t->shortage));
    }
}

static void tell_pair(struct listener *l, const struct member_status *m, const struct member_status *other, bool is_cut)
{
    struct problem p = {.peer = other->id};

    if (members_distrust(m, other)) {
        p.cause = "rotation_missed";
        p.remedy = "install the current authority or certificate on the node that was left out; see security.md";
        p.fix.kind = FIX_LOG;
        tell(l, m, p, "cannot connect to node %u anew: one of them has missed a rotation of the authority", p.peer);
    } else if (is_cut) {
        p.cause = "link_down";
        p.remedy = "check the network and the firewalls between them";
        p.fix.kind = FIX_LINK;
        tell(l, m, p, "has no link with node %u, although both are running", p.peer);
    }
}

unsigned sickness_each(const struct node_status *s, problem_cb *cb, void *data)
{
    struct listener l = {cb, data, 0};

    for (unsigned i = 0; i < s->n_members; i++) {
        const struct member_status *m = &s->members[i];

        tell_ailment(&l, s, m);
        for (unsigned k = 0; k < s->n_members; k++) {
            if (m->id < s->members[k].id) {
                tell_pair(&l, m, &s->members[k], (m->cut_from >> k & 1) != 0);
            }
        }
        if (m->ailment != AILMENT_DISK_HANGS || !m->blocker.is_stuck) { /* else the disk is to blame */
            tell_blocker(&l, m);
        }
        tell_lack(&l, m);
        tell_troubles(&l, m);
    }
    return l.n;
}
