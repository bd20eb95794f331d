/* See status_programs.h. */
#include "daemon/http/status_programs.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

static const struct
{
    const char *name, *words;
} states[] = {
    [PROGRAM_UNKNOWN] = {"unknown", "may or may not run: no leader has said where it is"},
    [PROGRAM_NOWHERE] = {"nowhere", "runs nowhere"},
    [PROGRAM_STOPPED] = {"stopped", "is stopped"},
    [PROGRAM_SILENT] = {"silent", "has stopped reporting from node"},
    [PROGRAM_STOPPING] = {"stopping", "is stopping on node"},
    [PROGRAM_STARTING] = {"starting", "is starting on node"},
    [PROGRAM_FAILING] = {"failing", "fails its check on node"},
    [PROGRAM_RUNNING] = {"running", "runs on node"},
};

struct description
{
    char summary[512];  /* continues "program NAME " */
    const char *remedy; /* NULL if and only if there is no problem */
    enum fix_kind fix;
};

const struct program_status *status_find_program(const struct node_status *s, const char *name)
{
    for (unsigned i = 0; i < s->n_programs; i++) {
        if (strcmp(s->programs[i].name, name) == 0) {
            return &s->programs[i];
        }
    }
    return NULL;
}

/* ---- Words ----------------------------------------------------------------------------------- */

const char *status_program_place(const struct program_status *p, char out[PROGRAM_PLACE_BYTES])
{
    if (p->state == PROGRAM_UNKNOWN || p->state == PROGRAM_NOWHERE || p->state == PROGRAM_STOPPED) {
        snprintf(out, PROGRAM_PLACE_BYTES, "%s", states[p->state].words);
    } else {
        snprintf(out, PROGRAM_PLACE_BYTES, "%s %" PRIu32, states[p->state].words, p->node);
    }
    return out;
}

__attribute__((format(printf, 2, 3)))
static void add(struct description *d, const char *fmt, ...)
{
    size_t at = strlen(d->summary);
    va_list args;

    va_start(args, fmt);
    vsnprintf(d->summary + at, sizeof d->summary - at, fmt, args);
    va_end(args);
}

static void add_nodes(struct description *d, const char *before, const struct node_ids *nodes)
{
    add(d, "%s node%s", before, nodes->n > 1 ? "s" : "");
    for (unsigned i = 0; i < nodes->n; i++) {
        add(d, "%s %" PRIu32, i > 0 ? "," : "", nodes->ids[i]);
    }
}

static bool contains(const struct node_ids *nodes, uint32_t id)
{
    for (unsigned i = 0; i < nodes->n; i++) {
        if (nodes->ids[i] == id) {
            return true;
        }
    }
    return false;
}

static void add_standbys(struct description *d, const struct node_status *s, const struct program_status *p)
{
    if (p->standby.n > 0) {
        add_nodes(d, ";", &p->standby);
        add(d, " stand%s by", p->standby.n > 1 ? "" : "s");
    } else if (s->n_members > 1) {
        add(d, "; no node stands by to take over");
    }
    if (p->failed.n > 0) {
        add_nodes(d, "; it has failed on", &p->failed);
    }
}

static void explain_nowhere(struct description *d, const struct node_status *s, const struct program_status *p)
{
    bool follows_leader = program_follows_leader(p->name);

    if (p->standby.n == 0) {
        add(d, ": no node has a runner for it");
        d->remedy = "start it with 'flotilla run'; if it is no longer needed, remove it with "
                    "'flotilla program forget'";
        d->fix = FIX_FORGET;
    } else if (follows_leader && !contains(&p->standby, s->leader_id)) {
        add(d, ": node %" PRIu32 " leads, and has no runner for it", s->leader_id);
        add_standbys(d, s, p);
        d->remedy = "start 'flotilla run --where-leads' on the leader's machine, or hand leadership to a "
                    "node that stands by with 'flotilla transfer'";
        d->fix = FIX_TRANSFER;
    } else if (follows_leader && !contains(&p->failed, s->leader_id)) {
        add(d, ": node %" PRIu32 " leads, and its runner is waiting for its turn", s->leader_id);
        d->remedy = "the wait is a little longer than the grace; if it lasts or recurs, the program may "
                    "keep failing: read the output of 'flotilla run' there";
    } else if (follows_leader || p->failed.n == p->standby.n) {
        add_nodes(d, ": it has failed on", &p->failed);
        d->remedy = "read the output of 'flotilla run' there, and fix the cause; each runner tries again "
                    "within 30 s";
    } else {
        add(d, ": no runner has taken over yet");
        add_standbys(d, s, p);
        d->remedy = "if this lasts more than a few seconds, check that the nodes that stand by are healthy, "
                    "and read the output of 'flotilla run' there";
    }
}

static void describe(struct description *d, const struct node_status *s, const struct program_status *p)
{
    *d = (struct description){.fix = FIX_PROGRAMS};
    status_program_place(p, d->summary);
    if (p->state == PROGRAM_NOWHERE) {
        explain_nowhere(d, s, p);
    } else if (p->state == PROGRAM_STOPPED) {
        add(d, " until 'flotilla program start %s'", p->name);
    } else if (p->state != PROGRAM_UNKNOWN) {
        add(d, "%s", p->awaits_check && p->has_failed ? " after a failure" : "");
        add(d, "%s", p->awaits_check ? ", and has not passed its check yet" : "");
        add(d, "%s", p->keeps_ending ? ", but keeps ending wherever it starts" : "");
        add_standbys(d, s, p);
    }
    if (p->state == PROGRAM_SILENT && p->stop_ordered) {
        d->remedy = "check that machine and its 'flotilla run'; the program counts as stopped once the lease has run out";
    } else if (p->state == PROGRAM_SILENT && p->standby.n > 0) {
        d->remedy = "check that machine and its 'flotilla run'; another runner can take over once the "
                    "lease has run out";
    } else if (p->state == PROGRAM_SILENT) {
        d->remedy = "check that machine and its 'flotilla run', or start the program on another node";
    } else if (p->state == PROGRAM_FAILING) {
        d->remedy = "read the output of 'flotilla run' there; it restarts the program if the check keeps failing";
    } else if (p->keeps_ending && d->remedy == NULL) {
        d->remedy = "read the output of 'flotilla run' there, and fix the cause; this is reported until the "
                    "program has served for a minute";
    } else if (p->awaits_check && p->has_failed) {
        d->remedy = "read the output of 'flotilla run' there; the program is given up after its --start-timeout, "
                    "and 'flotilla program move' takes it elsewhere now";
    }
}

void status_each_program_problem(const struct node_status *s, problem_cb *cb, void *data)
{
    for (unsigned i = 0; i < s->n_programs; i++) {
        const struct program_status *p = &s->programs[i];
        char check[sizeof "program " + PROGRAM_NAME_MAX];
        struct description d;

        describe(&d, s, p);
        if (d.remedy != NULL) {
            snprintf(check, sizeof check, "program %s", p->name);
            cb(data, &(struct problem){.check = check, .why = d.summary, .remedy = d.remedy,
                                       .serious = true, .fix = {.kind = d.fix, .program = p}});
        }
    }
}

/* ---- JSON ------------------------------------------------------------------------------------ */

static json_t *nodes_json(const struct node_ids *nodes)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < nodes->n; i++) {
        if (json_array_append_new(list, json_integer(nodes->ids[i])) != 0) {
            json_decref(list);
            return NULL;
        }
    }
    return list;
}

static json_t *of_holder(const struct program_status *p, uint32_t value)
{
    return p->node != 0 ? json_integer(value) : json_null();
}

static json_t *program_json(const struct node_status *s, const struct program_status *p)
{
    struct description d;

    describe(&d, s, p);
    return json_pack("{s:s, s:s, s:o, s:o, s:o, s:o, s:o, s:o, s:b, s:b, s:b, s:s, s:b, s:s?}", "name", p->name,
                     "state", states[p->state].name, "node", of_holder(p, p->node),
                     "lease", of_holder(p, p->lease), "grace_ms", of_holder(p, p->grace_ms),
                     "served_ms", s->is_leader ? json_integer((json_int_t)p->served_ms) : json_null(),
                     "standby", nodes_json(&p->standby), "failed", nodes_json(&p->failed),
                     "stop_ordered", p->stop_ordered, "awaits_check", p->awaits_check, "keeps_ending", p->keeps_ending,
                     "summary", d.summary, "problem", d.remedy != NULL, "remedy", d.remedy);
}

json_t *status_programs_json(const struct node_status *s)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < s->n_programs; i++) {
        if (json_array_append_new(list, program_json(s, &s->programs[i])) != 0) {
            json_decref(list);
            return NULL;
        }
    }
    return list;
}
