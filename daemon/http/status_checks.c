/* What is wrong with a node, and what to do: the lines of /livez and /readyz, and the problems
 * in /status. See status_json.h. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "core/error.h"
#include "core/moment.h"
#include "daemon/base/credentials.h"
#include "daemon/db/db_copies.h"
#include "daemon/http/status_json.h"
#include "daemon/http/status_programs.h"

#define RENEW "make and install a new certificate with 'flotilla cert'"
#define ARCHIVE_LATE_US (60 * SECOND_US)

/* The lines of one answer, and how many of them speak of a failure. */
struct checks
{
    FILE *f; /* writes into text */
    char *text;
    size_t n;
    problem_cb *cb; /* instead of lines */
    void *data;
    enum detail detail;
    unsigned n_failed;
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

    if (!passed && mark == '-') {
        c->n_failed++;
    }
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
    if (s->unready_by == AILMENT_DISK_HANGS) {
        return; /* it is not "ok", and is named as a sickness */
    }
    check(c, "disk", !s->disk_low, '!', why,
          REMEDY("free some space outside the node's directory", FIX_ROOM));
}

static void check_databases(struct checks *c, const struct node_status *s,
                            char mark)
{
    char name[sizeof "database " + DB_NAME_MAX];

    for (unsigned i = 0; i < s->n_databases; i++) {
        const struct db_status *d = &s->databases[i];
        char why[64];

        snprintf(name, sizeof name, "database %s", d->name);
        snprintf(why, sizeof why, "%s: %s", db_health_name(d->health),
                 d->state != NULL ? d->state : "");
        if (d->loss != NULL) {
            check(c, name, false, '!', why, REMEDY(d->loss, FIX_LOG));
            continue;
        }
        if (d->is_unopenable) {
            check(c, name, false, mark, why, REMEDY("its files cannot be opened: the log says why", FIX_LOG));
            continue;
        }
        check(c, name, d->health != DB_DESYNCED, mark, why,
              d->copies.n == 0 ? REMEDY("it repairs itself from another node", FIX_LOG)
                               : REMEDY(NULL, FIX_DECIDE, .database = d));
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
        snprintf(why, sizeof why, "expires in %" PRId64 " days: " RENEW, days);
        check(c, "certificate", days >= CERTIFICATE_WARN_DAYS, '!', why,
              REMEDY(NULL, FIX_CERTIFICATE));
    }
}

const char *status_archive_problem(const struct archive_status *a, char out[STATUS_PROBLEM_BYTES])
{
    char span[MOMENT_TIME_BYTES];
    int n = 0;

    out[0] = '\0';
    if (a->behind_us >= a->interval_us + ARCHIVE_LATE_US || (a->behind_us > 0 && a->error[0] != '\0')) {
        n = snprintf(out, STATUS_PROBLEM_BYTES, "is %s behind", moment_span(a->behind_us, span));
    }
    if (a->error[0] != '\0') {
        snprintf(out + n, STATUS_PROBLEM_BYTES - (size_t)n, "%s: %s", n > 0 ? "" : "fails", a->error);
    }
    return out;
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
        if (m->databases[i].health == DB_DESYNCED) {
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
        check(c, name, false, '!', "has less free space than this node's min-free",
              REMEDY("free some space outside its directory", FIX_ROOM, .member = m));
    }
}

/* ---- All of it ------------------------------------------------------------------------------- */

static bool begins_with(const char *s, const char *begin)
{
    return strncmp(s, begin, strlen(begin)) == 0;
}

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
    return s->leader_id == 0 && s->ready_reason[0] != '\0' && !s->lame_duck.on &&
           !begins_with(s->ready_reason, "leader unknown");
}

static bool reason_was_told(const struct node_status *s)
{
    bool undecided = false;

    for (unsigned i = 0; i < s->n_databases; i++) {
        undecided |= s->databases[i].copies.n != 0;
    }
    return begins_with(s->ready_reason, "leader unknown") || s->unready_by != AILMENT_NONE ||
           begins_with(s->ready_reason, "lacks pages") ||
           (begins_with(s->ready_reason, "database ") && !undecided);
}

/* Of the node's reason for not being ready. */
static struct remedy remedy_of_reason(const struct node_status *s)
{
    if (s->lame_duck.on && !s->lame_duck.exits) {
        return (struct remedy){NULL, {.kind = FIX_UNDRAIN}};
    }
    switch (s->waits_for) {
        case WAITS_FOR_ADD:
            return (struct remedy){NULL, {.kind = FIX_ADD}};
        case WAITS_FOR_REPLACE:
            return (struct remedy){"if its old directory still exists, put that back instead",
                                   {.kind = FIX_MEMBERS}};
        default:
            return (struct remedy){0};
    }
}

static void check_all(struct checks *c, const struct node_status *s)
{
    char mark = s->ready ? '!' : '-';
    char why[sizeof s->ready_reason + 16];
    struct remedy remedy = remedy_of_reason(s);

    check(c, "raft", s->live, mark, "failed: restart this node", NULL);
    if (c->cb == NULL || !reason_tells_of_leader(s)) {
        check_leader(c, s, mark);
    }
    check_databases(c, s, mark);
    check_held(c, s);
    check_disk(c, s);
    sickness_each(s, check_sickness, c);
    check_encryption(c, s);
    check_history(c, s);
    if ((s->ready_reason[0] != '\0' || c->n_failed == 0) &&
        (c->cb == NULL || !reason_was_told(s))) {
        snprintf(why, sizeof why, "waits: %s",
                 s->ready_reason[0] != '\0' ? s->ready_reason : "starting");
        check(c, "node", s->ready, mark, why, &remedy);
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
    status_each_program_problem(s, cb, data);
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
    return checks_end(&c, "readyz", s->ready);
}
