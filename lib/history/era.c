/* See era.h. */
#include "lib/history/era.h"

#include <inttypes.h>

#include "lib/base/error.h"
#include "lib/history/io.h"

#define STEP_MAX_US (INT64_MAX >> 10) /* centuries; sums of steps stay below it */

static int64_t begins_us(const struct era *e)
{
    return e->from_us - e->error_us;
}

static int64_t ends_us(const struct era *e)
{
    return e->to_us - e->error_us;
}

static bool is_known(int64_t step_us)
{
    return step_us > -STEP_MAX_US && step_us < STEP_MAX_US;
}

/* The steps between these eras are known. The clock was right in the first if it comes back to that
 * setting, unless it ends up with one of the settings in between: then either may be right. */
static void correct_chain(struct era *eras, size_t n)
{
    int64_t last_us = eras[n - 1].error_us;

    for (size_t first = 0, back; first < n; first = back) {
        int64_t right_us = eras[first].error_us;
        bool is_clear = true;

        for (back = first + 1; back < n && is_step(eras[back].error_us - right_us); back++) {
            is_clear = is_clear && is_step(eras[back].error_us - last_us) &&
                       is_step(eras[back].error_us);
        }
        if (back == n || !is_clear) {
            back = first + 1;
        }
        for (size_t i = first; i < back; i++) {
            eras[i].error_us -= right_us;
        }
    }
}

static void correct(struct era *eras, size_t n)
{
    for (size_t first = 0, end; first < n; first = end) {
        eras[first].error_us = 0;
        for (end = first + 1;
             end < n && is_known(eras[end].step_us) && is_known(eras[end - 1].error_us); end++) {
            eras[end].error_us = eras[end - 1].error_us + eras[end].step_us;
        }
        correct_chain(eras + first, end - first);
    }
}

static bool is_future(int64_t time_us, struct moment_wanted w)
{
    return time_us - CLOCKS_DIFFER_US > w.now_us;
}

/* Does the time fall into era k, or between it and the next era whose times are possible? */
static bool fits(const struct era *eras, size_t n, size_t k, struct moment_wanted w)
{
    size_t next = k + 1;

    while (next < n && is_future(begins_us(&eras[next]), w)) {
        next++;
    }
    return begins_us(&eras[k]) <= w.time_us &&
           (w.time_us < ends_us(&eras[k]) || next == n || w.time_us < begins_us(&eras[next]));
}

/* Do other eras, or the present, contradict these times around the wanted one in era k? Such a
 * transaction may have been on either side of it. */
static bool is_contradicted(const struct era *eras, size_t n, size_t k, struct neighbours times,
                            struct moment_wanted w)
{
    for (size_t i = 0; i < k; i++) {
        if (ends_us(&eras[i]) - STEP_MIN_US > times.before_us && !is_future(ends_us(&eras[i]), w)) {
            return true;
        }
    }
    for (size_t i = k + 1; i < n; i++) {
        if (begins_us(&eras[i]) + STEP_MIN_US < times.after_us) {
            return true;
        }
    }
    return is_future(times.after_us, w);
}

/* A clock that is set back shows some times twice, also if the database was idle the first time. */
static bool is_shown_twice(const struct era *eras, size_t k, struct moment_wanted w)
{
    const struct era *e = &eras[k];

    return k > 0 && is_known(e->step_us) && e->error_us == 0 && e[-1].error_us == 0 &&
           w.time_us < e->from_us - e->step_us && !is_future(e->from_us - e->step_us, w);
}

/* Most eras are contradicted nowhere, and need no search. */
static bool is_doubtful(const struct era *eras, size_t n, size_t k, struct moment_wanted w,
                        era_search *search, void *data)
{
    const struct era *e = &eras[k];
    struct neighbours times = {begins_us(e), ends_us(e)}, found;

    if (w.time_us >= ends_us(e)) {
        times = (struct neighbours){ends_us(e), k + 1 < n ? begins_us(e + 1) : 0};
    } else if (is_contradicted(eras, n, k, times, w)) {
        found = search(data, e, w.time_us + e->error_us);
        times.before_us = found.before_us != 0 ? found.before_us - e->error_us : times.before_us;
        times.after_us = found.after_us != 0 ? found.after_us - e->error_us : times.after_us;
    }
    return is_contradicted(eras, n, k, times, w) || is_shown_twice(eras, k, w);
}

static int in_doubt(const struct era *eras, size_t n, char *why)
{
    char before[MOMENT_TIME_BYTES], after[MOMENT_TIME_BYTES];
    size_t i = n - 1;

    while (i > 0 && begins_us(&eras[i]) >= ends_us(&eras[i - 1])) {
        i--;
    }
    fail_with(why, FLO_OK, "that time may mean several moments, because a clock ");
    if (i > 0) {
        add_reason(why, FLO_OK, "went back after transaction %" PRIu64 ", from %s to %s",
                   eras[i - 1].to_txid, moment_time(eras[i - 1].to_us, before),
                   moment_time(eras[i].from_us, after));
    } else {
        add_reason(why, FLO_OK,
                   "was wrong at or before transaction %" PRIu64 " (%s)", eras[n - 1].to_txid,
                   moment_time(eras[n - 1].to_us, after));
    }
    return add_reason(why, FLO_MISMATCH, "; name a transaction, or the exact time that is shown for it");
}

static int choose(const struct era *eras, size_t n, struct moment_wanted w, era_search *search,
                  void *data, size_t *chosen, char *why)
{
    size_t k = 0, n_fitting = 0;

    if (is_future(w.time_us, w)) {
        return fail_with(why, FLO_INVALID, MOMENT_IN_FUTURE);
    }
    for (size_t i = 0; i < n; i++) {
        if (fits(eras, n, i, w)) {
            n_fitting++;
            k = i;
        }
    }
    /* Nor is a time certain to be before a beginning that is contradicted. */
    if (n_fitting == 0 && !is_contradicted(eras, n, 0, (struct neighbours){0, begins_us(eras)}, w)) {
        return FLO_NOTFOUND;
    }
    if (n_fitting != 1 || is_doubtful(eras, n, k, w, search, data)) {
        return in_doubt(eras, n, why);
    }
    *chosen = k;
    return FLO_OK;
}

int era_choose(struct era *eras, size_t n, struct moment_wanted w, era_search *search,
               void *data, size_t *chosen, int64_t *time_us, char *why)
{
    size_t k = n;
    int rc;

    *time_us = w.time_us;
    if (n > 0 && w.time_us == INT64_MAX) {
        *chosen = n - 1;
        return FLO_OK;
    }
    correct(eras, n);
    rc = n > 0 ? choose(eras, n, w, search, data, &k, why) : FLO_NOTFOUND;
    /* The time that is shown for a transaction selects it, however wrong that time is. */
    for (size_t i = n; i-- > 0;) {
        const struct era *e = &eras[i];

        if ((i != k || e->error_us != 0) && e->from_us <= w.time_us && w.time_us <= e->to_us &&
            search(data, e, w.time_us).before_us == w.time_us) {
            *chosen = i;
            return FLO_OK;
        }
    }
    if (rc == FLO_OK) {
        *chosen = k;
        *time_us += eras[k].error_us;
    }
    return rc;
}
