/* A runner's report (lib/format/program.h) goes on to the leader, with a word on this node's health. */
#include <stdlib.h>

#include "lib/base/error.h"
#include "daemon/clients/session_impl.h"
#include "daemon/db/upkeep.h"
#include "daemon/programs/programs.h"

static void answered(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct session *s = r->data;
    struct wire_msg answer;

    if (m == NULL) {
        session_result(s, s->report_request, rc, 0, "");
        return;
    }
    answer = *m;
    answer.request = s->report_request;
    link_send(&s->link, &answer);
}

static enum runner_host host_of(const struct node *n)
{
    if (n->is_sick || n->upkeep->disk_low) {
        return HOST_SICK;
    }
    return n->lame_duck ? HOST_DRAINS : HOST_WELL;
}

void session_runner(struct session *s, const struct wire_msg *m)
{
    struct node *n = s->owner->node;
    struct wire_msg passed_on = *m;
    struct runner_report report;

    if (!programs_read_report(m, n->settings.id, &report)) {
        session_result(s, m->request, FLO_INVALID, 0, "");
        return;
    }
    programs_note_local(n, &report, m->runner.left_ms);
    if (!n->view.ready) {
        session_result(s, m->request, n->refusals.of_directory ? FLO_IDENTITY : FLO_NOLEADER, 0, "");
    } else {
        peers_forget(n->peers, &s->report);
        s->report_request = m->request;
        s->report = (struct peer_request){.data = s, .cb = answered};
        passed_on.runner.host = (uint8_t)host_of(n);
        peers_ask_leader(n->peers, &s->report, &passed_on);
    }
}

void session_check_lease(struct session *s, const struct wire_msg *m)
{
    bool is_held = programs_admit(s->owner->node, (uint32_t)strtoul(m->admin.arg, NULL, 10)) == FLO_OK;

    session_result(s, m->request, is_held ? FLO_OK : FLO_IDENTITY, 0, is_held ? "" : PROGRAM_LEASE_ENDED);
}
