/* The client of tests/bench/network for whole workloads.
 *
 *   client WORK SECONDS RATE EXTENSION|- [NAMESPACE]=TARGET…
 *
 * One process for each TARGET; "stale" has one for all three. RATE 0: as fast as possible. Otherwise requests
 * arrive at random, RATE a second in all, and latency counts from arrival. The first second is not measured, and
 * nothing is retried. Prints the line of tests/bench/harness.h, where "acknowledged" is the tally. */
#include <fcntl.h>
#include <math.h>
#include <sched.h>
#include <sqlite3.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "tests/bench/harness.h"
#include "tests/bench/workloads/works.h"

#define WARM_NS 1000000000u

static const struct
{
    const char *name;
    bool (*serve)(void);
} works[] = {{"tpcb", work_tpcb},   {"tpcc", work_tpcc},   {"web", work_web},
             {"queue", work_queue}, {"mixed", work_mixed}, {"fresh", work_fresh},
             {"stale", work_stale}, {"synced", work_synced}, {"linearizable", work_read}};

long client_number;
static bool (*serve)(void);
static char **targets;
static double mean_gap_ns; /* between one client's requests */
static uint64_t dice;

long pick(long low, long high)
{
    return low + (long)((harness_prng(&dice) >> 16) % (uint64_t)(high - low + 1));
}

long skewed(long a, long low, long high)
{
    return ((pick(0, a) | pick(low, high)) + 7) % (high - low + 1) + low;
}

static void connect_from_host(char *target)
{
    const char *namespace = strsep(&target, "=");

    if (target == NULL) {
        harness_die(namespace, "this is not [NAMESPACE]=TARGET");
    }
    if (namespace[0] != '\0') {
        int fd = open(namespace, O_RDONLY | O_CLOEXEC);

        if (fd < 0 || setns(fd, CLONE_NEWNET) != 0) {
            harness_die(namespace, "cannot enter this network namespace");
        }
        close(fd);
    }
    sql_open(target);
}

/* Waits for the request after the one that came at *arrival, and serves it. False: it was refused. */
static bool serve_next(struct result *r, uint64_t *arrival)
{
    uint64_t now = harness_now_ns();
    bool counts;

    *arrival = mean_gap_ns > 0 ? *arrival + (uint64_t)(-log((double)pick(1, 1000000) / 1e6) * mean_gap_ns) : now;
    if (*arrival > now) {
        usleep((useconds_t)((*arrival - now) / 1000));
    }
    counts = serve();
    if (is_refused) {
        sql_recover();
        return false;
    }
    r->acknowledged += counts;
    return true;
}

static void work(unsigned i, struct result *r)
{
    uint64_t began = harness_now_ns(), arrival = began;

    client_number = i;
    dice = harness_seed();
    for (unsigned k = 0; k < (serve == work_stale ? SQL_CONNECTIONS : 1); k++) {
        sql_use(k);
        connect_from_host(targets[i + k]);
    }
    while (harness_now_ns() - began < WARM_NS) {
        (void)serve_next(r, &arrival);
    }
    harness_gate();
    for (arrival = harness_now_ns(); !harness_over();) {
        if (serve_next(r, &arrival)) {
            harness_success(r, arrival);
        } else {
            r->busy++;
        }
    }
}

static void load(const char *extension)
{
    sqlite3 *db;

    if (sqlite3_open(":memory:", &db) != SQLITE_OK || sqlite3_enable_load_extension(db, 1) != SQLITE_OK ||
        sqlite3_load_extension(db, extension, NULL, NULL) != SQLITE_OK) {
        harness_die(extension, "cannot load it");
    }
    sqlite3_close(db);
}

int main(int argc, char **argv)
{
    enum { WORK = 1, SECONDS, RATE, EXTENSION, TARGETS };
    int n = argc - TARGETS;
    double rate;

    harness_init("client");
    for (size_t i = 0; n > 0 && i < sizeof works / sizeof *works; i++) {
        if (strcmp(argv[WORK], works[i].name) == 0) {
            serve = works[i].serve;
        }
    }
    if (serve == NULL || n > HARNESS_PROCS_MAX || (serve == work_stale && n != SQL_CONNECTIONS)) {
        harness_die("usage", "client WORK SECONDS RATE EXTENSION|- [NAMESPACE]=TARGET...");
    }
    if (strcmp(argv[EXTENSION], "-") != 0) {
        load(argv[EXTENSION]);
    }
    n = serve == work_stale ? 1 : n;
    rate = strtod(argv[RATE], NULL);
    mean_gap_ns = rate > 0 ? 1e9 * n / rate : 0;
    targets = argv + TARGETS;
    return harness_run((unsigned)n, strtod(argv[SECONDS], NULL), work);
}
