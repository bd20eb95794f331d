/* See checks.h. */
#include "daemon/status/checks.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "lib/base/error.h"
#include "daemon/status/notices.h"
#include "daemon/status/sickness.h"

#define RENEW "make and install a new certificate with 'flotilla cert'"

/* The lines of one answer. */
struct checks
{
    FILE *f; /* writes into text */
    char *text;
    size_t n;
    problem_cb *cb; /* instead of lines */
    void *data;
    enum detail detail;
};

/* What to do, in words and in commands. */
struct remedy
{
    const char *text; /* NULL: the reason says it */
    struct fix fix;
};
#define REMEDY(words, ...) (&(struct remedy){words, {.kind = __VA_ARGS__}})

/* why is used when the check is not passed, and remedy, if there is one. mark: '-' failed,
 * '!' a warning. */
static void check(struct checks *c, const char *name, bool passed, char mark, const char *why,
                  const struct remedy *remedy)
{
    struct remedy r = remedy != NULL ? *remedy : (struct remedy){0};
    bool advise = r.text != NULL && c->detail == ALL_CHECKS;

    if (!passed && c->cb != NULL) {
        c->cb(c->data, &(struct problem){.check = name, .why = why, .remedy = r.text,
                                         .serious = mark == '-', .fix = r.fix});
    } else if (!passed && c->detail >= WHAT_FAILS) {
        fprintf(c->f, "[%c]%s %s%s%s\n", mark, name, why, advise ? "; " : "",
                advise ? r.text : "");
    } else if (passed && c->detail == ALL_CHECKS && c->cb == NULL) {
        fprintf(c->f, "[+]%s ok\n", name);
    }
}

/* ---- This node ------------------------------------------------------------------------------- */

static void check_leader(struct checks *c, const struct node_status *s,
                         char mark)
{
    char why[256];

    snprintf(why, sizeof why, "unknown: this node is %s in term %" PRIu64
             ", and no leader was heard from",
             s->raft_state != NULL ? s->raft_state : "starting", s->term);
    check(c, "leader", s->leader_id != 0, mark, why,
          REMEDY("if this lasts more than a few seconds, start the nodes that are down: more than half "
                 "must run. If they are lost for good, see 'No majority' in troubleshooting.md", FIX_MAJORITY));
}

static void check_disk(struct checks *c, const struct node_status *s)
{
    char why[128];

    snprintf(why, sizeof why,
             "low: %" PRIu64 " bytes free, writes are refused",
             s->free_bytes);
    if (s->disk_hangs || (s->disk_fails && !s->disk_low)) {
        return; /* it is not "ok", and is named as a sickness */
    }
    check(c, "disk", !s->disk_low, '!', why,
          REMEDY("free some space outside the node's directory", FIX_ROOM));
}

/* check_held names a client that is to blame. */
static bool has_own_problem(const struct db_status *d)
{
    return d->verdict.health == DB_DESYNCED || (d->verdict.is_stuck && d->stuck_pid == 0);
}

static void check_databases(struct checks *c, const struct node_status *s,
                            char mark)
{
    char name[sizeof "database " + DB_NAME_MAX];

    for (unsigned i = 0; i < s->n_databases; i++) {
        const struct db_status *d = &s->databases[i];
        const struct replica_verdict *v = &d->verdict;
        char why[96];

        snprintf(name, sizeof name, "database %s", d->name);
        snprintf(why, sizeof why, "%s: %s", v->health == DB_DESYNCED ? "desynced" : "stuck", v->state);
        check(c, name, !has_own_problem(d), v->condition == CONDITION_IMPAIRED ? '!' : mark, why,
              d->copies.n == 0 ? REMEDY(v->remedy, FIX_LOG) : REMEDY(NULL, FIX_DECIDE, .database = d));
    }
}

/* By a client that sits in a write transaction which is over. */
static void check_held(struct checks *c, const struct node_status *s)
{
    char name[sizeof "database " + DB_NAME_MAX], why[64];

    for (unsigned i = 0; i < s->n_databases; i++) {
        const struct db_status *d = &s->databases[i];

        if (d->stuck_pid != 0 && c->detail == ALL_CHECKS) {
            snprintf(name, sizeof name, "database %s", d->name);
            snprintf(why, sizeof why, "held by process %" PRIu32, d->stuck_pid);
            check(c, name, false, '!', why,
                  REMEDY("resume or kill that process", FIX_HELD, .database = d));
        }
    }
}

static void check_encryption(struct checks *c, const struct node_status *s)
{
    const struct encryption_status *e = &s->encryption;
    int64_t days = (e->expires_ms / 1000 - time(NULL)) / 86400;
    char why[160];

    if (c->detail != ALL_CHECKS) {
        return;
    }
    if (e->open || e->required) {
        check(c, "encryption", e->required, '!',
              e->certificate ? "not required yet: whoever reaches this node's ports can read and "
                               "change everything; see 'flotilla cert require'"
                             : "none: whoever reaches this node's ports can read and change "
                               "everything; see 'flotilla cert --help'",
              NULL);
    } else if (c->cb == NULL) {
        fprintf(c->f, "[+]encryption %s: this node listens on loopback only, and serves the owner "
                "and the group of its directory\n", e->certificate ? "not required" : "none");
    }
    if (e->certificate && !e->has_expired) { /* else it is a sickness */
        bool of_authority = e->authority_expires_ms == e->expires_ms;

        snprintf(why, sizeof why, "expires in %" PRId64 " days: %s", days,
                 of_authority ? "replace it with 'flotilla cert rotate'" : RENEW);
        check(c, of_authority ? "authority" : "certificate", days >= CERTIFICATE_WARN_DAYS, '!', why,
              of_authority ? NULL : REMEDY(NULL, FIX_CERTIFICATE));
    }
}

static void check_history(struct checks *c, const struct node_status *s)
{
    const struct history_status *h = &s->history;
    char why[STATUS_PROBLEM_BYTES];

    if (c->detail != ALL_CHECKS) {
        return;
    }
    if (h->is_on) {
        snprintf(why, sizeof why, h->n_too_large > 0 ? "has no room for %s" : "cannot be written: %s",
                 h->n_too_large > 0 ? h->too_large : h->error);
        check(c, "history", h->n_too_large == 0 && h->error[0] == '\0', '!', why,
              h->n_too_large > 0 ? REMEDY("free some disk space, or raise history-bytes", FIX_ROOM)
                                 : REMEDY(NULL, FIX_LOG));
    }
    if (s->archive.is_sender || s->archive.error[0] != '\0') {
        check(c, "archive", status_archive_problem(&s->archive, why)[0] == '\0', '!', why,
              REMEDY("writes continue, and the archive catches up once the cause is fixed", FIX_LOG));
    }
}

/* ---- The others, as far as it knows ---------------------------------------------------------- */

/* The first of its databases that is being repaired; NULL: none. */
static const char *unusable_database(const struct member_status *m)
{
    for (unsigned i = 0; i < m->n_databases; i++) {
        if (m->databases[i].verdict.health == DB_DESYNCED) {
            return m->databases[i].name;
        }
    }
    return NULL;
}

static void check_member(struct checks *c, const struct member_status *m)
{
    const char *database = unusable_database(m);
    char name[24], text[64 + DB_NAME_MAX];

    snprintf(name, sizeof name, "node %" PRIu32, m->id);
    if (!m->connected && (m->cut_from != 0 || m->ailment != AILMENT_NONE)) {
        return; /* it runs, and a sickness says why it does not answer */
    }
    if (!m->connected) {
        check(c, name, false, '!', "does not answer",
              REMEDY("start it, or check its log", FIX_START, .member = m));
    } else if (m->lame_duck) {
        snprintf(text, sizeof text, "to put it back in service: flotilla drain --node %" PRIu32 " --off", m->id);
        check(c, name, false, '!', "is out of service (lame duck)",
              REMEDY(text, FIX_UNDRAIN, .member = m));
    } else if (database != NULL && m->lack.n_databases == 0) { /* else a sickness says more */
        snprintf(text, sizeof text, "cannot use its copy of %s now", database);
        check(c, name, false, '!', text,
              REMEDY("it repairs itself from another node; if not, its own status says why", FIX_LOG,
                     .member = m));
    }
}

/* These lower the number of nodes that may fail. This node's disk has its own check. */
static void check_room(struct checks *c, const struct member_status *m)
{
    char name[24];

    snprintf(name, sizeof name, "node %" PRIu32, m->id);
    if (m->ailment == AILMENT_DISK_HANGS) {
        return; /* that is why its log cannot be compacted */
    }
    if (m->no_room && !(m->self && m->disk_low)) {
        check(c, name, false, '!', "has no room for more writes, and falls behind",
              REMEDY("free some space outside its directory, or end a client that is stuck there",
                     FIX_ROOM, .member = m));
    } else if (m->disk_low && !m->self) {
        check(c, name, false, '!', "has less free space than its min-free",
              REMEDY("free some space outside its directory", FIX_ROOM, .member = m));
    }
}

/* ---- All of it ------------------------------------------------------------------------------- */

static void check_sickness(void *data, const struct problem *p)
{
    struct checks *c = data;
    const struct member_status *m = p->fix.member;

    if (p->fix.kind == FIX_BLOCKER && m->self && m->blocker.is_stuck) {
        return; /* check_held names them all */
    }
    if (c->cb != NULL) {
        c->cb(c->data, p);
    } else if (c->detail == ALL_CHECKS) {
        check(c, p->check, false, '!', p->why, &(struct remedy){p->remedy, p->fix});
    }
}

/* The node's reason for not being ready, and the check of the leader or of a database, may be
 * about the same. Then a list of problems has the one that tells more. */
static bool reason_tells_of_leader(const struct node_status *s)
{
    return s->leader_id == 0 && (s->verdict.obstacle == OBSTACLE_STANDING || s->verdict.obstacle == OBSTACLE_DISK_HANGS);
}

/* The reason has the command for an undecided database, and the error of one that cannot be opened. */
static bool reason_was_told(const struct node_status *s)
{
    bool is_named = false;

    switch (s->verdict.obstacle) {
        case OBSTACLE_NO_LEADER:
        case OBSTACLE_DISK_HANGS:
        case OBSTACLE_LEFT_BEHIND:
        case OBSTACLE_LACKS_PAGES:
            return true;
        case OBSTACLE_REPLICA:
            for (const struct db_status *d = s->databases; d < s->databases + s->n_databases; d++) {
                if (d->copies.n != 0 || d->has_open_error) {
                    return false;
                }
                is_named |= d->verdict.condition == CONDITION_UNUSABLE && has_own_problem(d);
            }
            return is_named;
        case OBSTACLE_PROCESSES:
            return s->start_shortage == s->shortage;
        default:
            return false;
    }
}

/* Of the node's reason for not being ready. */
static struct remedy remedy_of_reason(const struct node_status *s)
{
    if (s->lame_duck.on && !s->lame_duck.exits) {
        return (struct remedy){NULL, {.kind = FIX_UNDRAIN}};
    }
    switch (s->standing) {
        case STANDING_NOT_ADDED:
            return (struct remedy){NULL, {.kind = FIX_ADD}};
        case STANDING_DISOWNED:
            return (struct remedy){NULL, {.kind = FIX_MEMBERS}};
        case STANDING_REFUSED:
            return (struct remedy){"if its old directory still exists, put that back instead",
                                   {.kind = FIX_MEMBERS}};
        default:
            return (struct remedy){0};
    }
}

static void check_all(struct checks *c, const struct node_status *s)
{
    char mark = s->verdict.is_ready ? '!' : '-';
    char why[READY_REASON_BYTES + 16];
    struct remedy remedy = remedy_of_reason(s);

    check(c, "raft", s->live, mark, "failed: restart this node", NULL);
    if (c->cb == NULL || !reason_tells_of_leader(s)) {
        check_leader(c, s, mark);
    }
    check_databases(c, s, mark);
    check_held(c, s);
    check_disk(c, s);
    sickness_each(s, check_sickness, c);
    notices_each(s, check_sickness, c);
    check_encryption(c, s);
    check_history(c, s);
    if (c->cb == NULL || !reason_was_told(s)) {
        snprintf(why, sizeof why, "waits: %s", s->verdict.reason);
        check(c, "node", s->verdict.is_ready, mark, why, &remedy);
    }
}

void status_each_problem(const struct node_status *s, problem_cb *cb, void *data)
{
    struct checks c = {.cb = cb, .data = data, .detail = ALL_CHECKS};

    check_all(&c, s);
    for (unsigned i = 0; i < s->n_members; i++) {
        if (!s->members[i].self) {
            check_member(&c, &s->members[i]);
        }
        check_room(&c, &s->members[i]);
    }
}

static int checks_begin(struct checks *c, enum detail detail)
{
    *c = (struct checks){.detail = detail};
    c->f = open_memstream(&c->text, &c->n);
    return c->f != NULL ? FLO_OK : FLO_NOMEM;
}

static char *checks_end(struct checks *c, const char *name, bool good)
{
    if (good && c->detail != ALL_CHECKS) {
        fprintf(c->f, "ok\n");
    } else {
        fprintf(c->f, "%s %s\n", name, good ? "ok" : "failed");
    }
    if (fclose(c->f) != 0) {
        free(c->text);
        return NULL;
    }
    return c->text;
}

char *status_live_text(const struct node_status *s, enum detail detail)
{
    struct checks c;

    if (checks_begin(&c, detail) != FLO_OK) {
        return NULL;
    }
    check(&c, "loop", true, '-', "", NULL); /* it is what is answering */
    check(&c, "raft", s->live, '-', "failed: restart this node", NULL);
    return checks_end(&c, "livez", s->live);
}

char *status_ready_text(const struct node_status *s, enum detail detail)
{
    struct checks c;

    if (checks_begin(&c, detail) != FLO_OK) {
        return NULL;
    }
    check_all(&c, s);
    return checks_end(&c, "readyz", s->verdict.is_ready);
}
