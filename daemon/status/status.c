/* What belongs to struct node_status itself: its end, its words and the
 * buckets of the commit latency. */
#include "daemon/status/status.h"

#include <assert.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/moment.h"

#define ARCHIVE_LATE_US (60 * SECOND_US)

/* From a commit on loopback to one that waits out an election. The last bound
 * is +Inf, so the last bucket is also the number of observations. */
const double commit_bounds_ms[COMMIT_BUCKETS] = {
    0.5, 1, 2, 5, 10, 20, 50, 100, 250, 1000, 5000, INFINITY};

void commit_latency_add(struct node_counters *c, double ms)
{
    assert(ms >= 0);
    for (unsigned i = 0; i < COMMIT_BUCKETS; i++) {
        if (ms <= commit_bounds_ms[i]) {
            c->commit_ms_bucket[i]++;
        }
    }
    c->commit_seconds_sum += ms / 1000;
    c->commit_ms_slowest = ms > c->commit_ms_slowest ? ms : c->commit_ms_slowest;
}

void node_status_close(struct node_status *s)
{
    assert(s->n_members <= STATUS_MEMBERS_MAX);
    for (unsigned i = 0; i < s->n_members; i++) {
        free(s->members[i].databases);
    }
    free(s->databases);
    free(s->programs);
    memset(s, 0, sizeof *s);
}

const char *db_health_name(enum db_health h)
{
    switch (h) {
    case DB_HEALTHY:
        return "healthy";
    case DB_LAGGING:
        return "lagging";
    case DB_DESYNCED:
        return "desynced";
    case DB_UNKNOWN:
        break;
    }
    return "unknown";
}

const char *ailment_name(enum ailment a)
{
    static const char *const names[] = {[AILMENT_CERTIFICATE] = "certificate_expired",
                                        [AILMENT_BEHIND] = "link_slow",
                                        [AILMENT_DISK_SLOW] = "disk_slow",
                                        [AILMENT_DISK_HANGS] = "disk_hangs",
                                        [AILMENT_SILENT] = "daemon_silent"};

    return names[a];
}

const char *lack_text(const struct lack *l, char out[LACK_TEXT_BYTES])
{
    static const char *const steps[] = {[LACK_WAITS] = "it waits to fetch them",
                                        [LACK_RESYNC] = "its resync",
                                        [LACK_PARCEL] = "the transfer of a large transaction",
                                        [LACK_WRITES] = "it has yet to write them to its replica"};
    char more[32] = "", part[48] = "";

    if (l->n_databases > 1) {
        snprintf(more, sizeof more, " and %u more", l->n_databases - 1);
    }
    if (l->step == LACK_RESYNC || l->step == LACK_PARCEL) {
        snprintf(part, sizeof part, " is at %u %% of %.1f MB", l->percent, (double)l->bytes / 1e6);
    }
    snprintf(out, LACK_TEXT_BYTES, "lacks pages of %s%s: %s%s", l->database[0] != '\0' ? l->database : "a database",
             more, steps[l->step], part);
    return out;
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

static bool trusts(const struct troubles *a, const struct troubles *b)
{
    return a->authority == 0 || b->authority == 0 || b->authority == a->authority || b->authority == a->other_authority;
}

bool members_distrust(const struct member_status *a, const struct member_status *b)
{
    return !trusts(&a->troubles, &b->troubles) || !trusts(&b->troubles, &a->troubles);
}
