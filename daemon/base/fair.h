/* Budgets that are shared fairly among sources.
 *
 * A source is what a caller cannot change at will: an IPv4 address, an IPv6 network (/64), a user
 * of this machine, a node that has proven its number, or a token. Work that cannot be taken away
 * once it has begun is shared by share.h.
 *
 *   fair_seats   idle connections. One source may have all, and gives way when another comes
 *   fair_rate    work per second
 *   fair_log     lines in the log
 *
 * All begin zeroed, have a fixed size, and allocate nothing. `now` is in ms, of a clock that never
 * goes back.
 *
 * Limits: a caller with as many sources as there are seats, or with more than FAIR_SOURCES, is
 * as strong as a crowd. The totals hold even then. */
#ifndef FLOTILLA_FAIR_H
#define FLOTILLA_FAIR_H

#include <stdint.h>
#include <sys/socket.h>

#define FAIR_SOURCES 32
#define FAIR_LOG_MS 10000
#define FAIR_REPEAT_MS 600000

enum source_kind { SOURCE_UNKNOWN, SOURCE_IPV4, SOURCE_IPV6, SOURCE_USER, SOURCE_NODE, SOURCE_NAME };

struct source
{
    enum source_kind kind;
    uint64_t id;
};

struct source source_of_address(const struct sockaddr_storage *address);

static inline bool source_equal(struct source a, struct source b)
{
    return a.kind == b.kind && a.id == b.id;
}

/* ---- Connections ---- */

struct fair_seat
{
    void *data; /* the user's */
    /* The user's. Among the seats of one source the lowest gives way first, then the oldest. */
    uint64_t rank;
    /* The rest is fair.c's. */
    struct fair_seat *older;
    struct source source;
    unsigned held; /* by its source; 0: this seat is not taken */
};

struct fair_seats
{
    struct fair_seat *newest;
    unsigned n;
};

void fair_seat_take(struct fair_seats *seats, struct fair_seat *seat, struct source source);

/* Does nothing if the seat is not taken. */
void fair_seat_leave(struct fair_seats *seats, struct fair_seat *seat);

/* NULL while at most `max` seats are taken. Otherwise the seat that has to give way, which belongs
 * to the source that holds most. */
struct fair_seat *fair_seat_over(const struct fair_seats *seats, unsigned max);

/* ---- Work per second ---- */

struct fair_rate
{
    uint64_t at;  /* when the amounts were last brought up to date */
    double spent; /* by all; shrinks by per_second each second */
    struct fair_use
    {
        struct source source;
        double recent; /* in about the last second */
    } uses[FAIR_SOURCES];
};

/* May this source have one more now? All together get per_second in the long run, and twice as
 * many at once; one source gets per_second at once. */
bool fair_rate_allows(struct fair_rate *rate, unsigned per_second, struct source source,
                      uint64_t now);

/* Work that was allowed does not count after all. */
void fair_rate_refund(struct fair_rate *rate, struct source source);

/* ---- Lines in the log ---- */

struct fair_log
{
    struct fair_line
    {
        struct source source;
        const char *what; /* NULL: whatever comes next is news */
        uint32_t node;
        uint64_t quiet_until;
    } lines[FAIR_SOURCES];
};

/* May a line about this source be written now? Each source gets one in FAIR_LOG_MS, and all
 * together FAIR_SOURCES. A line that only repeats the source's last one, with the same `what` (a
 * literal) about the same node, waits for FAIR_REPEAT_MS. */
bool fair_log_allows(struct fair_log *log, struct source source, const char *what, uint32_t node,
                     uint64_t now);

/* The trouble with that node is over: if it comes back, that is no repetition. */
void fair_log_forget(struct fair_log *log, uint32_t node);

#endif
