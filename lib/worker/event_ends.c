/* See event_ends.h. */
#include "lib/worker/event_ends.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"

void event_head(unsigned form, const struct changes_place *p, uint64_t first_txid, char out[EVENT_END_BYTES])
{
    uint64_t txid = p->at.position.txid;
    char time[MOMENT_TIME_BYTES], extra[48] = "";

    moment_exact_time(p->at.time_us, time);
    if (form == FORM_FIELDS) {
        snprintf(out, EVENT_END_BYTES, "%" PRIu64 "\t%" PRIu64 "\t%s\t", txid, first_txid, time);
        return;
    }
    if (p->kind == PLACE_IN_SNAPSHOT) {
        snprintf(extra, sizeof extra, ",\"snapshot\":true");
    } else if (first_txid != txid) {
        snprintf(extra, sizeof extra, ",\"first_txid\":\"%" PRIu64 "\"", first_txid);
    }
    snprintf(out, EVENT_END_BYTES, "%s{\"txid\":\"%" PRIu64 "\",\"time\":\"%s\"%s,\"%s\":[",
             form & FORM_SSE ? "data: " : "", txid, time, extra, form & FORM_SUMMARY ? "tables" : "changes");
}

void event_tail(const struct changes_query *q, const struct changes_place *p, char out[EVENT_END_BYTES])
{
    char cursor[QUERY_CURSOR_BYTES];
    int n = snprintf(out, EVENT_END_BYTES, ",\"cursor\":\"%s\"%s}\n", query_cursor(q, p, cursor),
                     p->kind == PLACE_AFTER ? "" : ",\"more\":true");

    if (q->form & FORM_SSE) {
        snprintf(out + n, EVENT_END_BYTES - (size_t)n, "id: %s\n\n", cursor);
    }
}

int event_without_changes(struct buf *out, const struct changes_query *q, const struct changes_place *p,
                          const char *members)
{
    char head[EVENT_END_BYTES], tail[EVENT_END_BYTES];
    const char *const parts[] = {head, "]", members, tail};
    int rc = FLO_OK;

    event_head(q->form, p, p->at.position.txid, head);
    event_tail(q, p, tail);
    for (size_t i = 0; i < sizeof parts / sizeof *parts && rc == FLO_OK; i++) {
        rc = buf_append(out, parts[i], strlen(parts[i]));
    }
    return rc;
}
