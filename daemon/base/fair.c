/* Budgets that are shared among sources; see fair.h.
 *
 * Every call walks a list or a table. They are short, and unlike a hash table they have no worst
 * case that a caller could provoke by its choice of addresses. */
#include "daemon/base/fair.h"

#include <assert.h>
#include <netinet/in.h>
#include <stddef.h>
#include <string.h>

struct source source_of_address(const struct sockaddr_storage *address)
{
    const struct in6_addr *v6 = &((const struct sockaddr_in6 *)address)->sin6_addr;
    struct source s = {.kind = SOURCE_UNKNOWN};

    if (address->ss_family == AF_INET) {
        s = (struct source){SOURCE_IPV4, ((const struct sockaddr_in *)address)->sin_addr.s_addr};
    } else if (address->ss_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(v6)) {
        s = (struct source){SOURCE_IPV4, v6->s6_addr32[3]};
    } else if (address->ss_family == AF_INET6) {
        s.kind = SOURCE_IPV6;
        memcpy(&s.id, v6, sizeof s.id);
    }
    return s;
}

/* ---- Connections ---------------------------------------------------------------------------- */

void fair_seat_take(struct fair_seats *seats, struct fair_seat *seat, struct source source)
{
    assert(seat->held == 0);
    seat->source = source;
    seat->held = 1;
    for (struct fair_seat *s = seats->newest; s != NULL; s = s->older) {
        if (source_equal(s->source, source)) {
            seat->held = ++s->held;
        }
    }
    seat->older = seats->newest;
    seats->newest = seat;
    seats->n++;
}

void fair_seat_leave(struct fair_seats *seats, struct fair_seat *seat)
{
    if (seat->held == 0) {
        return;
    }
    for (struct fair_seat **at = &seats->newest; *at != NULL;) {
        if (*at == seat) {
            *at = seat->older;
        } else {
            (*at)->held -= source_equal((*at)->source, seat->source);
            at = &(*at)->older;
        }
    }
    seat->held = 0;
    assert(seats->n > 0);
    seats->n--;
}

struct fair_seat *fair_seat_over(const struct fair_seats *seats, unsigned max)
{
    struct fair_seat *over = seats->newest;

    if (seats->n <= max) {
        return NULL;
    }
    for (struct fair_seat *s = seats->newest; s != NULL; s = s->older) {
        if (s->held > over->held || (s->held == over->held && s->rank <= over->rank)) {
            over = s;
        }
    }
    return over;
}

/* ---- Work per second ------------------------------------------------------------------------ */

static void let_time_pass(struct fair_rate *rate, unsigned per_second, uint64_t now)
{
    double seconds = (double)(now - rate->at) / 1000;

    assert(now >= rate->at);
    rate->at = now;
    rate->spent = rate->spent > seconds * per_second ? rate->spent - seconds * per_second : 0;
    for (struct fair_use *u = rate->uses; u < rate->uses + FAIR_SOURCES; u++) {
        u->recent = seconds < 1 && u->recent > 0.01 ? u->recent * (1 - seconds) : 0;
    }
}

/* A source that is not in the table replaces the one that has used least. */
static struct fair_use *use_of(struct fair_rate *rate, struct source source)
{
    struct fair_use *least = rate->uses;

    for (struct fair_use *u = rate->uses; u < rate->uses + FAIR_SOURCES; u++) {
        if (source_equal(u->source, source)) {
            return u;
        }
        least = u->recent < least->recent ? u : least;
    }
    *least = (struct fair_use){.source = source};
    return least;
}

/* A token bucket in which each source must leave as many tokens as it has recently taken. Busy
 * sources therefore share the refill evenly and never empty the bucket, and a modest one finds
 * tokens there. (Choudhury and Hahne, "Dynamic queue length thresholds", 1998.) */
bool fair_rate_allows(struct fair_rate *rate, unsigned per_second, struct source source,
                      uint64_t now)
{
    struct fair_use *use;

    let_time_pass(rate, per_second, now);
    use = use_of(rate, source);
    if (rate->spent + 1 + use->recent > 2.0 * per_second) {
        return false;
    }
    rate->spent++;
    use->recent++;
    return true;
}

void fair_rate_refund(struct fair_rate *rate, struct source source)
{
    struct fair_use *use = use_of(rate, source);

    rate->spent = rate->spent > 1 ? rate->spent - 1 : 0;
    use->recent = use->recent > 1 ? use->recent - 1 : 0;
}

/* ---- Lines in the log ----------------------------------------------------------------------- */

/* The source's last line, or else the oldest of all. */
static struct fair_line *line_of(struct fair_log *log, struct source source)
{
    struct fair_line *oldest = log->lines;

    for (struct fair_line *l = log->lines; l < log->lines + FAIR_SOURCES; l++) {
        if (source_equal(l->source, source)) {
            return l;
        }
        oldest = l->quiet_until < oldest->quiet_until ? l : oldest;
    }
    return oldest;
}

bool fair_log_allows(struct fair_log *log, struct source source, const char *what, uint32_t node,
                     uint64_t now)
{
    struct fair_line *last = line_of(log, source);
    bool repeats = source_equal(last->source, source) && last->what == what && last->node == node;

    assert(what != NULL);
    if (now < last->quiet_until + (repeats ? FAIR_REPEAT_MS - FAIR_LOG_MS : 0)) {
        return false;
    }
    *last = (struct fair_line){source, what, node, now + FAIR_LOG_MS};
    return true;
}

void fair_log_forget(struct fair_log *log, uint32_t node)
{
    for (struct fair_line *l = log->lines; l < log->lines + FAIR_SOURCES; l++) {
        l->what = l->node == node ? NULL : l->what;
    }
}
