/* See at.h. */
#include "cli/base/at.h"

#include <inttypes.h>

#include "lib/base/moment.h"

#define YEAR_2020_S 1577836800

const char *at_resolve(struct args *a)
{
    static char exact[MOMENT_TIME_BYTES];
    char time[MOMENT_TIME_BYTES], span[MOMENT_TIME_BYTES];
    struct moment_wanted w;
    const char *wrong;

    if (a->at == NULL) {
        return NULL;
    }
    wrong = moment_parse(a->at, wall_us(), &w);
    if (wrong != NULL) {
        return wrong;
    }
    if (w.by_txid) {
        snprintf(exact, sizeof exact, "%" PRIu64, w.txid);
        if (w.txid > YEAR_2020_S && w.txid <= (uint64_t)(wall_us() / SECOND_US)) {
            complain("--at means transaction %s; for seconds since 1970, say @%s", exact, exact);
        }
    } else if (w.time_us == INT64_MAX) {
        snprintf(exact, sizeof exact, "now");
    } else {
        complain("--at means %s (%s %s)", moment_time(w.time_us, time),
                 moment_span(imaxabs(w.now_us - w.time_us), span),
                 w.time_us <= w.now_us ? "ago" : "from now");
        moment_exact_time(w.time_us, exact);
    }
    a->at = exact;
    return NULL;
}
