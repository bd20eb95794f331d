/* The workloads; tests/bench/README.md describes them. Each function serves one request, and returns whether that adds
 * to the tally of schema.py, unless it was refused. */
#ifndef FLOTILLA_BENCH_WORKLOADS_WORKS_H
#define FLOTILLA_BENCH_WORKLOADS_WORKS_H

#include "tests/bench/workloads/sql.h"

enum { BRANCHES = 12, ACCOUNTS = 120000, WAREHOUSES = 4, CUSTOMERS = 300, ITEMS = 10000, USERS = 2000, POSTS = 10000 };

extern long client_number;

long pick(long low, long high);

/* TPC-C's non-uniform random number. */
long skewed(long a, long low, long high);

bool work_tpcb(void);
bool work_tpcc(void);
bool work_web(void);
bool work_queue(void);
bool work_mixed(void);
bool work_fresh(void);
bool work_read(void);
bool work_synced(void);

/* Writes by connection 0, and reads by another. A read that misses the write counts as refused. */
bool work_stale(void);

#endif
