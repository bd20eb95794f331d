/* harness: what the clients of the benchmarks share: processes that start at
 * one gate, clocks, latencies, and the one line of JSON that tells the result.
 *
 * Processes, not threads, as applications are. Each makes itself ready, calls
 * harness_gate, and works until harness_over. A latency that is given to
 * harness_sample counts; "ops" are those that ended before the deadline;
 * "acknowledged" are all that succeeded, with those before the gate and after
 * the deadline, so that the caller can count the rows. */
#ifndef FLOTILLA_BENCH_HARNESS_H
#define FLOTILLA_BENCH_HARNESS_H

#include <stdint.h>

#define HARNESS_PROCS_MAX 256
#define HARNESS_SAMPLES_MAX (1u << 20) /* latencies that one process may keep */

/* What one process tells, in memory shared with the parent. */
struct result
{
    uint64_t ops, acknowledged, busy, unknown, errors;
    uint64_t busy_soonest_ns; /* the shortest wait that ended in SQLITE_BUSY */
    uint64_t reconnects; /* had to look for another node */
    uint64_t traffic_bytes; /* on the wire between this client and its node */
    uint32_t n_samples;
    char error[200]; /* the first one */
    uint32_t sample_us10[HARNESS_SAMPLES_MAX]; /* tenths of a microsecond */
};

/* The name is what messages begin with. */
void harness_init(const char *name);
void harness_die(const char *what, const char *why)
    __attribute__((noreturn));
uint64_t harness_now_ns(void);
uint64_t harness_prng(uint64_t *state);
uint64_t harness_seed(void);

/* Runs work in each process and prints the line. Returns 0; what cannot be
 * measured ends the program. */
int harness_run(unsigned procs, double seconds,
                void (*work)(unsigned i, struct result *r));

/* For work: ready; returns when all are. */
void harness_gate(void);
bool harness_over(void);
/* An operation that began at begin_ns has succeeded just now. */
void harness_success(struct result *r, uint64_t begin_ns);
/* One that failed; the first one's text is kept. */
void harness_error(struct result *r, int code, const char *text);

#endif
